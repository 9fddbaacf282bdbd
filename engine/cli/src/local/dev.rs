//! `ringraft dev`: a local cluster that stays until Ctrl-C, and whose nodes come back when they are killed.

use crate::arguments::added::Added;
use crate::local::certificates::Certificates;
use crate::local::launch::{ChildError, Cluster, ClusterSpec, Directory, is_memory, wait_readable};
use crate::process::signals;
use crate::restore::origin::Origin;
use clap::Args;
use std::fmt::Write as _;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tool::connection::access;
use tool::terminal::exit::{Exit, ExitContext, Failure};
use tool::terminal::output;

/// How long a node that ended stays away: long enough to see that the others go on without it.
const AWAY: Duration = Duration::from_secs(5);

/// Flags of `ringraft dev`.
#[derive(Debug, Clone, Args)]
pub struct DevArgs {
    /// Nodes, each a process
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub nodes: u16,
    /// Shards of each node; by default one for every four cores
    #[arg(long, default_value_t = super::launch::default_shards(), value_parser = clap::value_parser!(u16).range(1..=100))]
    pub shards: u16,
    /// Groups
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=16384))]
    pub groups: u32,
    /// Where the nodes keep their data: an empty or new directory [default: a fresh one here]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Leave the data when the cluster ends
    #[arg(long)]
    pub keep: bool,
    /// Serve TLS, too, under certificates made for this
    #[arg(long)]
    pub tls: bool,
    /// Show what the nodes log
    #[arg(long)]
    pub verbose: bool,
    /// Run this executable's `serve` instead of the own one: another build, another version
    #[arg(long, value_name = "FILE", hide = true)]
    pub executable: Option<PathBuf>,
}

/// The keys that a local cluster begins with.
pub(crate) struct Seed(pub(crate) Origin);

impl Added for Seed {
    fn add_to(command: clap::Command) -> clap::Command {
        const HELP: &str = "Begin with the keys of a backup, or of a copy of a node's directory. It stays as it is, and its cluster is not called";
        let from =
            clap::Arg::new("from").long("from").value_name("DIR").value_parser(clap::value_parser!(PathBuf));
        Origin::add_to(command.arg(from.help(HELP)))
    }

    fn read(flags: &clap::ArgMatches) -> Result<Self, clap::Error> {
        Origin::read(flags).map(Seed)
    }
}

/// Runs `ringraft dev` until SIGINT or SIGTERM. A node that ends is started again.
///
/// # Errors
/// A node does not start: [`Exit::Failed`] with the end of its standard error.
pub fn run(args: &DevArgs) -> Result<(), Failure> {
    run_with(args, &Origin::default())
}

/// The same with the keys of `origin`, if it names a directory.
pub(crate) fn run_with(args: &DevArgs, origin: &Origin) -> Result<(), Failure> {
    let told = signals::told().exit(Exit::Failed)?;
    let interrupted = signals::interrupted().exit(Exit::Failed)?;
    let stop = || interrupted.load(Ordering::Relaxed);
    let mut directory = Directory::new(args.dir.as_deref(), "ringraft-dev")?;
    if args.keep {
        directory.keep();
    }
    let data = (1..=args.nodes).map(|node| directory.subdirectory(&format!("node-{node}"))).collect();
    let tls = args.tls.then(|| Certificates::make(&directory.subdirectory("tls"))).transpose()?;
    let spec = ClusterSpec {
        executable: args.executable.clone().map_or_else(std::env::current_exe, Ok).exit(Exit::Failed)?,
        data,
        shards: args.shards,
        groups: args.groups,
        tls: tls.clone(),
        loud: args.verbose,
    };
    let outcome = Cluster::start(spec, &stop);
    let mut cluster = match outcome {
        Err(_) if stop() => return Ok(()),
        other => other?,
    };
    if !origin.dirs.is_empty() {
        crate::restore::fill(origin, cluster.clients()[0])?;
    }
    output::print(guide(&cluster, directory.path(), tls.as_ref())?)?;
    let outcome = keep_running(&mut cluster, &told, &stop);
    cluster.end();
    if stop() { Ok(()) } else { outcome }
}

/// Starts nodes that ended again, until `told` is readable.
fn keep_running(cluster: &mut Cluster, told: &UnixStream, stop: &dyn Fn() -> bool) -> Result<(), Failure> {
    while let Err(ended) = cluster.run_until(told.as_fd()) {
        let ChildError::Ended { node, status, words } = ended else { return Err(ended).exit(Exit::Failed) };
        let words = if status.contains("SIGKILL") { "" } else { &words }; // a killed node logs no reason
        output::print(format!(
            "\nnode {node} ended ({status}){words}\nthe others go on, and it is started again in {AWAY:?}"
        ))?;
        cluster.kill(node);
        if wait_readable(&[told.as_fd()], Some(Instant::now() + AWAY)) {
            break;
        }
        cluster.spawn(node)?;
        cluster.wait_ready_unless(node, stop).exit(Exit::Failed)?;
        output::print(format!("node {node} runs again"))?;
    }
    Ok(())
}

/// The text that tells the user how to try the cluster.
fn guide(cluster: &Cluster, directory: &Path, tls: Option<&Certificates>) -> Result<String, Failure> {
    let clients = cluster.clients();
    let targets: Vec<String> = clients.iter().map(ToString::to_string).collect();
    let mut text = String::new();
    for (node, client) in (1..).zip(&clients) {
        writeln!(text, "node {node}   {client}").exit(Exit::Failed)?;
    }
    let durable = if is_memory(directory).exit(Exit::Failed)? { ", NOT DURABLE: in memory" } else { "" };
    writeln!(text, "data     {}{durable}\n", directory.display()).exit(Exit::Failed)?;
    let ask = if access::password().is_some() { " --askpass" } else { "" };
    if let Some(tls) = tls {
        let port = clients[0].port();
        writeln!(text, "  redis-cli -p {port}{ask} --tls --cacert '{}' set hello world", tls.ca.display())
            .exit(Exit::Failed)?;
    }
    for line in [
        format!("redis-cli -p {}{ask} set hello world", clients[0].port()),
        format!("ringraft bench --target {} --load", targets.join(",")),
        format!("ringraft status --target {}", targets[0]),
        format!("kill -9 $(cat '{}/node-1/LOCK')      # node 1 alone; it comes back", directory.display()),
    ] {
        writeln!(text, "  {line}").exit(Exit::Failed)?;
    }
    text.push_str("\nCtrl-C ends the cluster");
    Ok(text)
}

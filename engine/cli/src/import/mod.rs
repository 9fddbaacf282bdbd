//! `ringraft import`: the data of Redis into a running cluster, from its files or from a server. See docs/MIGRATING.md.

mod changes;
mod deadlines;
mod files;
mod follow;
mod link;
mod load;
mod source;

use std::path::PathBuf;
use std::time::Instant;

use clap::{ArgGroup, Args};
use serde::Serialize;

use crate::arguments::settings::Address;
use crate::cluster::status;
use crate::restore;
use crate::restore::replayer::Replayer;
use crate::restore::writer::Writer;
use changes::Sink;
use files::Pass;
use link::Server;
use server::kv::SlotMap;
use source::Source;
use tool::terminal::exit::Failure;
use tool::terminal::output;
use tool::terminal::quantity::grouped;

/// The value of `--from-tls-ca` that stands for the system's authorities, wherever they are stored.
const DEFAULT_AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Flags of `ringraft import`.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("source").required(true)))]
#[non_exhaustive]
pub struct ImportArgs {
    /// An RDB file of Redis or Valkey, an append-only file or directory, or - for standard input
    #[arg(value_name = "FILE", group = "source")]
    pub file: Option<PathBuf>,
    /// A server to copy and then to follow until Ctrl-C: `redis://[[USER]:PASSWORD@]HOST[:PORT]`, or `rediss://` for TLS
    #[arg(long, value_name = "URL", group = "source")]
    pub from: Option<String>,
    /// A file whose first line is that server's password; unlike the URL it does not show in the list of processes
    #[arg(long, value_name = "FILE")]
    pub from_password_file: Option<PathBuf>,
    /// The authority that has signed that server's certificate [default: the system's authorities]
    #[arg(long, value_name = "FILE", default_value = DEFAULT_AUTHORITIES, hide_default_value = true)]
    pub from_tls_ca: PathBuf,
    /// The name in that server's certificate, if that is not its host
    #[arg(long, value_name = "HOST", requires = "from")]
    pub from_tls_name: Option<String>,
    /// The certificate to show to that server, which Redis demands by default
    #[arg(long, value_name = "FILE", requires = "from")]
    pub from_tls_cert: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE", requires = "from")]
    pub from_tls_key: Option<PathBuf>,
    /// Only give keys their deadlines back, after an import from a server was killed
    #[arg(long, group = "source")]
    pub release_deadlines: bool,
    /// Client addresses of some nodes; the others are found through them
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "127.0.0.1:6101")]
    #[arg(value_parser = Address::of_target)]
    pub target: Vec<Address>,
    /// Only check that the file can be imported; no cluster is asked
    #[arg(long, conflicts_with_all = ["from", "release_deadlines", "into_existing"])]
    pub check: bool,
    /// Write into a cluster that has keys already; imported keys take the place of theirs
    #[arg(long)]
    pub into_existing: bool,
    /// Print the summary as JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Default, Serialize)]
struct Summary {
    keys: u64,
    /// Keys of a file that were left out, because their deadline has passed.
    expired: u64,
    libraries: u64,
    /// Commands that followed a server's snapshot, or stood in append-only files.
    changes: u64,
    /// Keys that got their deadline back.
    deadlines: u64,
    imported: bool,
    seconds: f64,
}

/// Runs `ringraft import`. When it succeeds, all data is on the disks of a majority.
///
/// # Errors
/// [`Exit::Usage`](tool::terminal::exit::Exit::Usage): the source cannot be opened or refuses the login, or the target has keys.
/// [`Exit::Corruption`](tool::terminal::exit::Exit::Corruption): the RDB data is damaged. [`Exit::Failed`](tool::terminal::exit::Exit::Failed): a key or a
/// command is not supported. [`Exit::Unavailable`](tool::terminal::exit::Exit::Unavailable) and [`Exit::Timeout`](tool::terminal::exit::Exit::Timeout): a
/// side does not answer.
pub fn run(args: &ImportArgs) -> Result<(), Failure> {
    let begun = Instant::now();
    let server = args.from.as_ref().map(|url| Server::new(url, args)).transpose()?;
    let source = args.file.as_deref().map(Source::find).transpose()?;
    let mut summary = Summary::default();
    // A pipe can be read only once, and is checked as it is imported.
    if let Some(source) = source.as_ref().filter(|source| args.check || source.can_be_checked()) {
        summary = check(source, SlotMap::new(1), false)?;
    }
    if !args.check {
        let targets = status::resolve(&args.target)?;
        let (map, keys) = restore::open_target(&targets, args.into_existing || args.release_deadlines)?;
        // Whether this cluster can take the commands is known only once its groups and keys are.
        if let Some(source) =
            source.as_ref().filter(|_| summary.changes > 0 && (map.groups() > 1 || keys > 0))
        {
            check(source, map, keys > 0)?;
        }
        let name = server
            .as_ref()
            .map(Server::to_string)
            .or(args.file.as_ref().map(|path| path.display().to_string()));
        let mut target = Replayer::new(Writer::new(&targets), map, name.unwrap_or_default());
        summary = Summary { imported: true, ..Summary::default() };
        match (&server, &source) {
            (Some(server), _) => follow::run(server, args.into_existing, &mut target, &mut summary)?,
            (None, Some(source)) => import(source, &mut target, &mut summary, keys > 0)?,
            (None, None) => summary.deadlines = deadlines::release(&mut target)?,
        }
    }
    summary.seconds = begun.elapsed().as_secs_f64();
    if args.json {
        return output::print_json(&summary);
    }
    let Summary { keys, expired, libraries, changes, deadlines, imported, seconds } = summary;
    let more = [
        (expired, "expired keys left out"),
        (libraries, "libraries"),
        (changes, "changes"),
        (deadlines, "deadlines released"),
    ];
    let more = more.into_iter().filter(|(count, _)| *count > 0);
    let counts: Vec<_> = [(keys, "keys")]
        .into_iter()
        .chain(more)
        .map(|(count, what)| format!("{} {what}", grouped(count)))
        .collect();
    output::print(format!(
        "{} in {seconds:.1} s: {}",
        counts.join(", "),
        if imported { "imported" } else { "can be imported" }
    ))
}

/// Reads all of `source` as for a cluster with these groups, and writes nothing.
fn check(source: &Source, map: SlotMap, refuses_commands: bool) -> Result<Summary, Failure> {
    let mut summary = Summary::default();
    Pass {
        sink: Sink { map, target: None },
        summary: &mut summary,
        holds_deadlines: false,
        refuses_commands,
    }
    .read(source)?;
    Ok(summary)
}

fn import(
    source: &Source,
    target: &mut Replayer<'_>,
    summary: &mut Summary,
    refuses_commands: bool,
) -> Result<(), Failure> {
    let mut pass = Pass { sink: Sink::of(target), summary, holds_deadlines: false, refuses_commands };
    let (outcome, holds_deadlines) = (pass.read(source), pass.holds_deadlines);
    match target.finish(outcome) {
        outcome if !holds_deadlines => outcome,
        Err(failure) if failure.exit == tool::terminal::exit::Exit::Timeout => {
            eprintln!("ringraft: deadlines are still held: run `ringraft import --release-deadlines`");
            Err(failure)
        }
        outcome => outcome.and(deadlines::release(target).map(|released| summary.deadlines = released)),
    }
}

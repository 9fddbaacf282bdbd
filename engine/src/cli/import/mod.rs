//! `ringraft import`: the data of Redis into a running cluster, from an RDB file or from a server. See docs/MIGRATING.md.

mod changes;
mod deadlines;
mod follow;
mod link;
mod load;

use std::io::BufReader;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::{ArgGroup, Args};
use serde::Serialize;

use crate::cli::progress::Amount;
use crate::cli::quantity::grouped;
use crate::cli::restore::{self, replayer::Replayer, writer::Writer};
use crate::cli::settings::Address;
use crate::cli::{Failure, output, status};
use link::Server;
use load::Loader;

/// Flags of `ringraft import`.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("source").required(true)))]
#[non_exhaustive]
pub struct ImportArgs {
    /// An RDB file of Redis or Valkey
    #[arg(value_name = "FILE", group = "source")]
    pub file: Option<PathBuf>,
    /// A server to copy and then to follow until Ctrl-C: `redis://[[USER]:PASSWORD@]HOST[:PORT]`, or `rediss://` for TLS
    #[arg(long, value_name = "URL", group = "source")]
    pub from: Option<String>,
    /// A file whose first line is that server's password; unlike the URL it does not show in the list of processes
    #[arg(long, value_name = "FILE")]
    pub from_password_file: Option<PathBuf>,
    /// Who has signed that server's certificate
    #[arg(long, value_name = "FILE", default_value = "/etc/ssl/certs/ca-certificates.crt")]
    pub from_tls_ca: PathBuf,
    /// Only give keys their deadlines back, after an import from a server was killed
    #[arg(long, group = "source")]
    pub release_deadlines: bool,
    /// Client addresses of some nodes; the others are found through them
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "127.0.0.1:6101")]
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
    /// Commands that followed a server's snapshot.
    changes: u64,
    /// Keys that got their deadline back.
    deadlines: u64,
    imported: bool,
    seconds: f64,
}

/// Runs `ringraft import`. When it succeeds, all data is on the disks of a majority.
///
/// # Errors
/// [`Exit::Usage`](crate::cli::Exit::Usage): the source cannot be opened or refuses the login, or the target has keys.
/// [`Exit::Corruption`](crate::cli::Exit::Corruption): the RDB data is damaged. [`Exit::Failed`](crate::cli::Exit::Failed): a key or a
/// command is not supported. [`Exit::Unavailable`](crate::cli::Exit::Unavailable) and [`Exit::Timeout`](crate::cli::Exit::Timeout): a
/// side does not answer.
pub fn run(args: &ImportArgs) -> Result<(), Failure> {
    let begun = Instant::now();
    let server = args.from.as_ref().map(|url| Server::new(url, args)).transpose()?;
    let mut summary = Summary::default();
    // A pipe can be read only once, and is checked as it is imported.
    if let Some(path) = args.file.as_ref().filter(|path| args.check || path.is_file() || !path.exists()) {
        read_file(path, None, &mut summary)?;
    }
    if !args.check {
        summary = import(args, server.as_ref(), &status::resolve(&args.target)?)?;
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

fn import(args: &ImportArgs, server: Option<&Server>, targets: &[SocketAddr]) -> Result<Summary, Failure> {
    let (map, _) = restore::open_target(targets, args.into_existing || args.release_deadlines)?;
    let name = server.map(Server::to_string).or(args.file.as_ref().map(|path| path.display().to_string()));
    let mut target = Replayer::new(Writer::new(targets), map, name.unwrap_or_default());
    let mut summary = Summary { imported: true, ..Summary::default() };
    if let Some(server) = server {
        follow::run(server, args.into_existing, &mut target, &mut summary)?;
    } else if let Some(path) = &args.file {
        let outcome = read_file(path, Some(&mut target), &mut summary);
        target.finish(outcome)?;
    } else {
        summary.deadlines = deadlines::release(&mut target)?;
    }
    Ok(summary)
}

fn read_file(path: &Path, target: Option<&mut Replayer<'_>>, summary: &mut Summary) -> Result<(), Failure> {
    let name = path.display().to_string();
    let file = std::fs::File::open(path).map_err(|error| Failure::usage(format!("{name}: {error}")))?;
    let amount = Amount::new(if target.is_some() { "imported" } else { "checked" });
    amount.more(file.metadata().map_or(0, |data| data.len()));
    let mut file = BufReader::with_capacity(1 << 20, file);
    Loader { target, summary, amount, holds_deadlines: false }.load(&name, &mut file)?;
    // An append-only file begins as an RDB file does, and has its newest writes behind that.
    if std::io::BufRead::fill_buf(&mut file).map_err(Failure::failed)?.starts_with(b"*") {
        return Err(Failure::usage(format!("{name} is an append-only file: have Redis load it and SAVE")));
    }
    Ok(())
}

//! `ringraft import`: the data of Redis into a running cluster, from its files or from a server. See docs/guide/coming-from-redis.md.

mod changes;
mod completeness;
mod deadlines;
mod files;
mod follow;
mod libraries;
mod load;
mod repeated;
mod scan;
mod sink;
mod source;
mod tail;
pub(crate) mod unsupported;
mod users;
mod writers;

use std::path::PathBuf;
use std::time::Instant;

use clap::{ArgGroup, Args};
use serde::Serialize;

use crate::arguments::settings::Address;
use crate::cluster::leaders::with_other_nodes;
use crate::cluster::status;
use crate::link::{DEFAULT_AUTHORITIES, Flags, Server};
use crate::restore::replayer::Replayer;
use crate::restore::writer::Writer;
use crate::restore::{self, Target};
use completeness::Evictions;
use files::Pass;
use net::level::Level;
use server::kv::SlotMap;
use sink::Sink;
use source::Source;
use tool::terminal::exit::{Exit, Failure};
use tool::terminal::output;
use tool::terminal::quantity::grouped;
use unsupported::{Handling, Unsupported};
use writers::Writers;

/// Flags of `ringraft import`.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("source").required(true)))]
#[non_exhaustive]
pub struct ImportArgs {
    /// An RDB file of Redis or Valkey, an append-only file or directory, an ACL file, or - for standard input; a file may be gzip
    #[arg(value_name = "FILE", group = "source")]
    pub file: Option<PathBuf>,
    /// A server to copy and then to follow until Ctrl-C: `redis://[[USER]:PASSWORD@]HOST[:PORT]`, or `rediss://` for TLS
    #[arg(long, value_name = "URL", group = "source")]
    pub from: Option<String>,
    /// A file whose first line is that server's password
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
    /// Copy that server by SCAN and DUMP and do not follow it: for servers without PSYNC. Stop its writers first
    #[arg(long, conflicts_with_all = ["file", "release_deadlines"])]
    pub scan: bool,
    /// Leave out the keys and libraries that the cluster cannot take, and name each, instead of failing
    #[arg(long, conflicts_with = "release_deadlines")]
    pub skip_unsupported: bool,
    /// Only give keys their deadlines back, after an import from a server was killed
    #[arg(long, group = "source")]
    pub release_deadlines: bool,
    /// Client addresses of some nodes; the others are found through them
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "127.0.0.1:6101")]
    #[arg(value_parser = Address::of_target)]
    pub target: Vec<Address>,
    /// Only check the file, or with --scan the server, and list all keys that cannot be imported; no cluster is asked
    #[arg(long, conflicts_with_all = ["release_deadlines", "into_existing"])]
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
    unsupported: Unsupported,
    libraries: u64,
    /// Commands that followed a server's snapshot, or stood in append-only files.
    changes: u64,
    /// Keys and fields that got their deadline back.
    deadlines: u64,
    imported: bool,
    seconds: f64,
}

/// Runs `ringraft import`. When it succeeds, all data is on the disks of a majority.
///
/// # Errors
/// [`Exit::Usage`]: the source cannot be opened or refuses the login, or the target has keys, or those of an unfinished import.
/// [`Exit::Corruption`]: the RDB data is damaged. [`Exit::Failed`]: a key or a
/// command is not supported, or the cluster has only a part of the data. [`Exit::Unavailable`] and [`Exit::Timeout`]: a
/// side does not answer.
pub fn run(args: &ImportArgs) -> Result<(), Failure> {
    if let Some(path) = args.file.as_deref().filter(|path| users::are_in(path)) {
        return users::run(args, path);
    }
    let begun = Instant::now();
    let server = args.from.as_ref().map(|url| Server::new(url, args.flags())).transpose()?;
    let source = args.file.as_deref().map(Source::find).transpose()?;
    if args.check && server.is_some() && !args.scan {
        return Err(Failure::usage("--check reads a server only with --scan"));
    }
    let job = Job { args, server, source };
    let mut summary = if args.check { job.check(any_target())? } else { job.import()? };
    summary.seconds = begun.elapsed().as_secs_f64();
    if args.json {
        return output::print_json(&summary);
    }
    let Summary { keys, expired, unsupported, libraries, changes, deadlines, imported, seconds } = summary;
    let more = [
        (expired, "expired keys left out"),
        (unsupported.count(), "unsupported keys left out"),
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
        if args.release_deadlines {
            "done"
        } else if imported {
            "imported"
        } else if changes > 0 {
            "can be imported, unless a change fails on the data: the check runs none"
        } else {
            "can be imported"
        }
    ))
}

impl ImportArgs {
    fn flags(&self) -> Flags<'_> {
        Flags {
            flag: "--from",
            password_file: self.from_password_file.as_deref(),
            ca: Some(&*self.from_tls_ca).filter(|path| path.as_os_str() != DEFAULT_AUTHORITIES),
            name: self.from_tls_name.as_ref(),
            cert: self.from_tls_cert.as_deref(),
            key: self.from_tls_key.as_deref(),
        }
    }
}

/// The cluster that takes the most.
fn any_target() -> Target {
    Target {
        map: SlotMap::new(1).into(),
        table_version: 0,
        keys: 0,
        level: Level::NEWEST,
        spans_groups: true,
    }
}

/// An import from a server or from files. With neither, it only releases deadlines.
struct Job<'a> {
    args: &'a ImportArgs,
    server: Option<Server>,
    source: Option<Source>,
}

impl Job<'_> {
    /// Reads all data as for this cluster, and writes nothing.
    fn check(&self, cluster @ Target { keys, .. }: Target) -> Result<Summary, Failure> {
        let handling = match (self.args.skip_unsupported, self.args.check) {
            (false, _) => Handling::List,
            (true, true) => Handling::Skip,
            (true, false) => Handling::SkipSilently,
        };
        let mut sink = Sink::new(
            cluster,
            None,
            Summary { unsupported: Unsupported::new(handling), ..Summary::default() },
        );
        self.read(&mut sink, keys > 0).map(|()| sink.summary)
    }

    fn import(&self) -> Result<Summary, Failure> {
        let args = self.args;
        // A pipe can be read only once, and is checked as it is imported.
        let can_be_checked = self.source.as_ref().is_some_and(Source::can_be_checked);
        let checked = can_be_checked.then(|| self.check(any_target())).transpose()?;
        let targets = status::resolve(&args.target)?;
        // An import from a server judges the target's keys below, where it can tell those of an interrupted one.
        let allows_keys = args.into_existing || args.release_deadlines || self.server.is_some();
        let (cluster, _hold) = restore::open_target(&targets, allows_keys, self.bytes())?;
        let Target { ref map, keys, level, .. } = cluster;
        // Whether this cluster can take the data is known only once its level, its groups and its keys are.
        if checked
            .is_some_and(|found| level < Level::NEWEST || found.changes > 0 && (map.groups() > 1 || keys > 0))
        {
            self.check(cluster.clone())?;
        }
        let name = self
            .server
            .as_ref()
            .map(Server::to_string)
            .or(args.file.as_ref().map(|path| path.display().to_string()));
        let nodes = with_other_nodes(&targets)?;
        let evictions = Evictions::of(&nodes, keys);
        let mut target = Replayer::new(Writer::new(&nodes), &cluster, name.unwrap_or_default());
        if let Some(server) = &self.server {
            if keys == 0 {
                target.remedy = repeated::REMEDY;
            } else {
                repeated::refuse(server, &mut target)?;
                restore::check_keys(keys, args.into_existing)?;
                repeated::warn(server);
            }
        }
        let unsupported =
            Unsupported::new(if args.skip_unsupported { Handling::Skip } else { Handling::Refuse });
        let mut sink = Sink::new(
            cluster,
            Some(&mut target),
            Summary { imported: true, unsupported, ..Summary::default() },
        );
        if let Some(server) = self.server.as_ref().filter(|_| !args.scan) {
            return follow::run(server, args.into_existing, &evictions, &mut sink).map(|()| sink.summary);
        }
        (sink.holds_deadlines, sink.has_field_deadlines) = (args.release_deadlines, args.release_deadlines);
        let scanned = self.server.as_ref().map(|server| (server, Writers::watch(server)));
        match self.read(&mut sink, keys > 0).map_err(|failure| evictions.explain(failure)) {
            outcome if !sink.holds_deadlines => outcome?,
            Err(failure) if failure.exit == Exit::Timeout => {
                eprintln!("ringraft: deadlines are still held: run `ringraft import --release-deadlines`");
                return Err(failure);
            }
            outcome => outcome.and(sink.release_deadlines())?,
        }
        if let Some((server, writers)) = scanned {
            completeness::check_source(server)?;
            writers.check(server)?;
        }
        if !args.release_deadlines {
            evictions.check()?;
        }
        Ok(sink.summary)
    }

    /// About how many bytes of keys the source has: what the server says, or the size of the files. 0: it does not tell.
    fn bytes(&self) -> u64 {
        let size = |path: &std::path::Path| path.metadata().map_or(0, |file| file.len());
        let of_files = |path: &PathBuf| {
            path.read_dir()
                .map_or_else(|_| size(path), |files| files.flatten().map(|file| size(&file.path())).sum())
        };
        let of_server = |server: &Server| {
            crate::link::info_field(&server.connect().ok()?.info("memory").ok()?, "used_memory")?.parse().ok()
        };
        self.args
            .file
            .as_ref()
            .map(of_files)
            .or_else(|| self.server.as_ref().and_then(of_server))
            .unwrap_or(0)
    }

    /// Scans the server, or reads the files.
    fn read(&self, sink: &mut Sink<'_, '_>, refuses_commands: bool) -> Result<(), Failure> {
        let outcome = match (&self.server, &self.source) {
            (Some(server), _) => scan::run(server, sink),
            (None, Some(source)) => {
                let is_last_pass = self.args.check || sink.target.is_some();
                Pass { sink, refuses_commands, is_last_pass }.read(source)
            }
            (None, None) => Ok(()),
        };
        sink.finish(outcome)
    }
}

//! `ringraft export`: the data of a cluster into an RDB file, or into a running Redis. See docs/guide/coming-from-redis.md.
//!
//! | file | job |
//! |---|---|
//! | `state.rs` | a backup as the keys to export, and what the target will lack |
//! | `file.rs` | the RDB file |
//! | `follow.rs` | the copy into a server, and the rounds of changed keys |
//! | `feed.rs` | which keys change |
//! | `mirror.rs` | the writes to that server |

mod feed;
mod file;
mod follow;
mod mirror;
mod state;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{ArgGroup, Parser, ValueEnum};
use redis::rdb::Format;
use serde::Serialize;

use crate::arguments::settings::Address;
use crate::link::{Flags, Server};
use crate::process::streams;
use tool::terminal::exit::Failure;
use tool::terminal::quantity::{self, grouped};

/// Copy the data of a cluster to Redis or Valkey: into an RDB file, or into a server until the switch
#[derive(Debug, Parser)]
#[command(name = "export", group(ArgGroup::new("destination").required(true)))]
pub(crate) struct ExportArgs {
    /// The RDB file to write, or - for standard output
    #[arg(long, value_name = "FILE", group = "destination", requires = "reader")]
    out: Option<PathBuf>,
    /// The server that will load the data [default with --follow: what that server says it is]
    #[arg(long = "for", value_name = "SERVER")]
    reader: Option<Reader>,
    /// Export a backup, or the data directory of a stopped node, in place of a running cluster
    #[arg(long, value_name = "DIR", conflicts_with_all = ["follow", "target"])]
    from: Option<PathBuf>,
    /// An empty server to fill and to keep up to date until Ctrl-C: `redis://[[USER]:PASSWORD@]HOST[:PORT]`, or `rediss://` for TLS
    #[arg(long, value_name = "URL", group = "destination")]
    follow: Option<String>,
    /// A file whose first line is that server's password; unlike the URL it does not show in the list of processes
    #[arg(long, value_name = "FILE", conflicts_with = "out")]
    follow_password_file: Option<PathBuf>,
    /// The authority that has signed that server's certificate [default: the system's authorities]
    #[arg(long, value_name = "FILE", conflicts_with = "out")]
    follow_tls_ca: Option<PathBuf>,
    /// The name in that server's certificate, if that is not its host
    #[arg(long, value_name = "HOST", conflicts_with = "out")]
    follow_tls_name: Option<String>,
    /// The certificate to show to that server, which Redis demands by default
    #[arg(long, value_name = "FILE", conflicts_with = "out")]
    follow_tls_cert: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE", conflicts_with = "out")]
    follow_tls_key: Option<PathBuf>,
    /// Client addresses of some nodes; the others are found through them
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "127.0.0.1:6101")]
    #[arg(value_parser = Address::of_target)]
    target: Vec<Address>,
    /// How long one group may take to be saved; exit code 4 if it takes longer
    #[arg(long, value_name = "TIME", value_parser = quantity::parse_duration, default_value = "10m")]
    wait: Duration,
    /// Print the summary as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Reader {
    /// Redis 7.4 and later
    Redis,
    /// Valkey 9 and later
    Valkey,
    /// Redis 7.0 and 7.2, Valkey 7 and 8: fields of hashes lose their deadlines
    #[value(name = "redis-7.0", alias = "valkey-8")]
    Redis70,
}

#[derive(Default, Serialize)]
struct Summary {
    keys: u64,
    libraries: usize,
    /// How often a changed key was sent again.
    changes: u64,
    /// What the cluster has and the target will lack.
    lacks: Vec<String>,
    seconds: f64,
}

impl Summary {
    /// Prints and records a lack, once.
    fn add_lack(&mut self, lack: String) {
        if !self.lacks.contains(&lack) {
            eprintln!("ringraft: the target will lack: {lack}");
            self.lacks.push(lack);
        }
    }
}

/// Runs `ringraft export`. It changes nothing in the cluster.
pub(crate) fn run(args: &ExportArgs) -> Result<(), Failure> {
    let begun = Instant::now();
    let format = args.reader.map(|reader| match reader {
        Reader::Redis => Format::Redis,
        Reader::Valkey => Format::Valkey,
        Reader::Redis70 => Format::Redis70,
    });
    let flags = Flags {
        flag: "--follow",
        password_file: args.follow_password_file.as_deref(),
        ca: args.follow_tls_ca.as_deref(),
        name: args.follow_tls_name.as_ref(),
        cert: args.follow_tls_cert.as_deref(),
        key: args.follow_tls_key.as_deref(),
    };
    let mut summary = match &args.out {
        Some(out) => file::run(args, out, format.unwrap_or_default())?,
        None => follow::run(args, &Server::new(args.follow.as_deref().unwrap_or_default(), flags)?, format)?,
    };
    summary.seconds = begun.elapsed().as_secs_f64();
    let Summary { keys, libraries, changes, seconds, .. } = summary;
    let changes = if changes > 0 { format!(", {} changes", grouped(changes)) } else { String::new() };
    let words = format!("{} keys, {libraries} libraries{changes} in {seconds:.1} s: exported", grouped(keys));
    streams::summarize(
        args.json.then_some(&summary),
        words,
        args.out.as_deref().is_some_and(streams::is_standard),
    )
}

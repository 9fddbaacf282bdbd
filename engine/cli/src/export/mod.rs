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
use redis::rdb::{Flavour, ItemLengths};
use serde::Serialize;

use crate::arguments::settings::Address;
use crate::link::{Flags, Server};
use crate::process::streams;
use crate::restore::origin::Origin;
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
    /// Export a backup, or the data directory of a stopped node, in place of a running cluster. Repeat it for several nodes
    #[arg(long, value_name = "DIR", conflicts_with_all = ["follow", "target", "partial"])]
    from: Option<PathBuf>,
    /// An empty server to fill and to keep up to date until Ctrl-C: `redis://[[USER]:PASSWORD@]HOST[:PORT]`, or `rediss://` for TLS
    #[arg(long, value_name = "URL", group = "destination", conflicts_with = "partial")]
    follow: Option<String>,
    /// A file whose first line is that server's password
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
    #[command(flatten)]
    extent: crate::backup::Extent,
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
    /// Redis from 7.4 on and before 8.8
    #[value(name = "redis-7.4")]
    Redis74,
    /// Redis 8.8 and later
    #[value(name = "redis-8.8")]
    Redis88,
    /// Valkey 9.0
    #[value(name = "valkey-9.0")]
    Valkey90,
    /// Valkey 9.1 and later
    #[value(name = "valkey-9.1")]
    Valkey91,
}

impl Reader {
    fn flavour(self) -> Flavour {
        match self {
            Reader::Redis | Reader::Redis74 | Reader::Redis88 => Flavour::Redis,
            Reader::Valkey | Reader::Valkey90 | Reader::Valkey91 => Flavour::Valkey,
            Reader::Redis70 => Flavour::Redis70,
        }
    }

    /// `None`: the servers of this name differ.
    fn lengths(self) -> Option<ItemLengths> {
        match self {
            Reader::Redis | Reader::Valkey => None,
            Reader::Redis70 | Reader::Redis74 | Reader::Valkey90 => Some(ItemLengths::Padded),
            Reader::Redis88 | Reader::Valkey91 => Some(ItemLengths::Shortest),
        }
    }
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
pub(crate) fn run(args: &ExportArgs, origin: &Origin) -> Result<(), Failure> {
    let begun = Instant::now();
    let flags = Flags {
        flag: "--follow",
        password_file: args.follow_password_file.as_deref(),
        ca: args.follow_tls_ca.as_deref(),
        name: args.follow_tls_name.as_ref(),
        cert: args.follow_tls_cert.as_deref(),
        key: args.follow_tls_key.as_deref(),
    };
    let mut summary = match &args.out {
        Some(out) => file::run(args, origin, out, args.reader.unwrap_or(Reader::Redis))?,
        None => follow::run(
            args,
            &Server::new(args.follow.as_deref().unwrap_or_default(), flags)?,
            args.reader.map(Reader::flavour),
        )?,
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

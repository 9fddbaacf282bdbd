//! The one table of a node's settings, each with its name, type, help, default and limits. A name gives the flag
//! `--a-b`, the variable `RINGRAFT_A_B`, the key `a_b` in `--config`, and the field `a_b` of [`Options`] for embedders.
//!
//! # To add a setting
//!
//! Add a row below. A shard reads the settings from `turn.settings.options`.

mod args;
pub mod budget;
mod client_certificates;
#[cfg(any(test, feature = "clap"))]
mod flags;
mod layers;
mod log_level;
mod ports;
mod redis_names;
mod rounds;
mod secrets;
mod text;
mod units;
mod value;

use std::path::PathBuf;
use std::time::Duration;

use crate::base::address::{Address, Peer};
use crate::data_dir::{GROUPS_MAX, SHARDS_MAX};
pub use client_certificates::ClientCertificates;
use net::slot::Redirect;

pub use layers::{Layers, Origin, SettingsError};
pub use log_level::LogLevel;
pub(crate) use ports::FLAGS;
pub(crate) use ports::{BUILDER, Given};
pub use redis_names::instead_of;
pub use rounds::Rounds;
pub use secrets::{Doubtful, Secrets};
#[cfg(feature = "tls")]
pub(crate) use text::decode;
pub use text::read_text;
pub use units::{parse_bytes, parse_duration};
pub use value::{Kind, Mib, Secret, Value};

/// The default of a setting.
#[derive(Clone, Copy)]
enum Fallback {
    /// The setting must be given.
    Required,
    /// A fixed value, written as in a flag.
    Is(&'static str),
    /// A description of a default that depends on the machine or on other settings.
    Found(&'static str),
}

impl Fallback {
    const fn default(self) -> Option<&'static str> {
        if let Fallback::Is(text) = self { Some(text) } else { None }
    }

    const fn otherwise(self) -> &'static str {
        if let Fallback::Found(words) = self { words } else { "" }
    }
}

/// The description of a setting.
#[derive(Debug, Clone, Copy)]
pub struct Setting {
    /// The name, as in the settings file: `a_b`.
    pub name: &'static str,
    /// The form of the value in the settings file.
    pub kind: Kind,
    /// The default's text, if it has one that does not depend on the machine.
    pub default: Option<&'static str>,
    /// A description of the default, if there is no fixed one.
    pub otherwise: &'static str,
    /// The placeholder for the value in the help.
    pub value_name: &'static str,
    /// The help text.
    pub help: &'static str,
    /// The smallest and the largest allowed value.
    pub limits: (u64, u64),
}

/// Declares the settings. A row is its help, then `field: type, "VALUE", fallback $(, least..=most)?;`.
macro_rules! options {
    ($( $(#[doc = $help:literal])+ $name:ident: $type:ty, $value_name:literal, $fallback:expr $(, $least:literal..=$most:expr)?; )*) => {
        /// The settings of a node.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct Options {
            $( $(#[doc = $help])+ pub $name: $type, )*
        }

        /// Every setting.
        pub const SETTINGS: &[Setting] = &[ $( Setting {
            name: stringify!($name),
            kind: <$type as Value>::KIND,
            value_name: $value_name,
            help: concat!($($help),+),
            default: $fallback.default(),
            otherwise: $fallback.otherwise(),
            limits: { let _limits = (0, u64::MAX); $( let _limits = ($least, $most); )? _limits },
        }, )* ];

        impl Default for Options {
            /// The defaults, which lack a node id, a directory, a cluster and an address for clients.
            fn default() -> Options {
                let mut settings = SETTINGS.iter();
                Options { $( $name: {
                    let setting = settings.next().expect("each field is a setting");
                    assert_eq!(setting.name, stringify!($name));
                    <$type as Value>::fallback(setting)
                }, )* }
            }
        }

        impl Options {
            fn from_layers(layers: &Layers) -> Result<Options, SettingsError> {
                let mut settings = SETTINGS.iter();
                Ok(Options { $( $name: layers.value(settings.next().expect("each field is a setting"))?, )* })
            }
        }

        args::serve_args!($($name)*);
    };
}

use Fallback::{Found, Is, Required};

options! {
    /// This node's id, one of --cluster. The name of a pod that ends in -N stands for the id N + 1
    node: u16, "ID", Required;
    /// The data directory, which is created if it does not exist
    data: PathBuf, "DIR", Required;
    /// All members as ID=HOST:PORT, separated by commas: the peer address of shard 0; shard k uses PORT + k. Once the cluster has
    /// formed it only names the nodes to ask first
    cluster: Vec<Peer>, "ID=HOST:PORT,...", Required;
    /// The address of any member, for peers or for clients, in place of --cluster: a new node has itself added, and takes a free id unless it has --node
    join: Option<Address>, "HOST:PORT", Found("");
    /// Where shard 0 listens for peers, if not at its address in --cluster: behind a translation of addresses, or at all
    /// addresses of the host; shard k listens on PORT + k
    peer_listen: Option<Address>, "HOST:PORT", Found("");
    /// Where clients connect. With --redirect moved, shard k listens on PORT + k
    client: Option<Address>, "HOST:PORT", Is("127.0.0.1:6101");
    /// Where clients are told to connect, if not to --client: another host, or another port, too
    advertise: Option<String>, "HOST[:PORT]", Found("");
    /// Where Sentinel clients without a password learn the addresses of the nodes; --client answers them too, after a login
    sentinel: Option<Address>, "HOST:PORT", Found("nowhere");
    /// The names of the master that SENTINEL MASTERS lists, for clients that look theirs up there, as redis-py does
    sentinel_masters: Vec<String>, "NAME,...", Is("mymaster");
    /// Only the node that the Sentinels name calls itself a master, for clients that insist on one; the others still take writes
    single_master: bool, "BOOL", Is("false");
    /// Where pages about this node are served: / for people, /metrics, /healthz, /readyz, /stopz
    http: Option<Address>, "HOST:PORT", Found("nowhere");
    /// The number of shards, each on a core. A start with another number than the last moves the groups to their new shards first
    shards: Option<u32>, "N", Found("the cores that the process may use, by its affinity and its quota"), 1..=SHARDS_MAX as u64;
    /// The groups that a new cluster begins with. If it is given, they stay as they are until `ringraft balance on`
    groups: Option<u32>, "N", Found("1; with --redirect moved 16, and at least nodes x shards"), 1..=GROUPS_MAX as u64;
    /// The copies of each group, for a cluster that has no such number yet; `ringraft balance replicas` changes it
    replicas: Option<u32>, "N", Found("3, or 5 with five or more founders; in an updated cluster, or in a program whose map does not grow, a copy on every node"), 3..=7;
    /// The rack or data center of this node: no two copies of a group share a zone while there are enough zones
    zone: Option<String>, "NAME", Found("");
    /// With false, this node hands its leaderships to any healthy node, and is the last that Sentinel clients are sent to
    leads: bool, "BOOL", Is("true");
    /// The replicas of a node that is away for this long are made anew on other nodes
    replace_after: Duration, "TIME", Is("30m"), 1000..=18446744073709551615;
    /// How long a shard must be too busy, or a group too large, before the balancer splits the group; a merge waits 60 times as long
    balance_after: Duration, "TIME", Is("10s"), 100..=3600000;
    /// The balancer splits a larger group if another shard has far fewer keys, and merges quiet ones below a sixteenth of this
    group_mib: Mib, "MIB", Is("4096"), 1..=1048576;
    /// Keys led elsewhere are passed on (proxy) or answered with -MOVED (moved)
    redirect: Redirect, "HOW", Is("proxy");
    /// A node that stops, or reaches no quorum, closes its clients' connections; false: it answers -CLUSTERDOWN
    close_connections: Option<bool>, "BOOL", Found("true; false with --redirect moved, and in some updated clusters (docs/guide/updating.md)");
    /// The commands of a pipeline take effect in their order across groups; false: within each group, which is faster
    pipeline_order: Option<bool>, "BOOL", Found("true; false in some updated clusters (docs/guide/updating.md)");
    /// When several cores apply the commands of one group: auto, under a load that needs them; never; or always, which is for tests
    rounds: Rounds, "WHEN", Is("auto");
    /// How long a request may wait while its group has no leader or makes no progress
    deadline: Duration, "TIME", Is("2s"), 10..=60000;
    /// A leader that is silent for 1 to 1.5 times this long is replaced; one whose process has ended is replaced at once
    election_timeout: Duration, "TIME", Is("1s"), 300..=30000;
    /// Leaders answer reads by lease, without a round of messages: for clocks that run within 20 % of each other's speed, and for
    /// machines that are never paused, as virtual ones may be: one that wakes up may answer with old values for a moment. The same on all nodes
    lease_reads: bool, "BOOL", Is("false");
    /// A shard saves its groups' states after this amount of log: less for quicker restarts, more for fewer writes
    snapshot_after_mib: Option<Mib>, "MIB", Found("256, or less where the process may use little memory"), 1..=2048;
    /// The files of deleted keys stay at least this long, unless the disk is full or the group is saved for another reason. Meanwhile
    /// `restore --before` can undo a FLUSHALL
    reclaim_after: Duration, "TIME", Is("2s"), 2000..=18446744073709551615;
    /// While clients are served, a shard saves no faster than this, or than twice what its log writes: less for steadier
    /// answers, more for shorter logs
    save_mib_per_second: Mib, "MIB", Is("8"), 1..=1048576;
    /// The pace at which a shard sends replicas and slots while clients are served: less for steadier answers, more for quicker moves.
    /// Replicas go at four times what the shard's log writes if that is more
    transfer_mib_per_second: Mib, "MIB", Is("8"), 1..=1048576;
    /// That pace rises up to this while the clients' latency allows it
    transfer_max_mib_per_second: Option<Mib>, "MIB", Found("256; if --transfer-mib-per-second is given, that pace stays"), 1..=1048576;
    /// Memory for the keys that are saved; what is more is read from the snapshot files
    state_memory_mib: Option<Mib>, "MIB", Found("1024, or a quarter of what the process may use"), 1..=1048576;
    /// Memory for parts of the snapshot files that are read
    mapped_memory_mib: Option<Mib>, "MIB", Found("half of what the process may use"), 1..=1048576;
    /// Snapshot files of a shard up to this size in all are read and checked whole before it starts; larger ones are served at
    /// once, and checked bit by bit
    check_at_start_mib: Mib, "MIB", Is("128"), 1..=1048576;
    /// The log and the snapshot files are read and verified at this interval, so that rot is found while other nodes can mend it
    scrub_every: Duration, "TIME", Is("24h"), 1000..=18446744073709551615;
    /// The password that clients must log in with. It holds for the whole cluster: CONFIG SET requirepass, or a restart with another one, changes it everywhere
    password: Option<Secret>, "PASSWORD", Found("");
    /// A file with a password in each line and no comments: all of them are valid
    password_file: Option<PathBuf>, "FILE", Found("");
    /// A secret that only the nodes of the cluster know: they prove it to each other, and talk under TLS. At least 16 characters
    secret: Option<Secret>, "SECRET", Found("");
    /// A file with the secret. While it is replaced there may be two lines, the old one and the new one
    secret_file: Option<PathBuf>, "FILE", Found("");
    /// Talk to nodes without a secret, too, while those of a cluster are given one, one by one
    plain_peers: bool, "BOOL", Is("false");
    /// The certificate, in PEM, with which this node serves clients under TLS, at the same ports; a new one is taken when the file changes
    tls_cert: Option<PathBuf>, "FILE", Found("");
    /// The private key of --tls-cert
    tls_key: Option<PathBuf>, "FILE", Found("");
    /// Refuse clients that do not speak TLS, and serve only the probes under plain HTTP
    tls_only: bool, "BOOL", Is("false");
    /// The authority that signs the certificates that clients have to show; plain connections are then refused
    tls_client_ca: Option<PathBuf>, "FILE", Found("");
    /// Whether clients without a certificate are refused (required) or let in, too (optional)
    tls_client_certs: ClientCertificates, "HOW", Is("required");
    /// Serve other hosts while there is no password, and take any process as a peer while there is no secret
    insecure: bool, "BOOL", Is("false");
}

impl Options {
    /// The highest pace of transfers beside clients. A program that has changed only the lowest has set a fixed pace.
    pub(crate) fn transfer_bytes_per_second_max(&self) -> u64 {
        let is_set = self.transfer_mib_per_second != Options::default().transfer_mib_per_second;
        self.transfer_max_mib_per_second
            .or(is_set.then_some(self.transfer_mib_per_second))
            .map_or(u64::MAX, Mib::bytes)
    }
}

impl Setting {
    /// A setting of another table than [`SETTINGS`].
    pub const fn new(name: &'static str, kind: Kind, default: Option<&'static str>) -> Setting {
        Setting { name, kind, default, otherwise: "", value_name: "", help: "", limits: (0, u64::MAX) }
    }

    /// The environment variable: `RINGRAFT_A_B`.
    pub fn variable(&self) -> String {
        format!("RINGRAFT_{}", self.name.to_uppercase())
    }

    /// The flag: `--a-b`.
    pub fn flag(&self) -> String {
        format!("--{}", self.name.replace('_', "-"))
    }
}

#[cfg(test)]
mod tests;

//! The errors of a start, and of skipping an entry.

use raft::NodeId;

/// Why an engine did not start. Nothing was changed, unless the variant says so.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting is missing, out of range or contradicts another; the text names it.
    #[error("{0}")]
    Settings(String),
    /// The data directory cannot be used; the text names path and field.
    #[error("{0}")]
    DataDir(String),
    /// The machine lacks something: io_uring, locked memory, O_DIRECT, file descriptors.
    #[error(transparent)]
    Host(#[from] runtime::StartError),
    /// An address could not be bound.
    #[error("cannot listen on {address} ({purpose} of shard {shard})")]
    Bind {
        /// The address.
        address: std::net::SocketAddr,
        /// Clients or peers.
        purpose: &'static str,
        /// The shard that needed the address.
        shard: u16,
        /// What the operating system said.
        source: std::io::Error,
    },
    /// A log or snapshot of this directory cannot be read; the text names file and offset.
    #[error("shard {shard}: {reason}")]
    Recovery {
        /// The shard that could not recover.
        shard: u16,
        /// The problem and its location.
        reason: String,
        /// True when acknowledged data is damaged (exit code 5).
        corrupt: bool,
    },
}

/// Why an entry cannot be skipped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SkipError {
    /// These nodes may have applied the entry, as the group has not stopped there on them.
    #[error(
        "the group has not stopped at this entry on node {}, which may have applied it: start that node, or remove it, and \
         have the others run its version",
        .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    NotStopped(Vec<NodeId>),
    /// There is no such group.
    #[error("there is no group {0}")]
    NoSuchGroup(raft::GroupId),
    /// The limit of skipped entries is reached.
    #[error("as many entries are stepped over as may be")]
    TooMany,
    /// The feature level of the cluster is too low; the text says which it needs.
    #[error("{0}")]
    TooLow(String),
    /// The node directory has no leader, or lost it during the request. It is safe to ask again.
    #[error("the node directory (group 0) has no leader now; ask again")]
    Unavailable,
    /// The engine has stopped, or its shard is dead.
    #[error("the engine has stopped")]
    Dead,
}

//! The errors that end a node, because it cannot keep its guarantees.

use std::sync::Arc;

/// Why this node cannot go on. Never retried: after a failed sync the contents of the disk are unknown.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Fatal {
    /// A write or sync of the log failed.
    #[error("the log of shard {shard} failed: {reason}")]
    Log {
        /// The shard whose log it was.
        shard: u16,
        /// What the operating system said, with file and offset.
        reason: String,
    },
    /// The disk failed while the cluster's record was written to the data directory.
    #[error("cannot store that the cluster has formed: {reason}")]
    DataDir {
        /// What the operating system said, with the file.
        reason: String,
    },
    /// Acknowledged data on this node's disk is damaged.
    #[error("acknowledged data is damaged on shard {shard}: {reason}")]
    Corruption {
        /// The shard whose data it is.
        shard: u16,
        /// File and offset, and what is wrong there.
        reason: String,
    },
    /// The cluster has removed this node, and later starts refuse its data directory. To bring the node back, add it
    /// again with an empty directory.
    #[error("{0}")]
    NoMember(String),
    /// Another process runs with this node's identity, and is connected to the cluster. Or this process runs
    /// on a copy of the data directory, at an address that no operator has confirmed.
    #[error("a peer refuses this process: {0}")]
    Doubled(String),
    /// This new node guessed the cluster's number of groups wrongly. The next start uses the right number.
    #[error("the cluster has {0} groups: start again to join it")]
    OtherGroups(u32),
    /// A shard hangs, so the node stopped without waiting for it.
    #[error("shard {shard} hangs while {doing}")]
    Hung {
        /// The shard.
        shard: u16,
        /// The shard's activity when it hung.
        doing: String,
    },
    /// A shard's thread panicked, with this message: a bug.
    #[error("a shard thread panicked: {0}")]
    Panic(String),
}

impl Fatal {
    /// The exit code of a process that ends for this reason.
    pub fn exit_code(&self) -> i32 {
        match self {
            Fatal::Log { .. } | Fatal::DataDir { .. } => 6,
            Fatal::Corruption { .. } => 5,
            Fatal::NoMember(_) | Fatal::OtherGroups(_) | Fatal::Hung { .. } => 1,
            Fatal::Doubled(_) => 2, // a service manager must not start it again
            Fatal::Panic(_) => 101,
        }
    }
}

/// Called once, on the thread that found out, when the node cannot go on. All shards are silent by then.
pub type FatalHook = Arc<dyn Fn(&Fatal) + Send + Sync>;

/// The default hook: logs the reason and aborts, as a node that half works would break its guarantees. A node that was
/// removed only ends, as that is no fault.
pub(crate) fn abort_hook() -> FatalHook {
    Arc::new(|fatal| {
        if let Fatal::NoMember(reason) = fatal {
            return tracing::warn!(reason, "this node has ended");
        }
        tracing::error!(%fatal, "ringraft cannot go on");
        eprintln!("ringraft: fatal: {fatal}");
        std::process::abort();
    })
}

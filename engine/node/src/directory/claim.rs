//! A node that is a cluster by itself, while other nodes take it for their member. It has most likely lost
//! its disk and founded anew, or runs on a copy from before its cluster grew. Such a node is *claimed*, and
//! serves no client.
//!
//! Any thread notes a claim here. Shard 0 judges it (`shard/cluster/trust.rs`).

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use net::handshake::{ClusterId, Identity};
use raft::NodeId;

use super::Directory;

/// How the sentence about a claim begins.
pub const SERVES_NO_CLIENT: &str = "this node serves no client";

/// Whether a node may serve clients, as far as claims go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// It has peers, or nobody has claimed it.
    Full,
    /// It has just started, and waits for the calls of peers that it may have forgotten.
    OnProbation,
    /// Others take it for their member.
    Claimed,
}

/// The source of a claim.
#[derive(Debug)]
pub(crate) enum Claimant {
    /// A node that has called this one as a member of its cluster, and has this version of the members.
    Caller { node: NodeId, cluster: ClusterId, version: u64 },
    /// The member that the setting `join` names is of another cluster, as this sentence says.
    Joined(String),
}

impl Claimant {
    pub(crate) fn of(caller: &Identity) -> Claimant {
        Claimant::Caller { node: caller.node, cluster: caller.cluster_id, version: caller.directory_version }
    }
}

/// The trust of a node, and the claims on it.
#[derive(Default)]
pub(super) struct Claim {
    trust: AtomicU8,
    /// The newest claim that shard 0 has not judged.
    unjudged: Mutex<Option<Claimant>>,
    /// Why the node is claimed.
    reason: Mutex<String>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Directory {
    #[inline]
    pub(crate) fn trust(&self) -> Trust {
        match self.claim.trust.load(Ordering::Relaxed) {
            0 => Trust::Full,
            1 => Trust::OnProbation,
            _ => Trust::Claimed,
        }
    }

    pub(crate) fn set_trust(&self, trust: Trust) {
        self.claim.trust.store(trust as u8, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn is_claimed(&self) -> bool {
        self.trust() == Trust::Claimed
    }

    /// Notes a claim for shard 0.
    pub(crate) fn note_claim(&self, claimant: Claimant) {
        *locked(&self.claim.unjudged) = Some(claimant);
    }

    pub(crate) fn take_claimant(&self) -> Option<Claimant> {
        locked(&self.claim.unjudged).take()
    }

    /// Puts a claim in force. `reason` continues the sentence that [`SERVES_NO_CLIENT`] begins.
    pub(crate) fn uphold_claim(&self, reason: String) {
        *locked(&self.claim.reason) = reason;
        self.set_trust(Trust::Claimed);
    }

    /// The sentence for operators, while this node is claimed.
    pub(crate) fn claim(&self) -> Option<String> {
        self.is_claimed().then(|| format!("{SERVES_NO_CLIENT}{}", locked(&self.claim.reason)))
    }
}

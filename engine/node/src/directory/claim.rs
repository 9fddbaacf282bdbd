//! A node that is a cluster by itself, while another cluster takes it for a member. Most likely it has lost its disk, and founded anew.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use raft::Time;

use super::Directory;

/// How the sentence about that begins.
pub const BY_ACCIDENT: &str = "this node may have founded its cluster by accident";
/// A claim that is not repeated for this long is forgotten.
const KEPT_FOR: Duration = Duration::from_secs(30);

/// That sentence, and when it was last found true.
#[derive(Default)]
pub(super) struct Claim(Mutex<Option<(Time, String)>>);

impl Directory {
    /// Notes the claim of another cluster, if this node has no peers.
    pub(crate) fn note_claim(&self, now: Time, what: String) {
        let words = format!("{BY_ACCIDENT}: {what}");
        if self.members().nodes.len() == 1
            && self
                .claim
                .0
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .replace((now, words.clone()))
                .is_none()
        {
            tracing::error!("{words}");
        }
    }

    /// Forgets an old claim.
    pub(crate) fn review_claim(&self, now: Time) {
        self.claim.0.lock().unwrap_or_else(PoisonError::into_inner).take_if(|(at, _)| now >= *at + KEPT_FOR);
    }

    /// The sentence, while the claim lasts.
    pub(crate) fn claim(&self) -> Option<String> {
        self.claim.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(|(_, words)| words.clone())
    }
}

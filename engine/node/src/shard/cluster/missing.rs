//! Log lines of shard 0: which nodes this node waits for, and when the wait is over.

use std::time::Duration;

use net::forming::Former;
use raft::{NodeId, Time};

use crate::directory::missing::Missing;
use crate::shard::turn::Turn;

/// The time between two reviews.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// Shorter absences, such as starts and restarts, are not logged.
const WARN_AFTER: Duration = Duration::from_secs(3);

/// The warning is repeated after this time, which then doubles up to [`REPEAT_MAX`].
const REPEAT_MIN: Duration = Duration::from_secs(10);
const REPEAT_MAX: Duration = Duration::from_secs(600);

/// The schedule of the warnings.
#[derive(Default)]
pub(super) struct MissingLog {
    review_at: Time,
    /// The missing nodes.
    nodes: Vec<NodeId>,
    warn_at: Time,
    repeat_after: Duration,
    has_warned: bool,
}

impl MissingLog {
    /// Whether a warning is due: soon after the set of missing nodes changes, and then less and less often.
    fn is_due(&mut self, now: Time, missing: &Missing) -> bool {
        let nodes: Vec<NodeId> = missing.nodes.iter().map(|missing| missing.node).collect();
        if nodes != self.nodes {
            (self.nodes, self.warn_at, self.repeat_after) = (nodes, now + WARN_AFTER, REPEAT_MIN);
        }
        if self.nodes.is_empty() || now < self.warn_at {
            return false;
        }
        self.warn_at = now + self.repeat_after;
        self.repeat_after = (self.repeat_after * 2).min(REPEAT_MAX);
        self.has_warned = true;
        true
    }

    /// Whether the end of the wait is to be logged. It is true once, and only after a warning.
    fn is_over(&mut self, missing: &Missing) -> bool {
        missing.nodes.is_empty() && missing.leaderless.0 == 0 && std::mem::take(&mut self.has_warned)
    }

    /// Logs the missing nodes or the end of the wait, if that is due.
    pub(super) fn review(&mut self, turn: &Turn, former: Option<&Former>) {
        if turn.shard != 0 || turn.now < self.review_at || turn.is_stopping {
            return;
        }
        self.review_at = turn.now + REVIEW_INTERVAL;
        let notices = former.into_iter().flat_map(Former::notices);
        turn.directory
            .address_book
            .set_notices(notices.map(|(node, notice)| (node, notice.to_string())).collect());
        if !self.has_warned && !turn.directory.address_book.has_troubles() {
            self.nodes.clear();
            return;
        }
        let missing = Missing::of(&turn.directory);
        if self.is_due(turn.now, &missing)
            && let Some(sentence) = missing.sentence()
        {
            tracing::warn!("{sentence}");
        }
        if self.is_over(&missing) {
            tracing::info!("goes on: every node is connected, and every group has a leader");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::missing::MissingNode;

    #[test]
    fn warnings_begin_within_seconds_and_back_off_and_the_end_is_logged_once() {
        let (mut waiting, start) = (MissingLog::default(), Time(1_000_000));
        let is_missing = |nodes: &[u16]| Missing {
            nodes: nodes
                .iter()
                .map(|node| MissingNode { node: NodeId(*node), address: None, reason: String::new() })
                .collect(),
            is_formed: true,
            leaderless: (0, 17),
        };
        let one = is_missing(&[2]);
        let hour = (0..3600).filter(|second| waiting.is_due(start + Duration::from_secs(*second), &one));
        assert_eq!(hour.collect::<Vec<u64>>(), [3, 13, 33, 73, 153, 313, 633, 1233, 1833, 2433, 3033]);
        let later = start + Duration::from_secs(3600);
        assert!(!waiting.is_due(later, &is_missing(&[2, 3])));
        assert!(
            waiting.is_due(later + WARN_AFTER, &is_missing(&[2, 3])),
            "somebody else is worth a word soon"
        );
        assert!(!waiting.is_over(&is_missing(&[3])));
        assert!(waiting.is_over(&is_missing(&[])) && !waiting.is_over(&is_missing(&[])));
    }
}

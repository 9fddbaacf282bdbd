//! The sizes of a replica, and what it gives to metrics and status.

use std::time::Duration;

use raft::Time;

use super::Replica;
use super::sizes::Unflushed;
use crate::app::{Counts, Dataset};
use crate::shard::turn::Turn;

/// A leader publishes the progress of its followers at this interval.
const FOLLOWERS_INTERVAL: Duration = Duration::from_secs(1);

impl Replica {
    pub(crate) fn dataset(&self) -> Dataset {
        self.sizes.dataset
    }

    /// See [`Machine::hidden_bytes`](super::Machine::hidden_bytes).
    pub(crate) fn hidden_bytes(&self) -> u64 {
        self.sizes.hidden_bytes
    }

    #[inline]
    pub(crate) fn set_dataset(&mut self, dataset: Dataset) {
        (self.sizes.dataset, self.sizes.hidden_bytes) = (dataset, self.machine.hidden_bytes());
    }

    pub(crate) fn counts(&self) -> &Counts {
        &self.sizes.counts
    }

    pub(crate) fn unflushed(&self) -> Unflushed {
        self.unflushed
    }

    pub(crate) fn unflushed_mut(&mut self) -> &mut Unflushed {
        &mut self.unflushed
    }

    /// Updates its counts, and returns the memory of its state.
    pub(crate) fn measure(&mut self, turn: &Turn) -> u64 {
        if !self.is_busy() {
            if self.machine.has_bundles() {
                turn.directory.has_bundles.store(true, std::sync::atomic::Ordering::Relaxed);
            }
            let mut counts = Counts::default();
            let bytes =
                self.machine.inspect(|machine| (machine.status(Some(&mut counts)), machine.memory_bytes()).1);
            // A replica that has stopped for its difference goes on naming it.
            if counts.differs_at != self.sizes.counts.differs_at && !self.has_stopped() {
                turn.directory.groups.publish_difference(self.group, counts.differs_at);
            }
            (self.sizes.counts, self.sizes.memory_bytes) = (counts, bytes.unwrap_or(0));
        }
        self.sizes.memory_bytes
    }

    /// Takes the deadlines of the writes and of the reads that were answered since the last call.
    #[inline]
    pub(crate) fn take_answered(&mut self) -> [std::vec::Drain<'_, Time>; 2] {
        [self.waiters.take_answered(), self.reads.take_answered()]
    }

    /// Publishes the progress of a leader's followers once a second, for `status`.
    #[inline]
    pub(crate) fn publish_followers(&mut self, turn: &Turn) {
        let before = self.publish_followers_at;
        match self.raft.is_leader() {
            true if turn.now >= before => {
                self.publish_followers_at = turn.now + FOLLOWERS_INTERVAL;
                turn.directory.groups.publish_followers(self.group, self.raft.status().followers);
            }
            false if before != Time(0) => {
                self.publish_followers_at = Time(0);
                turn.directory.groups.publish_followers(self.group, Vec::new());
            }
            _ => {}
        }
    }
}

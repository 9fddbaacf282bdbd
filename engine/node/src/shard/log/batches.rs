//! How long the disk takes for the log's batches.

use std::collections::VecDeque;
use std::time::Duration;

use raft::Time;
use raftlog::BatchSeq;

/// The most batches whose start is kept. Only the oldest decides, so later ones may be left out.
const BATCHES_MAX: usize = 64;

/// The start times of the batches in flight.
pub(super) struct BatchClock {
    pending: VecDeque<(BatchSeq, Time)>,
    newest: BatchSeq,
}

impl BatchClock {
    /// Batches up to and including `durable` are on disk.
    pub(super) fn new(durable: BatchSeq) -> BatchClock {
        BatchClock { pending: VecDeque::new(), newest: durable }
    }

    /// Notes that `batch` is the newest one handed to the disk.
    pub(super) fn submitted(&mut self, now: Time, batch: BatchSeq) {
        if batch > self.newest && self.pending.len() < BATCHES_MAX {
            self.newest = batch;
            self.pending.push_back((batch, now));
        }
    }

    /// Notes that batches up to and including `batch` are on disk.
    pub(super) fn durable(&mut self, batch: BatchSeq) {
        while self.pending.front().is_some_and(|(pending, _)| *pending <= batch) {
            self.pending.pop_front();
        }
    }

    /// Whether no batch has been in flight for `time_max`.
    pub(super) fn is_healthy(&self, now: Time, time_max: Duration) -> bool {
        self.pending.front().is_none_or(|(_, since)| now.saturating_sub(*since) < time_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE_MAX: Duration = Duration::from_secs(1);

    fn at(millis: u64) -> Time {
        Time(5_000_000 + millis * 1000)
    }

    #[test]
    fn a_shard_is_healthy_while_its_disk_answers() {
        let mut clock = BatchClock::new(BatchSeq(10));
        let is_healthy = |clock: &BatchClock, millis| clock.is_healthy(at(millis), SILENCE_MAX / 2);
        assert!(is_healthy(&clock, 0) && is_healthy(&clock, 100_000), "no batch is in flight");
        clock.submitted(at(0), BatchSeq(10));
        assert!(is_healthy(&clock, 100_000), "that one was durable before");
        clock.submitted(at(1000), BatchSeq(11));
        clock.submitted(at(1200), BatchSeq(12));
        clock.submitted(at(1400), BatchSeq(12));
        assert!(is_healthy(&clock, 1499) && !is_healthy(&clock, 1500));
        clock.durable(BatchSeq(11));
        assert!(is_healthy(&clock, 1699) && !is_healthy(&clock, 1700), "the next one decides");
        clock.durable(BatchSeq(12));
        assert!(is_healthy(&clock, 100_000));
        for batch in 13..1000 {
            clock.submitted(at(2000), BatchSeq(batch));
        }
        assert_eq!(clock.pending.len(), BATCHES_MAX);
        clock.durable(BatchSeq(999));
        clock.submitted(at(3000), BatchSeq(1000));
        assert!(!is_healthy(&clock, 3500), "batches left out do not hide later ones");
    }
}

//! How long the disk takes for the log's batches.

use std::collections::VecDeque;
use std::time::Duration;

use raft::Time;
use raftlog::BatchSeq;

/// The most batches whose start is kept. Only the oldest decides, so later ones may be left out.
const BATCHES_MAX: usize = 64;

/// A disk is as fast as its fastest batch in this many periods, so that a busy moment does not count.
const PERIODS: usize = 3;
const PERIOD: Duration = Duration::from_secs(1);
/// A disk that writes more in a period may be slow only by its load.
const LIGHT_BYTES_MAX: u64 = 2 << 20;

/// The start times of the batches in flight.
pub(super) struct BatchClock {
    pending: VecDeque<(BatchSeq, Time)>,
    newest: BatchSeq,
    /// The shortest time of a batch in each of the last periods, the present one first.
    shortest: [Option<Duration>; PERIODS + 1],
    period_ends: Time,
    /// What the log had written when the present period began.
    bytes: u64,
}

impl BatchClock {
    /// Batches up to and including `durable` are on disk.
    pub(super) fn new(durable: BatchSeq) -> BatchClock {
        BatchClock {
            pending: VecDeque::new(),
            newest: durable,
            shortest: [None; _],
            period_ends: Time(0),
            bytes: 0,
        }
    }

    /// Notes that `batch` is the newest one handed to the disk.
    pub(super) fn submitted(&mut self, now: Time, batch: BatchSeq) {
        if batch > self.newest && self.pending.len() < BATCHES_MAX {
            self.newest = batch;
            self.pending.push_back((batch, now));
        }
    }

    /// Notes that batches up to and including `batch` are on disk.
    pub(super) fn durable(&mut self, now: Time, batch: BatchSeq) {
        while let Some(&(pending, since)) = self.pending.front()
            && pending <= batch
        {
            self.pending.pop_front();
            let time = now.saturating_sub(since);
            self.shortest[0] = Some(self.shortest[0].map_or(time, |shortest| shortest.min(time)));
        }
    }

    /// The time that each batch has lately taken at least. `None`: the log was idle, or had much load. It has written `bytes` so far.
    pub(super) fn write_time(&mut self, now: Time, bytes: u64) -> Option<Duration> {
        if now >= self.period_ends {
            let is_light = bytes.saturating_sub(std::mem::replace(&mut self.bytes, bytes)) <= LIGHT_BYTES_MAX;
            let oldest = self.pending.front().map(|(_, since)| now.saturating_sub(*since));
            self.shortest[0] = self.shortest[0].or(oldest).filter(|_| is_light);
            self.shortest.rotate_right(1);
            (self.shortest[0], self.period_ends) = (None, now + PERIOD);
        }
        self.shortest[1..].iter().min().copied().flatten()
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
    fn a_write_time_needs_light_load_in_all_periods() {
        let mut clock = BatchClock::new(BatchSeq(0));
        clock.submitted(at(0), BatchSeq(1));
        let times = [(1000, 0), (2000, 0), (3000, 0), (4000, 3 << 20)]
            .map(|(millis, bytes)| clock.write_time(at(millis), bytes));
        assert_eq!(times, [None, None, Some(PERIOD), None]);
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
        clock.durable(at(2000), BatchSeq(11));
        assert!(is_healthy(&clock, 1699) && !is_healthy(&clock, 1700), "the next one decides");
        clock.durable(at(2000), BatchSeq(12));
        assert!(is_healthy(&clock, 100_000));
        for batch in 13..1000 {
            clock.submitted(at(2000), BatchSeq(batch));
        }
        assert_eq!(clock.pending.len(), BATCHES_MAX);
        clock.durable(at(2000), BatchSeq(999));
        clock.submitted(at(3000), BatchSeq(1000));
        assert!(!is_healthy(&clock, 3500), "batches left out do not hide later ones");
    }
}

//! The plan of a shard's checkpoints: which group is flushed next, and when. It does no I/O.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use raft::Time;

use super::group_files::QUIET_FOR;
use crate::shard::pacer::Lag;

/// Reviews between two rounds, when the log or the memtables grow fast.
pub(super) const REVIEWS_PER_ROUND: u64 = 8;
/// After a failed flush, for example on a full disk, none is tried for this long.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// A flush that had no room for its merge is tried without it after this long, once its file is deleted.
const RETRY_SOON_AFTER: Duration = Duration::from_millis(200);

/// A checkpoint is due when a start would repeat this much work on a shard, beyond the time that it would take
/// to flush the entries.
const REPEATED_WORK_MAX: Duration = Duration::from_secs(2);
/// About how many bytes of entries a flush covers in a microsecond. Cheap commands wait for their round.
const FLUSHED_BYTES_PER_US: u64 = 32;

/// An idle shard begins a round after this much log, which a start replays in about a tenth of a second.
const IDLE_ROUND_BYTES: u64 = 16 << 20;

/// The replicas whose checkpoints are due by the work that a start would repeat: those with at least half of
/// an even share of it. `unflushed` has each replica with the time and the bytes of its unflushed entries.
pub(super) fn due_by_work(unflushed: impl Iterator<Item = (usize, Duration, u64)> + Clone) -> Vec<usize> {
    let excess = |(number, work, bytes): (usize, Duration, u64)| {
        (number, work.saturating_sub(Duration::from_micros(bytes / FLUSHED_BYTES_PER_US)))
    };
    let dear = unflushed.map(excess).filter(|(_, excess)| !excess.is_zero());
    let (count, sum) =
        dear.clone().fold((0, Duration::ZERO), |(count, sum), (_, excess)| (count + 1, sum + excess));
    if sum < REPEATED_WORK_MAX {
        return Vec::new();
    }
    dear.filter(|(_, excess)| *excess * 2 * count >= sum).map(|(number, _)| number).collect()
}

/// The figures of the log that the plan needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogFacts {
    /// Bytes written since it was opened.
    pub(super) written_bytes: u64,
    /// The size of the segments in use.
    pub(super) live_bytes: u64,
    /// It takes no entries until some segments are free.
    pub(super) is_full: bool,
}

/// The queue of replicas to flush.
///
/// A round begins once the log has grown by `after_bytes`. It flushes each group with unflushed entries once,
/// the one with the most first. So the log grows by little more than `after_bytes` between two checkpoints of
/// a group, however uneven the load. A log over half its cap does not wait for a round: the groups that pin
/// its oldest segments go first.
#[derive(Debug)]
pub(super) struct CheckpointPlan {
    after_bytes: u64,
    cap_bytes: u64,
    /// The log's count of written bytes when the newest round began.
    round_at: u64,
    /// The log's size when it was opened. It counts as growth until the first round.
    inherited_bytes: u64,
    /// The log's count of the bytes of entries, and since when it has had that count.
    entries: (u64, Time),
    queue: VecDeque<usize>,
    /// The queued replicas whose last flush has failed. They wait for their turn, since their room may come from
    /// the flush of another.
    failed: BTreeSet<usize>,
    retry_at: Time,
    /// The bytes that are applied and only in memtables, and their limit.
    unflushed_bytes: u64,
    unflushed_bytes_max: u64,
}

impl CheckpointPlan {
    pub(super) fn new(
        after_bytes: u64,
        unflushed_bytes_max: u64,
        cap_bytes: u64,
        opened: LogFacts,
    ) -> CheckpointPlan {
        CheckpointPlan {
            after_bytes,
            cap_bytes,
            unflushed_bytes: 0,
            unflushed_bytes_max,
            round_at: opened.written_bytes,
            inherited_bytes: opened.live_bytes,
            entries: (0, Time(0)),
            queue: VecDeque::new(),
            failed: BTreeSet::new(),
            retry_at: Time(0),
        }
    }

    /// Sets the unflushed bytes. True: the memtables have become full, or are full no more.
    pub(super) fn set_unflushed(&mut self, bytes: u64) -> bool {
        let were_full = self.are_memtables_full();
        self.unflushed_bytes = bytes;
        self.are_memtables_full() != were_full
    }

    pub(super) fn are_memtables_full(&self) -> bool {
        self.unflushed_bytes > self.unflushed_bytes_max
    }

    pub(super) fn set_limits(&mut self, after_bytes: u64, unflushed_bytes_max: u64) {
        (self.after_bytes, self.unflushed_bytes_max) = (after_bytes, unflushed_bytes_max);
    }

    /// Whether the memtables must be flushed now, if writers are not to be slowed.
    pub(super) fn are_memtables_half_full(&self) -> bool {
        self.unflushed_bytes > self.unflushed_bytes_max / 2
    }

    /// How hard writers are slowed, in thousandths: from five eighths of the memtables' limit up to fifteen sixteenths.
    pub(super) fn pressure(&self) -> u64 {
        let sixteenth = (self.unflushed_bytes_max / 16).max(1);
        (self.unflushed_bytes.saturating_sub(10 * sixteenth).saturating_mul(200) / sixteenth).min(1000)
    }

    /// Whether the log is full or over half its cap, or the memtables slow writers.
    pub(super) fn is_near_cap(&self, log: LogFacts) -> bool {
        log.is_full || log.live_bytes > self.cap_bytes / 2 || self.pressure() > 0
    }

    /// How far the checkpoints lag the log.
    pub(super) fn lag(&self, log: LogFacts) -> Lag {
        let bytes = self.grown_bytes(log);
        Lag {
            bytes,
            rounds: (bytes / self.after_bytes.max(1)).max(self.are_memtables_half_full().into()),
            is_near_cap: self.is_near_cap(log),
        }
    }

    /// Whether a round is due. It waits for the queued replicas, but in a full log not for those that have failed.
    pub(super) fn wants_round(&self, log: LogFacts) -> bool {
        if log.is_full {
            return self.queue.iter().all(|number| self.failed.contains(number));
        }
        self.queue.is_empty() && (self.grown_bytes(log) >= self.after_bytes || self.are_memtables_half_full())
    }

    /// Takes the log's count of the bytes of entries.
    pub(super) fn note_entries(&mut self, now: Time, bytes: u64) {
        if bytes != self.entries.0 {
            self.entries = (bytes, now);
        }
    }

    /// Whether the writes have paused, and left a log that would delay the next start.
    pub(super) fn is_idle_with_long_log(&self, now: Time, log: LogFacts) -> bool {
        now >= self.entries.1 + QUIET_FOR && self.grown_bytes(log) >= IDLE_ROUND_BYTES
    }

    /// The log's growth since the newest round began.
    fn grown_bytes(&self, log: LogFacts) -> u64 {
        log.written_bytes.saturating_sub(self.round_at) + self.inherited_bytes
    }

    /// Begins a round of these replicas, each with its unflushed entries. Without any, no round begins: the
    /// log's entries may not be applied yet.
    pub(super) fn begin_round(&mut self, log: LogFacts, unflushed: impl Iterator<Item = (usize, u64)>) {
        let mut unflushed = unflushed.peekable();
        if unflushed.peek().is_none() {
            return;
        }
        self.round_at = log.written_bytes;
        self.inherited_bytes = 0;
        self.add(unflushed);
    }

    /// Queues replicas at the back, the one with the most unflushed entries first.
    pub(super) fn add(&mut self, unflushed: impl Iterator<Item = (usize, u64)>) {
        let mut unflushed: Vec<(usize, u64)> =
            unflushed.filter(|(number, _)| !self.queue.contains(number)).collect();
        unflushed.sort_by_key(|(number, amount)| (std::cmp::Reverse(*amount), *number));
        self.queue.extend(unflushed.into_iter().map(|(number, _)| number));
    }

    /// Moves these replicas to the front, in this order. Those that have failed keep their places.
    pub(super) fn put_first(&mut self, replicas: &[usize]) {
        for number in replicas.iter().rev().filter(|number| !self.failed.contains(number)) {
            self.queue.retain(|queued| queued != number);
            self.queue.push_front(*number);
        }
    }

    /// Whether the replica is queued.
    pub(super) fn has(&self, replica: usize) -> bool {
        self.queue.contains(&replica)
    }

    /// Moves the next replica to the back, because it is not ready.
    pub(super) fn put_last(&mut self) {
        self.queue.rotate_left(self.queue.len().min(1));
    }

    /// The replica to flush next.
    pub(super) fn next(&self, now: Time) -> Option<usize> {
        self.queue.front().copied().filter(|_| now >= self.retry_at)
    }

    /// Removes the next replica: its flush has begun, or it needs none.
    pub(super) fn take_next(&mut self) {
        if let Some(number) = self.queue.pop_front() {
            self.failed.remove(&number);
        }
    }

    /// Queues a replica again after a failed flush, and pauses all flushes.
    pub(super) fn failed(&mut self, now: Time, replica: usize) {
        self.retry_at = now + RETRY_AFTER;
        self.queue.retain(|queued| *queued != replica);
        self.queue.push_back(replica);
        self.failed.insert(replica);
    }

    /// Queues a replica first after its merge has found no room.
    pub(super) fn retry_soon(&mut self, now: Time, replica: usize) {
        self.retry_at = now + RETRY_SOON_AFTER;
        self.put_first(&[replica]);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Time = Time(1_000_000);

    fn facts(written_bytes: u64, live_bytes: u64) -> LogFacts {
        LogFacts { written_bytes, live_bytes, is_full: false }
    }

    fn drain(plan: &mut CheckpointPlan) -> Vec<usize> {
        let mut order = Vec::new();
        while let Some(number) = plan.next(NOW) {
            plan.take_next();
            order.push(number);
        }
        order
    }

    #[test]
    fn a_round_follows_the_growth_of_the_log_and_begins_with_the_most_unflushed() {
        let mut plan = CheckpointPlan::new(1000, u64::MAX, 100_000, facts(0, 0));
        assert!(!plan.wants_round(facts(999, 999)));
        assert!(plan.wants_round(facts(1000, 1000)));
        plan.begin_round(facts(1000, 1000), [(0, 5), (1, 70), (2, 5), (3, 9)].into_iter());
        let slices = [1999, 2000, 3000, 4000, 5000, 9000];
        let slices = slices.map(|bytes| plan.lag(facts(bytes, bytes)).slices_per_turn());
        assert_eq!(slices, [None, Some(1), Some(4), Some(16), Some(32), Some(128)]);
        assert_eq!(plan.lag(facts(1500, 50_001)).slices_per_turn(), Some(128), "the log is near_cap");
        assert!(!plan.wants_round(facts(5000, 5000)), "one round at a time");
        assert_eq!(drain(&mut plan), [1, 3, 0, 2]);
        assert!(plan.wants_round(facts(2000, 2000)) && !plan.wants_round(facts(1999, 1999)));
    }

    #[test]
    fn a_pause_of_the_writes_makes_one_round_due_if_the_log_is_long() {
        let mut plan = CheckpointPlan::new(256 << 20, u64::MAX, 1 << 40, facts(0, 0));
        let (short, long, later) = (facts(15 << 20, 0), facts(16 << 20, 0), NOW + QUIET_FOR);
        [NOW, later].into_iter().for_each(|now| plan.note_entries(now, 7));
        assert!(plan.is_idle_with_long_log(later, long) && !plan.is_idle_with_long_log(later, short));
        plan.note_entries(later, 8);
        assert!(!plan.is_idle_with_long_log(later, long));
        plan.begin_round(long, [(0, 1)].into_iter());
        assert!(!plan.is_idle_with_long_log(later + QUIET_FOR, long));
    }

    #[test]
    fn clients_are_throttled_when_checkpoints_lag() {
        let mib = |mib: u64| facts(mib << 20, 0);
        let plan = CheckpointPlan::new(100 << 20, u64::MAX, 1 << 40, mib(0));
        assert_eq!(
            [0, 299, 300, 400, 500, 5000].map(|log| plan.lag(mib(log)).pressure()),
            [0, 0, 500, 750, 850, 850]
        );
        let plan = CheckpointPlan::new(1 << 20, u64::MAX, 1 << 40, mib(0));
        assert_eq!([63, 64].map(|log| plan.lag(mib(log)).pressure()), [0, 850], "not for little");
    }

    #[test]
    fn the_size_of_the_log_at_a_start_counts_as_growth() {
        let mut plan = CheckpointPlan::new(1000, u64::MAX, 100_000, facts(50, 900));
        assert!(!plan.wants_round(facts(149, 900)));
        assert!(plan.wants_round(facts(150, 900)), "900 bytes were there, 100 are new");
        plan.begin_round(facts(150, 900), std::iter::empty());
        assert!(plan.wants_round(facts(150, 900)), "nothing of it is applied yet");
        plan.begin_round(facts(150, 900), [(0, 1)].into_iter());
        assert_eq!((drain(&mut plan), plan.wants_round(facts(150, 900))), (vec![0], false));
    }

    #[test]
    fn a_log_near_its_cap_puts_the_groups_that_pin_it_first() {
        let mut plan = CheckpointPlan::new(1000, u64::MAX, 10_000, facts(0, 0));
        assert!(!plan.is_near_cap(facts(0, 5000)) && plan.is_near_cap(facts(0, 5001)));
        plan.begin_round(facts(1000, 0), [(0, 3), (1, 2), (2, 1)].into_iter());
        plan.put_first(&[2, 7]);
        assert_eq!(drain(&mut plan), [2, 7, 0, 1], "no replica stands there twice");
    }

    #[test]
    fn a_full_log_wants_a_round_however_little_is_in_it() {
        let plan = CheckpointPlan::new(1000, u64::MAX, 100_000, facts(0, 0));
        let full = LogFacts { is_full: true, ..facts(10, 10) };
        assert!(plan.wants_round(full) && plan.is_near_cap(full) && !plan.wants_round(facts(10, 10)));
    }

    #[test]
    fn dear_commands_make_a_checkpoint_due_however_few_their_bytes_are() {
        let due = |replicas: &[(u64, u64)]| {
            due_by_work(
                replicas.iter().enumerate().map(|(at, (ms, bytes))| (at, Duration::from_millis(*ms), *bytes)),
            )
        };
        assert!(due(&[(1900, 100)]).is_empty());
        assert_eq!(due(&[(0, 0), (2100, 100), (5, 100)]), [1]);
        assert_eq!(due(&[(800, 100); 3]), [0, 1, 2], "a start repeats the work of all groups");
        assert!(due(&[(8000, 250 << 20)]).is_empty(), "many cheap commands");
    }

    #[test]
    fn a_failed_flush_is_retried_after_a_pause() {
        let mut plan = CheckpointPlan::new(1000, u64::MAX, 10_000, facts(0, 0));
        plan.begin_round(facts(1000, 0), [(4, 3), (5, 2)].into_iter());
        plan.take_next();
        plan.failed(NOW, 4);
        assert_eq!(plan.next(NOW), None);
        assert_eq!(plan.next(NOW + RETRY_AFTER), Some(5), "others had no part in it and go first");
        plan.take_next();
        assert_eq!(plan.next(NOW + RETRY_AFTER), Some(4));
    }

    #[test]
    fn a_flush_that_keeps_failing_holds_up_no_other() {
        let mut plan = CheckpointPlan::new(1000, u64::MAX, 10_000, facts(0, 0));
        let full = LogFacts { is_full: true, ..facts(10, 10) };
        plan.failed(Time(0), 0);
        assert!(plan.wants_round(full) && !plan.wants_round(facts(1000, 1000)));
        plan.begin_round(full, [(1, 7)].into_iter());
        assert!(!plan.wants_round(full));
        // Replica 0 pins the oldest segment: it is put first during its flush, and again after the failure.
        plan.take_next();
        plan.put_first(&[0]);
        plan.failed(Time(0), 0);
        plan.put_first(&[0]);
        assert_eq!(plan.queue, [1, 0]);
    }
}

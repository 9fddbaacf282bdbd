//! Whether a replica has caught up with its group.
//!
//! A follower's own commit index ends at its log, but each append and beat names the leader's. Under load a replica is always
//! some entries behind that, so its lag is measured in time: the leader's commit index becomes a *goal*, and the next goal is
//! set when this one is applied. A replica catches up by a strict limit and falls behind by a wide one, so it does not flap.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use raft::{Index, Time};

/// A replica has caught up when it applies a goal within this time.
const CAUGHT_UP_WITHIN: Duration = Duration::from_millis(500);
/// A replica has fallen behind when its log lacks the goal for this long.
const FETCHED_WITHIN: Duration = Duration::from_secs(3);
/// A replica has also fallen behind when it has not applied the goal for this long, with more than [`UNAPPLIED_MAX`] entries to
/// go. The count spares long work, which holds up all replicas of a group alike.
const APPLIED_WITHIN: Duration = Duration::from_secs(10);
const UNAPPLIED_MAX: u64 = 100_000;
/// The longest time without a leader that counts as a change of leader. Requests wait as long by default.
const ELECTION_WITHIN: Duration = Duration::from_secs(2);

/// How a replica keeps up with its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pace {
    /// It has not caught up since its start, or since it fell behind. Its node is not ready.
    Behind,
    /// It had caught up, and is late with its goal or has just lost its leader. Its node is ready, but no other node may stop on
    /// its account.
    Late,
    /// It has applied its last goal in time.
    Current,
}

/// The facts of a replica that decide its pace.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub(super) has_leader: bool,
    pub(super) leads: bool,
    /// It is neither joining, recovering nor faulted.
    pub(super) is_normal: bool,
    pub(super) committed: Index,
    pub(super) applied: Index,
}

/// The pace of one replica, and the measurement behind it. Only the replica's shard writes it. Zero stands for none.
#[derive(Default)]
pub(super) struct Lag {
    pace: AtomicU8,
    /// The commit index in the last message of the present leader.
    heard: AtomicU64,
    goal: AtomicU64,
    goal_since: AtomicU64,
    leaderless_since: AtomicU64,
}

impl Lag {
    pub(super) fn pace(&self) -> Pace {
        match self.pace.load(Relaxed) {
            0 => Pace::Behind,
            1 => Pace::Late,
            _ => Pace::Current,
        }
    }

    /// The leader's commit index, as far as its messages have told it.
    pub(super) fn heard(&self) -> Index {
        Index(self.heard.load(Relaxed))
    }

    pub(super) fn hear(&self, committed: Index) {
        self.heard.store(committed.0, Relaxed);
    }

    /// Notes that the leader offers a snapshot. The replica cannot catch up before it has applied that.
    pub(super) fn await_snapshot(&self, index: Index) {
        self.heard.fetch_max(index.0, Relaxed);
        self.forget_goal();
    }

    pub(super) fn forget_goal(&self) {
        self.goal.store(0, Relaxed);
    }

    /// Whether the replica has had no leader for longer than an election takes.
    pub(super) fn lacks_leader(&self, now: Time) -> bool {
        let since = self.leaderless_since.load(Relaxed);
        since > 0 && now.saturating_sub(Time(since)) > ELECTION_WITHIN
    }

    /// Changes the pace, and returns the former one.
    pub(super) fn set(&self, pace: Pace) -> Pace {
        let before = self.pace();
        self.pace.store(pace as u8, Relaxed);
        before
    }

    /// Measures the pace. `is_in_term` tells whether the last applied entry is of the present term: until then the leader's
    /// commit index may be an old one.
    #[inline]
    pub(super) fn measure(&self, now: Time, replica: Progress, is_in_term: impl FnOnce() -> bool) -> Pace {
        let mut pace = self.pace();
        if !replica.is_normal || self.lacks_leader(now) {
            pace = Pace::Behind;
            self.goal.store(0, Relaxed);
        }
        if !replica.has_leader {
            if self.leaderless_since.load(Relaxed) == 0 {
                self.leaderless_since.store(now.0.max(1), Relaxed);
            }
            self.hear(Index::ZERO);
            return pace.min(Pace::Late);
        }
        self.leaderless_since.store(0, Relaxed);
        let newest = if replica.leads { replica.committed } else { self.heard() };
        if !replica.is_normal || newest == Index::ZERO {
            return pace;
        }
        let goal = Index(self.goal.load(Relaxed));
        let age = now.0.saturating_sub(self.goal_since.load(Relaxed));
        let is_within = |limit: Duration| u128::from(age) <= limit.as_micros();
        if replica.applied >= goal {
            self.goal.store(newest.0, Relaxed);
            self.goal_since.store(now.0, Relaxed);
            let is_in_time = replica.applied >= newest || goal > Index::ZERO && is_within(CAUGHT_UP_WITHIN);
            let has_caught_up = is_in_time && (pace > Pace::Behind || is_in_term());
            return if has_caught_up { Pace::Current } else { pace.min(Pace::Late) };
        }
        let has_long_log = newest.0.saturating_sub(replica.applied.0) > UNAPPLIED_MAX;
        if replica.committed < goal && !is_within(FETCHED_WITHIN)
            || has_long_log && !is_within(APPLIED_WITHIN)
        {
            Pace::Behind
        } else if is_within(CAUGHT_UP_WITHIN) {
            pace
        } else {
            pace.min(Pace::Late)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Pace::{Behind, Current, Late};
    use super::*;

    const FOLLOWER: Progress = Progress {
        has_leader: true,
        leads: false,
        is_normal: true,
        committed: Index::ZERO,
        applied: Index::ZERO,
    };

    fn at(millis: u64) -> Time {
        Time(1 + millis * 1000)
    }

    impl Lag {
        fn turn(&self, millis: u64, replica: Progress) -> Pace {
            self.set(self.measure(at(millis), replica, || true));
            self.pace()
        }

        /// A turn of a follower, with the leader's commit index, its own, and its applied index.
        fn follow(&self, millis: u64, [heard, committed, applied]: [u64; 3]) -> Pace {
            self.hear(Index(heard));
            self.turn(millis, Progress { committed: Index(committed), applied: Index(applied), ..FOLLOWER })
        }
    }

    fn current() -> Lag {
        let lag = Lag::default();
        assert_eq!(lag.follow(0, [10, 10, 10]), Current);
        lag
    }

    #[test]
    fn a_replica_is_behind_from_its_start_until_it_applies_a_goal_in_time() {
        let lag = Lag::default();
        assert_eq!(lag.follow(0, [0, 10, 10]), Behind, "the leader has not named its commit index");
        assert_eq!(lag.follow(10, [5000, 10, 10]), Behind);
        assert_eq!(lag.follow(4000, [9000, 9000, 4999]), Behind, "fetched is not applied");
        assert_eq!(lag.follow(5000, [9900, 9900, 9000]), Behind, "the goal is five seconds old");
        assert_eq!(lag.follow(5400, [10_300, 10_200, 9900]), Current);
    }

    #[test]
    fn a_commit_index_from_before_the_present_term_proves_nothing() {
        let lag = Lag::default();
        let leader = Progress { leads: true, committed: Index(10), applied: Index(10), ..FOLLOWER };
        assert_eq!(lag.measure(at(0), leader, || false), Behind);
        assert_eq!(lag.measure(at(1), leader, || true), Current);
    }

    #[test]
    fn a_steady_lag_changes_nothing_at_any_rate() {
        for (per_turn, turns_behind, expected) in [(1, 1, Current), (1_000_000, 4, Current), (1000, 25, Late)]
        {
            let lag = current();
            let paces = (1..600_u64).map(|turn| {
                let own = 10 + turn.saturating_sub(turns_behind) * per_turn;
                lag.follow(turn * 100, [10 + turn * per_turn, own, own])
            });
            assert!(paces.skip(30).all(|pace| pace == expected), "{per_turn} entries, {turns_behind} turns");
        }
    }

    #[test]
    fn a_replica_falls_behind_for_missing_entries_and_a_long_log_but_not_for_long_work() {
        let fetching = current();
        let paces = [100, 700, 3100, 3101].map(|millis| fetching.follow(millis, [20, 15, 15]));
        assert_eq!(paces, [Current, Late, Late, Behind]);
        let applying = current();
        let paces = [100, 10_100, 10_101].map(|millis| applying.follow(millis, [200_000, 200_000, 10]));
        assert_eq!(paces, [Current, Late, Behind]);
        let working = current();
        let paces = [100, 600_000].map(|millis| working.follow(millis, [500, 500, 10]));
        assert_eq!((paces, working.follow(600_001, [500, 500, 500])), ([Current, Late], Current));
    }

    #[test]
    fn a_quick_election_keeps_a_replica_ready_and_a_long_absence_does_not() {
        for (back, expected) in [(2100, Current), (2101, Behind)] {
            let lag = current();
            assert_eq!(lag.follow(90, [10, 10, 10]), Current);
            assert_eq!(lag.turn(100, Progress { has_leader: false, ..FOLLOWER }), Late);
            assert_eq!(lag.lacks_leader(at(back)), expected == Behind);
            assert_eq!(lag.follow(back, [12, 10, 10]), expected.min(Late));
            assert_eq!(lag.follow(back + 600, [14, 12, 12]), expected.min(Late));
            assert_eq!(lag.follow(back + 700, [16, 14, 14]), Current);
        }
    }

    #[test]
    fn an_offered_snapshot_is_the_next_goal() {
        let lag = current();
        lag.await_snapshot(Index(900));
        lag.set(Behind);
        let waiting = Progress { committed: Index(10), applied: Index(10), ..FOLLOWER };
        assert_eq!([1, 2].map(|millis| lag.turn(millis, waiting)), [Behind, Behind]);
        assert_eq!(lag.follow(9000, [900, 900, 900]), Current);
    }

    #[test]
    fn a_replica_that_recovers_is_behind_whatever_it_has_applied() {
        let lag = current();
        let recovering = Progress { is_normal: false, committed: Index(10), applied: Index(10), ..FOLLOWER };
        assert_eq!(lag.turn(1, recovering), Behind);
        assert_eq!(lag.follow(2, [10, 10, 10]), Current);
    }
}

//! A group's time, which never goes back and runs on when the wall clocks are set back.
//!
//! It is the agreed wall time plus a distance that the log holds, and that is zero as long as no clock steps. Every replica
//! also carries the time on by its boot clock. If the two disagree, the wall clock has stepped, and the leader proposes the
//! distance that keeps the time running. Followers do the same sums, so that a new leader goes on where the last one stopped.

use std::time::Duration;

use raft::{EntryId, Time};

use crate::app::LoggedTime;
use crate::shard::peers::WallTime;

/// A smaller step changes no distance: the agreed times of two leaders may differ by about this much.
const TOLERANCE_MS: u64 = 1000;

/// A follower that disagrees with its leader's distance for this long takes it over. The leader has compared clocks by then.
const DISAGREEMENT_MAX: Duration = Duration::from_secs(15);

/// One replica's view of its group's time.
#[derive(Default)]
pub(crate) struct GroupClock {
    /// The group's time, and the boot clock, at the last review.
    last: Option<(u64, Time)>,
    /// The distance that the log had then.
    logged_ms: u64,
    /// The distance that keeps the time running.
    ahead_ms: u64,
    /// Since when the log has another distance.
    disagrees_since: Option<Time>,
    /// The leader's newest entry with a distance, until it is applied.
    pub(crate) proposed: Option<(EntryId, u64)>,
    /// How far the log's time was ahead of the wall clock at the last review, if the cluster's level allows no distance.
    pub(crate) stands_ms: u64,
}

impl GroupClock {
    /// Whether it has been reviewed since the start.
    pub(crate) fn is_set(&self) -> bool {
        self.last.is_some()
    }

    /// The group's time at a wall time.
    pub(crate) fn time_ms(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_add(self.ahead_ms)
    }

    /// Whether the wall clock, which gives the group's time `ms`, has made no step since the last review.
    pub(crate) fn runs_steadily(&self, now: Time, ms: u64) -> bool {
        self.last.is_some_and(|(last_ms, at)| {
            last_ms.saturating_add(now.0.saturating_sub(at.0) / 1000).abs_diff(ms) <= TOLERANCE_MS
        })
    }

    /// How far the log's time is ahead of the wall clock.
    pub(crate) fn distance_ms(&self) -> u64 {
        self.logged_ms.max(self.stands_ms)
    }

    /// Compares the clocks, and returns the distance that the log lacks, if any.
    /// `may_shift`: the cluster's level allows a distance. `follows`: another replica leads.
    pub(crate) fn review(
        &mut self,
        now: Time,
        wall: WallTime,
        logged: LoggedTime,
        may_shift: bool,
        follows: bool,
    ) -> Option<u64> {
        let ahead_ms = self.proposed.map_or(logged.ahead_ms, |(_, ahead_ms)| ahead_ms);
        let by_wall = wall.ms.saturating_add(ahead_ms);
        // Clocks that have reached the log's time at a start may have been put right meanwhile. Keys then rather expire late.
        let at_start = if wall.ms >= logged.now_ms { wall.ms } else { by_wall };
        let mut steady = self
            .last
            .map_or(at_start, |(ms, at)| ms.saturating_add((now.0 / 1000).saturating_sub(at.0 / 1000)));
        // The log may know of a step that this node has not seen. The lower time expires no key early.
        let gives_in = follows && self.disagrees_since.is_some_and(|since| now >= since + DISAGREEMENT_MAX);
        if std::mem::replace(&mut self.logged_ms, logged.ahead_ms) != logged.ahead_ms && follows {
            steady = steady.min(by_wall);
        }
        let steady = if gives_in { by_wall } else { steady }.max(logged.now_ms);

        // A distance grows only as far as a quorum's clocks prove it, so one slow clock causes none.
        let latest_ms = wall.ms.saturating_add(wall.doubt_ms);
        let behind_ms = logged.now_ms.saturating_sub(latest_ms);
        self.stands_ms = if !may_shift && ahead_ms == 0 && behind_ms > TOLERANCE_MS { behind_ms } else { 0 };
        let is_plain = ahead_ms == 0 && (!may_shift || behind_ms <= TOLERANCE_MS);
        self.ahead_ms = if is_plain || runtime::mutant!("time.stands_still") {
            ahead_ms
        } else if steady.saturating_sub(latest_ms) > ahead_ms.saturating_add(TOLERANCE_MS) {
            steady - latest_ms
        } else if by_wall.saturating_sub(steady) > TOLERANCE_MS && !runtime::mutant!("time.jumps_with_clocks")
        {
            Some(steady.saturating_sub(wall.ms)).filter(|ms| *ms > TOLERANCE_MS).unwrap_or(0)
        } else {
            ahead_ms
        };
        let agrees = self.ahead_ms == ahead_ms;
        // Small differences are drift, and the wall clock is right about those.
        let is_near = agrees && (is_plain || by_wall.abs_diff(steady) <= TOLERANCE_MS);
        self.last = Some((if is_near { by_wall } else { steady }, now));
        self.disagrees_since = self.disagrees_since.or(Some(now)).filter(|_| !agrees && follows);
        (!agrees).then_some(self.ahead_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const NOON: u64 = 12 * HOUR;

    /// A replica at `boot_ms` of its boot clock, and a log that has `(now_ms, ahead_ms)`.
    fn review(
        clock: &mut GroupClock,
        boot_ms: u64,
        wall_ms: u64,
        log: (u64, u64),
        follows: bool,
    ) -> Option<u64> {
        let (wall, logged) =
            (WallTime { ms: wall_ms, doubt_ms: 0 }, LoggedTime { now_ms: log.0, ahead_ms: log.1 });
        clock.review(Time(boot_ms * 1000), wall, logged, true, follows)
    }

    #[test]
    fn time_runs_on_through_a_step_back_and_its_correction() {
        let clock = &mut GroupClock::default();
        assert_eq!(review(clock, 0, NOON, (NOON, 0), false), None);
        assert_eq!(review(clock, 5000, NOON + 5000 - HOUR, (NOON, 0), false), Some(HOUR));
        assert_eq!(review(clock, 9000, NOON + 9000 - HOUR, (NOON + 5000, HOUR), false), None);
        assert_eq!(clock.time_ms(NOON + 9000 - HOUR), NOON + 9000);
        assert_eq!(review(clock, 20_000, NOON + 20_300, (NOON + 5000, HOUR), false), Some(0));
        assert_eq!(clock.time_ms(NOON + 20_300), NOON + 20_300);
    }

    #[test]
    fn a_correction_while_the_node_is_down_expires_no_key() {
        let clock = &mut GroupClock::default();
        assert_eq!(review(clock, 0, NOON + 60_000, (NOON, HOUR), false), Some(0));
        assert_eq!(clock.time_ms(NOON + 60_000), NOON + 60_000);
        let uncorrected = &mut GroupClock::default();
        assert_eq!(review(uncorrected, 0, NOON + 60_000 - HOUR, (NOON, HOUR), false), None);
    }

    #[test]
    fn small_differences_and_steps_that_no_entry_has_seen_cause_no_entry() {
        for ahead_ms in [0, HOUR] {
            let clock = &mut GroupClock::default();
            for (second, off_ms) in (0..100).zip([0, 900, 400, 0, 800].into_iter().cycle()) {
                let (boot_ms, logged_ms) = (second * 1000, NOON + ahead_ms + second * 1000);
                assert_eq!(
                    review(clock, boot_ms, NOON + boot_ms + off_ms, (logged_ms, ahead_ms), false),
                    None
                );
            }
        }
        let clock = &mut GroupClock::default();
        for wall_ms in [NOON, NOON + HOUR, NOON] {
            assert_eq!(review(clock, 0, wall_ms, (NOON, 0), false), None);
        }
    }

    #[test]
    fn one_slow_clock_in_a_bare_quorum_causes_no_distance() {
        let (wall, logged) =
            (WallTime { ms: NOON - HOUR, doubt_ms: HOUR }, LoggedTime { now_ms: NOON, ahead_ms: 0 });
        assert_eq!(GroupClock::default().review(Time(0), wall, logged, true, false), None);
    }

    #[test]
    fn a_new_leader_that_has_not_seen_the_step_does_not_jump() {
        let clock = &mut GroupClock::default();
        review(clock, 0, NOON, (NOON, 0), true);
        review(clock, 1000, NOON + 1000, (NOON + 1000, HOUR), true);
        assert_eq!(review(clock, 2000, NOON + 2000, (NOON + 1000, HOUR), false), Some(0));
        assert_eq!(clock.time_ms(NOON + 2000), NOON + 2000);
    }

    #[test]
    fn a_follower_takes_over_a_distance_that_its_leader_keeps() {
        let clock = &mut GroupClock::default();
        review(clock, 0, NOON, (NOON, HOUR), true);
        assert!(
            review(clock, 1000, NOON + 60_000, (NOON, HOUR), true).is_some(),
            "its boot clock has paused"
        );
        assert_eq!(review(clock, 21_000, NOON + 80_000, (NOON, HOUR), true), None);
    }

    #[test]
    fn a_group_that_was_ahead_before_the_update_runs_on_from_its_log() {
        let (clock, logged) = (&mut GroupClock::default(), LoggedTime { now_ms: NOON + HOUR, ahead_ms: 0 });
        let wall = |ms| WallTime { ms, doubt_ms: 0 };
        assert_eq!(clock.review(Time(0), wall(NOON), logged, false, false), None);
        assert_eq!(clock.review(Time(60_000_000), wall(NOON + 60_000), logged, false, false), None);
        assert_eq!((clock.distance_ms(), clock.time_ms(NOON)), (HOUR - 60_000, NOON));
        assert_eq!(
            clock.review(Time(61_000_000), wall(NOON + 61_000), logged, true, false),
            Some(HOUR - 61_000)
        );
    }
}

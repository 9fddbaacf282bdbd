//! How far this node's clients have had the events of each group, and whether that keeps up with the group.
//!
//! The events come from the node's replica, or from the leader's feed while the node is a guest. Either may
//! fall behind while requests are still forwarded and answered, so no client would notice. The newest entry
//! of the group becomes a *goal*, and a goal that is not delivered within seconds is a [`Lapse`].

use std::time::Duration;

use raft::Index;

use crate::directory::Lapse;

/// The time between two reviews. Reviews are counted in place of time, so that a process that was paused
/// first hears its peers again.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// The longest wait for a goal.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// The longest wait for a leader, in election timeouts, if that is longer than [`DELAY_MAX`].
const ELECTION_TIMEOUTS_MAX: u32 = 5;
/// Long work holds up all replicas of a group alike, so its time counts this many times less.
const LONG_WORK_DISCOUNT: u32 = 10;

/// The delivery of one group's events.
#[derive(Default)]
pub(super) struct Delivery {
    /// The replica has handed out the events of the entries up to this one.
    pub(super) taken: Index,
    goal: Index,
    /// The time for which the goal has been awaited.
    delay: Duration,
    /// The time for which no leader has been known.
    leaderless: Duration,
    pub(super) lapse: Option<Lapse>,
}

impl Delivery {
    /// Counts a review with a leader that has the entries up to `newest`. Returns whether the goal is
    /// overdue.
    pub(super) fn review(&mut self, delivered: Index, newest: Index, has_long_work: bool) -> bool {
        self.leaderless = Duration::ZERO;
        // A goal beyond `newest` was an entry that another leader has replaced.
        if delivered < self.goal.min(newest) {
            self.delay += if has_long_work { REVIEW_INTERVAL / LONG_WORK_DISCOUNT } else { REVIEW_INTERVAL };
            return self.delay >= DELAY_MAX || self.lapse == Some(Lapse::Behind);
        }
        // A late goal proves nothing about the entries since, so a lapse lasts until one is delivered in
        // time.
        let stays_behind = self.delay >= DELAY_MAX && delivered < newest;
        (self.goal, self.delay) = (newest, Duration::ZERO);
        stays_behind
    }

    /// Counts a review without a leader. Returns whether that has lasted longer than a failover takes.
    pub(super) fn review_leaderless(&mut self, election_timeout: Duration) -> bool {
        self.leaderless += REVIEW_INTERVAL;
        self.leaderless >= DELAY_MAX.max(ELECTION_TIMEOUTS_MAX * election_timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reviews that find a lapse, in a group that commits one entry for each review.
    fn lapses(has_long_work: bool, delivered: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut delivery = Delivery::default();
        let is_behind = |review: &u64| {
            let is_behind = delivery.review(Index(delivered(*review)), Index(*review), has_long_work);
            delivery.lapse = is_behind.then_some(Lapse::Behind);
            is_behind
        };
        (1..=600).filter(is_behind).collect()
    }

    #[test]
    fn a_steady_lag_is_a_lapse_only_beyond_five_seconds_and_then_without_a_break() {
        assert_eq!(lapses(false, |review| review.saturating_sub(40)), [0_u64; 0]);
        assert_eq!(lapses(false, |review| review.saturating_sub(70)), Vec::from_iter(51..=600));
    }

    #[test]
    fn a_lapse_ends_when_the_delivery_has_caught_up() {
        let stalled = |review| if (100..300).contains(&review) { 100 } else { review };
        assert_eq!(lapses(false, stalled), Vec::from_iter(151..300));
        assert_eq!(lapses(true, stalled), [0_u64; 0], "long work holds up the leader too");
        assert_eq!(lapses(true, |_| 0), Vec::from_iter(501..=600));
    }

    #[test]
    fn a_failover_may_take_five_election_timeouts() {
        let reviews = |timeout_ms| {
            let mut delivery = Delivery::default();
            (1..).find(|_| delivery.review_leaderless(Duration::from_millis(timeout_ms)))
        };
        assert_eq!([300, 1000, 4000].map(reviews), [Some(50), Some(50), Some(200)]);
    }
}

//! The wall time that a quorum of the members agrees on, for state machines whose state changes with time.
//!
//! Each shard asks the other nodes for their clocks and takes the latest time that a quorum has reached. So a
//! clock that runs ahead expires nothing, and one that stands still delays nothing. Between two comparisons
//! the time advances by the boot clock.

use std::rc::Rc;
use std::time::Duration;

use raft::{NodeId, Time};

/// The time between two comparisons.
const ASK_INTERVAL: Duration = Duration::from_secs(5);
/// A node's answer counts for this long.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(30);
/// How long an answer may take, and when a silent node is asked again. The error is at most half of it.
pub(super) const ANSWER_TIME: Duration = Duration::from_millis(500);
/// How long the first comparison waits for all members. In a bare quorum, one slow clock would decide.
const FIRST_WAIT: Duration = Duration::from_secs(1);

/// If this machine's wall clock steps by more than this, the clocks are compared at once.
const STEP_MS: u64 = 1000;

/// The wall time that a quorum's clocks have reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WallTime {
    /// In milliseconds since 1970.
    pub(in crate::shard) ms: u64,
    /// How much later it may be by the clocks that have not answered.
    pub(in crate::shard) doubt_ms: u64,
}

/// A sample of a node's wall clock. `offset_ms` is its reading minus this node's boot clock.
#[derive(Clone, Copy)]
struct Sample {
    node: NodeId,
    offset_ms: i64,
    at: Time,
}

/// Reads this machine's wall clock: milliseconds since 1970.
pub(crate) type WallClock = Rc<dyn Fn() -> u64>;

/// The clocks that this shard knows.
pub(super) struct Clocks {
    wall_ms: WallClock,
    samples: Vec<Sample>,
    /// The offset from the boot clock that a quorum agrees on.
    agreed_ms: Option<i64>,
    /// See [`WallTime::doubt_ms`].
    doubt_ms: u64,
    ask_at: Time,
    /// When the other nodes were first asked.
    first_asked: Time,
}

fn millis(time: Time) -> i64 {
    i64::try_from(time.0 / 1000).unwrap_or(i64::MAX)
}

impl Clocks {
    pub(super) fn new(wall_ms: WallClock) -> Clocks {
        Clocks {
            wall_ms,
            samples: Vec::new(),
            agreed_ms: None,
            doubt_ms: 0,
            ask_at: Time(0),
            first_asked: Time::NEVER,
        }
    }

    pub(super) fn is_due(&self, now: Time) -> bool {
        now >= self.ask_at
    }

    /// Schedules the next comparison: soon, while the clock of one of the `members` is unknown.
    pub(super) fn schedule(&mut self, now: Time, members: Option<usize>) {
        let knows_all = members.is_some_and(|members| self.samples.len() >= members);
        self.ask_at = now + if knows_all { ASK_INTERVAL } else { ANSWER_TIME };
    }

    /// Notes that the other nodes are asked `now`.
    pub(super) fn asked(&mut self, now: Time) {
        self.first_asked = self.first_asked.min(now);
    }

    /// This machine's wall clock.
    pub(super) fn own_ms(&self) -> u64 {
        (self.wall_ms)()
    }

    /// The agreed time in milliseconds since 1970. `None`: no quorum has answered yet.
    pub(super) fn unix_ms(&self, now: Time) -> Option<u64> {
        runtime::mutant!("clock.believes_itself" => return Some(self.own_ms()));
        u64::try_from(self.agreed_ms? + millis(now)).ok()
    }

    /// The same with its uncertainty.
    pub(super) fn wall_time(&self, now: Time) -> Option<WallTime> {
        Some(WallTime { ms: self.unix_ms(now)?, doubt_ms: self.doubt_ms })
    }

    /// Makes a comparison due at once, if the clock of this node, `me`, has stepped since the last one.
    pub(super) fn notice_step(&mut self, me: NodeId, now: Time) {
        let offset_ms = i64::try_from(self.own_ms()).unwrap_or(i64::MAX) - millis(now);
        if self
            .samples
            .iter()
            .any(|sample| sample.node == me && sample.offset_ms.abs_diff(offset_ms) > STEP_MS)
        {
            self.ask_at = Time(0);
        }
    }

    /// Makes a comparison due at once, if the clock of `node` is unknown.
    pub(super) fn ask_soon(&mut self, node: NodeId) {
        if self.samples.iter().all(|sample| sample.node != node) {
            self.ask_at = Time(0);
        }
    }

    /// Makes a comparison due at once, if no time is agreed.
    pub(super) fn ask_for_first_time(&mut self) {
        if self.agreed_ms.is_none() && !runtime::mutant!("clock.first_time_is_late") {
            self.ask_at = Time(0);
        }
    }

    /// Adds a reading taken between `asked` and `now`. A slow answer is too inexact, and is dropped.
    pub(super) fn add_sample(&mut self, node: NodeId, unix_ms: u64, asked: Time, now: Time) {
        if now.saturating_sub(asked) > ANSWER_TIME {
            return;
        }
        let middle = Time(asked.0 + now.0.saturating_sub(asked.0) / 2);
        let Ok(unix_ms) = i64::try_from(unix_ms) else { return };
        self.samples.retain(|sample| sample.node != node);
        self.samples.push(Sample { node, offset_ms: unix_ms.saturating_sub(millis(middle)), at: now });
    }

    /// Drops old samples, and agrees on the latest time that a quorum of `members` has reached.
    pub(super) fn agree(&mut self, now: Time, members: &[NodeId]) {
        self.samples.retain(|sample| {
            members.contains(&sample.node) && now.saturating_sub(sample.at) < SAMPLE_LIFETIME
        });
        self.agree_among(now, members);
    }

    /// Whether a time is agreed, or the first comparison still waits.
    pub(super) fn has_time_or_waits(&self, now: Time) -> bool {
        self.agreed_ms.is_some() || now < self.first_asked + FIRST_WAIT
    }

    /// Agrees on the latest time that a quorum of `members` has reached. Without answers from a quorum it changes nothing.
    pub(super) fn agree_among(&mut self, now: Time, members: &[NodeId]) {
        let mut offsets: Vec<i64> = self
            .samples
            .iter()
            .filter(|sample| members.contains(&sample.node))
            .map(|sample| sample.offset_ms)
            .collect();
        offsets.sort_unstable_by(|a, b| b.cmp(a));
        // In a bare quorum one clock may stand still. So the agreed time goes back only as far as a quorum's
        // clocks prove: whatever the missing ones show, it is at most `latest`.
        let Some(&agreed) = offsets.get(members.len() / 2) else { return };
        let latest = offsets[(members.len() / 2).saturating_sub(members.len() - offsets.len())];
        let has_all = offsets.len() == members.len();
        let waits_for_all = self.agreed_ms.is_none() && now < self.first_asked + FIRST_WAIT;
        if has_all || !waits_for_all {
            let agreed = self.agreed_ms.unwrap_or(agreed).clamp(agreed, latest);
            (self.agreed_ms, self.doubt_ms) = (Some(agreed), latest.abs_diff(agreed));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agreed(clocks: &[u64]) -> Option<u64> {
        let members: Vec<NodeId> = (1..=3).map(NodeId).collect();
        let mut known = Clocks::new(Rc::new(|| 0));
        known.first_asked = Time(0);
        for (node, unix_ms) in members.iter().zip(clocks) {
            known.add_sample(*node, *unix_ms, Time(1_900_000), Time(2_100_000));
        }
        known.agree(Time(3_000_000), &members);
        known.unix_ms(Time(4_000_000))
    }

    #[test]
    fn the_agreed_time_is_the_latest_that_a_quorum_has_reached() {
        assert_eq!(agreed(&[50_000, 50_010, 49_990]), Some(52_000), "two seconds after they were asked");
        assert_eq!(agreed(&[50_000, 9_999_999, 49_990]), Some(52_000), "one runs ahead");
        assert_eq!(agreed(&[50_000, 3, 50_010]), Some(52_000), "one stands still");
        assert_eq!(agreed(&[50_000, 60_000]), Some(52_000), "two of three have reached the earlier one");
        assert_eq!(agreed(&[50_000]), None, "one is no quorum");
    }

    #[test]
    fn a_bare_quorum_sets_the_time_back_only_if_all_of_it_says_so() {
        let members: Vec<NodeId> = (1..=3).map(NodeId).collect();
        let mut clocks = Clocks::new(Rc::new(|| 0));
        clocks.first_asked = Time(0);
        let (now, mut seen) = (Time(2_000_000), Vec::new());
        for readings in [[90_000, 90_010], [5, 90_010], [5, 20_000]] {
            members.iter().zip(readings).for_each(|(node, ms)| clocks.add_sample(*node, ms, now, now));
            clocks.agree(now, &members);
            seen.extend(clocks.wall_time(now).map(|time| (time.ms, time.doubt_ms)));
        }
        assert_eq!(seen, [(90_000, 10), (90_000, 10), (20_000, 0)]);
    }

    #[test]
    fn time_advances_without_answers() {
        let mut clocks = Clocks::new(Rc::new(|| 0));
        clocks.add_sample(NodeId(1), 50_000, Time(0), Time(0));
        clocks.agree(Time(0), &[NodeId(1)]);
        clocks.agree(Time(60_000_000), &[NodeId(1), NodeId(2), NodeId(3)]);
        assert_eq!(clocks.unix_ms(Time(60_000_000)), Some(110_000));
    }
}

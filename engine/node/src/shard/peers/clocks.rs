//! The wall time that a quorum of the members agrees on, for state machines whose state changes with time.
//!
//! Each shard asks the other nodes for their clocks and takes the latest time that a quorum has reached. So a
//! clock that runs ahead expires nothing, and one that stands still delays nothing. Between two comparisons
//! the time advances by the boot clock.
//!
//! An answer only proves an interval for a peer's clock, which is as wide as the round trip. A peer's clock
//! counts as equal to this node's until an interval rules that out, and then keeps its skew until another one
//! does. So delays alone never move the time, and nodes with equal clocks agree exactly.

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use raft::{NodeId, Time};

use crate::base::clock::WallReading;

/// The time between two comparisons.
const ASK_INTERVAL: Duration = Duration::from_secs(5);
/// A node's answer counts for this long.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(30);
/// How long an answer may take, and when a silent node is asked again.
pub(super) const ANSWER_TIME: Duration = Duration::from_millis(500);
/// How long the first comparison waits for all members. In a bare quorum, one slow clock would decide.
const FIRST_WAIT: Duration = Duration::from_secs(1);

/// A wall clock that moves by more than this against the boot clock has stepped.
const STEP_US: u64 = 1_000_000;
/// A bare quorum whose clocks differ by more than this gives no first time. If its earlier clock is the wrong
/// one, all that is stamped by it ends as soon as another node answers.
const FIRST_DOUBT_US_MAX: u64 = 3600 * 1_000_000;

/// The wall time that a quorum's clocks have reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WallTime {
    /// In milliseconds since 1970.
    pub(in crate::shard) ms: u64,
    /// How much later it may be by the clocks that have not answered.
    pub(in crate::shard) doubt_ms: u64,
}

/// The estimate of a node's wall clock.
#[derive(Clone, Copy)]
struct Sample {
    node: NodeId,
    /// The sampled clock minus this node's boot clock.
    offset_us: i64,
    /// The sampled clock minus this node's wall clock.
    skew_us: i64,
    at: Time,
}

/// Reads this machine's wall clock.
pub(crate) type WallClock = Rc<dyn Fn() -> WallReading>;

/// The clocks that this shard knows.
pub(super) struct Clocks {
    wall_clock: WallClock,
    samples: Vec<Sample>,
    /// The offset from the boot clock that a quorum agrees on.
    agreed_us: Option<i64>,
    /// See [`WallTime::doubt_ms`].
    doubt_ms: u64,
    ask_at: Time,
    /// When the other nodes were first asked.
    first_asked: Time,
    /// The log has said that the clocks give no first time.
    has_warned: bool,
}

/// A wall time minus the boot clock.
fn offset_us(unix_us: u64, at: Time) -> i64 {
    i64::try_from(unix_us).unwrap_or(i64::MAX).saturating_sub_unsigned(at.0)
}

/// The offset of a peer's clock within the interval that its answer has proved. It is the nearest to what
/// was `known` of that clock. A clock that is new or has stepped is taken to be equal to this node's.
fn estimate(proved: &RangeInclusive<i64>, own_us: i64, known: Option<Sample>) -> i64 {
    runtime::mutant!("clock.dated_to_the_middle" => return proved.start().midpoint(*proved.end()));
    let nearest = |guess: i64| guess.clamp(*proved.start(), *proved.end());
    let error = |guess: &i64| guess.abs_diff(nearest(*guess));
    // The second guess is the better one if this node's clock alone has changed.
    let guesses = known.into_iter().flat_map(|known| [own_us.saturating_add(known.skew_us), known.offset_us]);
    nearest(guesses.min_by_key(error).filter(|guess| error(guess) <= STEP_US).unwrap_or(own_us))
}

impl Clocks {
    pub(super) fn new(wall_clock: WallClock) -> Clocks {
        Clocks {
            wall_clock,
            samples: Vec::new(),
            agreed_us: None,
            doubt_ms: 0,
            ask_at: Time(0),
            first_asked: Time::NEVER,
            has_warned: false,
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
        (self.wall_clock)().unix_us / 1000
    }

    fn own_offset_us(&self) -> i64 {
        let WallReading { unix_us, at } = (self.wall_clock)();
        offset_us(unix_us, at)
    }

    /// The agreed time in milliseconds since 1970. `None`: no quorum has answered yet.
    pub(super) fn unix_ms(&self, now: Time) -> Option<u64> {
        runtime::mutant!("clock.believes_itself" => return Some(self.own_ms()));
        Some(now.0.checked_add_signed(self.agreed_us?)? / 1000)
    }

    /// The agreed time with its uncertainty.
    pub(super) fn wall_time(&self, now: Time) -> Option<WallTime> {
        Some(WallTime { ms: self.unix_ms(now)?, doubt_ms: self.doubt_ms })
    }

    /// Makes a comparison due at once, if the clock of this node, `me`, has stepped since the last one.
    pub(super) fn notice_step(&mut self, me: NodeId) {
        let own_us = self.own_offset_us();
        if self.samples.iter().any(|sample| sample.node == me && sample.offset_us.abs_diff(own_us) > STEP_US)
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
        if self.agreed_us.is_none() && !runtime::mutant!("clock.first_time_is_late") {
            self.ask_at = Time(0);
        }
    }

    /// Takes a sample of the clock of this node, `me`.
    pub(super) fn add_own_sample(&mut self, me: NodeId, now: Time) {
        self.samples.retain(|sample| sample.node != me);
        self.samples.push(Sample { node: me, offset_us: self.own_offset_us(), skew_us: 0, at: now });
    }

    /// Adds a peer's reading, taken between `asked` and `now`. A slow answer is too inexact, and is dropped.
    pub(super) fn add_sample(&mut self, node: NodeId, unix_ms: u64, asked: Time, now: Time) {
        if now.saturating_sub(asked) > ANSWER_TIME {
            return;
        }
        let (unix_us, own_us) = (unix_ms.saturating_mul(1000), self.own_offset_us());
        let proved = offset_us(unix_us, now)..=offset_us(unix_us.saturating_add(1000), asked.min(now));
        let known = self.samples.extract_if(.., |sample| sample.node == node).next();
        let offset_us = estimate(&proved, own_us, known);
        self.samples.push(Sample { node, offset_us, skew_us: offset_us.saturating_sub(own_us), at: now });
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
        self.agreed_us.is_some() || now < self.first_asked + FIRST_WAIT
    }

    /// Agrees on the latest time that a quorum of `members` has reached. Without answers from a quorum it changes nothing.
    pub(super) fn agree_among(&mut self, now: Time, members: &[NodeId]) {
        let mut offsets: Vec<i64> = self
            .samples
            .iter()
            .filter(|sample| members.contains(&sample.node))
            .map(|sample| sample.offset_us)
            .collect();
        offsets.sort_unstable_by(|a, b| b.cmp(a));
        // In a bare quorum one clock may stand still. So the agreed time goes back only as far as a quorum's
        // clocks prove: whatever the missing ones show, it is at most `latest`.
        let Some(&agreed) = offsets.get(members.len() / 2) else { return };
        let latest = offsets[(members.len() / 2).saturating_sub(members.len() - offsets.len())];
        let has_all = offsets.len() == members.len();
        if self.agreed_us.is_none() && !has_all && !self.may_begin_without_all(now, latest.abs_diff(agreed)) {
            return;
        }
        let agreed = self.agreed_us.unwrap_or(agreed).clamp(agreed, latest);
        (self.agreed_us, self.doubt_ms) = (Some(agreed), latest.abs_diff(agreed) / 1000);
    }

    /// Whether a quorum that lacks some clocks, and leaves this doubt, gives the first time.
    fn may_begin_without_all(&mut self, now: Time, doubt_us: u64) -> bool {
        if now < self.first_asked + FIRST_WAIT {
            return false;
        }
        let is_sure = doubt_us <= FIRST_DOUBT_US_MAX || runtime::mutant!("clock.begins_in_doubt");
        if !is_sure && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                apart_ms = doubt_us / 1000,
                "the clocks of the nodes that answer are far apart: commands that need the time wait \
                 until the wrong clock is set, or more nodes answer"
            );
        }
        is_sure
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const MS: u64 = 1000;
    const DAY: u64 = 24 * 3600 * 1000 * MS;
    /// The true time when the boot clock showed 0.
    const BOOT: u64 = 20_000 * DAY + 123;
    const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// The clocks as node 1 knows them.
    struct Observer {
        clocks: Clocks,
        own: Rc<Cell<WallReading>>,
        now: Time,
    }

    impl Observer {
        fn new() -> Observer {
            let own = Rc::new(Cell::new(WallReading::default()));
            let read = Rc::clone(&own);
            let mut clocks = Clocks::new(Rc::new(move || read.get()));
            clocks.asked(Time(0));
            Observer { clocks, own, now: Time(0) }
        }

        /// Compares clocks that are ahead of the true time by `ahead_ms`, its own first. A question and an
        /// answer take these microseconds. Returns how far the agreed time is then ahead, in milliseconds.
        fn compare(&mut self, ahead_ms: &[i64], (question, answer): (u64, u64)) -> Option<i64> {
            let asked = self.now + ASK_INTERVAL;
            self.now = Time(asked.0 + question + answer);
            let reading = |at: u64, ahead_ms: i64| (BOOT + at).strict_add_signed(ahead_ms * 1000);
            self.own.set(WallReading { unix_us: reading(asked.0, ahead_ms[0]), at: asked });
            self.clocks.add_own_sample(MEMBERS[0], asked);
            for (node, ahead_ms) in MEMBERS.into_iter().zip(ahead_ms).skip(1) {
                self.clocks.add_sample(node, reading(asked.0 + question, *ahead_ms) / MS, asked, self.now);
            }
            self.clocks.agree(self.now, &MEMBERS);
            self.clocks.unix_ms(self.now)?.checked_signed_diff((BOOT + self.now.0) / MS)
        }
    }

    const QUICK: (u64, u64) = (0, 0);
    const DELAYS: [(u64, u64); 5] =
        [(330 * MS, 50), (50, 50), (50, 480 * MS), (200 * MS, 250 * MS), (7, 900)];

    #[test]
    fn the_agreed_time_is_the_latest_that_a_quorum_has_reached() {
        let agreed = |ahead_ms: &[i64]| Observer::new().compare(ahead_ms, QUICK);
        assert_eq!(agreed(&[0, 10, -10]), Some(0));
        assert_eq!(agreed(&[0, 9_999_999, -10]), Some(0), "one runs ahead");
        assert_eq!(agreed(&[0, -9_999_999, 10]), Some(0), "one is behind");
        assert_eq!(agreed(&[-9_999_999, 0, 10]), Some(0), "its own is behind");
        assert_eq!(agreed(&[0, 10_000]), Some(0), "two of three have reached the earlier one");
        assert_eq!(agreed(&[0]), None, "one is no quorum");
    }

    #[test]
    fn equal_clocks_give_the_true_time_whatever_the_delays() {
        for first in 0..DELAYS.len() {
            let mut observer = Observer::new();
            for delays in DELAYS.iter().cycle().skip(first).take(DELAYS.len()) {
                assert_eq!(observer.compare(&[0; 3], *delays), Some(0), "{delays:?}");
            }
        }
    }

    #[test]
    fn delays_do_not_move_the_time_of_unequal_clocks() {
        for own_ms in [-100, 100, 86_400_000] {
            let mut observer = Observer::new();
            for delays in [QUICK].into_iter().chain(DELAYS) {
                let ahead_ms = observer.compare(&[own_ms, 0, 0], delays).unwrap();
                assert!((0..=1).contains(&ahead_ms), "{own_ms}, {delays:?}: {ahead_ms}");
            }
        }
    }

    #[test]
    fn its_own_clock_does_not_take_the_time_along() {
        let mut observer = Observer::new();
        observer.compare(&[0; 3], QUICK);
        for (step, delays) in (1..).zip(DELAYS) {
            assert_eq!(observer.compare(&[-5000 * step, 0, 0], delays), Some(0), "it stands still");
        }
    }

    #[test]
    fn a_bare_quorum_sets_the_time_back_only_if_all_of_it_says_so() {
        let mut observer = Observer::new();
        let seen =
            [[0, 10], [-90_000, 10], [-90_000, -70_000]].map(|clocks| observer.compare(&clocks, QUICK));
        assert_eq!(seen, [Some(0), Some(0), Some(-70_000)]);
    }

    #[test]
    fn two_clocks_that_are_days_apart_give_no_first_time() {
        const DAYS_MS: i64 = 3 * 86_400_000;
        for apart in [[0, -DAYS_MS], [-DAYS_MS, 0], [0, DAYS_MS]] {
            let mut observer = Observer::new();
            assert_eq!(observer.compare(&apart, QUICK), None);
            assert_eq!(observer.compare(&[apart[0], apart[1], 0], QUICK), Some(0));
            for _ in 0..10 {
                assert_eq!(observer.compare(&apart, QUICK), Some(0), "the time runs on without the third");
            }
        }
    }

    #[test]
    fn time_advances_without_answers() {
        let mut observer = Observer::new();
        observer.compare(&[0; 3], QUICK);
        for _ in 0..12 {
            assert_eq!(observer.compare(&[0], QUICK), Some(0));
        }
    }

    #[test]
    fn any_reading_of_a_peer_is_taken() {
        for unix_ms in [0, u64::MAX / 1000, u64::MAX] {
            let mut observer = Observer::new();
            observer.compare(&[0; 3], QUICK);
            observer.clocks.add_sample(MEMBERS[2], unix_ms, observer.now, observer.now);
            assert_eq!(observer.compare(&[0, 0], QUICK), Some(0));
        }
    }
}

//! Whether a shard bundles its clients' requests now.

use std::time::Duration;

use node::app::bundle::SCRIPT_WEIGHT;
use node::base::serial::Serial;
use raft::Time;

/// Each single request ends a round. So bundles stop when more than one request in this many is unfit for them.
const UNFIT_PARTS: usize = 8;
/// Bundles pay off from this mean number of pieces for a connection on. Below it the work of the connections is the limit.
const DEPTH_MIN: usize = 2;
/// After a returned bundle there is a pause, which doubles from the first of these to the second while bundles keep coming back.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// It begins anew after this long without a return.
const CALM: Duration = Duration::from_millis(50);

/// Returned scripts run twice. So they go alone for this many times as long as their bundle has taken, up to a limit.
const SCRIPT_PAUSE_FACTOR: u32 = 32;
const SCRIPT_PAUSE_MAX: Duration = Duration::from_secs(5);

/// What becomes of the scripts that fit a bundle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Scripts {
    #[default]
    Bundled,
    Alone(Serial),
}

/// What the recent requests and answers say against bundles.
#[derive(Default)]
pub(super) struct Policy {
    /// The requests since the last review, and those that were unfit, with the last reason.
    requests: usize,
    unfit: Option<(usize, Serial)>,
    /// Too many were unfit before that review.
    verdict: Option<Serial>,
    /// The recent turns of connections whose requests were fit, and their pieces. Each review halves both.
    turns: usize,
    pieces: usize,
    /// The end, the length and the reason of the last pause.
    pause: Option<(Time, Duration, Serial)>,
    /// The fit requests since the last review that came with scripts, and whether such were frequent before it.
    with_scripts: usize,
    has_many_scripts: bool,
    /// The end and the reason of the last pause for scripts.
    script_pause: Option<(Time, Serial)>,
}

impl Policy {
    /// Notes the requests of one connection, with their pieces if they are fit.
    pub(super) fn note(&mut self, count: usize, pieces: Result<usize, Serial>) {
        self.requests += count;
        match pieces {
            Ok(pieces) => (self.turns, self.pieces) = (self.turns + 1, self.pieces + pieces),
            Err(reason) => self.note_unfit(count, reason),
        }
    }

    pub(super) fn note_return(&mut self, now: Time, reason: Serial) {
        let length = match self.pause {
            Some((end, ..)) if now < end => return,
            Some((end, length, _)) if now < end + CALM => PAUSE_MAX.min(2 * length),
            _ => PAUSE_MIN,
        };
        self.pause = Some((now + length, length, reason));
    }

    /// Notes that the `count` fit requests of a connection have `scripts` among them.
    pub(super) fn note_scripts(&mut self, count: usize, scripts: usize) {
        (self.with_scripts, self.pieces) = (self.with_scripts + count, self.pieces + SCRIPT_WEIGHT * scripts);
    }

    pub(super) fn note_returned_scripts(&mut self, sent_at: Time, now: Time, reason: Serial) {
        let length = SCRIPT_PAUSE_MAX.min(SCRIPT_PAUSE_FACTOR * now.saturating_sub(sent_at));
        self.script_pause = Some((now + length, reason));
    }

    pub(super) fn review(&mut self, now: Time) {
        (self.turns, self.pieces) = (self.turns / 2, self.pieces / 2);
        let (all, with_scripts) =
            (std::mem::take(&mut self.requests), std::mem::take(&mut self.with_scripts));
        if all > 0 {
            self.has_many_scripts = with_scripts * UNFIT_PARTS > all;
        }
        if let (1.., Scripts::Alone(reason)) = (with_scripts, self.scripts(now)) {
            self.note_unfit(with_scripts, reason);
        }
        self.verdict =
            self.unfit.take().filter(|(count, _)| count * UNFIT_PARTS > all).map(|(_, reason)| reason);
    }

    fn note_unfit(&mut self, count: usize, reason: Serial) {
        self.unfit = Some((count + self.unfit.map_or(0, |(count, _)| count), reason));
    }

    /// A few scripts go alone, because the plain writes in a decided bundle run twice.
    pub(super) fn scripts(&self, now: Time) -> Scripts {
        match self.script_pause {
            Some((end, reason)) if now < end => Scripts::Alone(reason),
            _ if self.has_many_scripts => Scripts::Bundled,
            _ => Scripts::Alone(Serial::Commands),
        }
    }

    pub(super) fn objection(&self, now: Time) -> Option<Serial> {
        self.verdict
            .or(self.pause.filter(|(end, ..)| now < *end).map(|(.., reason)| reason))
            .or((self.pieces < DEPTH_MIN * self.turns).then_some(Serial::ShortRounds))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_scripts_and_a_rare_return_do_not_stop_bundles() {
        let (mut policy, mut now) = (Policy::default(), Time(0));
        for (scripts, objection) in [(200, Some(Serial::Commands)), (50, None)] {
            policy.note(scripts, Err(Serial::Commands));
            policy.note(1000, Ok(1000));
            policy.review(now);
            assert_eq!(policy.objection(now), objection);
        }
        let mut pause_after = |calm: Duration| {
            let began = now + calm;
            policy.note_return(began, Serial::ColdData);
            now = (0..2000)
                .map(|ms| began + Duration::from_millis(ms))
                .find(|time| policy.objection(*time).is_none())
                .unwrap();
            now.saturating_sub(began).as_millis()
        };
        assert_eq!([0, 1, 1, 60].map(|ms| pause_after(Duration::from_millis(ms))), [2, 4, 8, 2]);
        (0..1000).for_each(|_| policy.note(1, Ok(1)));
        assert_eq!(policy.objection(now), Some(Serial::ShortRounds), "most connections have no pipeline");
    }

    #[test]
    fn frequent_scripts_are_bundled_and_pause_after_a_return() {
        let mut policy = Policy::default();
        let after = |policy: &mut Policy, scripts, ms: u64| {
            policy.note(1000, Ok(1000 - scripts));
            policy.note_scripts(scripts, scripts);
            policy.review(Time(1000 * ms));
            (policy.scripts(Time(1000 * ms)), policy.objection(Time(1000 * ms)))
        };
        assert_eq!(after(&mut policy, 50, 0), (Scripts::Alone(Serial::Commands), None));
        assert_eq!(after(&mut policy, 500, 0), (Scripts::Bundled, None));
        policy.note_returned_scripts(Time(0), Time(10_000), Serial::ColdData);
        assert_eq!(after(&mut policy, 500, 329), (Scripts::Alone(Serial::ColdData), Some(Serial::ColdData)));
        assert_eq!(after(&mut policy, 500, 330), (Scripts::Bundled, None));
    }
}

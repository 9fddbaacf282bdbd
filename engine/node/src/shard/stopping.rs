//! The steps of a planned stop: hand leaderships over, answer what was taken, send the replies, close.
//! Each step has a time limit, because the process may be ended soon.

use std::time::Duration;

use raft::Time;

/// How long clients are still served while leaderships are transferred.
const HAND_OVER_WITHIN: Duration = Duration::from_millis(500);
/// How long after its beginning a stop waits for leadership transfers and for answers.
const ANSWERS_WITHIN: Duration = Duration::from_millis(2000);
/// How long it waits for a transfer to an unfit node. All nodes of a cluster may be stopping together.
const TRANSFER_TO_UNFIT_WITHIN: Duration = Duration::from_millis(300);
/// How long after its beginning it waits for clients to take their replies.
const REPLIES_WITHIN: Duration = Duration::from_millis(3500);
/// How long clients have to hang up, and the last answers have to reach other nodes. TCP sends a lost packet again
/// after 200 ms.
const CLOSE_WITHIN: Duration = Duration::from_millis(300);

/// A planned stop under way.
#[derive(Clone, Copy)]
pub(super) struct PlannedStop {
    since: Time,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The front prepares its clients, and the stop begins after that.
    Preparing,
    /// Leaderships are transferred, and clients are served.
    HandingOver,
    /// Open requests are answered.
    Draining,
    /// The replies are on their way.
    Replying,
    /// Clients were told at this time that nothing more comes.
    Closing(Time),
}

/// What a shard that stops does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopAction {
    /// Send away the clients that only wait for news. The others are still served.
    Begin,
    /// Take no further command.
    Drain,
    /// Nothing.
    Wait,
    /// Fail the requests that groups and peers still have.
    FailRequests,
    /// Fail the replies that other shards still owe.
    FailReplies,
    /// Tell clients that nothing more comes.
    FinishClients,
    /// Close all connections.
    Close,
}

impl PlannedStop {
    /// A stop that begins at this time.
    pub(super) fn at(since: Time) -> PlannedStop {
        PlannedStop { since, stage: Stage::Preparing }
    }

    pub(super) fn is_handing_over(self) -> bool {
        self.stage == Stage::HandingOver
    }

    pub(super) fn is_draining(self) -> bool {
        self.stage == Stage::Draining
    }

    /// Whether a group that only an unfit node could lead is still waited for.
    pub(super) fn waits_for_unfit(self, now: Time) -> bool {
        now.saturating_sub(self.since) < TRANSFER_TO_UNFIT_WITHIN
    }

    /// The next step. `is_done`: the hand-over or the draining, whichever is under way, has nothing left to wait for.
    pub(super) fn next(&mut self, now: Time, is_done: bool, owes_replies: bool) -> StopAction {
        let waited = now.saturating_sub(self.since);
        let (stage, step) = match self.stage {
            Stage::Preparing if now >= self.since => (Stage::HandingOver, StopAction::Begin),
            Stage::HandingOver if is_done || waited >= HAND_OVER_WITHIN => {
                (Stage::Draining, StopAction::Drain)
            }
            Stage::Draining if is_done => (Stage::Closing(now), StopAction::FinishClients),
            Stage::Draining if waited >= ANSWERS_WITHIN => (Stage::Replying, StopAction::FailRequests),
            Stage::Replying if owes_replies && waited < REPLIES_WITHIN => {
                (self.stage, StopAction::FailReplies)
            }
            Stage::Replying => (Stage::Closing(now), StopAction::FinishClients),
            Stage::Closing(at) if now.saturating_sub(at) >= CLOSE_WITHIN => (self.stage, StopAction::Close),
            Stage::Preparing | Stage::HandingOver | Stage::Draining | Stage::Closing(_) => {
                (self.stage, StopAction::Wait)
            }
        };
        self.stage = stage;
        step
    }
}

#[cfg(test)]
mod tests {
    use super::StopAction::*;
    use super::*;

    fn begun(since: Time) -> PlannedStop {
        let mut stop = PlannedStop::at(since);
        assert_eq!(stop.next(since, true, false), StopAction::Begin);
        stop
    }

    #[test]
    fn a_stop_that_never_drains_ends_in_bounded_time() {
        let mut stop = begun(Time(0));
        let steps =
            [499, 500, 1999, 2000, 3499, 3500, 3799, 3800].map(|ms| stop.next(Time(ms * 1000), false, true));
        assert_eq!(steps, [Wait, Drain, Wait, FailRequests, FailReplies, FinishClients, Wait, Close]);
        let mut idle = begun(Time(0));
        assert_eq!([1, 1].map(|us| idle.next(Time(us), true, false)), [Drain, FinishClients]);
    }
}

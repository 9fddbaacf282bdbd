//! The planned stop: nothing new is taken, leaderships go to others, what was taken is answered, and only then the
//! connections close. Each step is bounded, as whoever asked for the stop may end the process soon.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use raft::Time;
use runtime::Disk;

use super::Shard;
use super::replica::Replica;
use super::request::Outcome;

/// How long a stop waits for leaderships to be taken over, and for answers.
const ANSWERS_WITHIN: Duration = Duration::from_millis(1500);

/// How long for those who are not fit to lead: they may be stopping as well, and all nodes of a cluster do so together.
const HANDOVER_TO_UNFIT: Duration = Duration::from_millis(300);

/// How long it waits, since it began, until clients have taken their replies.
const REPLIES_WITHIN: Duration = Duration::from_millis(3000);

/// How long clients have to leave by themselves once they are told that nothing more comes, and the last answers to other nodes to
/// get there.
const LEAVE_WITHIN: Duration = Duration::from_millis(100);

/// How far the stop of a shard has come.
#[derive(Clone, Copy)]
pub(super) struct Stop {
    since: Time,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    /// Leaderships are handed over, and what was taken is answered.
    Answering,
    /// All is answered, or never will be; the replies are on their way.
    Replying,
    /// Clients were told that nothing more comes.
    Closing { since: Time },
}

impl<D: Disk> Shard<D> {
    /// Begins to stop: every group led here goes to somebody else.
    pub(super) fn begin_stop(&mut self) {
        if self.stopping.is_some() {
            return;
        }
        self.stopping = Some(Stop { since: self.now, stage: Stage::Answering });
        self.clients.begin_stop();
        self.hand_over("this node stops", true);
    }

    /// Goes on with the stop, if there is one.
    pub(super) fn stop_if_due(&mut self) {
        let Some(Stop { since, stage }) = self.stopping else { return };
        let waited = self.now.saturating_sub(since);
        let next = match stage {
            Stage::Answering if self.is_through(waited) => self.close_clients(),
            Stage::Answering if waited >= ANSWERS_WITHIN => {
                self.give_up_answers();
                Stage::Replying
            }
            Stage::Replying if self.clients.owes_answers() && waited < REPLIES_WITHIN => {
                self.clients.fail_unanswered(); // what another shard has not answered by now
                Stage::Replying
            }
            Stage::Replying => self.close_clients(),
            Stage::Closing { since } if self.now.saturating_sub(since) >= LEAVE_WITHIN => {
                self.clients.close_all(&mut self.actions);
                self.stopped = true;
                stage
            }
            Stage::Answering | Stage::Closing { .. } => stage,
        };
        self.stopping = Some(Stop { since, stage: next });
    }

    /// Tells clients that nothing more comes. Who has no clients and no peers need not wait until they have heard.
    fn close_clients(&mut self) -> Stage {
        self.clients.finish_all(self.now, &mut self.actions);
        self.stopped = !self.clients.has_connections() && !self.links.are_up();
        Stage::Closing { since: self.now }
    }

    /// Whether nothing is led here any more that another could lead, nothing is on its way to the disk, and nobody waits for an answer of
    /// any shard of this node.
    fn is_through(&mut self, waited: Duration) -> bool {
        // Also what other nodes handed over that are stopping, too.
        let has_heirs = self.hand_over("this node stops", false);
        let leads = self.replicas.iter().any(|replica| replica.raft.is_leader());
        let waits_for_heirs = leads && (has_heirs || waited < HANDOVER_TO_UNFIT);
        let has_writes = self.replicas.iter().any(Replica::has_writes);
        let owes = self.owes_answers() && !runtime::mutant!("stop.leaves_unanswered");
        self.directory.shard(self.shard).owes_nothing.store(!owes, SeqCst);
        !waits_for_heirs && !has_writes && self.directory.owes_nothing()
    }

    fn owes_answers(&self) -> bool {
        let waits = |replica: &Replica| replica.has_waiting() || replica.route.has_outstanding();
        self.clients.owes_answers()
            || self.has_calls()
            || self.unstarted.has_held()
            || self.replicas.iter().any(waits)
            || self.links.owe_answers()
    }

    /// Time is up: who asked for what was surely not applied is told so, and the rest that it is not known.
    fn give_up_answers(&mut self) {
        for link in 0..self.links.len() {
            let lost = self.links.give_up(link);
            self.take_lost(lost);
        }
        for replica in &mut self.replicas {
            replica.route.expire(Time::NEVER, |head| self.answers.fail(head.reply_to, Outcome::Stopping));
            replica.expire(Time::NEVER, false, &mut self.answers);
        }
        self.unstarted.expire(Time::NEVER, |head| self.answers.fail(head.reply_to, Outcome::Stopping));
    }
}

//! A replica that may have lost entries it acknowledged, and how it comes back.
//!
//! It asks its leader how far it has to come, which also makes the leader forget what it acknowledged, and takes
//! entries as any follower. Until it has come that far it neither votes nor campaigns: so nobody is elected by the
//! word of a replica that has forgotten what it promised to keep. Everything it ever acknowledged that may be
//! committed is in the log of any leader of its term or later, at most at that leader's end when it answers.
//!
//! The leader answers only after a quorum has confirmed it. A replica whose disk was *rolled back* has forgotten later terms too,
//! and could confirm a deposed leader. So it acknowledges nothing before that answer.

use crate::copies::{COPY_NONCE, CopyMeeting};
use crate::event::Event;
use crate::following::Owed;
use crate::id::{EntryId, Index, NodeId, Time};
use crate::progress::{FloorQuestion, Progress, Suspicion};
use crate::replica::{Raft, State};
use crate::settings::Standing;

/// How far a recovering replica is.
#[derive(Clone, Debug)]
pub(crate) struct Recovery {
    /// Names the question: an answer to one of an earlier start is none.
    nonce: u64,
    ask_due: bool,
    /// Where the leader's log ended when it answered.
    floor: Option<Index>,
    /// Its term and vote may be older than those that it has promised.
    doubts_term: bool,
    /// Only on a [copy](crate::copies) of a disk that has lost nothing else.
    pub(crate) meeting: Option<CopyMeeting>,
}

impl Raft {
    /// This replica may have lost entries that it acknowledged, but neither its term nor its vote: from now on, and
    /// after a restart, it is [`Standing::Recovering`] until it has caught up with a leader. It says nothing before
    /// that standing is durable.
    pub fn recover(&mut self, now: Time) {
        self.hear(now);
        if self.stored_standing().votes() {
            self.become_follower(self.term);
            self.standing = Standing::Recovering;
            self.start_recovery();
        }
    }

    /// Has a [`Standing::Joining`] replica begin its group's log, behind its snapshot if it has one. All other replicas must be joining
    /// and empty, and none of them may get this call.
    pub fn found(&mut self, now: Time) {
        self.hear(now);
        if self.may_found() {
            (self.standing, self.recovery) = (Standing::Normal, None);
            self.reset_election_deadline();
            self.campaign(now);
        }
    }

    /// Whether [`Raft::found`] would have an effect.
    #[must_use]
    pub fn may_found(&self) -> bool {
        self.counts_as(Standing::Joining)
    }

    /// This replica's disk has gone back, with its term and vote. It [recovers](Raft::recover) from a leader that was confirmed
    /// without it. Call this at each start until it has.
    pub fn recover_from_rollback(&mut self, now: Time) {
        if self.is_faulted() {
            return;
        }
        self.recover(now);
        self.start_recovery();
        self.recovery.iter_mut().for_each(|recovery| recovery.doubts_term = true);
    }

    /// Whether this replica must acknowledge nothing, as it may have followed a later leader.
    pub(crate) fn doubts_term(&self) -> bool {
        self.recovery.as_ref().is_some_and(|recovery| recovery.doubts_term && !self.has_met())
    }

    /// The entries from `from` on cannot be read any more, whoever acknowledged them: the log ends before them, and this replica
    /// recovers as after [`Raft::recover`]. What it knew to be committed beyond is forgotten with them. The shard's log must end
    /// there, too, before anything that comes after is written.
    ///
    /// # Panics
    /// If one of them is applied: then the state machine has it, and a snapshot of it is what the log needs.
    pub fn lose_from(&mut self, now: Time, from: Index) {
        assert!(from > self.applied, "losing {from}, applied to {}", self.applied);
        self.hear(now);
        if self.is_faulted() || from > self.log.last().index {
            return;
        }
        self.become_follower(self.term);
        self.set_leader(None);
        self.owed = Owed::default();
        self.accepted = EntryId::ZERO;
        self.log.truncate_from(from);
        self.configs.lose_from(from);
        self.durability.truncated(from.previous());
        self.commit = self.commit.min(from.previous());
        self.standing = Standing::Recovering;
        self.start_recovery();
    }

    /// Whether nobody else votes: what this replica loses nobody can give back.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.configs.membership.is_alone(self.settings.node)
    }

    pub(crate) fn start_recovery(&mut self) {
        let (nonce, doubts_term) =
            ((self.random.draw() ^ self.now.0).max(COPY_NONCE + 1), self.doubts_term());
        self.recovery =
            Some(Box::new(Recovery { nonce, ask_due: true, floor: None, doubts_term, meeting: None }));
    }

    /// The question to the leader, if one is due.
    pub(crate) fn floor_question(&self) -> Option<u64> {
        let recovery = self.recovery.as_ref()?;
        (recovery.ask_due && recovery.floor.is_none()).then_some(recovery.nonce)
    }

    pub(crate) fn floor_asked(&mut self) {
        if let Some(recovery) = &mut self.recovery {
            recovery.ask_due = false;
        }
    }

    /// The leader is there: ask it, again at each of its messages while it has not answered.
    pub(crate) fn ask_for_floor(&mut self) {
        if let Some(recovery) = &mut self.recovery {
            recovery.ask_due = true;
        }
    }

    /// A new term: what its leader holds may be less than what the one before it held and never committed.
    pub(crate) fn forget_floor(&mut self) {
        if let Some(recovery) = &mut self.recovery {
            (recovery.floor, recovery.ask_due) = (None, true);
        }
    }

    /// A follower has lost entries: what it acknowledged is void.
    pub(crate) fn step_recover(&mut self, from: NodeId, nonce: u64) {
        if nonce == COPY_NONCE {
            return self.meet_copy(from);
        }
        self.wake_leader();
        let (now, next) = (self.now, self.log.last().index);
        let Some(slot) = self.configs.membership.slot(from) else { return };
        let State::Leader(leading) = &mut self.state else { return };
        let Some(peer) = leading.peers.get_mut(slot) else { return };
        if peer.floor_due.as_ref().is_some_and(|question| question.nonce == nonce) {
            // The round goes on. A new probe for each repetition would be answered by the next one.
            if peer.matched > Index::ZERO {
                let before = core::mem::replace(peer, Progress::new(next, now));
                (peer.floor_due, peer.round_acked) = (before.floor_due, before.round_acked);
            }
            return self.check_reach(slot);
        }
        leading.reads.next_round();
        let round = leading.reads.round();
        leading.lease.opened(round, now, self.settings.lease);
        *peer = Progress::new(next, now);
        peer.floor_due = Some(Box::new(FloorQuestion { nonce, round }));
        leading.peers.iter_mut().for_each(|(_, peer)| peer.beat_due = true);
        self.check_reach(slot);
    }

    /// A follower has rejected `probe`, which it had acknowledged. The rejection may be an old one, so a new round begins.
    /// Another one in that round proves that its disk has gone back, and its acknowledgements are void.
    pub(crate) fn suspect_loss(&mut self, from: NodeId, slot: usize, probe: Index, round: u64) {
        let (now, next) = (self.now, self.log.last().index);
        let State::Leader(leading) = &mut self.state else { return };
        let Some(peer) = leading.peers.get_mut(slot) else { return };
        let matched = peer.matched;
        match peer.suspicion.as_deref().filter(|suspicion| probe <= suspicion.matched) {
            Some(suspicion) if round < suspicion.round => {}
            Some(_) => {
                *peer = Progress::new(next, now);
                self.report(Event::FollowerLost { follower: from, acknowledged: matched });
            }
            None if self.quiesced => {} // a rejection of the present round would have woken it
            None => {
                leading.reads.next_round();
                let round = leading.reads.round();
                leading.lease.opened(round, now, self.settings.lease);
                peer.suspicion = Some(Box::new(Suspicion { matched, round }));
            }
        }
    }

    /// A follower says whether it has caught up.
    pub(crate) fn learn_standing(&mut self, from: NodeId, stands: bool) {
        if let Some(slot) = self.configs.membership.slot(from)
            && let State::Leader(leading) = &mut self.state
            && let Some(peer) = leading.peers.get_mut(slot)
        {
            peer.stands = stands;
        }
    }

    pub(crate) fn step_recover_floor(&mut self, from: NodeId, nonce: u64, last: Index) {
        if self.leader != Some(from) {
            return;
        }
        if let Some(recovery) = self.recovery.as_mut().filter(|recovery| recovery.nonce == nonce) {
            recovery.floor = recovery.floor.max(Some(last));
            if core::mem::take(&mut recovery.doubts_term) {
                self.vote = self.vote.or(Some(from)); // it may have voted in this term
            }
            self.check_recovered();
        }
    }

    pub(crate) fn catch_up_ends(&mut self) {
        self.standing = Standing::Normal;
        self.recovery = None;
        self.repeat_ack(); // the leader waits for the word, and may have had the last ack before this
        self.report(Event::Recovered);
    }

    /// Whether the replica has come as far as it had to, durably and with the leader's entries.
    pub(crate) fn check_recovered(&mut self) {
        let Some(floor) = self.recovery.as_ref().and_then(|recovery| recovery.floor) else { return };
        let caught_up = self.accepted.term == self.term
            && (self.accepted.index >= floor || mutant!(RecoversTooEarly))
            && (self.durability.persisted() >= floor || mutant!(RecoversTooEarly))
            && self.standing.is_behind();
        if caught_up {
            self.catch_up_ends();
        }
    }
}

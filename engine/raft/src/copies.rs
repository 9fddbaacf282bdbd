//! A replica that starts on a copy of its disk. The copy may be older than the disk, so it recovers as after
//! a rollback, from a leader that was confirmed without it.
//!
//! A group whose disks were all copied has no such leader. So a copy also *meets* the other voters: it
//! sends them pre-votes that lead to no election, and reads the ends of their logs from theirs. A voter that
//! sends a pre-vote does not lead. Once all have sent one, every entry that the disk has helped to commit,
//! and that is left anywhere, is in the newest of these logs. The copy then votes for no older log.
//!
//! A newer log than its own may have other voters, which the copy has not met. So it votes for such a log
//! only if all voters are copies, each of which meets the voters that it knows, or if an operator has
//! confirmed it.
//!
//! None of this is stored. The owner of the replica knows that the disk is a copy, and says so at each start.

use crate::id::{EntryId, NodeId, Time};
use crate::quorum::{Slots, Tally};
use crate::replica::Raft;
use crate::settings::Standing;

/// The nonce of the `Recover` with which a copy tells the other voters that it is one.
pub(crate) const COPY_NONCE: u64 = 0;

/// What a copy has heard from the voters since its start.
#[derive(Clone, Debug, Default)]
pub(crate) struct CopyMeeting {
    /// The standing that the disk has, and keeps.
    stored: Standing,
    /// An operator has confirmed the copy, so a quorum of copies need not wait for the other voters.
    is_confirmed: bool,
    /// The nodes that have sent a pre-vote, this one included.
    asked: Vec<NodeId>,
    /// The nodes that run on copies, this one included.
    copies: Vec<NodeId>,
    /// The end of the newest log among `asked`.
    newest: EntryId,
}

fn add(nodes: &mut Vec<NodeId>, node: NodeId) {
    if !nodes.contains(&node) {
        nodes.push(node);
    }
}

impl Raft {
    /// This replica's disk is a copy. It is [`Standing::Recovering`] until it has caught up with a leader, or
    /// is elected by the rules of this module. Call this at each start until then.
    pub fn recover_from_copy(&mut self, now: Time) {
        if self.meeting().is_some() {
            return;
        }
        let (stored, copies) = (self.standing, vec![self.settings.node]);
        self.recover_from_rollback(now);
        if let Some(recovery) = self.recovery.as_mut().filter(|_| stored.votes()) {
            recovery.meeting = Some(CopyMeeting { stored, copies, ..CopyMeeting::default() });
        }
    }

    /// An operator has confirmed that this replica's disk, a copy, takes the place of the original.
    pub fn confirm_copy(&mut self) {
        self.meeting_mut().into_iter().for_each(|meeting| meeting.is_confirmed = true);
    }

    /// The standing that the hard state has. That of a copy stays as it was.
    #[inline]
    #[must_use]
    pub fn stored_standing(&self) -> Standing {
        match self.standing {
            Standing::Recovering => self.meeting().map_or(Standing::Recovering, |meeting| meeting.stored),
            standing => standing,
        }
    }

    pub(crate) fn meeting(&self) -> Option<&CopyMeeting> {
        self.recovery.as_ref()?.meeting.as_ref()
    }

    fn meeting_mut(&mut self) -> Option<&mut CopyMeeting> {
        self.recovery.as_mut()?.meeting.as_mut()
    }

    /// Notes the pre-vote of a node whose log ends at `last`.
    pub(crate) fn meet_asker(&mut self, node: NodeId, last: EntryId) {
        let is_known = self.configs.membership.slot(node).is_some();
        if let Some(meeting) = self.meeting_mut() {
            meeting.newest = meeting.newest.max(last);
            if is_known {
                add(&mut meeting.asked, node);
            }
        }
    }

    /// Notes that a node runs on a copy.
    pub(crate) fn meet_copy(&mut self, node: NodeId) {
        let is_known = self.configs.membership.slot(node).is_some();
        self.meeting_mut()
            .filter(|_| is_known)
            .into_iter()
            .for_each(|meeting| add(&mut meeting.copies, node));
    }

    /// Whether this replica is a copy that has met enough voters to vote and to acknowledge.
    pub(crate) fn has_met(&self) -> bool {
        let Some(meeting) = self.meeting() else { return false };
        let membership = &self.configs.membership;
        let slots = |nodes: &[NodeId]| {
            nodes.iter().filter_map(|node| membership.slot(*node)).fold(Slots::default(), Slots::with)
        };
        let (asked, voting) = (slots(&meeting.asked), membership.voting());
        let copies = Slots(slots(&meeting.copies).0 & asked.0);
        let has_all = |slots: Slots| voting.count() > 0 && voting.0 & !slots.0 == 0;
        match meeting.is_confirmed {
            true => has_all(asked) || membership.tally(copies, Slots::default()) == Tally::Won,
            false => has_all(copies) || has_all(asked) && self.log.last() >= meeting.newest,
        }
    }

    /// Whether this replica is a copy that may vote for a log that ends at `last`.
    pub(crate) fn copy_may_elect(&self, last: EntryId) -> bool {
        self.meeting().is_some_and(|meeting| last >= meeting.newest) && self.has_met()
    }

    /// Whether this replica has `standing`, or is a copy with it that lacks nothing of the voters it has met.
    pub(crate) fn counts_as(&self, standing: Standing) -> bool {
        self.standing == standing
            || self.stored_standing() == standing && self.copy_may_elect(self.log.last())
    }
}

//! What a replica does for the guests of its group.

use raft::{EntryId, NodeId, Time};

use super::feed::Feed;
use super::{Holding, Replica};
use crate::request::bulletin::Bulletin;
use crate::request::control::Inquiry;
use crate::request::feed::{Outcomes, Poll, Portion};
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

impl Replica {
    /// The last entry that it has applied.
    pub(crate) fn applied(&self) -> EntryId {
        let index = self.raft.applied_index();
        EntryId::new(self.raft.term_at(index).unwrap_or_default(), index)
    }

    /// Its own facts as a bulletin.
    pub(crate) fn bulletin(&self, turn: &Turn) -> Bulletin {
        Bulletin {
            term: self.raft.term(),
            applied: self.raft.applied_index(),
            config: self.raft.config(),
            is_config_committed: self.raft.is_config_committed(),
            bytes: turn.directory.groups.bytes(self.group),
            dataset: self.dataset(),
            counts: self.counts().clone(),
        }
    }

    pub(crate) fn holding(&self) -> Holding {
        self.holding
    }

    /// Takes its holding from the table, and the node that a move brings into the group. Returns whether the holding is a new one.
    pub(crate) fn set_holding(&mut self, holding: Holding, receiver: Option<NodeId>) -> bool {
        self.receiver = receiver;
        if std::mem::replace(&mut self.holding, holding) == holding {
            return false;
        }
        // The entry of a paused task is in no feed.
        let after = if self.is_busy() && !self.is_in_round() {
            EntryId::new(self.raft.term(), self.raft.applied_index().next())
        } else {
            self.applied()
        };
        self.feed =
            holding.is_placed().then(|| self.feed.take().unwrap_or_else(|| Box::new(Feed::new(after))));
        true
    }

    /// The events that the clients of its own node lack when the node ceases to be a guest.
    pub(crate) fn own_portion(&self, poll: Poll) -> Option<Portion> {
        let entries = poll.after..=self.raft.applied_index();
        Some(self.feed.as_ref()?.portion(self.raft.node(), poll, entries, usize::MAX, &self.machine))
    }

    pub(crate) fn add_poll(&mut self, now: Time, guest: NodeId, poll: Poll) {
        self.feed.iter_mut().for_each(|feed| feed.add_poll(now, guest, poll));
    }

    /// Answers the inquiry of a guest at this leader.
    pub(crate) fn outcomes(&self, node: NodeId, inquiry: Inquiry) -> Outcomes {
        let entries @ [last, applied] = [EntryId::new(self.raft.term(), self.raft.last()), self.applied()];
        let without_feed = || Outcomes { last, applied, are_complete: false, replies: Vec::new() };
        self.feed.as_ref().map_or_else(without_feed, |feed| feed.outcomes(node, inquiry, entries))
    }

    /// Keeps the events that no entry has caused, answers the polls that are due, and with `is_review` also those whose time is up.
    pub(crate) fn serve_guests(&mut self, now: Time, peers: &mut Peers, is_review: bool) {
        let (false, Some(feed), applied) = (self.is_busy(), &mut self.feed, self.raft.applied_index()) else {
            return;
        };
        feed.keep_events(applied, None, &mut self.machine);
        if feed.has_news || is_review {
            feed.answer_polls(now, applied, &self.machine, |node, portion| peers.feed(now, node, portion));
            feed.age(now, applied);
        }
    }
}

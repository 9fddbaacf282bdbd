//! What a replica does for the nodes that are guests of its group.

use raft::{EntryId, NodeId, Time};

use super::Replica;
use crate::request::bulletin::Bulletin;
use crate::request::feed::{Inquiry, Outcomes};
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
            dataset: self.dataset,
            counts: self.measured.0.clone(),
        }
    }

    /// Answers the inquiry of a guest at this leader.
    pub(crate) fn outcomes(&self, node: NodeId, inquiry: Inquiry) -> Outcomes {
        let entries @ [last, applied] = [EntryId::new(self.raft.term(), self.raft.last()), self.applied()];
        let without_feed = || Outcomes { last, applied, are_complete: false, replies: Vec::new() };
        self.feed.as_ref().map_or_else(without_feed, |feed| feed.outcomes(node, inquiry, entries))
    }

    /// Keeps the events that no entry has caused, answers the polls that are due, and with `is_review` also those whose time is up.
    pub(crate) fn serve_guests(&mut self, now: Time, peers: &mut Peers, is_review: bool) {
        let (Some(feed), None, applied) = (&mut self.feed, &self.task, self.raft.applied_index()) else {
            return;
        };
        feed.keep_events(applied, None, &mut self.machine);
        if feed.has_news || is_review {
            feed.answer_polls(now, applied, &self.machine, |node, portion| peers.feed(now, node, portion));
            feed.age(now, applied);
        }
    }
}

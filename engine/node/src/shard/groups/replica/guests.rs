//! What a replica does for the guests of its group, and while its own node is one.

use raft::{EntryId, NodeId, Time};

use super::Replica;
use crate::app::Fed;
use crate::request::bulletin::Bulletin;
use crate::request::control::Inquiry;
use crate::request::feed::Outcomes;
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

    /// Makes the node a guest, which begins with what this replica knows.
    pub(crate) fn become_guest(&mut self, turn: &Turn) {
        self.router.become_guest(turn, self.group, self.raft.leader(), self.bulletin(turn));
    }

    /// Ends the node's time as a guest if it can. Returns the events that its clients lack.
    pub(crate) fn end_as_guest(&mut self, turn: &Turn) -> Option<Fed> {
        let applied = self.raft.applied_index();
        self.router.end_as_guest(turn, applied, |poll| {
            Some(self.feed.as_ref()?.portion(
                turn.node(),
                poll,
                poll.after..=applied,
                usize::MAX,
                &self.machine,
            ))
        })
    }

    /// Has a guest poll its leader.
    pub(crate) fn poll(&mut self, turn: &Turn, peers: &mut Peers) {
        self.router.poll(turn, peers, self.holding.stays());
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

//! A node is a *guest* of a group while it has no replica there that stays: none at all, one that catches up, or one that is about to go.
//!
//! | a guest learns | from |
//! |---|---|
//! | the leader, and the size of the keys | the leader's [bulletins](crate::request::bulletin) |
//! | the events for its clients | portions of the leader's feed, for which it polls |
//! | the outcome of a write whose answer is lost | an inquiry at the next leader |

use std::time::Duration;

use raft::{Index, NodeId, Time};

use super::{Router, Target};
use crate::app::{Dataset, Fed};
use crate::request::bulletin::Bulletin;
use crate::request::feed::{Changes, Outcomes, Poll, Portion};
use crate::request::{Outcome, Trace};
use crate::shard::answers::Answers;
use crate::shard::groups::Replica;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// A leader without a bulletin for this long counts as gone.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// A poll without an answer is repeated after this long, since it or its answer may be lost.
const REPEAT_AFTER: Duration = Duration::from_secs(2);

/// What a guest knows of its group.
pub(crate) struct Guest {
    pub(crate) leader: Option<NodeId>,
    pub(crate) bulletin: Bulletin,
    pub(crate) heard_at: Time,
    /// This node's clients have had the events up to this entry. `None`: the node has just started, and begins at the first bulletin.
    told: Option<Index>,
    /// They have had the changes of keys among those.
    has_changes: bool,
    wants_state: bool,
    /// The node that has its poll, and since when.
    polled: Option<(NodeId, Time)>,
}

impl Guest {
    /// Its group's share of the node's sums. The counts of work are those of its `own` replica.
    pub(crate) fn share(&self, own: Dataset) -> Dataset {
        let Dataset { bytes, expiring, awaited, can_spare, .. } = self.bulletin.dataset;
        Dataset { bytes, expiring, awaited, can_spare, ..own }
    }

    /// Where its requests go.
    pub(crate) fn target(&self) -> Option<Target> {
        let term = Some(self.bulletin.term).filter(|term| Trace::new(Some(*term), 0).is_traced());
        Some(Target { node: self.leader?, term, is_guest: true })
    }
}

impl Router {
    /// Has a guest repeat the poll that its link to `node` may have lost.
    pub(crate) fn forget_poll(&mut self, node: NodeId) {
        if let Some(guest) = &mut self.guest {
            guest.polled.take_if(|(asked, _)| *asked == node);
        }
    }
}

impl Replica {
    /// Makes the node a guest. Its clients have had the events of the applied entries.
    pub(crate) fn become_guest(&mut self, turn: &Turn) {
        runtime::mark!("guest.begins");
        let (leader, mut bulletin) = (self.raft.leader(), self.bulletin(turn));
        if leader.is_none() {
            bulletin.term = raft::Term(0); // the term of a candidate may be later than its leader's
        }
        let told = turn.directory.access.is_settled().then(|| self.raft.applied_index());
        let has_changes = told.is_some() && turn.directory.has_tracking_clients();
        let guest = Guest {
            leader,
            bulletin,
            heard_at: turn.now,
            told,
            has_changes,
            wants_state: true,
            polled: None,
        };
        turn.directory.groups.publish_heard(turn.now, self.group, guest.leader, &guest.bulletin);
        self.router.guest = Some(Box::new(guest));
    }

    /// Ends the time as a guest, once the own replica has come as far as the clients. Returns the events that they lack.
    pub(crate) fn end_as_guest(&mut self, turn: &Turn) -> Option<Fed> {
        let applied = self.raft.applied_index();
        let guest = self.router.guest.take_if(|guest| guest.told.is_none_or(|told| told <= applied))?;
        runtime::mark!("guest.ends");
        let (after, changes) = (
            guest.told.unwrap_or(applied),
            if guest.has_changes { Changes::GoOn } else { Changes::Unwanted },
        );
        let poll = Poll { group: self.group, after, changes, wants_state: true };
        let portion =
            self.feed.as_ref()?.portion(turn.node(), poll, after..=applied, usize::MAX, &self.machine);
        Some(self.fed(turn, portion))
    }

    /// Takes the bulletin of a leader, unless a later one is known.
    pub(crate) fn hear(&mut self, turn: &Turn, leader: NodeId, bulletin: Bulletin) {
        let Some(guest) = self.router.guest.as_mut().filter(|guest| guest.bulletin.term <= bulletin.term)
        else {
            return;
        };
        let has_advanced = bulletin.applied > guest.bulletin.applied;
        turn.directory.groups.publish_heard(turn.now, self.group, Some(leader), &bulletin);
        guest.told.get_or_insert(bulletin.applied);
        (guest.leader, guest.bulletin, guest.heard_at) = (Some(leader), bulletin, turn.now);
        if has_advanced && !self.router.is_turned_away_by(leader) {
            self.router.note_progress(turn);
        }
    }

    /// Forgets a leader that has fallen silent.
    pub(crate) fn review_leader(&mut self, turn: &Turn) {
        if let Some(guest) = &mut self.router.guest
            && guest.leader.take_if(|_| turn.now >= guest.heard_at + SILENCE_MAX).is_some()
        {
            turn.directory.groups.publish_heard(turn.now, self.group, None, &guest.bulletin);
        }
    }

    /// Sends the leader a poll, unless it has the right one. That comes before the reads of clients that have begun to track keys.
    pub(crate) fn poll(&mut self, turn: &Turn, peers: &mut Peers) {
        let Some(guest) = &mut self.router.guest else { return };
        let (Some(leader), Some(after)) = (guest.leader, guest.told) else { return };
        let changes = match (turn.directory.has_tracking_clients(), guest.has_changes) {
            (false, _) => Changes::Unwanted,
            (true, false) => Changes::Begin,
            (true, true) => Changes::GoOn,
        };
        let is_open = guest.polled.is_some_and(|(node, at)| node == leader && turn.now < at + REPEAT_AFTER);
        if is_open && changes != Changes::Begin {
            return;
        }
        guest.has_changes = changes != Changes::Unwanted;
        // A replica that stays tells the rest itself.
        if !self.holding.stays()
            && peers.poll(
                turn.now,
                leader,
                &Poll { group: self.group, after, changes, wants_state: guest.wants_state },
            )
        {
            // A repetition thus falls on a whole second, and shares the frame of the bulletins.
            guest.polled = Some((leader, Time(turn.now.0 / 1_000_000 * 1_000_000)));
        }
    }

    /// Takes a portion, if it follows the last one and has all that is wanted now.
    pub(crate) fn take_portion(&mut self, turn: &Turn, portion: Portion) -> Option<Fed> {
        let Poll { after, changes, .. } = portion.poll;
        let guest = self.router.guest.as_mut().filter(|guest| {
            guest.told == Some(after) && (changes != Changes::Unwanted || !guest.has_changes)
        })?;
        runtime::mark!("guest.has_gap", portion.has_gap);
        (guest.told, guest.wants_state, guest.polled) = (Some(portion.to), false, None);
        Some(self.fed(turn, portion))
    }

    fn fed(&mut self, turn: &Turn, Portion { has_gap, lacks_changes, events, .. }: Portion) -> Fed {
        let with_writer = |(traced, bytes): (Option<_>, Vec<u8>)| {
            let writer = traced.and_then(|traced| self.router.writers.find(traced)?.writer());
            (writer.map(|(shard, socket)| (shard.unwrap_or(turn.shard), socket)), bytes)
        };
        Fed { has_gap, lacks_changes, events: events.into_iter().map(with_writer).collect() }
    }

    /// An entry that was committed before any request that is forwarded now.
    #[inline]
    pub(crate) fn heard_applied(&self) -> Index {
        self.router.guest.as_ref().map_or(Index::ZERO, |guest| guest.bulletin.applied)
    }

    /// Answers the forwarded requests that have entries. The others are sent again once none can get one.
    pub(crate) fn take_outcomes(
        &mut self,
        Outcomes { last, applied, are_complete, replies }: Outcomes,
        answers: &mut Answers,
    ) {
        let forwarded = &mut self.router.forwarded;
        for (sequence, reply) in replies.into_iter().filter(|_| !runtime::mutant!("guest.entry_overlooked")) {
            let Some((place, head)) =
                forwarded.find(sequence).and_then(|place| Some((place, forwarded.open_head(place)?)))
            else {
                continue;
            };
            runtime::mark!("guest.claimed");
            match reply {
                Some(reply) => {
                    forwarded.claim(place);
                    answers.push_bytes(head.reply_to, Outcome::Done, reply.into());
                }
                None if forwarded.await_reply(place) => {}
                None => answers.fail(head.reply_to, Outcome::Unknown),
            }
        }
        forwarded.forget_ended();
        match are_complete {
            true => forwarded.note_inquired(last, applied),
            false => forwarded.lose_track(|head| answers.fail(head.reply_to, Outcome::Unknown)),
        }
    }
}

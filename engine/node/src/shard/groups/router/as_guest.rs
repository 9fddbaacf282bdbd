//! What a router does while its node is a [guest](super::guest).

use std::time::Duration;

use raft::{GroupId, Index, NodeId, Time};

use super::Router;
use super::guest::Guest;
use crate::app::{Changes, Fed};
use crate::request::Outcome;
use crate::request::bulletin::Bulletin;
use crate::request::feed::{Outcomes, Poll, Portion};
use crate::shard::answers::Answers;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// A leader without a bulletin for this long counts as gone.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// A poll without an answer is repeated after this long, since it or its answer may be lost.
const REPEAT_AFTER: Duration = Duration::from_secs(2);

impl Router {
    /// Has a guest repeat the poll that its link to `node` may have lost.
    pub(crate) fn forget_poll(&mut self, node: NodeId) {
        if let Some(guest) = &mut self.guest {
            guest.polled.take_if(|(asked, _)| *asked == node);
        }
    }

    /// Has a guest's next poll answered at once, as one that wants the state is. False: that is so already.
    pub(crate) fn hasten_poll(&mut self) -> bool {
        let Some(guest) = self.guest.as_mut().filter(|guest| !guest.wants_state) else { return false };
        (guest.wants_state, guest.polled) = (true, None);
        true
    }

    /// Makes the node a guest. Its clients have had the events of the applied entries.
    pub(crate) fn become_guest(
        &mut self,
        turn: &Turn,
        group: GroupId,
        leader: Option<NodeId>,
        mut bulletin: Bulletin,
    ) {
        runtime::mark!("guest.begins");
        if leader.is_none() {
            bulletin.term = raft::Term(0); // the term of a candidate may be later than its leader's
        }
        let told = turn.directory.access.is_settled().then_some(bulletin.applied);
        let has_changes = told.is_some() && turn.directory.wants_changes_of(group);
        let guest = Guest {
            group,
            leader,
            bulletin,
            heard_at: turn.now,
            told,
            has_changes,
            wants_state: true,
            polled: None,
        };
        turn.directory.groups.publish_heard(turn.now, guest.group, guest.leader, &guest.bulletin);
        self.guest = Some(Box::new(guest));
    }

    /// Ends the time as a guest, once the own replica has come as far as the clients. Returns the events that they lack.
    pub(crate) fn end_as_guest(
        &mut self,
        turn: &Turn,
        applied: Index,
        own_feed: impl FnOnce(Poll) -> Option<Portion>,
    ) -> Option<Fed> {
        let guest = self.guest.take_if(|guest| guest.told.is_none_or(|told| told <= applied))?;
        runtime::mark!("guest.ends");
        let (after, changes) = (
            guest.told.unwrap_or(applied),
            if guest.has_changes { Changes::GoOn } else { Changes::Unwanted },
        );
        let poll = Poll { group: guest.group, after, changes, wants_state: true };
        let portion = own_feed(poll)?;
        Some(self.fed(turn, portion))
    }

    /// Takes the bulletin of a leader, unless a later one is known.
    pub(crate) fn hear(&mut self, turn: &Turn, leader: NodeId, bulletin: Bulletin) {
        let Some(guest) = self.guest.as_mut().filter(|guest| guest.bulletin.term <= bulletin.term) else {
            return;
        };
        let has_advanced = bulletin.applied > guest.bulletin.applied;
        turn.directory.groups.publish_heard(turn.now, guest.group, Some(leader), &bulletin);
        guest.told.get_or_insert(bulletin.applied);
        (guest.leader, guest.bulletin, guest.heard_at) = (Some(leader), bulletin, turn.now);
        if has_advanced && !self.is_turned_away_by(leader) {
            self.note_progress(turn);
        }
    }

    /// Forgets a leader that has fallen silent.
    pub(crate) fn review_leader(&mut self, turn: &Turn) {
        if let Some(guest) = &mut self.guest
            && guest.leader.take_if(|_| turn.now >= guest.heard_at + SILENCE_MAX).is_some()
        {
            turn.directory.groups.publish_heard(turn.now, guest.group, None, &guest.bulletin);
        }
    }

    /// Sends the leader a poll, unless it has the right one. That comes before the reads of clients that have begun to track keys.
    pub(crate) fn poll(&mut self, turn: &Turn, peers: &mut Peers, stays: bool) {
        let Some(guest) = &mut self.guest else { return };
        let (Some(leader), Some(after)) = (guest.leader, guest.told) else { return };
        let changes = match (turn.directory.wants_changes_of(guest.group), guest.has_changes) {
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
        if !stays
            && peers.poll(
                turn.now,
                leader,
                &Poll { group: guest.group, after, changes, wants_state: guest.wants_state },
            )
        {
            // A repetition thus falls on a whole second, and shares the frame of the bulletins.
            guest.polled = Some((leader, Time(turn.now.0 / 1_000_000 * 1_000_000)));
        }
    }

    /// Takes a portion, if it follows the last one and has all that is wanted now.
    pub(crate) fn take_events(&mut self, turn: &Turn, portion: Portion) -> Option<Fed> {
        let Poll { after, changes, .. } = portion.poll;
        let guest = self.guest.as_mut().filter(|guest| {
            guest.told == Some(after) && (changes != Changes::Unwanted || !guest.has_changes)
        })?;
        runtime::mark!("guest.has_gap", portion.has_gap);
        (guest.told, guest.wants_state, guest.polled) = (Some(portion.to), false, None);
        Some(self.fed(turn, portion))
    }

    fn fed(&mut self, turn: &Turn, Portion { poll, has_gap, lacks_changes, events, .. }: Portion) -> Fed {
        let with_writer = |(identified, bytes): (Option<_>, Vec<u8>)| {
            let writer = identified.and_then(|identified| self.writers.find(identified)?.writer());
            (writer.map(|(shard, socket)| (shard.unwrap_or(turn.shard), socket)), bytes)
        };
        Fed {
            has_gap,
            lacks_changes,
            changes: poll.changes,
            events: events.into_iter().map(with_writer).collect(),
        }
    }

    /// An entry that was committed before any request that is forwarded now.
    #[inline]
    pub(super) fn heard_applied(&self) -> Index {
        self.guest.as_ref().map_or(Index::ZERO, |guest| guest.bulletin.applied)
    }

    /// Answers the forwarded requests that have entries. The others are sent again once none can get one.
    pub(super) fn take_outcomes(
        &mut self,
        Outcomes { last, applied, are_complete, replies }: Outcomes,
        answers: &mut Answers,
    ) {
        let forwarded = &mut self.forwarded;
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

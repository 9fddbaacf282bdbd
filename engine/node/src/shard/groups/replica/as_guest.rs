//! What a replica does while its node is a [guest](super::guest), and for the guests of other nodes.

use std::time::Duration;

use raft::{EntryId, Index, NodeId, Time};

use super::Replica;
use super::guest::Guest;
use crate::app::Fed;
use crate::request::Outcome;
use crate::request::bulletin::Bulletin;
use crate::request::feed::{Changes, Inquiry, Outcomes, Poll, Portion};
use crate::shard::answers::Answers;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// A leader without a bulletin for this long counts as gone.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// A poll without an answer is repeated after this long, since it or its answer may be lost.
const REPEAT_AFTER: Duration = Duration::from_secs(2);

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
        self.guest = Some(Box::new(guest));
    }

    /// Ends the time as a guest, once the own replica has come as far as the clients. Returns the events that they lack.
    pub(crate) fn end_as_guest(&mut self, turn: &Turn) -> Option<Fed> {
        let applied = self.raft.applied_index();
        let guest = self.guest.take_if(|guest| guest.told.is_none_or(|told| told <= applied))?;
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
        let Some(guest) = self.guest.as_mut().filter(|guest| guest.bulletin.term <= bulletin.term) else {
            return;
        };
        let has_advanced = bulletin.applied > guest.bulletin.applied;
        turn.directory.groups.publish_heard(turn.now, self.group, Some(leader), &bulletin);
        guest.told.get_or_insert(bulletin.applied);
        (guest.leader, guest.bulletin, guest.heard_at) = (Some(leader), bulletin, turn.now);
        if has_advanced && !self.route.is_turned_away_by(leader) {
            self.note_progress(turn);
        }
    }

    /// Forgets a leader that has fallen silent.
    pub(crate) fn review_leader(&mut self, turn: &Turn) {
        if let Some(guest) = &mut self.guest
            && guest.leader.take_if(|_| turn.now >= guest.heard_at + SILENCE_MAX).is_some()
        {
            turn.directory.groups.publish_heard(turn.now, self.group, None, &guest.bulletin);
        }
    }

    /// Sends the leader a poll, unless it has the right one. That comes before the reads of clients that have begun to track keys.
    pub(crate) fn poll(&mut self, turn: &Turn, peers: &mut Peers) {
        let Some(guest) = &mut self.guest else { return };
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
        if !self.stays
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
        let guest = self.guest.as_mut().filter(|guest| {
            guest.told == Some(after) && (changes != Changes::Unwanted || !guest.has_changes)
        })?;
        runtime::mark!("guest.has_gap", portion.has_gap);
        (guest.told, guest.wants_state, guest.polled) = (Some(portion.to), false, None);
        Some(self.fed(turn, portion))
    }

    fn fed(&mut self, turn: &Turn, Portion { has_gap, lacks_changes, events, .. }: Portion) -> Fed {
        let with_writer = |(traced, bytes): (Option<_>, Vec<u8>)| {
            let writer = traced.and_then(|traced| self.writers.find(traced)?.writer());
            (writer.map(|(shard, socket)| (shard.unwrap_or(turn.shard), socket)), bytes)
        };
        Fed { has_gap, lacks_changes, events: events.into_iter().map(with_writer).collect() }
    }

    /// An entry that was committed before any request that is passed on now.
    #[inline]
    pub(crate) fn heard_applied(&self) -> Index {
        self.guest.as_ref().map_or(Index::ZERO, |guest| guest.bulletin.applied)
    }

    /// Answers the inquiry of a guest at this leader.
    pub(crate) fn outcomes(&self, node: NodeId, inquiry: Inquiry) -> Outcomes {
        let entries @ [last, applied] = [EntryId::new(self.raft.term(), self.raft.last()), self.applied()];
        let without_feed = || Outcomes { last, applied, are_complete: false, replies: Vec::new() };
        self.feed.as_ref().map_or_else(without_feed, |feed| feed.outcomes(node, inquiry, entries))
    }

    /// Answers the passed-on requests that have entries. The others are sent again once none can get one.
    pub(crate) fn take_outcomes(
        &mut self,
        Outcomes { last, applied, are_complete, replies }: Outcomes,
        answers: &mut Answers,
    ) {
        let passed = &mut self.route.passed;
        for (sequence, reply) in replies.into_iter().filter(|_| !runtime::mutant!("guest.entry_overlooked")) {
            let Some((place, head)) =
                passed.find(sequence).and_then(|place| Some((place, passed.open_head(place)?)))
            else {
                continue;
            };
            runtime::mark!("guest.claimed");
            match reply {
                Some(reply) => {
                    passed.claim(place);
                    answers.push_bytes(head.reply_to, Outcome::Done, reply.into());
                }
                None if passed.await_reply(place) => {}
                None => answers.fail(head.reply_to, Outcome::Unknown),
            }
        }
        passed.forget_ended();
        match are_complete {
            true => passed.note_inquired(last, applied),
            false => passed.lose_track(|head| answers.fail(head.reply_to, Outcome::Unknown)),
        }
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

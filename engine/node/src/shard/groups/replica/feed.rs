//! What a replica of a placed group keeps for its guests: the events of the last seconds, and the replies that a guest may lack.
//!
//! All replicas keep the same, by the entries that they apply. So a guest goes on at the next leader where the last one has stopped.

use std::collections::VecDeque;
use std::time::Duration;

use raft::{Entry, EntryId, Index, NodeId, Time};
use smallvec::SmallVec;

use super::machine::Machine;
use crate::app::{Addressee, Changes};
use crate::request::control::Inquiry;
use crate::request::feed::{Outcomes, Poll, Portion, RequestId};
use crate::request::origin::{ANSWER_BYTES_MAX, Origin};

/// Events are kept for one to two times this long, and a poll for this long.
const KEPT_FOR: Duration = Duration::from_secs(5);
const EVENT_BYTES_MAX: usize = 16 << 20;
/// A portion ends with the entry that brings it to this size.
const PORTION_BYTES: usize = 1 << 20;
/// A poll without events is answered after this long if entries were applied, so that its guest stays within what is kept.
const QUIET_FOR: Duration = Duration::from_secs(1);
/// The most bytes of replies for one guest.
const REPLY_BYTES_MAX: usize = 4 << 20;
/// Requests whose numbers are further apart are of different starts of their node.
const START_DISTANCE: u64 = 1 << 32;

struct Event {
    index: Index,
    addressee: Addressee,
    /// The request of its entry, if that was forwarded.
    origin: Option<(NodeId, RequestId)>,
    bytes: Box<[u8]>,
}

struct Reply {
    entry: EntryId,
    sequence: u64,
    /// `None`: it is too long.
    bytes: Option<SmallVec<u8, 16>>,
}

/// The replies for one guest, in the order of their entries.
struct Replies {
    node: NodeId,
    list: VecDeque<Reply>,
    bytes: usize,
}

/// The origin of the entry that is being applied.
struct Applying {
    node: NodeId,
    sequence: u64,
    window: Option<u64>,
    is_decided: bool,
    /// The reply in its metadata.
    decided: Option<Vec<u8>>,
}

struct OpenPoll {
    node: NodeId,
    poll: Poll,
    since: Time,
    /// The entries up to this one have no event for it.
    passed: Index,
}

/// The feed of one replica.
pub(crate) struct Feed {
    events: VecDeque<Event>,
    event_bytes: usize,
    /// It has all events of the entries after this one. The changes of keys are among them only after `changes_after`.
    events_after: Index,
    changes_after: Option<Index>,
    /// A guest wants the changes of keys until then.
    changes_until: Time,
    /// The last applied entry at some time. Its events go when that is [`KEPT_FOR`] ago.
    aged: (Time, Index),
    replies: Vec<Replies>,
    /// It has all awaited replies of the entries after this one.
    replies_after: EntryId,
    applying: Option<Applying>,
    polls: Vec<OpenPoll>,
    /// Events or polls have come since the polls were last looked at.
    pub(crate) has_news: bool,
}

impl Event {
    fn weight(&self) -> usize {
        size_of::<Event>() + self.bytes.len()
    }

    fn is_for(&self, node: NodeId, poll: &Poll) -> bool {
        match self.addressee {
            Addressee::All | Addressee::State => true,
            Addressee::Caches => poll.changes != Changes::Unwanted,
            Addressee::Node(one) => one == node,
        }
    }
}

impl Reply {
    fn weight(&self) -> usize {
        size_of::<Reply>() + self.bytes.as_ref().map_or(0, SmallVec::len)
    }
}

impl Feed {
    /// A feed of the entries behind `after`.
    pub(crate) fn new(after: EntryId) -> Feed {
        Feed {
            events: VecDeque::new(),
            event_bytes: 0,
            events_after: after.index,
            changes_after: None,
            changes_until: Time(0),
            aged: (Time(0), Index::ZERO),
            replies: Vec::new(),
            replies_after: after,
            applying: None,
            polls: Vec::new(),
            has_news: false,
        }
    }

    /// Whether the machine is to tell the changes of keys from the entry behind `applied` on. `is_wanted`: some node tracks keys.
    pub(crate) fn tells_changes(&mut self, now: Time, is_wanted: bool, applied: Index) -> bool {
        let tells = is_wanted || now < self.changes_until;
        self.changes_after = tells.then(|| self.changes_after.unwrap_or(applied));
        tells
    }

    /// Notes the origin of the next entry.
    pub(super) fn begin(&mut self, entry: &Entry<'_>) {
        self.applying = Origin::read(entry.metadata).map(|origin| {
            let Origin { node, sequence, window, is_decided, .. } = origin;
            let own = origin.answers().find(|(of, _)| *of == sequence && window.is_some());
            Applying { node, sequence, window, is_decided, decided: own.map(|(_, reply)| reply.to_vec()) }
        });
    }

    /// Keeps the reply and the events of the entry that was applied.
    pub(super) fn end(&mut self, entry: EntryId, reply: &[u8], machine: &mut Machine) {
        let origin = self.applying.take();
        self.keep_events(
            entry.index,
            origin.as_ref().map(|origin| (origin.node, (entry.term, origin.sequence))),
            machine,
        );
        if let Some(Applying { node, sequence, window: Some(window), is_decided, decided }) = origin {
            let reply = if is_decided { decided.as_deref() } else { Some(reply) };
            let bytes = reply.filter(|reply| reply.len() <= ANSWER_BYTES_MAX).map(SmallVec::from);
            self.keep_reply(node, window, Reply { entry, sequence, bytes });
        }
    }

    /// Keeps the machine's new events as those of an entry.
    pub(super) fn keep_events(
        &mut self,
        index: Index,
        origin: Option<(NodeId, RequestId)>,
        machine: &mut Machine,
    ) {
        machine.change(|machine| {
            machine.relay_events(&mut |addressee, bytes| {
                let event = Event { index, addressee, origin, bytes: bytes.into() };
                (self.event_bytes, self.has_news) = (self.event_bytes + event.weight(), true);
                self.events.push_back(event);
                while self.event_bytes > EVENT_BYTES_MAX {
                    self.drop_oldest_event();
                }
            })
        });
    }

    fn drop_oldest_event(&mut self) {
        if let Some(event) = self.events.pop_front() {
            (self.event_bytes, self.events_after) =
                (self.event_bytes - event.weight(), self.events_after.max(event.index));
        }
    }

    fn keep_reply(&mut self, node: NodeId, window: u64, reply: Reply) {
        let place = self.replies.iter().position(|of| of.node == node).unwrap_or_else(|| {
            self.replies.push(Replies { node, list: VecDeque::new(), bytes: 0 });
            self.replies.len() - 1
        });
        let (Replies { list, bytes, .. }, term, sequence) =
            (&mut self.replies[place], reply.entry.term, reply.sequence);
        *bytes += reply.weight();
        list.push_back(reply);
        while let Some(oldest) = list.front() {
            // A guest sends nothing in a later term until all its earlier requests have their outcomes.
            let distance = sequence.wrapping_sub(oldest.sequence);
            let is_known = oldest.entry.term < term
                || window < distance && distance < START_DISTANCE
                || distance > 0 && runtime::mutant!("feed.reply_dropped_early");
            if !is_known && *bytes <= REPLY_BYTES_MAX {
                break;
            }
            if !is_known {
                self.replies_after = self.replies_after.max(oldest.entry);
            }
            *bytes -= oldest.weight();
            list.pop_front();
        }
    }

    /// Answers a guest's inquiry at a leader whose log ends with `last`.
    pub(super) fn outcomes(&self, node: NodeId, inquiry: Inquiry, [last, applied]: [EntryId; 2]) -> Outcomes {
        let Inquiry { term, oldest, after } = inquiry;
        let all = self.replies.iter().filter(|of| of.node == node).flat_map(|of| &of.list);
        let asked = all
            .filter(|reply| reply.entry.term == term && reply.sequence.wrapping_sub(oldest) < START_DISTANCE);
        let replies =
            asked.map(|reply| (reply.sequence, reply.bytes.as_deref().map(<[u8]>::to_vec))).collect();
        let are_complete = self.replies_after.term < term || self.replies_after.index <= after;
        Outcomes { last, applied, are_complete, replies }
    }

    /// Takes a guest's poll in place of its earlier one.
    pub(crate) fn add_poll(&mut self, now: Time, node: NodeId, poll: Poll) {
        if poll.changes != Changes::Unwanted {
            self.changes_until = now + KEPT_FOR;
        }
        self.polls.retain(|open| open.node != node);
        self.polls.push(OpenPoll { node, poll, since: now, passed: poll.after });
        self.has_news = true;
    }

    /// Answers the polls that are due. `send` returns false if a portion found no room.
    pub(super) fn answer_polls(
        &mut self,
        now: Time,
        applied: Index,
        machine: &Machine,
        mut send: impl FnMut(NodeId, &Portion) -> bool,
    ) {
        let mut polls = std::mem::take(&mut self.polls);
        polls.retain_mut(|OpenPoll { node, poll, since, passed }| {
            let waited = now.saturating_sub(*since);
            let is_due = poll.wants_state
                || poll.changes == Changes::Begin
                || waited >= QUIET_FOR && applied > poll.after
                || self.gaps(poll, *passed) != [false; 2]
                || self.behind(*passed).any(|event| event.is_for(*node, poll));
            if !is_due {
                *passed = applied.max(*passed);
            }
            // The first portion with changes ends where they begin, or later.
            let is_early = poll.changes == Changes::Begin && self.changes_after.is_none();
            let is_sent = is_due
                && !is_early
                && send(*node, &self.portion(*node, *poll, *passed..=applied, PORTION_BYTES, machine));
            !is_sent && waited < KEPT_FOR
        });
        (self.polls, self.has_news) = (polls, false);
    }

    fn behind(&self, index: Index) -> impl Iterator<Item = &Event> {
        self.events.range(self.events.partition_point(|event| event.index <= index)..)
    }

    /// Whether events behind `passed` are missing, and whether changes are that a poll wants.
    fn gaps(&self, poll: &Poll, passed: Index) -> [bool; 2] {
        let lacks_changes =
            poll.changes == Changes::GoOn && self.changes_after.is_none_or(|after| after > passed);
        [passed < self.events_after, lacks_changes]
            .map(|is_missing| is_missing && !runtime::mutant!("feed.gap_unnoticed"))
    }

    /// The events for a poll behind the first of `entries`, up to the last one or until they have `bytes_max`.
    pub(super) fn portion(
        &self,
        node: NodeId,
        poll: Poll,
        entries: std::ops::RangeInclusive<Index>,
        bytes_max: usize,
        machine: &Machine,
    ) -> Portion {
        let (passed, applied) = entries.into_inner();
        let [has_gap, lacks_changes] = self.gaps(&poll, passed);
        let mut portion =
            Portion { poll, to: applied.max(passed), has_gap, lacks_changes, events: Vec::new() };
        let (mut bytes, mut last, mut has_state) = (0, passed, poll.wants_state || has_gap);
        for event in self.behind(passed).filter(|event| event.is_for(node, &poll)) {
            if bytes >= bytes_max && event.index > last {
                portion.to = last;
                break;
            }
            (bytes, last) = (bytes + event.weight(), event.index);
            let identified = event.origin.filter(|(of, _)| *of == node).map(|(_, identified)| identified);
            match event.addressee {
                Addressee::State => has_state = true,
                _ => portion.events.push((identified, event.bytes.to_vec())),
            }
        }
        let state = has_state.then(|| machine.inspect(|machine| machine.relay_state())).flatten().flatten();
        portion.events.extend(state.map(|state| (None, state)));
        portion
    }

    /// Drops the events that are old.
    pub(super) fn age(&mut self, now: Time, applied: Index) {
        if now >= self.aged.0 + KEPT_FOR {
            while self.events.front().is_some_and(|event| event.index <= self.aged.1) {
                self.drop_oldest_event();
            }
            self.events.shrink_to(2 * self.events.len());
            self.aged = (now, applied);
        }
    }

    /// Begins anew behind a snapshot, with the same polls.
    pub(super) fn restart(&mut self, after: EntryId) {
        *self = Feed {
            polls: std::mem::take(&mut self.polls),
            changes_until: self.changes_until,
            has_news: true,
            ..Feed::new(after)
        };
    }
}

#[cfg(test)]
mod tests {
    use raft::Term;

    use super::*;

    const GUEST: NodeId = NodeId(4);

    fn id(term: u64, index: u64) -> EntryId {
        EntryId::new(Term(term), Index(index))
    }

    fn keep(feed: &mut Feed, entry: EntryId, sequence: u64, window: u64, bytes: usize) {
        feed.keep_reply(GUEST, window, Reply { entry, sequence, bytes: Some(vec![0; bytes].into()) });
    }

    /// Whether the outcomes are complete, and the numbers among them.
    fn inquire(feed: &Feed, term: u64, oldest: u64, after: u64) -> (bool, Vec<u64>) {
        let outcomes = feed.outcomes(
            GUEST,
            Inquiry { term: Term(term), oldest, after: Index(after) },
            [EntryId::ZERO; 2],
        );
        (outcomes.are_complete, outcomes.replies.iter().map(|(sequence, _)| *sequence).collect())
    }

    #[test]
    fn a_reply_is_kept_until_a_later_entry_shows_that_its_guest_has_it() {
        let mut feed = Feed::new(id(2, 10));
        for (index, sequence, window) in [(11, 100, 1), (12, 103, 4), (13, 102, 2), (14, 106, 4)] {
            keep(&mut feed, id(2, index), sequence, window, 5);
        }
        assert_eq!(inquire(&feed, 2, 0, 10), (true, vec![103, 102, 106]));
        assert_eq!(inquire(&feed, 2, 103, 9), (false, vec![103, 106]), "entry 10 may have been one of them");
        keep(&mut feed, id(2, 15), 1 << 40, 1, 5);
        assert_eq!(
            inquire(&feed, 2, 102, 10),
            (true, vec![103, 102, 106]),
            "another start of the node proves nothing"
        );
        keep(&mut feed, id(3, 17), 7, 1, 5);
        assert_eq!((inquire(&feed, 2, 0, 10), inquire(&feed, 3, 0, 0)), ((true, vec![]), (true, vec![7])));
    }

    #[test]
    fn outcomes_are_incomplete_once_awaited_replies_have_gone() {
        let mut feed = Feed::new(id(1, 10));
        (0..100).for_each(|number| keep(&mut feed, id(2, 11 + number), number, u64::MAX, ANSWER_BYTES_MAX));
        assert!(feed.replies[0].bytes <= REPLY_BYTES_MAX && !inquire(&feed, 2, 0, 10).0);
        assert_eq!(inquire(&feed, 2, 98, 108), (true, vec![98, 99]));
    }
}

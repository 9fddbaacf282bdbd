//! The requests that a replica has forwarded to its leader, until each has its outcome.
//!
//! The leader's answer usually brings it. If that is lost, the replica's own log tells what became of a
//! [identified](crate::request::origin) write:
//!
//! | the replica applies | the write |
//! |---|---|
//! | an entry that names it | is answered from there (`claiming.rs`) |
//! | an entry of a later term | has no entry, and is sent again |
//! | the log up to a *fence*, which the same leader has named since | likewise |
//!
//! A [guest](super::guest) learns the same by an inquiry at the leader.
//!
//! One connection's requests take effect in the order sent. So nothing more is forwarded while one is in doubt or has come back,
//! and a request is not sent again once a later one of its connection has taken effect. The writes of a
//! program's handles count as those of one connection.

use std::collections::{HashMap, VecDeque};

use raft::{EntryId, Index, NodeId, Standing, Term, Time};
use runtime::SocketId;

use crate::request::control::Inquiry;
use crate::request::{Kind, Outcome, ReplyTo, Request, RequestHead, Silence};

/// The capacity for bytes that an empty list keeps.
const BYTES_KEPT_MAX: usize = 64 << 10;

/// A leader, and the term in which it may lead the requests. `None`: they are not identified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) node: NodeId,
    pub(crate) term: Option<Term>,
    /// They are sent by a guest, so the replicas keep their replies.
    pub(crate) is_guest: bool,
}

/// Where requests are forwarded to, and the state of this node's replica then.
#[derive(Clone, Copy)]
pub(crate) struct Hop {
    pub(crate) target: Target,
    pub(crate) link: usize,
    pub(crate) unix_ms: u64,
    pub(crate) standing: Standing,
    pub(crate) has_locks: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The leader's answer may still come.
    Awaited,
    /// The same, and its entry is applied here. Only the leader has its reply.
    Applied,
    /// No answer will come, and the write may have an entry.
    InDoubt,
    /// It has taken no effect, and is to be sent again.
    Returned,
    /// It has its outcome, and has or may have taken effect.
    Done,
    /// It has been refused.
    Refused,
}

/// The source of requests that keep their order.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Sender {
    Connection((Option<u16>, SocketId)),
    Program,
}

impl Sender {
    /// A program's reads have none, since the write that has passed such a read is often that of another
    /// thread.
    fn of(head: &RequestHead) -> Option<Sender> {
        match head.reply_to {
            ReplyTo::Handle { .. } => head.kind.may_write().then_some(Sender::Program),
            to => to.connection().map(Sender::Connection),
        }
    }
}

struct Open {
    sequence: u64,
    head: RequestHead,
    state: State,
    /// The group's time when it was forwarded.
    unix_ms: u64,
    /// For a guest: an entry that was committed then.
    after: Index,
    /// Where its bytes begin among all that were ever kept, and their length.
    start: usize,
    bytes: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Fence {
    #[default]
    Missing,
    /// The request of this number asks for it.
    Asked(u64),
    At(Index),
}

/// The forwarded requests of one group, oldest first. They all have one target.
#[derive(Default)]
pub(crate) struct Forwarded {
    list: VecDeque<Open>,
    /// The number of requests in each [`State`].
    counts: [usize; 6],
    bytes: VecDeque<u8>,
    /// The bytes that have left the front.
    dropped_bytes: usize,
    target: Option<Target>,
    fence: Fence,
    /// For a guest: the number of its open inquiry, and the entry up to which the last one has told all outcomes.
    inquiry: Option<u64>,
    inquired: EntryId,
}

impl Forwarded {
    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The number of requests without an outcome.
    #[cfg(feature = "simulation")]
    pub(crate) fn len(&self) -> usize {
        self.list.len() - self.count(State::Done) - self.count(State::Refused)
    }

    fn count(&self, state: State) -> usize {
        self.counts[state as usize]
    }

    /// Asserts what holds between turns, at the node `own`.
    #[cfg(feature = "simulation")]
    pub(super) fn check(&self, group: raft::GroupId, own: NodeId) {
        let (mut counts, mut end) = ([0; 6], self.dropped_bytes);
        for open in &self.list {
            assert!(
                open.head.group == group && !open.head.is_forwarded,
                "only its origin forwards a request"
            );
            assert!(open.state != State::InDoubt || open.head.kind.may_write(), "a read is never in doubt");
            assert_eq!(open.start, end, "the bytes of the requests follow each other");
            counts[open.state as usize] += 1;
            end += open.bytes;
        }
        assert_eq!((counts, end), (self.counts, self.dropped_bytes + self.bytes.len()));
        assert!(
            self.list.iter().is_sorted_by(|one, next| one.sequence < next.sequence),
            "their numbers ascend"
        );
        assert!(
            self.is_empty() || self.target.is_some_and(|target| target.node != own),
            "they are at another node"
        );
        assert!(
            self.count(State::InDoubt) == 0 || self.term().is_some(),
            "only a write with a term can be resolved"
        );
    }

    /// Whether the leader may still answer a request.
    pub(crate) fn awaits_answers(&self) -> bool {
        self.count(State::Awaited) + self.count(State::Applied) > 0
    }

    /// Whether a request is in doubt or has come back.
    pub(crate) fn is_stalled(&self) -> bool {
        self.count(State::InDoubt) + self.count(State::Returned) > 0
    }

    /// Whether a further request may go to `target`.
    pub(crate) fn is_open_to(&self, target: Target) -> bool {
        self.is_empty() || self.target == Some(target) && !self.is_stalled()
    }

    /// The leader that has the requests.
    pub(crate) fn target(&self) -> Option<Target> {
        self.target
    }

    /// [`Routing::awaited`](crate::request::Routing) for a request that gets the number `sequence`.
    pub(crate) fn awaited(&self, sequence: u64) -> u16 {
        self.list
            .front()
            .map_or(0, |oldest| u16::try_from(sequence.wrapping_sub(oldest.sequence)).unwrap_or(u16::MAX))
    }

    /// Keeps a request that has been forwarded.
    pub(crate) fn push(
        &mut self,
        target: Target,
        (sequence, bytes): (u64, &[u8]),
        head: RequestHead,
        (unix_ms, after): (u64, Index),
    ) {
        assert!(self.is_open_to(target), "a route changes only when it is empty");
        (self.target, self.fence, self.inquiry, self.inquired) =
            (Some(target), Fence::Missing, None, EntryId::ZERO);
        let start = self.dropped_bytes + self.bytes.len();
        self.list.push_back(Open {
            sequence,
            head,
            state: State::Awaited,
            unix_ms,
            after,
            start,
            bytes: bytes.len(),
        });
        self.bytes.extend(bytes);
        self.counts[State::Awaited as usize] += 1;
    }

    /// The place of a request in the list.
    #[inline]
    pub(crate) fn find(&self, sequence: u64) -> Option<usize> {
        let first = self.list.front()?.sequence;
        if sequence <= first {
            return (sequence == first).then_some(0);
        }
        self.list.binary_search_by_key(&sequence, |open| open.sequence).ok()
    }

    fn set(&mut self, place: usize, state: State) {
        let before = std::mem::replace(&mut self.list[place].state, state);
        self.counts[before as usize] -= 1;
        self.counts[state as usize] += 1;
    }

    /// Forgets the oldest requests, as far as they have their outcomes. This changes the places.
    pub(crate) fn forget_ended(&mut self) {
        while let Some(open) =
            self.list.front().filter(|open| matches!(open.state, State::Done | State::Refused))
            && !runtime::mutant!("request.return_forgotten")
        {
            self.counts[open.state as usize] -= 1;
            self.dropped_bytes += open.bytes;
            self.bytes.drain(..open.bytes);
            self.list.pop_front();
        }
        if self.is_empty() {
            self.bytes.shrink_to(BYTES_KEPT_MAX);
        }
    }

    /// A copy of a request, and the group's time when it was forwarded.
    pub(crate) fn request(&self, place: usize) -> (Request, u64) {
        let Open { head, unix_ms, start, bytes, .. } = self.list[place];
        let start = start - self.dropped_bytes;
        (Request { head, bytes: self.bytes.range(start..start + bytes).copied().collect() }, unix_ms)
    }

    /// A copy of the request of a number.
    pub(crate) fn copy_of(&self, sequence: u64) -> Option<Request> {
        Some(self.request(self.find(sequence)?).0)
    }

    /// Takes the leader's answer, and returns where it goes if it is the request's outcome.
    pub(crate) fn handle_answer(&mut self, sequence: u64, outcome: Outcome) -> Option<ReplyTo> {
        let place = self.find(sequence)?;
        let Open { state, head, .. } = self.list[place];
        let next = match (state, outcome) {
            (State::Awaited, Outcome::NotLeader) => State::Returned,
            (State::Awaited, Outcome::Unknown) if head.kind != Kind::Read => self.after_loss(head.kind),
            (State::Applied, _) | (State::Awaited, Outcome::Done | Outcome::Unknown) => State::Done,
            (State::Awaited, _) => State::Refused,
            _ => return None,
        };
        self.end_or_stall(place, next)
    }

    /// Notes that no answer will come, and returns the request's asker if the outcome stays unknown.
    pub(crate) fn handle_silence(&mut self, sequence: u64, silence: Silence) -> Option<ReplyTo> {
        let place = self.find(sequence)?;
        let Open { state, head, .. } = self.list[place];
        let next = match (state, silence) {
            (State::Awaited, Silence::Unsent) => State::Returned,
            (State::Awaited, Silence::Lost) => self.after_loss(head.kind),
            (State::Awaited | State::Applied, _) => State::Done,
            _ => return None,
        };
        self.end_or_stall(place, next)
    }

    fn after_loss(&self, kind: Kind) -> State {
        match self.term() {
            _ if !kind.may_write() || runtime::mutant!("request.write_repeated") => State::Returned,
            Some(_) => State::InDoubt,
            None => State::Done,
        }
    }

    fn end_or_stall(&mut self, place: usize, state: State) -> Option<ReplyTo> {
        let to = self.list[place].head.reply_to;
        self.set(place, state);
        self.forget_ended();
        matches!(state, State::Done | State::Refused).then_some(to)
    }

    /// The term of identified requests.
    pub(crate) fn term(&self) -> Option<Term> {
        self.target?.term
    }

    /// Whether `target` is to be asked for a fence: it still leads in the term of the writes that are in doubt.
    pub(crate) fn wants_fence(&self, target: Target) -> bool {
        self.count(State::InDoubt) > 0
            && self.fence == Fence::Missing
            && !self.are_of_guest()
            && self.term().is_some()
            && self.term() == target.term
    }

    /// Whether they were sent as those of a guest, so that this node's own log tells nothing of them.
    #[inline]
    pub(crate) fn are_of_guest(&self) -> bool {
        self.target.is_some_and(|target| target.is_guest)
    }

    /// What a guest is to ask the leader of the term `present`, if anything.
    pub(crate) fn inquiry(&self, present: Term) -> Option<Inquiry> {
        let (term, oldest) = (self.term()?, self.list.front()?);
        let is_open = self.count(State::InDoubt) > 0
            || self.count(State::Awaited) > 0 && self.inquired.term <= term && term < present;
        (is_open && self.are_of_guest() && self.inquiry.is_none()).then_some(Inquiry {
            term,
            oldest: oldest.sequence,
            after: oldest.after,
        })
    }

    pub(crate) fn inquiry_is_sent(&mut self, sequence: u64) {
        self.inquiry = Some(sequence);
    }

    /// The entry up to which a leader has told a guest all outcomes.
    pub(super) fn inquired(&self) -> EntryId {
        self.inquired
    }

    /// Ends the open inquiry if it is the request `sequence`, and returns whether it is.
    #[inline]
    pub(crate) fn end_inquiry(&mut self, sequence: u64) -> bool {
        self.inquiry.take_if(|open| *open == sequence).is_some()
    }

    /// Notes that a leader has told the outcomes up to `applied`. Its `last` entry is the fence, if it leads the requests' term.
    pub(super) fn note_inquired(&mut self, last: EntryId, applied: EntryId) {
        self.inquired = applied;
        if self.fence == Fence::Missing && self.term() == Some(last.term) {
            self.fence = Fence::At(last.index);
        }
    }

    pub(crate) fn fence_is_asked(&mut self, sequence: u64) {
        self.fence = Fence::Asked(sequence);
    }

    /// Takes the result of request `sequence` if that asked for the fence, and returns whether it did.
    pub(crate) fn handle_fence(&mut self, sequence: u64, index: impl FnOnce() -> Option<Index>) -> bool {
        let is_fence = self.fence == Fence::Asked(sequence);
        if is_fence {
            self.fence = index().map_or(Fence::Missing, Fence::At);
        }
        is_fence
    }

    /// Hands out the requests to send again, in their order, once the log up to `applied` leaves none in doubt. Those that a later
    /// request of their connection has overtaken go to `overtaken`.
    pub(crate) fn settle(
        &mut self,
        applied: EntryId,
        mut overtaken: impl FnMut(RequestHead),
    ) -> Vec<Request> {
        let applied = if self.are_of_guest() { self.inquired } else { applied };
        let is_term_over = self.term().is_some_and(|term| term < applied.term);
        let is_fenced = matches!(self.fence, Fence::At(index)
            if index <= applied.index || runtime::mutant!("request.fence_not_awaited"));
        let is_clear = self.count(State::Awaited) == 0 && (self.count(State::InDoubt) == 0 || is_fenced);
        if !is_term_over && !is_clear
            || self.count(State::Applied) > 0
            || runtime::mutant!("request.return_forgotten")
        {
            return Vec::new();
        }
        runtime::mark!("request.fenced", !is_term_over && self.count(State::InDoubt) > 0);
        // For each connection with a later request that has taken effect: whether that may be a write.
        let (mut later, mut again, mut late) = (HashMap::new(), Vec::new(), Vec::new());
        for (place, Open { head, state, .. }) in self.list.iter().enumerate().rev() {
            let connection = Sender::of(head).filter(|_| !runtime::mutant!("request.repeated_late"));
            let is_overtaken = || later.get(&connection?).map(|wrote| *wrote || head.kind.may_write());
            match (state, connection) {
                (State::Done, Some(connection)) => {
                    *later.entry(connection).or_insert(false) |= head.kind.may_write()
                }
                (State::Done | State::Refused, _) => {}
                // Its former leader may still answer it.
                (State::Awaited, _) if is_overtaken() == Some(true) => return Vec::new(),
                _ if is_overtaken() == Some(true) => late.push(*head),
                _ => again.push(place),
            }
        }
        runtime::mark!("request.sent_again", self.count(State::InDoubt) > 0);
        late.into_iter().for_each(&mut overtaken);
        let again = again.into_iter().rev().map(|place| self.request(place).0).collect();
        *self = Forwarded::default();
        again
    }

    /// Ends the stalled requests whose deadline has passed. `ended` gets each, and whether it is in doubt.
    pub(crate) fn expire(&mut self, now: Time, ended: impl FnMut(RequestHead, bool)) {
        self.end_stalled(|open| open.head.deadline <= now, ended);
    }

    /// Stops looking for their entries, because the replica has skipped entries. `unknown` gets the writes that were in doubt.
    pub(crate) fn lose_track(&mut self, mut unknown: impl FnMut(RequestHead)) {
        if let Some(target) =
            self.target.as_mut().filter(|_| !runtime::mutant!("request.traced_over_snapshot"))
        {
            target.term = None;
            self.end_stalled(|open| open.state == State::InDoubt, |head, _| unknown(head));
        }
    }

    /// Ends all requests, because the group is gone. `ended` gets each that has no outcome, and whether it surely has no effect.
    pub(crate) fn give_up(&mut self, mut ended: impl FnMut(Request, bool)) {
        for (place, open) in self.list.iter().enumerate() {
            if !matches!(open.state, State::Done | State::Refused) {
                ended(self.request(place).0, open.state == State::Returned || !open.head.kind.may_write());
            }
        }
        *self = Forwarded::default();
    }

    fn end_stalled(&mut self, is_due: impl Fn(&Open) -> bool, mut ended: impl FnMut(RequestHead, bool)) {
        for place in 0..if self.is_stalled() { self.list.len() } else { 0 } {
            let open = &self.list[place];
            let is_in_doubt = open.state == State::InDoubt;
            if (is_in_doubt || open.state == State::Returned) && is_due(open) {
                ended(open.head, is_in_doubt);
                self.set(place, if is_in_doubt { State::Done } else { State::Refused });
            }
        }
        self.forget_ended();
    }

    /// The heads of all requests, oldest first.
    pub(super) fn heads(&self) -> impl Iterator<Item = &RequestHead> {
        self.list.iter().map(|open| &open.head)
    }

    /// The head of a request that has no outcome yet.
    pub(crate) fn open_head(&self, place: usize) -> Option<RequestHead> {
        let Open { head, state, .. } = self.list[place];
        matches!(state, State::Awaited | State::InDoubt | State::Returned).then_some(head)
    }

    /// Notes that this replica answers a request itself.
    pub(crate) fn claim(&mut self, place: usize) {
        self.set(place, State::Done);
    }

    /// Notes that a request's entry is here without its reply. Returns whether the leader may still send that.
    pub(crate) fn await_reply(&mut self, place: usize) -> bool {
        let may_come = self.list[place].state == State::Awaited;
        self.set(place, if may_come { State::Applied } else { State::Done });
        may_come
    }

    /// The places of the requests that one follows on its connection, newest first, back to the last that has taken effect.
    pub(crate) fn predecessors(&self, place: usize) -> Vec<usize> {
        let Some(connection) = self.list[place].head.reply_to.connection() else { return Vec::new() };
        let earlier = self.list.range(..place).enumerate().rev();
        let own = earlier.filter(|(_, open)| open.head.reply_to.connection() == Some(connection));
        own.take_while(|(_, open)| !matches!(open.state, State::Done | State::Applied))
            .map(|(place, _)| place)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use raft::GroupId;

    use super::*;
    use crate::request::ReplyTo;

    const IDENTIFIED: Target = Target { node: NodeId(2), term: Some(Term(4)), is_guest: false };
    const PLAIN: Target = Target { term: None, ..IDENTIFIED };
    const NONE: [u8; 0] = [];

    /// Requests of these connections, numbered from 0. Each has its number as its only byte, and as its deadline.
    fn forwarded(target: Target, requests: &[(u32, Kind)]) -> Forwarded {
        let mut forwarded = Forwarded::default();
        for (number, &(connection, kind)) in (0_u8..).zip(requests) {
            let reply_to = ReplyTo::part(SocketId::simulated(connection, 1), 0, 0);
            let head = RequestHead::new(GroupId(1), kind, reply_to, Time(number.into()));
            forwarded.push(target, (number.into(), &[number]), head, (0, Index::ZERO));
        }
        forwarded
    }

    /// The requests that are sent again, and those that were overtaken.
    fn settled(forwarded: &mut Forwarded, term: u64, index: u64) -> (Vec<u8>, Vec<u64>) {
        let mut late = Vec::new();
        let again =
            forwarded.settle(EntryId::new(Term(term), Index(index)), |head| late.push(head.deadline.0));
        (again.into_iter().flat_map(|request| request.bytes).collect(), late)
    }

    #[test]
    fn requests_that_come_back_out_of_order_are_sent_again_in_order() {
        let mut forwarded = forwarded(PLAIN, &[(1, Kind::Write); 4]);
        assert!(
            forwarded.handle_answer(0, Outcome::Done).is_some()
                && forwarded.handle_answer(0, Outcome::Done).is_none()
        );
        for sequence in [3, 1, 2] {
            assert_eq!(settled(&mut forwarded, 9, 9).0, NONE);
            assert!(
                forwarded.handle_answer(sequence, Outcome::NotLeader).is_none()
                    && !forwarded.is_open_to(PLAIN)
            );
        }
        assert_eq!(settled(&mut forwarded, 4, 0).0, [1, 2, 3]);
        assert!(forwarded.is_open_to(IDENTIFIED));
    }

    #[test]
    fn a_lost_write_that_is_not_identified_stays_unknown_and_keeps_earlier_reads_of_its_connection_from_being_repeated()
     {
        let requests =
            [(1, Kind::Read), (2, Kind::Read), (1, Kind::Write), (1, Kind::Read), (2, Kind::Write)];
        let mut forwarded = forwarded(PLAIN, &requests);
        let unknown =
            [0, 1, 2, 3].map(|sequence| forwarded.handle_silence(sequence, Silence::Lost).is_some());
        assert_eq!(
            (unknown, forwarded.handle_silence(4, Silence::Unsent).is_some()),
            ([false, false, true, false], false)
        );
        assert_eq!(settled(&mut forwarded, 4, 0), (vec![1, 3, 4], vec![0]));
    }

    #[test]
    fn a_write_in_doubt_is_sent_again_after_a_later_term_or_a_fence() {
        let in_doubt = || {
            let mut forwarded = forwarded(IDENTIFIED, &[(1, Kind::Write), (1, Kind::Read)]);
            assert!(
                forwarded.handle_answer(0, Outcome::Unknown).is_none()
                    && forwarded.handle_silence(1, Silence::Lost).is_none()
            );
            assert_eq!(settled(&mut forwarded, 4, 100).0, NONE);
            forwarded
        };
        assert_eq!(settled(&mut in_doubt(), 5, 100).0, [0, 1]);

        let mut forwarded = in_doubt();
        assert!(
            forwarded.wants_fence(IDENTIFIED)
                && !forwarded.wants_fence(Target { term: Some(Term(5)), ..IDENTIFIED })
        );
        forwarded.fence_is_asked(7);
        assert!(
            forwarded.handle_fence(7, || None) && forwarded.wants_fence(IDENTIFIED),
            "the question was lost"
        );
        forwarded.fence_is_asked(8);
        assert!(
            !forwarded.handle_fence(7, || Some(Index(1))) && forwarded.handle_fence(8, || Some(Index(102)))
        );
        assert_eq!(settled(&mut forwarded, 4, 101).0, NONE);
        assert_eq!(settled(&mut forwarded, 4, 102).0, [0, 1]);
    }

    #[test]
    fn a_later_term_waits_only_for_answers_that_nothing_can_replace() {
        let mut forwarded = forwarded(
            IDENTIFIED,
            &[(1, Kind::Decide), (1, Kind::Write), (2, Kind::Decide), (3, Kind::Write)],
        );
        forwarded.claim(1);
        assert!(forwarded.await_reply(2));
        assert_eq!(settled(&mut forwarded, 5, 9).0, NONE);
        assert!(forwarded.handle_answer(2, Outcome::Done).is_some());
        assert_eq!(settled(&mut forwarded, 5, 9).0, NONE, "the script stands before an applied write");
        assert!(forwarded.handle_answer(0, Outcome::Done).is_some());
        assert_eq!(settled(&mut forwarded, 5, 9), (vec![3], vec![]));
    }

    #[test]
    fn a_write_of_a_handle_is_not_sent_again_behind_a_later_one() {
        let mut forwarded = Forwarded::default();
        for (number, kind) in (0_u8..).zip([Kind::Read, Kind::Write, Kind::Write, Kind::Write]) {
            let to = ReplyTo::Handle { call: number.into() };
            let head = RequestHead::new(GroupId(1), kind, to, Time(number.into()));
            forwarded.push(IDENTIFIED, (number.into(), &[number]), head, (0, Index::ZERO));
        }
        // The leader has refused the first write and appended the second, and has died before it could
        // answer.
        (0..4).for_each(|sequence| assert!(forwarded.handle_silence(sequence, Silence::Lost).is_none()));
        forwarded.claim(2);
        assert_eq!(settled(&mut forwarded, 5, 9), (vec![0, 3], vec![1]));
    }

    #[test]
    fn a_snapshot_leaves_writes_unknown() {
        let mut forwarded = forwarded(IDENTIFIED, &[(1, Kind::Write), (2, Kind::Write)]);
        forwarded.handle_silence(0, Silence::Lost);
        let mut unknown = 0;
        forwarded.lose_track(|_| unknown += 1);
        assert_eq!((unknown, settled(&mut forwarded, 5, 9).0), (1, vec![]));
        assert!(
            forwarded.handle_silence(1, Silence::Lost).is_some()
                && forwarded.is_empty()
                && forwarded.bytes.is_empty()
        );
    }
}

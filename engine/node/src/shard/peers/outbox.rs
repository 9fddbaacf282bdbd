//! The outbox of a link: requests forwarded to the peer, and answers to the peer's requests.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::time::Duration;

use net::frame::TAIL_BYTES_MAX;
use raft::{GroupId, Time};

use super::long_answers::{Arriving, Leaving, PIECE_BYTES};
use crate::base::wire::{Body, Call, CallKind, Reply, older};
use crate::request::{Encode, Kind, Outcome, Owner, RequestHead, Routing, Silence, Unanswered};
use crate::shard::answers::{LONG_ANSWER_BYTES, SPECULATIVE_BYTES_MAX};

/// The most unanswered requests on a link: enough for 64 connections with 128 pipelined requests each.
const CALLS_MAX: usize = 16_384;

/// This many requests may pass one that waits at its leader, as for a lock.
const GAPS_MAX: usize = 1 << 20;

/// The most bytes of requests that wait for a frame. Further requests wait with their group.
const CALL_BYTES_MAX: usize = 4 << 20;

/// Questions to a node have this multiple of both limits. A request that finds no room is held, but a message would be lost.
const QUESTION_ROOM: usize = 16;

/// An answer may come this long after its deadline, to allow for the network and a late turn.
const ANSWER_GRACE: Duration = Duration::from_secs(1);

/// The most bytes of requests in one frame, and of answers. A single one may be larger.
const FRAME_CALL_BYTES_MAX: usize = 512 << 10;

/// An answer up to this size is kept even beyond the limit on waiting answers.
pub(super) const SMALL_REPLY_BYTES: usize = 4 << 10;

/// A frame with this many bytes of answers shows that more may be queued behind it.
const FULL_FRAME_BYTES: usize = FRAME_CALL_BYTES_MAX / 2;

/// Such a frame counts as on its way for this long. The sockets hold megabytes, and a close would discard them.
const DELIVERY_TIME: Duration = Duration::from_millis(500);

/// Commands in a frame's tail are aligned like entries.
const ALIGN: usize = raft::ENTRY_ALIGN;

/// A forwarded request with its answer.
pub(crate) struct Answered<'a> {
    /// Its number on the link.
    pub(crate) sequence: u64,
    pub(crate) owner: Owner,
    pub(crate) outcome: Outcome,
    pub(crate) bytes: Cow<'a, [u8]>,
}

/// The requests and answers that go out on one link.
pub(crate) struct Outbox {
    /// Requests not yet in a frame, oldest first, with their deadlines. Their bytes are in `call_bytes`.
    calls: VecDeque<(Call, Time)>,
    call_bytes: Vec<u8>,
    /// The length of the prefix of `call_bytes` that is in frames already.
    framed_bytes: usize,
    /// The bytes of the questions among the calls that wait for a frame.
    question_bytes: usize,
    /// Answers not yet in a frame, oldest first. Their bytes are in `reply_bytes`.
    replies: VecDeque<Reply>,
    reply_bytes: Vec<u8>,
    /// The length of the prefix of `reply_bytes` that is in frames already.
    framed_reply_bytes: usize,
    leaving: Leaving,
    /// The peer's clients have no room, so answers above [`SPECULATIVE_BYTES_MAX`] wait in `leaving`.
    pub(super) holds_long_answers: bool,
    arriving: Arriving,
    /// The most bytes of answers that wait for frames, and of one that arrives.
    reply_bytes_max: usize,
    /// No answer is overdue before this time, because it may be queued behind others.
    congested_until: Time,
    /// The peer has served a request that was given up, since the last look for overdue ones.
    has_late_answer: bool,
    /// Many bytes of answers may be on their way to the peer until then.
    delivered_at: Time,
    /// The owner and the deadline of each unanswered request, by number from `sent_first` on. Those in `calls` are the last ones.
    sent: VecDeque<Option<(Owner, Time)>>,
    sent_first: u64,
    /// The empty places in `sent`, which stand behind an unanswered request.
    gaps: usize,
}

impl Outbox {
    /// An outbox that numbers its requests from `sent_first`. Outboxes for the same pair of shards must never
    /// share numbers: an answer may arrive on a later connection, even after a restart.
    pub(crate) fn new(sent_first: u64, reply_bytes_max: usize) -> Outbox {
        Outbox {
            calls: VecDeque::new(),
            call_bytes: Vec::new(),
            framed_bytes: 0,
            question_bytes: 0,
            replies: VecDeque::new(),
            reply_bytes: Vec::new(),
            framed_reply_bytes: 0,
            leaving: Leaving::default(),
            holds_long_answers: false,
            arriving: Arriving::default(),
            reply_bytes_max,
            congested_until: Time(0),
            has_late_answer: false,
            delivered_at: Time(0),
            sent: VecDeque::new(),
            sent_first,
            gaps: 0,
        }
    }

    /// The places that count against [`CALLS_MAX`].
    fn places(&self) -> usize {
        self.sent.len() - self.gaps.min(GAPS_MAX)
    }

    /// The number that the next request gets.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.sent_first + self.sent.len() as u64
    }

    /// Queues a request. Returns its number and its bytes. `None`: the outbox is full.
    #[inline]
    pub(crate) fn forward(
        &mut self,
        head: RequestHead,
        routing: Routing,
        body: &dyn Encode,
    ) -> Option<(u64, &[u8])> {
        self.call(head.call_kind(), head, routing, body)
    }

    /// The same for a call of any kind.
    pub(crate) fn call(
        &mut self,
        kind: CallKind,
        head: RequestHead,
        routing: Routing,
        body: &dyn Encode,
    ) -> Option<(u64, &[u8])> {
        let bytes = body.encoded_bytes();
        let (waiting, room) = match head.kind {
            Kind::Node => (self.question_bytes, QUESTION_ROOM),
            _ => (self.waiting_request_bytes(), 1),
        };
        let full = self.places() >= room * CALLS_MAX || waiting + bytes > room * CALL_BYTES_MAX;
        if full && !self.sent.is_empty() {
            return None;
        }
        let call_bytes = u32::try_from(bytes).ok()?;
        self.question_bytes += if head.kind == Kind::Node { bytes } else { 0 };
        let number = self.next_sequence();
        let call = Call {
            group: head.group,
            routing,
            sequence: number,
            kind,
            time_left_us: 0,
            bytes: call_bytes,
            version: head.version.0,
        };
        let start = self.call_bytes.len();
        self.call_bytes.resize(start + bytes, 0);
        let place = &mut self.call_bytes[start..];
        body.encode(place);
        self.calls.push_back((call, head.deadline));
        let owner =
            if head.kind == Kind::Node { Owner::Asker(head.reply_to) } else { Owner::Router(head.group) };
        self.sent.push_back(Some((owner, head.deadline)));
        Some((number, place))
    }

    /// Queues the answer to a request of the peer. `takes_pieces`: the peer knows long answers.
    ///
    /// The groups pause long before the outbox is full, unless the peer is silent. An answer without room
    /// becomes [`Outcome::Unknown`], so that such a peer cannot use up the memory.
    pub(crate) fn reply(
        &mut self,
        sequence: u64,
        outcome: Outcome,
        bytes: Cow<'_, [u8]>,
        takes_pieces: bool,
    ) {
        let has_room = self.waiting_reply_bytes() + bytes.len() <= self.reply_bytes_max;
        if bytes.len() >= LONG_ANSWER_BYTES && has_room && takes_pieces {
            return self.leaving.push(sequence, outcome, bytes.into_owned());
        }
        let fits = bytes.len() <= SMALL_REPLY_BYTES || has_room && bytes.len() <= TAIL_BYTES_MAX;
        let (outcome, bytes) = if fits { (outcome, &*bytes) } else { (Outcome::Unknown, &[][..]) };
        let len = u32::try_from(bytes.len()).expect("checked above");
        self.replies.push_back(Reply { sequence, outcome: Some(outcome.to_wire()), bytes: len });
        self.reply_bytes.extend_from_slice(bytes);
    }

    pub(super) fn waiting_reply_bytes(&self) -> usize {
        self.reply_bytes.len() - self.framed_reply_bytes + self.leaving.bytes()
    }

    /// Whether the next request or answer is too large to share a frame with `other_bytes`.
    pub(crate) fn wants_frame_without(&self, other_bytes: usize) -> bool {
        let call = self.calls.front().map_or(0, |(call, _)| call.bytes);
        let reply = self.replies.front().map_or(0, |reply| reply.bytes);
        other_bytes + call.max(reply) as usize + ALIGN + older::QUESTION_GROWTH > TAIL_BYTES_MAX
    }

    /// Moves requests and answers into a frame that holds `other_bytes` already, as many as fit.
    /// Their heads go into `body`, their bytes into `tail`.
    pub(crate) fn fill(&mut self, body: &mut Body, tail: &mut Vec<u8>, other_bytes: usize, now: Time) {
        let other_bytes = self.fill_calls(body, tail, other_bytes, now);
        let start = tail.len();
        self.fill_replies(body, tail, other_bytes);
        let pieces_end = tail.len() + PIECE_BYTES;
        while self.has_pieces()
            && tail.len() < pieces_end
            && other_bytes + tail.len() + PIECE_BYTES + ALIGN <= TAIL_BYTES_MAX
        {
            body.replies.extend(self.leaving.next_piece(tail));
        }
        if tail.len() - start >= FULL_FRAME_BYTES {
            self.delivered_at = now + DELIVERY_TIME;
        }
    }

    /// Returns `other_bytes` with the room that the questions need in an older frame.
    fn fill_calls(
        &mut self,
        body: &mut Body,
        tail: &mut Vec<u8>,
        mut other_bytes: usize,
        now: Time,
    ) -> usize {
        let mut bytes = 0;
        while let Some((call, deadline)) = self.calls.front() {
            let call_bytes = call.bytes as usize;
            let full = bytes > 0 && bytes + call_bytes > FRAME_CALL_BYTES_MAX;
            if full || other_bytes + tail.len() + call_bytes + ALIGN + older::QUESTION_GROWTH > TAIL_BYTES_MAX
            {
                break;
            }
            bytes += call_bytes;
            let left = deadline.saturating_sub(now).as_micros();
            let call = Call { time_left_us: u32::try_from(left).unwrap_or(u32::MAX), ..*call };
            body.calls.push(call);
            tail.extend_from_slice(&self.call_bytes[self.framed_bytes..self.framed_bytes + call_bytes]);
            self.framed_bytes += call_bytes;
            if let CallKind::Question(_) = call.kind {
                self.question_bytes -= call_bytes;
                other_bytes += older::QUESTION_GROWTH;
            }
            tail.resize(tail.len().next_multiple_of(ALIGN), 0);
            self.calls.pop_front();
        }
        if self.calls.is_empty() {
            self.call_bytes.clear();
            self.framed_bytes = 0;
        } else if self.framed_bytes > CALL_BYTES_MAX {
            // Under constant load the queue never empties. Framed bytes are dropped once for many frames.
            self.call_bytes.drain(..self.framed_bytes);
            self.framed_bytes = 0;
        }
        other_bytes
    }

    fn waiting_request_bytes(&self) -> usize {
        self.call_bytes.len() - self.framed_bytes - self.question_bytes
    }

    fn fill_replies(&mut self, body: &mut Body, tail: &mut Vec<u8>, other_bytes: usize) {
        let mut bytes = 0;
        while let Some(reply) = self.replies.front() {
            let reply_bytes = reply.bytes as usize;
            if self.holds_long_answers && reply_bytes > SPECULATIVE_BYTES_MAX {
                self.set_next_reply_aside();
                continue;
            }
            let full = bytes > 0 && bytes + reply_bytes > FRAME_CALL_BYTES_MAX;
            if full || other_bytes + tail.len() + reply_bytes > TAIL_BYTES_MAX {
                break;
            }
            bytes += reply_bytes;
            let start = self.framed_reply_bytes;
            self.framed_reply_bytes += reply_bytes;
            tail.extend_from_slice(&self.reply_bytes[start..self.framed_reply_bytes]);
            body.replies.extend(self.replies.pop_front());
        }
        if self.replies.is_empty() {
            self.reply_bytes.clear();
            self.reply_bytes.shrink_to(CALL_BYTES_MAX); // a burst must not pin its memory
            self.framed_reply_bytes = 0;
        } else if self.framed_reply_bytes > CALL_BYTES_MAX.max(self.reply_bytes.len() / 2) {
            self.reply_bytes.drain(..self.framed_reply_bytes);
            self.framed_reply_bytes = 0;
        }
    }

    /// Moves the next answer behind the long ones, so that the short ones pass it.
    #[cold]
    fn set_next_reply_aside(&mut self) {
        let Reply { sequence, outcome, bytes } = self.replies.pop_front().expect("an answer waits");
        let answer = self.reply_bytes[self.framed_reply_bytes..][..bytes as usize].to_vec();
        self.framed_reply_bytes += answer.len();
        self.leaving.push(sequence, Outcome::from_wire(outcome.expect("it is no piece")), answer);
    }

    /// The queues' sizes and limits.
    #[cfg(feature = "simulation")]
    pub(crate) fn bounds(&self) -> [crate::shard::inspection::Bound; 3] {
        use crate::shard::inspection::Bound;
        let calls = self.waiting_request_bytes();
        let replies = self.waiting_reply_bytes();
        // A single request may exceed the limit, and small answers are always kept.
        let call_max = CALL_BYTES_MAX.max(raft::COMMAND_BYTES_MAX);
        let reply_max = self.reply_bytes_max + CALLS_MAX * SMALL_REPLY_BYTES;
        [
            Bound::new("requests forwarded, of a link", self.places(), CALLS_MAX),
            Bound::new("bytes of requests for a link", calls, call_max),
            Bound::new("bytes of answers for a link", replies, reply_max),
        ]
    }

    /// The number of unanswered requests.
    /// Requests to the node itself are left out: idle nodes compare clocks too.
    #[cfg(feature = "simulation")]
    pub(crate) fn unanswered(&self) -> usize {
        let not_forgotten = self.sent.iter().take_while(|sent| sent.is_none()).count();
        not_forgotten
            + self.sent.iter().flatten().filter(|(owner, _)| matches!(owner, Owner::Router(_))).count()
    }

    /// Whether an answer waits for a frame, or may not have reached the peer yet.
    pub(crate) fn owes_answers(&self, now: Time) -> bool {
        !self.replies.is_empty() || self.leaving.bytes() > 0 || now < self.delivered_at
    }

    /// Whether a piece of a long answer may leave.
    fn has_pieces(&self) -> bool {
        self.leaving.bytes() > 0 && !self.holds_long_answers
    }

    /// Whether a request or an answer may go into a frame.
    pub(crate) fn is_pending(&self) -> bool {
        !self.calls.is_empty() || !self.replies.is_empty() || self.has_pieces()
    }

    /// Notes that a frame with `bytes` of answers has come. A full one keeps the other answers from being overdue.
    pub(crate) fn note_answers(&mut self, now: Time, bytes: usize) {
        if bytes >= FULL_FRAME_BYTES {
            self.congested_until = self.congested_until.max(now + ANSWER_GRACE);
        }
    }

    /// Takes an answer, or without `outcome` a piece of one. A whole answer takes out its request.
    pub(crate) fn handle_answer<'a>(
        &mut self,
        sequence: u64,
        outcome: Option<Outcome>,
        bytes: &'a [u8],
    ) -> Option<Answered<'a>> {
        let Some(outcome) = outcome else {
            self.arriving.add(
                sequence,
                bytes,
                self.reply_bytes_max.min(crate::options::budget::REPLY_BYTES_MAX * 2),
            );
            return None;
        };
        let whole = self.arriving.finish(sequence, bytes);
        let (outcome, bytes) = whole.map_or((Outcome::Unknown, Cow::default()), |bytes| (outcome, bytes));
        let owner = self.answered(sequence);
        self.has_late_answer |= owner.is_none() && outcome == Outcome::Done;
        Some(Answered { sequence, owner: owner?, outcome, bytes })
    }

    /// Takes out the request that an answer belongs to. `None`: it was not sent, or has ended already.
    fn answered(&mut self, sequence: u64) -> Option<Owner> {
        let place = usize::try_from(sequence.checked_sub(self.sent_first)?).ok()?;
        let framed = self.sent.len() - self.calls.len();
        let (owner, _) = self.sent.get_mut(place).filter(|_| place < framed)?.take()?;
        self.gaps += 1;
        self.forget_answered();
        Some(owner)
    }

    fn forget_answered(&mut self) {
        while self.sent.front().is_some_and(Option::is_none) && !runtime::mutant!("request.keeps_its_place") {
            self.sent.pop_front();
            self.sent_first += 1;
            self.gaps -= 1;
        }
    }

    /// Takes out the oldest requests whose answers are overdue. Those of a group have until its `earliest_timeout` at least.
    /// A leader answers by the deadline, so one that is silent well past it has lost the request.
    pub(crate) fn overdue(
        &mut self,
        now: Time,
        earliest_timeout: impl Fn(GroupId) -> Time,
    ) -> Vec<Unanswered> {
        // The open requests wait behind such late ones. If they were given up too, the peer would never serve any in time.
        if std::mem::take(&mut self.has_late_answer) {
            self.congested_until = now + 2 * ANSWER_GRACE;
        }
        let framed = self.sent.len() - self.calls.len();
        let mut overdue = Vec::new();
        for (sequence, place) in (self.sent_first..).zip(self.sent.range_mut(..framed)) {
            let Some((owner, deadline)) = *place else { continue };
            let group = if let Owner::Router(group) = owner { group } else { GroupId(0) };
            if now < (deadline.max(earliest_timeout(group)) + ANSWER_GRACE).max(self.congested_until) {
                break;
            }
            *place = None;
            self.gaps += 1;
            overdue.push(Unanswered { sequence, owner, silence: Silence::Overdue });
        }
        self.forget_answered();
        overdue
    }

    /// Drops the queued answers of a link that is down, and [gives up](Outbox::give_up) its requests.
    pub(crate) fn lost(&mut self) -> Vec<Unanswered> {
        self.replies.clear();
        (self.reply_bytes, self.framed_reply_bytes) = (Vec::new(), 0);
        (self.leaving, self.arriving) = Default::default();
        self.holds_long_answers = false;
        self.give_up()
    }

    /// Takes out all unanswered requests, oldest first. Later answers to them are ignored.
    pub(crate) fn give_up(&mut self) -> Vec<Unanswered> {
        let (first, next) = (self.sent_first, self.next_sequence());
        let unsent_from = next - self.calls.len() as u64;
        self.calls.clear();
        self.call_bytes.clear();
        (self.sent_first, self.framed_bytes, self.question_bytes, self.gaps) = (next, 0, 0, 0);
        let unanswered = |(sequence, sent): (u64, Option<(Owner, Time)>)| {
            let silence = if sequence < unsent_from { Silence::Lost } else { Silence::Unsent };
            Some(Unanswered { sequence, owner: sent?.0, silence })
        };
        (first..).zip(self.sent.drain(..)).filter_map(unanswered).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::ReplyTo;

    fn head(call: u64, kind: Kind) -> RequestHead {
        let reply_to = ReplyTo::Handle { call };
        RequestHead::new(GroupId(1), kind, reply_to, Time(2_000_000))
    }

    #[test]
    fn an_answer_to_a_request_that_was_not_sent_is_ignored() {
        let mut outbox = Outbox::new(0, 64 << 20);
        assert!(outbox.forward(head(1, Kind::Write), Routing::default(), &b"w1".to_vec()).is_some());
        assert!(outbox.answered(0).is_none());
        assert!(outbox.overdue(Time(9_000_000), |_| Time(0)).is_empty());
        assert!(
            matches!(outbox.give_up()[..], [Unanswered { silence: Silence::Unsent, .. }]),
            "it was surely not applied"
        );
    }

    #[test]
    fn a_lost_link_tells_its_sent_requests_from_its_unsent_ones() {
        let mut outbox = Outbox::new(0, 64 << 20);
        assert!(outbox.forward(head(1, Kind::Write), Routing::default(), &b"w1".to_vec()).is_some());
        assert!(outbox.forward(head(2, Kind::Read), Routing::default(), &b"r2".to_vec()).is_some());
        assert!(outbox.forward(head(3, Kind::Write), Routing::default(), &b"w3".to_vec()).is_some());
        let (mut body, mut tail) = (Body::default(), Vec::new());
        outbox.fill(&mut body, &mut tail, 0, Time(500_000));
        assert_eq!(body.calls.len(), 3);
        assert_eq!(body.calls[0].time_left_us, 1_500_000);
        assert_eq!(tail.len(), 48, "each command starts on 16 bytes");
        assert!(outbox.forward(head(4, Kind::Write), Routing::default(), &b"w4".to_vec()).is_some());
        assert_eq!(outbox.answered(0), Some(Owner::Router(GroupId(1))));
        assert!(outbox.answered(0).is_none(), "an answer comes once");
        let seen: Vec<_> = outbox.lost().iter().map(|lost| (lost.sequence, lost.silence)).collect();
        assert_eq!(seen, [(1, Silence::Lost), (2, Silence::Lost), (3, Silence::Unsent)]);
        assert!(outbox.overdue(Time(9_000_000), |_| Time(0)).is_empty(), "nothing is waited for");
        assert!(outbox.forward(head(5, Kind::Write), Routing::default(), &b"w5".to_vec()).is_some());
        assert!(outbox.overdue(Time(9_000_000), |_| Time(0)).is_empty(), "not even sent");
        assert!(outbox.answered(3).is_none(), "sequences never repeat");
        outbox.fill(&mut body, &mut tail, 0, Time(600_000));
        assert!(
            outbox.overdue(Time(2_500_000), |_| Time(0)).is_empty(),
            "its deadline has passed, the grace has not"
        );
        assert_eq!(outbox.answered(4), Some(Owner::Router(GroupId(1))));
        assert!(outbox.forward(head(6, Kind::Write), Routing::default(), &b"w6".to_vec()).is_some());
        outbox.fill(&mut body, &mut tail, 0, Time(600_000));
        assert!(outbox.overdue(Time(3_000_000), |_| Time(2_000_001)).is_empty(), "its group makes progress");
        assert_eq!(outbox.overdue(Time(3_000_000), |_| Time(0)).len(), 1);
        assert!(outbox.answered(5).is_none(), "too late");
    }

    #[test]
    fn requests_wait_while_the_peer_serves_those_that_were_given_up() {
        let mut outbox = Outbox::new(0, 64 << 20);
        let overdue =
            |outbox: &mut Outbox, seconds: u64| outbox.overdue(Time(seconds * 1_000_000), |_| Time(0)).len();
        for call in 0..2 {
            assert!(outbox.forward(head(call, Kind::Read), Routing::default(), &b"r".to_vec()).is_some());
            outbox.fill(&mut Body::default(), &mut Vec::new(), 0, Time(0));
            assert_eq!(overdue(&mut outbox, 3), usize::from(call == 0));
            assert!(call > 0 || outbox.handle_answer(0, Some(Outcome::Done), b"late").is_none());
        }
        assert_eq!([4, 5].map(|seconds| overdue(&mut outbox, seconds)), [0, 1]);
    }

    #[test]
    fn giving_up_drops_requests_and_keeps_answers() {
        let mut outbox = Outbox::new(0, 64 << 20);
        assert!(outbox.forward(head(1, Kind::Write), Routing::default(), &b"w1".to_vec()).is_some());
        let (mut body, mut tail) = (Body::default(), Vec::new());
        outbox.fill(&mut body, &mut tail, 0, Time(0));
        outbox.reply(7, Outcome::Done, Cow::Borrowed(b"+OK"), false);
        assert_eq!(outbox.give_up().len(), 1);
        assert!(outbox.answered(0).is_none(), "too late");
        assert_eq!(frames(&mut outbox, 0), [3]);
    }

    /// Fills frames until the outbox is empty. Returns their sizes.
    fn frames(outbox: &mut Outbox, other_bytes: usize) -> Vec<usize> {
        let mut sizes = Vec::new();
        while outbox.is_pending() {
            let (mut body, mut tail) = (Body::default(), Vec::new());
            outbox.fill(&mut body, &mut tail, other_bytes, Time(0));
            assert!(!tail.is_empty() && other_bytes + tail.len() <= TAIL_BYTES_MAX, "{} bytes", tail.len());
            sizes.push(tail.len());
        }
        sizes
    }

    #[test]
    fn answers_fill_as_many_frames_as_they_need() {
        let mut outbox = Outbox::new(0, 64 << 20);
        (0..8).for_each(|sequence| outbox.reply(sequence, Outcome::Done, vec![0; 200 << 10].into(), false));
        outbox.reply(8, Outcome::Done, vec![0; 16 << 20].into(), false);
        assert_eq!(frames(&mut outbox, 0), [400 << 10, 400 << 10, 400 << 10, 400 << 10, 16 << 20]);
        assert_eq!((outbox.reply_bytes.len(), outbox.framed_reply_bytes), (0, 0));
    }

    #[test]
    fn large_requests_and_answers_get_their_own_frames() {
        let mut outbox = Outbox::new(0, 64 << 20);
        assert!(outbox.forward(head(1, Kind::Write), Routing::default(), &vec![0; 20 << 20]).is_some());
        outbox.reply(1, Outcome::Done, vec![0; 20 << 20].into(), false);
        assert!(!outbox.wants_frame_without(1 << 20));
        assert!(outbox.wants_frame_without(20 << 20));
        assert_eq!(frames(&mut outbox, 1 << 20), [20 << 20, 20 << 20]);
    }

    #[test]
    fn short_answers_pass_a_long_one_which_is_not_overdue_while_it_comes() {
        let (mut leader, mut follower) = (Outbox::new(0, 64 << 20), Outbox::new(0, 64 << 20));
        assert!((0..2).all(|call| {
            follower.forward(head(call, Kind::Write), Routing::default(), &b"w".to_vec()).is_some()
        }));
        frames(&mut follower, 0);
        let long: Vec<u8> = (0..=250).cycle().take(80 * PIECE_BYTES).collect();
        leader.reply(0, Outcome::Done, Cow::Borrowed(&long), true);
        leader.reply(1, Outcome::Done, Cow::Borrowed(b"+OK"), true);
        let (mut now, mut answers) = (Time(0), Vec::new());
        while leader.is_pending() {
            now = now + ANSWER_GRACE / 2;
            assert!(follower.overdue(now, |_| Time(0)).is_empty());
            let (mut body, mut tail) = (Body::default(), Vec::new());
            leader.fill(&mut body, &mut tail, 0, now);
            assert!(tail.len() < 1 << 20);
            follower.note_answers(now, tail.len());
            for (sequence, outcome, range) in
                super::super::open_frame(&aligned(&body), &tail).unwrap().replies()
            {
                let answered = follower.handle_answer(sequence, outcome, &tail[range]);
                answers.extend(answered.map(|answered| (answered.sequence, answered.bytes.into_owned())));
            }
        }
        assert!(answers == [(1, b"+OK".to_vec()), (0, long)]);
        assert!(leader.owes_answers(now) && !leader.owes_answers(now + DELIVERY_TIME), "a stop waits for it");
    }

    #[test]
    fn only_short_answers_leave_while_the_peer_has_no_room() {
        let mut outbox = Outbox::new(0, 64 << 20);
        for (sequence, bytes) in (0..).zip([100 << 10, 2 * PIECE_BYTES, 3, 200 << 10]) {
            outbox.reply(sequence, Outcome::Done, vec![0; bytes].into(), true);
        }
        outbox.holds_long_answers = true;
        assert_eq!(frames(&mut outbox, 0), [3]);
        assert!(outbox.owes_answers(Time::NEVER), "a stop waits for the held ones");
        outbox.holds_long_answers = false;
        assert_eq!(frames(&mut outbox, 0), [PIECE_BYTES + 4, PIECE_BYTES, 300 << 10]);
    }

    fn aligned(body: &Body) -> rkyv::util::AlignedVec {
        rkyv::to_bytes::<rkyv::rancor::Error>(body).unwrap()
    }

    #[test]
    fn large_answers_beyond_the_limit_become_unknown() {
        let mut outbox = Outbox::new(0, 64 << 20);
        let large = vec![0; 1 << 20];
        (0..100).for_each(|sequence| outbox.reply(sequence, Outcome::Done, Cow::Borrowed(&large), false));
        outbox.reply(100, Outcome::Done, Cow::Borrowed(b"+OK"), false);
        outbox.reply(101, Outcome::Done, vec![0; TAIL_BYTES_MAX + 1].into(), false);
        let outcomes: Vec<u8> = outbox.replies.iter().filter_map(|reply| reply.outcome).collect();
        let expected = |place| if place < 64 || place == 100 { Outcome::Done } else { Outcome::Unknown };
        assert_eq!(outcomes, (0..102).map(|place| expected(place) as u8).collect::<Vec<_>>());
        assert_eq!(outbox.reply_bytes.len(), (64 << 20) + 3);
    }
}

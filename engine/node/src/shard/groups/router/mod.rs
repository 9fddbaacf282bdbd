//! The router of a group: it takes this node's requests to the leader, and outlives the node's replica. Without a leader it holds
//! them until one is known or their deadline passes.
//!
//! One connection's requests for one group take effect in the order sent. So nothing of it overtakes a held request, and the target
//! changes only after every request to the old one has its outcome.

mod as_guest;
mod barriers;
mod forwarded;
mod forwarding;
mod guest;
mod kills;
mod writers;

use std::collections::VecDeque;
use std::time::Duration;

use raft::{EntryId, NodeId, Time};

use crate::request::{Offer, Outcome, ReplyTo, Request, RequestHead, Retry};
use crate::shard::answers::Answers;
use crate::shard::turn::Turn;
use barriers::Barriers;
use forwarded::Forwarded;
pub(crate) use forwarded::{Hop, Target};
use guest::Guest;
use writers::Writers;

/// A leader that holds this many requests sends those of other nodes back, to be retried. Requests of its own
/// clients and library calls are bounded on arrival, and never refused here.
pub(crate) const HELD_REQUESTS_MAX: usize = 16_384;

/// The same limit in bytes.
pub(crate) const HELD_BYTES_MAX: usize = 16 << 20;

/// Held requests are offered again in portions. A portion ends at this many requests or bytes.
const PORTION_REQUESTS: usize = 1024;
const PORTION_BYTES: usize = 1 << 20;

/// The pause before a retry at a leader that sent a request back for lack of room.
const BACKOFF: Duration = Duration::from_millis(20);

/// One group's router.
#[derive(Default)]
pub(crate) struct Router {
    held: VecDeque<Request>,
    held_bytes: usize,
    /// An independent read has been held since those were last put first.
    has_new_reads: bool,
    cause: Cause,
    forwarded: Forwarded,
    gate: Gate,
    /// The replica has answered forwarded requests in this turn.
    has_claimed: bool,
    barriers: Barriers,
    /// The node that has last asked for a retry, and the end of the pause for it.
    backoff: Option<(NodeId, Time)>,
    guest: Option<Box<Guest>>,
    writers: Writers,
    kills: Vec<Kill>,
    /// No request times out before the first, because the group does long work; nor before the second, because it makes progress.
    works_until: Time,
    flows_until: Time,
}

/// Why requests are held, and so what they are told at their deadline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Cause {
    #[default]
    NoLeader,
    NoRoom,
    /// Writers are slowed, because the store or the removal of keys is behind.
    Slowed,
}

/// Whether the end of this node's own leadership keeps requests waiting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Gate {
    #[default]
    Open,
    /// Writes of that leadership are in doubt. They may have to be retried before the held requests.
    AwaitsOwnWrites,
}

/// A request whose script a leader has killed.
struct Kill {
    /// The leader that had the request. `None`: it was this node, which has been deposed.
    leader: Option<Target>,
    to: ReplyTo,
    /// The answer that the request gets in place of a retry.
    answer: Vec<u8>,
}

impl Router {
    /// Whether a request may go to `target`, which may be this node. It may not while an older one may have to be sent again.
    pub(crate) fn is_open_to(&self, target: Target) -> bool {
        self.gate == Gate::Open && self.forwarded.is_open_to(target)
    }

    pub(crate) fn gate(&self) -> Gate {
        self.gate
    }

    pub(crate) fn set_gate(&mut self, gate: Gate) {
        self.gate = gate;
    }

    pub(crate) fn cause(&self) -> Cause {
        self.cause
    }

    pub(crate) fn set_cause(&mut self, cause: Cause) {
        self.cause = cause;
    }

    /// The requests that are at another node.
    pub(crate) fn forwarded(&self) -> &Forwarded {
        &self.forwarded
    }

    /// What it knows of its group while the node is a guest there.
    pub(crate) fn guest(&self) -> Option<&Guest> {
        self.guest.as_deref()
    }

    pub(crate) fn has_barriers(&self) -> bool {
        !self.barriers.is_empty()
    }

    /// Whether a request goes no further than [`Router::bar`].
    pub(crate) fn is_barred(&self, to: ReplyTo) -> bool {
        self.barriers.stop(to)
    }

    /// Has a connection retry a request and its later ones as a transaction, or lets it resume.
    pub(crate) fn bar(&mut self, request: Offer<'_>, answers: &mut Answers) {
        self.barriers.answer(request, answers);
    }

    pub(crate) fn writers(&mut self) -> &mut Writers {
        &mut self.writers
    }

    /// The forwarded requests, for a replica that answers some of them itself.
    pub(crate) fn claims(&mut self) -> &mut Forwarded {
        self.has_claimed = true;
        &mut self.forwarded
    }

    /// Notes that the group does long work at `now`. Its requests get a whole deadline from then on.
    pub(crate) fn note_work(&mut self, now: Time, turn: &Turn) {
        if !runtime::mutant!("task.counts_against_deadline") {
            self.works_until = Time(now.0.saturating_add(turn.settings.deadline_us));
        }
    }

    /// Whether the group has lately done long work.
    pub(crate) fn has_seen_work(&self, now: Time) -> bool {
        now < self.works_until
    }

    /// Notes that the group serves requests. The deadline of a request does not run while it waits behind those.
    pub(crate) fn note_progress(&mut self, turn: &Turn) {
        if !runtime::mutant!("queue.counts_against_deadline") {
            self.flows_until = Time(turn.now.0.saturating_add(turn.settings.deadline_us));
        }
    }

    /// No request times out before this, whatever its deadline.
    pub(crate) fn earliest_timeout(&self) -> Time {
        self.works_until.max(self.flows_until)
    }

    /// Whether the replica has answered forwarded requests since the last call, so that those behind them may go on.
    pub(crate) fn take_claimed(&mut self) -> bool {
        std::mem::take(&mut self.has_claimed)
    }

    /// Holds the forwarded requests again once the log up to `applied` leaves none in doubt. Returns whether none is left.
    pub(crate) fn settle(&mut self, applied: EntryId, answers: &mut Answers) -> bool {
        let again = self.forwarded.settle(applied, |head| answers.fail(head.reply_to, Outcome::Refused));
        self.hold_in_front(again);
        self.forwarded.is_empty()
    }

    /// Gives up the forwarded writes whose outcome only the entries could tell that the replica skips.
    pub(crate) fn lose_track(&mut self, answers: &mut Answers) {
        if !self.forwarded.are_of_guest() {
            self.forwarded.lose_track(|head| answers.fail(head.reply_to, Outcome::Unknown));
        }
    }

    /// Ends all requests, because the group is gone.
    pub(crate) fn close(&mut self, answers: &mut Answers) {
        self.take_held().iter().for_each(|request| answers.retry(request.offer(), Retry::Outdated));
        self.forwarded.give_up(|request, is_unapplied| match is_unapplied {
            true => answers.retry(request.offer(), Retry::Outdated),
            false => answers.fail(request.head.reply_to, Outcome::Unknown),
        });
        self.guest = None;
    }

    /// Asserts what holds between turns.
    #[cfg(feature = "simulation")]
    pub(crate) fn check(&self, group: raft::GroupId, own: NodeId) {
        assert_eq!(self.held_bytes, self.held.iter().map(|request| request.bytes.len()).sum::<usize>());
        assert!(
            self.held.iter().all(|request| request.head.group == group),
            "it holds only its group's requests"
        );
        self.forwarded.check(group, own);
    }

    /// Notes that `node` has asked for a retry. If it still leads, the retry waits for [`BACKOFF`].
    fn back_off(&mut self, node: NodeId, now: Time) {
        self.backoff = Some((node, now + BACKOFF));
    }

    /// Whether `leader` has sent a request back, and served none since.
    pub(crate) fn is_turned_away_by(&self, leader: NodeId) -> bool {
        self.backoff.is_some_and(|(node, _)| node == leader)
    }

    /// Whether retries at `leader` must still wait.
    pub(crate) fn is_backing_off(&self, leader: NodeId, now: Time) -> bool {
        self.backoff.is_some_and(|(node, until)| node == leader && now < until)
    }

    /// Holds a request until a leader takes it.
    pub(crate) fn hold(&mut self, request: Request) {
        self.has_new_reads |= request.head.reply_to.is_independent();
        self.held_bytes += request.bytes.len();
        self.held.push_back(request);
    }

    /// Whether requests of other nodes are to be sent back.
    pub(crate) fn is_full(&self) -> bool {
        self.held.len() >= HELD_REQUESTS_MAX || self.held_bytes >= HELD_BYTES_MAX
    }

    /// Holds requests that are older than all held ones, in their order.
    pub(crate) fn hold_in_front(&mut self, requests: Vec<Request>) {
        for request in requests.into_iter().rev() {
            self.has_new_reads |= request.head.reply_to.is_independent();
            self.held_bytes += request.bytes.len();
            self.held.push_front(request);
        }
    }

    /// Lets the independent reads that `can_go` overtake the held requests of other connections, and returns whether any do.
    pub(crate) fn put_reads_first(&mut self, can_go: impl Fn(&Request) -> bool) -> bool {
        if !std::mem::take(&mut self.has_new_reads) || runtime::mutant!("read.waits_for_slowed_writes") {
            return false;
        }
        // A write may still be held when its client has been told of a timeout.
        let (mut writers, mut last) = (std::collections::BTreeSet::new(), None);
        self.put_first(usize::MAX, |request @ Request { head, .. }| {
            let name = head.reply_to.connection_name();
            let goes = head.reply_to.is_independent() && !writers.contains(&name) && can_go(request);
            if !goes && last.replace(name) != Some(name) {
                writers.insert(name);
            }
            goes
        })
    }

    /// Moves those of the first `count` held requests to the front that `goes` picks in order, and returns whether it has picked any.
    pub(crate) fn put_first(&mut self, count: usize, goes: impl FnMut(&Request) -> bool) -> bool {
        let (first, others): (Vec<_>, _) = self.held.drain(..count.min(self.held.len())).partition(goes);
        let has_any = !first.is_empty();
        first.into_iter().chain(others).rev().for_each(|request| self.held.push_front(request));
        has_any
    }

    pub(crate) fn first_held(&self) -> Option<crate::request::Offer<'_>> {
        self.held.front().map(Request::offer)
    }

    /// Takes out all held requests, in order.
    pub(crate) fn take_held(&mut self) -> VecDeque<Request> {
        self.held_bytes = 0;
        std::mem::take(&mut self.held)
    }

    /// Takes out all held requests: the oldest portion and the rest. [`Router::put_back`] must follow.
    pub(crate) fn take_portion(&mut self) -> (Vec<Request>, VecDeque<Request>) {
        let mut held = std::mem::take(&mut self.held);
        let (mut portion, mut bytes) = (Vec::new(), 0);
        while portion.len() < PORTION_REQUESTS
            && bytes < PORTION_BYTES
            && let Some(request) = held.pop_front()
        {
            bytes += request.bytes.len();
            portion.push(request);
        }
        self.held_bytes -= bytes;
        (portion, held)
    }

    /// Holds again the unsent part of a [portion](Router::take_portion), and the rest after it.
    pub(crate) fn put_back(&mut self, left: Vec<Request>, mut rest: VecDeque<Request>) {
        for request in left.into_iter().rev() {
            self.held_bytes += request.bytes.len();
            rest.push_front(request);
        }
        rest.append(&mut self.held);
        self.held = rest;
    }

    /// Whether a new request would have to queue after older ones.
    pub(crate) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Whether it has requests whose deadlines it must check. The link checks those that a leader has.
    #[inline]
    pub(crate) fn has_waiting(&self) -> bool {
        self.has_held() || self.forwarded.is_stalled()
    }

    /// How many requests it holds, and their bytes.
    #[cfg(feature = "simulation")]
    pub(crate) fn held(&self) -> (usize, usize) {
        (self.held.len(), self.held_bytes)
    }

    /// Fails the requests whose deadline has passed: writes in doubt as unknown, and the others with their `refusal`.
    pub(crate) fn expire(
        &mut self,
        now: Time,
        answers: &mut Answers,
        refusal: impl Fn(&RequestHead) -> Outcome,
    ) {
        self.forwarded.expire(now, |head, is_in_doubt| {
            answers.fail(head.reply_to, if is_in_doubt { Outcome::Unknown } else { refusal(&head) });
        });
        while self.held.front().is_some_and(|request| request.head.deadline <= now) {
            let request = self.held.pop_front().expect("just seen");
            self.held_bytes -= request.bytes.len();
            answers.fail(request.head.reply_to, refusal(&request.head));
        }
    }
}

#[cfg(test)]
mod tests {
    use raft::GroupId;

    use super::*;
    use crate::request::Kind;

    fn request(number: u64, bytes: usize) -> Request {
        let reply_to = ReplyTo::Handle { call: number };
        let kind = Kind::Write;
        let head = RequestHead::new(GroupId(1), kind, reply_to, Time(number));
        Request { head, bytes: vec![0; bytes] }
    }

    #[test]
    fn requests_that_are_put_back_keep_their_order() {
        let mut router = Router::default();
        (0..5000).for_each(|number| router.hold(request(number, 10)));
        (5000..5004).for_each(|number| router.hold(request(number, PORTION_BYTES)));
        let mut seen = 0;
        while router.has_held() {
            let (mut portion, rest) = router.take_portion();
            assert!(portion.len() <= PORTION_REQUESTS && !portion.is_empty());
            let given = portion.len().div_ceil(2);
            for request in portion.drain(..given) {
                assert_eq!(request.head.deadline, Time(seen));
                seen += 1;
            }
            router.put_back(portion, rest);
            let left = usize::try_from(5004 - seen).unwrap();
            let bytes = left.min(4) * PORTION_BYTES + left.saturating_sub(4) * 10;
            assert_eq!((router.held.len(), router.held_bytes), (left, bytes));
        }
        assert_eq!((seen, router.held_bytes), (5004, 0));
    }

    #[test]
    fn a_leader_that_sent_a_request_back_is_asked_again_later_and_another_at_once() {
        let mut router = Router::default();
        router.back_off(NodeId(2), Time(1000));
        assert!(
            router.is_backing_off(NodeId(2), Time(1000)) && !router.is_backing_off(NodeId(3), Time(1000))
        );
        assert!(!router.is_backing_off(NodeId(2), Time(1000) + BACKOFF));
    }
}

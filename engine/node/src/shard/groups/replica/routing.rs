//! The route of a group's requests: to this replica if it leads, else to the leader's node. Without a leader
//! they are held until one is known or their deadline passes.
//!
//! Order: one connection's requests for one group take effect in the order sent. So nothing overtakes a held
//! request, and a route changes only after everything sent along the old one has its outcome.

use std::collections::VecDeque;
use std::time::Duration;

use raft::{NodeId, Time};

use super::barriers::Barriers;
use super::passed::{Passed, Target};
use crate::request::{Outcome, ReplyTo, Request, RequestHead};
use crate::shard::answers::Answers;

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

/// One group's route to its leader.
#[derive(Default)]
pub(crate) struct Route {
    held: VecDeque<Request>,
    held_bytes: usize,
    pub(crate) passed: Passed,
    /// Writes of this replica's own leadership are in doubt. They may have to be retried before the held requests.
    pub(crate) awaits_own: bool,
    /// The replica has answered passed-on requests itself in this turn.
    pub(crate) has_claimed: bool,
    /// The leader is known, and had no room for a request.
    pub(crate) is_crowded: bool,
    /// The origins of which this leader has sent a traced request back for lack of room.
    pub(crate) turned_away: Vec<NodeId>,
    pub(crate) barriers: Barriers,
    /// The node that last sent a request back, and the end of the pause for it.
    backoff: Option<(NodeId, Time)>,
}

impl Route {
    /// Whether a request may go to `target`, which may be this node. It may not while an older one may have to be sent again.
    pub(crate) fn is_open_to(&self, target: Target) -> bool {
        !self.awaits_own && self.passed.is_open_to(target)
    }

    /// Notes that `node` sent a request back unapplied. If it still leads, the retry waits for [`BACKOFF`].
    pub(crate) fn sent_back_by(&mut self, node: NodeId, now: Time) {
        self.backoff = Some((node, now + BACKOFF));
    }

    /// Notes that the leader has served a request.
    pub(crate) fn was_served(&mut self) {
        self.backoff = None;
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
        self.held_bytes += request.bytes.len();
        self.held.push_back(request);
    }

    /// Whether requests of other nodes are to be sent back.
    pub(crate) fn is_full(&self) -> bool {
        self.held.len() >= HELD_REQUESTS_MAX || self.held_bytes >= HELD_BYTES_MAX
    }

    /// Whether a request is sent back because an earlier one of its origin was, which it must not overtake.
    pub(crate) fn turns_away(&mut self, to: ReplyTo) -> bool {
        let Some((node, _)) = to.origin() else { return false };
        self.turned_away.retain(|other| *other != node || to.trace().awaited > 0);
        self.turned_away.contains(&node)
    }

    /// Notes that a request is sent back for lack of room.
    pub(crate) fn turn_away(&mut self, to: ReplyTo) {
        let node = to.origin().map(|(node, _)| node).filter(|node| !self.turned_away.contains(node));
        self.turned_away.extend(node);
    }

    /// Holds requests that are older than all held ones, in their order.
    pub(crate) fn hold_in_front(&mut self, requests: Vec<Request>) {
        for request in requests.into_iter().rev() {
            self.held_bytes += request.bytes.len();
            self.held.push_front(request);
        }
    }

    /// Takes out all held requests, in order.
    pub(crate) fn take_held(&mut self) -> VecDeque<Request> {
        self.held_bytes = 0;
        std::mem::take(&mut self.held)
    }

    /// Takes out all held requests: the oldest portion and the rest. [`Route::put_back`] must follow.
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

    /// Holds again the unsent part of a [portion](Route::take_portion), and the rest after it.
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
        self.passed.expire(now, |head, is_in_doubt| {
            answers.fail(head.reply_to, if is_in_doubt { Outcome::Unknown } else { refusal(&head) });
        });
        while self.held.front().is_some_and(|request| request.head.deadline <= now) {
            let request = self.held.pop_front().expect("just seen");
            self.held_bytes -= request.bytes.len();
            answers.fail(request.head.reply_to, refusal(&request.head));
        }
    }
}

/// The requests of a turn, by the replica that they are for. The memory is reused.
#[derive(Default)]
pub(crate) struct Buckets {
    pub(crate) by_replica: Vec<Vec<u32>>,
    pub(crate) touched: Vec<usize>,
}

impl Buckets {
    pub(crate) fn add(&mut self, replica: usize, request: usize) {
        if self.by_replica.len() <= replica {
            self.by_replica.resize_with(replica + 1, Vec::new);
        }
        if self.by_replica[replica].is_empty() {
            self.touched.push(replica);
        }
        self.by_replica[replica].push(u32::try_from(request).expect("one turn's requests are bounded"));
    }
}

#[cfg(test)]
mod tests {
    use raft::GroupId;

    use super::*;
    use crate::request::{Kind, Trace};

    fn request(number: u64, bytes: usize) -> Request {
        let reply_to = ReplyTo::Handle { call: number };
        let kind = Kind::Write;
        let head = RequestHead::new(GroupId(1), kind, reply_to, Time(number));
        Request { head, bytes: vec![0; bytes] }
    }

    #[test]
    fn requests_that_are_put_back_keep_their_order() {
        let mut route = Route::default();
        (0..5000).for_each(|number| route.hold(request(number, 10)));
        (5000..5004).for_each(|number| route.hold(request(number, PORTION_BYTES)));
        let mut seen = 0;
        while route.has_held() {
            let (mut portion, rest) = route.take_portion();
            assert!(portion.len() <= PORTION_REQUESTS && !portion.is_empty());
            let given = portion.len().div_ceil(2);
            for request in portion.drain(..given) {
                assert_eq!(request.head.deadline, Time(seen));
                seen += 1;
            }
            route.put_back(portion, rest);
            let left = usize::try_from(5004 - seen).unwrap();
            let bytes = left.min(4) * PORTION_BYTES + left.saturating_sub(4) * 10;
            assert_eq!((route.held.len(), route.held_bytes), (left, bytes));
        }
        assert_eq!((seen, route.held_bytes), (5004, 0));
    }

    #[test]
    fn an_origin_that_was_turned_away_is_served_again_from_its_first_request_on() {
        let to = |node, awaited| ReplyTo::Peer {
            node: NodeId(node),
            shard: 0,
            is_speculative: false,
            sequence: 0,
            trace: Trace { term_tag: 1, awaited, ..Trace::default() },
        };
        let mut route = Route::default();
        route.turn_away(to(2, 1));
        let turned =
            [to(2, 1), to(3, 1), to(3, 0), to(2, 1), to(2, 0), to(2, 1)].map(|to| route.turns_away(to));
        assert_eq!(turned, [true, false, false, true, false, false]);
    }

    #[test]
    fn a_leader_that_sent_a_request_back_is_asked_again_later_and_another_at_once() {
        let mut route = Route::default();
        route.sent_back_by(NodeId(2), Time(1000));
        assert!(route.is_backing_off(NodeId(2), Time(1000)) && !route.is_backing_off(NodeId(3), Time(1000)));
        assert!(!route.is_backing_off(NodeId(2), Time(1000) + BACKOFF));
    }
}

//! The route of a group's requests: to this replica if it leads, else to the leader's node. Without a leader
//! they are held until one is known or their deadline passes.
//!
//! Order: one connection's requests for one group take effect in the order sent. So nothing overtakes a held
//! request, and a route changes only after everything sent along the old one has been answered.

use std::collections::VecDeque;
use std::time::Duration;

use raft::{NodeId, Time};

use crate::request::{Request, RequestHead, Unapplied};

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
    /// The node that requests are passed on to, and how many of them are unanswered.
    target: Option<NodeId>,
    outstanding: usize,
    /// Requests that came back unapplied. They go before the held ones once none is outstanding, which keeps
    /// their order.
    refused: Vec<Unapplied>,
    /// The leader is known, and had no room for a request.
    pub(crate) is_crowded: bool,
    /// The node that last sent a request back, and the end of the pause for it.
    backoff: Option<(NodeId, Time)>,
}

impl Route {
    /// Whether a request may go to `leader`, which may be this node. It may not while older requests are
    /// outstanding at another node, or have come back and wait for the outstanding ones.
    pub(crate) fn is_open_to(&self, leader: NodeId) -> bool {
        self.outstanding == 0 || (self.target == Some(leader) && self.refused.is_empty())
    }

    /// Notes that a request was passed on to `leader`.
    pub(crate) fn passed_on(&mut self, leader: NodeId) {
        assert!(self.is_open_to(leader), "a route changes only when it is empty");
        self.target = Some(leader);
        self.outstanding += 1;
    }

    /// Notes that a passed-on request was answered, or its link is lost. `unapplied` is the request, if it
    /// surely was not applied and may be retried.
    pub(crate) fn returned(&mut self, unapplied: Option<Unapplied>) {
        assert!(self.outstanding > 0, "more answers than requests");
        self.outstanding -= usize::from(!runtime::mutant!("request.return_forgotten"));
        self.refused.extend(unapplied);
        if self.outstanding == 0 {
            // A former leader sends new requests back at once, and those that it held later.
            let mut refused = std::mem::take(&mut self.refused);
            refused.sort_unstable_by_key(|(sequence, _)| *sequence);
            self.hold_in_front(refused.into_iter().map(|(_, request)| request).collect());
        }
    }

    /// Notes that `node` sent a request back unapplied. If it still leads, the retry waits for [`BACKOFF`].
    pub(crate) fn sent_back_by(&mut self, node: NodeId, now: Time) {
        self.backoff = Some((node, now + BACKOFF));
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
        !self.held.is_empty() || !self.refused.is_empty()
    }

    /// How many requests it holds, and their bytes.
    #[cfg(feature = "simulation")]
    pub(crate) fn held(&self) -> (usize, usize) {
        (self.held.len() + self.refused.len(), self.held_bytes)
    }

    /// Whether a request that was passed on is unanswered.
    pub(crate) fn has_outstanding(&self) -> bool {
        self.outstanding > 0
    }

    /// How many passed-on requests are unanswered.
    #[cfg(feature = "simulation")]
    pub(crate) fn outstanding(&self) -> usize {
        self.outstanding
    }

    /// Removes the held requests whose deadline has passed, and passes each to `expired`.
    pub(crate) fn expire(&mut self, now: Time, mut expired: impl FnMut(RequestHead)) {
        while self.held.front().is_some_and(|request| request.head.deadline <= now) {
            let request = self.held.pop_front().expect("just seen");
            self.held_bytes -= request.bytes.len();
            expired(request.head);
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
    use crate::request::{Kind, ReplyTo};

    fn request(number: u64, bytes: usize) -> Request {
        let reply_to = ReplyTo::Handle { call: number };
        let kind = Kind::Write;
        let head = RequestHead { group: GroupId(1), kind, reply_to, deadline: Time(number), proxied: false };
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
    fn requests_that_come_back_out_of_order_are_retried_in_order() {
        let mut route = Route::default();
        (0..3).for_each(|_| route.passed_on(NodeId(2)));
        route.hold(request(3, 1));
        [2, 0, 1].into_iter().for_each(|number| route.returned(Some((number, request(number, 1)))));
        assert!(route.take_held().iter().map(|request| request.head.deadline.0).eq(0..4));
    }

    #[test]
    fn a_leader_that_sent_a_request_back_is_asked_again_later_and_another_at_once() {
        let mut route = Route::default();
        route.passed_on(NodeId(2));
        route.returned(Some((1, request(1, 1))));
        route.sent_back_by(NodeId(2), Time(1000));
        assert!(route.is_open_to(NodeId(2)) && route.has_held());
        assert!(route.is_backing_off(NodeId(2), Time(1000)) && !route.is_backing_off(NodeId(3), Time(1000)));
        assert!(!route.is_backing_off(NodeId(2), Time(1000) + BACKOFF));
    }
}

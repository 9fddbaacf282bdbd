//! Where a group's requests go: to this replica if it leads, else to the node that does, else they are held
//! until a leader is known or their deadline passes.
//!
//! Order: one connection's requests for one group take effect in the order sent. So nothing overtakes a held
//! request, and a route changes only after everything sent along the old one has been answered.

use std::collections::VecDeque;
use std::time::Duration;

use raft::{NodeId, Time};

use super::request::{Request, RequestHead, Unapplied};

/// A leader that holds so many requests takes no more of other nodes; they ask again. What a shard takes of its own clients and
/// callers is bounded where it comes in, so it is never refused here.
pub(crate) const HELD_REQUESTS_MAX: usize = 16_384;

/// Bytes of requests beyond which a leader takes no more of other nodes.
pub(crate) const HELD_BYTES_MAX: usize = 16 << 20;

/// Held requests are offered again in portions of so many, or as many as reach so many bytes.
const PORTION_REQUESTS: usize = 1024;
const PORTION_BYTES: usize = 1 << 20;

/// A node that leads and sent a request back has no room for it: it is asked again after so long.
const REST: Duration = Duration::from_millis(20);

/// One group's way to its leader.
#[derive(Default)]
pub(crate) struct Route {
    held: VecDeque<Request>,
    held_bytes: usize,
    /// The node that requests are passed on to, and how many of them are unanswered.
    target: Option<NodeId>,
    outstanding: usize,
    /// Requests that came back unapplied; they go in front of the held ones once nothing is
    /// outstanding, so that none overtakes another.
    refused: Vec<Unapplied>,
    /// The leader is known, and had no room for a request.
    pub(crate) is_crowded: bool,
    /// Who sent one of them back last, and until when it is not asked again.
    rests: Option<(NodeId, Time)>,
}

impl Route {
    /// May a request go to `leader` now? (`leader` may be ourselves.) Not while older ones are held or are
    /// unanswered along another way.
    pub(crate) fn open_to(&self, leader: NodeId) -> bool {
        self.outstanding == 0 || (self.target == Some(leader) && self.refused.is_empty())
    }

    /// A request was passed on to `leader`.
    pub(crate) fn passed_on(&mut self, leader: NodeId) {
        assert!(self.open_to(leader), "a route changes only when it is empty");
        self.target = Some(leader);
        self.outstanding += 1;
    }

    /// A request passed on was answered, or its link is gone. `unapplied` gives it back when it surely was
    /// not applied and may be asked again.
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

    /// `node` sent a request back unapplied. If it still leads, it is asked again after a rest.
    pub(crate) fn sent_back_by(&mut self, node: NodeId, now: Time) {
        self.rests = Some((node, now + REST));
    }

    /// Whether `leader` is not to be asked `now`.
    pub(crate) fn rests(&self, leader: NodeId, now: Time) -> bool {
        self.rests.is_some_and(|(node, until)| node == leader && now < until)
    }

    /// Keeps a request until there is a way.
    pub(crate) fn hold(&mut self, request: Request) {
        self.held_bytes += request.bytes.len();
        self.held.push_back(request);
    }

    /// Whether requests of other nodes are to be sent back.
    pub(crate) fn is_full(&self) -> bool {
        self.held.len() >= HELD_REQUESTS_MAX || self.held_bytes >= HELD_BYTES_MAX
    }

    /// Keeps requests that were older than everything held, in their order.
    pub(crate) fn hold_in_front(&mut self, requests: Vec<Request>) {
        for request in requests.into_iter().rev() {
            self.held_bytes += request.bytes.len();
            self.held.push_front(request);
        }
    }

    /// Takes all that is held, to be offered again in this order.
    pub(crate) fn take_held(&mut self) -> VecDeque<Request> {
        self.held_bytes = 0;
        std::mem::take(&mut self.held)
    }

    /// Takes the oldest requests out, to be offered again, and the others, to be [put back](Route::put_back) behind what is left of them.
    pub(crate) fn take_some(&mut self) -> (Vec<Request>, VecDeque<Request>) {
        let mut held = std::mem::take(&mut self.held);
        let (mut some, mut bytes) = (Vec::new(), 0);
        while some.len() < PORTION_REQUESTS
            && bytes < PORTION_BYTES
            && let Some(request) = held.pop_front()
        {
            bytes += request.bytes.len();
            some.push(request);
        }
        self.held_bytes -= bytes;
        (some, held)
    }

    /// Keeps again what [`Route::take_some`] took out.
    pub(crate) fn put_back(&mut self, left: Vec<Request>, mut rest: VecDeque<Request>) {
        for request in left.into_iter().rev() {
            self.held_bytes += request.bytes.len();
            rest.push_front(request);
        }
        rest.append(&mut self.held);
        self.held = rest;
    }

    /// True while a new request would have to queue behind older ones.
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

    /// How many requests passed on are unanswered.
    #[cfg(feature = "simulation")]
    pub(crate) fn outstanding(&self) -> usize {
        self.outstanding
    }

    /// Removes and names the held requests whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Time, mut expired: impl FnMut(RequestHead)) {
        while self.held.front().is_some_and(|request| request.head.deadline <= now) {
            let request = self.held.pop_front().expect("just seen");
            self.held_bytes -= request.bytes.len();
            expired(request.head);
        }
    }
}

#[cfg(test)]
mod tests {
    use raft::GroupId;

    use super::super::request::{Kind, ReplyTo};
    use super::*;

    fn request(number: u64, bytes: usize) -> Request {
        let reply_to = ReplyTo::Handle { call: number };
        let kind = Kind::Write;
        let head = RequestHead { group: GroupId(1), kind, reply_to, deadline: Time(number), proxied: false };
        Request { head, bytes: vec![0; bytes] }
    }

    #[test]
    fn what_finds_no_room_keeps_its_place() {
        let mut route = Route::default();
        (0..5000).for_each(|number| route.hold(request(number, 10)));
        (5000..5004).for_each(|number| route.hold(request(number, PORTION_BYTES)));
        let mut seen = 0;
        while route.has_held() {
            let (mut some, rest) = route.take_some();
            assert!(some.len() <= PORTION_REQUESTS && !some.is_empty());
            let given = some.len().div_ceil(2);
            for request in some.drain(..given) {
                assert_eq!(request.head.deadline, Time(seen));
                seen += 1;
            }
            route.put_back(some, rest);
            let left = usize::try_from(5004 - seen).unwrap();
            let bytes = left.min(4) * PORTION_BYTES + left.saturating_sub(4) * 10;
            assert_eq!((route.held.len(), route.held_bytes), (left, bytes));
        }
        assert_eq!((seen, route.held_bytes), (5004, 0));
    }

    #[test]
    fn requests_that_come_back_in_another_order_go_on_in_their_own() {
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
        assert!(route.open_to(NodeId(2)) && route.has_held());
        assert!(route.rests(NodeId(2), Time(1000)) && !route.rests(NodeId(3), Time(1000)));
        assert!(!route.rests(NodeId(2), Time(1000) + REST));
    }
}

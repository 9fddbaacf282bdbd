//! The way of a request to its group's leader.
//!
//! | the leader is | the request |
//! |---|---|
//! | this replica | passes the locks, is screened or decided if it must be, and led (`leading.rs`) |
//! | on another node | is forwarded, and waits in that link's outbox |
//! | unknown, busy, or has no room | is held by the group's router |
//!
//! A request for a group of another shard crosses the mesh first.

pub(super) mod buckets;
mod control;
mod deciding;
pub(super) mod leading;
mod locking;
mod screening;
mod time;

use net::slot::Redirect;
use raft::{NodeId, Time};
use runtime::Disk;

use super::Groups;
use super::router::{Cause, Hop, Target};
use crate::request::{
    Kind, Offer, Offers, Outcome, ReplyTo, Request, RequestHead, Retry, Unanswered, encoded,
};
use crate::shard::log::ShardLog;
use crate::shard::peers::{Answered, Peers};
use crate::shard::turn::Turn;

/// Groups whose log state is prefetched at once: about the reads that a processor has in flight.
const PREFETCHED_GROUPS: usize = 16;

/// Takes requests for the groups of a shard. It borrows all that a request may reach before it is in the log.
pub(crate) struct Intake<'t, D: Disk> {
    pub(crate) turn: &'t mut Turn,
    pub(crate) log: &'t mut ShardLog<D>,
    pub(crate) peers: &'t mut Peers,
    pub(crate) groups: &'t mut Groups,
}

impl<D: Disk> Intake<'_, D> {
    /// Sends each request on its way. Those of one group keep their order.
    pub(crate) fn dispatch(&mut self, requests: &[Offer<'_>]) {
        let Some((first, _)) = requests.first() else { return };
        if let Some(number) = self.groups.number_of(first.group)
            && requests.iter().all(|(head, _)| head.group == first.group)
        {
            return self.offer(number, requests);
        }
        let mut buckets = std::mem::take(&mut self.groups.buckets);
        for (place, &(head, body)) in requests.iter().enumerate() {
            match self.groups.number_of(head.group) {
                Some(number) => buckets.add(number, place),
                None if !self.groups.hosts(head.group) => send_to_owner(self.turn, (head, body)),
                None if self.groups.table.is_retired(head.group) => {
                    self.turn.answers.retry((head, body), Retry::Outdated)
                }
                None if head.is_forwarded => self.turn.answers.retry((head, body), Retry::NotLeader),
                None => self.groups.unstarted.hold(Request { head: *head, bytes: encoded(body) }),
            }
        }
        let mut of_group = Offers::new();
        for some in buckets.touched.chunks(PREFETCHED_GROUPS) {
            self.log.prefetch(some.iter().map(|number| self.groups[*number].group));
            for number in some {
                of_group.clear();
                of_group.extend(buckets.by_replica[*number].drain(..).map(|place| requests[place as usize]));
                self.offer(*number, &of_group);
            }
        }
        buckets.touched.clear();
        self.groups.buckets = buckets;
    }

    /// Offers one request to a replica of this shard.
    fn offer_one(&mut self, request: Offer<'_>) {
        if let Some(number) = self.groups.number_of(request.0.group) {
            self.offer(number, &[request]);
        }
    }

    /// Offers the requests that waited for their replicas to start.
    pub(crate) fn offer_unstarted(&mut self) {
        self.groups.unstarted.take_held().iter().for_each(|request| self.dispatch(&[request.offer()]));
    }

    /// Has a group's requests led or forwarded, and holds the rest.
    fn offer(&mut self, number: usize, requests: &[Offer<'_>]) {
        let admitted: Vec<Offer<'_>>;
        let mut requests = requests;
        if let Some(leader) =
            self.groups.replicas[number].leader_mut().filter(|leader| leader.has_turned_away())
        {
            let back: Vec<Offer<'_>>;
            (back, admitted) = requests.iter().partition(|(head, _)| leader.turns_away(head.reply_to));
            back.into_iter().for_each(|request| self.turn.answers.retry(request, Retry::Order));
            requests = &admitted;
        }
        let sent = self.send_to_leader(number, requests);
        let replica = &mut self.groups[number];
        for &request @ (head, body) in &requests[sent..] {
            // Only a request's origin knows where to send it next.
            if head.is_forwarded && !replica.may_lead(head) {
                self.turn.answers.retry(request, Retry::NotLeader);
            } else if head.is_forwarded && replica.router.is_full() {
                replica.as_leader().turn_away(head.reply_to);
                self.turn.answers.retry(request, Retry::NoRoom);
            } else {
                replica.router.hold(Request { head: *head, bytes: encoded(body) });
            }
        }
    }

    /// Sends requests to the leader as far as it has room, and returns how many. None overtakes a held one.
    fn send_to_leader(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        self.groups.mark_dirty(number);
        self.groups.follow_core(self.log, number);
        let (me, replica) = (self.turn.node(), &mut self.groups[number]);
        let target = replica
            .target(self.turn)
            .filter(|to| !replica.router.has_held() && replica.router.is_open_to(*to));
        if target.is_some() {
            replica.router.set_cause(Cause::NoLeader);
        }
        match target {
            Some(target) if target.node == me => {
                let current = requests.iter().take_while(|(head, _)| replica.may_lead(head)).count();
                let led = self.lead(number, &requests[..current]);
                self.groups.led += led as u64;
                // Clients that follow redirections come to the leader, so they attract no group.
                if self.turn.settings.options.redirect != Redirect::Moved {
                    self.count_demand(number, &requests[..led]);
                }
                led
            }
            Some(target) => self.forward(number, target, requests),
            None => 0,
        }
    }

    /// Counts at which nodes the requests of a leader arrived.
    fn count_demand(&mut self, number: usize, requests: &[Offer<'_>]) {
        let me = self.turn.node();
        let node_of =
            |(head, _): &Offer<'_>| if let ReplyTo::Peer { node, .. } = head.reply_to { node } else { me };
        for alike in requests.chunk_by(|one, next| node_of(one) == node_of(next)) {
            self.groups.demand.arrived(number, node_of(&alike[0]), alike.len() as u64);
        }
    }

    /// Has a group's router forward requests, and returns how many it has taken.
    fn forward(&mut self, number: usize, target: Target, requests: &[Offer<'_>]) -> usize {
        let replica = &mut self.groups.replicas[number];
        let Some(link) = self.peers.for_group(target.node, replica.group) else { return 0 };
        let unix_ms = replica.unix_ms(self.peers, self.turn.now).unwrap_or(0);
        if target.is_guest && self.turn.directory.has_tracking_clients() {
            replica.poll(self.turn, self.peers);
        }
        let hop =
            Hop { target, link, unix_ms, standing: replica.raft.standing(), has_locks: replica.has_locks };
        let (count, lacks_room) = replica.router.forward(self.turn, self.peers, hop, requests);
        self.groups.lacked_room |= lacks_room;
        count
    }

    /// Asks a leader about the forwarded writes that are in doubt.
    fn resolve_doubts(&mut self, number: usize, target: Target) {
        let (replica, now) = (&mut self.groups.replicas[number], self.turn.now);
        let head = RequestHead::new(
            replica.group,
            Kind::Control,
            ReplyTo::Nobody,
            Time(now.0 + self.turn.settings.deadline_us),
        );
        match replica.router.forwarded().inquiry(target.term.unwrap_or(replica.raft.term())) {
            _ if replica.router.is_backing_off(target.node, now) => {}
            None => replica.router.ask_for_fence(self.peers, target, head),
            Some(inquiry) if target.node == self.turn.node() => replica
                .router
                .take_own_outcomes(replica.outcomes(target.node, inquiry), &mut self.turn.answers),
            Some(inquiry) => replica.router.inquire(self.peers, target, head, inquiry),
        }
    }

    /// Handles the answer of the node `from` to a forwarded request.
    pub(crate) fn handle_reply(&mut self, from: NodeId, answered: Answered<'_>) {
        if let Some(number) = self.groups.number_of(answered.head.group) {
            self.groups[number].router.handle_reply(self.turn, from, answered);
            self.groups.mark_dirty(number);
        }
    }

    /// Handles a forwarded request that gets no answer.
    pub(crate) fn handle_unanswered(&mut self, request: Unanswered) {
        if let Some(number) = self.groups.number_of(request.head.group) {
            self.groups[number].router.handle_unanswered(request, &mut self.turn.answers);
            self.groups.mark_dirty(number);
        }
    }

    /// Offers a replica's held requests again, while its leader takes them.
    pub(crate) fn retry_held(&mut self, number: usize) {
        self.groups.replicas[number].settle_route(&mut self.turn.answers);
        loop {
            let (replica, now) = (&mut self.groups.replicas[number], self.turn.now);
            if replica.has_woken() {
                replica.unpark();
            }
            if !replica.router.has_held() && !replica.router.forwarded().is_stalled() {
                return;
            }
            let Some(target) = replica.target(self.turn) else { return };
            if !replica.router.is_open_to(target) || replica.router.is_backing_off(target.node, now) {
                return self.resolve_doubts(number, target);
            }
            let (mut some, rest) = replica.router.take_portion();
            let sent = self.send_to_leader(number, &some.iter().map(Request::offer).collect::<Offers<'_>>());
            let replica = &mut self.groups.replicas[number];
            let goes_back =
                |request: &&Request| request.head.is_forwarded && !replica.may_lead(&request.head);
            let back = some[sent..].iter().take_while(goes_back).count();
            some.drain(..sent + back)
                .skip(sent)
                .for_each(|it| self.turn.answers.retry(it.offer(), Retry::NotLeader));
            let has_room = some.is_empty() || back > 0 || replica.has_woken();
            replica.router.put_back(some, rest);
            if !has_room {
                return;
            }
        }
    }

    /// Has held requests offered again if one found no room. A batch may be durable by now, or a frame sent.
    pub(crate) fn wake_held(&mut self) {
        if std::mem::take(&mut self.groups.lacked_room) {
            for place in 0..self.groups.waiting.len() {
                let number = self.groups.waiting[place];
                if self.groups[number].router.has_held() {
                    self.groups.mark_dirty(number);
                }
            }
        }
    }
}

/// Sends a client's request to the shard that has its group. Peers and library calls ask that shard themselves.
fn send_to_owner(turn: &mut Turn, (head, body): Offer<'_>) {
    let owner = turn.directory.placement.shard_of(head.group);
    let may_cross =
        head.reply_to.ticket().is_some_and(|ticket| ticket.origin.is_none()) && owner != turn.shard;
    let reply_to = head.reply_to.seen_from_other_shards(turn.shard);
    if !may_cross || !turn.mesh.ask(owner, (&RequestHead { reply_to, ..*head }, body)) {
        turn.answers.fail(head.reply_to, Outcome::Refused);
    }
}

//! The way of a request to its group's leader.
//!
//! | the leader is | the request |
//! |---|---|
//! | this replica | waits for its blocks, passes the locks, is screened or decided if it must be, and led (`leading.rs`) |
//! | on another node | is forwarded, and waits in that link's outbox |
//! | unknown, busy, or has no room | is held by the group's router |
//!
//! A request for a group of another shard crosses the mesh first.

pub(super) mod buckets;
mod cold;
mod control;
mod deciding;
pub(super) mod leading;
mod locking;
mod screening;
mod splitting;
mod time;

use net::slot::Redirect;
use raft::{EntryId, GroupId, NodeId, Standing, Time};
use runtime::Disk;

use super::router::{Cause, Hop, Router, Target};
use super::{Groups, Replica};
use crate::request::{
    Kind, Offer, Offers, Outcome, ReplyTo, Request, RequestHead, Retry, Unanswered, encoded,
};
use crate::shard::groups::replica::forking::is_bundle_of_scripts;
use crate::shard::log::ShardLog;
use crate::shard::peers::{Answered, Peers};
use crate::shard::turn::Turn;

/// Groups whose log state is prefetched at once: about the reads that a processor has in flight.
const PREFETCHED_GROUPS: usize = 16;

/// In tests, this many offers of a group's held requests in a row count as an endless loop.
const OFFERS_MAX: u64 = 1_000_000;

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
        if self.groups.router(first.group).is_some()
            && requests.iter().all(|(head, _)| head.group == first.group)
        {
            return self.offer(first.group, requests);
        }
        let mut buckets = std::mem::take(&mut self.groups.buckets);
        for (place, &(head, body)) in requests.iter().enumerate() {
            match self.groups.router(head.group) {
                Some(_) => buckets.add(head.group, place),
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
            self.log.prefetch(some.iter().copied());
            for group in some {
                of_group.clear();
                of_group.extend(
                    buckets.by_group[group.0 as usize].drain(..).map(|place| requests[place as usize]),
                );
                self.offer(*group, &of_group);
            }
        }
        buckets.touched.clear();
        self.groups.buckets = buckets;
    }

    /// Offers one request to a group of this shard.
    fn offer_one(&mut self, request: Offer<'_>) {
        if self.groups.router(request.0.group).is_some() {
            self.offer(request.0.group, &[request]);
        }
    }

    /// Offers the requests that waited for their groups to start.
    pub(crate) fn offer_unstarted(&mut self) {
        self.groups.unstarted.take_held().iter().for_each(|request| self.dispatch(&[request.offer()]));
    }

    /// Has a group's requests led or forwarded, and holds the rest.
    fn offer(&mut self, group: GroupId, requests: &[Offer<'_>]) {
        let admitted: Vec<Offer<'_>>;
        let mut requests = requests;
        if let Some(leader) =
            self.groups.parts(group).0.and_then(Replica::leader_mut).filter(|leader| leader.has_turned_away())
        {
            let back: Vec<Offer<'_>>;
            (back, admitted) = requests.iter().partition(|(head, _)| leader.turns_away(head.reply_to));
            back.into_iter().for_each(|request| self.turn.answers.retry(request, Retry::Order));
            requests = &admitted;
        }
        let sent = self.send_to_leader(group, requests);
        for &request @ (head, body) in &requests[sent..] {
            let (replica, router) = self.groups.parts(group);
            match replica.filter(|replica| replica.may_lead(head)) {
                // Only a request's origin knows where to send it next.
                None if head.is_forwarded => self.turn.answers.retry(request, Retry::NotLeader),
                Some(replica) if head.is_forwarded && router.is_full() => {
                    replica.as_leader().turn_away(head.reply_to);
                    self.turn.answers.retry(request, Retry::NoRoom);
                }
                _ => router.hold(Request { head: *head, bytes: encoded(body) }),
            }
        }
    }

    /// Sends requests to the leader as far as it has room, and returns how many. None overtakes a held one.
    fn send_to_leader(&mut self, group: GroupId, requests: &[Offer<'_>]) -> usize {
        let number = self.groups.number_of(group);
        self.groups.mark_group(group);
        number.into_iter().for_each(|number| self.groups.follow_core(self.log, number));
        let (replica, router) = self.groups.parts(group);
        let target = target_of(replica.as_deref(), router, self.turn);
        let Some(target) = target.filter(|to| !router.has_held() && router.is_open_to(*to)) else { return 0 };
        router.set_cause(Cause::NoLeader);
        let Some((number, replica)) = number.zip(replica).filter(|_| target.node == self.turn.node()) else {
            return self.forward(group, target, requests);
        };
        let current = requests.iter().take_while(|(head, _)| replica.may_lead(head)).count();
        let led = match self.turn.pacer.throttle.is_on() {
            false => self.lead(number, &requests[..current]),
            true => self.lead_slowly(number, &requests[..current]),
        };
        // Clients that follow redirections come to the leader, so they attract no group.
        if self.turn.settings.options.redirect != Redirect::Moved {
            self.count_demand(number, &requests[..led]);
        }
        led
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
    fn forward(&mut self, group: GroupId, target: Target, requests: &[Offer<'_>]) -> usize {
        let Some(link) = self.peers.for_group(target.node, group) else { return 0 };
        if target.is_guest && self.turn.directory.has_tracking_clients() {
            self.groups.poll(self.turn, self.peers, group);
        }
        let (replica, router) = self.groups.parts(group);
        // The requests of a guest depend on none of these.
        let (unix_ms, standing, has_locks) = replica.map_or((None, Standing::Joining, false), |replica| {
            (replica.unix_ms(self.peers, self.turn.now), replica.raft().standing(), replica.has_locks())
        });
        let hop = Hop { target, link, unix_ms: unix_ms.unwrap_or(0), standing, has_locks };
        let (count, lacks_room) = router.forward(self.turn, self.peers, hop, requests);
        self.groups.lacked_room |= lacks_room;
        count
    }

    /// Asks a leader about the forwarded writes that are in doubt.
    fn resolve_doubts(&mut self, group: GroupId, target: Target) {
        let ((replica, router), now) = (self.groups.parts(group), self.turn.now);
        let head = RequestHead::new(
            group,
            Kind::Control,
            ReplyTo::Nobody,
            Time(now.0 + self.turn.settings.deadline_us),
        );
        let own_term = replica.as_ref().map(|replica| replica.raft().term());
        let term = target.term.or(own_term).or(router.guest().map(|guest| guest.bulletin.term));
        match (router.forwarded().inquiry(term.unwrap_or_default()), replica) {
            _ if router.is_backing_off(target.node, now) => {}
            (None, _) => router.ask_for_fence(self.peers, target, head),
            (Some(inquiry), Some(replica)) if target.node == self.turn.node() => {
                router.take_own_outcomes(replica.outcomes(target.node, inquiry), &mut self.turn.answers)
            }
            (Some(inquiry), _) => router.inquire(self.peers, target, head, inquiry),
        }
    }

    /// Handles the answer of the node `from` to a forwarded request.
    pub(crate) fn handle_reply(&mut self, from: NodeId, group: GroupId, answered: Answered<'_>) {
        if let Some(hosted) = self.groups.hosted.get_mut(group) {
            hosted.router.handle_reply(self.turn, from, answered);
            self.groups.mark_group(group);
        }
    }

    /// Handles a forwarded request that gets no answer.
    pub(crate) fn handle_unanswered(&mut self, group: GroupId, request: Unanswered) {
        if let Some(hosted) = self.groups.hosted.get_mut(group) {
            hosted.router.handle_unanswered(request, &mut self.turn.answers);
            self.groups.mark_group(group);
        }
    }

    /// Gives the dirty groups without a replica their turn.
    #[inline]
    pub(crate) fn visit_absent(&mut self) {
        while let Some(group) = self.groups.dirty_absent.first().copied() {
            self.retry_held(group);
            self.groups.follow_share(self.turn, group, Default::default());
            self.groups.dirty_absent.remove(&group); // last, since sending marks the group again
            #[cfg(feature = "simulation")]
            if runtime::probe::is_on() {
                self.groups.touched.push(group);
            }
        }
    }

    /// Offers a group's held requests again, while its leader takes them.
    pub(crate) fn retry_held(&mut self, group: GroupId) {
        let (mut replica, mut router) = self.groups.parts(group);
        match &mut replica {
            Some(replica) => _ = replica.settle_route(router, &mut self.turn.answers),
            None if router.forwarded().is_empty() => {}
            None => _ = router.settle(EntryId::ZERO, &mut self.turn.answers),
        }
        for offers in 0_u64.. {
            runtime::assert_in_tests!(offers < OFFERS_MAX, "the offers of held requests come to an end");
            replica.iter_mut().for_each(|replica| replica.hold_woken(router));
            if !router.has_waiting() {
                return;
            }
            let Some(target) = target_of(replica.as_deref(), router, self.turn) else { return };
            if !router.is_open_to(target) || router.is_backing_off(target.node, self.turn.now) {
                return self.resolve_doubts(group, target);
            }
            router.end_killed(target, &mut self.turn.answers);
            if !router.has_held() {
                return;
            }
            if router.first_held().is_some_and(is_bundle_of_scripts)
                && let Some(replica) = &mut replica
            {
                replica.gather_scripts(router, self.turn.now);
            }
            let (mut some, rest) = router.take_portion();
            let sent = self.send_to_leader(group, &some.iter().map(Request::offer).collect::<Offers<'_>>());
            (replica, router) = self.groups.parts(group);
            let may_lead = |head| replica.as_ref().is_some_and(|replica| replica.may_lead(head));
            let back =
                some[sent..].iter().take_while(|it| it.head.is_forwarded && !may_lead(&it.head)).count();
            some.drain(..sent + back)
                .skip(sent)
                .for_each(|it| self.turn.answers.retry(it.offer(), Retry::NotLeader));
            let has_room = some.is_empty() || back > 0 || replica.as_deref().is_some_and(Replica::has_woken);
            replica.iter_mut().for_each(|replica| replica.note_held_taken(sent + back));
            router.put_back(some, rest);
            if !has_room
                && !replica.as_mut().is_some_and(|replica| overtake(replica, router, self.turn, self.peers))
            {
                return;
            }
        }
    }

    /// Has held requests offered again if one found no room. A batch may be durable by now, or a frame sent.
    pub(crate) fn wake_held(&mut self) {
        if std::mem::take(&mut self.groups.lacked_room) {
            for place in 0..self.groups.waiting.len() {
                let number = self.groups.waiting[place];
                if self.groups.with_router(number).1.has_held() {
                    self.groups.mark_dirty(number);
                }
            }
            let Groups { absent, dirty_absent, hosted, .. } = self.groups;
            dirty_absent.extend(absent.iter().filter(|group| hosted[**group].router.has_held()));
        }
    }
}

/// Moves independent reads to the front of the held requests, and returns whether any have moved.
fn overtake(replica: &Replica, router: &mut Router, turn: &Turn, peers: &Peers) -> bool {
    if replica.is_passable() {
        let unix_ms = replica.unix_ms(peers, turn.now);
        return router.put_reads_first(|read| replica.lets_pass(read.offer(), unix_ms));
    }
    router.cause() == Cause::Slowed && router.put_reads_first(|_| true)
}

/// Where the requests of a group go.
#[inline]
fn target_of(replica: Option<&Replica>, router: &Router, turn: &Turn) -> Option<Target> {
    replica.map_or_else(|| router.guest()?.target(), |replica| replica.target(router, turn))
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

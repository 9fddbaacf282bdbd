//! The way of a request to its group's leader.
//!
//! | the leader is | the request |
//! |---|---|
//! | this replica | passes the locks, is screened or decided if it must be, and led (`leading.rs`) |
//! | on another node | is passed on, and waits in that link's outbox |
//! | unknown, busy, or has no room | is held in the group's route |
//!
//! A request for a group of another shard crosses the mesh first.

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
use super::replica::passed::Target;
use crate::request::control::{FENCE_REQUEST, fence_in_answer};
use crate::request::feed::Outcomes;
use crate::request::{
    Kind, Offer, Offers, Outcome, ReplyTo, Request, RequestHead, Trace, Unanswered, encoded, origin,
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
                None if self.groups.table.is_retired(head.group) => self.turn.answers.give_back((head, body)),
                None if head.proxied => self.turn.answers.send_back(head.reply_to, &encoded(body)),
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

    /// Has a replica lead requests or pass them on, and holds the rest.
    fn offer(&mut self, number: usize, requests: &[Offer<'_>]) {
        let route = &mut self.groups.replicas[number].route;
        let admitted: Vec<Offer<'_>>;
        let requests = if route.turned_away.is_empty() {
            requests
        } else {
            let back: Vec<Offer<'_>>;
            (back, admitted) = requests.iter().partition(|(head, _)| route.turns_away(head.reply_to));
            back.iter().for_each(|(head, _)| self.turn.answers.fail(head.reply_to, Outcome::NotLeader));
            &admitted
        };
        let sent = self.send_to_leader(number, requests);
        let replica = &mut self.groups[number];
        for &(head, body) in &requests[sent..] {
            let bytes = encoded(body);
            // Only a request's first node knows where to send it next.
            if head.proxied && (!replica.may_lead(head) || replica.route.is_full()) {
                if replica.may_lead(head) {
                    replica.route.turn_away(head.reply_to);
                }
                self.turn.answers.send_back(head.reply_to, &bytes);
            } else {
                replica.route.hold(Request { head: *head, bytes });
            }
        }
    }

    /// Sends requests to the leader as far as it has room, and returns how many. None overtakes a held one.
    fn send_to_leader(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        self.groups.mark_dirty(number);
        self.groups.follow_core(self.log, number);
        let (me, replica) = (self.turn.node(), &mut self.groups[number]);
        let target =
            replica.target(self.turn).filter(|to| !replica.route.has_held() && replica.route.is_open_to(*to));
        replica.route.is_crowded &= target.is_none();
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
            Some(target) => self.pass_on(number, target, requests),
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

    /// Passes requests on to the leader's node, up to the first that was passed on to this one.
    fn pass_on(&mut self, number: usize, target: Target, requests: &[Offer<'_>]) -> usize {
        let replica = &mut self.groups.replicas[number];
        let Some(link) = self.peers.for_group(target.node, replica.group) else { return 0 };
        let (unix_ms, patience) =
            (replica.unix_ms(self.peers, self.turn.now).unwrap_or(0), replica.patience());
        let (mut count, keeps_writers) = (0, self.turn.directory.has_tracking_clients());
        if keeps_writers && target.is_guest {
            replica.poll(self.turn, self.peers);
        }
        let passed_at = (unix_ms, replica.heard_applied());
        for &(head, body) in requests.iter().take_while(|(head, _)| !head.proxied) {
            let term = target.term.filter(|_| body.encoded_bytes() <= origin::REQUEST_BYTES_MAX);
            // A leader can send only a traced script back, so any other becomes a transaction at once.
            let mut spans = term.is_none() && head.kind == Kind::Decide && head.reply_to.lane().may_span();
            runtime::mutant!("spans.untraced_is_forwarded" => spans &= replica.has_locks);
            if spans || replica.route.barriers.stop(head.reply_to) {
                replica.route.barriers.answer((head, body), &mut self.turn.answers);
                count += 1;
                continue;
            }
            let (target, deadline) = (Target { term, ..target }, head.deadline.max(patience));
            if !replica.route.is_open_to(target) {
                break;
            }
            let mut trace = Trace::new(term, replica.route.passed.awaited(self.peers.next_sequence(link)));
            trace.lane = head.reply_to.lane();
            let trace = if target.is_guest { trace.kept() } else { trace };
            let Some(sent) = self.peers.pass_on(link, RequestHead { deadline, ..*head }, trace, body) else {
                (self.groups.lacked_room, replica.route.is_crowded) = (true, self.peers.is_up(link));
                break;
            };
            if let Some(term) = term.filter(|_| keeps_writers && head.kind.may_write()) {
                replica.writers.push((term, sent.0), head.reply_to);
            }
            replica.route.passed.push(target, sent, *head, passed_at);
            count += 1;
        }
        count
    }

    /// Asks a leader what has become of the requests that this node has passed on as a guest.
    fn inquire(&mut self, number: usize, target: Target, head: RequestHead) {
        let replica = &mut self.groups.replicas[number];
        let Some(inquiry) = replica.route.passed.inquiry(target.term.unwrap_or(replica.raft.term())) else {
            return;
        };
        if target.node == self.turn.node() {
            replica.take_outcomes(replica.outcomes(target.node, inquiry), &mut self.turn.answers);
            replica.route.has_claimed = true;
        } else if let Some(link) = self.peers.for_group(target.node, replica.group)
            && let Some((sequence, _)) =
                self.peers.pass_on(link, head, Trace::new(target.term, 0), &inquiry.encode())
        {
            replica.route.passed.inquiry_is_sent(sequence);
        }
    }

    /// Asks a leader for a fence, if it still leads and its link has lost writes.
    fn ask_for_fence(&mut self, number: usize, target: Target) {
        let (replica, now) = (&mut self.groups.replicas[number], self.turn.now);
        let deadline = Time(now.0 + self.turn.settings.deadline_us);
        let head = RequestHead { kind: Kind::Control, ..RequestHead::own(replica.group, deadline) };
        if replica.route.is_backing_off(target.node, now) {
            return;
        }
        if replica.route.passed.are_of_guest() {
            return self.inquire(number, target, head);
        }
        if replica.route.passed.wants_fence(target)
            && let Some(link) = self.peers.for_group(target.node, replica.group)
            && let Some((sequence, _)) =
                self.peers.pass_on(link, head, Trace::new(target.term, 0), &FENCE_REQUEST)
        {
            replica.route.passed.fence_is_asked(sequence);
        }
    }

    /// Handles the answer of the node `from` to a request that was passed on.
    pub(crate) fn handle_reply(
        &mut self,
        from: NodeId,
        Answered { sequence, head, outcome, bytes }: Answered<'_>,
    ) {
        let Some(number) = self.groups.number_of(head.group) else { return };
        let replica = &mut self.groups.replicas[number];
        if replica.route.passed.end_inquiry(sequence) {
            Outcomes::decode(&bytes)
                .into_iter()
                .for_each(|outcomes| replica.take_outcomes(outcomes, &mut self.turn.answers));
            // The leader has not applied enough yet, or is none.
            if !replica.settle_route(&mut self.turn.answers) && !replica.route.passed.is_empty() {
                replica.route.sent_back_by(from, self.turn.now);
            }
            return self.groups.mark_dirty(number);
        }
        match outcome {
            Outcome::NotLeader => replica.route.sent_back_by(from, self.turn.now),
            Outcome::Done => {
                replica.route.was_served();
                replica.note_progress(self.turn);
            }
            Outcome::Spans => {
                let route = &mut replica.route;
                if let Some(request) = route.passed.copy_of(sequence)
                    && route.passed.handle_answer(sequence, outcome)
                {
                    route.barriers.answer(request.offer(), &mut self.turn.answers);
                }
            }
            _ => {}
        }
        let passed = &mut replica.route.passed;
        if !passed.handle_fence(sequence, || fence_in_answer(&bytes))
            && passed.handle_answer(sequence, outcome)
        {
            self.turn.answers.push_bytes(head.reply_to, outcome, bytes);
        }
        self.groups.mark_dirty(number);
    }

    /// Handles a passed-on request that gets no answer.
    pub(crate) fn handle_unanswered(&mut self, Unanswered { sequence, head, silence }: Unanswered) {
        let Some(number) = self.groups.number_of(head.group) else { return };
        let passed = &mut self.groups[number].route.passed;
        if !passed.end_inquiry(sequence)
            && !passed.handle_fence(sequence, || None)
            && passed.handle_silence(sequence, silence)
        {
            self.turn.answers.fail(head.reply_to, Outcome::Unknown);
        }
        self.groups.mark_dirty(number);
    }

    /// Offers a replica's held requests again, while its leader takes them.
    pub(crate) fn retry_held(&mut self, number: usize) {
        self.groups.replicas[number].settle_route(&mut self.turn.answers);
        loop {
            let (replica, now) = (&mut self.groups.replicas[number], self.turn.now);
            if replica.parked.is_woken {
                replica.unpark();
            }
            if !replica.route.has_held() && !replica.route.passed.is_stalled() {
                return;
            }
            let Some(target) = replica.target(self.turn) else { return };
            if !replica.route.is_open_to(target) || replica.route.is_backing_off(target.node, now) {
                return self.ask_for_fence(number, target);
            }
            let (mut some, rest) = replica.route.take_portion();
            let sent = self.send_to_leader(number, &some.iter().map(Request::offer).collect::<Offers<'_>>());
            let replica = &mut self.groups.replicas[number];
            let goes_back = |request: &&Request| request.head.proxied && !replica.may_lead(&request.head);
            let back = some[sent..].iter().take_while(goes_back).count();
            some.drain(..sent + back)
                .skip(sent)
                .for_each(|it| self.turn.answers.send_back(it.head.reply_to, &it.bytes));
            let has_room = some.is_empty() || back > 0 || replica.parked.is_woken;
            replica.route.put_back(some, rest);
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
                if self.groups[number].route.has_held() {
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
    if !may_cross || !turn.mesh.ask(owner, RequestHead { reply_to, ..*head }, encoded(body)) {
        turn.answers.fail(head.reply_to, Outcome::Refused);
    }
}

//! Requests on their way to where they can be answered: this replica, another shard, another node, or a
//! place to wait.

use raft::{GroupId, NodeId};
use runtime::Disk;

use super::Shard;
use super::clocks::{Told, own_head};
use super::no_ops::Writes;
use super::replica::Led;
use super::request::{Encode, Kind, Outcome, ReplyTo, Request, RequestHead, Requests, encoded};
use crate::resp::Redirect;

/// So many groups are fetched from memory at once: a processor has about as many reads under way.
const PREFETCHED_GROUPS: usize = 16;

/// Which of a turn's requests each replica got; the memory is reused from turn to turn.
#[derive(Default)]
pub(crate) struct Buckets {
    by_replica: Vec<Vec<u32>>,
    touched: Vec<usize>,
}

impl Buckets {
    fn add(&mut self, replica: usize, request: usize) {
        if self.by_replica.len() <= replica {
            self.by_replica.resize_with(replica + 1, Vec::new);
        }
        if self.by_replica[replica].is_empty() {
            self.touched.push(replica);
        }
        self.by_replica[replica].push(u32::try_from(request).expect("one turn's requests are bounded"));
    }
}

impl<D: Disk> Shard<D> {
    /// Sends every request of the turn on its way. Each group's stay in their order.
    pub(super) fn dispatch(&mut self, requests: &Requests<'_>) {
        if requests.is_empty() {
            return;
        }
        let mut buckets = std::mem::take(&mut self.buckets);
        for (number, (head, body)) in requests.as_slice().iter().enumerate() {
            match self.local(head.group) {
                Some(replica) => buckets.add(replica, number),
                None if self.is_ours(head.group) => self.wait_for_start(*head, body),
                None => self.send_to_owner(*head, body),
            }
        }
        for some in buckets.touched.chunks(PREFETCHED_GROUPS) {
            self.log.prefetch(some.iter().map(|replica| self.replicas[*replica].group));
            for replica in some {
                let numbers = &mut buckets.by_replica[*replica];
                let at = |number: &u32| &requests.as_slice()[*number as usize];
                self.offer(*replica, numbers.iter().map(at).map(|(head, body)| (*head, body as &dyn Encode)));
                numbers.clear();
            }
        }
        buckets.touched.clear();
        self.buckets = buckets;
    }

    /// Offers requests to one replica: it leads them, passes them on, or holds them.
    pub(super) fn offer<'a>(
        &mut self,
        replica: usize,
        requests: impl Iterator<Item = (RequestHead, &'a dyn Encode)> + Clone,
    ) {
        let given = self.give(replica, requests.clone());
        for (head, body) in requests.skip(given) {
            self.hold(replica, head, body);
        }
    }

    /// Gives requests to who can answer them, this replica or the node that leads, in their order and as far as there is room.
    /// How many were given: none while older ones are held.
    fn give<'a>(
        &mut self,
        replica: usize,
        requests: impl Iterator<Item = (RequestHead, &'a dyn Encode)> + Clone,
    ) -> usize {
        self.mark_dirty(replica);
        // A new leader's no-op stands in the log before anything it proposes.
        self.take_events(replica);
        let me = self.directory.node;
        let group = &mut self.replicas[replica];
        let leader = if group.raft.is_leader() { Some(me) } else { group.raft.leader() };
        let leader = leader.filter(|leader| !group.route.has_held() && group.route.open_to(*leader));
        group.route.is_crowded &= leader.is_none();
        match leader {
            Some(leader) if leader == me => {
                let given = self.lead(replica, requests.clone());
                self.note_demand(replica, requests.take(given).map(|(head, _)| head.reply_to));
                given
            }
            Some(leader) => self.pass_on(replica, leader, requests),
            None => 0,
        }
    }

    /// Notes at which nodes requests to a group that is led here arrived. Clients that follow redirections come to the leader wherever it
    /// is, so they attract no group.
    fn note_demand(&mut self, replica: usize, requests: impl Iterator<Item = ReplyTo>) {
        if self.settings.options.redirect == Redirect::Moved {
            return;
        }
        let me = self.directory.node;
        let mut from = (me, 0);
        for reply_to in requests {
            let node = if let ReplyTo::Peer { node, .. } = reply_to { node } else { me };
            if node != from.0 {
                self.demand.arrived(replica, from.0, from.1);
                from = (node, 0);
            }
            from.1 += 1;
        }
        self.demand.arrived(replica, from.0, from.1);
    }

    /// Has this replica lead requests, as far as there is room.
    fn lead<'a>(
        &mut self,
        replica: usize,
        requests: impl Iterator<Item = (RequestHead, &'a dyn Encode)> + Clone,
    ) -> usize {
        if requests.clone().any(|(head, _)| head.kind == Kind::Run) && !self.replicas[replica].has_stopped() {
            return self.lead_and_decide(replica, &requests.collect::<Vec<_>>());
        }
        self.lead_plain(replica, requests)
    }

    /// Has this replica lead requests that it need not decide on: all of them or, for lack of room, none.
    pub(super) fn lead_plain<'a>(
        &mut self,
        replica: usize,
        requests: impl Iterator<Item = (RequestHead, &'a dyn Encode)> + Clone,
    ) -> usize {
        let group = &self.replicas[replica];
        if group.has_stopped() {
            return self.lead_stopped(replica, requests);
        }
        let is_unknown =
            |(head, body): (RequestHead, &dyn Encode)| head.kind == Kind::Write && !group.knows(body);
        let unknown: Vec<usize> =
            requests.clone().enumerate().filter(|(_, one)| is_unknown(*one)).map(|(at, _)| at).collect();
        // The log is full and its disk too. Waiting may not help, so writes are refused at once; all else goes on.
        let is_stuck = self.log.is_stuck();
        let refusal = |at: usize, head: &RequestHead| match head.kind {
            Kind::Write if unknown.binary_search(&at).is_ok() => Some(Outcome::NotKnown),
            Kind::Write if is_stuck => Some(Outcome::NoSpace),
            _ => None,
        };
        let led = requests.clone().enumerate().filter(|(at, (head, _))| refusal(*at, head).is_none());
        let led = led.map(|(_, one)| one);
        let writes = || led.clone().any(|(head, _)| head.kind == Kind::Write);
        let has_room = is_stuck || self.log.has_room() && (self.log.has_room_for_entries() || !writes());
        let unix_ms = self.clocks.unix_ms(self.now);
        // Right after a start nobody may know the time yet.
        let is_early = unix_ms.is_none() && led.clone().any(|(head, body)| group.needs_time(&head, body));
        if !has_room || is_early {
            (self.lacked_room, self.replicas[replica].route.is_crowded) = (true, true);
            return 0;
        }
        let asked = led.clone().map(|(_, body)| Some(encoded(body)));
        let time = unix_ms.filter(|_| !is_stuck).and_then(|unix_ms| group.timely(unix_ms, asked));
        let time_head = own_head(group.group, self.now);
        let group = &mut self.replicas[replica];
        let done = match &time {
            None => {
                let Some(writes) = group.judge_writes(led.clone()) else { return 0 };
                group.lead(self.now, unix_ms, &mut self.log, writes, led.clone())
            }
            Some(time) => {
                let told = Told { index: group.raft.last().next(), told_at: self.now };
                let led = led.clone().map(|(head, body)| (head, body as &dyn Encode));
                let all = std::iter::once((time_head, time as &dyn Encode)).chain(led);
                let done = group.lead(self.now, unix_ms, &mut self.log, Writes::Logged, all);
                if done == Led::All {
                    group.time = told;
                }
                done
            }
        };
        if done != Led::All {
            (self.lacked_room, self.replicas[replica].route.is_crowded) = (true, true);
            return 0;
        }
        let mut count = 0;
        for (at, (head, body)) in requests.enumerate() {
            count += 1;
            if let Some(outcome) = refusal(at, &head) {
                self.answers.fail(head.reply_to, outcome);
            } else if head.kind == Kind::Control {
                self.control(replica, head, body);
            }
        }
        count
    }

    /// Passes requests on to the node that leads, but for those that another node has passed on to this one.
    fn pass_on<'a>(
        &mut self,
        replica: usize,
        leader: NodeId,
        requests: impl Iterator<Item = (RequestHead, &'a dyn Encode)>,
    ) -> usize {
        let Some(link) = self.links.for_group(leader, self.replicas[replica].group) else { return 0 };
        let mut count = 0;
        for (head, body) in requests {
            if head.proxied {
                return count;
            }
            if !self.links.pass_on(link, head, body) {
                (self.lacked_room, self.replicas[replica].route.is_crowded) = (true, self.links.is_up(link));
                return count;
            }
            self.replicas[replica].route.passed_on(leader);
            count += 1;
        }
        count
    }

    /// Keeps a request until its group has a leader that has room for it. One that another node passed on goes back instead if this
    /// replica does not lead, or holds too much: its first node asks again.
    fn hold(&mut self, replica: usize, head: RequestHead, body: &dyn Encode) {
        let bytes = encoded(body);
        let group = &mut self.replicas[replica];
        if head.proxied && (!group.raft.is_leader() || group.route.is_full()) {
            self.answers.push(head.reply_to, Outcome::NotLeader, |out| out.extend_from_slice(&bytes));
            return;
        }
        group.route.hold(Request { head, bytes });
    }

    /// Offers what `replica` holds again, if there may be a way now.
    pub(super) fn retry_held(&mut self, replica: usize) {
        if !self.replicas[replica].route.has_held() {
            return;
        }
        self.take_events(replica); // so that nothing comes in front of what is taken out here
        loop {
            let group = &mut self.replicas[replica];
            let leads = group.raft.is_leader();
            let leader = if leads { Some(self.directory.node) } else { group.raft.leader() };
            if !leader
                .is_some_and(|leader| group.route.open_to(leader) && !group.route.rests(leader, self.now))
            {
                return;
            }
            let (mut some, rest) = group.route.take_some();
            if some.is_empty() {
                return;
            }
            let offered = some.iter().map(|request| (request.head, &request.bytes as &dyn Encode));
            let given = self.give(replica, offered);
            some.drain(..given);
            // What another node sent to a leader goes back there: only that node knows where to send it next.
            let goes_back = some.first().is_some_and(|request| request.head.proxied) && !leads;
            if goes_back {
                let Request { head, bytes } = some.remove(0);
                self.answers.push(head.reply_to, Outcome::NotLeader, |out| out.extend_from_slice(&bytes));
            }
            let has_room = some.is_empty() || goes_back;
            self.replicas[replica].route.put_back(some, rest);
            if !has_room {
                return;
            }
        }
    }

    /// Has groups that hold requests try again if some found no room since: a batch may be durable now, or a frame sent.
    pub(super) fn look_for_room(&mut self) {
        if !std::mem::take(&mut self.lacked_room) {
            return;
        }
        for at in 0..self.watched.waiting.len() {
            let number = self.watched.waiting[at];
            if self.replicas[number].route.has_held() {
                self.mark_dirty(number);
            }
        }
    }

    /// Whether this shard has `group`, or will once the cluster has formed.
    fn is_ours(&self, group: GroupId) -> bool {
        let placement = self.directory.placement;
        placement.has(group) && placement.shard_of(group) == self.shard
    }

    /// The cluster has not formed yet: the request waits for that as it would for a leader.
    fn wait_for_start(&mut self, head: RequestHead, body: &dyn Encode) {
        let bytes = encoded(body);
        if head.proxied {
            return self.answers.fail(head.reply_to, Outcome::Refused);
        }
        self.unstarted.hold(Request { head, bytes });
    }

    /// The groups have started: what waited for that is offered to them.
    pub(super) fn offer_unstarted(&mut self) {
        for request in self.unstarted.take_held() {
            let Some(replica) = self.local(request.head.group) else { continue };
            self.offer(replica, std::iter::once((request.head, &request.bytes as &dyn Encode)));
        }
    }

    /// The group is another shard's: the request crosses the mesh, the answer comes back the same way.
    fn send_to_owner(&mut self, mut head: RequestHead, body: &dyn Encode) {
        let ReplyTo::Client { socket, slot, part } = head.reply_to else {
            // Peers and callers of the library ask the owner in the first place.
            self.answers.fail(head.reply_to, Outcome::Refused);
            return;
        };
        let bytes = encoded(body);
        head.reply_to = ReplyTo::Mesh { shard: self.shard, socket, slot, part };
        let owner = self.directory.placement.shard_of(head.group);
        if owner == self.shard || !self.mesh.ask(owner, head, bytes) {
            self.answers.fail(ReplyTo::Client { socket, slot, part }, Outcome::Refused);
        }
    }

    /// The local number of a group of this shard.
    pub(crate) fn local(&self, group: GroupId) -> Option<usize> {
        let placement = self.directory.placement;
        if !placement.has(group) || placement.shard_of(group) != self.shard {
            return None;
        }
        if group == GroupId(0) {
            return self.replicas.len().checked_sub(1); // see Placement::hosted_by
        }
        let number = usize::try_from((group.0 - 1) / u32::from(placement.shards)).ok()?;
        (number < self.replicas.len()).then_some(number)
    }
}

//! The requests that wait at a leader for blocks, each with the rest of its lane, and what probes have found about the next requests.

use std::collections::{BTreeMap, VecDeque};

use raft::Time;

use crate::request::{Kind, Lane, Offer, ReplyTo, Request, RequestHead};
use crate::shard::groups::router::{HELD_BYTES_MAX, HELD_REQUESTS_MAX};

/// The most requests at the front of the group's queue whose warmth is found before their turn.
const WINDOW: usize = 256;
/// After this many loads a request holds up its group, so that it ends even with a cache that is too small.
const LOADS_MAX: u8 = 32;
/// A request that needs [`WIDE_LOADS`] does so earlier: when it has waited for its time until the timeout, divided by this.
const TIME_DIVISOR: u64 = 8;
/// After this many loads for one request the window narrows, since the blocks of many deep searches would evict each other.
const WIDE_LOADS: u8 = 4;
const NARROW_WINDOW: usize = 4;
/// The most kills that are remembered, since a request that times out leaves its kill behind.
const KILLED_MAX: usize = 64;

/// What a leader knows about the blocks of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Warmth {
    Unprobed,
    /// It can be led.
    Warm,
    /// It has missed a block.
    Cold,
}

/// The cold lanes by the state of the blocks that they have missed.
#[derive(Default)]
struct Blocks {
    requested: Vec<LaneName>,
    /// By the number of their load.
    in_load: BTreeMap<u64, Vec<LaneName>>,
    loaded: Vec<LaneName>,
}

/// The size of all cold lanes.
#[derive(Default)]
struct Size {
    requests: usize,
    bytes: usize,
}

impl Size {
    fn remove(&mut self, request: &Request) {
        self.requests -= 1;
        self.bytes -= request.bytes.len();
    }
}

/// How long the first request of a lane has waited aside.
#[derive(Clone, Copy)]
struct Wait {
    since: Time,
    timeout: Time,
    loads: u8,
    /// Its time is too short for more loads that the cache may not keep.
    is_late: bool,
}

impl Wait {
    /// Whether the request holds up its group at its next miss.
    fn is_over(self) -> bool {
        self.is_late || self.loads >= LOADS_MAX || runtime::mutant!("write.loads_once")
    }
}

/// A cold request, and the later ones of its lane.
struct ColdLane {
    requests: VecDeque<Request>,
    wait: Wait,
}

/// The cold lanes of a leader.
#[derive(Default)]
pub(crate) struct ColdLanes {
    lanes: BTreeMap<LaneName, ColdLane>,
    size: Size,
    blocks: Blocks,
    /// The first request of each lane that is offered again.
    woken: BTreeMap<LaneName, (ReplyTo, Wait)>,
    /// Some request has come from outside this node's own lane. Until then none could pass, so they are probed only after a miss.
    has_other_lanes: bool,
    /// One for each request at the front of the group's queue. They affect speed only.
    warmths: VecDeque<(ReplyTo, Warmth)>,
    /// The requests whose scripts were killed in a decision that has missed blocks, oldest first.
    killed: VecDeque<ReplyTo>,
}

/// The name of a cold lane.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LaneName {
    /// Its node, if that is another one.
    node: Option<raft::NodeId>,
    lane: Lane,
    /// A step waits alone, and is named by its shard and its number there.
    step: Option<(Option<u16>, u64)>,
}

pub(crate) fn lane_of(to: ReplyTo) -> LaneName {
    let (node, request) = match to {
        ReplyTo::Peer { node, shard, sequence, .. } => (Some(node), Some((Some(shard), sequence))),
        _ => (None, to.ticket().map(|ticket| (ticket.origin, ticket.reply))),
    };
    let is_merged = node.is_some() && runtime::mutant!("write.cold_holds_its_node");
    let lane = if is_merged { Lane::Node } else { to.lane().name() };
    LaneName { node, lane, step: request.filter(|_| !lane.keeps_order()) }
}

impl ColdLanes {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }

    /// Whether further cold requests must stay in the group's queue, which has the same limits.
    pub(crate) fn is_full(&self) -> bool {
        self.size.requests >= HELD_REQUESTS_MAX || self.size.bytes >= HELD_BYTES_MAX
    }

    /// Whether a request must wait behind a cold one.
    pub(crate) fn has_lane_of(&self, to: ReplyTo) -> bool {
        !self.is_empty()
            && to.lane().keeps_order()
            && self.lanes.contains_key(&lane_of(to))
            && !runtime::mutant!("write.passes_own_cold_write")
    }

    fn wait_of(&self, to: ReplyTo) -> Option<Wait> {
        self.woken.get(&lane_of(to)).filter(|(first, _)| *first == to).map(|(_, wait)| *wait)
    }

    /// Aligns the known warmths with the requests that are offered.
    pub(crate) fn follow_queue(&mut self, requests: &[Offer<'_>]) {
        let targets = || requests.iter().take(WINDOW).map(|(head, _)| head.reply_to);
        if let Some(place) = targets().zip(&self.warmths).position(|(to, (known, _))| to != *known) {
            self.warmths.truncate(place);
        }
        let known = self.warmths.len();
        self.warmths.extend(targets().skip(known).map(|to| (to, Warmth::Unprobed)));
    }

    /// The warmth of each request, up to the first that is not probed.
    pub(crate) fn warmths(&self) -> impl Iterator<Item = Warmth> {
        let all = self.warmths.iter().take(WINDOW).map(|(_, warmth)| *warmth);
        all.take_while(|warmth| *warmth != Warmth::Unprobed)
    }

    /// The places of the requests to probe now. Those for which `needs_probe` is false count as warm.
    pub(crate) fn choose_probes(
        &mut self,
        requests: &[Offer<'_>],
        has_lately_missed: bool,
        keys_ahead_max: usize,
        needs_probe: impl Fn(Offer<'_>) -> bool,
    ) -> Vec<usize> {
        let window_after = |loads| if loads < WIDE_LOADS { keys_ahead_max } else { NARROW_WINDOW };
        let (mut places, mut end, mut starved) = (Vec::new(), WINDOW, None);
        for (place, &request) in requests.iter().enumerate() {
            let Some(&(to, warmth)) = self.warmths.get(place).filter(|_| place < end) else { break };
            if warmth != Warmth::Unprobed {
                continue;
            }
            let (wait, name) = (self.wait_of(to), lane_of(to));
            if wait.is_some_and(Wait::is_over) {
                starved = Some(name);
            }
            let is_far_behind = |lane: &ColdLane| lane.requests.len() >= window_after(lane.wait.loads);
            self.has_other_lanes |= name != LaneName::default();
            if starved == Some(name) || !(self.has_other_lanes || has_lately_missed) || !needs_probe(request)
            {
                self.warmths[place].1 = Warmth::Warm;
            } else if to.lane().keeps_order() && self.lanes.get(&name).is_some_and(is_far_behind) {
                self.warmths[place].1 = Warmth::Cold;
            } else {
                end = end.min(place + window_after(wait.map_or(0, |wait| wait.loads)));
                places.push(place);
            }
        }
        places
    }

    /// Takes the results of the probes at some places.
    pub(crate) fn note_probes(&mut self, found: Vec<(usize, Warmth)>) {
        for (place, warmth) in found {
            self.warmths.get_mut(place).into_iter().for_each(|(_, known)| *known = warmth);
        }
    }

    /// Marks the requests whose decisions have missed blocks. False: they cannot wait aside, so their group must wait.
    pub(crate) fn note_missed(&mut self, missed: &[&RequestHead]) -> bool {
        let place_of = |head: &&RequestHead| {
            let to = head.reply_to;
            let place = self.warmths.iter().take(WINDOW).position(|known| *known == (to, Warmth::Warm))?;
            let may_wait = to.lane().keeps_order()
                && !self.wait_of(to).is_some_and(Wait::is_over)
                && !(head.kind == Kind::Decide && runtime::mutant!("decide.cold_holds_all"));
            may_wait.then_some((place, Warmth::Cold))
        };
        let found: Option<Vec<_>> = missed.iter().map(place_of).collect();
        found.filter(|found| !found.is_empty()).map(|found| self.note_probes(found)).is_some()
    }

    pub(crate) fn note_kill(&mut self, to: ReplyTo) {
        if self.killed.len() == KILLED_MAX {
            self.killed.pop_front();
        }
        self.killed.push_back(to);
    }

    /// The place of the first request whose script has been killed.
    pub(crate) fn first_killed(&self, requests: &[Offer<'_>]) -> Option<usize> {
        let place_of = |to: &ReplyTo| requests.iter().position(|(head, _)| head.reply_to == *to);
        self.killed.iter().filter_map(place_of).min()
    }

    pub(crate) fn forget_kill(&mut self, to: ReplyTo) {
        self.killed.retain(|killed| *killed != to);
    }

    /// Adds a request to its cold lane, which may be a new one.
    pub(crate) fn add(&mut self, now: Time, timeout: Time, request: Request) {
        let to = request.head.reply_to;
        let (since, loads) = self.wait_of(to).map_or((now, 0), |wait| (wait.since, wait.loads));
        let [waited, allowed] = [now, timeout].map(|time| time.0.saturating_sub(since.0));
        let wait = Wait {
            since,
            timeout,
            loads,
            is_late: loads >= WIDE_LOADS - 1 && waited > allowed / TIME_DIVISOR,
        };
        let lane = self.lanes.entry(lane_of(to)).or_insert_with_key(|name| {
            self.blocks.requested.push(*name);
            ColdLane { requests: VecDeque::new(), wait }
        });
        self.size.requests += 1;
        self.size.bytes += request.bytes.len();
        lane.requests.push_back(request);
    }

    /// Forgets the first requests of the queue, which have left it.
    pub(crate) fn note_taken(&mut self, count: usize) {
        for (to, _) in self.warmths.drain(..count) {
            self.woken.remove(&lane_of(to));
        }
    }

    /// Has the loads so far count against no request, since they have served work that goes on.
    pub(crate) fn forget_loads(&mut self) {
        let of_lanes = self.lanes.values_mut().map(|lane| &mut lane.wait);
        for wait in of_lanes.chain(self.woken.values_mut().map(|(_, wait)| wait)) {
            (wait.loads, wait.is_late) = (0, false);
        }
    }

    /// Notes the load that brings the blocks which were missed so far.
    pub(crate) fn await_load(&mut self, load: u64) {
        self.blocks.in_load.entry(load).or_default().extend(std::mem::take(&mut self.blocks.requested));
    }

    /// Ends a load, and returns whether a lane can go on.
    pub(crate) fn end_load(&mut self, load: u64) -> bool {
        self.blocks.loaded.extend(self.blocks.in_load.remove(&load).into_iter().flatten());
        self.has_loaded()
    }

    #[inline]
    pub(crate) fn has_loaded(&self) -> bool {
        !self.blocks.loaded.is_empty()
    }

    /// Takes out the lanes whose blocks are loaded, for the front of the queue. A loaded block may lead to another, so they are probed again.
    pub(crate) fn take_loaded(&mut self) -> Vec<Request> {
        let mut requests = Vec::new();
        self.blocks.loaded.sort_unstable();
        for name in std::mem::take(&mut self.blocks.loaded) {
            let mut lane = self.lanes.remove(&name).expect("a lane that has ended is not named");
            lane.wait.loads = lane.wait.loads.saturating_add(1);
            self.woken.insert(name, (lane.requests[0].head.reply_to, lane.wait));
            requests.extend(lane.requests);
        }
        for request in requests.iter().rev() {
            self.size.remove(request);
            self.warmths.push_front((request.head.reply_to, Warmth::Unprobed));
        }
        requests
    }

    pub(crate) fn take_all(&mut self) -> Vec<Request> {
        std::mem::take(self).lanes.into_values().flat_map(|lane| lane.requests).collect()
    }

    /// Drops the requests of a node that will send them again.
    pub(super) fn drop_node(&mut self, node: raft::NodeId) {
        self.lanes.retain(|name, lane| {
            let stays = name.node != Some(node) || runtime::mutant!("write.cold_outlives_fence");
            if !stays {
                lane.requests.iter().for_each(|request| self.size.remove(request));
            }
            stays
        });
        self.forget_ended();
    }

    /// Gives `refuse` the requests whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Time, mut refuse: impl FnMut(&RequestHead)) {
        // A step that times out in the queue leaves its name behind, which no later request has.
        self.woken.retain(|name, (_, wait)| name.step.is_none() || wait.timeout > now);
        self.lanes.retain(|_, ColdLane { requests, .. }| {
            let overdue = requests.iter().take_while(|request| request.head.deadline <= now).count();
            for request in requests.drain(..overdue) {
                self.size.remove(&request);
                refuse(&request.head);
            }
            !requests.is_empty()
        });
        self.forget_ended();
    }

    /// Drops the names of the lanes that have ended, since a later lane of such a name waits for other blocks.
    fn forget_ended(&mut self) {
        let Blocks { requested, in_load, loaded } = &mut self.blocks;
        for names in in_load.values_mut().chain([requested, loaded]) {
            names.retain(|name| self.lanes.contains_key(name));
        }
    }
}

#[cfg(test)]
mod tests {
    use raft::GroupId;

    use super::*;
    use crate::request::{Purpose, Ticket, offers};

    #[test]
    fn a_request_that_keeps_missing_leaves_most_of_its_time_for_its_group() {
        let loads_aside = |load_time: u64| {
            let (mut lanes, to) = (ColdLanes::default(), ReplyTo::Handle { call: 1 });
            let head = RequestHead::new(GroupId(1), Kind::Write, to, Time(8000));
            (1..100).find(|load| {
                lanes.add(Time((load - 1) * load_time), head.deadline, Request { head, bytes: Vec::new() });
                lanes.await_load(*load);
                assert!(lanes.end_load(*load) && lanes.take_loaded().len() == 1);
                lanes.note_probes(vec![(0, Warmth::Warm)]);
                !lanes.note_missed(&[&head])
            })
        };
        assert_eq!([1, 100, 600].map(loads_aside), [32, 12, 4].map(Some));
    }

    #[test]
    fn a_step_that_starves_leaves_the_other_steps_of_its_node_aside() {
        let [starving, other] = [1, 2].map(|number| {
            let to = Ticket::new(
                runtime::SocketId::NONE,
                number,
                Purpose::Step { round: 0, group: GroupId(1), sponsor: crate::request::Sponsor::Clients },
            );
            RequestHead::new(GroupId(1), Kind::Read, ReplyTo::Client(to), Time(8000))
        });
        let (mut lanes, mut queue) = (ColdLanes::default(), Vec::new());
        for load in 1..=LOADS_MAX {
            for head in std::iter::once(starving).chain((load == LOADS_MAX).then_some(other)) {
                lanes.add(Time(0), head.deadline, Request { head, bytes: Vec::new() });
            }
            lanes.note_taken(queue.len());
            lanes.await_load(load.into());
            assert!(lanes.end_load(load.into()));
            queue =
                Vec::from_iter(lanes.take_loaded().into_iter().map(|request| (request.head, request.bytes)));
        }
        assert_eq!(lanes.choose_probes(&offers(&queue), true, WINDOW, |_| true), [1]);
        lanes.expire(Time(8000), |_| {});
        assert!(lanes.woken.is_empty());
    }

    #[test]
    fn full_lanes_get_room_by_a_deadline_and_by_their_own_load() {
        let (mut lanes, mut refused) = (ColdLanes::default(), Vec::new());
        for call in 1..=4 {
            assert!(!lanes.is_full());
            let head = RequestHead::new(GroupId(1), Kind::Write, ReplyTo::Handle { call }, Time(call));
            lanes.add(Time(0), head.deadline, Request { head, bytes: vec![0; HELD_BYTES_MAX / 4] });
        }
        assert!(lanes.is_full());
        lanes.expire(Time(1), |head| refused.push(head.deadline));
        assert_eq!((refused, lanes.is_full()), (vec![Time(1)], false));
        lanes.await_load(7);
        assert_eq!([6, 7].map(|load| lanes.end_load(load)), [false, true]);
        assert!(lanes.take_loaded().iter().map(|request| request.head.deadline.0).eq(2..=4));
        assert!(lanes.is_empty());
    }

    #[test]
    fn a_load_wakes_only_its_own_lanes_and_a_dropped_node_frees_its_room() {
        let mut lanes = ColdLanes::default();
        for (load, node) in [(1, 2), (2, 3), (3, 4), (4, 2)].map(|(load, node)| (load, raft::NodeId(node))) {
            lanes.drop_node(node);
            let routing = Default::default();
            let to = ReplyTo::Peer { node, shard: 0, sequence: load, routing, is_speculative: false };
            let head = RequestHead::new(GroupId(1), Kind::Write, to, Time(load));
            lanes.add(Time(0), head.deadline, Request { head, bytes: vec![0; 10] });
            lanes.await_load(load);
        }
        assert_eq!([1, 3].map(|load| lanes.end_load(load)), [false, true]);
        assert!(lanes.take_loaded().iter().map(|request| request.head.deadline).eq([Time(3)]));
        assert_eq!((lanes.size.requests, lanes.size.bytes, lanes.has_loaded()), (2, 20, false));
    }
}

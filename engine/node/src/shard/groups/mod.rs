//! The groups of a shard. Each has a router, and perhaps a replica. [`Groups`] has them, and steps the Raft cores. Three workers borrow it:
//!
//! | worker | does |
//! |---|---|
//! | `Intake` | takes requests to their leader, and there into the log |
//! | `Applier` | applies committed entries, and answers writes and reads |
//! | `Placer` | moves leaderships to the nodes that should have them |
//!
//! A replica is named by its number on this shard. A turn visits only the *dirty* replicas, those with input,
//! so groups at rest cost nothing. What other parts must do for a replica is an [`Output`].

pub(super) mod applier;
mod auditing;
mod backlog;
mod delivering;
mod delivery;
mod group;
mod healing;
mod holding;
#[cfg(feature = "simulation")]
mod inspection;
pub(super) mod intake;
mod killing;
mod leader;
mod peer_hashes;
pub(super) mod placer;
mod removals;
mod replica;
mod retiring;
mod rollback;
mod router;
mod shares;
pub(crate) mod starting;
#[cfg(test)]
mod tests;
mod timers;
mod transferring;
mod worklist;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Index, IndexMut};
use std::rc::Rc;
use std::sync::Arc;

use raft::{Event, GroupId, Message, NodeId, Time};
use raftlog::{BatchSeq, Log, RecoveredGroup};
use runtime::{Buffer, Disk};

use self::worklist::Worklist;
use super::log::ShardLog;
use super::log::UnderWay;
use super::peers::{Configs, Peers};
use super::settings::ShardSettings;
use super::turn::Turn;
use crate::app::{Events, Fed};
use crate::balance::Balancer;
use crate::base::placement::Placement;
use crate::base::wire::Share;
use crate::directory::dataset::DatasetSum;
use crate::members::{Founders, Members, Table};
use crate::request::handover::Handover;
use crate::request::{Outcome, Retry};
use backlog::Backlog;
use group::Hosted;
use intake::buckets::Buckets;
use placer::demand::Demand;
use placer::preferences::Preferences;
pub(crate) use replica::Replica;
pub(crate) use replica::machine::{FlushEnd, Machine, Machines};
use router::{Cause, Router};
use timers::Timers;

/// A replica's request to the store, or its output for the front.
pub(super) enum Output {
    /// The log does not reach back to a follower.
    NeedsSnapshot { replica: usize, to: NodeId },
    /// The replica waits for blocks that are not resident.
    NeedsBlocks(usize),
    /// Its state machine has maintenance to do.
    NeedsMaintenance(usize),
    /// Entries that it has applied are damaged on disk. A checkpoint replaces them.
    NeedsCheckpoint(usize),
    /// A script or transaction has published a message.
    Published(Vec<u8>),
    /// What a group's application tells the clients.
    Events(GroupId, Events),
    /// The same from another node.
    Fed(GroupId, Fed),
    /// The group has left the table.
    Retired(GroupId),
}

/// A Raft message, with the entries of its append and the configurations among them.
pub(super) struct Incoming<'a> {
    pub(super) from: NodeId,
    pub(super) message: Message,
    pub(super) entries: &'a [u8],
    pub(super) configs: Configs,
    /// Its sender sends no healthy heartbeats.
    pub(super) is_sender_lost: bool,
}

/// All replicas of one shard. Indexing gives a replica by its number.
pub(crate) struct Groups {
    placement: Placement,
    shard: u16,
    machines: Machines,
    raft_settings: Rc<raft::Settings>,
    /// The table of groups that the replicas follow.
    table: Arc<Table>,
    /// The shards on which that table has slots, ascending.
    hosts_of_keys: Vec<u16>,
    /// The founders of the cluster, once it has formed.
    founders: Option<Founders>,
    /// The recovered groups whose replicas have not started.
    recovered: Vec<(RecoveredGroup, Machine)>,
    /// The requests for groups that have not started.
    unstarted: Router,
    /// A retired replica keeps its number until it is destroyed.
    replicas: Vec<Replica>,
    /// The numbers of the replicas that are not retired, ascending.
    live: Rc<[usize]>,
    hosted: Hosted,
    /// The hosted groups without a replica, and those of them with work in this turn.
    absent: BTreeSet<GroupId>,
    dirty_absent: BTreeSet<GroupId>,
    /// The members whose skipped entries the replicas know.
    members: Option<Arc<Members>>,
    /// The retired replicas, each with the time from which it may be destroyed; and the numbers of destroyed ones.
    retired: VecDeque<(Time, usize)>,
    vacant: Vec<usize>,
    /// A group has left the table, and is not retired yet.
    has_retiring: bool,

    /// Replicas with work in this turn.
    dirty: Worklist,
    /// Replicas with records in a batch that is not durable, in the order of the batches.
    writing: VecDeque<(BatchSeq, usize)>,
    /// Replicas with open requests.
    waiting: Worklist,
    /// Replicas with more expired or evicted keys than one entry removes.
    overdue: Vec<usize>,
    /// Replicas that answered reads by lease in this turn.
    leased: Vec<usize>,
    /// Replicas whose task has paused.
    busy: VecDeque<usize>,
    /// The replicas that are in a round.
    in_rounds: Vec<usize>,
    /// Replicas that were busy since the last heartbeat.
    worked: Vec<usize>,
    /// Leaders that a committed configuration has removed.
    resigning: Vec<usize>,
    timers: Timers,

    posting: Posting,
    /// The last [share](shares) of each group, with the time at which it lapses.
    shares: BTreeMap<GroupId, (Share, Time)>,
    /// The leaders of the newest table have told their shares by this time.
    shares_due: Time,
    dataset: DatasetSum,
    preferences: Preferences,
    demand: Demand,
    /// It has reports only while this shard leads group 0.
    pub(super) balancer: Balancer,
    backlog: Backlog,
    /// Replicas that met a contradictory history in this start.
    faults: u64,
    /// The replicas recover from a [rollback].
    is_rolled_back: bool,
    /// The hashes of other nodes' replicas, while some replica differs.
    witnesses: Vec<peer_hashes::PeerHashes>,
    /// A copy until the replicas have recovered.
    provenance: crate::data_dir::Provenance,
    /// The last batch that marks groups without a replica as recovering.
    doubts_in: Option<BatchSeq>,
    /// A request is held because the log or a link had no room.
    lacked_room: bool,
    /// A replica became leader or committed a configuration.
    has_new_config: bool,
    outputs: VecDeque<Output>,

    /// Memory that is reused from turn to turn.
    buckets: Buckets,
    slices: Vec<Buffer>,
    /// The groups that this turn visited, for the simulator.
    #[cfg(feature = "simulation")]
    pub(crate) touched: Vec<GroupId>,
}

impl Groups {
    pub(super) fn new(
        settings: &ShardSettings,
        machines: Machines,
        recovered: Vec<(RecoveredGroup, Machine)>,
    ) -> Groups {
        Groups {
            placement: settings.directory.placement,
            shard: settings.shard,
            machines,
            raft_settings: Rc::new(settings.raft()),
            table: settings.directory.table(),
            hosts_of_keys: settings.directory.table().hosts(settings.directory.placement),
            founders: None,
            recovered,
            live: Rc::default(),
            hosted: Hosted::default(),
            absent: BTreeSet::new(),
            dirty_absent: BTreeSet::new(),
            members: None,
            retired: VecDeque::new(),
            vacant: Vec::new(),
            has_retiring: false,
            unstarted: Router::default(),
            replicas: Vec::new(),
            dirty: Worklist::default(),
            writing: VecDeque::new(),
            waiting: Worklist::default(),
            overdue: Vec::new(),
            leased: Vec::new(),
            busy: VecDeque::new(),
            in_rounds: Vec::new(),
            worked: Vec::new(),
            resigning: Vec::new(),
            timers: Timers::default(),
            posting: Posting::default(),
            preferences: Preferences::default(),
            demand: Demand::default(),
            balancer: Balancer::default(),
            backlog: Backlog::default(),
            faults: 0,
            shares: BTreeMap::new(),
            shares_due: Time(0),
            dataset: DatasetSum::default(),
            is_rolled_back: false,
            witnesses: Vec::new(),
            provenance: settings.data_dir.provenance(),
            doubts_in: None,
            lacked_room: false,
            has_new_config: false,
            outputs: VecDeque::new(),
            buckets: Buckets::default(),
            slices: Vec::new(),
            #[cfg(feature = "simulation")]
            touched: Vec::new(),
        }
    }

    /// The number of a group's replica. `None`: this shard has none.
    #[inline]
    pub(crate) fn number_of(&self, group: GroupId) -> Option<usize> {
        self.hosted.get(group)?.replica()
    }

    /// A group's router. `None`: it is on another shard, has not started, or is retired.
    pub(super) fn router(&self, group: GroupId) -> Option<&Router> {
        Some(&self.hosted.get(group)?.router)
    }

    pub(crate) fn routers(&self) -> impl Iterator<Item = (GroupId, &Router)> {
        self.hosted.iter().map(|(id, group)| (id, &group.router))
    }

    /// The hosted groups without a replica.
    pub(super) fn absent(&self) -> impl Iterator<Item = GroupId> {
        self.absent.iter().copied()
    }

    /// A replica that is not retired, with the router of its group.
    #[inline]
    pub(super) fn with_router(&mut self, number: usize) -> (&mut Replica, &mut Router) {
        let replica = &mut self.replicas[number];
        runtime::assert_in_tests!(!replica.holding().is_retired(), "a retired replica has no router");
        let router = &mut self.hosted[replica.group()].router;
        (replica, router)
    }

    /// The replica, if any, and the router of a hosted group.
    #[inline]
    fn parts(&mut self, group: GroupId) -> (Option<&mut Replica>, &mut Router) {
        let group = &mut self.hosted[group];
        (group.replica().map(|number| &mut self.replicas[number]), &mut group.router)
    }

    fn hosts(&self, group: GroupId) -> bool {
        self.placement.shard_of(group) == self.shard
    }

    /// The numbers of the replicas that are not retired.
    pub(super) fn numbers(&self) -> impl Iterator<Item = usize> + Clone + use<> {
        let live = Rc::clone(&self.live);
        (0..live.len()).map(move |place| live[place])
    }

    pub(super) fn table(&self) -> &Arc<Table> {
        &self.table
    }

    pub(super) fn hosts_of_keys(&self) -> &[u16] {
        &self.hosts_of_keys
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Replica> {
        self.live.iter().map(|number| &self.replicas[*number])
    }

    pub(super) fn leads(&self, group: GroupId) -> bool {
        self.number_of(group).is_some_and(|number| self.replicas[number].raft().is_leader())
    }

    /// The state of group 0, on shard 0.
    pub(super) fn members(&self) -> Option<&Members> {
        self.replicas[self.number_of(GroupId(0))?].machine().members()
    }

    /// Has the leader of group 0 tell the other nodes of a new table at once. Their requests for a changed range wait for it.
    pub(super) fn tell_commit_of_table(&mut self) {
        if let Some(number) = self.number_of(GroupId(0)) {
            self.replicas[number].raft_mut().tell_commit(|_| true);
            self.mark_dirty(number);
        }
    }

    pub(super) fn machines(&self) -> &Machines {
        &self.machines
    }

    /// An empty state machine for `group`.
    pub(super) fn new_machine(&self, group: GroupId) -> Machine {
        self.machines.make(group)
    }

    /// Has this turn, or else the next, visit a replica.
    pub(super) fn mark_dirty(&mut self, number: usize) {
        if !self.dirty.has(number) && !self.replicas[number].holding().is_retired() {
            self.dirty.push(number);
        }
    }

    /// The same for a hosted group.
    #[inline]
    fn mark_group(&mut self, group: GroupId) {
        match self.number_of(group) {
            Some(number) => self.mark_dirty(number),
            None => _ = self.dirty_absent.insert(group),
        }
    }

    /// The dirty replica at a place of the list, which may grow during a walk.
    pub(super) fn dirty(&self, place: usize) -> Option<usize> {
        self.dirty.get(place).copied()
    }

    #[inline]
    pub(super) fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }

    pub(super) fn take_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Keeps the handover of a leader for the replica that is to succeed it.
    pub(super) fn inherit(&mut self, handover: Handover) {
        if let Some(number) = self.number_of(handover.group) {
            self.replicas[number].keep_handover(handover);
        }
    }

    /// Whether a replica became leader or committed a configuration since the last call.
    pub(super) fn take_new_config(&mut self) -> bool {
        std::mem::take(&mut self.has_new_config)
    }

    /// Steps a Raft message. `is_log_near_cap` tells whether the log is over half of its cap.
    pub(super) fn step<D: Disk>(
        &mut self,
        now: Time,
        log: &mut ShardLog<D>,
        incoming: Incoming<'_>,
        is_log_near_cap: impl FnOnce(&Log<D>) -> bool,
    ) {
        let Incoming { from, message, entries, configs, is_sender_lost } = incoming;
        // Only the table makes a replica.
        let Some(number) = self.number_of(message.group) else { return };
        self.mark_dirty(number);
        let replica = &mut self.replicas[number];
        // A stopped replica never frees its entries, so it leaves half of the log to the others.
        let has_room = !(replica.has_stopped() && is_log_near_cap(log))
            && replica.has_room_for(log, &message.body, entries);
        if entries.is_empty() || has_room {
            replica.step(now, log, from, message, entries, &configs);
        } else {
            // The leader sends again. The link is still read, because votes may follow the entries.
            replica.raft_mut().refuse(now, from, message);
        }
        if is_sender_lost && replica.raft().is_quiesced() {
            replica.raft_mut().peer_lost(now, from);
        }
        self.follow_core(log, number);
    }

    /// Acts on a core's events. It comes before any other append, so that a new leader's empty entry stands first.
    pub(super) fn follow_core<D: Disk>(&mut self, log: &mut Log<D>, number: usize) {
        while let Some(event) = self.replicas[number].raft_mut().take_event() {
            self.follow_event(log, number, event);
        }
    }

    fn follow_event<D: Disk>(&mut self, log: &mut Log<D>, number: usize, event: Event) {
        let replica = &mut self.replicas[number];
        match event {
            _ if replica.holding().is_retired() => {}
            Event::BecameLeader { term, noop } => {
                tracing::info!(group = %replica.group(), %term, "leads");
                replica.append_noop(log, noop);
                self.preferences.add(number);
                self.has_new_config = true;
            }
            Event::SteppedDown { term } => {
                tracing::info!(group = %replica.group(), %term, "stepped down");
                replica.stepped_down(&mut self.hosted[replica.group()].router, log);
            }
            Event::LeaderChanged { .. } => {}
            Event::ConfigAppended { id, config } => {
                tracing::info!(group = %replica.group(), %id, ?config, "changes its configuration");
                replica.append_config(log, id, &config);
            }
            Event::ConfigCommitted { index, config } => {
                tracing::debug!(group = %replica.group(), %index, ?config, "has a new configuration");
                let is_removed =
                    replica.raft().is_leader() && !config.voters.contains(&replica.raft().node());
                self.resigning.extend(is_removed.then_some(number));
                self.has_new_config = true;
                self.posting.due.extend(replica.holding().is_placed().then_some(number));
            }
            Event::Recovered => tracing::info!(group = %replica.group(), "has healed from its peers"),
            Event::NeedsSnapshot { to } => {
                self.outputs.push_back(Output::NeedsSnapshot { replica: number, to })
            }
            Event::SnapshotOffered { from, id } => {
                tracing::debug!(group = %replica.group(), %from, %id, "too far behind for the log: a snapshot is on its way");
            }
            Event::FollowerLost { follower, acknowledged } => {
                tracing::warn!(group = %replica.group(), %follower, %acknowledged, "a follower lacks entries that it has acknowledged, and gets them again: its disk has lost writes, or is an older copy");
            }
            Event::Protocol { from, problem } => {
                tracing::warn!(group = %replica.group(), %from, ?problem, "dropped a message that makes no sense");
            }
            Event::Faulted { fault } => {
                tracing::error!(group = %replica.group(), ?fault, "contradictory history: this replica stops taking part");
                // It may have led a group at rest, whose followers rely on this shard's heartbeats.
                self.faults += 1;
            }
            other => tracing::warn!(group = %replica.group(), ?other, "an event of a newer core"),
        }
    }

    /// Tells the cores which of their writes are durable. Only now do they send acks and votes.
    pub(super) fn handle_durable<D: Disk>(&mut self, log: &mut ShardLog<D>) {
        while let Some((batch, number)) = self.writing.front().copied()
            && batch <= log.durable()
        {
            self.writing.pop_front();
            if self.replicas[number].persisted(log.durable()) {
                self.follow_core(log, number);
                self.mark_dirty(number);
            }
        }
    }

    /// Moves a dirty replica's hard state into the batch, and notes what the replica waits for.
    pub(super) fn persist<D: Disk>(&mut self, log: &mut Log<D>, number: usize) {
        let replica = &mut self.replicas[number];
        if replica.collect_write(log) {
            self.writing.push_back((log.building(), number));
        }
        self.timers.schedule(number, replica.raft().deadline());
        if !self.waiting.has(number)
            && (replica.has_waiting() || self.hosted[replica.group()].router.has_waiting())
        {
            self.waiting.push(number);
        }
    }

    /// Whether the open batch has entries, and nothing waits for any of them.
    #[inline]
    pub(super) fn can_batch_wait<D: Disk>(&self, log: &Log<D>) -> bool {
        let mut writers =
            self.writing.iter().rev().take_while(|(batch, _)| *batch == log.building()).peekable();
        let can_wait = |replica: &Replica| replica.can_entries_wait(|| log.visible(replica.group()));
        writers.peek().is_some() && writers.all(|(_, number)| can_wait(&self.replicas[*number]))
    }

    /// What is under way, if the open batch has entries of one leader only. With several groups, waiting costs more than it saves.
    pub(super) fn under_way<D: Disk>(&self, log: &Log<D>) -> Option<UnderWay> {
        let mut writers = self.writing.iter().rev().take_while(|(batch, _)| *batch == log.building());
        let (_, number) = writers.next()?;
        let replica = &self.replicas[*number];
        // No entry follows while a request waits for the whole log to be applied.
        if !replica.raft().is_leader()
            || replica.is_log_awaited()
            || writers.any(|(_, other)| other != number)
        {
            return None;
        }
        let issued = log.visible(replica.group());
        (replica.raft().last() > issued).then(|| UnderWay {
            gathered: replica.raft().last().0 - issued.0,
            issued: issued.0.saturating_sub(replica.raft().committed().0),
            gathered_connections: replica.connections_behind(issued),
            connections: replica.connections_behind(replica.raft().applied_index()),
        })
    }

    /// Ticks the cores whose deadlines have come.
    pub(super) fn tick<D: Disk>(&mut self, now: Time, log: &mut Log<D>) {
        while let Some(number) = self.timers.take_due(now) {
            if self.replicas[number].holding().is_retired() {
                continue;
            }
            let raft = self.replicas[number].raft_mut();
            if raft.deadline() <= now {
                raft.tick(now);
                self.follow_core(log, number);
                self.mark_dirty(number);
            } else {
                self.timers.schedule(number, raft.deadline());
            }
        }
    }

    pub(super) fn deadline(&self) -> Time {
        self.timers.next()
    }

    /// Fails the requests whose deadlines have passed, and has held ones offered again.
    pub(super) fn expire(&mut self, turn: &mut Turn, is_log_full: bool) {
        if self.has_retiring {
            self.retire_groups(turn);
        }
        for number in self.waiting.take() {
            self.waiting.release(number);
            let (replica, router) = self.with_router(number);
            if turn.now >= router.earliest_timeout() {
                replica.expire(turn.now, &mut turn.answers);
                let (has_no_room, is_busy) = (
                    replica.raft().is_leader() && is_log_full,
                    router.cause() != Cause::NoLeader || replica.is_locked(),
                );
                router.expire(turn.now, &mut turn.answers, |head| head.refusal(has_no_room, is_busy));
            }
            if replica.has_waiting() || router.has_waiting() {
                self.waiting.push(number);
            }
            self.mark_dirty(number);
        }
        for group in &self.absent {
            let router = &mut self.hosted[*group].router;
            self.dirty_absent.extend(router.has_waiting().then_some(*group));
            if turn.now >= router.earliest_timeout() {
                let is_busy = router.cause() != Cause::NoLeader;
                router.expire(turn.now, &mut turn.answers, |head| head.refusal(false, is_busy));
            }
        }
    }

    /// No request for `group` fails before this time, whatever its deadline.
    pub(super) fn earliest_timeout(&self, group: GroupId) -> Time {
        self.router(group).map_or(Time(0), Router::earliest_timeout)
    }

    /// Fails the overdue requests that wait for the cluster to form.
    pub(super) fn expire_unstarted(&mut self, turn: &mut Turn) {
        self.unstarted.expire(turn.now, &mut turn.answers, |_| Outcome::Refused);
    }

    /// Fails all open requests, at the end of a planned stop.
    pub(super) fn fail_all(&mut self, turn: &mut Turn) {
        for group in self.hosted.ids() {
            let (mut replica, router) = self.parts(group);
            replica.iter_mut().for_each(|replica| replica.hold_waiting(router));
            router.expire(Time::NEVER, &mut turn.answers, |head| {
                Retry::without_bytes(head.reply_to, Outcome::Stopping)
            });
            replica.iter_mut().for_each(|replica| replica.expire(Time::NEVER, &mut turn.answers));
        }
        self.unstarted.expire(Time::NEVER, &mut turn.answers, |_| Outcome::Stopping);
    }

    pub(super) fn owes_answers(&self) -> bool {
        self.unstarted.has_held()
            || self.iter().any(Replica::has_waiting)
            || self.routers().any(|(_, router)| router.has_held() || !router.forwarded().is_empty())
    }

    /// Lists a replica whose task has just paused.
    #[inline]
    pub(super) fn note_busy(&mut self, number: usize) {
        if self.replicas[number].is_in_round() || !self.in_rounds.is_empty() {
            self.in_rounds.retain(|other| *other != number);
            self.in_rounds.extend(self.replicas[number].is_in_round().then_some(number));
        }
        if self.replicas[number].has_paused_task() && !self.busy.contains(&number) {
            runtime::mark!("task.paused");
            self.busy.push_back(number);
        }
    }

    #[inline]
    pub(super) fn has_rounds(&self) -> bool {
        !self.in_rounds.is_empty()
    }

    pub(super) fn is_any_busy(&self) -> bool {
        !self.busy.is_empty()
    }

    /// The members have changed, and with them the preferred leaders.
    pub(super) fn review_leaders(&mut self) {
        self.preferences.are_outdated = true;
    }

    /// Whether others should lead, because the shard has a large backlog, or a voter that is behind its group.
    pub(super) fn has_backlog(&self, turn: &Turn) -> bool {
        let table = &turn.directory.groups;
        let is_behind = |replica: &Replica| {
            table.is_behind(replica.group())
                && replica.raft().standing() == raft::Standing::Normal
                && !replica.has_stopped()
                && !table.lacks_leader(turn.now, replica.group())
                && !runtime::mutant!("leader.goes_to_replaying_node")
        };
        self.backlog.is_large() || !table.are_current() && self.iter().any(is_behind)
    }

    /// Finds the groups that full disks hold up.
    pub(super) fn review_room(&mut self, turn: &Turn, peers: &Peers, is_disk_full: bool) {
        let is_any_full = is_disk_full || peers.is_any_disk_full();
        for replica in &mut self.replicas {
            let room = is_any_full.then(|| replica::room::room_of(replica, turn.node(), peers, is_disk_full));
            replica.set_room(room.unwrap_or_default());
        }
    }

    /// Tells the replicas which entries a new version of the members skips.
    pub(super) fn adopt_skips(&mut self, turn: &Turn, members: &Arc<Members>) {
        self.members = Some(Arc::clone(members));
        let all = members.skipped();
        for number in self.numbers() {
            if self.replicas[number].adopt_skips(turn, members, &all) {
                self.mark_dirty(number);
            }
        }
    }

    /// Marks each group dirty that `link` carries, and tells its core.
    pub(super) fn for_link(&mut self, peers: &Peers, link: usize, tell: impl Fn(&mut raft::Raft)) {
        self.dirty_absent.extend(self.absent.iter().filter(|group| peers.carries(link, **group)));
        for number in self.numbers() {
            if peers.carries(link, self.replicas[number].group()) {
                tell(self.replicas[number].raft_mut());
                self.mark_dirty(number);
            }
        }
    }

    /// The replicas, for the frames that they owe.
    pub(super) fn senders(&mut self) -> &mut [Replica] {
        &mut self.replicas
    }

    /// Follows the cores that have resigned while they sent. A removed leader resigns after its last messages.
    #[inline]
    pub(super) fn follow_resigned<D: Disk>(&mut self, log: &mut Log<D>) {
        if self.resigning.is_empty() {
            return;
        }
        for number in std::mem::take(&mut self.resigning) {
            if self.replicas[number].leads() {
                self.resigning.push(number);
            } else {
                self.follow_core(log, number);
                self.mark_dirty(number);
            }
        }
    }

    /// Whether no list names a replica.
    #[cfg(test)]
    pub(super) fn are_at_rest(&self) -> bool {
        self.dirty.is_empty() && self.waiting.is_empty() && self.writing.is_empty()
    }

    pub(super) fn faults(&self) -> u64 {
        self.faults
    }
}

impl Index<usize> for Groups {
    type Output = Replica;

    fn index(&self, number: usize) -> &Replica {
        &self.replicas[number]
    }
}

impl IndexMut<usize> for Groups {
    fn index_mut(&mut self, number: usize) -> &mut Replica {
        &mut self.replicas[number]
    }
}

/// The bulletins that a shard owes.
#[derive(Default)]
struct Posting {
    /// When those of all its leaders are due.
    all_at: Time,
    /// The replicas whose bulletins are due at once.
    due: Vec<usize>,
}

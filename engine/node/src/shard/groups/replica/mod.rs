//! One replica: a Raft core, an application with its store, and the requests that wait for them. This file has its state and
//! its steps in Raft. `leading.rs` appends a leader's requests, and `applying.rs` takes committed entries from the log.

pub(crate) mod applying;
mod claiming;
mod deciding;
pub(crate) mod decisions;
mod deferred_reads;
mod deposed;
pub(crate) mod feed;
pub(super) mod forking;
mod group_clock;
mod growth;
mod guests;
mod handing_over;
#[cfg(feature = "simulation")]
mod inspection;
mod joining;
pub(crate) mod leading;
mod leases;
mod lock_state;
mod locking;
pub(crate) mod machine;
mod measuring;
pub(super) mod metadata;
mod passing;
mod probing;
pub(super) mod reading;
mod reads;
pub(crate) mod room;
mod round;
pub(crate) mod screening;
mod sizes;
mod skipping;
pub(crate) mod skips;
mod states;
mod stopped;
pub(crate) mod task;
pub(crate) mod time;
mod timekeeping;
pub(super) mod waiters;
mod working;

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use net::ranges::RangeVersion;
use raft::{
    Accepted, Check, Config, EntryId, EntryKind, EntrySpec, FollowerStatus, GroupId, Index, Message, NodeId,
    Raft, Term, Time, Write,
};
use raftlog::{BatchSeq, Log};
use runtime::pulse::Pulse;
use runtime::{Buffer, Disk};

use self::states::{NextEntries, Readiness, TaskState};
use super::leader::{Leader, LockTable};
use super::router::{Gate, Router, Target};
use crate::app::Conditions;
use crate::base::level::REQUEST_IDS;
use crate::request::control::ControlAnswer;
use crate::request::handover::Handover;
use crate::request::{Outcome, ReplyTo, RequestHead, Routing};
use crate::shard::answers::Answers;
use crate::shard::peers::Sender;
use crate::shard::turn::Turn;
use crate::transactions::Parked;
use decisions::Decisions;
use deferred_reads::DeferredReads;
use feed::Feed;
use growth::Growth;
use lock_state::Locking;
use machine::Machine;
use reads::ReadQueue;
use sizes::{Sizes, Unflushed};
use skips::Skips;
use timekeeping::Timekeeping;
use waiters::Waiters;

/// One group's member on this shard.
pub(crate) struct Replica {
    group: GroupId,
    raft: Raft,
    machine: Machine,

    incarnation: u32,
    /// The configuration at the last applied entry. A checkpoint records it.
    config: Rc<Config>,
    /// The core's writes that are in a batch and not yet durable.
    writes: VecDeque<(BatchSeq, Write)>,
    /// The highest applied entry that is damaged on this disk. A checkpoint must cover it.
    damaged_to: Index,
    room: Room,

    holding: Holding,
    /// See [`Sender::receiver`].
    receiver: Option<NodeId>,
    feed: Option<Box<Feed>>,

    leader: Option<Box<Leader>>,
    /// The last two terms in which it has led, the newer one first.
    led_terms: [Option<Term>; 2],
    /// When its followers' progress is published next. Zero while it does not lead.
    publish_followers_at: Time,
    /// The handover of a leader that this replica is to succeed.
    inherited: Option<Box<Handover>>,
    locking: Locking,
    /// The version of its range when it last opened its locks.
    range_version: RangeVersion,
    growth: Growth,
    /// Batches in a row that looked like no-ops while entries were not applied.
    no_op_streak: u8,
    /// No client waits for the entries behind the first of these indexes, up to the second.
    unawaited: (Index, Index),
    /// As a leader it returns logged bundles until its `progress` reaches this, since a request has missed a block.
    returns_bundles_until: u64,

    /// The writes that wait for their entries to be applied.
    waiters: Waiters,
    /// Their entries, once this replica has stepped down.
    kept: Vec<Buffer>,
    decisions: Decisions,
    reads: ReadQueue,
    /// Reads from an earlier leadership that precede waiting writes.
    deferred_reads: DeferredReads,
    /// The open WAIT requests.
    replicas_waiters: Vec<ReplicasWaiter>,

    pulse: Pulse,
    task: TaskState,
    round: Option<Box<round::Round>>,
    next_bundle: round::NextBundle,
    /// The mean commands of the entries in its last round, and the index of the last one.
    last_bundle: (u64, Index),
    /// The answer of the last task. Its memory is reused.
    reply: Vec<u8>,
    /// The box of the last task, for the next one.
    spare_worker: Option<Box<task::Worker>>,
    /// Its last index at the start. Entries up to it may have been applied and answered before the restart.
    last_at_start: Index,
    entries: NextEntries,
    readiness: Readiness,
    attempts: task::NextAttempts,
    skips: Skips,

    time: Timekeeping,
    sizes: Sizes,
    unflushed: Unflushed,
}

/// What the table of groups makes of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holding {
    /// Every node holds the group.
    Unplaced,
    /// The group has holders of its own, and this node stays one of them.
    Lasting,
    /// The replica still catches up, or is about to go.
    Transient,
    /// The table has the group no more, or has moved it to other nodes.
    Retired,
}

impl Holding {
    pub(crate) fn is_placed(self) -> bool {
        matches!(self, Holding::Lasting | Holding::Transient)
    }

    pub(crate) fn stays(self) -> bool {
        matches!(self, Holding::Unplaced | Holding::Lasting)
    }

    pub(crate) fn is_retired(self) -> bool {
        self == Holding::Retired
    }
}

impl Replica {
    /// A replica whose machine is at the core's applied entry, where `config` is in force.
    pub(crate) fn new(
        group: GroupId,
        raft: Raft,
        machine: Machine,
        config: Rc<Config>,
        pulse: Pulse,
    ) -> Replica {
        Replica {
            group,
            incarnation: 0,
            last_at_start: raft.last(),
            locking: Locking::of(&machine),
            time: Timekeeping::of(&machine),
            sizes: Sizes::default(),
            range_version: RangeVersion::FIRST,
            holding: Holding::Unplaced,
            receiver: None,
            feed: None,
            led_terms: [None; 2],
            raft,
            machine,
            pulse,
            task: TaskState::Idle,
            round: None,
            next_bundle: round::NextBundle::None,

            last_bundle: (0, Index::ZERO),
            reply: Vec::new(),
            spare_worker: None,
            skips: Skips::default(),
            config,
            publish_followers_at: Time(0),
            leader: None,
            waiters: Waiters::default(),
            kept: Vec::new(),
            decisions: Decisions::default(),
            growth: Growth::default(),
            reads: ReadQueue::default(),
            deferred_reads: DeferredReads::default(),
            inherited: None,
            writes: VecDeque::new(),
            entries: NextEntries::InLog,
            readiness: Readiness::Ready,
            attempts: task::NextAttempts::default(),
            replicas_waiters: Vec::new(),
            no_op_streak: 0,
            unawaited: (Index::ZERO, Index::ZERO),
            returns_bundles_until: 0,
            unflushed: Unflushed::default(),
            damaged_to: Index::ZERO,
            room: Room::default(),
        }
    }

    #[inline]
    pub(crate) fn group(&self) -> GroupId {
        self.group
    }

    #[inline]
    pub(crate) fn raft(&self) -> &Raft {
        &self.raft
    }

    #[inline]
    pub(crate) fn raft_mut(&mut self) -> &mut Raft {
        &mut self.raft
    }

    #[inline]
    pub(crate) fn machine(&self) -> &Machine {
        &self.machine
    }

    #[inline]
    pub(crate) fn machine_mut(&mut self) -> &mut Machine {
        &mut self.machine
    }

    /// Where requests go: to the node that leads, as far as this replica knows. A stopped replica cannot find their entries.
    pub(crate) fn target(&self, router: &Router, turn: &Turn) -> Option<Target> {
        if self.raft.is_leader() {
            return Some(Target { node: turn.node(), term: None, is_guest: false });
        }
        if let Some(guest) = router.guest() {
            return guest.target();
        }
        let (node, term) = (self.raft.leader()?, self.raft.term());
        let has_request_id = REQUEST_IDS.needs <= turn.directory.level()
            && !self.has_stopped()
            && Routing::new(Some(term), 0).has_request_id();
        Some(Target { node, term: has_request_id.then_some(term), is_guest: false })
    }

    /// Whether this replica leads, and in the term that an identified request names.
    #[inline]
    pub(crate) fn may_lead(&self, head: &RequestHead) -> bool {
        let is_stale = head.reply_to.routing().is_stale_in(self.raft.term())
            && !runtime::mutant!("request.led_in_any_term");
        self.raft.is_leader() && !is_stale
    }

    /// Opens the router again once the applied log leaves no request in doubt. Returns whether it did.
    #[inline]
    pub(crate) fn settle_route(&mut self, router: &mut Router, answers: &mut Answers) -> bool {
        let has_settled_own = router.gate() == Gate::AwaitsOwnWrites
            && self.waiters.is_empty()
            && self.deferred_reads.is_empty();
        if has_settled_own {
            router.set_gate(Gate::Open);
            self.kept = Vec::new();
        }
        if router.forwarded().is_empty() { has_settled_own } else { router.settle(self.applied(), answers) }
    }

    /// Its state as the leader. `None`: it does not lead, or has needed none yet.
    pub(crate) fn leader(&self) -> Option<&Leader> {
        self.leader.as_deref()
    }

    pub(crate) fn leader_mut(&mut self) -> Option<&mut Leader> {
        self.leader.as_deref_mut()
    }

    /// The same for a replica that is known to lead.
    #[inline]
    pub(crate) fn as_leader(&mut self) -> &mut Leader {
        self.leader.get_or_insert_default()
    }

    /// The requests that wait for a lock at a replica that is known to lead.
    pub(crate) fn parked(&mut self) -> &mut Parked {
        self.as_leader().parked_mut()
    }

    pub(crate) fn parked_count(&self) -> usize {
        self.leader().map_or(0, |leader| leader.parked().len())
    }

    /// Whether its parked requests are to be offered again, before all others.
    pub(crate) fn has_woken(&self) -> bool {
        self.leader().is_some_and(|leader| leader.parked().is_woken())
    }

    /// Has the requests offered again whose wait for locks or blocks is over, before the held ones.
    #[inline]
    pub(crate) fn hold_woken(&mut self, router: &mut Router) {
        if self.has_woken() {
            self.unpark(router);
        }
        // The result of a task holds only for the present front of the queue.
        if self.leader().is_some_and(|leader| leader.cold().has_loaded())
            && !self.is_busy()
            && self.decisions.ready.is_none()
        {
            router.hold_in_front(self.cold_lanes().take_loaded());
        }
    }

    /// The same for all requests that wait for locks or blocks.
    pub(crate) fn hold_waiting(&mut self, router: &mut Router) {
        self.unpark(router);
        self.leader.iter_mut().for_each(|leader| router.hold_in_front(leader.cold_mut().take_all()));
    }

    fn unpark(&mut self, router: &mut Router) {
        self.machine.with_locks(|locks| locks.forget_waiting());
        if let Some(leader) = &mut self.leader {
            router.hold_in_front(leader.parked_mut().take_all());
        }
    }

    /// Whether the group has stopped on this node.
    pub(crate) fn has_stopped(&self) -> bool {
        self.machine.stop().is_some()
    }

    /// Whether the whole log is applied and ends in the current term, so that no other leader's write is
    /// missing.
    pub(crate) fn has_applied_all(&self) -> bool {
        let applied = self.raft.applied_index();
        applied == self.raft.last() && self.raft.term_at(applied) == Some(self.raft.term())
    }

    /// Whether it is still applying committed entries that its log had at the start.
    pub(crate) fn is_replaying(&self) -> bool {
        !self.has_stopped() && self.raft.applied_index() < self.raft.committed().min(self.last_at_start)
    }

    /// Appends the empty entry of a new leader's term, which the core has already counted.
    pub(crate) fn append_noop<D: Disk>(&mut self, log: &mut Log<D>, id: EntryId) {
        self.led_terms = [Some(id.term), self.led_terms[0]];
        let space = log.entries_space(self.group, self.incarnation, id, 1, raft::entry_bytes(0));
        let spec = EntrySpec { group: self.group, incarnation: self.incarnation, id, kind: EntryKind::Noop };
        raft::encode_entry(space, spec, 0, |_| {});
    }

    /// Appends a configuration that the core has already counted and put in force.
    pub(crate) fn append_config<D: Disk>(&mut self, log: &mut Log<D>, id: EntryId, config: &Config) {
        let command = config.encode();
        let bytes = raft::entry_bytes(command.len());
        let space = log.entries_space(self.group, self.incarnation, id, 1, bytes);
        let (group, incarnation, kind) = (self.group, self.incarnation, EntryKind::Membership);
        let spec = EntrySpec { group, incarnation, id, kind };
        raft::encode_entry(space, spec, command.len(), |out| out.copy_from_slice(&command));
    }

    /// Steps a peer's message, and copies the accepted entries into the log's batch: a follower's only copy.
    /// `entries` are those of its append, with their shape checked. `configs` are the configurations among
    /// them.
    pub(crate) fn step<D: Disk>(
        &mut self,
        now: Time,
        log: &mut Log<D>,
        from: NodeId,
        message: Message,
        entries: &[u8],
        configs: &[(Index, Config)],
    ) {
        let has_led = self.raft.is_leader();
        if let Some(accepted) = self.raft.step(now, from, message, configs) {
            if has_led {
                self.keep_entries(log);
            }
            log.enter_term(self.group, self.raft.term(), self.raft.stored_standing());
            write_accepted(log, self.group, self.incarnation, accepted, entries);
        }
    }

    /// Moves the core's pending write into the log's batch. False: it has none.
    pub(crate) fn collect_write<D: Disk>(&mut self, log: &mut Log<D>) -> bool {
        let Some(write) = self.raft.take_write() else { return false };
        if let Some(hard_state) = write.hard_state()
            && !runtime::mutant!("write.hard_state_forgotten")
        {
            let vote = hard_state.vote.filter(|_| !runtime::mutant!("write.vote_forgotten"));
            log.hard_state(self.group, raft::HardState { vote, ..hard_state });
        }
        self.writes.push_back((log.building(), write));
        true
    }

    /// Tells the core of its writes in the batches up to `durable`. False: there are none.
    pub(crate) fn persisted(&mut self, durable: BatchSeq) -> bool {
        let mut any = false;
        while self.writes.front().is_some_and(|(seq, _)| *seq <= durable) {
            let (_, write) = self.writes.pop_front().expect("just seen");
            self.raft.persisted(write);
            any = true;
        }
        any
    }

    /// Whether a write of the core is not yet durable.
    pub(crate) fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Whether it leads its group. The core of a retired replica keeps its last role for ever.
    pub(crate) fn leads(&self) -> bool {
        self.raft.is_leader() && !self.holding.is_retired()
    }

    /// Whether `term` is one of the last two in which it has led.
    pub(crate) fn has_led_in(&self, term: Term) -> bool {
        self.led_terms.contains(&Some(term))
    }

    pub(crate) fn config(&self) -> &Rc<Config> {
        &self.config
    }

    /// The number of connections whose writes wait for entries behind `index`.
    pub(crate) fn connections_behind(&self, index: Index) -> usize {
        self.waiters.connections_behind(index)
    }

    pub(crate) fn add_replicas_waiter(&mut self, waiter: ReplicasWaiter) {
        self.replicas_waiters.push(waiter);
    }

    /// Answers each WAIT that has enough replicas or has timed out.
    pub(crate) fn answer_replicas_waiters(&mut self, now: Time, answers: &mut Answers) {
        if self.replicas_waiters.is_empty() {
            return;
        }
        let (leads, followers) = (self.raft.is_leader(), self.raft.status().followers);
        self.replicas_waiters.retain(|waiter| {
            let has_entry = |of: &&FollowerStatus| !of.learner && of.matched >= waiter.index;
            let count = u16::try_from(followers.iter().filter(has_entry).count()).unwrap_or(u16::MAX);
            let waits = leads && count < waiter.wanted && now < waiter.until;
            if !leads {
                answers.fail(waiter.to, Outcome::Unknown);
            } else if !waits {
                let [low, high] = count.to_le_bytes();
                answers.push(waiter.to, Outcome::Done, |out| {
                    out.extend([ControlAnswer::Begun as u8, low, high])
                });
            }
            waits
        });
    }

    /// Replaces the state by a snapshot at `to`. Requests that waited for an entry up to there fail, because
    /// their results are unknown.
    pub(crate) fn install_snapshot(
        &mut self,
        to: Index,
        mut machine: Machine,
        config: Config,
        answers: &mut Answers,
    ) {
        runtime::mutant!("install.keeps_old_state" => std::mem::swap(&mut self.machine, &mut machine));
        (self.time.logged, self.locking) = (machine.status().time, Locking::of(&machine));
        self.machine = machine;
        self.leader.iter_mut().for_each(|leader| leader.set_locks(LockTable::Closed));
        self.config = Rc::new(config);
        self.entries.drop_loaded();
        self.unflushed = Unflushed::default();
        self.waiters.drop_to(to, |waiter| answers.fail(waiter, Outcome::Unknown));
        self.deferred_reads.drop_before(to, |to| answers.retry_or_refuse(to));
        if let Some(feed) = &mut self.feed {
            feed.restart(EntryId::new(self.raft.term_at(to).unwrap_or(self.raft.term()), to));
        }
    }

    /// Tells its machine the facts of the node.
    #[inline]
    pub(crate) fn tune(&mut self, turn: &Turn, conditions: &Conditions<'_>) {
        let tells_changes = match &mut self.feed {
            // A paused task and a round keep the facts with which they began.
            Some(feed) if !self.task.is_paused() && self.round.is_none() => {
                // The changes of a machine have their values, and are kept only while a guest polls for them.
                let is_wanted = conditions.tells_changes
                    || turn.directory.has_remote_listeners.load(Ordering::Relaxed)
                        && !turn.directory.machine.has_versions;
                feed.tells_changes(turn.now, is_wanted, self.raft.applied_index())
            }
            _ => conditions.tells_changes,
        };
        self.machine.change(|machine| machine.tune(&Conditions { tells_changes, ..*conditions }));
    }

    /// Ends the requests whose deadline has passed: appended writes as unknown, the others as not applied.
    pub(crate) fn expire(&mut self, now: Time, answers: &mut Answers) {
        self.waiters.expire(now, |to| answers.fail(to, Outcome::Unknown));
        self.deferred_reads.expire(now, |to| answers.retry_or_refuse(to));
        self.reads.expire(now, |to| answers.retry_or_refuse(to));
        if let Some(leader) = &mut self.leader {
            leader.cold_mut().expire(now, |head| answers.fail(head.reply_to, head.refusal(false, true)));
        }
    }

    /// Ends all its requests, because it leaves its group.
    pub(crate) fn retire(&mut self, answers: &mut Answers) {
        self.expire(Time::NEVER, answers);
        self.replicas_waiters.drain(..).for_each(|waiter| answers.fail(waiter.to, Outcome::Unknown));
        self.set_holding(Holding::Retired, None);
    }

    /// Notes that an applied entry is damaged. False: that was known.
    pub(crate) fn note_damage(&mut self, index: Index) -> bool {
        let is_new = self.damaged_to < index;
        self.damaged_to = self.damaged_to.max(index);
        is_new
    }

    /// Whether the log has damaged entries that no checkpoint covers yet.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.damaged_to > self.raft.compacted().index
    }

    /// Whether it has open requests whose deadlines must be checked.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiters.is_empty()
            || !self.reads.is_empty()
            || !self.deferred_reads.is_empty()
            || !self.replicas_waiters.is_empty()
            || self.parked_count() > 0
            || self.has_cold_lanes()
    }
}

/// The most that goes into one record of the log, unless a single entry is larger.
fn record_bytes_max<D: Disk>(log: &Log<D>) -> usize {
    usize::try_from((log.options().segment_bytes / 2).min(256 << 10)).expect("at most 256 KiB")
}

impl Sender for Replica {
    fn group(&self) -> GroupId {
        self.group
    }

    fn raft_mut(&mut self) -> &mut Raft {
        &mut self.raft
    }

    fn damaged_to(&self) -> Index {
        self.damaged_to
    }

    fn receiver(&self) -> Option<NodeId> {
        self.receiver
    }
}

/// Copies the accepted part of an append's entries into the batch. A record has entries of one term.
fn write_accepted<D: Disk>(
    log: &mut Log<D>,
    group: GroupId,
    incarnation: u32,
    accepted: Accepted,
    entries: &[u8],
) {
    let mut run: Option<(EntryId, u32, usize, usize)> = None; // first id, count, start, end
    let mut offset = 0;
    let bytes_max = record_bytes_max(log);
    let mut flush = |run: Option<(EntryId, u32, usize, usize)>| {
        if let Some((first, count, start, end)) = run {
            log.entries_space(group, incarnation, first, count, end - start)
                .copy_from_slice(&entries[start..end]);
        }
    };
    for entry in raft::entries(entries, Check::Shape) {
        let entry = entry.expect("the frame's entries were checked before the step");
        let (start, end) = (offset, offset + entry.bytes.len());
        offset = end;
        if entry.id.index < accepted.first || entry.id.index > accepted.last {
            continue;
        }
        run = match run {
            Some((first, count, from, _)) if first.term == entry.id.term && end - from <= bytes_max => {
                Some((first, count + 1, from, end))
            }
            other => {
                flush(other);
                Some((entry.id, 1, start, end))
            }
        };
    }
    flush(run);
}

/// What a replica knows of the disks of its group.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Room {
    /// No entry commits without a replica whose disk is full.
    pub(crate) needs_full_disk: bool,
    /// It leads, and a follower with a full disk is behind.
    pub(crate) has_full_follower: bool,
}

/// A WAIT: it ends when `wanted` other nodes have the log up to `index`.
pub(crate) struct ReplicasWaiter {
    pub(crate) to: ReplyTo,
    pub(crate) index: Index,
    pub(crate) wanted: u16,
    pub(crate) until: Time,
}

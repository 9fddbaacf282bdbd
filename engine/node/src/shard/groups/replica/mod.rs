//! One replica: a Raft core, an application with its store, and the requests that wait for them. This file has its state and
//! its steps in Raft. `leading.rs` appends a leader's requests, and `applying.rs` takes committed entries from the log.

pub(crate) mod annexes;
pub(crate) mod applying;
mod claiming;
pub(crate) mod decisions;
mod deferred_reads;
mod deposed;
pub(crate) mod feed;
mod group_clock;
mod growth;
mod guests;
mod handing_over;
pub(crate) mod leading;
mod leases;
pub(crate) mod machine;
mod reading;
mod reads;
pub(crate) mod room;
mod skipping;
pub(crate) mod skips;
pub(crate) mod task;
pub(super) mod waiters;

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use net::ranges::RangeVersion;
use raft::{
    Accepted, Check, Config, EntryId, EntryKind, EntrySpec, FollowerStatus, GroupId, Index, Message, NodeId,
    Raft, Term, Time, Write,
};
use raftlog::{BatchSeq, Log};
use runtime::pulse::Pulse;
use runtime::{Buffer, Disk};
use snapshot::{Attempts, Lookups};

use super::leader::{Leader, LockTable, Parked};
use super::router::{Cause, Gate, Router, Target};
use crate::app::{Conditions, Counts, Dataset, LoggedTime};
use crate::base::health::Doing;
use crate::base::level::TRACING;
use crate::request::control::ControlAnswer;
use crate::request::handover::Handover;
use crate::request::{Outcome, ReplyTo, RequestHead, Trace};
use crate::shard::answers::Answers;
use crate::shard::peers::Sender;
use crate::shard::turn::Turn;
use decisions::Decisions;
use deferred_reads::DeferredReads;
use feed::Feed;
use group_clock::GroupClock;
use growth::Growth;
use machine::Machine;
use reads::ReadQueue;
use skips::Skips;
use task::{Ended, Paused, Worker};
use waiters::Waiters;

/// One group's member on this shard. On a node that does not hold the group it is empty, and has only the router.
pub(crate) struct Replica {
    pub(crate) group: GroupId,
    incarnation: u32,
    pub(crate) raft: Raft,
    pub(crate) machine: Machine,
    pulse: Pulse,
    /// The paused task that has its machine.
    pub(crate) task: Option<Box<Paused>>,
    /// A paused task has ended in this turn. No script begins before the turn has applied what is ready.
    pub(crate) has_resumed: bool,
    /// The answer of the last task. Its memory is reused.
    pub(crate) reply: Vec<u8>,
    /// The numbers for metrics, and the memory of its state, as of the last review.
    pub(crate) measured: (Counts, u64),
    pub(crate) skips: Skips,
    /// Its stop has been logged and published.
    pub(crate) is_stop_reported: bool,
    /// The configuration at the last applied entry. A checkpoint records it.
    pub(crate) config: Rc<Config>,
    /// When its followers' progress is published next. Zero while it does not lead.
    pub(crate) publish_followers_at: Time,
    pub(crate) router: Router,
    leader: Option<Box<Leader>>,
    /// Its application has [locks](crate::app::Locks).
    pub(crate) has_locks: bool,
    /// It has none, and a slot move would give it some: the last term in which it has made sure of that as the leader.
    pub(crate) lockless_in: Option<Term>,
    /// The version of its range when it last opened its locks.
    pub(crate) range_version: RangeVersion,
    pub(crate) holding: Holding,
    /// See [`Sender::receiver`].
    pub(crate) receiver: Option<NodeId>,
    pub(crate) feed: Option<Box<Feed>>,
    /// The last term in which it has sent a bulletin as the leader.
    pub(crate) announced: Term,
    /// The last two terms in which it has led, the newer one first.
    pub(crate) led_terms: [Option<Term>; 2],
    /// It reports its voters to group 0 no earlier than this.
    pub(crate) reports_at: Time,
    /// The writes that wait for their entries to be applied.
    pub(crate) waiters: Waiters,
    /// Their entries, once this replica has stepped down.
    kept: Vec<Buffer>,
    pub(crate) decisions: Decisions,
    pub(crate) growth: Growth,
    pub(crate) reads: ReadQueue,
    /// Reads from an earlier leadership that precede waiting writes.
    pub(crate) deferred_reads: DeferredReads,
    /// The handover of a leader that this replica is to succeed.
    pub(crate) inherited: Option<Box<Handover>>,
    /// Its last index at the start. Entries up to it may have been applied and answered before the restart.
    last_at_start: Index,
    /// The core's writes that are in a batch and not yet durable.
    writes: VecDeque<(BatchSeq, Write)>,
    /// It is in the list of dirty replicas.
    pub(crate) is_dirty: bool,
    /// It is in the list of replicas with open requests.
    pub(crate) is_listed_waiting: bool,
    /// The next entries to apply are being read from disk.
    pub(crate) is_loading: bool,
    /// Entries that were read from disk and are applied next.
    pub(crate) loaded: VecDeque<Buffer>,
    /// It applies and reads nothing until the blocks that it missed are loaded.
    pub(crate) needs_blocks: bool,
    /// How often the next entry or read has missed blocks.
    pub(crate) attempts: Attempts,
    /// The open WAIT requests.
    pub(crate) replicas_waiters: Vec<ReplicasWaiter>,
    /// The earliest time at which its state changes by itself, in milliseconds since 1970.
    pub(crate) due_ms: u64,
    /// Batches in a row that looked like no-ops while entries were not applied.
    no_op_streak: u8,
    /// What its own keys take, and its group's share of the node's sums.
    pub(crate) dataset: Dataset,
    pub(crate) share: Dataset,
    /// [`Machine::hidden_bytes`] at the time of those.
    pub(crate) hidden_bytes: u64,
    /// The time of its log, as of the last applied entry.
    pub(crate) logged_time: Option<LoggedTime>,
    pub(crate) time: TimeEntry,
    pub(crate) clock: GroupClock,
    pub(crate) unflushed: Unflushed,
    /// The highest applied entry that is damaged on this disk. A checkpoint must cover it.
    pub(crate) damaged_to: Index,
    pub(crate) room: Room,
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
    /// The node does not hold the group. The core gets no message and no time.
    Absent,
    /// The table has the group no more, or an empty replica has taken this one's place.
    Retired,
}

impl Holding {
    pub(crate) fn is_held(self) -> bool {
        matches!(self, Holding::Unplaced | Holding::Lasting | Holding::Transient)
    }

    pub(crate) fn is_placed(self) -> bool {
        matches!(self, Holding::Lasting | Holding::Transient | Holding::Absent)
    }

    pub(crate) fn stays(self) -> bool {
        matches!(self, Holding::Unplaced | Holding::Lasting)
    }

    pub(crate) fn is_retired(self) -> bool {
        self == Holding::Retired
    }
}

/// The entries that a replica has applied since its newest checkpoint: their bytes, and the time that they took.
#[derive(Clone, Copy, Default)]
pub(crate) struct Unflushed {
    /// At least the memory of their changes, as it was measured last.
    pub(crate) applied: u64,
    /// The part that a checkpoint under way covers.
    flushing: u64,
    work: Duration,
    flushing_work: Duration,
}

impl Unflushed {
    pub(crate) fn bytes(self) -> u64 {
        self.applied + self.flushing
    }

    /// About how long a start would take to apply them again.
    pub(crate) fn work(self) -> Duration {
        self.work + self.flushing_work
    }

    pub(crate) fn add_work(&mut self, work: Duration) {
        self.work += work;
    }

    pub(crate) fn begin_flush(&mut self) {
        self.flushing_work += std::mem::take(&mut self.work);
        self.flushing += std::mem::take(&mut self.applied);
    }

    pub(crate) fn flushed(&mut self) {
        (self.flushing, self.flushing_work) = (0, Duration::ZERO);
    }

    pub(crate) fn flush_failed(&mut self) {
        self.applied += std::mem::take(&mut self.flushing);
        self.work += std::mem::take(&mut self.flushing_work);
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
            logged_time: machine.status().time,
            has_locks: machine.with_locks(|_| ()).is_some(),
            lockless_in: machine.status().has_locks.map(|_| Term(0)),
            range_version: RangeVersion::FIRST,
            holding: Holding::Unplaced,
            receiver: None,
            feed: None,
            announced: Term(0),
            led_terms: [None; 2],
            reports_at: Time(0),
            raft,
            machine,
            pulse,
            task: None,
            has_resumed: false,
            reply: Vec::new(),
            measured: Default::default(),
            skips: Skips::default(),
            is_stop_reported: false,
            config,
            publish_followers_at: Time(0),
            router: Router::default(),
            leader: None,
            waiters: Waiters::default(),
            kept: Vec::new(),
            decisions: Decisions::default(),
            growth: Growth::default(),
            reads: ReadQueue::default(),
            deferred_reads: DeferredReads::default(),
            inherited: None,
            writes: VecDeque::new(),
            is_dirty: false,
            is_listed_waiting: false,
            is_loading: false,
            loaded: VecDeque::new(),
            needs_blocks: false,
            attempts: Attempts::default(),
            replicas_waiters: Vec::new(),
            due_ms: 0,
            no_op_streak: 0,
            dataset: Dataset::default(),
            share: Dataset::default(),
            hidden_bytes: 0,
            time: TimeEntry::default(),
            clock: GroupClock::default(),
            unflushed: Unflushed::default(),
            damaged_to: Index::ZERO,
            room: Room::default(),
        }
    }

    /// Where requests go: to the node that leads, as far as this replica knows. A stopped replica cannot trace them.
    pub(crate) fn target(&self, turn: &Turn) -> Option<Target> {
        if self.raft.is_leader() {
            return Some(Target { node: turn.node(), term: None, is_guest: false });
        }
        if let Some(guest) = self.router.guest() {
            return guest.target();
        }
        let (node, term) = (self.raft.leader()?, self.raft.term());
        let is_traced = TRACING.needs <= turn.directory.level()
            && !self.has_stopped()
            && Trace::new(Some(term), 0).is_traced();
        Some(Target { node, term: is_traced.then_some(term), is_guest: false })
    }

    /// Whether this replica leads, and in the term that a traced request names.
    #[inline]
    pub(crate) fn may_lead(&self, head: &RequestHead) -> bool {
        let is_stale = head.reply_to.trace().is_stale_in(self.raft.term())
            && !runtime::mutant!("request.led_in_any_term");
        self.raft.is_leader() && !is_stale
    }

    /// Opens the router again once the applied log leaves no request in doubt. Returns whether it did.
    #[inline]
    pub(crate) fn settle_route(&mut self, answers: &mut Answers) -> bool {
        let has_settled_own = self.router.gate() == Gate::AwaitsOwnWrites
            && self.waiters.is_empty()
            && self.deferred_reads.is_empty();
        if has_settled_own {
            self.router.set_gate(Gate::Open);
            self.kept = Vec::new();
        }
        if self.router.forwarded().is_empty() {
            has_settled_own
        } else {
            self.router.settle(self.applied(), answers)
        }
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

    /// Has the parked requests offered again, before the held ones.
    pub(crate) fn unpark(&mut self) {
        self.machine.with_locks(|locks| locks.forget_waiting());
        if let Some(leader) = &mut self.leader {
            self.router.hold_in_front(leader.parked_mut().take_all());
        }
    }

    /// Whether the group has stopped on this node.
    pub(crate) fn has_stopped(&self) -> bool {
        self.machine.stop().is_some()
    }

    /// Whether a paused task has its machine.
    pub(crate) fn is_busy(&self) -> bool {
        self.task.is_some()
    }

    /// Runs a call of the machine as a task. `None`: it has paused, and the replica is busy.
    #[inline]
    pub(crate) fn start_task(
        &mut self,
        lookups: &Lookups,
        doing: Doing,
        call: impl FnOnce(&mut Worker, &Lookups) -> Ended + 'static,
    ) -> Option<Ended> {
        let reply = std::mem::take(&mut self.reply);
        let worker = Worker { machine: self.machine.lend(), attempts: self.attempts, reply };
        match task::start(&self.pulse, lookups, doing, worker, call) {
            Ok((worker, ended)) => self.give_back(worker).then_some(ended),
            Err(paused) => {
                self.task = Some(paused);
                None
            }
        }
    }

    /// Takes back what a task had. False: the state was replaced meanwhile, and the task's result is void.
    #[inline]
    pub(crate) fn give_back(&mut self, Worker { machine, attempts, reply }: Worker) -> bool {
        self.task = None;
        let is_current = self.machine.give_back(machine);
        runtime::mark!("task.replaced", !is_current);
        if is_current {
            (self.attempts, self.reply) = (attempts, reply);
        }
        is_current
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
            log.enter_term(self.group, self.raft.term(), self.raft.standing());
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
        (self.logged_time, self.machine) = (machine.status().time, machine);
        self.has_locks = self.machine.with_locks(|_| ()).is_some();
        self.leader.iter_mut().for_each(|leader| leader.set_locks(LockTable::Closed));
        self.config = Rc::new(config);
        self.loaded.clear();
        self.unflushed = Unflushed::default();
        self.waiters.drop_to(to, |waiter| answers.fail(waiter, Outcome::Unknown));
        self.deferred_reads.drop_before(to, |to| answers.fail(to, to.unapplied(Outcome::Refused)));
        self.router.lose_track(answers);
        if let Some(feed) = &mut self.feed {
            feed.restart(EntryId::new(self.raft.term_at(to).unwrap_or(self.raft.term()), to));
        }
    }

    /// Tells its machine the facts of the node.
    #[inline]
    pub(crate) fn tune(&mut self, turn: &Turn, conditions: &Conditions<'_>) {
        let tells_changes = match &mut self.feed {
            // A paused task keeps the facts with which it began.
            Some(feed) if self.task.is_none() => {
                let is_wanted =
                    conditions.tells_changes || turn.directory.has_remote_listeners.load(Ordering::Relaxed);
                feed.tells_changes(turn.now, is_wanted, self.raft.applied_index())
            }
            _ => conditions.tells_changes,
        };
        self.machine.change(|machine| machine.tune(&Conditions { tells_changes, ..*conditions }));
    }

    /// Fails the requests whose deadline has passed: appended writes as unknown, the others as not applied.
    /// `is_full`: the log has no room for entries, which explains the writes that a leader holds.
    pub(crate) fn expire(&mut self, now: Time, is_full: bool, answers: &mut Answers) {
        if now < self.router.earliest_timeout() {
            return;
        }
        let leads = self.raft.is_leader();
        self.waiters.expire(now, |to| answers.fail(to, Outcome::Unknown));
        self.deferred_reads.expire(now, |to| answers.fail(to, to.unapplied(Outcome::Refused)));
        self.reads.expire(now, |to| answers.fail(to, to.unapplied(Outcome::Refused)));
        // A parked request is held for a moment whenever it is offered again.
        let is_locked =
            leads && self.has_locks && self.machine.with_locks(|locks| locks.is_any_held()) == Some(true);
        let is_crowded = self.router.cause() == Cause::NoRoom || is_locked;
        self.router.expire(now, answers, |head| head.refusal(leads && is_full, is_crowded));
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
            || self.router.has_held()
            || self.parked_count() > 0
            || self.router.forwarded().is_stalled()
    }
}

/// The most that goes into one record of the log, unless a single entry is larger. A record must fit into a
/// segment.
fn record_bytes_max<D: Disk>(log: &Log<D>) -> usize {
    usize::try_from((log.options().segment_bytes / 2).min(256 << 10)).expect("at most 256 KiB")
}

impl Sender for Replica {
    fn group(&self) -> GroupId {
        self.group
    }

    fn raft(&mut self) -> &mut Raft {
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

/// A leader's newest time entry.
#[derive(Clone, Copy, Default)]
pub(crate) struct TimeEntry {
    /// Its index until it is applied, then zero.
    pub(crate) index: Index,
    pub(crate) proposed_at: Time,
    /// The latest time that it or an entry behind it tells.
    pub(crate) unix_ms: u64,
}

/// A WAIT: it ends when `wanted` other nodes have the log up to `index`.
pub(crate) struct ReplicasWaiter {
    pub(crate) to: ReplyTo,
    pub(crate) index: Index,
    pub(crate) wanted: u16,
    pub(crate) until: Time,
}

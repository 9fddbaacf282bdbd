//! One replica: a Raft core, its state machine, and the requests that wait for them. This file has its state
//! and everything that appends to the log. `applying.rs` takes committed entries from there.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use raft::{
    Accepted, Check, Config, EntryId, EntryKind, EntrySpec, FollowerStatus, GroupId, Index, Message, NodeId,
    ProposeError, Raft, Time, Write,
};
use raftlog::{BatchSeq, Log};
use runtime::pulse::Pulse;
use runtime::{Buffer, Disk};
use snapshot::{Attempts, Lookups};

use super::decisions::Decisions;
use super::deferred_reads::{DeferredReads, precedes_write};
use super::group_clock::GroupClock;
use super::growth::Growth;
use super::machine::{Machine, Measured};
use super::reads::ReadQueue;
use super::routing::Route;
use super::skips::Skips;
use super::task::{self, Ended, Paused, Worker};
use super::waiters::{Waiter, Waiters};
use crate::health::Doing;
use crate::shard::answers::Answers;
use crate::shard::control::ControlAnswer;
use crate::shard::peers::Sender;
use crate::shard::request::{Encode, Kind, Outcome, ReplyTo, RequestHead, encoded};
use crate::shard::turn::Turn;
use crate::state_machine::Dataset;

/// Longer commands are never taken for no-ops.
const NO_OP_BYTES_MAX: usize = 256;
/// After this many batches of no-ops in a row the next one waits until all is applied. A steady load would
/// never let that happen.
const NO_OP_STREAK_MAX: u8 = 16;
/// How long a time entry may wait for room.
const TIME_ENTRY_DEADLINE: Duration = Duration::from_secs(5);

/// One group's member on this shard.
pub(crate) struct Replica {
    pub(crate) group: GroupId,
    incarnation: u32,
    pub(crate) raft: Raft,
    pub(crate) machine: Machine,
    pulse: Pulse,
    /// The paused task that has its machine.
    pub(super) task: Option<Box<Paused>>,
    /// A paused task has ended in this turn. No script begins before the turn has applied what is ready.
    pub(super) has_resumed: bool,
    /// The answer of the last task. Its memory is reused.
    pub(super) reply: Vec<u8>,
    /// Its requests do not fail before this time, because its group has done long work.
    pub(super) patient_until: Time,
    pub(super) measured: Measured,
    pub(super) skips: Skips,
    /// Its stop has been logged and published.
    pub(super) is_stop_reported: bool,
    /// The configuration at the last applied entry. A checkpoint records it.
    pub(in crate::shard) config: Rc<Config>,
    /// When its followers' progress is published next. Zero while it does not lead.
    pub(super) publish_followers_at: Time,
    /// The incarnation of each follower's disk when this leader first met it.
    pub(in crate::shard) disks: Vec<(NodeId, u64)>,
    pub(super) route: Route,
    /// The writes that wait for their entries to be applied.
    pub(super) waiters: Waiters,
    pub(super) decisions: Decisions,
    pub(super) growth: Growth,
    pub(super) reads: ReadQueue,
    /// Reads from an earlier leadership that precede waiting writes.
    pub(super) deferred_reads: DeferredReads,
    /// Its last index at the start. Entries up to it may have been applied and answered before the restart.
    last_at_start: Index,
    /// The core's writes that are in a batch and not yet durable.
    writes: VecDeque<(BatchSeq, Write)>,
    /// It is in the list of dirty replicas.
    pub(super) is_dirty: bool,
    /// It is in the list of replicas with open requests.
    pub(super) is_listed_waiting: bool,
    /// The next entries to apply are being read from disk.
    pub(super) is_loading: bool,
    /// Entries that were read from disk and are applied next.
    pub(super) loaded: VecDeque<Buffer>,
    /// It applies and reads nothing until the blocks that it missed are loaded.
    pub(in crate::shard) needs_blocks: bool,
    /// How often the next entry or read has missed blocks.
    pub(super) attempts: Attempts,
    /// The open WAIT requests.
    pub(super) replicas_waiters: Vec<ReplicasWaiter>,
    /// The earliest time at which its state changes by itself, in milliseconds since 1970.
    pub(super) due_ms: u64,
    /// Batches in a row that looked like no-ops while entries were not applied.
    no_op_streak: u8,
    /// Its share of the node's sums.
    pub(in crate::shard) dataset: Dataset,
    pub(super) time: TimeEntry,
    pub(super) clock: GroupClock,
    pub(in crate::shard) unflushed: Unflushed,
    /// The highest applied entry that is damaged on this disk. A checkpoint must cover it.
    pub(super) damaged_to: Index,
    pub(in crate::shard) room: Room,
}

/// The entries that a replica has applied since its newest checkpoint: their bytes, and the time that they took.
#[derive(Clone, Copy, Default)]
pub(crate) struct Unflushed {
    /// At least the memory of their changes, as it was measured last.
    pub(super) applied: u64,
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

    pub(super) fn add_work(&mut self, work: Duration) {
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
    pub(super) fn new(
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
            raft,
            machine,
            pulse,
            task: None,
            has_resumed: false,
            reply: Vec::new(),
            patient_until: Time(0),
            measured: Measured::default(),
            skips: Skips::default(),
            is_stop_reported: false,
            config,
            publish_followers_at: Time(0),
            disks: Vec::new(),
            route: Route::default(),
            waiters: Waiters::default(),
            decisions: Decisions::default(),
            growth: Growth::default(),
            reads: ReadQueue::default(),
            deferred_reads: DeferredReads::default(),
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
            time: TimeEntry::default(),
            clock: GroupClock::default(),
            unflushed: Unflushed::default(),
            damaged_to: Index::ZERO,
            room: Room::default(),
        }
    }

    /// The node that leads, as far as this replica on node `me` knows.
    pub(super) fn leader(&self, me: NodeId) -> Option<NodeId> {
        if self.raft.is_leader() { Some(me) } else { self.raft.leader() }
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
    pub(super) fn start_task(
        &mut self,
        lookups: &Lookups,
        doing: Doing,
        call: impl FnOnce(&mut Worker, &Lookups) -> Ended + 'static,
    ) -> Option<Ended> {
        let reply = std::mem::take(&mut self.reply);
        let worker = Worker { machine: self.machine.lend(), attempts: self.attempts, reply };
        match task::start(&self.pulse, lookups, doing, worker, call) {
            Ok((worker, ended)) => self.take_back(worker).then_some(ended),
            Err(paused) => {
                self.task = Some(paused);
                None
            }
        }
    }

    /// Takes back what a task had. False: the state was replaced meanwhile, and the task's result is void.
    #[inline]
    pub(super) fn take_back(&mut self, Worker { machine, attempts, reply }: Worker) -> bool {
        self.task = None;
        let is_current = self.machine.take_back(machine);
        runtime::mark!("task.replaced", !is_current);
        if is_current {
            (self.attempts, self.reply) = (attempts, reply);
        }
        is_current
    }

    /// Gives its requests a whole deadline from `now` on.
    pub(super) fn be_patient(&mut self, now: Time, turn: &Turn) {
        if !runtime::mutant!("task.counts_against_deadline") {
            self.patient_until = Time(now.0.saturating_add(turn.settings.deadline_us));
        }
    }

    /// Whether the machine knows a command. A leader checks that, so that no replica meets an unknown one.
    pub(super) fn knows(&self, command: &dyn Encode) -> bool {
        let knows = |bytes| self.machine.inspect(|machine| machine.knows(bytes)) == Some(true);
        command.foreign().is_none_or(knows)
    }

    /// Whether the whole log is applied and ends in the current term, so that no other leader's write is
    /// missing.
    pub(super) fn has_applied_all(&self) -> bool {
        let applied = self.raft.applied_index();
        applied == self.raft.last() && self.raft.term_at(applied) == Some(self.raft.term())
    }

    /// Whether it is still applying committed entries that its log had at the start.
    pub(crate) fn is_replaying(&self) -> bool {
        !self.has_stopped() && self.raft.applied_index() < self.raft.committed().min(self.last_at_start)
    }

    /// The time entry that the machine wants before these requests, if one is due. An item `None` asks
    /// without a request.
    pub(super) fn time_command(
        &self,
        unix_ms: u64,
        mut requests: impl Iterator<Item = Option<Vec<u8>>>,
    ) -> Option<Vec<u8>> {
        if self.due_ms > unix_ms || self.time.index > Index::ZERO {
            return None;
        }
        requests.find_map(|request| {
            self.machine.inspect(|machine| machine.timely(unix_ms, request.as_deref()))?
        })
    }

    /// Whether a write must be stamped with the time.
    pub(super) fn needs_time(&self, head: &RequestHead, body: &dyn Encode) -> bool {
        head.kind == Kind::Write && body.may_need_time() && {
            let mut bytes = encoded(body);
            self.machine.inspect(|machine| machine.stamp(&mut bytes, 0)) == Some(true)
        }
    }

    pub(super) fn time_head(&self, now: Time) -> RequestHead {
        RequestHead::own(self.group, now + TIME_ENTRY_DEADLINE)
    }

    /// Tells whether the writes among `requests` change nothing. `None`: offer them again once all is
    /// applied.
    ///
    /// No-ops take no entry and wait among the reads. A read is answered before the next entry is applied, so
    /// it meets the same state. If the leader steps down first, the next one gets the request as a write.
    pub(super) fn judge_writes<'a>(
        &mut self,
        requests: impl Iterator<Item = (RequestHead, &'a dyn Encode)>,
    ) -> Option<Writes> {
        let mut writes = requests.filter(|(head, _)| head.kind == Kind::Write).peekable();
        if writes.peek().is_none() {
            return Some(Writes::Logged);
        }
        let mut buffer = [0; NO_OP_BYTES_MAX];
        let are_no_ops = writes.all(|(_, body)| {
            buffer.get_mut(..body.encoded_bytes()).is_some_and(|command| {
                body.encode(command);
                self.machine.inspect(|machine| machine.is_no_op(command)) == Some(true)
            })
        });
        if are_no_ops && (self.has_applied_all() || runtime::mutant!("no_op.before_all_is_applied")) {
            runtime::mark!("no_op.read");
            self.no_op_streak = 0;
            return Some(Writes::NoOps);
        }
        self.no_op_streak = if are_no_ops { self.no_op_streak.saturating_add(1) } else { 0 };
        self.decisions.is_awaited |= self.no_op_streak > NO_OP_STREAK_MAX;
        (self.no_op_streak <= NO_OP_STREAK_MAX).then_some(Writes::Logged)
    }

    /// Appends commands and registers reads in the order given, as the leader: all of them, or none.
    pub(super) fn lead<'a, D: Disk>(
        &mut self,
        now: Time,
        unix_ms: Option<u64>,
        log: &mut Log<D>,
        writes: Writes,
        requests: impl Iterator<Item = (RequestHead, &'a dyn Encode)> + Clone,
    ) -> Led {
        let commands =
            requests.clone().filter(|(head, _)| head.kind == Kind::Write && writes == Writes::Logged);
        let (mut count, mut bytes) = (0_u64, 0_usize);
        for (_, body) in commands {
            count += 1;
            bytes += raft::entry_bytes(body.encoded_bytes());
        }
        let leased = self.raft.lease_holds(now);
        let mut next = Index(self.raft.last().0 + 1);
        let mut space: &mut [u8] = &mut [];
        let term = self.raft.term();
        if count > 0 {
            let first = match self.raft.propose(count, bytes as u64) {
                Ok(first) => first,
                Err(ProposeError::NotLeader { .. }) => return Led::NotLeader,
                Err(ProposeError::Full | ProposeError::Transferring) => return Led::Full,
            };
            next = first.index;
            self.growth.append(self.raft.applied_index(), next.previous(), bytes as u64);
        }
        let mut rest = requests.clone();
        for (head, body) in requests {
            let following = rest.clone();
            rest.next();
            let machine = &self.machine;
            match head.kind {
                Kind::Write if writes == Writes::Logged => {
                    let id = EntryId { term, index: next };
                    let command_bytes = body.encoded_bytes();
                    if space.is_empty() {
                        let (count, bytes) = next_record_size(following, record_bytes_max(log));
                        space = log.entries_space(self.group, self.incarnation, id, count, bytes);
                    }
                    let (place, rest) =
                        std::mem::take(&mut space).split_at_mut(raft::entry_bytes(command_bytes));
                    space = rest;
                    let spec = EntrySpec {
                        group: self.group,
                        incarnation: self.incarnation,
                        id,
                        kind: EntryKind::Command,
                    };
                    raft::encode_unsummed(place, spec, command_bytes, |out| {
                        body.encode(out);
                        if let Some(unix_ms) = unix_ms.filter(|_| body.may_need_time()) {
                            machine.inspect(|machine| machine.stamp(out, unix_ms));
                        }
                    });
                    if head.reply_to != ReplyTo::Nobody {
                        self.waiters.add(Waiter { id, to: head.reply_to, deadline: head.deadline });
                    }
                    next = Index(next.0 + 1);
                }
                Kind::Control | Kind::Node | Kind::Run => {}
                Kind::Read | Kind::Write => {
                    let Ok(id) = self.raft.read(now) else { return Led::NotLeader };
                    self.reads.push(head, (id, leased), EntryId::new(term, next.previous()), |out| {
                        let start = out.len();
                        out.resize(start + body.encoded_bytes(), 0);
                        body.encode(&mut out[start..]);
                        if let Some(unix_ms) =
                            unix_ms.filter(|_| head.kind == Kind::Read && body.may_need_time())
                        {
                            machine.inspect(|machine| machine.stamp(&mut out[start..], unix_ms));
                        }
                    });
                }
            }
        }
        Led::All
    }

    /// Appends the empty entry of a new leader's term, which the core has already counted.
    pub(super) fn append_noop<D: Disk>(&mut self, log: &mut Log<D>, id: EntryId) {
        let space = log.entries_space(self.group, self.incarnation, id, 1, raft::entry_bytes(0));
        let spec = EntrySpec { group: self.group, incarnation: self.incarnation, id, kind: EntryKind::Noop };
        raft::encode_entry(space, spec, 0, |_| {});
    }

    /// Appends a configuration that the core has already counted and put in force.
    pub(super) fn append_config<D: Disk>(&mut self, log: &mut Log<D>, id: EntryId, config: &Config) {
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
    pub(super) fn step<D: Disk>(
        &mut self,
        now: Time,
        log: &mut Log<D>,
        from: NodeId,
        message: Message,
        entries: &[u8],
        configs: &[(Index, Config)],
    ) {
        if let Some(accepted) = self.raft.step(now, from, message, configs) {
            log.enter_term(self.group, self.raft.term(), self.raft.standing());
            write_accepted(log, self.group, self.incarnation, accepted, entries);
        }
    }

    /// Moves the core's pending write into the log's batch. False: it has none.
    pub(super) fn collect_write<D: Disk>(&mut self, log: &mut Log<D>) -> bool {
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
    pub(super) fn persisted(&mut self, durable: BatchSeq) -> bool {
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

    /// Handles the loss of leadership. Writes keep waiting, because their entries may still commit. Reads
    /// that precede them wait too. The other reads are retried at the new leader.
    pub(super) fn stepped_down(&mut self) {
        self.disks.clear();
        self.time.index = Index::ZERO; // that entry may never be applied
        let newest = self.waiters.newest();
        self.reads.restore_commands(|at| precedes_write(at, newest));
        let reads = self.deferred_reads.keep(self.reads.take_all(), newest);
        self.route.hold_in_front(reads);
    }

    /// Answers each WAIT that has enough replicas or has timed out.
    pub(super) fn answer_replicas_waiters(&mut self, now: Time, answers: &mut Answers) {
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
        self.machine = machine;
        self.config = Rc::new(config);
        self.loaded.clear();
        self.unflushed = Unflushed::default();
        self.waiters.drop_to(to, |waiter| answers.fail(waiter, Outcome::Unknown));
        self.deferred_reads.drop_before(to, |to| answers.fail(to, Outcome::Refused));
    }

    /// Fails the requests whose deadline has passed: appended writes as unknown, the others as not applied.
    /// `is_full`: the log has no room for entries, which explains the writes that a leader holds.
    pub(super) fn expire(&mut self, now: Time, is_full: bool, answers: &mut Answers) {
        if now < self.patient_until {
            return;
        }
        let leads = self.raft.is_leader();
        self.waiters.expire(now, |to| answers.fail(to, Outcome::Unknown));
        self.deferred_reads.expire(now, |to| answers.fail(to, Outcome::Refused));
        self.reads.expire(now, |to| answers.fail(to, Outcome::Refused));
        let is_crowded = self.route.is_crowded;
        self.route.expire(now, |head| {
            answers.fail(head.reply_to, head.refusal(leads && is_full, is_crowded));
        });
    }

    /// Whether the log has damaged entries that no checkpoint covers yet.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.damaged_to > self.raft.compacted().index
    }

    /// Whether it has open requests whose deadlines must be checked.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiters.is_empty()
            || !self.reads.is_empty()
            || !self.deferred_reads.is_empty()
            || !self.replicas_waiters.is_empty()
            || self.route.has_held()
    }
}

/// The most that goes into one record of the log, unless a single entry is larger. A record must fit into a
/// segment.
fn record_bytes_max<D: Disk>(log: &Log<D>) -> usize {
    usize::try_from((log.options().segment_bytes / 2).min(256 << 10)).expect("at most 256 KiB")
}

/// The count and bytes of the writes at the front of `requests` that go into one record. A turn's writes may
/// exceed a segment.
fn next_record_size<'a>(
    requests: impl Iterator<Item = (RequestHead, &'a dyn Encode)>,
    bytes_max: usize,
) -> (u32, usize) {
    let (mut count, mut bytes) = (0, 0);
    for (_, body) in requests.filter(|(head, _)| head.kind == Kind::Write) {
        let entry_bytes = raft::entry_bytes(body.encoded_bytes());
        if count > 0 && bytes + entry_bytes > bytes_max {
            break;
        }
        (count, bytes) = (count + 1, bytes + entry_bytes);
    }
    (count, bytes)
}

/// The outcome of offering requests to a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Led {
    /// All are in the log's batch or wait as reads.
    All,
    /// This replica does not lead; none was taken.
    NotLeader,
    /// A bound was reached; none was taken.
    Full,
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

/// Whether the writes among some requests take entries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Writes {
    Logged,
    NoOps,
}

/// What a replica knows of the disks of its group.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Room {
    /// No entry commits without a replica whose disk is full.
    pub(super) needs_full_disk: bool,
    /// It leads, and a follower with a full disk is behind.
    pub(crate) has_full_follower: bool,
}

/// A leader's newest time entry.
#[derive(Clone, Copy, Default)]
pub(super) struct TimeEntry {
    /// Its index until it is applied, then zero.
    pub(super) index: Index,
    pub(super) proposed_at: Time,
}

/// A WAIT: it ends when `wanted` other nodes have the log up to `index`.
pub(super) struct ReplicasWaiter {
    pub(super) to: ReplyTo,
    pub(super) index: Index,
    pub(super) wanted: u16,
    pub(super) until: Time,
}

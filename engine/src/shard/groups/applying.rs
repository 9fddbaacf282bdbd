//! Applies committed entries, and answers the writes and reads that waited for them.
//!
//! A replica whose next entry or read needs a block that is not resident waits for it, and so does one that is
//! [busy](super::busy). The others go on.

use std::iter;
use std::rc::Rc;
use std::time::Duration;

use raft::{Check, Config, Entry, EntryId, EntryKind, Index, Time};
use raftlog::{Cached, Log};
use redis::settings::Settings;
use runtime::{Buffer, Disk, pulse};
use snapshot::{Attempts, Lookups, Maintenance, Progress};

use super::dataset::tuning;
use super::reading::{PROBED_MAX, hand_over};
use super::skips::Step;
use super::task::{Ended, Proof};
use super::{Groups, Machine, Output, Replica};
use crate::health::Doing;
use crate::level::Level;
use crate::shard::answers::Answers;
use crate::shard::log::ShardLog;
use crate::shard::peers::Peers;
use crate::shard::request::{Outcome, ReplyTo};
use crate::shard::turn::Turn;
use crate::state_machine::PREFETCHED_MAX;

/// The most that a replica applies in one turn: about a millisecond of small commands.
const APPLY_BYTES_PER_TURN_MAX: usize = 1 << 20;
/// It also stops once its memtable has grown by this much, so that a flush can begin.
const GROWTH_BYTES_PER_TURN_MAX: u64 = 8 << 20;
/// The memtable is measured after this much [work](pulse::work), which writes at most 1 MiB.
const UNITS_PER_MEASURE: u64 = 16 << 10;
/// The most that one call takes from the log's cache.
const APPLY_SLICE_BYTES: usize = 256 << 10;

/// Where applying stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Applying {
    /// Everything committed and visible is applied.
    Done,
    /// The turn's share is used up; more is ready.
    More,
    /// The next entries are not in memory: read from this index on.
    NotCached(Index),
    /// The next entry or read needs a block that is not resident.
    NeedsBlocks,
}

impl Groups {
    /// Applies what the dirty replicas have committed. Returns the bytes of the entries.
    ///
    /// `held_replica` waits for its flush to begin. With `are_memtables_full` only reads are answered.
    pub(in crate::shard) fn apply<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        settings: &Settings,
        held_replica: Option<usize>,
        are_memtables_full: bool,
    ) -> u64 {
        let dirty = std::mem::take(&mut self.dirty);
        let mut bytes = 0;
        if !dirty.is_empty() {
            let (began, tuning) = (turn.read_clock(), tuning(turn, settings));
            for number in dirty.iter().copied() {
                let replica = &mut self.replicas[number];
                (replica.is_dirty, replica.has_resumed, replica.decisions.ready) = (false, false, None);
                if !replica.has_stopped()
                    && !replica.is_busy()
                    && !replica.is_loading
                    && !replica.needs_blocks
                    && held_replica != Some(number)
                {
                    replica.machine.change(|machine| machine.tune(tuning));
                    bytes += self.apply_one(turn, log, number, are_memtables_full);
                }
                self.follow_applying(turn, log, peers, number, are_memtables_full);
            }
            turn.health().does(Doing::Turn);
            if settings.dataset_bytes_max > 0 {
                dirty
                    .iter()
                    .for_each(|number| self.offer_eviction(turn, settings, log.is_disk_full(), *number));
            }
            self.measure_times(turn, began, &dirty);
        }
        // A replica that a request waits for reads first. So a restarted node answers after one group is
        // applied.
        if log.has_queued_loads() {
            let is_urgent = |number: usize| self.replicas[number].is_urgent();
            log.start_loads(self.waiting.iter().copied().any(is_urgent), is_urgent);
        }
        bytes
    }

    fn apply_one<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        number: usize,
        only_reads: bool,
    ) -> u64 {
        let replica = &mut self.replicas[number];
        let (before, next) = (replica.unflushed.bytes(), replica.raft.applied_index().next());
        let began = (next <= replica.raft.committed()).then(|| turn.read_clock());
        turn.health()
            .does(began.map_or(Doing::Reading(replica.group), |_| Doing::Applying(replica.group, next)));
        match replica.apply(log, turn.directory.level(), only_reads, &mut turn.answers, &mut self.slices) {
            Applying::Done => {}
            Applying::More => turn.has_more = true,
            Applying::NeedsBlocks => self.outputs.push_back(Output::NeedsBlocks(number)),
            Applying::NotCached(first) => {
                replica.is_loading = true;
                log.load_to_apply(number, replica.group, first, replica.raft.committed());
            }
        }
        let bytes = began.map_or(0, |began| {
            replica.unflushed.add_work(turn.read_clock().saturating_sub(began));
            replica.measure_memtable() - before
        });
        self.note_busy(number);
        bytes
    }

    /// Publishes the changes of a dirty replica, and notes the peers that it owes messages.
    pub(super) fn follow_applying<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        number: usize,
        are_memtables_full: bool,
    ) {
        if !self.replicas[number].is_busy() {
            self.follow_time(turn, peers, number);
        }
        self.follow_dataset(turn, number);
        self.follow_decisions(turn, number);
        let replica = &mut self.replicas[number];
        let notices =
            replica.machine.change(|machine| machine.take_notices()).filter(|notices| !notices.is_empty());
        self.outputs.extend(notices.map(|notices| Output::Notices(replica.group, notices)));
        replica.answer_replicas_waiters(turn.now, &mut turn.answers);
        self.follow_stop(turn, peers, number);
        self.request_held_entry(turn, number);
        let replica = &self.replicas[number];
        #[cfg(feature = "simulation")]
        if runtime::probe::is_on() {
            self.touched.push(replica.group);
        }
        if replica.reads.has_tentative() {
            self.leased.push(number);
        }
        if replica.machine.maintenance() != Maintenance::Done
            && !replica.is_busy()
            && (!replica.is_replaying() || are_memtables_full)
        {
            self.outputs.push_back(Output::NeedsMaintenance(number));
        }
        log.applied(replica.group, replica.raft.applied_index(), replica.raft.held_everywhere());
        turn.directory.publish(turn.now, replica.group, &replica.raft);
        peers.queue_messages(number, replica.group, &replica.raft);
        self.publish_followers(turn, number);
        if turn.has_more {
            self.mark_dirty(number);
        }
    }

    /// Records the latencies of the requests that `replicas` answered, and the time since `began`. A
    /// request's deadline gives its arrival.
    fn measure_times(&mut self, turn: &Turn, began: Time, replicas: &[usize]) {
        let now = turn.read_clock();
        let metrics = turn.metrics();
        let timeout_us = turn.settings.deadline_us;
        let took = |deadline: Time| Duration::from_micros((now.0 + timeout_us).saturating_sub(deadline.0));
        for number in replicas {
            let Replica { waiters, reads, .. } = &mut self.replicas[*number];
            waiters.take_answered().for_each(|deadline| metrics.commit.add(took(deadline)));
            reads.take_answered().for_each(|deadline| metrics.read.add(took(deadline)));
        }
        metrics.apply.add(Duration::from_micros(now.0.saturating_sub(began.0)));
    }
}

impl Replica {
    /// Applies the entries that are committed and visible, and answers their writes and the reads between
    /// them. With `only_reads` it applies nothing.
    pub(super) fn apply<D: Disk>(
        &mut self,
        log: &Log<D>,
        level: Level,
        only_reads: bool,
        answers: &mut Answers,
        slices: &mut Vec<Buffer>,
    ) -> Applying {
        if let Some((id, _)) = self.raft.take_reads() {
            self.reads.confirm(id);
        }
        let mut applied_bytes = 0;
        let stop = loop {
            if only_reads || self.skips.is_waiting() {
                break Applying::Done;
            }
            if applied_bytes >= APPLY_BYTES_PER_TURN_MAX {
                break Applying::More;
            }
            if let Some(slice) = self.loaded.pop_front() {
                applied_bytes += slice.len();
                if self.apply_entries(&slice, level, answers) {
                    continue;
                }
                self.loaded.push_front(slice);
                break Applying::More;
            }
            let applied = self.raft.applied_index();
            let to = self.raft.committed().min(log.visible(self.group));
            if applied >= to {
                break Applying::Done;
            }
            let next = Index(applied.0 + 1);
            match log.cached(self.group, next, to, APPLY_SLICE_BYTES, slices) {
                Cached::Hit { bytes, .. } => {
                    applied_bytes += bytes;
                    if !slices.drain(..).all(|slice| self.apply_entries(&slice, level, answers)) {
                        break Applying::More;
                    }
                }
                Cached::NotCached | Cached::Compacted => break Applying::NotCached(next),
            }
        };
        let is_set_aside = self.needs_blocks || self.has_stopped() || self.is_busy();
        let all = is_set_aside || self.serve_reads(Proof::Confirmed, answers);
        match stop {
            _ if self.has_stopped() || self.skips.is_waiting() => Applying::Done,
            _ if self.needs_blocks => Applying::NeedsBlocks,
            _ if self.is_busy() => Applying::Done,
            stop if all => stop,
            _ => Applying::More,
        }
    }

    /// Applies the committed entries in `bytes` that follow the applied index. False: it stopped early,
    /// because the turn's answers are full, a block is missing, a skip is undecided, or the replica is
    /// busy or has stopped.
    fn apply_entries(&mut self, bytes: &Buffer, level: Level, answers: &mut Answers) -> bool {
        let committed = self.raft.committed();
        let mut applied = self.raft.applied_index();
        let mut entries = raft::entries(bytes, Check::Shape);
        let mut prefetched = 0;
        let (mut measure_at, grown_max) =
            (pulse::counted() + UNITS_PER_MEASURE, self.unflushed.bytes() + GROWTH_BYTES_PER_TURN_MAX);
        while let Some(entry) = entries.next() {
            let entry = entry.expect("entries were checked when they came in and when they were read");
            if entry.id.index <= applied {
                continue;
            }
            if entry.id.index > committed {
                break;
            }
            assert_eq!(entry.id.index.0, applied.0 + 1, "{}: entries apply in order", self.group);
            let is_own_term = entry.id.term == self.raft.term();
            if !self.serve_reads(Proof::Before(entry.id), answers)
                || is_own_term && !self.serve_reads(Proof::NextCommits, answers)
            {
                return false;
            }
            let step = if self.skips.needs_checks() { self.skips.step(entry.id) } else { Step::Apply };
            if step == Step::Wait {
                return false;
            }
            if prefetched == 0 {
                let later = entries.clone().map_while(Result::ok);
                prefetched = self.prefetch_entries(iter::once(entry).chain(later));
            }
            prefetched -= 1;
            if step == Step::Apply && entry.kind == EntryKind::Command {
                if !self.apply_command(&entry, bytes, level, answers) {
                    if self.needs_blocks {
                        self.probe_entries(bytes, level, answers.lookups());
                    }
                    return false;
                }
            } else {
                let to = self.take_waiter(entry.id, answers);
                if step == Step::Skip {
                    runtime::mark!("skip.over");
                    tracing::warn!(group = %self.group, entry = %entry.id, "steps over an entry, as all replicas do");
                    answers.fail(to, Outcome::Refused);
                } else if entry.kind == EntryKind::Membership {
                    let config = Config::decode(entry.command);
                    self.config = Rc::new(config.expect("the core took it, so it could be read"));
                }
                self.note_applied(entry.id, entry.command.len());
            }
            applied = entry.id.index;
            if pulse::counted() >= measure_at {
                measure_at = pulse::counted() + UNITS_PER_MEASURE;
                if self.measure_memtable() > grown_max {
                    return false;
                }
            }
        }
        true
    }

    /// Applies a command that stands in `bytes`, and answers its writer. False: it is not applied yet, or the
    /// replica has stopped at it.
    #[inline]
    fn apply_command(
        &mut self,
        entry: &Entry<'_>,
        bytes: &Buffer,
        level: Level,
        answers: &mut Answers,
    ) -> bool {
        let (id, command) = (entry.id, entry.command);
        if self.machine.may_take_long(command) {
            let start = command.as_ptr().addr() - bytes.as_ptr().addr();
            let command = bytes.slice(start..start + command.len());
            let doing = Doing::Applying(self.group, id.index);
            let ended = self.start_task(answers.lookups(), doing, move |worker, lookups| {
                if !is_ready((&worker.machine, &mut worker.attempts), lookups, (id, &command), level) {
                    return Ended::NeedsBlocks;
                }
                let is_applied = worker.machine.apply(id, &command, &mut worker.reply);
                Ended::Applied { entry: id, command_bytes: command.len(), is_applied }
            });
            ended.into_iter().for_each(|ended| self.end_task(ended, answers));
            return self.raft.applied_index() == id.index;
        }
        if !is_ready((&self.machine, &mut self.attempts), answers.lookups(), (id, command), level) {
            self.needs_blocks = true;
            return false;
        }
        self.answer_writer(id, command.len(), answers, |replica, out| replica.machine.apply(id, command, out))
    }

    /// Acts on the result of a task.
    pub(super) fn end_task(&mut self, ended: Ended, answers: &mut Answers) {
        match ended {
            Ended::Applied { entry, command_bytes, is_applied } => {
                self.answer_writer(entry, command_bytes, answers, |replica, out| {
                    hand_over(&mut replica.reply, out);
                    is_applied
                });
            }
            Ended::NeedsBlocks => self.needs_blocks = true,
            Ended::Answered { query, proof, answer } => self.end_query(query, proof, answer, answers),
            Ended::Decided(decision) => self.decisions.ready = Some(Box::new(decision)),
            Ended::Probed => {}
        }
    }

    /// Gives the writer of an entry the answer that `apply` writes, or the decided one. Returns the result of
    /// `apply`: whether the entry is applied.
    #[inline]
    fn answer_writer(
        &mut self,
        id: EntryId,
        command_bytes: usize,
        answers: &mut Answers,
        apply: impl FnOnce(&mut Replica, &mut Vec<u8>) -> bool,
    ) -> bool {
        let to = self.take_waiter(id, answers);
        let is_applied = match self.decisions.take(id) {
            Some(decided) => answers.push_decided(to, decided, |out| apply(self, out)),
            None => answers.push_applied(to, |out| apply(self, out)),
        };
        if is_applied {
            self.note_applied(id, command_bytes);
        }
        is_applied
    }

    /// The writer of a committed entry. Those whose entries it has replaced are refused.
    #[inline]
    fn take_waiter(&mut self, id: EntryId, answers: &mut Answers) -> ReplyTo {
        self.waiters.take(id, |lost| answers.fail(lost, Outcome::Refused))
    }

    #[inline]
    fn note_applied(&mut self, id: EntryId, command_bytes: usize) {
        self.raft.applied(id.index);
        self.unflushed.applied += raft::entry_bytes(command_bytes) as u64;
    }

    /// Counts the memtable among the unflushed bytes, and returns those. A short entry can make a large value.
    pub(super) fn measure_memtable(&mut self) -> u64 {
        // A machine may have a memtable without any change, as after a restore.
        if self.unflushed.applied > 0 {
            self.unflushed.applied = self.unflushed.applied.max(self.memtable_bytes());
        }
        self.unflushed.bytes()
    }

    /// Runs one slice of maintenance. Returns its progress, unless the group has stopped, and the bytes that it has
    /// added to the memtable: freeing a large value writes a tombstone for each part.
    pub(crate) fn maintain(&mut self) -> (Option<Progress>, u64) {
        let before = self.memtable_bytes();
        let progress = self.machine.maintain();
        let bytes = self.memtable_bytes().saturating_sub(before);
        let bytes = if runtime::mutant!("maintenance.fills_memtable") { 0 } else { bytes };
        self.unflushed.applied += bytes;
        (progress, bytes)
    }

    fn memtable_bytes(&self) -> u64 {
        self.machine.inspect(|machine| machine.memtable_bytes()).unwrap_or(0)
    }

    /// Has the machine prefetch for the next entries, if there are several. Returns how many that covers.
    fn prefetch_entries<'a>(&self, next: impl Iterator<Item = Entry<'a>>) -> usize {
        let mut next = next.take(PREFETCHED_MAX);
        let (Some(first), Some(second)) = (next.next(), next.next()) else { return 1 };
        let mut count = 2;
        let next = [first, second].into_iter().chain(next.inspect(|_| count += 1));
        let commands = next.filter(|entry| entry.kind == EntryKind::Command);
        self.machine.inspect(|machine| machine.prefetch(&mut commands.map(|entry| entry.command)));
        count
    }

    /// Whether requests wait for the replay of its log, and that replay is reading entries from disk.
    fn is_urgent(&self) -> bool {
        let is_reading = !self.needs_blocks && (self.is_loading || !self.loaded.is_empty());
        is_reading && self.is_replaying() && self.has_waiting()
    }

    /// Runs the entries after the next one, as far as `bytes` has them, only to request the blocks that they miss.
    fn probe_entries(&mut self, bytes: &Buffer, level: Level, lookups: &Lookups) {
        runtime::mark!("apply.cold");
        let (bytes, next) = (bytes.clone(), self.raft.applied_index().next());
        self.start_task(lookups, Doing::Applying(self.group, next), move |worker, lookups| {
            let later = raft::entries(&bytes, Check::Shape).filter_map(Result::ok);
            let later = later.filter(|entry| entry.id.index > next && entry.kind == EntryKind::Command);
            for Entry { id, command, .. } in later.take(PROBED_MAX) {
                lookups.look_ahead(1, || {
                    worker.machine.inspect(|machine| machine.look_ahead_at(id, level, command))
                });
            }
            Ended::Probed
        });
    }
}

/// Whether the blocks that a command needs are resident. If not, they are requested.
#[inline]
fn is_ready(
    (machine, attempts): (&Machine, &mut Attempts),
    lookups: &Lookups,
    (id, command): (EntryId, &[u8]),
    level: Level,
) -> bool {
    let probe = || machine.inspect(|machine| machine.look_ahead_at(id, level, command));
    !lookups.may_miss() || lookups.attempt(attempts, 1, probe).is_ok()
}

//! Applies the committed entries of one replica, and answers the writes and reads that waited for them.

use std::iter;
use std::rc::Rc;

use raft::{Check, Config, Entry, EntryId, EntryKind, Index};
use raftlog::{Cached, Log};
use runtime::{Buffer, Disk, pulse};
use snapshot::Progress;

use super::Replica;
use super::reading::{SERVED_BYTES_MAX, hand_over};
use super::round::NextBundle;
use super::skips::EntryFate;
use super::states::{NextEntries, Readiness, TaskState};
use super::task::{Ended, Proof};
use crate::app::bundle::Bundle;
use crate::app::{Ahead, PREFETCHED_MAX, Pass, Ran, Writer};
use crate::base::health::Doing;
use crate::base::level::Level;
use crate::request::{Outcome, ReplyTo};
use crate::shard::answers::Answers;
use crate::shard::groups::router::Router;
use crate::shard::turn::Turn;

/// The most that a replica applies in one turn: about a millisecond of small commands.
const APPLY_BYTES_PER_TURN_MAX: usize = 1 << 20;
/// It also stops once its memtable has grown by this much, so that a flush can begin.
const GROWTH_BYTES_PER_TURN_MAX: u64 = 8 << 20;
/// The memtable is measured after this much [work](pulse::work), which writes at most 1 MiB.
const UNITS_PER_MEASURE: u64 = 16 << 10;
/// The most that one call takes from the log's cache.
const APPLY_SLICE_BYTES: usize = 256 << 10;

/// The entries that a follower applies in one turn while it is at most [`FOLLOWER_LAG_MAX`] behind.
const FOLLOWER_SHARE: u64 = 32;
const FOLLOWER_LAG_MAX: u64 = 1024;

/// Where applying stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Applying {
    /// Everything committed and visible is applied.
    Done,
    /// The turn's share is used up; more is ready.
    More,
    /// The next entries are not in memory: read from this index on.
    NotCached(Index),
    /// The next entry or read needs a block that is not resident.
    NeedsBlocks,
    /// The next entry or read is a bundle, which needs a [round](Replica::begin_round).
    NeedsRound,
}

impl Replica {
    /// Forgets the results of this turn's tasks, which the next entry outdates. Returns whether it can [apply](Replica::apply).
    #[inline]
    pub(crate) fn begin_applying(&mut self) -> bool {
        self.decisions.ready = None;
        if let TaskState::Ended = self.task {
            self.task = TaskState::Idle;
        }
        !self.has_stopped()
            && !self.is_busy()
            && !matches!(self.entries, NextEntries::Loading)
            && !self.needs_blocks()
    }

    /// Applies the entries that are committed and visible, and answers their writes and the reads between
    /// them. With `only_reads` it applies nothing.
    pub(crate) fn apply<D: Disk>(
        &mut self,
        router: &mut Router,
        log: &Log<D>,
        level: Level,
        only_reads: bool,
        answers: &mut Answers,
        slices: &mut Vec<Buffer>,
    ) -> Applying {
        if let Some((id, _)) = self.raft.take_reads() {
            self.reads.confirm(id);
        }
        let (mut applied_bytes, share_end) = (0, self.share_end(router));
        let stop = loop {
            if only_reads || self.skips.is_waiting() {
                break Applying::Done;
            }
            if applied_bytes >= APPLY_BYTES_PER_TURN_MAX {
                break Applying::More;
            }
            if let Some(slice) = self.entries.loaded() {
                applied_bytes += slice.len();
                if self.apply_entries(router, &slice, level, answers) {
                    self.entries.advance();
                    continue;
                }
                break Applying::More;
            }
            let applied = self.raft.applied_index();
            let to = self.raft.committed().min(log.visible(self.group));
            if applied >= to {
                break Applying::Done;
            }
            if applied >= share_end {
                break Applying::More;
            }
            let next = Index(applied.0 + 1);
            match log.cached(self.group, next, to.min(share_end), APPLY_SLICE_BYTES, slices) {
                Cached::Hit { bytes, .. } => {
                    applied_bytes += bytes;
                    if !slices.drain(..).all(|slice| self.apply_entries(router, &slice, level, answers)) {
                        break Applying::More;
                    }
                }
                Cached::NotCached | Cached::Compacted => break Applying::NotCached(next),
            }
        };
        let needs_round = |own: &Replica| matches!(own.next_bundle, NextBundle::Entry | NextBundle::Read);
        let is_set_aside = needs_round(self) || self.needs_blocks() || self.has_stopped() || self.is_busy();
        let all = is_set_aside || self.serve_reads(Proof::Confirmed, answers);
        match stop {
            _ if needs_round(self) => Applying::NeedsRound,
            _ if self.has_stopped() || self.skips.is_waiting() => Applying::Done,
            _ if self.needs_blocks() => Applying::NeedsBlocks,
            _ if self.is_busy() => Applying::Done,
            stop if all => {
                if let Applying::NotCached(_) = stop {
                    self.entries = NextEntries::Loading;
                }
                stop
            }
            _ => Applying::More,
        }
    }

    /// The last entry that this turn may apply. A follower without requests of its own takes short steps, because the leader waits
    /// for its next write and acknowledgement, which leave between turns.
    fn share_end(&self, router: &Router) -> Index {
        let (applied, committed) = (self.raft.applied_index(), self.raft.committed());
        let yields = !self.raft.is_leader()
            && committed.0 <= applied.0 + FOLLOWER_LAG_MAX
            && router.forwarded().is_empty()
            && !router.has_held()
            && !self.has_waiting();
        if yields { Index(applied.0 + FOLLOWER_SHARE) } else { committed }
    }

    /// Applies the committed entries in `bytes` that follow the applied index. False: it stopped early,
    /// because the turn's answers are full, a block is missing, a skip is undecided, or the replica is
    /// busy or has stopped.
    fn apply_entries(
        &mut self,
        router: &mut Router,
        bytes: &Buffer,
        level: Level,
        answers: &mut Answers,
    ) -> bool {
        let committed = self.raft.committed();
        let mut applied = self.raft.applied_index();
        let mut entries = raft::entries(bytes, Check::Shape);
        let (mut prefetched, arena_bytes_max) = (0, answers.arena_bytes() + SERVED_BYTES_MAX);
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
            if entry.kind == EntryKind::Noop {
                self.retry_lost(router, entry.id.term, answers);
                self.inherit(entry.id);
            } else if !entry.metadata.is_empty() && !router.forwarded().is_empty() {
                self.claim(router, &entry, answers);
            }
            let is_own_term = entry.id.term == self.raft.term();
            if !self.serve_reads(Proof::Before(entry.id), answers)
                || is_own_term && !self.serve_reads(Proof::NextCommits, answers)
            {
                return false;
            }
            if self.reads.has_cold()
                && !self.reads.may_pass_cold(entry.id.index, self.waiters.peek(entry.id), self.time.due_ms)
            {
                self.readiness.await_blocks();
                return false;
            }
            let fate = if self.skips.needs_checks() { self.skips.fate(entry.id) } else { EntryFate::Apply };
            if fate == EntryFate::Wait {
                return false;
            }
            if prefetched == 0 {
                self.prefetch_entries(entry, entries.clone().map_while(Result::ok));
                prefetched = PREFETCHED_MAX;
            }
            prefetched -= 1;
            if fate == EntryFate::Apply && entry.kind == EntryKind::Command {
                if !self.apply_command((&entry, self.writer_of(router, &entry)), bytes, level, answers) {
                    if self.needs_blocks() {
                        self.probe_entries(bytes, level, answers.lookups());
                    }
                    return false;
                }
            } else {
                self.pass_entry(&entry, fate, answers);
            }
            applied = entry.id.index;
            if answers.arena_bytes() >= arena_bytes_max || answers.are_full() {
                return false;
            }
            if pulse::counted() >= measure_at {
                measure_at = pulse::counted() + UNITS_PER_MEASURE;
                if self.measure_memtable() > grown_max {
                    return false;
                }
            }
        }
        true
    }

    /// Applies an entry that is no command, or steps over one.
    fn pass_entry(&mut self, entry: &Entry<'_>, fate: EntryFate, answers: &mut Answers) {
        let to = self.take_waiter(entry.id, answers);
        if fate == EntryFate::Skip {
            runtime::mark!("skip.over");
            tracing::warn!(group = %self.group, entry = %entry.id, "steps over an entry, as all replicas do");
            self.machine.change(|machine| machine.note_skip(entry.id, entry.command));
            answers.fail(to, Outcome::Refused);
        } else if entry.kind == EntryKind::Membership {
            let config = Config::decode(entry.command);
            self.config = Rc::new(config.expect("the core took it, so it could be read"));
        }
        self.note_applied(entry.id, entry.command.len());
    }

    /// Applies a command that stands in `bytes`, and answers its writer. False: it is not applied yet, or the
    /// replica has stopped at it.
    #[inline]
    fn apply_command(
        &mut self,
        (entry, writer): (&Entry<'_>, Option<Writer>),
        bytes: &Buffer,
        level: Level,
        answers: &mut Answers,
    ) -> bool {
        let (id, command) = (entry.id, entry.command);
        if let Some(feed) = &mut self.feed {
            feed.begin(entry);
        }
        let (out, lookups) = answers.arena();
        let (start, pass) = (
            out.len(),
            Pass { in_task: false, level, blocks: Some((lookups, &mut self.attempts.entry)), writer },
        );
        match self.machine.apply(id, command, pass, out) {
            Ran::NeedsTask if Bundle::logged(command).is_some() && self.machine.has_bundles() => {
                self.next_bundle = NextBundle::Entry
            }
            Ran::NeedsTask => {
                let start = command.as_ptr().addr() - bytes.as_ptr().addr();
                self.apply_in_task((id, writer), bytes.slice(start..start + command.len()), level, answers);
            }
            Ran::NeedsBlocks => self.readiness.await_blocks(),
            ran => self.answer_writer(id, command.len(), (ran, start), answers),
        }
        self.raft.applied_index() == id.index
    }

    fn apply_in_task(
        &mut self,
        (entry, writer): (EntryId, Option<Writer>),
        command: Buffer,
        level: Level,
        answers: &mut Answers,
    ) {
        let doing = Doing::Applying(self.group, entry.index);
        let ended = self.start_task(answers.lookups(), doing, move |worker, lookups| {
            let pass =
                Pass { in_task: true, level, blocks: Some((lookups, &mut worker.attempts.entry)), writer };
            match worker.machine.apply(entry, &command, pass, &mut worker.reply) {
                Ran::NeedsBlocks => Ended::NeedsBlocks,
                ran => Ended::Applied { entry, command_bytes: command.len(), ran },
            }
        });
        ended.into_iter().for_each(|ended| self.end_task(ended, answers));
    }

    /// Acts on the result of a task.
    pub(crate) fn end_task(&mut self, ended: Ended, answers: &mut Answers) {
        match ended {
            Ended::Applied { entry, command_bytes, ran } => {
                let (out, _) = answers.arena();
                let start = out.len();
                hand_over(&mut self.reply, out);
                self.answer_writer(entry, command_bytes, (ran, start), answers);
            }
            Ended::NeedsBlocks => self.readiness.await_blocks(),
            Ended::Answered { query, proof, answer } => self.end_query(query, proof, answer, answers),
            Ended::Decided(decision) => self.decisions.ready = Some(Box::new(decision)),
            Ended::Joined(joined) => self.end_join(joined, answers),
            Ended::Probed => {}
            Ended::Found(found) => {
                if let Some(leader) = &mut self.leader {
                    leader.cold_mut().note_probes(found);
                }
            }
        }
    }

    /// Gives the writer of an entry the reply that stands in the arena from `start` on, or the decided one. If the
    /// group has stopped here the outcome is unknown, because other replicas may have applied the entry.
    #[inline(always)]
    fn answer_writer(
        &mut self,
        id: EntryId,
        command_bytes: usize,
        (ran, start): (Ran, usize),
        answers: &mut Answers,
    ) {
        let (to, decided) = (self.take_waiter(id, answers), self.decisions.take(id));
        if ran != Ran::Done {
            answers.drop_written(start);
            return answers.fail(to, Outcome::Unknown);
        }
        if let Some(feed) = &mut self.feed {
            feed.end(id, &answers.arena().0[start..], &mut self.machine);
        }
        match decided {
            None => answers.push_written(to, Outcome::Done, start),
            Some(reply) => {
                answers.drop_written(start);
                answers.push_bytes(to, Outcome::Done, reply.into());
            }
        }
        self.note_applied(id, command_bytes);
    }

    /// The writer of a committed entry. Those whose entries it has replaced are refused.
    #[inline]
    pub(super) fn take_waiter(&mut self, id: EntryId, answers: &mut Answers) -> ReplyTo {
        self.waiters.take(id, |lost| answers.retry_or_refuse(lost))
    }

    #[inline]
    pub(super) fn note_applied(&mut self, id: EntryId, command_bytes: usize) {
        self.raft.applied(id.index);
        self.unflushed.applied += raft::entry_bytes(command_bytes) as u64;
    }

    /// Tells its router that it has applied entries. A leader that turns this node's requests away serves only others.
    #[inline]
    pub(crate) fn note_progress(&self, router: &mut Router, turn: &Turn) {
        if self.raft.leader().is_some_and(|leader| !router.is_turned_away_by(leader)) {
            router.note_progress(turn);
        }
    }

    /// Counts the memtable among the unflushed bytes, and returns those. A short entry can make a large value.
    pub(crate) fn measure_memtable(&mut self) -> u64 {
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

    /// Has the machine prefetch for `first` and the entries behind it, if there are any.
    fn prefetch_entries<'a>(&self, first: Entry<'a>, later: impl Iterator<Item = Entry<'a>>) {
        let mut later = later.peekable();
        if later.peek().is_some() {
            let next = iter::once(first).chain(later).take(PREFETCHED_MAX);
            let commands =
                &mut next.filter(|entry| entry.kind == EntryKind::Command).map(|entry| entry.command);
            self.machine.inspect(|machine| machine.look_ahead(Ahead::Caches(commands)));
        }
    }

    /// Whether the replay of its log is reading entries from disk.
    pub(crate) fn is_reading_back(&self) -> bool {
        !self.needs_blocks() && !matches!(self.entries, NextEntries::InLog) && self.is_replaying()
    }

    /// Takes the entries that were [not cached](Applying::NotCached), or none if reading them has failed.
    pub(crate) fn end_loading(&mut self, entries: impl IntoIterator<Item = Buffer>) {
        let slices = std::collections::VecDeque::from_iter(entries);
        self.entries = if slices.is_empty() { NextEntries::InLog } else { NextEntries::Loaded(slices) };
    }

    pub(crate) fn needs_blocks(&self) -> bool {
        self.readiness == Readiness::AwaitsBlocks
    }

    pub(crate) fn await_blocks(&mut self) {
        self.readiness.await_blocks();
    }

    pub(crate) fn blocks_are_loaded(&mut self) {
        if self.needs_blocks() {
            self.readiness = Readiness::Ready;
        }
    }
}

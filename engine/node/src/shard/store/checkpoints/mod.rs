//! Checkpoints, which let the log forget. Their steps are durable in this order:
//!
//! 1. [`begin_flush`](Checkpoints::begin_flush): the memtable becomes immutable at an applied and durable
//!    entry.
//! 2. A job writes it to a sorted file, perhaps merged with small runs, and syncs file and folder.
//! 3. [`record_built`](Checkpoints::record_built): the manifest goes into the log's batch.
//! 4. [`publish_durable`](Checkpoints::publish_durable): the log is cut, and replaced files are deleted.
//!
//! The progress of a compaction takes the last two steps.

mod compacting;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use raft::{EntryId, FollowerStatus, GroupId, Index, Time};
use raftlog::{BatchSeq, DiskSpace, Log};
use runtime::Disk;
use snapshot::{FlushError, Flushed, Guard, Maintenance, Manifest, Merges, Rest, Saved};

use super::blocks::Blocks;
use super::compactor::{Compactor, CompactorJob};
use super::files::build_spec;
use super::files::{Files, count_milestone};
use super::group_files::{self, GroupFiles};
use super::maintenance::MaintenanceQueue;
use super::mutants;
use super::plan::{CheckpointPlan, LogFacts, REVIEWS_PER_ROUND, due_by_work};
use super::restore::check_files;
use super::space::{Needs, Space, file_bytes_of};
use crate::base::level::DEAD_BYTES;
use crate::metrics::milestones::Milestone;
use crate::shard::background::Spawner;
use crate::shard::groups::FlushEnd;
use crate::shard::groups::Groups;
use crate::shard::groups::Replica;
use crate::shard::pacer::{Lag, Pacer};
use crate::shard::settings::ShardSettings;
use crate::shard::turn::Turn;

/// Groups that a log near its cap names at a time.
const PINNING_MAX: usize = 16;
/// Requests wait no longer than this for one flush, whose disk may hang.
const FLUSH_AWAITED_MAX: Duration = Duration::from_secs(60);

/// How long one step of a moment holds flushes back.
const PAUSE: Duration = Duration::from_millis(500);

/// The result of a flush job.
pub(crate) struct FlushDone {
    replica: usize,
    merges: Merges,
    /// The dead bytes of the files, and the free bytes of the disk, when it began.
    dead_bytes: u64,
    free_bytes: u64,
    result: Result<Flushed, FlushError>,
}

/// A checkpoint whose files are durable.
struct Built {
    replica: usize,
    manifest: Manifest,
    /// The manifest has this number only from feature level 3 on.
    dead_bytes: u64,
    /// They keep its new files.
    guards: Vec<Guard>,
    /// The open files, for a state machine that reads from them.
    served: Option<Saved>,
}

/// A checkpoint whose record is in a batch on its way to the disk.
struct Recorded {
    batch: BatchSeq,
    built: Built,
    source: Source,
    /// A peer's newer snapshot has replaced the state machine that was flushed.
    is_replaced: bool,
}

/// What has made a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Flush,
    Compaction,
    /// The core knows it already, and the peer waits for it to be durable.
    Peer,
}

/// The checkpoints of all groups of a shard.
pub(super) struct Checkpoints<D: Disk> {
    files: Files<D>,
    jobs: Spawner<FlushDone>,
    plan: CheckpointPlan,
    /// By replica, once the groups have started.
    group_files: Vec<GroupFiles>,
    file_bytes_min: u64,
    /// The memory for the block caches of all shards.
    caches_bytes: u64,
    pub(super) space: Space,
    /// When groups with a full follower get their next checkpoint.
    relieve_at: Time,
    /// The next review is due when the log has written this much.
    review_at_bytes: u64,
    /// Bytes applied since the last review.
    applied_bytes: u64,
    /// The replica that applies nothing until its applied entries are on its own disk.
    held: Option<usize>,
    /// The replicas whose memtables are immutable. The flush of the first runs: a second beside it would only make both late.
    flushing: VecDeque<usize>,
    /// The flushes of the others, which [began](Checkpoints::flush_at) at one moment.
    frozen: VecDeque<Pin<Box<dyn Future<Output = FlushDone>>>>,
    /// No planned flush begins before this time, unless room is short.
    paused_until: Time,
    /// When the last flush began, or a compaction was last seen to advance.
    advanced_at: Time,
    built: Vec<Built>,
    /// The replicas whose checkpoint a backup or an operator waits for, and since when that has waited for followers.
    awaited: BTreeMap<usize, Option<Time>>,
    recorded: VecDeque<Recorded>,
    /// The groups whose replicas are destroyed, each with the batch that says so.
    destroyed: VecDeque<(BatchSeq, GroupId)>,
    /// Replicas that were asked for a checkpoint while one was under way.
    again: BTreeSet<usize>,
    /// Replicas with damaged entries that a checkpoint is to replace.
    healing: BTreeSet<usize>,
    /// The replica whose compaction found a file lost, until its next flush succeeds.
    lost_files: Option<usize>,
    maintenance: MaintenanceQueue,
    compactor: Compactor<D>,
    /// The replicas whose compactions have found a file lost.
    damaged: BTreeSet<usize>,
    /// What the compactions had read at the last review.
    compacted_bytes: u64,
    collect_at: Time,
}

fn log_facts<D: Disk>(log: &Log<D>) -> LogFacts {
    let stats = log.stats();
    let segments = (stats.segments_live + stats.segments_ready).max(1) as u64;
    let live_bytes = stats.file_bytes / segments * stats.segments_live as u64;
    LogFacts { written_bytes: stats.bytes, live_bytes, is_full: log.is_full() }
}

impl<D: Disk> Checkpoints<D> {
    pub(super) fn new(
        settings: &ShardSettings,
        log: &Log<D>,
        files: Files<D>,
        jobs: Spawner<FlushDone>,
        compactions: Spawner<CompactorJob>,
    ) -> Checkpoints<D> {
        let (after_bytes, cap_bytes) = (settings.snapshot_after_bytes, settings.log_bytes_max);
        Checkpoints {
            file_bytes_min: settings.file_bytes_min(),
            caches_bytes: files
                .loader
                .cache
                .bytes_max()
                .saturating_mul(settings.directory.placement.shards.into()),
            files,
            jobs,
            plan: CheckpointPlan::new(after_bytes, settings.unsaved_bytes_max, cap_bytes, log_facts(log)),
            group_files: Vec::new(),
            space: Space::new(log.options().segment_bytes),
            relieve_at: Time::NEVER,
            review_at_bytes: 0,
            applied_bytes: 0,
            held: None,
            flushing: VecDeque::new(),
            frozen: VecDeque::new(),
            paused_until: Time(0),
            advanced_at: Time(0),
            built: Vec::new(),
            awaited: BTreeMap::new(),
            recorded: VecDeque::new(),
            destroyed: VecDeque::new(),
            again: BTreeSet::new(),
            healing: BTreeSet::new(),
            lost_files: None,
            maintenance: MaintenanceQueue::default(),
            compactor: Compactor::new(compactions),
            damaged: BTreeSet::new(),
            compacted_bytes: 0,
            collect_at: Time(0),
        }
    }

    pub(super) fn files(&self) -> &Files<D> {
        &self.files
    }

    pub(super) fn held_replica(&self) -> Option<usize> {
        self.held
    }

    pub(super) fn are_memtables_full(&self) -> bool {
        self.plan.are_memtables_full()
    }

    pub(super) fn is_making_room(&self, now: Time) -> bool {
        self.plan.pressure() > 0 && self.is_any_under_way() && now < self.advanced_at + FLUSH_AWAITED_MAX
    }

    pub(super) fn lag(&self, log: &Log<D>) -> Lag {
        self.plan.lag(log_facts(log))
    }

    pub(super) fn count_applied(&mut self, bytes: u64) {
        self.applied_bytes += bytes;
    }

    /// Whether a checkpoint of the replica is between steps 1 and 4.
    pub(super) fn is_under_way(&self, replica: usize) -> bool {
        self.flushing.contains(&replica)
            || self.built.iter().any(|built| built.replica == replica)
            || self
                .recorded
                .iter()
                .any(|recorded| recorded.built.replica == replica && recorded.source != Source::Compaction)
    }

    /// The number of applied entries that a new checkpoint would cover. Zero while one is under way, or if
    /// the replica has stopped. What maintenance has written counts as one entry, once the memtables slow writers.
    fn unflushed(&self, groups: &Groups, replica: usize) -> u64 {
        let raft = groups[replica].raft();
        let entries = raft.applied_index().0.saturating_sub(raft.compacted().index.0);
        let takes_room = self.plan.pressure() > 0 && groups[replica].unflushed().bytes() > 0;
        if self.is_under_way(replica) || groups[replica].has_stopped() {
            0
        } else {
            entries.max(takes_room.into())
        }
    }

    /// Those of `replicas` that have unflushed entries, with their number.
    fn with_unflushed(&self, groups: &Groups, replicas: impl Iterator<Item = usize>) -> Vec<(usize, u64)> {
        replicas
            .map(|replica| (replica, self.unflushed(groups, replica)))
            .filter(|(_, entries)| *entries > 0)
            .collect()
    }

    /// Whether so much was written or applied that the review cannot wait for the next heartbeat.
    pub(super) fn is_review_due(&self, settings: &ShardSettings, log: &Log<D>) -> bool {
        self.applied_bytes >= settings.unsaved_bytes_max / (4 * REVIEWS_PER_ROUND)
            || log.written_bytes() >= self.review_at_bytes
    }

    /// Plans the checkpoints that are due, and sets the pace of writers.
    pub(super) fn review(&mut self, turn: &mut Turn, log: &mut Log<D>, groups: &mut Groups) {
        self.share_memory(turn, groups);
        self.measure_memtables(groups);
        self.review_debt(turn, log, groups);
        let facts = log_facts(log);
        self.review_at_bytes = facts.written_bytes + turn.settings.snapshot_after_bytes / REVIEWS_PER_ROUND;

        if self.plan.lag(facts).is_near_cap {
            self.paused_until = Time(0);
        }
        if turn.is_stopping {
            return;
        }
        self.healing.retain(|replica| groups[*replica].needs_checkpoint());
        self.healing.clone().into_iter().for_each(|replica| self.request(turn, groups, replica));
        self.plan_compactions(turn, groups, log.is_disk_full());
        self.relieve_full_followers(turn, groups);
        self.plan_by_work(turn, groups);
        if self.plan.is_near_cap(facts) {
            let pinning = log.pinning(PINNING_MAX).into_iter().filter_map(|group| groups.number_of(group));
            let first: Vec<usize> = pinning.filter(|replica| self.unflushed(groups, *replica) > 0).collect();
            count_due(turn, groups, first.iter().copied().filter(|replica| !self.plan.has(*replica)));
            self.plan.put_first(&first);
        }
        self.plan.note_entries(turn.now, log.entries_bytes());
        let is_early = self.plan.is_empty()
            && (self.space.wants_round(self.plan.lag(facts).bytes)
                || self.can_shorten_start(turn, groups, facts));
        // A replica that applies its log after a start would be flushed in the middle of that.
        if (self.plan.wants_round(facts) || is_early)
            && (!groups.iter().any(Replica::is_replaying) || self.plan.are_memtables_full())
        {
            let unplanned = groups.numbers().filter(|number| !self.plan.has(*number));
            let unflushed = self.with_unflushed(groups, unplanned);
            count_due(turn, groups, unflushed.iter().map(|(replica, _)| *replica));
            self.plan.begin_round(facts, unflushed.into_iter());
        }
        self.record_built(turn, log, groups);
    }

    /// Whether a pause of the writes is to be used for a round. Data that fits into memory is left to rare flushes, since most of its
    /// writes replace unflushed ones.
    fn can_shorten_start(&self, turn: &Turn, groups: &Groups, facts: LogFacts) -> bool {
        let is_settled = |number: usize| {
            let raft = groups[number].raft();
            // A follower that is behind would need the whole checkpoint in place of the entries.
            let has_all = |follower: &FollowerStatus| {
                follower.matched == raft.last() || runtime::mutant!("save.idle_cuts_off_follower")
            };
            !self.is_under_way(number)
                && raft.applied_index() == raft.last()
                && raft.status().followers.iter().all(has_all)
        };
        self.plan.is_idle_with_long_log(turn.now, facts)
            && !self.files.loader.fits()
            && groups.numbers().all(is_settled)
            && !runtime::mutant!("save.idle_log_stays")
    }

    /// The files of a replica's checkpoint.
    fn files_of(&mut self, groups: &Groups, replica: usize) -> &mut GroupFiles {
        for number in self.group_files.len()..=replica {
            let manifest = self.files.folder().manifest(groups[number].group());
            let files =
                manifest.map(|manifest| GroupFiles::of(&manifest, manifest.dead_bytes, self.file_bytes_min));
            self.group_files.push(files.unwrap_or_default());
        }
        &mut self.group_files[replica]
    }

    /// Plans the checkpoints that keep the next start short. A start itself takes them too, so that a node
    /// which is restarted again and again comes further each time.
    fn plan_by_work(&mut self, turn: &Turn, groups: &Groups) {
        let waiting = groups.numbers().filter(|number| !self.is_under_way(*number));
        let unflushed = waiting
            .map(|number| (number, groups[number].unflushed().work(), groups[number].unflushed().bytes()));
        let due = self.with_unflushed(
            groups,
            due_by_work(unflushed).into_iter().filter(|number| !self.plan.has(*number)),
        );
        count_due(turn, groups, due.iter().map(|(replica, _)| *replica));
        self.plan.add(due.into_iter());
    }

    /// Cuts the logs that a follower with a full disk cannot take. It is sent the checkpoint instead, which
    /// is without the keys that were deleted meanwhile.
    fn relieve_full_followers(&mut self, turn: &Turn, groups: &Groups) {
        let behind = || groups.numbers().filter(|replica| groups[*replica].room().has_full_follower);
        if behind().next().is_none() {
            self.relieve_at = Time::NEVER;
        } else if turn.now >= self.relieve_at {
            self.plan.add(self.with_unflushed(groups, behind()).into_iter());
            self.relieve_at = turn.now + group_files::WAIT_MAX;
        } else {
            self.relieve_at = self.relieve_at.min(turn.now + group_files::WAIT_MAX);
        }
    }

    /// Whether a flush of the replica can begin and has work: entries to cover, or files to compact.
    fn may_flush(&self, groups: &Groups, replica: usize) -> bool {
        let is_due = self.group_files.get(replica).is_some_and(|files| files.is_due);
        self.unflushed(groups, replica) > 0
            || is_due && !self.is_under_way(replica) && !groups[replica].has_stopped()
    }

    /// Takes a measurement of the disk, and tells the log what follows from it.
    pub(super) fn judge_space(
        &mut self,
        turn: &Turn,
        log: &mut Log<D>,
        groups: &Groups,
        free_bytes: Option<u64>,
    ) {
        let size = |number| {
            self.files_of(groups, number).room_bytes + file_bytes_of(groups[number].unflushed().bytes())
        };
        let mut needs = Needs {
            largest_group_bytes: groups.numbers().map(size).max().unwrap_or(0),
            entries_bytes: log.stats().live_bytes,
            flushed_bytes: turn.directory.shards.iter().map(|shard| shard.flushed_bytes.load(Relaxed)).sum(),
            surplus_bytes: log.surplus_bytes(),
            own_surplus_bytes: log.surplus_bytes(),
        };
        let compacted = turn.directory.shards.iter().map(|shard| shard.compactions.read_bytes.load(Relaxed));
        needs.flushed_bytes += compacted.sum::<u64>().min(needs.largest_group_bytes);
        // The shards share the disk. One that has published no segment has not started yet.
        let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        let shards = turn.directory.shards.iter().enumerate();
        let others =
            shards.filter(|(number, _)| *number != usize::from(turn.shard)).map(|(_, shard)| &shard.metrics);
        for other in others.filter(|other| other.log_segments_live.get() > 0) {
            let surplus =
                signed(other.log_segments_ready.get()) - signed(log.options().segments_ready as u64);
            needs.entries_bytes += other.log_live_bytes.get();
            needs.surplus_bytes += surplus * signed(log.options().segment_bytes);
        }
        let was_full = self.space.verdict >= DiskSpace::Low;
        self.space.judge(turn.now, free_bytes, needs);
        turn.directory.shard(turn.shard).plenty_bytes.store(self.space.plenty_bytes, Relaxed);
        log.set_free_bytes(free_bytes);
        log.set_disk_space(self.space.verdict);
        match (was_full, self.space.verdict >= DiskSpace::Low) {
            (false, true) => tracing::warn!(
                free_bytes,
                "the disk is full but for its reserve: only commands that delete are taken"
            ),
            (true, false) => tracing::info!(free_bytes, "the disk has room again: all writes are taken"),
            _ => {}
        }
    }

    /// Unused files were deleted.
    pub(super) fn note_deleted(&mut self, turn: &Turn) {
        turn.directory.shard(turn.shard).flushed_bytes.store(0, Relaxed);
        self.space.note_deleted();
    }

    /// Adds up the memtables. While they are full nothing is applied, and committed entries wait in the log.
    fn measure_memtables(&mut self, groups: &mut Groups) {
        self.applied_bytes = 0;
        if !self.plan.set_unflushed(groups.iter().map(|replica| replica.unflushed().bytes()).sum()) {
            return;
        }
        runtime::mark!("save.holds_applying");
        for replica in groups.numbers() {
            if self.plan.are_memtables_full() {
                self.request_maintenance_if_wanted(groups, replica); // a flush may wait for it
            }
            groups.mark_dirty(replica);
        }
    }

    /// Plans a checkpoint of every group that has unflushed entries.
    pub(super) fn request_all(&mut self, turn: &Turn, log: &Log<D>, groups: &Groups) {
        let unflushed = self.with_unflushed(groups, groups.numbers());
        count_due(turn, groups, unflushed.iter().map(|(replica, _)| *replica));
        let under_way: Vec<usize> = groups.numbers().filter(|replica| self.is_under_way(*replica)).collect();
        for replica in unflushed.iter().map(|(replica, _)| replica).chain(&under_way) {
            self.note_awaited(groups, *replica);
        }
        if under_way.is_empty() && self.plan.is_empty() && !groups.iter().any(Replica::is_replaying) {
            // It counts as a round. Else the next one would soon be due, and hurry these flushes.
            self.plan.begin_round(log_facts(log), unflushed.into_iter());
        } else {
            self.plan.add(unflushed.into_iter());
        }
        self.again.extend(under_way);
    }

    /// Has the next checkpoint of a replica wait only briefly for followers.
    pub(super) fn note_awaited(&mut self, groups: &Groups, replica: usize) {
        if self.is_under_way(replica) || self.unflushed(groups, replica) > 0 {
            self.awaited.entry(replica).or_default();
        }
    }

    /// Plans a checkpoint of one group before all others.
    pub(super) fn request(&mut self, turn: &Turn, groups: &Groups, replica: usize) {
        if self.is_under_way(replica) {
            self.again.insert(replica);
        } else if self.unflushed(groups, replica) > 0 {
            count_due(turn, groups, [replica]);
            self.plan.put_first(&[replica]);
        }
    }

    pub(super) fn heal(&mut self, turn: &Turn, groups: &Groups, replica: usize) {
        self.healing.insert(replica);
        self.request(turn, groups, replica);
    }

    /// Step 1: starts the flush of the next planned replica, if none runs.
    pub(super) fn begin_flush(&mut self, turn: &Turn, groups: &mut Groups) {
        while self.flushing.is_empty()
            && (turn.now >= self.paused_until || self.held.is_some())
            && !turn.is_stopping
            && let Some(replica) = self.plan.next(turn.now)
        {
            let raft = groups[replica].raft();
            let applied = raft.applied_index();
            let Some(term) = raft.term_at(applied).filter(|_| self.may_flush(groups, replica)) else {
                self.release(groups, replica);
                self.plan.take_next();
                continue;
            };
            if self.is_recording(replica) {
                return;
            }
            if groups[replica].machine().maintenance_beside(self.plan.pressure() > 0) == Maintenance::Due
                || self.lacks_place(turn, groups, replica)
            {
                runtime::mark!("save.machine_is_busy");
                self.release(groups, replica);
                return self.plan.put_last();
            }
            // A replica slower than the quorum has always applied more than it has synced. It waits for its
            // disk.
            if raft.persisted_index() < applied && !runtime::mutant!("save.ahead_of_log") {
                self.held = Some(replica);
                return;
            }
            self.release(groups, replica);
            if !self.spawn_flush(turn, groups, replica, EntryId::new(term, applied)) {
                return;
            }
            self.plan.take_next();
        }
    }

    /// Lets a held replica apply again.
    fn release(&mut self, groups: &mut Groups, replica: usize) {
        if self.held.take_if(|held| *held == replica).is_some() {
            groups.mark_dirty(replica);
        }
    }

    /// Step 2. False: the folder has no place for the file yet.
    fn spawn_flush(&mut self, turn: &Turn, groups: &mut Groups, number: usize, id: EntryId) -> bool {
        let (files, before) =
            (*self.files_of(groups, number), self.files.folder().manifest(groups[number].group()));
        let hidden_bytes = groups[number].machine().hidden_bytes();
        let (merges, reach) = self.merges_of_flush(turn, groups, number, before.as_ref());
        let replica = &mut groups[number];
        let Ok(slot) = self.files.folder().begin_build(replica.group(), id) else { return false };
        let spec = build_spec(turn, replica.config().encode(), reach.form.of_flush());
        let Some(flush) = replica.machine_mut().begin_flush(&self.files.loader, slot) else {
            groups.mark_dirty(number); // the replica has stopped
            return true;
        };
        replica.unflushed_mut().begin_flush();
        self.flushing.push_back(number);
        self.advanced_at = turn.now;
        count_milestone(turn, Milestone::Frozen, replica.group(), id);
        let rest = turn.pacer.flush_rest(&self.files.loader.pause);
        let (directory, shard, free_bytes) = (Arc::clone(&turn.directory), turn.shard, self.space.free_bytes);
        let rest: Rest = Rc::new(move |bytes| {
            directory.shard(shard).flushed_bytes.fetch_add(bytes as u64, Relaxed);
            rest(bytes)
        });
        let (flush, dead_bytes) = (
            flush
                .merging(
                    if merges == Merges::All && files.bytes > reach.bytes { Merges::Fewest } else { merges },
                    reach,
                )
                .sparing(self.space.spared_bytes()),
            files.dead_bytes(hidden_bytes),
        );
        self.compactor.cancel(number, before.as_ref().map(|before| (before, flush.kept_runs())));
        runtime::mark!("save.passes_compaction", self.compactor.has(number));
        let job = async move {
            FlushDone { replica: number, merges, dead_bytes, free_bytes, result: flush.run(spec, rest).await }
        };
        if self.flushing.len() == 1 {
            self.jobs.spawn(job)
        } else {
            self.frozen.push_back(Box::pin(job))
        }
        true
    }

    /// Holds the planned flushes back for a moment. Returns whether the replica can be frozen.
    pub(super) fn pause(&mut self, now: Time, groups: &Groups, replica: usize) -> bool {
        self.paused_until = now + PAUSE;
        !self.is_under_way(replica)
            && !self.is_recording(replica)
            && groups[replica].machine().maintenance_beside(true) != Maintenance::Due
    }

    /// Step 1 out of turn, once the replica has applied `index`. False: not yet.
    pub(super) fn flush_at(
        &mut self,
        turn: &Turn,
        groups: &mut Groups,
        replica: usize,
        index: Index,
    ) -> bool {
        let raft = groups[replica].raft();
        let applied = raft.applied_index();
        let is_ready =
            self.pause(turn.now, groups, replica) && (index..=raft.persisted_index()).contains(&applied);
        let Some(term) = raft.term_at(applied).filter(|_| is_ready) else { return false };
        self.release(groups, replica);
        self.unflushed(groups, replica) == 0
            || self.spawn_flush(turn, groups, replica, EntryId::new(term, applied))
    }

    pub(super) fn finish_flush(
        &mut self,
        turn: &Turn,
        log: &mut Log<D>,
        groups: &mut Groups,
        done: FlushDone,
    ) {
        let FlushDone { replica, merges, dead_bytes, free_bytes, result } = done;
        self.flushing.pop_front();
        self.frozen.pop_front().into_iter().for_each(|job| self.jobs.spawn(job));
        match result {
            Ok(Flushed { mut manifest, guard, files: served, dropped_bytes }) => {
                assert_eq!(check_files(&manifest), Ok(()), "no start could use this checkpoint");
                let dead_bytes =
                    if manifest.runs.len() > 1 { dead_bytes.saturating_sub(dropped_bytes) } else { 0 };
                if turn.directory.allows(&DEAD_BYTES).is_ok() {
                    manifest.dead_bytes = dead_bytes;
                }
                count_milestone(turn, Milestone::Written, manifest.group, manifest.id);
                turn.metrics().flushed_bytes_total.add(manifest.runs[0][0].bytes);
                self.files_of(groups, replica).awaits_compaction |= merges == Merges::All;
                self.lost_files.take_if(|lost| *lost == replica);
                self.built.push(Built { replica, manifest, dead_bytes, guards: vec![guard], served });
                self.record_built(turn, log, groups);
            }
            Err(error) => {
                match merges {
                    Merges::All => {
                        let too_few_bytes = error.is_disk_full().then_some(free_bytes);
                        self.files_of(groups, replica).failed(turn.now, dead_bytes, too_few_bytes);
                    }
                    Merges::BySize if error.is_disk_full() => self.space.note_cramped(turn.now),
                    Merges::Fewest if error.is_disk_full() => self.space.note_failure(turn.now),
                    Merges::BySize | Merges::Fewest => {}
                }
                groups[replica].unflushed_mut().flush_failed();
                let (group, machine) = (groups[replica].group(), groups[replica].machine_mut());
                tracing::warn!(%group, %error, "a save failed; the log is kept, and the save tried again");
                let is_file_lost = matches!(error, FlushError::Below(_));
                runtime::mark!("save.below_lost", is_file_lost);
                machine.end_flush(if is_file_lost { FlushEnd::FilesLost } else { FlushEnd::Failed });
                // The whole state is flushed at once, but only once: the machine may ignore the request.
                if is_file_lost && self.lost_files.replace(replica) != Some(replica) {
                    self.plan.put_first(&[replica]);
                } else if error.is_disk_full() && merges != Merges::Fewest {
                    self.plan.retry_soon(turn.now, replica);
                } else {
                    self.plan.failed(turn.now, replica);
                }
                self.files.delete_unused();
            }
        }
        self.request_maintenance_if_wanted(groups, replica);
    }

    /// Step 3. While the log has room it waits for connected followers that still need the entries.
    fn record_built(&mut self, turn: &Turn, log: &mut Log<D>, groups: &Groups) {
        if self.built.is_empty() {
            return;
        }
        let is_near_cap = self.plan.is_near_cap(log_facts(log));
        for built in std::mem::take(&mut self.built) {
            let (id, replica) = (built.manifest.id, &groups[built.replica]);
            let may_wait = self
                .awaited
                .get_mut(&built.replica)
                .is_none_or(|since| turn.now < *since.get_or_insert(turn.now) + FOLLOWERS_WAIT);
            // A compaction without new entries stands at the entry of the checkpoint that it replaces.
            if id.index < replica.raft().compacted().index {
                runtime::mark!("save.overtaken");
                drop(built); // a peer's newer snapshot was installed meanwhile
                self.files.delete_unused();
            } else if !is_near_cap && may_wait && followers_need(turn, replica, id.index) {
                runtime::mark!("save.waits_for_followers");
                self.built.push(built);
            } else {
                if !self.again.contains(&built.replica) {
                    self.awaited.remove(&built.replica);
                }
                log.snapshot(built.manifest.group, id, &built.manifest.encode(), false);
                mutants::after_record(&self.files, log, replica.raft(), &built.manifest);
                self.recorded.push_back(Recorded {
                    batch: log.building(),
                    built,
                    source: Source::Flush,
                    is_replaced: false,
                });
            }
        }
    }

    /// Step 3 of a peer's snapshot or an extract, whose record is in `batch`.
    pub(super) fn add_installed(
        &mut self,
        batch: BatchSeq,
        replica: usize,
        manifest: Manifest,
        guards: Vec<Guard>,
    ) {
        self.compactor.cancel(replica, None);
        self.damaged.remove(&replica);
        for older in self.recorded.iter_mut().filter(|older| older.built.replica == replica) {
            older.is_replaced = true;
        }
        let built = Built { replica, dead_bytes: manifest.dead_bytes, manifest, guards, served: None };
        self.recorded.push_back(Recorded { batch, built, source: Source::Peer, is_replaced: false });
    }

    /// Forgets a destroyed replica. Its files go once `batch` is durable.
    pub(super) fn forget(&mut self, batch: BatchSeq, replica: usize, group: GroupId) {
        self.group_files.get_mut(replica).into_iter().for_each(|files| *files = GroupFiles::default());
        self.held.take_if(|held| *held == replica);
        self.compactor.cancel(replica, None);
        self.damaged.remove(&replica);
        self.destroyed.push_back((batch, group));
    }

    /// Step 4, for the records up to `durable`. Returns the snapshots of peers among them.
    pub(super) fn publish_durable(
        &mut self,
        turn: &Turn,
        durable: BatchSeq,
        groups: &mut Groups,
    ) -> Vec<(usize, EntryId)> {
        while let Some(&(_, group)) = self.destroyed.front().filter(|(batch, _)| *batch <= durable) {
            self.destroyed.pop_front();
            self.files.folder().forget(group);
            self.files.delete_unused();
        }
        let (were_full, mut installed) = (self.plan.are_memtables_full(), Vec::new());
        while self.recorded.front().is_some_and(|recorded| recorded.batch <= durable)
            && let Some(Recorded { built, source, is_replaced, .. }) = self.recorded.pop_front()
        {
            let Built { replica, manifest, dead_bytes, guards, served } = built;
            let new = GroupFiles::of(&manifest, dead_bytes, self.file_bytes_min);
            let is_due = source == Source::Compaction && self.files_of(groups, replica).is_due;
            if source == Source::Flush {
                let before_bytes = self.files_of(groups, replica).live_bytes();
                self.compactor.follow_flush(replica, before_bytes, new.live_bytes());
            }
            self.files_of(groups, replica).replace(new);
            self.files_of(groups, replica).is_due = is_due;
            self.files.folder().publish(&manifest);
            drop(guards);
            self.compactor.candidates.insert(replica);
            self.files.delete_unused();
            if turn.pacer.throttle.is_on() {
                self.review_at_bytes = 0;
            }
            if source == Source::Compaction {
                served
                    .filter(|_| !is_replaced)
                    .into_iter()
                    .for_each(|files| groups[replica].machine_mut().end_flush(FlushEnd::Compacted(files)));
                self.request_maintenance_if_wanted(groups, replica);
                continue;
            }
            let is_installed = source == Source::Peer;
            let (group, id, files) = (manifest.group, manifest.id, manifest.files().count());
            let bytes = manifest.bytes();
            tracing::info!(%group, %id, bytes, files, installed = is_installed, "has a new snapshot");
            if is_installed {
                count_milestone(turn, Milestone::Installed, group, id);
                installed.push((replica, id));
            } else {
                count_milestone(turn, Milestone::Published, group, id);
                groups[replica].raft_mut().compact(id.index);
                count_milestone(turn, Milestone::Shortened, group, id);
                groups[replica].unflushed_mut().flushed();
                runtime::mark!("save.replaced", is_replaced);
                if !is_replaced || runtime::mutant!("save.replaced_machine_serves") {
                    groups[replica].machine_mut().end_flush(FlushEnd::Kept(served));
                    self.request_maintenance_if_wanted(groups, replica);
                }
            }
            let unflushed = self.unflushed(groups, replica);
            if self.again.remove(&replica) && unflushed > 0 {
                count_due(turn, groups, [replica]);
                self.plan.add([(replica, unflushed)].into_iter());
            }
            groups.mark_dirty(replica);
            if were_full {
                self.measure_memtables(groups);
            }
        }
        installed
    }

    /// Queues a replica for maintenance. During its flush it can do none; the end of the flush asks again.
    pub(super) fn request_maintenance(&mut self, replica: usize) {
        if !self.flushing.contains(&replica) {
            self.maintenance.add(replica);
        }
    }

    fn request_maintenance_if_wanted(&mut self, groups: &Groups, replica: usize) {
        if groups[replica].machine().maintenance() != Maintenance::Done {
            self.request_maintenance(replica);
        }
    }

    /// The blocks that a replica waited for are loaded.
    pub(super) fn resume_maintenance(&mut self, groups: &Groups, replica: usize) {
        self.maintenance.resume(replica);
        self.request_maintenance_if_wanted(groups, replica);
    }

    /// Runs this turn's slices of maintenance.
    pub(super) fn maintain(
        &mut self,
        turn: &mut Turn,
        groups: &mut Groups,
        blocks: &mut Blocks,
        is_receiving: bool,
    ) {
        let are_full = self.plan.pressure() > 0;
        self.applied_bytes +=
            self.maintenance.run(turn, groups, blocks, &self.flushing, is_receiving, are_full);
    }

    pub(super) fn deadline(&self, pacer: &Pacer) -> Time {
        self.maintenance.deadline(pacer)
    }

    /// The checkpoints whose records are on their way to the disk.
    #[cfg(feature = "simulation")]
    pub(super) fn pending(&self) -> impl Iterator<Item = &Manifest> {
        self.recorded.iter().map(|recorded| &recorded.built.manifest)
    }

    pub(super) fn is_any_under_way(&self) -> bool {
        !self.flushing.is_empty()
            || !self.built.is_empty()
            || !self.recorded.is_empty()
            || !self.compactor.is_idle()
    }
}

/// The longest time for which followers hold up a checkpoint that was asked for.
const FOLLOWERS_WAIT: std::time::Duration = std::time::Duration::from_secs(1);

/// Whether a connected follower lacks entries up to `index` that this leader could send.
fn followers_need(turn: &Turn, replica: &Replica, index: Index) -> bool {
    let needs = |follower: &raft::FollowerStatus| {
        follower.matched < index && turn.directory.nodes.is_reachable(follower.node)
    };
    replica.leads()
        && !replica.needs_checkpoint()
        && !replica.room().has_full_follower
        && replica.raft().status().followers.iter().any(needs)
}

fn count_due(turn: &Turn, groups: &Groups, replicas: impl IntoIterator<Item = usize>) {
    for replica in replicas {
        let (group, raft) = (groups[replica].group(), groups[replica].raft());
        let id = EntryId::new(raft.term_at(raft.applied_index()).unwrap_or_default(), raft.applied_index());
        count_milestone(turn, Milestone::Due, group, id);
    }
}

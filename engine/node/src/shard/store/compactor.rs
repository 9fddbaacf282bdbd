//! Runs the compactions of a shard's groups beside its flushes. [`snapshot::Merges`] chooses their runs.
//!
//! Each step goes to the least busy shard of the node. A compaction begins, and its progress is recorded, only between two flushes of
//! its group. So a flush never sees its checkpoint change.

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use raft::Time;
use raftlog::DiskSpace;
use runtime::Disk;
use snapshot::{
    CheckEntry, Compacted, Compaction, FlushError, Manifest, Merges, Rest, Saved, SnapshotError, Step, Terms,
};

use super::files::{Files, build_spec};
use super::group_files::{GroupFiles, WAIT_MAX};
use super::space::Space;
use crate::shard::background::Spawner;
use crate::shard::groups::Groups;
use crate::shard::groups::Replica;
use crate::shard::message::{ShardMessage, StepId, StepResult};
use crate::shard::turn::Turn;

/// The most compactions of a shard at a time. They are of different sizes, so that a small one never waits for a large one.
const RUNNING_MAX: usize = 4;
/// A step that has failed is tried this often, after this pause. Deleted inputs may free its room meanwhile.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// A file of an older release, which may have any size, is read in about this many steps at most. Each loads its index.
const STEPS_OF_FILE_MAX: u64 = 32;

/// The result of a job of the compactor.
pub(in crate::shard) enum CompactorJob {
    Stepped(StepId, StepResult),
    /// The new files of a compaction are open.
    Opened(u64, Result<Saved, SnapshotError>),
}

/// A compaction under way.
struct Running<D: Disk> {
    number: u64,
    replica: usize,
    compaction: Compaction<D>,
    /// Its size, in powers of four.
    class: u32,
    /// If it merges all runs: their dead bytes that it has not reported yet.
    dead_bytes: Option<u64>,
    /// By how much flushes may still lower its group's live bytes, before it is outdated.
    slack_bytes: u64,
    /// The machine's check, if that reads from files.
    check: Option<CheckEntry>,
    news: News,
    /// It keeps the new files open.
    opened: Option<Saved>,
    /// The shard of the running step.
    worker: u16,
    failures: u32,
    retry_at: Time,
}

/// The progress of a compaction that no manifest has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum News {
    None,
    Opening,
    Ready,
}

/// Progress that is to be recorded.
pub(super) struct Progress {
    pub(super) replica: usize,
    pub(super) compacted: Compacted,
    /// All files, for a machine that reads from them.
    pub(super) served: Option<Saved>,
    /// It completes a compaction of all runs.
    pub(super) has_merged_all: bool,
}

/// The compactions of one shard.
pub(super) struct Compactor<D: Disk> {
    running: Vec<Running<D>>,
    /// The replicas that may need one.
    pub(super) candidates: BTreeSet<usize>,
    /// The replicas and classes that have failed, each with the time of the next attempt.
    resting: Vec<(usize, u32, Time)>,
    count: u64,
    jobs: Spawner<CompactorJob>,
}

impl<D: Disk> Compactor<D> {
    pub(super) fn new(jobs: Spawner<CompactorJob>) -> Compactor<D> {
        Compactor { running: Vec::new(), candidates: BTreeSet::new(), resting: Vec::new(), count: 0, jobs }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    fn of(&self, replica: usize) -> impl Iterator<Item = &Running<D>> {
        self.running.iter().filter(move |running| running.replica == replica)
    }

    pub(super) fn has(&self, replica: usize) -> bool {
        self.of(replica).next().is_some()
    }

    /// The replicas that may need a compaction, or whose progress is to be recorded.
    pub(super) fn due(&self) -> impl Iterator<Item = usize> {
        self.running
            .iter()
            .filter(|running| running.news == News::Ready)
            .map(|running| running.replica)
            .chain(self.candidates.iter().copied())
    }

    /// The plain bytes that the running compactions of a replica have still to read.
    pub(super) fn left_bytes(&self, replica: usize) -> u64 {
        self.of(replica).map(|running| running.compaction.left_bytes()).sum()
    }

    /// How many of the newest runs of a checkpoint no compaction has.
    pub(super) fn free_runs(&self, replica: usize, manifest: &Manifest) -> usize {
        self.of(replica)
            .filter_map(|running| running.compaction.place_in(manifest))
            .fold(manifest.runs.len(), |free, runs| free.min(runs.start))
    }

    /// Cancels the compactions of a replica, but for those within the `kept` oldest runs of a checkpoint.
    pub(super) fn cancel(&mut self, replica: usize, kept: Option<(&Manifest, usize)>) {
        for Running { compaction, .. } in self.running.iter_mut().filter(|running| running.replica == replica)
        {
            if !kept.is_some_and(|(manifest, kept)| {
                compaction.place_in(manifest).is_some_and(|runs| runs.start + kept >= manifest.runs.len())
            }) {
                runtime::mark!("compaction.cancelled");
                compaction.cancel();
            }
        }
    }

    /// Follows a flush that has changed the live bytes of a replica. It cancels a compaction that has more left to read than lives, if
    /// the live bytes have halved since its start. That one would copy deleted keys while the one that drops them waits.
    pub(super) fn follow_flush(&mut self, replica: usize, before_bytes: u64, after_bytes: u64) {
        for running in self.running.iter_mut().filter(|running| running.replica == replica) {
            let slack_bytes = running.slack_bytes.saturating_add(after_bytes).checked_sub(before_bytes);
            running.slack_bytes = slack_bytes.unwrap_or(0);
            let is_outdated = slack_bytes.is_none() && running.compaction.left_bytes() > after_bytes;
            if is_outdated && !runtime::mutant!("compaction.copies_deleted_keys") {
                runtime::mark!("compaction.cancelled");
                running.compaction.cancel();
            }
        }
    }

    /// Begins a compaction of a replica, if its runs call for one and it has room.
    pub(super) fn begin(
        &mut self,
        turn: &Turn,
        (files, space): (&Files<D>, &Space),
        (number, replica): (usize, &Replica),
        state: &mut GroupFiles,
        merges: Merges,
    ) {
        let (Some(manifest), Some((ranges, apart))) = (
            files.folder().manifest(replica.group()),
            replica.machine().with_store(|store| (store.saved_ranges(), store.apart())),
        ) else {
            return;
        };
        // A smaller one would get ahead of the successor of a cancelled one, whose step has yet to end.
        if state.awaits_compaction && self.of(number).any(|running| running.compaction.is_cancelled()) {
            return;
        }
        let (form, sizes, free) = (
            files.form(turn, Some(&manifest)),
            snapshot::sizes_of(&manifest.runs),
            self.free_runs(number, &manifest),
        );
        // While a compaction of all runs waits for the group's others to end, few new ones begin.
        let wants_all =
            state.awaits_compaction && self.of(number).all(|running| running.dead_bytes.is_none());
        let merges = if wants_all && free < sizes.len() { Merges::Fewest } else { merges };
        self.resting.retain(|(_, _, until)| turn.now < *until);
        let file_bytes = form.file_bytes(&manifest, turn.settings.file_bytes_min());
        let class_of = |runs: &Range<usize>| sizes[runs.clone()].iter().sum::<u64>().max(1).ilog2() / 2;
        let has_place = |runs: &Range<usize>| {
            self.running.len() < RUNNING_MAX
                && self.running.iter().all(|running| running.class != class_of(runs))
                && !self.resting.iter().any(|(of, class, _)| (*of, *class) == (number, class_of(runs)))
        };
        let has_room = |runs: &Range<usize>| {
            space.holds(turn.now, snapshot::room_to_merge(&manifest.runs[runs.clone()], file_bytes))
        };
        let of_all = Merges::All
            .of_compaction(&sizes, free, form)
            .filter(|runs| wants_all && free == sizes.len() && has_place(runs));
        let by_size = || {
            (1..=free)
                .rev()
                .filter_map(|free| merges.of_compaction(&sizes, free, form))
                .find(|runs| has_place(runs) && has_room(runs))
        };
        let (reclaims, Some(runs)) = (of_all.is_some(), of_all.or_else(by_size)) else { return };
        let inputs = manifest.runs[runs.clone()].iter().flatten().map(|file| file.bytes);
        let (bytes, is_all) = (sizes[runs.clone()].iter().sum(), runs.len() == sizes.len());
        let terms = Terms {
            spec: build_spec(turn, manifest.membership.clone(), form.of_compaction(bytes, state.bytes)),
            file_bytes: file_bytes.max(inputs.clone().max().unwrap_or(0) / STEPS_OF_FILE_MAX),
            spared_bytes: space.spared_bytes(),
            granted_bytes: if reclaims && state.room_bytes >= state.stored_bytes { inputs.sum() } else { 0 },
            ranges,
            apart: if bytes > file_bytes { apart } else { 0..0 },
        };
        tracing::debug!(target: "ringraft::snapshots", group = %manifest.group, ?runs, ?sizes, "a compaction begins");
        (self.count, state.awaits_compaction) = (self.count + 1, state.awaits_compaction || is_all);
        self.running.push(Running {
            number: self.count,
            replica: number,
            class: class_of(&runs),
            compaction: Compaction::new(files.folder(), &manifest, runs, terms),
            dead_bytes: is_all.then(|| state.dead_bytes(0)),
            slack_bytes: state.live_bytes() / 2,
            check: check_of(replica),
            news: News::None,
            opened: None,
            worker: turn.shard,
            failures: 0,
            retry_at: turn.now,
        });
    }

    /// Sends out the steps that are due, and forgets the compactions that have ended.
    pub(super) fn advance(&mut self, turn: &mut Turn, (files, space): (&Files<D>, &Space), hosts: &[u16]) {
        let has_ended = |Running { compaction, news, .. }: &mut Running<D>| {
            !compaction.has_steps()
                && !compaction.is_running()
                && *news != News::Opening
                && !compaction.has_news()
        };
        if self.running.extract_if(.., has_ended).count() > 0 {
            files.delete_unused();
        }
        for place in 0..self.running.len() {
            let running = &mut self.running[place];
            // On a tight disk a step waits until the last one is recorded, and on a full one until its inputs are gone.
            let waits = || {
                running.news == News::Opening
                    || running.news == News::Ready && space.verdict != DiskSpace::Plenty
                    || space.verdict >= DiskSpace::Low && running.compaction.has_spent_files()
            };
            if running.compaction.is_running()
                || !running.compaction.has_steps()
                || waits()
                || turn.now < running.retry_at
                || turn.is_stopping
            {
                continue;
            }
            let Ok(step) = running.compaction.begin_step() else { continue };
            let (id, worker) =
                (StepId { owner: turn.shard, compaction: running.number }, least_busy(turn, hosts));
            running.worker = worker;
            turn.directory.shard(worker).compactions.steps.fetch_add(1, Relaxed);
            runtime::mark!("compaction.on_other_shard", worker != turn.shard);
            if worker == turn.shard {
                self.run_step(turn, files, id, step)
            } else {
                turn.mesh.send(worker, ShardMessage::Compact(id, Box::new(step)))
            }
        }
    }

    /// Runs a step of any shard.
    pub(super) fn run_step(&self, turn: &Turn, files: &Files<D>, id: StepId, step: Step) {
        let (rest, directory, disk) = (
            turn.pacer.compaction_rest(&files.loader.pause),
            Arc::clone(&turn.directory),
            files.disk.clone(),
        );
        let rest: Rest = Rc::new(move |bytes| {
            directory.shard(id.owner).compactions.read_bytes.fetch_add(bytes as u64, Relaxed);
            rest(bytes)
        });
        self.jobs.spawn(async move { CompactorJob::Stepped(id, Box::new(step.run(&disk, rest).await)) });
    }

    /// Takes the result of a job. Returns the replica and the error of a compaction that is given up.
    pub(super) fn finish_job(
        &mut self,
        turn: &mut Turn,
        files: &Files<D>,
        job: CompactorJob,
    ) -> Option<(usize, FlushError)> {
        let (running, error) = match job {
            CompactorJob::Stepped(id, result) if id.owner != turn.shard => {
                turn.mesh.send(id.owner, ShardMessage::Compacted(id, result));
                return None;
            }
            CompactorJob::Stepped(id, result) => {
                let running = self.running.iter_mut().find(|running| running.number == id.compaction)?;
                let error = running.end_step(turn, *result, files, &self.jobs)?;
                (running, error)
            }
            CompactorJob::Opened(number, result) => {
                let running = self.running.iter_mut().find(|running| running.number == number)?;
                running.news = News::Ready;
                let error = result
                    .map(|opened| running.opened = Some(opened))
                    .err()
                    .filter(|_| running.compaction.has_news())?;
                (running, error.into())
            }
        };
        running.compaction.cancel();
        self.resting.extend((!error.is_disk_full()).then_some((
            running.replica,
            running.class,
            turn.now + WAIT_MAX,
        )));
        Some((running.replica, error))
    }

    /// Takes the progress of a compaction whose replica `is_settled`: no checkpoint of it is under way.
    pub(super) fn take_progress(
        &mut self,
        files: &Files<D>,
        groups: &Groups,
        is_settled: impl Fn(usize) -> bool,
    ) -> Option<Progress> {
        let running = self
            .running
            .iter_mut()
            .find(|running| running.news == News::Ready && is_settled(running.replica))?;
        let replica = &groups[running.replica];
        (running.news, running.check) = (News::None, check_of(replica));
        let Some(manifest) = files
            .folder()
            .manifest(replica.group())
            .and_then(|manifest| running.compaction.applied_to(&manifest))
        else {
            running.compaction.cancel();
            return None;
        };
        let served = running.check.and_then(|_| files.loader.opened(&manifest));
        if running.check.is_some() && served.is_none() {
            running.open(files, manifest.runs.concat(), &self.jobs);
            return None;
        }
        let (is_complete, mut compacted) =
            (running.compaction.is_complete(), running.compaction.record(manifest));
        runtime::mark!("compaction.half_recorded", !is_complete);
        running.opened = None;
        if let Some(dead_bytes) = &mut running.dead_bytes {
            compacted.dropped_bytes =
                if is_complete { *dead_bytes } else { compacted.dropped_bytes.min(*dead_bytes) };
            *dead_bytes -= compacted.dropped_bytes;
        }
        Some(Progress {
            replica: running.replica,
            compacted,
            served,
            has_merged_all: is_complete && running.dead_bytes.is_some(),
        })
    }
}

impl<D: Disk> Running<D> {
    /// Takes the result of its step. Returns an error that another attempt would not mend.
    fn end_step(
        &mut self,
        turn: &Turn,
        result: Result<snapshot::Stepped, FlushError>,
        files: &Files<D>,
        jobs: &Spawner<CompactorJob>,
    ) -> Option<FlushError> {
        turn.directory.shard(self.worker).compactions.steps.fetch_sub(1, Relaxed);
        match result {
            Ok(stepped) => {
                turn.metrics().compacted_bytes_total.add(stepped.written.map_or(0, |file| file.bytes));
                self.compaction.end_step(Some(stepped));
                self.failures = 0;
                if self.compaction.has_news() && self.news != News::Opening {
                    self.open(files, self.compaction.output().clone(), jobs);
                }
                None
            }
            Err(error) => {
                self.compaction.end_step(None);
                files.delete_unused();
                (self.failures, self.retry_at) = (self.failures + 1, turn.now + RETRY_AFTER);
                let may_pass = self.failures < ATTEMPTS_MAX
                    && !self.compaction.output().is_empty()
                    && !matches!(error, FlushError::Below(_));
                (self.compaction.has_steps() && !may_pass).then_some(error)
            }
        }
    }

    /// Has files opened, if its machine reads from files.
    fn open(&mut self, files: &Files<D>, wanted: snapshot::Run, jobs: &Spawner<CompactorJob>) {
        let Some(check) = self.check else { return self.news = News::Ready };
        let (loader, number) = (files.loader.clone(), self.number);
        self.news = News::Opening;
        jobs.spawn(async move { CompactorJob::Opened(number, loader.open_new(&wanted, check).await) });
    }
}

/// The check for the entries of a replica's files, if it reads from them.
fn check_of(replica: &Replica) -> Option<CheckEntry> {
    replica
        .machine()
        .inspect(|machine| {
            machine.entry_check().filter(|_| machine.store().is_some_and(|store| store.reads_files()))
        })
        .flatten()
}

/// The shard for the next step: one without groups of keys if there is one, and then with the least work.
fn least_busy(turn: &Turn, hosts: &[u16]) -> u16 {
    let work = |shard: &u16| {
        let facts = turn.directory.shard(*shard);
        (hosts.contains(shard), facts.compactions.steps.load(Relaxed), facts.busy_connections.load(Relaxed))
    };
    [turn.shard].into_iter().chain(turn.mesh.others(turn.shard)).min_by_key(work).unwrap_or(turn.shard)
}

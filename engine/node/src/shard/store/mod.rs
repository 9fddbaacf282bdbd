//! The store of a shard: it schedules the work on the groups' sorted files. The crate `snapshot` does that
//! work.
//!
//! Inputs: the log's growth, durable batches, the replicas' needs, snapshot connections, the results of its
//! jobs.
//! Outputs: checkpoint records for the log, jobs, socket actions, and replicas that can go on.
//!
//! | file | job |
//! |---|---|
//! | `plan.rs`, `checkpoints/` | which group is flushed next; the steps from a flush to a shorter log |
//! | `compactor.rs` | runs compactions, on any shard |
//! | `group_files.rs`, `space.rs` | when dead bytes are worth a compaction; when the disk counts as full |
//! | `files.rs` | the folder of sorted files; deletes the unused ones |
//! | `blocks.rs`, `maintenance.rs` | loads blocks into the cache; runs the state machines' maintenance |
//! | `scrub.rs` | verifies all files at intervals |
//! | `transfers/` | snapshots to and from peers, and reads for backups |
//! | `extracts.rs` | writes the files on which a split founds its new group |
//! | `installing.rs` | puts a peer's snapshot or an extract in place of a replica's state |
//! | `context.rs` | what those three borrow for a call |
//! | `restore.rs` | opens the checkpoints at a start |

mod blocks;
mod checkpoints;
mod compactor;
mod context;
mod extracts;
mod files;
mod group_files;
mod installing;
mod maintenance;
mod mutants;
mod plan;
mod restore;
mod scrub;
mod space;
#[cfg(test)]
mod tests;
mod transfers;

use net::link::{Greeted, Local};
use raft::{NodeId, Time};
use raftlog::Log;
use runtime::{Disk, SocketId};
use snapshot::Loader;

use self::compactor::CompactorJob;
use super::background::Spawner;
use super::groups::Groups;
#[cfg(feature = "simulation")]
use super::inspection::{Bound, Leftovers, SnapshotLook};
use super::log::ShardLog;
use super::pacer::{Activity, Lag};
use super::peers::Peers;
use super::turn::Turn;
use crate::base::fatal::Fatal;
use crate::base::io::Input;
use crate::metrics::latencies_of;
use crate::request::files::{Asker, FilesRequest};
use crate::shard::message::{StepId, StepResult};
use blocks::{Blocks, BlocksLoaded};
use checkpoints::{Checkpoints, FlushDone};
use context::Context;
use extracts::{ExtractJob, Extracts};
use files::Files;
pub(crate) use restore::{ServingLimits, open_snapshots};
use scrub::{Scrub, Scrubbed};
use transfers::{TransferJob, Transfers};

/// The store of one shard.
pub(super) struct Store<D: Disk> {
    checkpoints: Checkpoints<D>,
    blocks: Blocks,
    scrub: Scrub,
    transfers: Transfers<D>,
    extracts: Extracts<D>,
    measurements: Spawner<Option<u64>>,
}

/// The result of a job of the store.
pub(super) enum StoreJob<D: Disk> {
    Flushed(Box<FlushDone>),
    Compactor(CompactorJob),
    Loaded(BlocksLoaded),
    Scrubbed(Scrubbed),
    Transfer(Box<TransferJob<D>>),
    Extract(Box<ExtractJob<D>>),
    /// This many unused files were deleted.
    Deleted(usize),
    /// The free bytes of the disk, if it tells them.
    Measured(Option<u64>),
}

impl<D: Disk> StoreJob<D> {
    /// The result of a step that another shard has run.
    pub(super) fn stepped(id: StepId, result: StepResult) -> StoreJob<D> {
        StoreJob::Compactor(CompactorJob::Stepped(id, result))
    }
}

impl<D: Disk> Store<D> {
    pub(super) fn new(
        turn: &Turn,
        log: &Log<D>,
        (disk, loader): (D, Loader<D>),
        jobs: &Spawner<StoreJob<D>>,
    ) -> Store<D> {
        let files = Files::new(disk, loader, jobs.map(StoreJob::Deleted));
        Store {
            transfers: Transfers::new(
                turn.settings.boot,
                &files,
                &jobs.map(|job| StoreJob::Transfer(Box::new(job))),
            ),
            checkpoints: Checkpoints::new(
                &turn.settings,
                log,
                files,
                jobs.map(|done| StoreJob::Flushed(Box::new(done))),
                jobs.map(StoreJob::Compactor),
            ),
            extracts: Extracts::new(jobs.map(|job| StoreJob::Extract(Box::new(job)))),
            blocks: Blocks::new(turn.now, jobs.map(StoreJob::Loaded)),
            scrub: Scrub::new(turn, jobs.map(StoreJob::Scrubbed)),
            measurements: jobs.map(StoreJob::Measured),
        }
    }

    fn transfers<'a>(
        &'a mut self,
        turn: &'a mut Turn,
        log: &'a mut ShardLog<D>,
        peers: &'a Peers,
        groups: &'a mut Groups,
    ) -> (&'a mut Transfers<D>, Context<'a, D>) {
        (&mut self.transfers, Context { turn, log, peers, groups, checkpoints: &mut self.checkpoints })
    }

    /// Takes the result of a job.
    pub(super) fn finish_job(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &Peers,
        groups: &mut Groups,
        job: StoreJob<D>,
    ) {
        match job {
            StoreJob::Flushed(done) => self.checkpoints.finish_flush(turn, log, groups, *done),
            StoreJob::Compactor(job) => self.checkpoints.finish_compaction_job(turn, groups, job),
            StoreJob::Loaded(loaded) => {
                let ready = self.blocks.finish_load(turn, groups, self.checkpoints.files(), loaded);
                self.resume(groups, ready);
            }
            StoreJob::Scrubbed(scrubbed) => self.scrub.finish(turn, self.checkpoints.files(), scrubbed),
            StoreJob::Transfer(job) => {
                let (transfers, mut context) = self.transfers(turn, log, peers, groups);
                transfers.finish_job(&mut context, *job);
            }
            StoreJob::Extract(job) => {
                let checkpoints = &mut self.checkpoints;
                self.extracts.finish_job(&mut Context { turn, log, peers, groups, checkpoints }, *job);
            }
            StoreJob::Deleted(count) => {
                self.checkpoints.note_deleted(turn);
                files::count_deleted(turn, count);
            }
            StoreJob::Measured(free_bytes) => {
                self.checkpoints.judge_space(turn, log, groups, free_bytes);
                log.has_half_reserve = self.checkpoints.space.has_half_reserve;
                free_bytes.into_iter().for_each(|bytes| turn.metrics().disk_free_bytes.set(bytes));
                turn.free_bytes = if log.is_disk_full() { 0 } else { free_bytes.unwrap_or(u64::MAX) };
            }
        }
    }

    /// Runs a step of another shard's compaction.
    pub(super) fn run_step(&self, turn: &Turn, id: StepId, step: snapshot::Step) {
        self.checkpoints.run_step(turn, id, step);
    }

    /// Publishes the checkpoints whose records have become durable.
    pub(super) fn handle_durable(&mut self, turn: &Turn, log: &ShardLog<D>, groups: &mut Groups) {
        for (replica, id) in self.checkpoints.publish_durable(turn, log.durable(), groups) {
            self.transfers.confirm_installed(turn.now, replica, id);
        }
    }

    /// Paces and starts this turn's background work. `is_connected` tells whether a client of this shard is
    /// there.
    pub(super) fn advance(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &Peers,
        groups: &mut Groups,
        has_requests: bool,
        is_connected: impl Fn(SocketId) -> bool,
    ) {
        let has_transfers = self.transfers.are_active();
        let activity = Activity { has_requests, log_bytes: log.entries_bytes(), has_transfers };
        turn.pacer.observe(turn.now, activity, || self.lag(log).slices_per_turn());
        turn.pacer
            .follow_latencies(|| latencies_of(turn.directory.shards.iter().map(|shard| &shard.metrics)));
        if self.checkpoints.is_review_due(&turn.settings, log) {
            self.review(turn, log, groups);
        }
        if self.checkpoints.space.begin_measuring(turn.now, log.written_bytes()) {
            let files = self.checkpoints.files();
            let (disk, folder) = (files.disk.clone(), files.folder().clone());
            self.measurements.spawn(async move { disk.free_bytes(folder.dir()).await });
        }
        self.checkpoints.maintain(turn, groups, &mut self.blocks, self.transfers.is_receiving());
        self.checkpoints.compact(turn, log, groups);
        self.checkpoints.begin_flush(turn, groups);
        if has_transfers {
            let (transfers, mut context) = self.transfers(turn, log, peers, groups);
            transfers.advance(&mut context, is_connected);
        }
        if self.extracts.is_resting() {
            self.extracts.advance(&mut Context {
                turn,
                log,
                peers,
                groups,
                checkpoints: &mut self.checkpoints,
            });
        }
    }

    /// Takes this shard's next step in an extraction.
    pub(super) fn review_extraction(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &Peers,
        groups: &mut Groups,
    ) {
        self.extracts.review(&mut Context { turn, log, peers, groups, checkpoints: &mut self.checkpoints });
    }

    /// Publishes the size of each group for the balancer and for splits. The files stand in for keys that were not weighed since the start.
    pub(super) fn publish_sizes(&self, turn: &Turn, groups: &Groups) {
        for (group, router) in groups.routers() {
            let own = || {
                let replica = &groups[groups.number_of(group)?];
                if groups.table().bounds.is_some() {
                    let measured = (!replica.is_busy()).then(|| replica.machine().range_bytes());
                    return measured.flatten().or_else(|| Some(turn.directory.groups.bytes(group)));
                }
                let dataset = replica.dataset();
                let files = (!dataset.is_weighed)
                    .then(|| self.checkpoints.files().folder().manifest(group))
                    .flatten();
                Some(dataset.bytes.max(files.map_or(0, |files| files.plain_bytes())))
            };
            let bytes = router.guest().map(|guest| guest.bulletin.bytes).or_else(own);
            turn.directory.groups.publish_bytes(group, bytes.unwrap_or(0));
        }
    }

    /// Plans the checkpoints that are due, and goes on with the scrub.
    pub(super) fn review(&mut self, turn: &mut Turn, log: &mut Log<D>, groups: &mut Groups) {
        self.transfers.review(turn.now, groups);
        self.checkpoints.review(turn, log, groups);
        self.scrub.advance(turn, self.checkpoints.files());
    }

    /// Destroys a retired replica with its files, if one is due and no job works on it. Returns its number.
    pub(super) fn destroy_retired(
        &mut self,
        turn: &Turn,
        log: &mut ShardLog<D>,
        groups: &mut Groups,
    ) -> Option<usize> {
        let is_stored = |replica| {
            !self.checkpoints.is_under_way(replica)
                && !self.checkpoints.is_recording(replica)
                && !self.transfers.has_snapshot_of(replica)
        };
        let (replica, group) = groups.destroy_retired(turn, log, is_stored)?;
        self.checkpoints.forget(log.building(), replica, group);
        Some(replica)
    }

    pub(super) fn lag(&self, log: &Log<D>) -> Lag {
        self.checkpoints.lag(log)
    }

    /// Plans a checkpoint of every group that has unflushed entries.
    pub(super) fn checkpoint_all(&mut self, turn: &Turn, log: &Log<D>, groups: &Groups) {
        self.checkpoints.request_all(turn, log, groups);
    }

    /// Has a replica take checkpoints until one replaces its damaged entries.
    pub(super) fn heal(&mut self, turn: &Turn, groups: &Groups, replica: usize) {
        self.checkpoints.heal(turn, groups, replica);
    }

    /// The replica that must not apply now, because its flush is about to begin.
    pub(super) fn held_replica(&self) -> Option<usize> {
        self.checkpoints.held_replica()
    }

    /// Whether nothing may be applied until a flush has made room.
    pub(super) fn are_memtables_full(&self) -> bool {
        self.checkpoints.are_memtables_full()
    }

    /// Whether the memtables are full, and a flush that will make room is under way.
    pub(super) fn is_making_room(&self, now: Time) -> bool {
        self.checkpoints.is_making_room(now)
    }

    pub(super) fn count_applied(&mut self, bytes: u64) {
        self.checkpoints.count_applied(bytes);
    }

    pub(super) fn request_maintenance(&mut self, replica: usize) {
        self.checkpoints.request_maintenance(replica);
    }

    /// Has a replica go on once the blocks that it missed are loaded.
    pub(super) fn request_blocks(&mut self, replica: usize) {
        self.blocks.wait(replica);
    }

    /// Starts loading the blocks that were missed in this turn.
    ///
    /// # Errors
    /// [`Fatal::Corruption`]: a damaged block was met. This turn's answers must not leave.
    pub(super) fn load_blocks(&mut self, turn: &mut Turn, groups: &mut Groups) -> Result<(), Fatal> {
        let ready = self.blocks.begin_load(turn, groups, self.checkpoints.files());
        self.resume(groups, ready);
        self.blocks.check(turn.shard, self.checkpoints.files())
    }

    /// Fails if a damaged block was met. Its keys read as absent, so nothing may be logged or applied after it.
    pub(super) fn check_damage(&mut self, turn: &Turn) -> Result<(), Fatal> {
        if runtime::mutant!("blocks.damage_is_logged") {
            return Ok(());
        }
        self.blocks.check(turn.shard, self.checkpoints.files())
    }

    fn resume(&mut self, groups: &mut Groups, replicas: Vec<usize>) {
        for replica in replicas {
            groups.resume_after_load(replica);
            self.checkpoints.resume_maintenance(groups, replica);
        }
    }

    /// Moves aside the damaged file for which the shard ends, if the next start can take its keys from peers.
    pub(super) async fn set_damaged_aside(&mut self, turn: &Turn) {
        if turn.settings.data_dir.has_peers() {
            self.blocks.set_damaged_aside(self.checkpoints.files()).await;
        }
    }

    /// Begins to send the newest checkpoint of a replica to a follower.
    pub(super) fn send_snapshot(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &Peers,
        groups: &mut Groups,
        replica: usize,
        to: NodeId,
    ) {
        let (transfers, mut context) = self.transfers(turn, log, peers, groups);
        transfers.send(&mut context, replica, to);
    }

    /// Takes a connection on which a peer wants to send a snapshot.
    pub(super) fn accept_sender(&mut self, turn: &mut Turn, greeted: Greeted<SocketId>, local: &Local) {
        self.transfers.accept(turn, greeted, local);
    }

    /// Takes an input of a snapshot's connection. Any other input comes back.
    pub(super) fn handle_input(&mut self, now: Time, input: Input, local: &Local) -> Option<Input> {
        self.transfers.handle_input(now, input, local)
    }

    /// The driver has dialed for a transfer.
    pub(super) fn dialed(&mut self, turn: &mut Turn, number: u64, socket: SocketId) {
        self.transfers.dialed(turn, number, socket);
    }

    /// Whether this shard keeps files of the request's group for its client.
    pub(super) fn keeps_files_for(&self, request: &FilesRequest) -> bool {
        self.transfers.keeps_files_for(request)
    }

    /// Answers a request of a backup's client.
    pub(super) fn answer_backup(&mut self, turn: &mut Turn, groups: &mut Groups, request: FilesRequest) {
        self.transfers.answer_backup(turn, groups, &mut self.checkpoints, request);
    }

    /// Releases the files of the backups that have ended.
    pub(super) fn release_backups(&mut self, has_ended: &dyn Fn(Asker, raft::GroupId) -> bool) {
        self.transfers.release_backups(self.checkpoints.files(), has_ended);
    }

    pub(super) fn deadline(&self, turn: &Turn) -> Time {
        self.blocks
            .deadline(&turn.pacer, self.checkpoints.files())
            .min(self.checkpoints.deadline(&turn.pacer))
    }
}

/// For the simulator's checks.
#[cfg(feature = "simulation")]
impl<D: Disk> Store<D> {
    pub(super) fn is_damaged(&self) -> bool {
        self.blocks.is_damaged()
    }

    pub(super) fn is_scrubbed(&self) -> bool {
        self.checkpoints.files().loader.cache.is_scrubbed()
    }

    pub(super) fn take_pages_back(&self) {
        self.checkpoints.files().loader.cache.take_pages_back();
    }

    pub(super) fn has_pending_records(&self) -> bool {
        self.checkpoints.pending().next().is_some()
    }

    /// The files that the records of a group name.
    pub(super) fn checkpoint_files(&self, group: raft::GroupId) -> SnapshotLook {
        let files = |manifest: &snapshot::Manifest| {
            Vec::from_iter(
                manifest.runs.iter().map(|run| Vec::from_iter(run.iter().map(|file| file.name.file_name()))),
            )
        };
        SnapshotLook {
            group,
            published: self
                .checkpoints
                .files()
                .folder()
                .manifest(group)
                .map_or_else(Vec::new, |manifest| files(&manifest)),
            pending: self
                .checkpoints
                .pending()
                .filter(|manifest| manifest.group == group)
                .map(files)
                .collect(),
        }
    }

    pub(super) fn bounds(&self, bounds: &mut Vec<Bound>) {
        self.transfers.bounds(bounds);
    }

    pub(super) fn leftovers(&self, left: &mut Leftovers) {
        use snapshot::Use;
        // A checkpoint may be under way at any time, and live files may be served.
        let is_left = |usage: &Use, is_live: bool| match usage {
            Use::Building | Use::Merging => false,
            Use::Serving => !is_live && !self.checkpoints.is_any_under_way(),
            _ => true,
        };
        let files = self.checkpoints.files().folder().status();
        let in_use = files.iter().flat_map(|file| file.uses.iter().filter(|usage| is_left(usage, file.live)));
        self.transfers.leftovers(left);
        left.push(("snapshot files in use", in_use.count()));
    }
}

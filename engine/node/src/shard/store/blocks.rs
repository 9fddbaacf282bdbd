//! Loads blocks of sorted files into the cache. The replicas that missed them wait, and all others go on.
//!
//! While none waits, the files are scrubbed once after a start: each block is verified, and kept if there is
//! room.

use std::path::{Path, PathBuf};
use std::time::Duration;

use raft::Time;
use runtime::Disk;
use snapshot::{Load, SnapshotError};

use super::files::Files;
use crate::base::fatal::Fatal;
use crate::shard::background::Spawner;
use crate::shard::groups::Groups;
use crate::shard::pacer::{Chore, Pacer};
use crate::shard::turn::Turn;

/// The most that one scrub job loads. It takes about a millisecond, which a block miss may have to wait.
const SCRUB_BYTES: u64 = 1 << 20;
/// The scrub waits this long after a start, so that the first requests have the disk.
const SCRUB_AFTER_START: Duration = Duration::from_millis(50);
/// The scrub waits this long after a read has failed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The most rounds under way. Each takes a thread that may block, and one of those is left to other work.
const ROUNDS_MAX: usize = runtime::BLOCKING_THREADS - 1;

/// The block loads of a shard.
pub(super) struct Blocks {
    jobs: Spawner<BlocksLoaded>,
    /// Replicas that wait for the next job.
    waiting: Vec<usize>,
    /// The rounds under way, and the count of all.
    loading: usize,
    rounds: u64,
    scrub_from: Time,
    /// The damaged file that ends the shard.
    damaged: Option<PathBuf>,
}

/// The result of a job, and the replicas that waited for it.
pub(crate) struct BlocksLoaded {
    round: u64,
    waiting: Vec<usize>,
    result: Result<Vec<Load>, SnapshotError>,
}

impl Blocks {
    pub(super) fn new(now: Time, jobs: Spawner<BlocksLoaded>) -> Blocks {
        Blocks {
            jobs,
            waiting: Vec::new(),
            loading: 0,
            rounds: 0,
            scrub_from: now + SCRUB_AFTER_START,
            damaged: None,
        }
    }

    pub(super) fn wait(&mut self, replica: usize) {
        if !self.waiting.contains(&replica) {
            self.waiting.push(replica);
        }
    }

    /// Starts a job for the missed blocks, or else for the scrub. Returns the replicas whose blocks came
    /// meanwhile.
    pub(super) fn begin_load<D: Disk>(
        &mut self,
        turn: &mut Turn,
        groups: &mut Groups,
        files: &Files<D>,
    ) -> Vec<usize> {
        let (cache, mut ready) = (&files.loader.cache, Vec::new());
        if self.waiting.is_empty() && (cache.is_scrubbed() || self.loading > 0) || self.loading >= ROUNDS_MAX
        {
            return ready;
        }
        self.rounds += 1;
        let (mut loads, round) = (cache.take_wanted(), self.rounds);
        self.waiting.iter().for_each(|replica| groups[*replica].await_load(round));
        if loads.is_empty() {
            ready = std::mem::take(&mut self.waiting);
            ready.retain(|replica| groups[*replica].end_load(round));
            turn.has_more |= !ready.is_empty();
            if self.loading == 0 && !turn.is_stopping && turn.now >= self.scrub_from {
                loads.extend(
                    cache.next_to_scrub(SCRUB_BYTES, turn.now >= turn.pacer.ready_at(Chore::ScrubBlocks)),
                );
            }
        }
        if !loads.is_empty() {
            let (loader, waiting) = (files.loader.clone(), std::mem::take(&mut self.waiting));
            self.loading += 1;
            self.jobs.spawn(async move {
                BlocksLoaded { round, waiting, result: loader.load(&loads).await.map(|()| loads) }
            });
        }
        ready
    }

    /// Takes the result of a job. Returns the replicas that waited for it.
    pub(super) fn finish_load<D: Disk>(
        &mut self,
        turn: &mut Turn,
        groups: &mut Groups,
        files: &Files<D>,
        loaded: BlocksLoaded,
    ) -> Vec<usize> {
        self.loading -= 1;
        loaded.waiting.iter().for_each(|replica| _ = groups[*replica].end_load(loaded.round));
        let is_lost =
            |error: &SnapshotError| error.is_unreadable() && !runtime::mutant!("blocks.unreadable_is_empty");
        let cache = &files.loader.cache;
        match loaded.result {
            Ok(loads) => {
                let not_kept = loads.iter().filter(|load| !load.is_kept()).map(Load::bytes).sum();
                turn.pacer.scrubbed(turn.now, Chore::ScrubBlocks, not_kept);
                cache.loaded(&loads);
                let metrics = turn.metrics();

                metrics.blocks_brought_total.add(loads.iter().map(Load::blocks).sum());
                metrics.blocks_waits_total.add(loaded.waiting.len() as u64);
            }
            Err(error) if error.is_corrupt() || is_lost(&error) => {
                runtime::mark!("blocks.damaged");
                runtime::mark!("blocks.unreadable", error.is_unreadable());
                cache.lookups().found_damage(error);
            }
            Err(error) if error.is_refused() => stop_owner(groups, files, &error),
            // A replica that keeps missing the block reads it on the shard's thread at last.
            Err(error) => {
                tracing::warn!(%error, "cannot bring a part of a snapshot to memory");
                self.scrub_from = turn.now + RETRY_AFTER;
                cache.lookups().count_load();
            }
        }
        loaded.waiting
    }

    /// Fails if a damaged block was met.
    pub(super) fn check<D: Disk>(&mut self, shard: u16, files: &Files<D>) -> Result<(), Fatal> {
        let Some(error) = files.loader.cache.lookups().take_damage() else { return Ok(()) };
        self.damaged = error.path().map(Path::to_path_buf);
        Err(Fatal::Corruption { shard, reason: error.to_string() })
    }

    pub(super) async fn set_damaged_aside<D: Disk>(&mut self, files: &Files<D>) {
        let Some(path) = self.damaged.take() else { return };
        match files.folder().set_aside(&path).await {
            Ok(aside) => {
                tracing::error!(aside = %aside.display(), "a damaged file is set aside: the next start heals")
            }
            Err(error) => tracing::error!(%error, "a damaged file stays where it is"),
        }
    }

    /// When the scrub goes on.
    pub(super) fn deadline<D: Disk>(&self, pacer: &Pacer, files: &Files<D>) -> Time {
        let is_idle = self.loading > 0 || files.loader.cache.is_scrubbed();
        if is_idle { Time::NEVER } else { pacer.ready_at(Chore::ScrubBlocks).max(self.scrub_from) }
    }

    #[cfg(feature = "simulation")]
    pub(super) fn is_damaged(&self) -> bool {
        self.damaged.is_some()
    }
}

/// Stops the replica whose state machine refuses a part of a sound file. The file stays for a version that
/// takes it.
fn stop_owner<D: Disk>(groups: &mut Groups, files: &Files<D>, error: &SnapshotError) {
    let folder = files.folder();
    let owns = |group| {
        let mut runs = folder.manifest(group).into_iter().flat_map(|manifest| manifest.runs.concat());
        runs.any(|run| Some(&*folder.path(run.name)) == error.path())
    };
    if let Some(number) = groups.numbers().find(|number| owns(groups[*number].group())) {
        groups[number].machine_mut().set_stopped(None, &error.to_string());
        groups.mark_dirty(number);
    }
}

//! Blocks of snapshot files that machines look at and that are not in memory: loaded beside the turns, while who needs them
//! waits and all other groups go on.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use raft::Time;
use runtime::Disk;
use snapshot::{Load, SnapshotError};

use super::Shard;
use super::background::Finished;
use crate::fatal::Fatal;

/// What is loaded in one go while nobody waits: about a millisecond, which is what one who asks then waits besides.
const WARMED_BYTES: u64 = 1 << 20;

/// What there is no room for is only looked at, once after a start, at so many bytes a second: as fast as the log is scrubbed.
const LOOKED_AT_BYTES_PER_SECOND: u64 = 4 << 20;

/// So long after a start nothing is loaded that nobody asks for: who does would wait for that besides.
const WARMED_AFTER: Duration = Duration::from_millis(50);

/// A disk that does not give what nobody waits for is asked again after this.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// What of a shard waits for blocks.
#[derive(Default)]
pub(super) struct Blocks {
    waiting: Vec<usize>,
    is_under_way: bool,
    /// When more may be looked at than there is room for.
    look_at: Time,
    /// Before that nothing is loaded that nobody waits for: the shard has just started, or something else than damage was in the way.
    retry_at: Time,
    /// Peers have what is damaged here.
    heals: bool,
    /// The file for which the shard ends.
    damaged: Option<PathBuf>,
}

/// Blocks were loaded, or could not be.
pub(super) struct BlocksEnd {
    waiting: Vec<usize>,
    result: Result<Vec<Load>, SnapshotError>,
}

impl Blocks {
    /// Of a shard that starts `now`.
    pub(super) fn new(now: Time, heals: bool) -> Blocks {
        Blocks { retry_at: now + WARMED_AFTER, heals, ..Blocks::default() }
    }

    /// The replica can go on when what its machine asked for is there.
    pub(super) fn wait(&mut self, replica: usize) {
        if !self.waiting.contains(&replica) {
            self.waiting.push(replica);
        }
    }
}

impl<D: Disk> Shard<D> {
    /// Loads what machines asked for; if that is nothing, what they may ask for next, as far as there is room.
    pub(super) fn load_blocks(&mut self) {
        let cache = Rc::clone(&self.saves.loader.cache);
        if self.blocks.is_under_way || self.blocks.waiting.is_empty() && cache.is_scrubbed() {
            return;
        }
        let mut loads = cache.take_wanted();
        if loads.is_empty() {
            let waiting = std::mem::take(&mut self.blocks.waiting);
            self.more |= !waiting.is_empty();
            self.go_on_with(waiting); // what they wait for came meanwhile
            if self.stopping.is_none() && self.now >= self.blocks.retry_at {
                loads.extend(cache.next_to_scrub(WARMED_BYTES, self.now >= self.blocks.look_at));
            }
        }
        if loads.is_empty() {
            return;
        }
        let (loader, waiting) = (self.saves.loader.clone(), std::mem::take(&mut self.blocks.waiting));
        self.blocks.is_under_way = true;
        self.background.spawn(async move {
            let result = loader.load(&loads).await.map(|()| loads);
            Finished::Blocks(BlocksEnd { waiting, result })
        });
    }

    /// When a turn is due to look at more of what nobody asks for.
    pub(super) fn looks_at_blocks_at(&self) -> Time {
        let is_idle = self.blocks.is_under_way || self.saves.loader.cache.is_scrubbed();
        if is_idle { Time::NEVER } else { self.blocks.look_at.max(self.blocks.retry_at) }
    }

    pub(super) fn take_blocks(&mut self, end: BlocksEnd) {
        self.blocks.is_under_way = false;
        let cache = Rc::clone(&self.saves.loader.cache);
        match end.result {
            Ok(loads) => {
                let beyond_room: u64 = loads.iter().filter(|load| !load.is_kept()).map(Load::bytes).sum();
                let pause_us = beyond_room * 1_000_000 / LOOKED_AT_BYTES_PER_SECOND;
                self.blocks.look_at = self.blocks.look_at.max(Time(self.now.0 + pause_us));
                cache.loaded(&loads);
                let metrics = self.directory.metrics(self.shard);
                metrics.blocks_bytes.set(cache.bytes());
                metrics.blocks_brought_total.add(loads.iter().map(Load::blocks).sum());
                metrics.blocks_waits_total.add(end.waiting.len() as u64);
            }
            // In no machine's answer, and never to be.
            Err(error)
                if error.is_corrupt()
                    || error.is_unreadable() && !runtime::mutant!("blocks.unreadable_is_empty") =>
            {
                runtime::mark!("blocks.damaged");
                if error.is_unreadable() {
                    runtime::mark!("blocks.unreadable");
                }
                cache.lookups().found_damage(error);
            }
            Err(error) if error.is_refused() => self.stop_for_file(&error),
            // Who goes on asking is given it at last, and waits for the disk.
            Err(error) => {
                tracing::warn!(%error, "cannot bring a part of a snapshot to memory");
                self.blocks.retry_at = self.now + RETRY_AFTER;
            }
        }
        self.go_on_with(end.waiting);
    }

    /// What machines answered in this turn they found in sound files.
    pub(super) fn check_served(&mut self) -> Result<(), Fatal> {
        let Some(error) = self.saves.loader.cache.lookups().take_damage() else { return Ok(()) };
        self.blocks.damaged = error.path().map(Path::to_path_buf);
        Err(Fatal::Corruption { shard: self.shard, reason: error.to_string() })
    }

    /// Whether the shard ends for a damaged snapshot file.
    #[cfg(feature = "simulation")]
    pub(crate) fn is_damaged(&self) -> bool {
        self.blocks.damaged.is_some()
    }

    /// Whether all blocks of its files were looked at since the start.
    #[cfg(feature = "simulation")]
    pub(crate) fn has_seen_files(&self) -> bool {
        self.saves.loader.cache.is_scrubbed()
    }

    /// Not another word of this node.
    #[cfg(feature = "simulation")]
    pub(crate) fn silence(&self) {
        self.directory.set_dead();
    }

    /// The last thing a shard does that ends for a damaged snapshot file: the next start is to take what it held from peers, if there
    /// are any.
    pub(crate) async fn set_damaged_aside(&mut self) {
        let loader = &self.saves.loader;
        let Some(path) = self.blocks.damaged.take().filter(|_| self.blocks.heals) else { return };
        match loader.folder.set_aside(&path).await {
            Ok(aside) => {
                tracing::error!(aside = %aside.display(), "a damaged file is set aside: the next start heals")
            }
            Err(error) => tracing::error!(%error, "a damaged file stays where it is"),
        }
    }

    fn go_on_with(&mut self, waiting: Vec<usize>) {
        for number in waiting {
            self.replicas[number].is_cold = false;
            self.saves.missing.retain(|missing| *missing != number);
            self.mark_dirty(number);
            self.maintain_if_wanted(number);
        }
    }
}

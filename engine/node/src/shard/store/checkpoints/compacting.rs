//! Where checkpoints meet compactions: which of the two merges a group's runs, how progress is recorded, and what debt means for writers.

use std::sync::atomic::Ordering::Relaxed;

use raft::Time;
use raftlog::{DiskSpace, Log};
use runtime::Disk;
use snapshot::{Compacted, FlushError, Form, Manifest, Merges, RangeTombstones, Reach, Step};

use super::{Built, Checkpoints, Recorded, Source, count_due};
use crate::base::level::DEAD_BYTES;
use crate::shard::groups::FlushEnd;
use crate::shard::groups::Groups;
use crate::shard::message::StepId;
use crate::shard::store::compactor::{CompactorJob, Progress};
use crate::shard::store::restore::check_files;
use crate::shard::store::space::file_bytes_of;
use crate::shard::turn::Turn;

/// A group in a slot move merges no files while the disk has room for this multiple of them.
const SPARING_ROOM_TIMES: u64 = 4;
/// A group counts as small up to the size of this many of its smallest files.
const SMALL_GROUP_FILES: u64 = 16;
/// How often left-over files are deleted.
const COLLECT_INTERVAL: std::time::Duration = std::time::Duration::from_secs(2);
/// Compactions have no limit while a group has more runs than this.
const HURRY_RUNS: usize = 14;
/// A shard without files counts as having this much, when the block cache is shared out.
const CACHE_WEIGHT_MIN: u64 = 1 << 20;

impl<D: Disk> Checkpoints<D> {
    /// Whether a replica leaves its files as they are, because its group gives or takes slots and the disk has room. The taking group
    /// would write each key several times, and the giving group would copy keys that are about to leave.
    fn spares_merges(&mut self, now: Time, groups: &Groups, replica: usize) -> bool {
        let (files, group) = (*self.files_of(groups, replica), groups[replica].group());
        groups.table().order.as_ref().is_some_and(|order| [order.from, order.to].contains(&group))
            && files.has_room()
            && self.space.holds(now, SPARING_ROOM_TIMES * files.stored_bytes)
    }

    /// Plans the compactions that dead bytes call for.
    pub(super) fn plan_compactions(&mut self, turn: &Turn, groups: &Groups, is_disk_full: bool) {
        let free_bytes = self.space.free_bytes;
        for number in groups.numbers() {
            if !is_disk_full && self.spares_merges(turn.now, groups, number) {
                continue;
            }
            let replica = &groups[number];
            let (seen, files) =
                ((replica.raft().applied_index(), replica.hidden_bytes()), self.files_of(groups, number));
            if replica.dataset().is_weighed {
                files.note_live(replica.dataset().bytes, seen.1);
            }
            files.review(turn.now, seen, is_disk_full, free_bytes, turn.settings.options.reclaim_after);
            if files.is_due
                && self.may_flush(groups, number)
                && !replica.is_replaying()
                && !self.plan.has(number)
            {
                count_due(turn, groups, [number]);
                match is_disk_full {
                    true => self.plan.put_first(&[number]),
                    false => self.plan.add(std::iter::once((number, 0))),
                }
            }
        }
    }

    /// What the next flush of a replica wants merged, and how much of that it may do itself. The flushes of one round together merge at
    /// most half as much as they write.
    pub(super) fn merges_of_flush(
        &mut self,
        turn: &Turn,
        groups: &Groups,
        number: usize,
        manifest: Option<&Manifest>,
    ) -> (Merges, Reach) {
        let (files, machine) = (*self.files_of(groups, number), groups[number].machine());
        let form = self.files.form(turn, manifest);
        // A flush writes one file, and a large file needs its own size as room for the next merge.
        let suits_one_file =
            form == Form::Released || files.stored_bytes <= SMALL_GROUP_FILES * self.file_bytes_min;
        // A compaction of such a group would need as much room as a flush that merges all, and writes wait for neither.
        let is_last_resort =
            self.space.verdict >= DiskSpace::Low && suits_one_file && files.room_bytes >= files.stored_bytes;
        let shares = 2 * groups.iter().filter(|replica| replica.group().0 > 0).count().max(1) as u64;
        let reach = match machine.has_store() {
            false => Reach::ALL,
            true => Reach {
                bytes: if is_last_resort { u64::MAX } else { turn.settings.snapshot_after_bytes / shares },
                runs: manifest.map_or(0, |manifest| self.compactor.free_runs(number, manifest)),
                form,
            },
        };
        let has_many_ranges = machine.with_store(|store| {
            store.reads_files() && store.range_tombstones().bytes() >= RangeTombstones::BYTES_MAX
        }) == Some(true);
        let merges = if self.spares_merges(turn.now, groups, number) && !files.is_due {
            Merges::Fewest
        } else if files.merges_all(turn.now, machine.hidden_bytes(), self.space.free_bytes)
            || has_many_ranges && self.space.holds(turn.now, files.room_bytes)
        {
            Merges::All
        } else if self.space.holds(
            turn.now,
            files.stored_bytes.min(reach.bytes) + file_bytes_of(groups[number].unflushed().bytes()),
        ) {
            Merges::BySize
        } else {
            Merges::Fewest
        };
        (merges, reach)
    }

    /// Whether a flush must wait until a compaction has lowered the number of runs.
    pub(super) fn lacks_place(&self, turn: &Turn, groups: &Groups, replica: usize) -> bool {
        let manifest = self
            .compactor
            .has(replica)
            .then(|| self.files.folder().manifest(groups[replica].group()))
            .flatten();
        manifest.is_some_and(|manifest| {
            manifest.runs.len() - self.compactor.free_runs(replica, &manifest)
                >= self.files.form(turn, Some(&manifest)).runs_max()
        })
    }

    /// Whether a manifest of the replica is on its way to the disk.
    pub(in crate::shard::store) fn is_recording(&self, replica: usize) -> bool {
        self.recorded.iter().any(|recorded| recorded.built.replica == replica)
    }

    /// Begins compactions, records their progress, and has their steps run.
    #[inline]
    pub(in crate::shard::store) fn compact(
        &mut self,
        turn: &mut Turn,
        log: &mut Log<D>,
        groups: &mut Groups,
    ) {
        if !self.compactor.is_idle() || !self.compactor.candidates.is_empty() {
            self.advance_compactions(turn, log, groups);
        }
    }

    fn advance_compactions(&mut self, turn: &mut Turn, log: &mut Log<D>, groups: &mut Groups) {
        let mut settled = Vec::from_iter(self.compactor.due().filter(|replica| {
            !self.is_under_way(*replica) && !self.is_recording(*replica) && !groups[*replica].is_busy()
        }));
        settled.sort_by_key(|replica| std::cmp::Reverse(self.files_of(groups, *replica).count));
        for number in settled.iter().copied() {
            if !self.compactor.candidates.remove(&number)
                || groups[number].holding().is_retired()
                || turn.is_stopping
            {
                continue;
            }
            if self.damaged.remove(&number) {
                runtime::mark!("save.below_lost");
                groups[number].machine_mut().end_flush(FlushEnd::FilesLost);
                self.files_of(groups, number).is_due = true;
                self.plan.put_first(&[number]);
            } else {
                let merges = if self.spares_merges(turn.now, groups, number) {
                    Merges::Fewest
                } else {
                    Merges::BySize
                };
                self.compactor.begin(
                    turn,
                    (&self.files, &self.space),
                    (number, &groups[number]),
                    &mut self.group_files[number],
                    merges,
                );
            }
        }
        if !turn.is_stopping
            && let Some(progress) =
                self.compactor.take_progress(&self.files, groups, |replica| settled.contains(&replica))
        {
            self.record_progress(turn, log, groups, progress);
        }
        self.compactor.advance(turn, (&self.files, &self.space), groups.hosts_of_keys());
    }

    fn record_progress(&mut self, turn: &Turn, log: &mut Log<D>, groups: &Groups, progress: Progress) {
        let Progress {
            replica,
            compacted: Compacted { mut manifest, guards, dropped_bytes },
            served,
            has_merged_all,
        } = progress;
        assert_eq!(check_files(&manifest), Ok(()), "no start could use this checkpoint");
        let files = self.files_of(groups, replica);
        let dead_bytes = files.drop_dead(dropped_bytes);
        files.awaits_compaction &= !has_merged_all;
        manifest.dead_bytes = turn.directory.allows(&DEAD_BYTES).map_or(0, |()| dead_bytes);
        if !runtime::mutant!("compaction.not_recorded") {
            log.snapshot(manifest.group, manifest.id, &manifest.encode(), false);
        }
        let built = Built { replica, manifest, dead_bytes, guards, served };
        self.recorded.push_back(Recorded {
            batch: log.building(),
            built,
            source: Source::Compaction,
            is_replaced: false,
        });
    }

    pub(in crate::shard::store) fn run_step(&self, turn: &Turn, id: StepId, step: Step) {
        self.compactor.run_step(turn, &self.files, id, step);
    }

    /// Takes the result of a job. A lost file is replaced from memory if that has all keys, and else counts as the scrub's find would.
    pub(in crate::shard::store) fn finish_compaction_job(
        &mut self,
        turn: &mut Turn,
        groups: &Groups,
        job: CompactorJob,
    ) {
        let Some((replica, error)) = self.compactor.finish_job(turn, &self.files, job) else { return };
        tracing::warn!(group = %groups[replica].group(), %error, "a compaction failed; the files are kept, and it is tried again");
        let (too_few_bytes, files) =
            (error.is_disk_full().then_some(self.space.free_bytes), self.files_of(groups, replica));
        files.failed(turn.now, files.dead_bytes(0), too_few_bytes);
        match error {
            FlushError::Below(_)
                if self.files.loader.fits()
                    || groups[replica].machine().with_store(|store| store.reads_files()) == Some(false) =>
            {
                self.compactor.cancel(replica, None);
                self.damaged.insert(replica);
                self.compactor.candidates.insert(replica);
            }
            FlushError::Below(error) => self.files.report_damage(turn, error),
            error if error.is_disk_full() => self.space.note_cramped(turn.now),
            _ => {}
        }
    }

    /// Sets the pace of writers and compactions by what the store is behind, and publishes that.
    pub(super) fn review_debt(&mut self, turn: &mut Turn, log: &Log<D>, groups: &Groups) {
        let (is_disk_full, of_flushes) =
            (log.is_disk_full(), self.plan.pressure().max(self.lag(log).pressure()));
        let (mut runs, mut debt_bytes, mut is_blocked) = (0, 0, false);
        for number in groups.numbers() {
            let files = *self.files_of(groups, number);
            if files.debt_bytes > 0
                || files.awaits_compaction
                || files.count + 1 >= snapshot::RELEASED_FILES_MAX
            {
                self.compactor.candidates.insert(number);
            }
            debt_bytes +=
                if self.compactor.has(number) { self.compactor.left_bytes(number) } else { files.debt_bytes };
            (runs, is_blocked) =
                (runs.max(files.count), is_blocked || self.lacks_place(turn, groups, number));
        }
        // A load of blocks or a lent machine may have held a file open when its manifest was replaced.
        if turn.now >= self.collect_at && self.files.loader.has_garbage() {
            self.collect_at = turn.now + COLLECT_INTERVAL;
            self.files.delete_unused();
        }
        let of_runs = if self.compactor.is_idle() { 0 } else { snapshot::pressure_of(runs) };
        turn.pacer.throttle.set_pressure(turn.now, if is_disk_full { 0 } else { of_runs.max(of_flushes) });
        let own = &turn.directory.shard(turn.shard).compactions;
        let hurries = runs > HURRY_RUNS || is_blocked || is_disk_full;
        own.rate.store(if hurries { u64::MAX } else { turn.pacer.compaction_rate().unwrap_or(0) }, Relaxed);
        turn.pacer.pace_compactions(
            turn.directory
                .shards
                .iter()
                .map(|shard| shard.compactions.rate.load(Relaxed))
                .fold(0, u64::saturating_add),
        );
        if self.compactor.is_idle() {
            own.read_bytes.store(0, Relaxed);
        }
        if std::mem::replace(&mut self.compacted_bytes, own.read_bytes.load(Relaxed)) < self.compacted_bytes {
            self.advanced_at = turn.now;
        }
        let metrics = turn.metrics();
        metrics.compaction_debt_bytes.set(debt_bytes);
        metrics.sorted_runs_max.set(runs as u64);
        metrics.writes_slowed_us_total.set(turn.pacer.throttle.slowed_us());
    }

    /// Gives the shard its part of the node's memory: of the block cache by its files, and of the memtables if it hosts keys.
    pub(super) fn share_memory(&mut self, turn: &mut Turn, groups: &Groups) {
        let (hosts, were_full) = (groups.hosts_of_keys(), self.plan.are_memtables_full());
        let sharing = u16::try_from(hosts.len()).ok().filter(|_| hosts.contains(&turn.shard));
        turn.settings.share_memtables(sharing.unwrap_or(turn.directory.placement.shards));
        self.file_bytes_min = turn.settings.file_bytes_min();
        // Replicas that wait for room are woken when the memtables shrink.
        if !were_full {
            self.plan.set_limits(turn.settings.snapshot_after_bytes, turn.settings.unsaved_bytes_max);
        }
        let (metrics, cache) = (turn.metrics(), &self.files.loader.cache);
        metrics.files_bytes.set(self.files.folder().live_bytes());
        metrics.files_plain_bytes.set(self.files.folder().plain_bytes());
        let weight = |shard: u16| {
            u128::from(turn.directory.metrics(shard).files_plain_bytes.get().max(CACHE_WEIGHT_MIN))
        };
        let part = u128::from(self.caches_bytes) * weight(turn.shard)
            / (0..turn.directory.placement.shards).map(weight).sum::<u128>();
        cache.set_bytes_max(u64::try_from(part).unwrap_or(u64::MAX));
        cache.review_readers();
        metrics.blocks_reclaimed_total.add(cache.review_pages());
        let (hits, misses) = cache.lookups().hits_and_misses();
        metrics.blocks_bytes.set(cache.bytes());
        metrics.blocks_hits_total.set(hits.max(metrics.blocks_hits_total.get()));
        metrics.blocks_misses_total.set(misses);
    }
}

//! Opens a log: survey, find the end, replay, then a fresh segment with a durable checkpoint.

use std::{collections::VecDeque, path::Path, rc::Rc};

use raft::Time;
use runtime::Disk;

use super::Log;
use crate::{
    BatchSeq, Loss, OpenError, Options, Phases, Recovered, Report, Stats,
    disk::buffers::BufferPool,
    format::Identity,
    index::{cache::Cache, extents::RecentExtents, scrub::Scrub},
    recovery::{
        adopt::{adopt_files, rewrite_unconfirmed},
        log_end::find_valid_log,
        recovered::describe,
        replay::replay,
        survey::{Survey, io_error},
    },
    stats::measures::{Reads, Stopwatch, WriteTimes},
    writer::{
        checkpoint::CheckpointState,
        damaged::DamagedRecords,
        disk_full::is_out_of_space,
        pipeline::Pipeline,
        segment_index::{IndexBuilder, QueuedIndexes},
        segments::{Slot, create_slot},
    },
};

/// The most losses that are logged one by one. A dead disk would flood the output.
const LOSSES_LOGGED_MAX: usize = 20;

/// Logs what a start has found, unless the log is new.
fn log_recovery(shard: u32, Recovered { report, groups, .. }: &Recovered) {
    let (Report { bytes_read, torn_tail_bytes, segments, .. }, groups) = (*report, groups.len());
    if segments > 0 {
        tracing::info!(shard, segments, bytes_read, torn_tail_bytes, groups, "the log is recovered");
    }
}

impl<D: Disk> Log<D> {
    /// Opens the log in `dir`, and creates the directory and the first segment if needed.
    ///
    /// It never appends to a segment of an earlier start. A fresh segment with a checkpoint and a greater
    /// boot epoch is durable when this returns, so batches that this recovery dropped stay dropped.
    ///
    /// Takes at most as long as reading the live segments. A crash during it is harmless.
    ///
    /// # Errors
    /// [`OpenError`]; file and offset are in it. A torn tail is not an error, see [`Report`].
    pub async fn open(disk: D, dir: &Path, options: Options) -> Result<(Log<D>, Recovered), OpenError> {
        Log::open_if(disk, dir, options, &|_| Ok(())).await
    }

    /// The same if `accepts` agrees with what the log holds. It is asked before the first write.
    ///
    /// # Errors
    /// As [`Log::open`], and [`OpenError::Refused`] with what `accepts` said.
    pub async fn open_if(
        disk: D,
        dir: &Path,
        options: Options,
        accepts: &dyn Fn(&Recovered) -> Result<(), String>,
    ) -> Result<(Log<D>, Recovered), OpenError> {
        options.check()?;
        disk.create_dir(dir).await.map_err(io_error("making", dir))?;
        let (mut watch, mut phases) = (Stopwatch::new(options.clock), Phases::default());
        let mut survey = Survey::of(&disk, dir, &options).await?;
        phases.survey_us = watch.lap_us();
        let valid_log = find_valid_log(&mut survey, dir, options.past).await?;
        phases.read_us = watch.lap_us();
        let mut replayed = replay(&survey, &valid_log);
        let mut recovered = describe(dir, &mut replayed, &survey, &valid_log)?;
        phases.replay_us = watch.lap_us();
        log_losses(&recovered.losses);
        if let (false, true, Some(first)) =
            (options.heals, recovered.groups.iter().any(|group| group.is_lost), recovered.losses.first())
        {
            return Err(first.clone().into());
        }
        accepts(&recovered).map_err(|reason| OpenError::Refused { reason })?;
        let groups = replayed.groups;
        rewrite_unconfirmed(&survey, &valid_log).await?;
        let last_batch = survey.batch_max;
        let boot_epoch = survey.epoch_max + 1;
        let segments = adopt_files(&disk, dir, &options, survey, &valid_log, &groups).await?;
        let mut log = Log {
            dir: dir.to_owned(),
            identity: Identity::of(&options),
            boot_epoch,
            groups: groups.into_iter().collect(),
            segments,
            cache: Cache::new(options.cache_bytes_max),
            pipeline: Pipeline::new(recovered.report.last_batch),
            building: None,
            building_since: Time(0),
            hard_states_to_repeat: Vec::new(),
            queue: VecDeque::new(),
            queued_bytes: 0,
            stalled_since: None,
            size_hints: Default::default(),
            pool: BufferPool::default(),
            next_seq: BatchSeq(last_batch + 1),
            issued: recovered.report.last_batch,
            sealed: BatchSeq(0),
            seal_at: None,
            checkpoint: CheckpointState::due_now(),
            index_builder: IndexBuilder::default(),
            queued_indexes: QueuedIndexes::default(),
            relocating: false,
            relocated_in: BatchSeq(0),
            relocation_due: Time(0),
            scrub: Scrub::default(),
            damaged_records: DamagedRecords::default(),
            now: (options.clock)(),
            wall_offset_us: 0,
            stats: Stats::default(),
            entries_bytes: 0,
            reads: Rc::new(Reads::default()),
            recent: RecentExtents::default(),
            options,
        };
        log.start_segment(&disk).await?;
        phases.write_us = watch.lap_us();
        recovered.report.phases = phases;
        log_recovery(log.identity.shard, &recovered);
        log.stats = Stats { recovery: recovered.report, ..Stats::default() };
        log.pipeline.times = WriteTimes::default();
        Ok((log, recovered))
    }

    /// Creates a file for the start's checkpoint. On a full disk a small one will do, so that the node can
    /// start and be emptied.
    async fn create_first_slot(&self, disk: &D) -> std::io::Result<Slot<D::File>> {
        let free_bytes = disk.free_bytes(&self.dir).await.unwrap_or(u64::MAX);
        let mut created = Err(std::io::ErrorKind::StorageFull.into());
        for file_bytes in self.segments.first_file_sizes(self.queued_bytes, free_bytes) {
            created = create_slot(disk, &self.dir, self.segments.next_slot(), file_bytes).await;
            if !created.as_ref().is_err_and(is_out_of_space) {
                break;
            }
        }
        created
    }

    /// Writes the fresh segment with its checkpoint.
    async fn start_segment(&mut self, disk: &D) -> Result<(), OpenError> {
        self.segments.close_active();
        self.build_indexes(usize::MAX);
        self.submit();
        while !self.queue.is_empty() || self.pipeline.len() > 0 {
            if self.pipeline.len() == 0 && self.segments.ready_len() == 0 {
                // Exceed the cap if necessary: the log cannot open without this segment.
                let slot =
                    self.create_first_slot(disk).await.map_err(io_error("making a segment in", &self.dir))?;
                self.segments.set_next(self.segments.next_slot() + 1, self.segments.next_seq());
                self.segments.push_ready(slot);
            }
            match self.drain().await {
                Ok(_) => {}
                Err(error)
                    if error.kind == std::io::ErrorKind::StorageFull
                        && self.pipeline.error().is_none()
                        && !self.pipeline.disk_full.has_refused_writes() => {}
                Err(error) => {
                    let source = std::io::Error::new(error.kind, error.what);
                    return Err(OpenError::Io { what: "writing", path: error.path, source });
                }
            }
        }
        Ok(())
    }
}

/// Logs where the log is damaged.
fn log_losses(losses: &[Loss]) {
    for loss in losses.iter().take(LOSSES_LOGGED_MAX) {
        tracing::error!("{loss}");
    }
    if losses.len() > LOSSES_LOGGED_MAX {
        tracing::error!("the log is damaged in {} more places", losses.len() - LOSSES_LOGGED_MAX);
    }
}

//! The interface to the shard: synchronous calls that never wait, and one batch for each turn.
//!
//! [`Log`] owns the parts from `index` and `writer`. Each file here has its methods for one job:
//!
//! - `open`: runs recovery, and starts a fresh segment.
//! - `append`: adds a group's entries, hard state or snapshot to the open batch, and to the index.
//! - `building`: opens and closes that batch.
//! - `issue`: gives a closed batch its segment, offset and header, and rolls to the next segment.
//! - `read`: reads entries from the cache or the disk.
//! - `checkpoint`, `segment_index`, `relocate`: reclaim space, and keep the next start short.
//! - `scrub`: reads old entries in the background to find damage, and tracks damaged records.
//! - `stats`: reports the counters.

mod append;
mod building;
mod checkpoint;
mod deleted;
mod issue;
mod open;
mod read;
mod relocate;
mod scrub;
mod segment_index;
mod stats;

use std::{
    collections::VecDeque,
    path::PathBuf,
    rc::Rc,
    task::{Context, Waker},
    time::Duration,
};

use raft::{GroupId, Index, Time};
use runtime::Disk;

use crate::{
    BatchSeq, DiskSpace, LogError, Options, PreparedSegment, SegmentJob, Stats,
    disk::buffers::BufferPool,
    format::{Identity, batch_flags},
    index::{
        cache::{Cache, Need},
        extents::RecentExtents,
        groups::Groups,
        scrub::Scrub,
    },
    stats::measures::Reads,
    writer::{
        batch::{BatchBuilder, QueuedBatch, SizeHint},
        checkpoint::CheckpointState,
        damaged::DamagedRecords,
        pipeline::Pipeline,
        segment_index::{IndexBuilder, QueuedIndexes},
        segments::Segments,
    },
};

/// How long the pipeline must be empty before a seal batch is written.
const SEAL_AFTER: Duration = Duration::from_millis(2);

/// One shard's log, for all its groups.
///
/// A turn adds records to the open batch ([`entries_space`](Log::entries_space),
/// [`hard_state`](Log::hard_state), [`snapshot`](Log::snapshot)). [`submit`](Log::submit) ends the turn and
/// starts the write. If the pipeline is full, later turns go on filling the batch. [`poll`](Log::poll)
/// returns the newest durable batch.
///
/// A batch is recovered whole or not at all. A turn is split into several batches if it exceeds 4095 records,
/// a segment, or [`early_bytes`](Options::early_bytes). A crash may then keep only a prefix of the turn, such
/// as a group's entries without the hard state that followed them.
///
/// Cursors: `durable <= issued <= building`. Per group: `compacted <= visible <= last`.
///
/// Dropping a log with writes in flight is like a crash: they may or may not reach the disk. For a clean
/// shutdown, await [`drain`](Log::drain).
pub struct Log<D: Disk> {
    dir: PathBuf,
    options: Options,
    identity: Identity,
    boot_epoch: u64,
    groups: Groups,
    segments: Segments<D::File>,
    cache: Cache,
    pipeline: Pipeline,
    building: Option<BatchBuilder>,
    /// When the newest batch was opened.
    building_since: Time,
    /// Groups whose term, vote or standing changed in the newest batch. The next batch repeats these.
    hard_states_to_repeat: Vec<GroupId>,
    /// Closed batches that wait for the pipeline or for a segment.
    queue: VecDeque<QueuedBatch>,
    /// Since when the oldest queued batch has waited for a segment.
    stalled_since: Option<Time>,
    queued_bytes: u64,
    /// For batches opened while the disk was busy, and while it was idle. The latter are written sooner.
    size_hints: [SizeHint; 2],
    pool: BufferPool,
    /// The number of the next batch to be opened.
    next_seq: BatchSeq,
    /// The newest batch that was handed to the disk.
    issued: BatchSeq,
    sealed: BatchSeq,
    seal_at: Option<Time>,
    checkpoint: CheckpointState,
    index_builder: IndexBuilder,
    queued_indexes: QueuedIndexes,
    /// A relocation job is running.
    relocating: bool,
    /// The last batch with relocated records. Until it is issued, the index points to their old locations.
    relocated_in: BatchSeq,
    /// The earliest time for the next relocation, after a failed read.
    relocation_due: Time,
    scrub: Scrub,
    damaged_records: DamagedRecords,
    now: Time,
    /// What makes `now` the time since 1970, in microseconds.
    wall_offset_us: u64,
    stats: Stats,
    entries_bytes: u64,
    reads: Rc<Reads>,
    recent: RecentExtents,
}

impl<D: Disk> Log<D> {
    /// Tells the cache which entries of `group` it may evict. The state machine is done with entries up to
    /// `applied`, and every peer has those up to `held` ([`Index`]`(u64::MAX)` without peers). Early eviction
    /// lets the next batch reuse memory that is still in the CPU's cache.
    pub fn applied(&mut self, group: GroupId, applied: Index, held: Index) {
        if let Some(log) = self.groups.get_mut(group) {
            log.applied(applied, held);
        }
    }

    /// The number of the open batch, or of the newest batch if none is open.
    pub fn building(&self) -> BatchSeq {
        self.building.as_ref().map_or(BatchSeq(self.next_seq.0 - 1), |builder| builder.seq)
    }

    /// The approximate size of the open batch.
    pub fn building_bytes(&self) -> usize {
        self.building.as_ref().map_or(0, BatchBuilder::bytes)
    }

    /// Ends the turn. The open batch is issued as soon as the pipeline has room.
    pub fn submit(&mut self) {
        if let Some(builder) = &mut self.building {
            builder.submitted = true;
        }
        self.pump(&mut Context::from_waker(Waker::noop()));
        self.building.iter_mut().for_each(BatchBuilder::checksum_ahead);
    }

    /// Polls the writes in flight and issues queued batches. Returns the newest durable batch.
    ///
    /// # Errors
    /// [`LogError`], in every call after a write has failed. The process must end.
    pub fn poll(&mut self) -> Result<BatchSeq, LogError> {
        self.poll_with(&mut Context::from_waker(Waker::noop()))
    }

    fn poll_with(&mut self, context: &mut Context<'_>) -> Result<BatchSeq, LogError> {
        self.pipeline.poll(self.now, context);
        if let Some(error) = self.pipeline.error() {
            return Err(error.clone());
        }
        self.checkpoint_progress();
        let groups = &self.groups;
        let need = |group, index| groups.get(group).map_or(Need::Nothing, |log| log.need(index));
        self.cache.evict(self.pipeline.durable(), need, &mut self.pool);
        self.pump(context);
        Ok(self.pipeline.durable())
    }

    /// Waits until everything submitted is durable. For a clean shutdown, and for callers without a loop.
    ///
    /// # Errors
    /// As [`Log::poll`]. `StorageFull` if a batch needs a segment and none is ready, or if the disk is full.
    pub async fn drain(&mut self) -> Result<BatchSeq, LogError> {
        self.submit();
        std::future::poll_fn(|context| match self.poll_with(context) {
            Err(error) => std::task::Poll::Ready(Err(error)),
            Ok(_) if self.pipeline.disk_full.has_refused_writes() => {
                std::task::Poll::Ready(Err(self.disk_full_error()))
            }
            Ok(_) if self.pipeline.len() > 0 => std::task::Poll::Pending,
            Ok(_) if !self.queue.is_empty() => std::task::Poll::Ready(Err(self.no_segment_error())),
            Ok(durable) => std::task::Poll::Ready(Ok(durable)),
        })
        .await
    }

    /// Shuts down cleanly: makes everything durable, then writes a checkpoint that indexes all segments, so
    /// that the next start reads little else. A log that is short of segments skips the checkpoint.
    ///
    /// # Errors
    /// As [`Log::drain`].
    pub async fn close(&mut self) -> Result<BatchSeq, LogError> {
        let durable = self.drain().await?;
        if self.segments.is_full() || self.segments.ready_len() == 0 {
            runtime::mark!("log.close.short");
            return Ok(durable);
        }
        self.segments.close_active();
        self.checkpoint.request();
        self.index_builder = IndexBuilder::default(); // a running build would miss the newest segment
        self.build_indexes(usize::MAX);
        self.drain().await?;
        runtime::mark!("log.close.listed");
        self.enqueue_empty(batch_flags::SEAL | batch_flags::LAST);
        self.drain().await
    }

    /// The newest durable batch, as of the last [`Log::poll`].
    pub fn durable(&self) -> BatchSeq {
        self.pipeline.durable()
    }

    /// Whether more may be proposed: false while the bytes that are not durable yet exceed their bound.
    pub fn has_room(&self) -> bool {
        // Bytes accepted before the log became full must fit the reserved segments.
        self.unsynced_bytes() < self.options.unsynced_bytes_max.min(self.segments.new_bytes)
    }

    fn unsynced_bytes(&self) -> u64 {
        let building = self.building.as_ref().map_or(0, |builder| builder.bytes() as u64);
        building + self.queued_bytes + self.pipeline.bytes()
    }

    /// Whether entries may be added: false if the log is full. Hard states and snapshots are always accepted.
    pub fn has_room_for_entries(&self) -> bool {
        !self.is_full()
    }

    /// Whether entries of `bytes` that only take data away may be added. They may use the reserve of a full
    /// log.
    pub fn has_room_for_removals(&self, bytes: usize) -> bool {
        let fits = || self.segments.reserve_holds(self.unsynced_bytes() + bytes as u64);
        !self.pipeline.disk_full.has_refused_writes() && (!self.segments.is_full() || fits())
    }

    /// Whether removals of `bytes` leave the disk's last room, which is for starts and for an entry that empties a whole group.
    pub fn leaves_last_room(&self, bytes: usize) -> bool {
        !self.segments.is_full() || self.segments.leaves_last_room(self.unsynced_bytes() + bytes as u64)
    }

    /// Tells the log what [`Disk::free_bytes`] has found.
    pub fn set_free_bytes(&mut self, free_bytes: Option<u64>) {
        self.segments.set_free_bytes(free_bytes);
    }

    /// Tells the log how much space its disk has left.
    pub fn set_disk_space(&mut self, space: DiskSpace) {
        self.segments.set_disk_space(space);
        if self.segments.wants_early_roll() {
            self.checkpoint.request(); // an idle log has no other batch to roll with
        }
    }

    /// The bytes of ready files that the log can give back to the disk. Negative: the bytes that it will take
    /// to have its ready files again.
    pub fn surplus_bytes(&self) -> i64 {
        self.segments.surplus_bytes()
    }

    /// The options that it was opened with.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Whether only the reserve is left, or the disk is [low on space](DiskSpace::Low) or refuses writes.
    pub fn is_full(&self) -> bool {
        self.segments.is_full() || self.pipeline.disk_full.has_refused_writes()
    }

    /// Whether the disk is full: it is low on space, the log is full and failed to grow, or a write was
    /// refused. The log retries by itself.
    pub fn is_disk_full(&self) -> bool {
        self.segments.is_disk_low()
            || self.segments.is_full() && self.segments.has_failed()
            || self.pipeline.disk_full.has_refused_writes()
    }

    /// Sets the time that the statistics use. Call it before a turn's first [`Log::poll`], and again before
    /// [`Log::submit`], since a turn may take longer than a write.
    pub fn note_time(&mut self, now: Time) {
        self.now = now;
    }

    /// Runs the timers. Call it once a turn, after [`Log::submit`]. Writes a seal batch once the pipeline has
    /// been empty for 2 ms, so that a start can tell damage to the last batch from a torn tail.
    pub fn tick(&mut self, now: Time) {
        self.now = now;
        self.recent.tick(now);
        let is_quiet = self.is_idle() && self.building.is_none();
        if !is_quiet || self.sealed == self.issued || self.pipeline.error().is_some() {
            self.seal_at = None;
            return;
        }
        match self.seal_at {
            None => self.seal_at = Some(now + SEAL_AFTER),
            Some(at) if now < at => {}
            Some(_) => {
                self.seal_at = None;
                self.issue_seal(&mut Context::from_waker(Waker::noop()));
            }
        }
    }

    /// Says what the wall clock shows at `now`, in milliseconds since 1970. Batches carry that time for tools.
    pub fn set_wall_time(&mut self, now: Time, unix_ms: u64) {
        self.wall_offset_us = unix_ms.saturating_mul(1000).saturating_sub(now.0);
    }

    /// When the log needs its next turn, or [`Time::NEVER`].
    pub fn deadline(&self) -> Time {
        if self.index_builder.is_running() {
            return self.now; // segment indexes are built a little in each turn
        }
        self.seal_at.or(self.pipeline.disk_full.retry_at()).unwrap_or(Time::NEVER)
    }

    /// The job that creates or deletes a segment file, if one is due. Run it at low priority and hand the result to
    /// [`Log::prepared`].
    pub fn wanted(&mut self) -> Option<SegmentJob<D::File>> {
        self.segments.next_job(&self.dir, self.now, false)
    }

    /// The same while clients wait for the disk: a new file is filled in pieces, as the log uses its room up.
    pub fn wanted_under_load(&mut self) -> Option<SegmentJob<D::File>> {
        self.segments.next_job(&self.dir, self.now, self.stalled_since.is_none())
    }

    /// Takes the result of a [`SegmentJob`]. Batches that waited for a segment are issued.
    pub fn prepared(&mut self, prepared: PreparedSegment<D::File>) {
        self.stats.segments_failed += u64::from(!self.segments.prepared(prepared, self.now));
        self.pump(&mut Context::from_waker(Waker::noop()));
    }

    /// The number of this start: 1 at first, and greater at each later one. It is durable before
    /// [`Log::open`] returns.
    pub fn boot_epoch(&self) -> u64 {
        self.boot_epoch
    }
}

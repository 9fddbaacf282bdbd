//! The log as its shard sees it: synchronous, one batch per turn, never waiting.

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
    BatchSeq, LogError, Options, PreparedSegment, SegmentJob, Stats,
    format::{Identity, batch_flags},
    index::{
        cache::{Cache, Need},
        extents::Recent,
        groups::Groups,
        scrub::{Damages, Scrub},
    },
    measures::Reads,
    writer::{
        batch::{Builder, Shape},
        buffers::Spare,
        checkpoint::CheckpointState,
        issue::Waiting,
        pipeline::Pipeline,
        segment_index::{Indexings, Listing},
        segments::Segments,
    },
};

/// A batch that finds the pipeline full is closed at this size, so that the next write is not a giant.
pub(crate) const BATCH_BYTES_SOFT: usize = 1 << 20;
/// How long the pipe must be empty before the last batch is sealed.
const SEAL_AFTER: Duration = Duration::from_millis(2);

/// One shard's log, for all its groups.
///
/// What a turn adds ([`entries_space`](Log::entries_space), [`hard_state`](Log::hard_state),
/// [`snapshot`](Log::snapshot)) goes into the batch being built; [`submit`](Log::submit) ends the turn and starts the
/// write if the pipeline has a place, else the batch goes on filling over the next turns. [`poll`](Log::poll) tells
/// what is durable. What one turn adds is one batch and recovered whole or not at all, except that a long turn is split, of more than
/// 4095 records, a segment's bytes, or [`early_bytes`](Options::early_bytes): a prefix of it may then be all that survives, such as a
/// group's entries without the hard state of their term, which came behind them.
///
/// Cursors: `durable <= issued <= building`. Per group: `compacted <= visible <= last`.
///
/// Dropping a log with writes in flight leaves unknown whether they reach the disk, like a crash; a clean end awaits
/// [`drain`](Log::drain).
pub struct Log<D: Disk> {
    pub(crate) dir: PathBuf,
    pub(crate) options: Options,
    pub(crate) identity: Identity,
    pub(crate) boot_epoch: u64,
    pub(crate) groups: Groups,
    pub(crate) segments: Segments<D::File>,
    pub(crate) cache: Cache,
    pub(crate) pipeline: Pipeline,
    pub(crate) building: Option<Builder>,
    /// When the newest batch was begun.
    pub(crate) building_since: Time,
    /// Groups whose term, vote or standing changed in the newest batch: the next one repeats them.
    pub(crate) promised: Vec<GroupId>,
    /// Complete batches that wait for a place in the pipeline or for a segment.
    pub(crate) queue: VecDeque<Waiting>,
    /// No segment is ready for the oldest of them, since then.
    pub(crate) stalled_since: Option<Time>,
    pub(crate) queued_bytes: u64,
    /// Of batches begun while the disk was busy, and while it was idle: those are written sooner.
    pub(crate) shapes: [Shape; 2],
    pub(crate) spare: Spare,
    /// The number of the next batch to be built.
    pub(crate) next_seq: BatchSeq,
    /// The newest batch that was handed to the disk.
    pub(crate) issued: BatchSeq,
    pub(crate) sealed: BatchSeq,
    pub(crate) seal_at: Option<Time>,
    pub(crate) checkpoint: CheckpointState,
    pub(crate) listing: Listing,
    pub(crate) indexings: Indexings,
    /// A relocation job is out.
    pub(crate) relocating: bool,
    /// What was relocated last is in batches up to this one: until it is issued, its old places are still in the index.
    pub(crate) relocated_in: BatchSeq,
    /// After a read that failed nothing is relocated before this moment.
    pub(crate) relocation_due: Time,
    pub(crate) scrub: Scrub,
    pub(crate) damages: Damages,
    pub(crate) now: Time,
    pub(crate) stats: Stats,
    pub(crate) entries_bytes: u64,
    pub(crate) reads: Rc<Reads>,
    /// What was read of segments last.
    pub(crate) recent: Recent,
}

impl<D: Disk> Log<D> {
    /// The state machine of `group` has what it needs of entries up to `applied`, and every peer has those up to `held`
    /// ([`Index`]`(u64::MAX)` if there is nobody to send to): the cache may let go what nobody needs. Its memory is written next,
    /// while the processor still has it.
    pub fn applied(&mut self, group: GroupId, applied: Index, held: Index) {
        if let Some(log) = self.groups.get_mut(group) {
            log.applied(applied, held);
        }
    }

    /// The batch that what was just added belongs to; while none is being built, the last one that was.
    pub fn building(&self) -> BatchSeq {
        self.building.as_ref().map_or(BatchSeq(self.next_seq.0 - 1), |builder| builder.seq)
    }

    /// How many bytes the batch being built has, about.
    pub fn building_bytes(&self) -> usize {
        self.building.as_ref().map_or(0, Builder::bytes)
    }

    /// Ends the turn: the batch being built is issued if the pipeline permits, else when it next does.
    pub fn submit(&mut self) {
        if let Some(builder) = &mut self.building {
            builder.submitted = true;
        }
        self.pump(&mut Context::from_waker(Waker::noop()));
        self.building.iter_mut().for_each(Builder::seal_ahead);
    }

    /// Looks at the writes in flight and issues what waited for them. Everything up to the answer is durable.
    ///
    /// # Errors
    /// [`LogError`], from the first failed write on and for ever: end the process.
    pub fn poll(&mut self) -> Result<BatchSeq, LogError> {
        self.poll_with(&mut Context::from_waker(Waker::noop()))
    }

    pub(crate) fn poll_with(&mut self, context: &mut Context<'_>) -> Result<BatchSeq, LogError> {
        self.pipeline.poll(self.now, context);
        if let Some(error) = self.pipeline.error() {
            return Err(error.clone());
        }
        self.checkpoint_progress();
        let groups = &self.groups;
        let need = |group, index| groups.get(group).map_or(Need::Nobody, |log| log.need(index));
        self.cache.evict(self.pipeline.durable(), need, &mut self.spare);
        self.pump(context);
        Ok(self.pipeline.durable())
    }

    /// Waits until everything submitted is durable: for a clean end, and for callers without a loop.
    ///
    /// # Errors
    /// As [`Log::poll`]. `StorageFull` if batches wait for a segment that no one prepares, or for room on the disk.
    pub async fn drain(&mut self) -> Result<BatchSeq, LogError> {
        self.submit();
        std::future::poll_fn(|context| match self.poll_with(context) {
            Err(error) => std::task::Poll::Ready(Err(error)),
            Ok(_) if self.pipeline.room.is_short() => std::task::Poll::Ready(Err(self.no_room())),
            Ok(_) if self.pipeline.len() > 0 => std::task::Poll::Pending,
            Ok(_) if !self.queue.is_empty() => std::task::Poll::Ready(Err(self.no_segment())),
            Ok(durable) => std::task::Poll::Ready(Ok(durable)),
        })
        .await
    }

    /// A clean end: everything is durable, and the next start finds a checkpoint and indexes of all segments, and need not look at
    /// anything else. A log that is short of segments does without, and its next start reads more.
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
        self.checkpoint.wanted();
        self.listing = Listing::default(); // one that was begun does without the newest segment
        self.list_on(usize::MAX);
        self.drain().await?;
        runtime::mark!("log.close.listed");
        self.enqueue_empty(batch_flags::SEAL | batch_flags::LAST);
        self.drain().await
    }

    /// Everything up to here is durable, as of the last [`Log::poll`].
    pub fn durable(&self) -> BatchSeq {
        self.pipeline.durable()
    }

    /// Whether more may be proposed: false while building and in-flight batches exceed their bound.
    pub fn has_room(&self) -> bool {
        // What is already under way when the log is full must fit the segments kept back.
        self.unsynced_bytes() < self.options.unsynced_bytes_max.min(self.options.segment_bytes)
    }

    pub(crate) fn unsynced_bytes(&self) -> u64 {
        let building = self.building.as_ref().map_or(0, |builder| builder.bytes() as u64);
        building + self.queued_bytes + self.pipeline.bytes()
    }

    /// Whether entries may be added: false when the log is full. Hard states and snapshots may always be added.
    pub fn has_room_for_entries(&self) -> bool {
        !self.is_full()
    }

    /// The log is at its cap, or its disk is full: all but the segments reserved for hard states and snapshots are in use.
    pub fn is_full(&self) -> bool {
        self.segments.is_full() || self.pipeline.room.is_short()
    }

    /// The log is full and could not grow when it last tried, or could not write: the disk has no room. It tries again by itself.
    pub fn is_stuck(&self) -> bool {
        self.segments.is_full() && self.segments.has_failed() || self.pipeline.room.is_short()
    }

    /// The moment is `now`, for what is measured; nothing follows from it. Called before a turn's first [`Log::poll`], and before
    /// [`Log::submit`], since a turn may be longer than a write.
    pub fn note_time(&mut self, now: Time) {
        self.now = now;
    }

    /// The moment is `now`: called once per turn, after [`Log::submit`]. Seals the last batch once the pipe has been
    /// empty for 2 ms, so that damage to it can later be told from a torn tail.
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

    /// The next turn is due at this moment, whatever else there is to do; [`Time::NEVER`] if it is not.
    pub fn deadline(&self) -> Time {
        if self.listing.is_under_way() {
            return self.now; // what is listed a little in each turn
        }
        self.seal_at.or(self.pipeline.room.retry_at()).unwrap_or(Time::NEVER)
    }

    /// Background work that is due: run it at low priority and hand the result to [`Log::prepared`].
    pub fn wanted(&mut self) -> Option<SegmentJob> {
        self.segments.wanted(&self.dir, self.now)
    }

    /// Takes the result of a [`SegmentJob`]. Batches that waited for a segment are issued.
    pub fn prepared(&mut self, prepared: PreparedSegment<D::File>) {
        self.segments.prepared(prepared, self.now);
        self.stats.segments_failed += u64::from(self.segments.has_failed());
        self.pump(&mut Context::from_waker(Waker::noop()));
    }

    /// This start's number: 1 at the first, durable before [`Log::open`] returned, greater at every later one.
    pub fn boot_epoch(&self) -> u64 {
        self.boot_epoch
    }
}

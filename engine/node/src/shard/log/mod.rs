//! The shard's log: one `raftlog::Log` for all groups, and what drives it.
//!
//! Inputs: records, through the calls of the log itself; the results of its jobs.
//! Outputs: the newest durable batch, entries read back from disk, damage.

mod batches;
mod gathering;
mod loads;
#[cfg(test)]
mod tests;
mod watch;

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use raft::{GroupId, Index, Time};
use raftlog::{BatchSeq, Log, PreparedSegment, ReadError, Relocation, Scrubbed};
use runtime::Disk;

use super::background::Spawner;
use super::pacer::Chore;
use super::turn::Turn;
use crate::base::fatal::Fatal;
use batches::BatchClock;
use gathering::Gathering;
pub(super) use gathering::UnderWay;
use loads::Loads;
pub(super) use loads::{Load, Loaded, Purpose};
pub(crate) use watch::Watch;

/// A scrub job reads this much.
const SCRUB_JOB_BYTES: u64 = 1 << 20;

/// The log of a shard. It dereferences to the `raftlog::Log`, for appending and reading.
pub(crate) struct ShardLog<D: Disk> {
    log: Log<D>,
    disk: D,
    jobs: Spawner<LogJob<D>>,
    durable: BatchSeq,
    batches: BatchClock,
    gathering: Gathering,
    loads: Loads,
    pub(super) watch: Watch,
    /// The store's last measurement found half of the disk's reserve, or more.
    pub(super) has_half_reserve: bool,
}

/// The result of a job of the log.
pub(super) enum LogJob<D: Disk> {
    /// A new segment is ready, or could not be made.
    Segment(PreparedSegment<D::File>),
    /// Live entries of an old segment were read, to be written again.
    Relocated(Relocation),
    Scrubbed(Scrubbed),
    /// The log's folder lacked these files.
    Looked(Vec<std::path::PathBuf>),
}

/// An entry whose bytes on disk are not those that were written.
pub(super) struct Damage {
    pub(super) group: GroupId,
    pub(super) index: Index,
    pub(super) error: ReadError,
}

impl<D: Disk> ShardLog<D> {
    pub(super) fn new(
        now: Time,
        (mut log, watch): (Log<D>, Watch),
        disk: D,
        jobs: Spawner<LogJob<D>>,
    ) -> ShardLog<D> {
        log.note_time(now);
        let durable = log.building();
        let (batches, gathering, loads) = (BatchClock::new(durable), Gathering::default(), Loads::default());
        ShardLog { log, disk, jobs, durable, batches, gathering, loads, watch, has_half_reserve: true }
    }

    /// The newest batch that is on the disk.
    pub(super) fn durable(&self) -> BatchSeq {
        self.durable
    }

    /// Takes in finished writes. True: more is durable.
    pub(super) fn poll_durable(&mut self, now: Time, shard: u16) -> Result<bool, Fatal> {
        let durable = self.log.poll().map_err(|error| Fatal::Log { shard, reason: error.to_string() })?;
        self.batches.durable(now, durable);
        Ok(std::mem::replace(&mut self.durable, durable) != durable)
    }

    /// Whether the batch and the segments have room for more entries.
    pub(super) fn takes_entries(&self) -> bool {
        self.log.has_room() && self.log.has_room_for_entries()
    }

    /// Whether the disk answers: no batch has been under way for half an election timeout.
    pub(super) fn is_healthy(&self, now: Time, election_timeout: Duration) -> bool {
        self.batches.is_healthy(now, election_timeout / 2)
    }

    /// See [`BatchClock::write_time`].
    pub(super) fn write_time(&mut self, now: Time) -> Option<Duration> {
        self.batches.write_time(now, self.log.written_bytes())
    }

    /// Keeps a batch open for which nothing waits. False: it has waited for long enough.
    pub(super) fn defers_batch(&mut self, now: Time) -> bool {
        self.gathering.defers(now, self.log.building_bytes())
    }

    /// Writes the turn's batch. A small one may wait for more entries, by what is `under_way`.
    pub(super) fn end_turn(&mut self, now: Time, under_way: Option<UnderWay>) {
        if !self.gathering.waits(now, self.log.building_bytes(), under_way) {
            self.log.submit();
            self.batches.submitted(now, self.log.building());
        }
    }

    /// Starts the jobs that are due: new segments, the relocation of an old one's live entries, the scrub.
    pub(super) fn spawn_jobs(&mut self, turn: &Turn) {
        let job = if turn.pacer.load().is_some() { self.log.wanted_under_load() } else { self.log.wanted() };
        if let Some(job) = job {
            let disk = self.disk.clone();
            self.jobs.spawn(async move { LogJob::Segment(job.run(&disk).await) });
        }
        if let Some(job) = self.log.relocation() {
            self.jobs.spawn(async move { LogJob::Relocated(job.run().await) });
        }
        if turn.now >= turn.pacer.ready_at(Chore::ScrubLog)
            && let Some(job) = self.log.scrub(turn.now)
        {
            self.jobs.spawn(async move { LogJob::Scrubbed(job.run().await) });
        }
    }

    /// Starts a look at the log's files, if one is due.
    pub(super) fn look_at_files(&mut self, now: Time) {
        if let Some(look) = self.watch.look(now, &self.log, &self.disk) {
            self.jobs.spawn(async move { LogJob::Looked(look.await) });
        }
    }

    /// Writes the segments again that were deleted, from their open files. It is the log's last step.
    pub(super) async fn put_back_deleted(&self) {
        match self.log.put_back_deleted(&self.disk).await {
            Ok(0) => {}
            Ok(files) => tracing::warn!(
                files,
                "has put the deleted files of its log back: the next start finds all data"
            ),
            Err(error) => {
                tracing::error!(dir = %self.log.dir().display(), %error, "cannot put deleted files of its log back")
            }
        }
    }

    /// Takes the result of a job, and returns the damage that it met.
    pub(super) fn finish_job(&mut self, turn: &mut Turn, job: LogJob<D>) -> Option<Damage> {
        let (group, error) = match job {
            LogJob::Segment(prepared) => {
                self.log.prepared(prepared);
                return None;
            }
            LogJob::Looked(missing) => {
                let deleted = self.watch.finish(turn.now, &self.log, &missing)?;
                let reason = format!(
                    "{} was deleted while this node ran. It holds data, not messages",
                    deleted.display()
                );
                turn.fatal = Some(Fatal::Log { shard: turn.shard, reason });
                return None;
            }
            LogJob::Relocated(relocation) => self.log.relocated(relocation)?,
            LogJob::Scrubbed(scrubbed) => {
                turn.pacer.scrubbed(turn.now, Chore::ScrubLog, SCRUB_JOB_BYTES);
                self.log.scrubbed(scrubbed)?
            }
        };
        let ReadError::Damaged { index, .. } = error else { return None };
        Some(Damage { group, index, error })
    }

    /// Queues a read of entries to apply. [`ShardLog::start_loads`] starts it.
    pub(super) fn load_to_apply(&mut self, replica: usize, group: GroupId, first: Index, last: Index) {
        let place = self.log.place(group, first).unwrap_or(0);
        self.loads.queue(Load { replica, purpose: Purpose::Apply { place }, group, first, last });
    }

    /// Starts a read, unless its replica has one for the same purpose.
    pub(super) fn load(&mut self, load: Load) {
        self.loads.start_once(&self.log, load);
    }

    pub(super) fn is_loading_for(&self, replica: usize) -> bool {
        self.loads.has(replica)
    }

    pub(super) fn has_queued_loads(&self) -> bool {
        self.loads.has_queued()
    }

    /// Starts the queued reads that stand first in the log. If `some_are_urgent`, only urgent ones start.
    pub(super) fn start_loads(&mut self, some_are_urgent: bool, is_urgent: impl Fn(usize) -> bool) {
        self.loads.start_queued(&self.log, some_are_urgent, is_urgent);
    }

    /// The reads that have ended.
    pub(super) fn take_loaded(&mut self) -> Vec<Loaded> {
        self.loads.take_finished()
    }

    pub(super) fn deadline(&self) -> Time {
        self.log.deadline().min(self.gathering.deadline())
    }

    /// Lists the log's contents on the disk, for a quick next start.
    pub(super) async fn close(&mut self, shard: u16) -> Result<(), Fatal> {
        match self.log.close().await {
            // On a full disk the next start only reads more.
            Err(error) if error.kind != std::io::ErrorKind::StorageFull => {
                Err(Fatal::Log { shard, reason: error.to_string() })
            }
            _ => {
                // Two writes of one block must not be in flight together.
                if !self.watch.is_looking() {
                    self.watch.write_end(&self.disk, self.log.durable()).await;
                }
                self.put_back_deleted().await;
                Ok(())
            }
        }
    }
}

impl<D: Disk> Deref for ShardLog<D> {
    type Target = Log<D>;

    fn deref(&self) -> &Log<D> {
        &self.log
    }
}

impl<D: Disk> DerefMut for ShardLog<D> {
    fn deref_mut(&mut self) -> &mut Log<D> {
        &mut self.log
    }
}

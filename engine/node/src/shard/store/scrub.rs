//! The regular scrub of sorted files. It reads the disk, so it also finds rot below blocks that are in memory.

use std::io::ErrorKind;

use raft::Time;
use runtime::Disk;
use snapshot::{FileStream, Guard, SnapshotError, SnapshotName, Use};

use super::files::Files;
use crate::shard::background::Spawner;
use crate::shard::pacer::Chore;
use crate::shard::turn::Turn;

/// The passes of one shard. A job verifies one chunk, and holds no file beyond that.
pub(super) struct Scrub {
    jobs: Spawner<Scrubbed>,
    next_pass: Time,
    /// The files that this pass has left. It is at this chunk of the last one.
    files: Vec<SnapshotName>,
    chunk: u64,
    /// The file that the running job reads.
    reading: Option<Guard>,
}

/// The size of a sound chunk, or `None` at the end of a file.
pub(in crate::shard) type Scrubbed = Result<Option<u64>, SnapshotError>;

impl Scrub {
    pub(super) fn new(turn: &Turn, jobs: Spawner<Scrubbed>) -> Scrub {
        Scrub {
            jobs,
            next_pass: turn.now + turn.settings.options.scrub_every,
            files: Vec::new(),
            chunk: 0,
            reading: None,
        }
    }

    /// Starts the next job, if one is due.
    pub(super) fn advance<D: Disk>(&mut self, turn: &Turn, files: &Files<D>) {
        if self.reading.is_some() || turn.is_stopping || turn.now < turn.pacer.ready_at(Chore::ScrubBlocks) {
            return;
        }
        if self.files.is_empty() && turn.now >= self.next_pass && !runtime::mutant!("scrub.files_only_once") {
            self.next_pass = turn.now + turn.settings.options.scrub_every;
            self.files.extend(files.folder().status().iter().filter(|file| file.live).map(|file| file.name));
        }
        if let Some(name) = self.files.last() {
            self.reading = files.folder().hold(*name, Use::Serving).ok();
            if self.reading.is_none() {
                self.files.pop(); // a checkpoint has replaced it
                self.chunk = 0;
                return;
            }
            let (disk, path, chunk) = (files.disk.clone(), files.folder().path(*name), self.chunk);
            self.jobs.spawn(async move { FileStream::open(&disk, &path).await?.verify_chunk(chunk).await });
        }
    }

    /// Takes the result of a job.
    pub(super) fn finish<D: Disk>(&mut self, turn: &mut Turn, files: &Files<D>, scrubbed: Scrubbed) {
        self.reading = None;
        let is_live = self.files.last().is_some_and(|name| {
            let manifest = files.folder().manifest(name.group);
            manifest.is_some_and(|manifest| manifest.files().any(|run| run.name == *name))
        });
        if !is_live {
            files.delete_unused();
        } else if let Ok(Some(bytes)) = scrubbed {
            self.chunk += 1;
            turn.metrics().files_scrubbed_bytes_total.add(bytes);
            return turn.pacer.scrubbed(turn.now, Chore::ScrubBlocks, bytes);
        }
        self.chunk = 0;
        self.files.pop();
        let (true, Err(error)) = (is_live, scrubbed) else { return };
        let is_deleted =
            matches!(&error, SnapshotError::Io { source, .. } if source.kind() == ErrorKind::NotFound);
        if !(error.is_corrupt() || error.is_unreadable() || is_deleted) {
            return tracing::warn!(%error, "the scrub cannot read a sorted file");
        }
        files.report_damage(turn, error);
    }
}

//! A node's `dump.rdb`: its replacement by SAVE and BGSAVE, and what clients are told of it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use node::backup::{create_dir, create_file, disk_failed, sync};
use node::data_dir::dump::{FILE_NAME, remove_work_dir, work_dir};
use node::directory::Directory;
use raft::{GroupId, Index};
use redis::SaveStatus;

use super::rdb::{Error, RdbJob, SavedEntries};

/// The file is synced after this many bytes, so that the log's syncs never wait behind all of it.
const SYNC_BYTES: usize = 8 << 20;

/// The file of one node, which all of its shards share.
pub(crate) struct Dump {
    /// The data directory, as an absolute path.
    dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    status: SaveStatus,
    /// Empty until a save of this start has succeeded.
    saved: SavedEntries,
}

fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

impl Dump {
    /// Looks for the file of an earlier start.
    pub(crate) fn find_in(data: &Path) -> Dump {
        let written = data.join(FILE_NAME).metadata().and_then(|file| file.modified());
        let status =
            SaveStatus { saved_at: written.map_or(Duration::ZERO, since_1970), ..SaveStatus::default() };
        Dump {
            dir: std::path::absolute(data).unwrap_or_else(|_| data.to_owned()),
            state: Mutex::new(State { status, ..State::default() }),
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The status, given the last entry that each group has applied.
    pub(crate) fn status(&self, applied: impl Iterator<Item = (GroupId, Index)>) -> SaveStatus {
        let state = self.state();
        let unsaved = |(group, last): (GroupId, Index)| {
            last.0.saturating_sub(state.saved.get(&group).map_or(0, |saved| saved.0))
        };
        SaveStatus { unsaved_entries: applied.map(unsaved).sum(), ..state.status }
    }

    /// Marks a save as under way. Returns false if another one is.
    pub(crate) fn begin(&self) -> bool {
        let running_since = &mut self.state().status.running_since;
        let is_free = running_since.is_none();
        running_since.get_or_insert_with(|| since_1970(SystemTime::now()));
        is_free
    }

    /// Records the end of that save, with the content of its file if it has succeeded.
    pub(crate) fn end(&self, saved: Option<SavedEntries>) {
        let (state, now) = (&mut *self.state(), since_1970(SystemTime::now()));
        state.status.last_took = state.status.running_since.take().map(|since| now.saturating_sub(since));
        state.status.has_failed = saved.is_none();
        if let Some(saved) = saved {
            (state.saved, state.status.saved_at) = (saved, now);
            state.status.saves_total += 1;
        }
    }

    /// Replaces the file atomically and durably. A failure leaves the old one. `has_stopped` ends the work
    /// of a node that has given up its directory in a process that goes on.
    pub(crate) fn replace(
        &self,
        directory: &Directory,
        timeout: Duration,
        has_stopped: &dyn Fn() -> bool,
    ) -> Result<SavedEntries, Error> {
        let work = work_dir(&self.dir);
        let (scratch, unfinished) = (work.join("backup"), work.join(FILE_NAME));
        let write = || -> Result<SavedEntries, Error> {
            remove_work_dir(&self.dir).and_then(|()| create_dir(&scratch)).map_err(disk_failed(&work))?;
            let file = create_file(&unfinished).map_err(disk_failed(&unfinished))?;
            let now_ms = since_1970(SystemTime::now()).as_millis().try_into().unwrap_or(0);
            let job = RdbJob { directory, data: &self.dir, scratch: &scratch, timeout, now_ms };
            let saved = job.write(SyncedFile { file: &file, unsynced_bytes: 0, has_stopped })?;
            file.sync_all()
                .and_then(|()| fs::rename(&unfinished, self.dir.join(FILE_NAME)))
                .map_err(disk_failed(&unfinished))?;
            sync(&self.dir)?;
            Ok(saved)
        };
        let outcome = write();
        if let Err(error) = remove_work_dir(&self.dir) {
            tracing::warn!(path = %work.display(), %error, "the temporary files of a save cannot be removed");
        }
        outcome
    }
}

/// A writer that syncs its file as it grows.
struct SyncedFile<'s> {
    file: &'s File,
    unsynced_bytes: usize,
    has_stopped: &'s dyn Fn() -> bool,
}

impl Write for SyncedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if (self.has_stopped)() {
            return Err(io::Error::other("the node has stopped"));
        }
        if self.unsynced_bytes >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        self.file.write(bytes).inspect(|written| self.unsynced_bytes += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

//! The background jobs that create and delete segment files.
//!
//! The log's syncs wait behind the zeros of a new file. So under load a file is filled in pieces, a job for each, and only as
//! fast as the log uses its room up.

use std::{
    io,
    path::{Path, PathBuf},
};

use runtime::{Disk, File};

use super::{Slot, reserve::FileSize, slot_name};
use crate::format::BLOCK_U64;

/// The fewest zeros that a job writes, unless they end the file.
const PIECE_BYTES: u64 = 128 << 10;

/// Background work that creates or deletes one segment file. Run it at low priority and hand the result to
/// [`Log::prepared`](crate::Log::prepared).
#[must_use = "run it and hand the result to Log::prepared, or no segment will be prepared any more"]
pub struct SegmentJob<F>(pub(super) Work<F>);

pub(super) enum Work<F> {
    Fill { slot: NewSlot<F>, until: u64 },
    Delete(PathBuf),
}

/// The result of a [`SegmentJob`].
#[must_use = "hand it to Log::prepared"]
pub struct PreparedSegment<F> {
    pub(super) done: Done<F>,
    /// The disk's free space after a file was made or deleted.
    pub(super) free_bytes: Option<u64>,
}

pub(super) enum Done<F> {
    Unfinished(NewSlot<F>),
    Created { number: u64, result: io::Result<Slot<F>> },
    Deleted,
}

impl<F: File> SegmentJob<F> {
    /// Does the work. A failure, such as a full disk, is part of the result, and the log retries later.
    pub async fn run<D: Disk<File = F>>(self, disk: &D) -> PreparedSegment<F> {
        let dir = match &self.0 {
            Work::Fill { slot, .. } => slot.dir.clone(),
            Work::Delete(path) => path.with_file_name(""),
        };
        let done = match self.0 {
            Work::Fill { mut slot, until } => match slot.fill(disk, until).await {
                Ok(()) if until < slot.file_bytes => Done::Unfinished(slot),
                Ok(()) => Done::Created { number: slot.number, result: slot.finish(disk).await },
                Err(error) => Done::Created { number: slot.number, result: Err(error) },
            },
            // The directory needs no sync: after a crash the file is a free slot again.
            Work::Delete(path) => {
                if let Err(error) = disk.remove(&path).await {
                    tracing::warn!(%error, path = %path.display(), "a free log segment stays until the next start");
                }
                Done::Deleted
            }
        };
        let free_bytes = if matches!(done, Done::Unfinished(_)) { None } else { disk.free_bytes(&dir).await };
        PreparedSegment { done, free_bytes }
    }
}

/// A file that is being filled with zeros under a temporary name.
pub(super) struct NewSlot<F> {
    dir: PathBuf,
    number: u64,
    file: Option<F>,
    filled_bytes: u64,
    file_bytes: u64,
    /// The room that the log had when it began this file.
    first_room: u64,
    /// Settles `file_bytes` before the first write.
    size: Option<FileSize>,
}

impl<F: File> NewSlot<F> {
    pub(super) fn new(dir: &Path, number: u64, file_bytes: u64, room: u64) -> NewSlot<F> {
        runtime::assert_in_tests!(file_bytes.is_multiple_of(BLOCK_U64), "checked by Options");
        NewSlot {
            dir: dir.to_owned(),
            number,
            file: None,
            filled_bytes: 0,
            file_bytes,
            first_room: room,
            size: None,
        }
    }

    /// Lets the disk's free space decide the size.
    pub(super) fn sized_by(self, size: FileSize) -> NewSlot<F> {
        NewSlot { size: Some(size), ..self }
    }

    /// How far the file must be filled while the log has `room`, to be complete at half of the first room. `None`: it is so far.
    pub(super) fn due(&self, room: u64) -> Option<u64> {
        let used = 2 * self.first_room.saturating_sub(room);
        let share = used.saturating_mul(self.file_bytes).checked_div(self.first_room);
        let until =
            share.map_or(self.file_bytes, |bytes| bytes.next_multiple_of(PIECE_BYTES).min(self.file_bytes));
        (until > self.filled_bytes).then_some(until)
    }

    fn temporary(&self) -> PathBuf {
        self.dir.join(format!("slot-{:06}.tmp", self.number))
    }

    /// Writes zeros up to `until`, and syncs a complete file. A failure removes the file.
    async fn fill<D: Disk<File = F>>(&mut self, disk: &D, until: u64) -> io::Result<()> {
        if let Some(size) = self.size.take() {
            let free_bytes = disk.free_bytes(&self.dir).await.unwrap_or(u64::MAX);
            self.file_bytes = size.to_try(free_bytes).ok_or(io::ErrorKind::StorageFull)?;
        }
        let until = until.min(self.file_bytes);
        let from = std::mem::replace(&mut self.filled_bytes, until);
        let Some(file) = &self.file else {
            self.file = Some(disk.create(&self.temporary(), until).await?);
            return Ok(());
        };
        let written = match file.write_zeros(from..until).await {
            Ok(()) if until == self.file_bytes => file.sync().await,
            written => written,
        };
        if written.is_err() {
            self.file = None;
            let _or_at_the_next_start = disk.remove(&self.temporary()).await;
        }
        written
    }

    /// Gives a complete file its name, and syncs the directory.
    async fn finish<D: Disk<File = F>>(mut self, disk: &D) -> io::Result<Slot<F>> {
        let path = self.dir.join(slot_name(self.number));
        self.file = None;
        disk.rename(&self.temporary(), &path).await?;
        disk.sync_dir(&self.dir).await?;
        let file = disk.open(&path).await?;
        Ok(Slot { number: self.number, path, file, file_bytes: self.file_bytes })
    }
}

/// Creates a file in one go.
pub(crate) async fn create_slot<D: Disk>(
    disk: &D,
    dir: &Path,
    number: u64,
    file_bytes: u64,
) -> io::Result<Slot<D::File>> {
    let mut slot = NewSlot::new(dir, number, file_bytes, 0);
    slot.fill(disk, file_bytes).await?;
    slot.finish(disk).await
}

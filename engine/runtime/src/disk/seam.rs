//! The seam to the disk: what the log and the snapshots need of files, and nothing more.
//!
//! [`RealDisk`](crate::RealDisk) stands behind it in production and a simulated disk in the tests, so that the same
//! code of log and snapshots runs in both. All futures stay on their thread.

use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
};

use crate::{Buffer, BufferMut};

/// The most zeros in one write.
const ZEROS_BYTES: usize = 1 << 20;

/// The errors of Linux for bytes that a device or a file system cannot read: EIO; ENODATA of a medium error;
/// EILSEQ, EBADMSG and EUCLEAN of a checksum or a structure that is wrong; EREMOTEIO of a device behind another
/// one.
const UNREADABLE: [i32; 6] = [5, 61, 84, 74, 117, 121];

/// Whether a read failed because the bytes at that offset are lost. Other failures (no memory, no descriptors, a
/// device that went away) say nothing about the bytes.
pub fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| UNREADABLE.contains(&code))
}

/// A file system. Clones are the same one.
#[expect(async_fn_in_trait, reason = "shards are single threads: no future of this trait is ever sent")]
pub trait Disk: Clone + 'static {
    /// Its open files.
    type File: File;

    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    ///
    /// What the file system says; `NotFound` when there is no such file.
    async fn open(&self, path: &Path) -> io::Result<Self::File>;

    /// Makes a new file of `file_bytes` zeros (a multiple of 4096) that are written and synced, so that overwriting
    /// them later touches no metadata. Its directory entry is durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    ///
    /// `AlreadyExists` when the path is taken; otherwise what the file system says, and no usable file is left.
    async fn create(&self, path: &Path, file_bytes: u64) -> io::Result<Self::File>;

    /// Makes a directory, durably. Fine if it exists.
    ///
    /// # Errors
    ///
    /// What the file system says; the parent must exist.
    async fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// The names in a directory, sorted. Names that are not UTF-8 are left out.
    ///
    /// # Errors
    ///
    /// What the file system says.
    async fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Renames, replacing what `to` names. Durable after [`Disk::sync_dir`] of the directories concerned.
    ///
    /// # Errors
    ///
    /// What the file system says; nothing has changed then.
    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. Durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    ///
    /// What the file system says.
    async fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes the entries of a directory durable.
    ///
    /// # Errors
    ///
    /// What the file system says. As with [`File::sync`], never retry and believe the second answer.
    async fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// The bytes that files in `dir` may still take. `None`: the file system does not say.
    async fn free_bytes(&self, dir: &Path) -> Option<u64> {
        let _ = dir;
        None
    }
}

/// An open file. Clones are the same one; it closes with the last.
///
/// A failed write or sync says nothing about what is on the disk, and repeating a failed sync proves nothing: a
/// caller that needs the bytes durable must give up the file.
#[expect(async_fn_in_trait, reason = "shards are single threads: no future of this trait is ever sent")]
pub trait File: Clone + 'static {
    /// Its size in bytes, as far as this handle's own operations know it.
    fn file_bytes(&self) -> u64;

    /// Reads up to `len` bytes from `offset`, which need no alignment. Fewer bytes come only at the end of the file.
    /// The future may be dropped; its memory lives on until the disk is done with it.
    ///
    /// # Errors
    ///
    /// What the device says.
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Buffer>;

    /// As [`File::read_at`], into `memory`, whatever it holds, if that is large enough: new memory would be zeroed first.
    ///
    /// # Errors
    ///
    /// What the device says.
    async fn read_into(&self, offset: u64, len: usize, memory: BufferMut) -> io::Result<Buffer> {
        drop(memory);
        self.read_at(offset, len).await
    }

    /// Writes all of `data`. `offset`, the length and the start of `data` in its memory are multiples of 4096. Durable
    /// only after a [`File::sync`] that began when this was done.
    ///
    /// # Errors
    ///
    /// What the device says; any part may have been written.
    async fn write_at(&self, offset: u64, data: Buffer) -> io::Result<()>;

    /// Writes all of `data` like [`File::write_at`] and makes it durable: `Ok` means written and synced. The write
    /// begins when the future is first polled, several may be in flight and end in any order. A shard's main future may
    /// poll it with [`Waker::noop`](std::task::Waker::noop): [`Ring::wait`](crate::Ring::wait) returns when it is done.
    /// Must not be dropped before it is done: whether the bytes reach the disk would be unknown.
    ///
    /// # Errors
    ///
    /// What the device says; any part may have been written.
    async fn write_durable(&self, offset: u64, data: Buffer) -> io::Result<()>;

    /// Makes all completed writes durable (fdatasync).
    ///
    /// # Errors
    ///
    /// What the device says: completed writes may be lost. Never retry and believe the second answer.
    async fn sync(&self) -> io::Result<()>;

    /// Writes zeros into a range of whole blocks. Durable after [`File::sync`].
    ///
    /// # Errors
    ///
    /// As [`File::write_at`].
    async fn write_zeros(&self, range: Range<u64>) -> io::Result<()> {
        let bytes_at = |offset| usize::try_from(range.end - offset).unwrap_or(usize::MAX).min(ZEROS_BYTES);
        let zeros = BufferMut::side_by_side(bytes_at(range.start)).freeze();
        for offset in range.clone().step_by(ZEROS_BYTES) {
            self.write_at(offset, zeros.slice(0..bytes_at(offset))).await?;
        }
        Ok(())
    }

    /// Makes the file `file_bytes` long: cuts it, or adds zeros. Durable after [`File::sync`].
    ///
    /// # Errors
    ///
    /// What the file system says.
    async fn set_len(&self, file_bytes: u64) -> io::Result<()>;

    /// The path to map it under: where it was opened or created.
    fn map_path(&self) -> PathBuf;
}

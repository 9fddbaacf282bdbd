//! What the kernel does below a mapping, for disks that it does not know. The mapping itself is real.

use std::io::{self, Write as _};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use runtime::{Buffer, Disk, File, is_unreadable};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::Errno;

use crate::begun::Begun;
use crate::error::SnapshotError;
use crate::format::file::{CHUNK_BYTES, PAGE_BYTES};

/// Simulated files are small, so only the smallest are not mapped.
const COPIED_BYTES_MAX: u64 = 2 * PAGE_BYTES as u64;

/// Calls `open` with the path of a copy in memory. Unreadable pages are zeros there; [`read`] fails at them.
pub(super) async fn with_copy<T>(
    disk: &impl Disk,
    path: &Path,
    open: impl FnOnce(PathBuf, u64) -> io::Result<T>,
) -> io::Result<T> {
    let file = disk.open(path).await?;
    let (mut bytes, mut step) = (Vec::new(), CHUNK_BYTES);
    while (bytes.len() as u64) < file.file_bytes() {
        match read_twice(&file, bytes.len()..bytes.len() + step).await {
            Ok(some) if some.is_empty() => break,
            Ok(some) => bytes.extend_from_slice(&some),
            Err(error) if !is_unreadable(&error) => return Err(error),
            Err(_) if step == PAGE_BYTES => bytes.resize(bytes.len() + PAGE_BYTES, 0),
            Err(_) => step = PAGE_BYTES,
        }
    }
    let mut copy = std::fs::File::from(memfd_create("snapshot", MemfdFlags::CLOEXEC)?);
    copy.write_all(&bytes)?;
    open(format!("/proc/self/fd/{}", copy.as_raw_fd()).into(), COPIED_BYTES_MAX)
}

/// Reads ranges of files from the disk, all at once. Bytes that differ from those of the copy are an I/O error, as on
/// a file system with checksums.
pub(super) async fn read(
    disk: &impl Disk,
    files: impl Iterator<Item = (&Path, &[u8], &[Range<usize>])>,
) -> Result<(), SnapshotError> {
    let mut reads = Vec::new();
    for (path, copy, ranges) in files {
        let file = disk.open(path).await.map_err(|error| SnapshotError::io(path, "open", error))?;
        for range in ranges.iter().filter(|range| !range.is_empty()) {
            let file = file.clone();
            let read = async move {
                match read_twice(&file, range.clone()).await {
                    Ok(bytes) if *bytes == copy[range.clone()] => Ok(()),
                    Ok(_) => Err(SnapshotError::io(path, "read", Errno::IO.into())),
                    Err(error) => Err(SnapshotError::io(path, "read", error)),
                }
            };
            reads.push(Begun::new(read).await);
        }
    }
    for read in reads {
        read.end().await?;
    }
    Ok(())
}

/// The kernel reads a page again when its read ahead has failed.
async fn read_twice(file: &impl File, range: Range<usize>) -> io::Result<Buffer> {
    match file.read_at(range.start as u64, range.len()).await {
        Err(error) if is_unreadable(&error) => file.read_at(range.start as u64, range.len()).await,
        read => read,
    }
}

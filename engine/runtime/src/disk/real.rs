//! The real file system behind the [`Disk`] seam.
//!
//! All reads, writes and syncs of data run on the shard's ring, with O_DIRECT. Opening, renaming and the like are rare
//! and go to a pool of blocking threads. glommio's own file types are not used, so their faults (reads past the end
//! that return garbage, ignored short writes, polled I/O taken for granted) cannot bite.

use std::{
    cell::Cell,
    fmt,
    io::{self, ErrorKind},
    os::fd::{AsFd, OwnedFd},
    path::{Path, PathBuf},
    rc::Rc,
};

use rustix::{
    fs::{FallocateFlags, IFlags, Mode, OFlags},
    io::Errno,
};

use crate::{
    BLOCK_BYTES, Buffer, BufferMut, Disk, File, Ring,
    ring::blocking,
    sys::{Lent, Operation, WriteKind},
};

/// A durable write of at least this size is submitted at once, not at the end of the turn. The extra system call is
/// small beside the write.
const EAGER_BYTES: usize = 64 << 10;

/// The most retries in a row of an operation that was interrupted, or that the system could not begin.
const REPEATED_MAX: u32 = 1000;

/// Whether an operation is to be repeated as it was: it has done nothing, and says nothing about the disk.
fn is_passing(error: Errno, repeated: &mut u32) -> bool {
    *repeated += 1;
    matches!(error, Errno::INTR | Errno::AGAIN) && *repeated <= REPEATED_MAX
}

/// The outcome of a write of `bytes` and of the sync that is linked to it: the bytes written.
fn linked_outcome(bytes: usize, write: Result<u32, Errno>, sync: Result<u32, Errno>) -> Result<u32, Errno> {
    let written = write?;
    match sync {
        Ok(_) => Ok(written),
        // A short write cancels its sync. The sync behind the write of the rest covers both.
        Err(Errno::CANCELED) if (written as usize) < bytes => Ok(written),
        // Linux also cancels a sync when it cannot start a worker thread, so the pair is repeated.
        Err(Errno::CANCELED) => Err(Errno::AGAIN),
        Err(error) => Err(error),
    }
}

/// How [`File::write_durable`] makes a write durable. Which one is faster depends on the device and the file system:
/// see [`RealDisk::probe`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncMode {
    /// One operation: the write is complete only when it is synced (RWF_DSYNC). Some file systems take the flag and sync nothing.
    Dsync,
    /// Two linked operations: the write, then fdatasync.
    LinkedSync,
}

/// The real file system, through a shard's ring. Clones share the [`SyncMode`].
#[derive(Clone)]
pub struct RealDisk {
    ring: Ring,
    sync_mode: Rc<Cell<SyncMode>>,
}

impl RealDisk {
    /// Files whose operations run on `ring`. Writes are made durable by [`SyncMode::LinkedSync`], which every file system
    /// understands, until [`RealDisk::probe`] finds that the other way is faster and safe.
    pub fn new(ring: Ring) -> RealDisk {
        RealDisk { ring, sync_mode: Rc::new(Cell::new(SyncMode::LinkedSync)) }
    }

    pub(crate) fn ring(&self) -> &Ring {
        &self.ring
    }

    /// How writes are made durable.
    pub fn sync_mode(&self) -> SyncMode {
        self.sync_mode.get()
    }

    /// Sets how later writes are made durable, on all clones and their files.
    pub fn set_sync_mode(&self, mode: SyncMode) {
        self.sync_mode.set(mode);
    }

    async fn open_with(&self, path: &Path, flags: OFlags) -> io::Result<RealFile> {
        let (descriptor, direct, bytes) = {
            let path = path.to_owned();
            blocking(&self.ring, move || open_direct(&path, flags)).await?
        };
        Ok(RealFile {
            inner: Rc::new(Inner {
                ring: self.ring.clone(),
                sync_mode: Rc::clone(&self.sync_mode),
                descriptor: Rc::new(descriptor),
                path: path.to_owned(),
                bytes: Cell::new(bytes),
                direct: Cell::new(direct),
            }),
        })
    }
}

/// Opens with O_DIRECT, or without where the file system refuses that. The last value is the size.
fn open_direct(path: &Path, flags: OFlags) -> io::Result<(OwnedFd, bool, u64)> {
    let flags = flags | OFlags::RDWR | OFlags::CLOEXEC;
    let mode = Mode::RUSR | Mode::WUSR;
    let (descriptor, direct) = match rustix::fs::open(path, flags | OFlags::DIRECT, mode) {
        Ok(descriptor) => (descriptor, true),
        Err(Errno::INVAL) => {
            // The refused open may have created the file already.
            let made = flags.contains(OFlags::EXCL) && path.exists();
            let flags = if made { flags - (OFlags::CREATE | OFlags::EXCL) } else { flags };
            (rustix::fs::open(path, flags, mode)?, false)
        }
        Err(error) => return Err(error.into()),
    };
    if flags.contains(OFlags::EXCL) {
        overwrite_in_place(&descriptor);
    }
    let bytes = u64::try_from(rustix::fs::fstat(&descriptor)?.st_size).unwrap_or(0);
    Ok((descriptor, direct, bytes))
}

/// Turns off copy-on-write on btrfs, where an overwrite would need free space. The flag works only on an empty
/// file, and other file systems lack it.
fn overwrite_in_place(file: &OwnedFd) {
    let flags = rustix::fs::ioctl_getflags(file);
    let _where_it_is_known = flags.and_then(|flags| rustix::fs::ioctl_setflags(file, flags | IFlags::NOCOW));
}

/// The least space that is allocated for a growing file. A larger file gets as much as it has.
const AHEAD_BYTES_MIN: u64 = 1 << 20;

/// Cuts a file of `before` bytes, or adds zeros. The first zeros are allocated, because ext4 runs only one direct
/// write into a hole at a time.
fn change_len(file: &OwnedFd, before: u64, file_bytes: u64) -> io::Result<()> {
    let ahead = file_bytes.saturating_sub(before).min(before.max(AHEAD_BYTES_MIN));
    if ahead > 0 {
        match rustix::fs::fallocate(file, FallocateFlags::empty(), before, ahead) {
            // These errors are ignored: some file systems cannot allocate, and the writes may fit where the whole
            // allocation does not.
            Ok(())
            | Err(
                Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::INTR | Errno::NOSPC | Errno::DQUOT,
            ) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(rustix::fs::ftruncate(file, file_bytes)?)
}

/// Syncs a directory's entries.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    std::fs::File::open(path)?.sync_all()
}

fn create_directory(path: &Path) -> io::Result<()> {
    match std::fs::create_dir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => {}
        other => other?,
    }
    // An existing directory is synced too: the process that made it may have crashed before its sync.
    path.parent().map_or(Ok(()), sync_directory)
}

fn list_directory(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(path)? {
        if let Ok(name) = entry?.file_name().into_string() {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

impl Disk for RealDisk {
    type File = RealFile;

    async fn open(&self, path: &Path) -> io::Result<RealFile> {
        self.open_with(path, OFlags::empty()).await
    }

    async fn create(&self, path: &Path, file_bytes: u64) -> io::Result<RealFile> {
        assert!(
            file_bytes.is_multiple_of(BLOCK_BYTES as u64),
            "a file of {file_bytes} bytes is not made of whole blocks"
        );
        let file = self.open_with(path, OFlags::CREATE | OFlags::EXCL).await?;
        let write = async {
            file.write_zeros(0..file_bytes).await?;
            file.sync().await
        };
        if let Err(error) = write.await {
            // The error to report is the first one.
            let _ = self.remove(path).await;
            return Err(error);
        }
        Ok(file)
    }

    async fn create_dir(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking(&self.ring, move || create_directory(&path)).await
    }

    async fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let path = dir.to_owned();
        blocking(&self.ring, move || list_directory(&path)).await
    }

    async fn free_bytes(&self, dir: &Path) -> Option<u64> {
        let path = dir.to_owned();
        let found = blocking(&self.ring, move || Ok(rustix::fs::statvfs(&path)?)).await.ok()?;
        (found.f_blocks > 0).then(|| found.f_bavail.saturating_mul(found.f_frsize))
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, to) = (from.to_owned(), to.to_owned());
        blocking(&self.ring, move || std::fs::rename(from, to)).await
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        super::removal::remove(&self.ring, path.to_owned()).await
    }

    async fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let path = dir.to_owned();
        blocking(&self.ring, move || sync_directory(&path)).await
    }
}

impl fmt::Debug for RealDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RealDisk({:?})", self.sync_mode())
    }
}

/// A file of the real file system. Clones are the same open file.
#[derive(Clone)]
pub struct RealFile {
    inner: Rc<Inner>,
}

struct Inner {
    ring: Ring,
    sync_mode: Rc<Cell<SyncMode>>,
    descriptor: Rc<OwnedFd>,
    path: PathBuf,
    bytes: Cell<u64>,
    direct: Cell<bool>,
}

impl RealFile {
    /// Whether it is read and written past the page cache. False where the file system refuses O_DIRECT.
    pub fn is_direct(&self) -> bool {
        self.inner.direct.get()
    }

    /// Goes on through the page cache if the file refuses the direct I/O that it let itself be opened for, as files of
    /// some file systems do, or devices with blocks larger than ours. Whether to try again.
    fn refuses_direct(&self, error: Errno) -> bool {
        let refuses = error == Errno::INVAL && self.is_direct();
        if refuses && rustix::fs::fcntl_setfl(&self.inner.descriptor, OFlags::empty()).is_ok() {
            tracing::warn!(path = %self.inner.path.display(), "direct I/O is refused: going on through the page cache");
            self.inner.direct.set(false);
            return true;
        }
        false
    }

    /// The error to report for a failed write. A direct write that a full disk refused may be repeated. A write
    /// through the page cache may not, because other writes may be lost without an error of their own.
    fn write_error(&self, error: Errno) -> io::Error {
        match error {
            Errno::NOSPC | Errno::DQUOT if !self.is_direct() => {
                io::Error::other(format!("{error}, and writes in the page cache may be lost"))
            }
            error => error.into(),
        }
    }

    /// Submits a large durable write that was just queued.
    fn begin_large(&self, durable_bytes: usize) {
        if durable_bytes >= EAGER_BYTES {
            self.inner.ring.submit();
        }
    }

    /// Writes some of `data`. Returns the bytes written.
    async fn write_some(&self, offset: u64, data: Buffer, kind: WriteKind) -> Result<u32, Errno> {
        let file = Rc::clone(&self.inner.descriptor);
        let bytes = if kind == WriteKind::Dsync { data.len() } else { 0 };
        let written = self.inner.ring.core().start(Operation::Write { file, data, offset, kind });
        self.begin_large(bytes);
        written.await.0
    }

    /// Writes some of `data` and syncs it if that was all. Returns the bytes written.
    async fn write_some_linked(&self, offset: u64, data: Buffer) -> Result<u32, Errno> {
        let (file, bytes) = (|| Rc::clone(&self.inner.descriptor), data.len());
        let write = Operation::Write { file: file(), data, offset, kind: WriteKind::Inline };
        let sync = Operation::Sync { file: file() };
        let [write, sync] = self.inner.ring.core().start_linked(write, sync);
        self.begin_large(bytes);
        let (result, _) = write.await;
        let (synced, _) = sync.await;
        linked_outcome(bytes, result, synced)
    }

    async fn write(&self, offset: u64, data: Buffer, how: Option<SyncMode>) -> io::Result<()> {
        let aligned = |bytes: usize| bytes.is_multiple_of(BLOCK_BYTES);
        assert!(offset.is_multiple_of(BLOCK_BYTES as u64), "a write at offset {offset}");
        assert!(aligned(data.len()), "a write of {} bytes", data.len());
        assert!(aligned(data.as_ptr().addr()), "a write from memory that is not aligned");
        let (mut done, mut repeated) = (0, 0);
        while done < data.len() {
            let (rest, at) = (data.slice(done..data.len()), offset + done as u64);
            let result = match how {
                None => self.write_some(at, rest, WriteKind::Background).await,
                Some(SyncMode::Dsync) => self.write_some(at, rest, WriteKind::Dsync).await,
                Some(SyncMode::LinkedSync) => self.write_some_linked(at, rest).await,
            };
            let bytes = match result {
                Ok(bytes) => bytes as usize,
                Err(error) if is_passing(error, &mut repeated) || self.refuses_direct(error) => continue,
                Err(error) => return Err(self.write_error(error)),
            };
            // A direct write that stops within a block has to write that block again. No progress at all mostly
            // means a full disk.
            let whole = if self.is_direct() { bytes - bytes % BLOCK_BYTES } else { bytes };
            if whole == 0 {
                return Err(self.write_error(Errno::NOSPC));
            }
            (done, repeated) = (done + whole, 0);
        }
        let end = offset + done as u64;
        self.inner.bytes.set(self.inner.bytes.get().max(end));
        Ok(())
    }
}

impl File for RealFile {
    fn file_bytes(&self) -> u64 {
        self.inner.bytes.get()
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Buffer> {
        self.read_into(offset, len, BufferMut::zeroed(0)).await
    }

    async fn read_into(&self, offset: u64, len: usize, memory: BufferMut) -> io::Result<Buffer> {
        let block = BLOCK_BYTES as u64;
        let start = offset - offset % block;
        let before = usize::try_from(offset - start).expect("less than a block");
        let bytes = (before + len).next_multiple_of(BLOCK_BYTES);
        let mut buffer = if memory.len() < bytes { BufferMut::side_by_side(bytes) } else { memory };
        let (mut filled, mut repeated) = (0, 0);
        while filled < before + len {
            let file = Rc::clone(&self.inner.descriptor);
            let operation = Operation::Read {
                file,
                buffer: Lent::new(buffer),
                from: filled,
                bytes: bytes - filled,
                offset: start + filled as u64,
            };
            let (result, operation) = self.inner.ring.core().start(operation).await;
            let Operation::Read { buffer: lent, .. } = operation else {
                unreachable!("a read comes back as what it was");
            };
            buffer = lent.take();
            let read = match result {
                Ok(read) => read as usize,
                Err(error) if is_passing(error, &mut repeated) || self.refuses_direct(error) => continue,
                Err(error) => return Err(error.into()),
            };
            (filled, repeated) = (filled + read, 0);
            // The end of the file: nothing more, or for a direct read (which cannot go on from there) a piece of a block.
            if read == 0 || (self.is_direct() && !filled.is_multiple_of(BLOCK_BYTES)) {
                break;
            }
        }
        Ok(buffer.freeze().slice(before.min(filled)..filled.min(before + len)))
    }

    async fn write_at(&self, offset: u64, data: Buffer) -> io::Result<()> {
        self.write(offset, data, None).await
    }

    async fn write_durable(&self, offset: u64, data: Buffer) -> io::Result<()> {
        self.write(offset, data, Some(self.inner.sync_mode.get())).await
    }

    async fn sync(&self) -> io::Result<()> {
        let mut repeated = 0;
        loop {
            let operation = Operation::Sync { file: Rc::clone(&self.inner.descriptor) };
            match self.inner.ring.core().start(operation).await.0 {
                // This sync did not look at the writes, so it has consumed no write error that the retry would miss.
                Err(error) if is_passing(error, &mut repeated) => {}
                result => return Ok(result.map(drop)?),
            }
        }
    }

    async fn set_len(&self, file_bytes: u64) -> io::Result<()> {
        let descriptor = self.inner.descriptor.as_fd().try_clone_to_owned()?;
        let before = self.file_bytes();
        blocking(&self.inner.ring, move || change_len(&descriptor, before, file_bytes)).await?;
        self.inner.bytes.set(file_bytes);
        Ok(())
    }

    fn map_path(&self) -> PathBuf {
        self.inner.path.clone()
    }
}

impl fmt::Debug for RealFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RealFile({}, {} bytes)", self.inner.path.display(), self.file_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_write_is_done_only_with_its_sync() {
        let cancelled = Err(Errno::CANCELED);
        assert_eq!(linked_outcome(8192, Ok(8192), Ok(0)), Ok(8192));
        assert_eq!(linked_outcome(8192, Ok(8192), cancelled), Err(Errno::AGAIN));
        assert_eq!(linked_outcome(8192, Ok(8192), Err(Errno::IO)), Err(Errno::IO));
        assert_eq!(linked_outcome(8192, Ok(4096), cancelled), Ok(4096));
        assert_eq!(linked_outcome(8192, Err(Errno::NOSPC), cancelled), Err(Errno::NOSPC));
    }
}

//! An RDB file with all keys and functions, which a running node makes from a backup of its own.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use node::backup::source::Source;
use node::backup::{BackupError, disk_failed};
use node::directory::Directory;
use node::operators::backup::{Backup, RoomCheck};
use raft::{GroupId, Index};
use redis::rdb::{FileWriter, Format};

use super::{each_entry, each_value};

/// The most bytes that are written between two checks of the disk's room.
const WRITE_BYTES_MAX: usize = 256 << 10;
/// The niceness of a thread that makes a file. It may share its core with the shard that started it.
const NICENESS: i32 = 10;

pub(crate) type Error = Box<dyn std::error::Error>;

/// The last entry of each group that is in a file.
pub(crate) type SavedEntries = BTreeMap<GroupId, Index>;

/// Gives the calling thread a lower priority than the shards have.
pub(crate) fn lower_priority() {
    let _lowered = rustix::process::setpriority_process(Some(rustix::thread::gettid()), NICENESS);
}

/// The making of one file.
pub(crate) struct RdbJob<'j> {
    pub(crate) directory: &'j Directory,
    /// The node's data directory.
    pub(crate) data: &'j Path,
    /// An empty folder for the backup, on the disk of the file.
    pub(crate) scratch: &'j Path,
    /// How long one request to a group may take.
    pub(crate) timeout: Duration,
    /// Keys that have expired by this time are left out.
    pub(crate) now_ms: u64,
}

impl RdbJob<'_> {
    /// Writes all that was acknowledged before this call to `out`. It fails before it takes the room that the
    /// node needs for its writes.
    pub(crate) fn write(&self, out: impl Write) -> Result<SavedEntries, Error> {
        let is_data_disk = self.scratch.metadata()?.dev() == self.data.metadata()?.dev();
        let room = |bytes| if is_data_disk { self.check_room(bytes) } else { Ok(()) };
        room(0)?;
        Backup { directory: self.directory, timeout: self.timeout }.write_within(self.scratch, &room)?;
        let source = Source::open(self.scratch)?;
        let mut out = BufWriter::with_capacity(WRITE_BYTES_MAX, WithinRoom { out, room: &room });
        self.convert(&source, &mut out)?;
        out.flush()?;
        Ok(source.groups.iter().map(|group| (GroupId(group.id), group.entry.index)).collect())
    }

    fn check_room(&self, bytes: u64) -> Result<(), BackupError> {
        let disk = rustix::fs::statvfs(self.data).map_err(|errno| disk_failed(self.data)(errno.into()))?;
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        let reserve_bytes = self.directory.shards.disk_reserve_bytes();
        if free_bytes >= reserve_bytes.saturating_add(bytes) {
            return Ok(());
        }
        Err(BackupError::Disk(format!(
            "the disk of the data directory has no room to spare, as {} MiB must stay free for the node's \
             writes: `ringraft export` writes the file elsewhere",
            reserve_bytes.div_ceil(1 << 20)
        )))
    }

    fn convert(&self, source: &Source, out: impl Write) -> Result<(), Error> {
        let (mut file, mut libraries) = (FileWriter::new(out, Format::default())?, BTreeMap::new());
        for group in &source.groups {
            let code = each_value::<Error>(
                |visit| each_entry(group, |_, key, value| visit(key, value)),
                |saved| saved.is_live,
                |saved, parts| {
                    let (key, expires_ms) = ((saved.db, saved.key), saved.expires.map(u64::from));
                    let written = parts.encode(saved, Format::default(), self.now_ms, |value| {
                        if value.is_disputed() {
                            return Err(disputed(saved.key));
                        }
                        file.key(key, expires_ms, value)
                    });
                    written.map(drop)
                },
            )?;
            libraries.extend(code.libraries);
        }
        libraries.values().try_for_each(|code| file.library(code))?;
        file.finish()?;
        Ok(())
    }
}

/// The error for a stream that no form makes readable for all servers. The reader of the file is unknown.
fn disputed(key: &[u8]) -> Error {
    let key = key[..key.len().min(200)].escape_ascii();
    format!("the stream {key} {}: use `ringraft export --for` with its version", redis::rdb::DISPUTED).into()
}

/// A writer that checks the disk's room before each write.
struct WithinRoom<'r, W> {
    out: W,
    room: RoomCheck<'r>,
}

impl<W: Write> Write for WithinRoom<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(WRITE_BYTES_MAX)];
        (self.room)(bytes.len() as u64).map_err(io::Error::other)?;
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

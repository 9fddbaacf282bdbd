//! Backups on a disk, and the data directory that is made of one.
//!
//! | file | job |
//! |---|---|
//! | `catalog.rs` | the list of a backup's files |
//! | `setup.rs` | a backup's users and settings |
//! | `source.rs` | backups and stopped nodes, as the best replica of each group |
//! | `reading.rs`, `group.rs` | what one of them offers, and one replica |
//! | `stopped.rs` | the directory of a stopped node |
//! | `map_ranges.rs` | whether those have the ranges of a growing map |
//! | `seeding.rs` | a new data directory with those |

pub mod catalog;
mod group;
mod map_ranges;
mod reading;
pub(crate) mod seeding;
pub mod setup;
pub mod source;
pub mod stopped;

use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use runtime::ReadDisk;
use snapshot::{FileReference, FileStream};

pub use map_ranges::check_spread_map;
pub use seeding::seed;

/// Why a backup was not made, or not restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// A directory is not what it must be. Nothing was changed.
    #[error("{0}")]
    Directory(String),
    /// A file is missing, or is not what was written.
    #[error("{0}")]
    Damaged(String),
    /// A disk has failed, or is full.
    #[error("{0}")]
    Disk(String),
    /// A group has no leader, or this node does not get its data.
    #[error("{0}")]
    Unavailable(String),
    /// The engine has stopped, or its shard is dead.
    #[error("the engine has stopped")]
    Dead,
}

impl BackupError {
    /// True when trying again, with an empty directory, can succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, BackupError::Unavailable(_))
    }
}

/// The pause before a backup that has `waited` asks a node again. It grows, because a node takes frequent requests for load, and
/// then saves slowly.
pub fn pause_after(waited: Duration) -> Duration {
    waited.clamp(Duration::from_millis(20), Duration::from_secs(1))
}

/// Names the file in an error of its disk.
pub fn disk_failed(path: &Path) -> impl FnOnce(std::io::Error) -> BackupError {
    move |error| BackupError::Disk(format!("{}: {error}", path.display()))
}

/// Makes a file or the entries of a directory durable.
pub fn sync(path: &Path) -> Result<(), BackupError> {
    std::fs::File::open(path).and_then(|open| open.sync_all()).map_err(disk_failed(path))
}

/// Makes a directory and its missing parents, for their owner alone.
pub fn create_dir(path: &Path) -> std::io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Makes a new file, for its owner alone.
pub fn create_file(path: &Path) -> std::io::Result<std::fs::File> {
    std::fs::File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Makes the directory of a new backup, durably, or finds it empty.
pub fn prepare(out: &Path) -> Result<(), BackupError> {
    create_dir(out).map_err(disk_failed(out))?;
    if std::fs::read_dir(out).map_err(disk_failed(out))?.next().is_some() {
        return Err(BackupError::Directory(format!(
            "{} is not empty: a backup needs a directory of its own",
            out.display()
        )));
    }
    // A parent that cannot be opened was not changed by this process.
    let parent = out.join("..");
    std::fs::File::open(&parent).map_or(Ok(()), |open| open.sync_all()).map_err(disk_failed(&parent))
}

/// Opens a snapshot file, and checks that it is the one that a list names.
pub fn open_file(
    path: &Path,
    reference: &FileReference,
) -> Result<FileStream<runtime::ReadFile>, BackupError> {
    let damaged = |problem: String| Err(BackupError::Damaged(format!("{}: {problem}", path.display())));
    match std::fs::metadata(path).map(|found| found.len()) {
        Ok(found) if found != reference.bytes => {
            damaged(format!("has {found} bytes, and should have {}", reference.bytes))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            damaged("it is named, and is not there".to_owned())
        }
        Err(error) => Err(disk_failed(path)(error)),
        Ok(_) => {
            let file = ReadDisk::answer(FileStream::open(&ReadDisk, path))?;
            Ok(file.expect(reference).map(|()| file)?)
        }
    }
}

/// Checks every byte of a snapshot file.
pub fn verify_file(path: &Path, reference: &FileReference) -> Result<(), BackupError> {
    Ok(ReadDisk::answer(open_file(path, reference)?.verify())?)
}

#[doc(hidden)]
impl From<snapshot::SnapshotError> for BackupError {
    fn from(error: snapshot::SnapshotError) -> BackupError {
        if error.is_corrupt() {
            BackupError::Damaged(error.to_string())
        } else {
            BackupError::Disk(error.to_string())
        }
    }
}

/// Why a backup that is not of one moment has failed: it could lack the keys that went from one group to another.
pub const SLOTS_HAVE_MOVED: &str =
    "groups have split or merged during the backup: take it again when that has ended";

//! Backups on a disk, and the data directory that is made of one.
//!
//! | file | job |
//! |---|---|
//! | `catalog.rs` | the list of a backup's files |
//! | `source.rs` | a backup or a stopped node, as files and entries for each group |
//! | `seeding.rs` | a new data directory with those |

pub mod catalog;
mod seeding;
pub mod source;

use std::path::Path;

use runtime::ReadDisk;
use snapshot::{FileReference, FileStream};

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

/// Names the file in an error of its disk.
pub fn disk_failed(path: &Path) -> impl FnOnce(std::io::Error) -> BackupError {
    move |error| BackupError::Disk(format!("{}: {error}", path.display()))
}

/// Makes a file or the entries of a directory durable.
pub fn sync(path: &Path) -> Result<(), BackupError> {
    std::fs::File::open(path).and_then(|open| open.sync_all()).map_err(disk_failed(path))
}

/// Makes the directory of a new backup, durably, or finds it empty.
pub fn prepare(out: &Path) -> Result<(), BackupError> {
    std::fs::create_dir_all(out).map_err(disk_failed(out))?;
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

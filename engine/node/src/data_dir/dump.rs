//! The places of the file that Redis's SAVE and BGSAVE write. A node never reads that file.

use std::io;
use std::path::{Path, PathBuf};

/// The name of the finished file.
pub const FILE_NAME: &str = "dump.rdb";

/// The folder in which a save works, so that the finished file arrives by a rename.
pub fn work_dir(dir: &Path) -> PathBuf {
    dir.join("dump.tmp")
}

/// Removes that folder. One that a crash has left may have the room which the node needs.
///
/// # Errors
/// An error of the file system. A missing folder is no error.
pub fn remove_work_dir(dir: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(work_dir(dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

//! Why a flush, a compaction or an extract fails.

use crate::error::SnapshotError;
use crate::file::builder::ItemError;
use crate::folder::registry::Refused;

/// Why no new file was written. The checkpoint before stays in force.
#[derive(Debug, thiserror::Error)]
pub enum FlushError {
    /// The disk refused the new file.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The new file would take the disk's last free bytes.
    #[error("the disk is full: the new file may take {bytes_max} bytes")]
    NoRoom {
        /// The room that it had.
        bytes_max: u64,
    },
    /// An older file is lost: the next image must be the whole state.
    #[error("a file that the new one builds on cannot be read: {0}")]
    Below(SnapshotError),
    /// Keys are out of order, or an item is too long.
    #[error("the state machine's image breaks its contract: {0}")]
    Image(#[from] ItemError),
    /// A value's parts do not add up.
    #[error("the state machine's image breaks its contract: a value is not as long as it was said to be")]
    ValueBytes,
    /// The compaction is no longer wanted.
    #[error("its files were replaced")]
    Cancelled,
    /// The folder has no place for another file of an extract.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The sieve of an extract has met an item that it does not know.
    #[error("the checkpoint has an item of an unknown form")]
    UnknownItem,
    /// The image panicked.
    #[error("the state machine's image panicked: {0}")]
    Panicked(String),
}

impl FlushError {
    /// Whether the disk has no room for the new file.
    pub fn is_disk_full(&self) -> bool {
        use std::io::ErrorKind::{QuotaExceeded, StorageFull};
        match self {
            FlushError::Snapshot(SnapshotError::Io { source, .. }) => {
                matches!(source.kind(), StorageFull | QuotaExceeded)
            }
            other => matches!(other, FlushError::NoRoom { .. }),
        }
    }

    /// An error of an older file. One that may pass, such as a lack of descriptors, does not cost the file.
    pub(crate) fn of_older(error: SnapshotError) -> FlushError {
        let is_gone = matches!(&error, SnapshotError::Io { action: "open", source, .. } if source.kind() == std::io::ErrorKind::NotFound);
        if is_gone || error.is_corrupt() || error.is_unreadable() {
            FlushError::Below(error)
        } else {
            error.into()
        }
    }
}

//! The new file of a flush or a compaction, with its limits of room and pace.

use std::pin::Pin;
use std::rc::Rc;

use runtime::Disk;

use crate::compaction::error::FlushError;
use crate::file::builder::{BuildSpec, Builder};
use crate::folder::Slot;

/// The bytes in one slice of background work. With small entries, a slice takes a fraction of a millisecond.
pub const SLICE_BYTES: usize = 64 << 10;

/// Awaited after a slice of so many bytes: the shard's limit for background writes.
pub type Rest = Rc<dyn Fn(usize) -> Pin<Box<dyn Future<Output = ()>>>>;

/// The new file, and the size that it must not exceed.
pub(crate) struct Output<D: Disk> {
    pub builder: Builder<D>,
    bytes_max: u64,
}

impl<D: Disk> Output<D> {
    /// Creates a file that leaves the disk's last `spared_bytes` free, unless it is within `granted_bytes`.
    pub async fn create(
        slot: Slot<D>,
        spec: BuildSpec,
        spared_bytes: u64,
        granted_bytes: u64,
    ) -> Result<Output<D>, FlushError> {
        let free_bytes = slot.disk().free_bytes(slot.dir()).await.unwrap_or(u64::MAX);
        let bytes_max = free_bytes.saturating_sub(spared_bytes).max(granted_bytes.min(free_bytes));
        Ok(Output { builder: Builder::create(slot, spec).await?, bytes_max })
    }

    pub async fn flush(&mut self) -> Result<(), FlushError> {
        if self.builder.file_bytes() > self.bytes_max {
            return Err(FlushError::NoRoom { bytes_max: self.bytes_max });
        }
        Ok(self.builder.flush().await?)
    }
}

//! The marker file that tells later starts that this node may have promised leases.

use std::fs;

use super::durable;
use super::error::DataDirError;
use super::opening::DataDir;

/// The file exists while the node may have promised leases.
pub(super) const LEASE_FILE_NAME: &str = "lease";
const NOTE: &str =
    "This node has run with lease_reads: its next start waits before it votes. Do not remove.\n";

impl DataDir {
    /// Whether an earlier start promised leases (`Builder::lease_reads`), and no start has waited for their end since.
    pub fn has_promised_leases(&self) -> bool {
        self.dir().join(LEASE_FILE_NAME).exists()
    }

    /// Notes, durably, that this node promises leases.
    ///
    /// # Errors
    ///
    /// `Io`.
    pub fn promise_leases(&mut self) -> Result<(), DataDirError> {
        if self.has_promised_leases() {
            // A crash may have come before the file was durable.
            return durable::sync_dir(self.dir());
        }
        durable::replace(self.dir(), LEASE_FILE_NAME, NOTE.as_bytes())
    }

    /// Removes the marker, durably. Call it once every lease that this node promised has ended.
    ///
    /// # Errors
    /// `Io`.
    pub fn forget_leases(&mut self) -> Result<(), DataDirError> {
        let path = self.dir().join(LEASE_FILE_NAME);
        fs::remove_file(&path).map_err(|source| DataDirError::io("remove", &path, source))?;
        durable::sync_dir(self.dir())
    }
}

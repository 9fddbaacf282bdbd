//! The marker file that tells the next start of a node without peers that others took it for their member.

use std::fs;

use super::durable;
use super::error::DataDirError;
use super::opening::DataDir;

/// The file exists while the node is claimed.
pub(super) const FILE_NAME: &str = "claimed";
const NOTE: &str = "Nodes that this directory does not know have called it as their member.\n";

impl DataDir {
    /// Whether the node was claimed when it last ran.
    pub(crate) fn is_claimed(&self) -> bool {
        self.dir().join(FILE_NAME).exists()
    }

    /// Stores whether the node is claimed, durably.
    pub(crate) fn store_claimed(&mut self, is_claimed: bool) -> Result<(), DataDirError> {
        let path = self.dir().join(FILE_NAME);
        match (self.is_claimed(), is_claimed) {
            (false, true) => durable::replace(self.dir(), FILE_NAME, NOTE.as_bytes()),
            (true, false) => {
                fs::remove_file(&path).map_err(|source| DataDirError::io("remove", &path, source))?;
                durable::sync_dir(self.dir())
            }
            _ => Ok(()),
        }
    }
}

//! A backup through the library.

use std::path::Path;
use std::sync::Arc;

use node::backup::BackupError;
use node::operators::backup::Backup;

use super::{Engine, in_thread};

impl Engine {
    /// Writes a backup into a directory that is empty or missing, while the cluster serves. It has every command that was
    /// acknowledged before the call, and is durable and verified when this ends. Several groups are not of the same moment,
    /// unless they are the ranges of a [growing map](Engine::grow_map).
    ///
    /// It is the backup that `ringraft backup` makes, and [`Builder::restore_from`](crate::Builder::restore_from) restores it.
    ///
    /// # Errors
    /// See [`BackupError`]. The directory then has no `backup.toml`, and no restore takes it.
    pub fn backup<P: AsRef<Path>>(
        &self,
        dir: P,
    ) -> impl Future<Output = Result<(), BackupError>> + Send + use<P> {
        let (link, dir) = (Arc::clone(&self.link), dir.as_ref().to_owned());
        in_thread("ringraft-backup", move || {
            Backup { directory: &link.directory, timeout: link.deadline }.write(&dir)
        })
    }
}

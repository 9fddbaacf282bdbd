//! Temporary room on a disk.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use node::backup::{BackupError, disk_failed};
use tempfile::TempDir;

/// `$TMPDIR`, or else /var/tmp, because /tmp is often in memory.
pub fn usual_place() -> PathBuf {
    let on_disk = Path::new("/var/tmp");
    let is_usable = rustix::fs::access(on_disk, rustix::fs::Access::WRITE_OK).is_ok();
    if is_usable && std::env::var_os("TMPDIR").is_none() { on_disk.into() } else { std::env::temp_dir() }
}

/// Makes a temporary directory for its owner alone.
pub fn directory_in(parent: &Path) -> Result<TempDir, BackupError> {
    tempfile::Builder::new()
        .prefix("ringraft-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent)
        .map_err(disk_failed(parent))
}

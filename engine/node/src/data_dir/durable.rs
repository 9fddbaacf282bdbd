//! Small files that are replaced atomically.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use super::error::DataDirError;

/// The suffix of the temporary file that a small file is first written to.
pub(super) const ASIDE_SUFFIX: &str = ".tmp";

/// The mode of every small file: only its owner reads it, also in a directory that others may enter.
const PRIVATE: u32 = 0o600;

/// Replaces `dir/name` by `content`: written aside, synced, renamed, the directory synced. After a crash the file has
/// the old content or the new one.
pub(super) fn replace(dir: &Path, name: &str, content: &[u8]) -> Result<(), DataDirError> {
    let path = dir.join(name);
    let aside = dir.join(format!("{name}{ASIDE_SUFFIX}"));
    let written = (|| {
        let mut file =
            fs::File::options().write(true).create(true).truncate(true).mode(PRIVATE).open(&aside)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&aside, &path)
    })();
    written.map_err(|source| DataDirError::io("write", &path, source))?;
    sync_dir(dir)
}

/// Takes the rights of other users from `dir/name` and from its temporary file, which an earlier release has
/// left readable.
pub(super) fn make_private(dir: &Path, name: &str) -> Result<(), DataDirError> {
    for path in [dir.join(name), dir.join(format!("{name}{ASIDE_SUFFIX}"))] {
        if fs::metadata(&path).is_ok_and(|file| file.permissions().mode() & 0o077 != 0) {
            fs::set_permissions(&path, fs::Permissions::from_mode(PRIVATE))
                .map_err(|source| DataDirError::io("protect", &path, source))?;
        }
    }
    Ok(())
}

/// Reads `dir/name`, at most `bytes_max` bytes; None if there is no such file.
pub(super) fn read(dir: &Path, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>, DataDirError> {
    let path = dir.join(name);
    let size = match fs::metadata(&path) {
        Ok(metadata) => metadata.len(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(DataDirError::io("read", &path, error)),
    };
    if size > bytes_max {
        return Err(DataDirError::damaged(&path, format!("it has {size} bytes, more than {bytes_max}")));
    }
    fs::read(&path).map(Some).map_err(|source| DataDirError::io("read", &path, source))
}

/// Makes the entries of `dir` durable.
pub(super) fn sync_dir(dir: &Path) -> Result<(), DataDirError> {
    let synced = fs::File::open(dir).and_then(|dir| dir.sync_all());
    synced.map_err(|source| DataDirError::io("sync", dir, source))
}

/// Creates `dir` and its missing parents, durably and for their owner alone.
pub(super) fn create_dirs(dir: &Path) -> Result<(), DataDirError> {
    let mut missing: Vec<PathBuf> = Vec::new();
    let mut above = dir;
    while !above.as_os_str().is_empty() && !above.exists() {
        missing.push(above.to_path_buf());
        let Some(parent) = above.parent() else { break };
        above = parent;
    }
    for dir in missing.iter().rev() {
        match fs::DirBuilder::new().mode(0o700).create(dir) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(DataDirError::io("create", dir, error)),
        }
        sync_parent(dir)?;
    }
    Ok(())
}

/// Makes the entry of `dir` in its parent durable. A denied access is ignored: another process then created `dir`.
pub(super) fn sync_parent(dir: &Path) -> Result<(), DataDirError> {
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    match sync_dir(parent.unwrap_or(Path::new("."))) {
        Err(DataDirError::Io { source, .. }) if source.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

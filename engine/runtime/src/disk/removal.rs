//! Removes a file, and frees the blocks of a large one in steps.
//!
//! A file system that discards freed blocks holds up each sync meanwhile, for about a millisecond per MiB.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::Ring;
use crate::ring::blocking;
use crate::sys::is_only_user;

const STEP_BYTES: u64 = 2 << 20;

/// The rest after a step is twice as long as the step, up to this time.
const REST_MAX: Duration = Duration::from_millis(8);

/// Returns when the file has no name and its room is free.
pub(super) async fn remove(ring: &Ring, path: PathBuf) -> io::Result<()> {
    let mut left = blocking(ring, move || unlink(&path)).await?;
    while let Some((file, bytes)) = left {
        left = blocking(ring, move || Ok(shorten(file, bytes))).await?;
    }
    Ok(())
}

/// Removes the name. It returns the file with its size, unless that is small or has another name or reader.
fn unlink(path: &Path) -> io::Result<Option<(File, u64)>> {
    let is_large = fs::symlink_metadata(path).is_ok_and(|facts| facts.is_file() && facts.len() > STEP_BYTES);
    let file = is_large.then(|| File::options().write(true).open(path).ok()).flatten();
    fs::remove_file(path)?;
    Ok(file.and_then(|file| {
        let facts = file.metadata().ok().filter(|facts| facts.nlink() == 0 && is_only_user(&file))?;
        Some((file, facts.len()))
    }))
}

/// Takes one step. After a failure, closing the file frees the rest.
fn shorten(file: File, bytes: u64) -> Option<(File, u64)> {
    let (began, left) = (Instant::now(), bytes.checked_sub(STEP_BYTES)?);
    file.set_len(left).ok()?;
    std::thread::sleep(REST_MAX.min(2 * began.elapsed()));
    Some((file, left))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_without_another_name_or_reader_is_shortened() {
        let folder = tempfile::tempdir().unwrap();
        let [path, link] = ["file", "link"].map(|name| folder.path().join(name));
        let make = || File::create(&path).unwrap().set_len(2 * STEP_BYTES + 1).unwrap();

        make();
        let reader = File::open(&path).unwrap();
        assert!(unlink(&path).unwrap().is_none());
        assert_eq!(reader.metadata().unwrap().len(), 2 * STEP_BYTES + 1);

        make();
        fs::hard_link(&path, &link).unwrap();
        assert!(unlink(&path).unwrap().is_none());

        let steps = std::iter::successors(unlink(&link).unwrap(), |(file, bytes)| {
            shorten(file.try_clone().unwrap(), *bytes)
        });
        let sizes: Vec<u64> = steps.map(|(_, bytes)| bytes).collect();
        assert_eq!(sizes, [2 * STEP_BYTES + 1, STEP_BYTES + 1, 1]);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
        assert_eq!(unlink(&path).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}

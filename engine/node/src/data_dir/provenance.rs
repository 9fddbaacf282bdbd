//! The file `provenance`, by which a start notices that its directory is a copy.
//!
//! Each start makes the file `boot` anew, and notes here when the file system says that it was born. No tool
//! that copies files can keep that time, while a reboot, a remount, a rename and a change of owner do. A copy
//! that is written over the directory leaves the newer file with the older note.
//!
//! The note names its boot number, so it says nothing after a start by a release that does not write it. A
//! file system without birth times, and a snapshot of a whole volume, show no copy.

use std::fs;
use std::path::Path;
use std::time::UNIX_EPOCH;

use super::error::DataDirError;
use super::identity::Identity;
use super::opening::{self, DataDir};
use super::{durable, record};

/// The file: a boot number and a birth time in nanoseconds, or [`COPY`].
pub(super) const FILE_NAME: &str = "provenance";
const BYTES_MAX: u64 = 4096;
/// The content from the start that finds a copy until the node has recovered.
const COPY: &str = "copy\n";
/// The name of a confirmation ends with the birth time of the directory, so it does not hold for a further
/// copy. The file is empty, because the node may not be allowed to read what its operator writes.
const CONFIRMED_PREFIX: &str = "confirmed-";

/// Whether a data directory is the one that its node last ran on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provenance {
    /// It is, as far as its files show.
    Original,
    /// It is a copy, which may lack what the node has promised. The original may still run.
    Copy,
    /// It is a copy, and an operator has said that it replaces the original.
    ConfirmedCopy,
}

/// When a file was made, in nanoseconds since 1970. `None`: the file system does not say.
fn birth_time(path: &Path) -> Option<u128> {
    Some(fs::metadata(path).ok()?.created().ok()?.duration_since(UNIX_EPOCH).ok()?.as_nanos())
}

fn confirmation(dir: &Path) -> String {
    format!("{CONFIRMED_PREFIX}{}", birth_time(dir).unwrap_or_default())
}

/// Whether a directory with the boot number `boot` is a copy. An unreadable note proves nothing.
fn is_copy(dir: &Path, boot: u64) -> Result<bool, DataDirError> {
    let bytes = durable::read(dir, FILE_NAME, BYTES_MAX)?.unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let differs = || {
        let (noted_boot, noted_birth) = text.strip_suffix('\n')?.split_once(' ')?;
        let birth = birth_time(&dir.join(record::BOOT_FILE_NAME))?;
        Some(noted_boot.parse::<u64>().ok()? >= boot && noted_birth.parse::<u128>().ok()? != birth)
    };
    Ok(text == COPY || differs() == Some(true))
}

/// Confirms that the directory `dir`, a copy, replaces its original. Its node may be running. Returns false,
/// and changes nothing, if the directory is no copy.
///
/// # Errors
/// The directory holds no node, or cannot be read or written.
pub fn confirm_copy(dir: &Path) -> Result<bool, DataDirError> {
    let Some(identity) = Identity::read(dir)? else {
        let problem = format!("{} is not the data directory of a node", dir.display());
        return Err(DataDirError::Invalid { field: "data", problem });
    };
    if identity.cluster.is_none() || !is_copy(dir, record::read_boot(dir)?)? {
        return Ok(false);
    }
    durable::replace(dir, &confirmation(dir), b"").map(|()| true)
}

impl DataDir {
    /// Finds out whether the directory is a copy, and stores that before the start replaces the evidence.
    pub(super) fn examine_provenance(&mut self) -> Result<(), DataDirError> {
        if self.identity().cluster.is_some() && is_copy(self.dir(), self.boot())? {
            durable::replace(self.dir(), FILE_NAME, COPY.as_bytes())?;
            self.copied_shards = self.identity().shards;
        }
        Ok(())
    }

    /// Notes the birth of the file `boot`, unless the directory counts as a copy.
    pub(super) fn store_provenance(&self) -> Result<(), DataDirError> {
        if self.copied_shards > 0 {
            return Ok(());
        }
        let dir = self.dir();
        for name in opening::names(dir)?.iter().filter(|name| name.starts_with(CONFIRMED_PREFIX)) {
            let path = dir.join(name);
            fs::remove_file(&path).map_err(|error| DataDirError::io("remove", &path, error))?;
        }
        let birth = birth_time(&dir.join(record::BOOT_FILE_NAME));
        let note = birth.map(|birth| format!("{} {birth}\n", self.boot())).unwrap_or_default();
        durable::replace(dir, FILE_NAME, note.as_bytes())
    }

    /// Whether the directory is a copy. That ends when all shards have recovered.
    pub(crate) fn provenance(&self) -> Provenance {
        match self.copied_shards {
            0 => Provenance::Original,
            _ if self.dir().join(confirmation(self.dir())).exists() => Provenance::ConfirmedCopy,
            _ => Provenance::Copy,
        }
    }

    /// Notes that a peer has shown one more shard to be a copy, although its files do not.
    pub(crate) fn note_copied_shard(&mut self) -> Result<(), DataDirError> {
        self.copied_shards += 1;
        durable::replace(self.dir(), FILE_NAME, COPY.as_bytes())
    }

    /// Notes that one more shard of a copy has recovered.
    pub(crate) fn note_recovered_shard(&mut self) -> Result<(), DataDirError> {
        self.copied_shards = self.copied_shards.checked_sub(1).expect("each shard of a copy recovers once");
        self.store_provenance()
    }
}

//! The file `restored`, which marks a directory that was made from a backup.

use std::path::Path;

use super::durable;
use super::error::DataDirError;

pub(super) const FILE_NAME: &str = "restored";

/// How far a restore has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Restoring {
    /// The directory has a part of the data. Only another restore may use it.
    Begun,
    /// It has all. Its node must found a cluster alone, as the other founders would lack the data.
    Done,
}

impl Restoring {
    /// `None`: the directory is not from a restore.
    pub(crate) fn read(dir: &Path) -> Result<Option<Restoring>, DataDirError> {
        let word = if dir.is_dir() { durable::read(dir, FILE_NAME, 64)? } else { None };
        Ok(word.map(|word| if word == b"done\n" { Restoring::Done } else { Restoring::Begun }))
    }

    pub(crate) fn write(self, dir: &Path) -> Result<(), DataDirError> {
        durable::replace(dir, FILE_NAME, if self == Restoring::Done { b"done\n" } else { b"begun\n" })
    }
}

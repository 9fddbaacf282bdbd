//! `setup.txt`: the users and settings of a backup, as group 0 stores them, behind a line with their checksum.
//!
//! The catalog does not name the file, so that earlier releases still read the backup.

use std::io::{ErrorKind, Write};
use std::path::Path;

use super::{BackupError, create_file, disk_failed};

const FILE_NAME: &str = "setup.txt";

fn first_line(setup: &[u8]) -> Vec<u8> {
    format!("# crc32 {:08x}\n", crc32fast::hash(setup)).into_bytes()
}

/// Writes a setup into a backup that has no catalog yet.
pub fn write(backup: &Path, setup: &[u8]) -> Result<(), BackupError> {
    let path = backup.join(FILE_NAME);
    let mut file = create_file(&path).map_err(disk_failed(&path))?;
    file.write_all(&[&first_line(setup), setup].concat())
        .and_then(|()| file.sync_all())
        .map_err(disk_failed(&path))
}

/// The setup of a stopped node, or of a backup if it has one.
pub fn read(backup: &Path) -> Result<Option<Vec<u8>>, BackupError> {
    if super::source::is_of_node(backup) {
        let stored = crate::data_dir::read_passwords(backup);
        return stored.map(|(_, setup)| Some(setup)).map_err(|error| BackupError::Damaged(error.to_string()));
    }
    let path = backup.join(FILE_NAME);
    let bytes = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.map_err(disk_failed(&path))?,
    };
    match bytes.split_at_checked(first_line(&[]).len()) {
        Some((line, setup)) if line == first_line(setup) => Ok(Some(setup.to_vec())),
        _ => Err(BackupError::Damaged(format!("{}: its checksum does not match", path.display()))),
    }
}

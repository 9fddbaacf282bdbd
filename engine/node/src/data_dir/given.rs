//! The file `given-passwords`: the digests of the passwords in this node's settings, one on each line.

use std::path::Path;

use net::password::Password;

use super::{DataDirError, durable};

const FILE_NAME: &str = "given-passwords";
const BYTES_MAX: u64 = 1 << 20;

/// The passwords that the node was last given. `None`: it has had none, or the file is unreadable.
pub(crate) fn read(dir: &Path) -> Option<Vec<Password>> {
    let text = durable::read(dir, FILE_NAME, BYTES_MAX).ok()??;
    text.trim_ascii_end().split(|byte| *byte == b'\n').map(Password::from_hex).collect()
}

pub(crate) fn write(dir: &Path, passwords: &[Password]) -> Result<(), DataDirError> {
    let lines: String = passwords.iter().map(|password| format!("{password}\n")).collect();
    durable::replace(dir, FILE_NAME, lines.as_bytes())
}

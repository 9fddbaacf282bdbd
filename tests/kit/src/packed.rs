//! Reads files that `xz` and `tar` have packed, without those programs.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use lzma_rust2::XzReader;

fn open(path: &Path) -> io::Result<impl Read> {
    Ok(XzReader::new(BufReader::new(File::open(path)?), true))
}

/// The bytes in an `.xz` file.
///
/// # Errors
///
/// A sentence that names the file.
pub fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = open(path).and_then(|mut file| file.read_to_end(&mut bytes));
    read.map(|_| bytes).map_err(|error| format!("{}: {error}", path.display()))
}

/// Unpacks a `.tar.xz` file into a directory.
///
/// # Errors
///
/// A sentence that names the file.
pub fn unpack(path: &Path, into: &Path) -> Result<(), String> {
    let unpacked = open(path).and_then(|file| tar::Archive::new(file).unpack(into));
    unpacked.map_err(|error| format!("{}: {error:?}", path.display()))
}

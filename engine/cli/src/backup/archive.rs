//! A backup as one stream: a tar archive of its directory.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Component, Path, PathBuf};

use node::backup::catalog::FILE_NAME;
use node::backup::{create_dir, create_file};
use tool::terminal::exit::Failure;

use crate::process::progress::Amount;
use crate::process::scratch::Scratch;
use crate::process::streams;

/// Writes the archive of a backup. The catalog comes last, so that an archive that is cut off is no backup.
pub(super) fn pack(backup: &Path, out: File) -> io::Result<()> {
    let mut names = backup.read_dir()?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.sort_by_key(|name| (name == FILE_NAME, name.clone()));
    let mut archive = tar::Builder::new(BufWriter::with_capacity(1 << 20, &out));
    archive.sparse(false);
    for name in names {
        match backup.join(&name) {
            path if path.is_dir() => archive.append_dir_all(name, path)?,
            path => archive.append_path_with_name(path, name)?,
        }
    }
    archive.into_inner()?.flush()?;
    if out.metadata()?.is_file() { out.sync_all() } else { Ok(()) }
}

/// The directory that `from` stands for. An archive is unpacked into one that lasts as long as the returned [`Scratch`].
pub(crate) fn directory_of(from: &Path) -> Result<(PathBuf, Option<Scratch>), Failure> {
    if !streams::is_standard(from) && (from.is_dir() || !from.exists()) {
        return Ok((from.to_owned(), None));
    }
    let (scratch, amount) = (Scratch::new()?, Amount::new("unpacked"));
    let unpacked = streams::open(from, &amount).and_then(|input| unpack(input, scratch.path()));
    amount.clear();
    match unpacked.map_err(streams::unreadable) {
        Ok(Some(dir)) => Ok((dir, Some(scratch))),
        Ok(None) => Err(Failure::usage(format!(
            "{} is no backup: it is neither a directory nor a tar archive",
            from.display()
        ))),
        Err(Failure { exit, error }) => {
            Err(Failure { exit, error: error.context("the archive cannot be unpacked") })
        }
    }
}

/// Unpacks the regular files, and returns the directory of the catalog. `None`: the input is no archive.
fn unpack(input: impl Read, into: &Path) -> io::Result<Option<PathBuf>> {
    let (mut archive, mut backup) = (tar::Archive::new(BufReader::with_capacity(1 << 20, input)), None);
    let mut entries = archive.entries()?.peekable();
    if !matches!(entries.peek(), Some(Ok(_))) {
        return Ok(None);
    }
    for entry in entries {
        let mut entry = entry?;
        let name = entry.path()?.into_owned();
        if !name.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
            return Err(io::Error::other(format!("{} is outside of the backup", name.display())));
        }
        let path = into.join(name);
        let Some(dir) = path.parent().filter(|_| entry.header().entry_type().is_file()) else { continue };
        create_dir(dir)?;
        io::copy(&mut entry, &mut create_file(&path)?)?;
        if path.ends_with(FILE_NAME) && backup.replace(dir.to_owned()).is_some() {
            return Err(io::Error::other("it holds several backups"));
        }
    }
    // The program that writes into a pipe fails if the padding is not read.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    backup
        .map(Some)
        .ok_or_else(|| io::Error::other(format!("it ends without {FILE_NAME}, which is written last")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_file_is_written_outside_of_the_directory() {
        let (dir, mut header) = (tempfile::tempdir().unwrap(), tar::Header::new_old());
        header.as_old_mut().name[..4].copy_from_slice(b"../x");
        header.set_size(0);
        header.set_cksum();
        let refusal = unpack(&header.as_bytes()[..], &dir.path().join("inner")).unwrap_err();
        assert_eq!(refusal.to_string(), "../x is outside of the backup");
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    }
}

//! A backup or a stopped node as a source of keys and values, each once.

use std::path::{Path, PathBuf};

use raft::EntryId;
use raftlog::inspect::RecordView;
use runtime::{DirLock, ReadDisk, ReadFile};
use snapshot::{FileReference, FileStream, Merge, SnapshotError};

use super::stopped_node::{self, Newer};
use crate::backup::catalog::{Catalog, CatalogError};
use crate::inspect::snapshot::values::{Libraries, ValueParts, Visit, each_value};
use crate::process::progress::Amount;
use server::kv::{SavedKey, SavedKeys, key_slot};
use tool::terminal::exit::{Exit, Failure};

/// Where keys come from.
pub(crate) struct Source {
    /// The description of the source, which the cluster's id follows in reports.
    pub(super) name: String,
    pub(super) cluster: String,
    pub(crate) groups: Vec<Group>,
    /// Notes about data that is known to be missing.
    pub(super) notes: Vec<String>,
    /// The lock of a node's directory.
    pub(super) _lock: Option<DirLock>,
}

/// The state of one group.
pub(crate) struct Group {
    pub(crate) id: u32,
    /// The hash slots of its keys, as inclusive ranges.
    pub(super) slots: Vec<(u16, u16)>,
    /// The last entry that is in its files.
    #[cfg_attr(not(feature = "simulation"), expect(dead_code, reason = "the simulator compares it"))]
    pub(crate) entry: EntryId,
    /// The directory of the group's files.
    pub(super) dir: PathBuf,
    /// The newest first.
    pub(super) files: Vec<(PathBuf, FileReference)>,
    /// The records of a node's log that are newer than the files.
    pub(super) log: Vec<RecordView>,
}

/// The file that marks a node's data directory.
const NODE_FILE_NAME: &str = "node.toml";

/// The totals of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    pub(crate) keys: u64,
    /// The bytes of keys and values.
    pub(crate) bytes: u64,
    /// Keys that have a deadline.
    pub(super) expiring: u64,
    /// The function libraries of all groups.
    pub(super) libraries: Libraries,
}

impl Source {
    /// Opens a backup, or the data directory of a stopped node.
    ///
    /// # Errors
    /// [`Exit::Usage`]: it is neither, or of a newer program, or a node works on it. [`Exit::Corruption`]: its list of files, or the
    /// node's log, is not what was written.
    pub(crate) fn open(dir: &Path) -> Result<Source, Failure> {
        if dir.join(NODE_FILE_NAME).exists() {
            return stopped_node::open(dir);
        }
        let catalog = Catalog::read(dir).map_err(|error| {
            let exit = match error {
                CatalogError::Missing(_) | CatalogError::Newer { .. } => Exit::Usage,
                CatalogError::Damaged { .. } => Exit::Corruption,
                CatalogError::Io { .. } => Exit::Failed,
            };
            Failure::new(exit, error)
        })?;
        let mut groups = Vec::new();
        for group in catalog.groups {
            let (dir, references) = (group.dir(dir), group.references().map_err(corrupt)?);
            let files = references.into_iter().map(|run| (dir.join(run.name.file_name()), run)).collect();
            let entry = group.entry();
            groups.push(Group { id: group.id, slots: group.slots, entry, dir, files, log: Vec::new() });
        }
        let (name, cluster) = ("backup of cluster".to_owned(), catalog.cluster);
        Ok(Source { name, cluster, groups, notes: Vec::new(), _lock: None })
    }

    /// Checks every byte of every file, that each is the listed file, and that the files hold only valid keys and
    /// values of their own groups.
    ///
    /// # Errors
    /// [`Exit::Corruption`], with the file and the place in it, at the first damage. [`Exit::Failed`]: the disk does not answer.
    pub(crate) fn verify(&self, amount: &Amount) -> Result<Content, Failure> {
        amount.more(self.groups.iter().flat_map(|group| &group.files).map(|(_, file)| file.bytes).sum());
        let mut content = Content::default();
        for group in &self.groups {
            for (path, reference) in &group.files {
                let mut run = open(path, reference)?;
                ReadDisk::answer(run.verify()).map_err(failure)?;
                amount.done(reference.bytes);
            }
            let libraries = group.each_key(|saved, parts| {
                content.keys += 1;
                content.expiring += u64::from(saved.expires.is_some());
                content.bytes += saved.key.len() as u64;
                parts.each_element(saved, &mut |element| {
                    content.bytes += element.bytes() as u64;
                    Ok(())
                })
            })?;
            content.libraries.extend(libraries);
        }
        Ok(content)
    }
}

impl Group {
    /// Hands out each key once, with its value, and returns the group's libraries. Memory holds a megabyte of each
    /// file, one value, and what its log may change.
    ///
    /// # Errors
    /// As for [`Source::verify`], and what `take` says.
    pub(crate) fn each_key(
        &self,
        mut take: impl FnMut(SavedKey<'_>, &ValueParts) -> Result<(), Failure>,
    ) -> Result<Libraries, Failure> {
        let is_live =
            |saved: &SavedKey<'_>| saved.is_live || runtime::mutant!("restore.deleted_keys_come_back");
        let Some(mut newer) = Newer::of(self)? else {
            let pass = |visit: &mut Visit<'_>| self.each_entry(|_, key, value| visit(key, value));
            return each_value(pass, is_live, take);
        };
        self.each_entry(|saved, key, value| match newer.takes(saved, key, value)? {
            true => Ok(()),
            false => saved.filter(is_live).map_or(Ok(()), |saved| take(saved, &ValueParts::default())),
        })?;
        let entries = newer.into_entries(self)?;
        each_value(|visit| entries.iter().try_for_each(|(key, value)| visit(key, value)), is_live, take)
    }

    /// Visits the entries of the group's files, each with its decoded key if it is one.
    fn each_entry(
        &self,
        mut visit: impl FnMut(Option<SavedKey<'_>>, &[u8], &[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut keys = SavedKeys::default();
        let mut scans = Vec::new();
        for (path, reference) in &self.files {
            scans.push(ReadDisk::answer(open(path, reference)?.scan()).map_err(failure)?);
        }
        let mut merge: Merge<ReadFile> = ReadDisk::answer(Merge::new(scans)).map_err(failure)?;
        while let Some(item) = ReadDisk::answer(merge.peek()).map_err(failure)? {
            let odd = |what: &dyn std::fmt::Display| corrupt(format!("{}: {what}", self.dir.display()));
            let saved = keys.read(item.key, item.value).map_err(|error| odd(&error))?;
            let slot = saved.map_or(self.slots[0].0, |saved| key_slot(saved.key));
            if !self.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot)) {
                return Err(odd(&format!("a key of slot {slot}, which is not of group {}", self.id)));
            }
            visit(saved, item.key, item.value)?;
            merge.pass();
        }
        Ok(())
    }
}

/// Opens a file, and checks that it is the one that the list names.
fn open(path: &Path, reference: &FileReference) -> Result<FileStream<ReadFile>, Failure> {
    let found = match std::fs::metadata(path) {
        Ok(data) => data.len(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(corrupt(format!("{}: it is named, and is not there", path.display())));
        }
        Err(error) => {
            return Err(Failure::new(
                Exit::Failed,
                anyhow::Error::new(error).context(path.display().to_string()),
            ));
        }
    };
    if found != reference.bytes {
        let (path, bytes) = (path.display(), reference.bytes);
        return Err(corrupt(format!("{path}: has {found} bytes, and should have {bytes}")));
    }
    let run = ReadDisk::answer(FileStream::open(&ReadDisk, path)).map_err(failure)?;
    run.expect(reference).map_err(failure)?;
    Ok(run)
}

fn failure(error: SnapshotError) -> Failure {
    let exit = if error.is_corrupt() { Exit::Corruption } else { Exit::Failed };
    Failure::new(exit, error)
}

fn corrupt(what: String) -> Failure {
    Failure::new(Exit::Corruption, anyhow::anyhow!(what))
}

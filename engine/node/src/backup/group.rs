//! One replica of a group in a backup or a stopped node: its files, and the entries behind them.

use std::ops::Range;
use std::path::PathBuf;

use raft::{EntryId, Index};
use raftlog::inspect::{EntryView, RecordView, Said};
use snapshot::FileReference;

use super::{BackupError, verify_file};

/// The state of one group.
pub struct SourceGroup {
    /// The group.
    pub id: u32,
    /// The hash slots of its keys, as inclusive ranges.
    pub slots: Vec<(u16, u16)>,
    /// Where groups have split or merged, the slots that it began with. Only its files and its log tell the present ones, and
    /// `slots` has all until a reader has worked them out.
    pub first_slots: Option<Range<u16>>,
    /// The last entry that is in its files.
    pub entry: EntryId,
    /// The directory of the group's files.
    pub dir: PathBuf,
    /// The newest first.
    pub files: Vec<(PathBuf, FileReference)>,
    /// The records of a node's log that are newer than the files.
    pub log: Vec<RecordView>,
    /// The commands that a running cluster would add to that log, as a reader of the source has worked them out.
    pub due: Vec<Vec<u8>>,
    /// Its log was cut before an entry, so nothing is due.
    pub is_cut: bool,
    /// It is of a damaged shard, and may lack old keys too.
    pub(super) is_doubtful: bool,
}

impl SourceGroup {
    /// A replica without a log.
    pub(super) fn of_files(id: u32, entry: EntryId, dir: PathBuf, files: Vec<FileReference>) -> SourceGroup {
        let files = files.into_iter().map(|file| (dir.join(file.name.file_name()), file)).collect();
        SourceGroup {
            id,
            slots: Vec::new(),
            first_slots: None,
            entry,
            dir,
            files,
            log: Vec::new(),
            due: Vec::new(),
            is_cut: false,
            is_doubtful: false,
        }
    }

    /// Whether the keys of a slot are its own.
    pub fn has_slot(&self, slot: u16) -> bool {
        self.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot))
    }

    /// Its last entry.
    pub fn last(&self) -> EntryId {
        match self.log.last().map(|record| &record.said) {
            Some(&Said::Entries { term, last, .. }) => EntryId::new(term, last),
            _ => self.entry,
        }
    }

    /// Drops the entries from `index` on.
    pub fn cut_before(&mut self, index: Index) -> Result<(), BackupError> {
        if index <= self.entry.index {
            return Err(self.too_late());
        }
        self.log.retain_mut(|record| {
            let Said::Entries { first, last, .. } = &mut record.said else { return false };
            *last = Index(index.0 - 1).min(*last);
            first <= last
        });
        self.is_cut = true;
        Ok(())
    }

    pub(super) fn too_late(&self) -> BackupError {
        BackupError::Directory(format!(
            "group {} cannot go back that far: {} has its state at entry {}, and none before. Try another node, or a backup",
            self.id,
            self.dir.display(),
            self.entry.index
        ))
    }

    /// Checks every byte of every file and entry.
    pub(super) fn verify(&self) -> Result<(), BackupError> {
        self.files.iter().try_for_each(|(path, file)| verify_file(path, file))?;
        self.log.iter().try_for_each(|record| entries(record).map(drop))
    }
}

/// Reads and checks the entries of a record.
pub fn entries(record: &RecordView) -> Result<Vec<EntryView>, BackupError> {
    record.entries().map_err(|error| {
        let kind = if error.kind() == std::io::ErrorKind::InvalidData {
            BackupError::Damaged
        } else {
            BackupError::Disk
        };
        kind(format!("{} at byte {}: {error}", record.path.display(), record.body_offset))
    })
}

//! Looking into a log that nobody writes, for tools: what a start would make of it, and every record in it.
//!
//! Nothing is changed, by construction: files are opened for reading only, and what recovery asks of the disk beyond reads
//! is refused or left undone. It is recovery's own code that decides what counts, so tool and start agree.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use raft::{Check, EntryId, EntryKind, GroupId, Index, NodeId, Term, entries};
use runtime::{File, ReadDisk, ReadFile};

use crate::{
    OpenError, Options, Recovered,
    disk::salvage,
    format::{BLOCK, BLOCK_U64, RecordHeader, RecordKind, record_flags, usize_of},
    index::{group::GroupLog, records::Record},
    recovery::{
        log_end::{ValidLog, find_valid_log},
        recovered::describe,
        replay::replay,
        scan::ScannedBatch,
        survey::Survey,
    },
};

mod verify;

pub use verify::{Damage, Verified};

/// A log as it lies on the disk.
pub struct Inspection {
    survey: Survey<ReadFile>,
    valid_log: ValidLog,
    recovered: Recovered,
    groups: BTreeMap<GroupId, GroupLog>,
}

/// What a slot file is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotState {
    /// Its segment counts.
    Live,
    /// What is in it is not needed any more, or was never acknowledged.
    Free,
}

/// One slot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotView {
    /// The file.
    pub path: PathBuf,
    /// Its number.
    pub slot: u64,
    /// Its size in bytes.
    pub file_bytes: u64,
    /// Whether it counts.
    pub state: SlotState,
    /// Its segment's number; 0 for one that never held a segment, or whose header is gone.
    pub segment: u64,
    /// The start that wrote the segment.
    pub boot_epoch: u64,
    /// The first batch, and the last one that counts; only of a live slot.
    pub batches: Option<(u64, u64)>,
    /// Where the last batch that counts ends, in bytes; 0 if none does.
    pub end_offset: u64,
}

/// One record of a batch that counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordView {
    /// The file it stands in.
    pub path: PathBuf,
    /// The batch.
    pub batch: u64,
    /// Where in the file the batch begins, in bytes.
    pub batch_offset: u64,
    /// Where in the file the record's body begins, in bytes.
    pub body_offset: u64,
    /// How long it is, in bytes.
    pub body_bytes: u64,
    /// The group; 0 too for what concerns no group.
    pub group: GroupId,
    /// The incarnation of the replica that wrote it.
    pub incarnation: u32,
    /// What it says.
    pub said: Said,
}

/// What a record says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Said {
    /// Entries `first ..= last`, all of this term. A later record may have replaced them.
    Entries {
        /// The term.
        term: Term,
        /// The first index.
        first: Index,
        /// The last index.
        last: Index,
    },
    /// Term, vote and commit index.
    HardState {
        /// The term.
        term: Term,
        /// Whom the replica voted for.
        vote: Option<NodeId>,
        /// The commit index, as far as it was worth a note.
        commit: Index,
    },
    /// Everything up to this entry is dropped.
    Compact(EntryId),
    /// A snapshot at this entry.
    Snapshot(EntryId),
    /// The state of a group at a checkpoint: term and vote.
    CheckpointRow {
        /// The term.
        term: Term,
        /// Whom the replica voted for.
        vote: Option<NodeId>,
    },
    /// Everything from this index on could not be read any more; 0: not even the snapshot.
    Truncate(Index),
    /// The segments that a checkpoint counts on.
    SegmentTable,
    /// What lives in one of them.
    SegmentIndex,
}

/// One entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryView {
    /// Its id.
    pub id: EntryId,
    /// What it is.
    pub kind: EntryKind,
    /// Its command.
    pub command: Vec<u8>,
}

impl RecordView {
    /// The entries that it names, verified; none if it is of another kind.
    ///
    /// # Errors
    /// The file cannot be read, or the bytes are not what was written: `InvalidData`.
    pub fn entries(&self) -> io::Result<Vec<EntryView>> {
        let Said::Entries { first, last, .. } = self.said else { return Ok(Vec::new()) };
        let file = ReadDisk::answer(runtime::Disk::open(&ReadDisk, &self.path))?;
        let len = usize::try_from(self.body_bytes).map_err(io::Error::other)?;
        let body = ReadDisk::answer(file.read_at(self.body_offset, len))?;
        let mut list = Vec::new();
        for entry in entries(&body, Check::Checksum) {
            let entry =
                entry.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
            if !(first..=last).contains(&entry.id.index) {
                continue; // dropped since
            }
            list.push(EntryView { id: entry.id, kind: entry.kind, command: entry.command.to_vec() });
        }
        Ok(list)
    }
}

impl Inspection {
    /// Reads the log in `dir` as a start would. `options` say whose it must be; its sizes do not matter.
    ///
    /// # Errors
    /// [`OpenError`], as [`Log::open`](crate::Log::open) would give it: file and offset are in it. A directory that is not
    /// there is an error, too.
    pub fn of(dir: &Path, options: &Options) -> Result<Inspection, OpenError> {
        let mut survey = ReadDisk::answer(Survey::of(&ReadDisk, dir, options))?;
        survey.use_indexes = false; // all of it is looked at
        let valid_log = ReadDisk::answer(find_valid_log(&mut survey, dir, options.past))?;
        let mut replayed = replay(&survey, &valid_log);
        let recovered = describe(dir, &mut replayed, &survey, &valid_log)?;
        Ok(Inspection { survey, valid_log, recovered, groups: replayed.groups })
    }

    /// Every group as of the end of the log, and what recovery saw.
    #[must_use]
    pub fn recovered(&self) -> &Recovered {
        &self.recovered
    }

    /// Every slot file, by number.
    #[must_use]
    pub fn slots(&self) -> Vec<SlotView> {
        let live: BTreeMap<u64, u64> =
            self.valid_log.segments.iter().map(|valid| (valid.segment, valid.limit)).collect();
        let mut slots = Vec::new();
        for (segment, found) in &self.survey.segments {
            let end = live.get(segment).map(|limit| self.survey.walk(*segment).end_at(&found.header, *limit));
            slots.push(SlotView {
                state: if end.is_some() { SlotState::Live } else { SlotState::Free },
                segment: *segment,
                boot_epoch: found.header.boot_epoch,
                batches: end.map(|end| (found.header.first_batch_seq, end.last_seq)),
                end_offset: end.map_or(0, |end| end.offset),
                ..blank(&found.slot)
            });
        }
        let headless = self.survey.headless.iter().map(|headless| &headless.slot);
        slots.extend(headless.chain(&self.survey.unused).chain(&self.survey.unreadable).map(blank));
        slots.sort_unstable_by_key(|slot| slot.slot);
        slots
    }

    /// Hands out every record of every batch that counts, in the order they were written, until `each` says no.
    pub fn records(&self, mut each: impl FnMut(RecordView) -> bool) {
        for (path, _, batch) in self.batches() {
            for record in &batch.records {
                if !each(view(path, batch, record)) {
                    return;
                }
            }
        }
    }

    /// Where the entries of `group` behind `after` stand, as far as its log goes, in their order. No later record has replaced them.
    #[must_use]
    pub fn entries_behind(&self, group: GroupId, after: Index) -> Vec<RecordView> {
        let Some(log) = self.groups.get(&group) else { return Vec::new() };
        let batches = self.batches().map(|(path, _, batch)| (batch.header.batch_seq, (path, batch)));
        let batches: BTreeMap<u64, (&Path, &ScannedBatch)> = batches.collect();
        let place = |record: &Record| {
            let (path, batch) = batches[&record.batch.0];
            let batch_offset = u64::from(batch.header.block) * BLOCK_U64;
            RecordView {
                path: path.to_owned(),
                batch: record.batch.0,
                batch_offset,
                body_offset: batch_offset + u64::from(record.body_offset),
                body_bytes: u64::from(record.body_bytes),
                group,
                incarnation: log.incarnation,
                said: Said::Entries { term: record.term, first: record.first, last: record.last() },
            }
        };
        log.records_from(Index(after.0 + 1)).map(place).collect()
    }

    /// Whether an entry was relocated, so that its batch is later than the one that it was first written in.
    #[must_use]
    pub fn is_relocated(&self, group: GroupId, index: Index) -> bool {
        self.groups
            .get(&group)
            .and_then(|log| log.records_from(index).next())
            .is_some_and(|record| record.moved)
    }

    /// The first batch that was written at or after `unix_ms`, or one beyond all. `None`: the batches around that time carry none.
    #[must_use]
    pub fn first_batch_since(&self, unix_ms: u64) -> Option<u64> {
        const WALL_TIME_US_MIN: u64 = 1_000_000_000_000_000;
        let mut is_certain = true;
        for (_, _, ScannedBatch { header, records, .. }) in self.batches() {
            if header.time_us < WALL_TIME_US_MIN {
                is_certain &= !records
                    .iter()
                    .any(|record| RecordKind::from_byte(record.kind) == Some(RecordKind::Entries));
            } else if header.time_us / 1000 < unix_ms {
                is_certain = true;
            } else {
                return is_certain.then_some(header.batch_seq);
            }
        }
        is_certain.then_some(u64::MAX)
    }

    /// Every batch that counts, with its file.
    fn batches(&self) -> impl Iterator<Item = (&Path, &ReadFile, &ScannedBatch)> {
        self.valid_log.segments.iter().flat_map(|valid| {
            let slot = &self.survey.segments[&valid.segment].slot;
            let batches = self.survey.batches(*valid).iter();
            batches.map(move |batch| (slot.path.as_path(), &slot.file, batch))
        })
    }
}

fn blank<F>(slot: &crate::writer::segments::Slot<F>) -> SlotView {
    SlotView {
        path: slot.path.clone(),
        slot: slot.number,
        file_bytes: slot.file_bytes,
        state: SlotState::Free,
        segment: 0,
        boot_epoch: 0,
        batches: None,
        end_offset: 0,
    }
}

fn view(path: &Path, batch: &ScannedBatch, record: &RecordHeader) -> RecordView {
    let batch_offset = u64::from(batch.header.block) * BLOCK_U64;
    let id = EntryId::new(Term(record.term), Index(record.first_index));
    let vote = (record.flags & record_flags::HAS_VOTE != 0).then_some(NodeId(record.aux));
    let said = match RecordKind::from_byte(record.kind).expect("checked by decode_directory") {
        RecordKind::Entries => Said::Entries {
            term: id.term,
            first: id.index,
            last: Index(record.first_index + u64::from(record.count) - 1),
        },
        RecordKind::HardState => Said::HardState { term: id.term, vote, commit: Index(record.commit) },
        RecordKind::Compact => Said::Compact(id),
        RecordKind::Snapshot => Said::Snapshot(id),
        RecordKind::Truncate => Said::Truncate(id.index),
        RecordKind::CheckpointRow => Said::CheckpointRow { term: id.term, vote },
        RecordKind::SegmentTable => Said::SegmentTable,
        RecordKind::SegmentIndex => Said::SegmentIndex,
    };
    RecordView {
        path: path.to_owned(),
        batch: batch.header.batch_seq,
        batch_offset,
        body_offset: batch_offset + u64::from(record.body_offset),
        body_bytes: u64::from(record.body_bytes),
        group: GroupId(u32::try_from(record.group).expect("checked by decode_directory")),
        incarnation: record.incarnation,
        said,
    }
}

/// The whole batch, as it is on the disk.
fn batch_bytes(file: &ReadFile, batch: &ScannedBatch) -> io::Result<runtime::Buffer> {
    let offset = u64::from(batch.header.block) * BLOCK_U64;
    let read = salvage::read(file, offset, usize_of(batch.header.blocks) * BLOCK, usize::MAX);
    Ok(ReadDisk::answer(read)?.bytes)
}

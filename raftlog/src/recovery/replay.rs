//! Rebuilds the state of every group from the valid batches.

use std::{collections::BTreeMap, rc::Rc};

use raft::{EntryId, GroupId, HardState, Index, NodeId, Term};
use runtime::File;

use crate::{
    BatchSeq, Lost,
    format::{BatchHeader, CheckpointRow, RecordHeader, RecordKind, record_flags, standing},
    index::{group::GroupLog, records::Record},
    recovery::{
        damage::{GroupDamage, LostRows, TermsBefore},
        indexed::IndexedRow,
        log_end::ValidLog,
        scan::ScannedBatch,
        survey::Survey,
    },
};

/// The result of a replay.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    pub(crate) groups: BTreeMap<GroupId, GroupLog>,
    /// The entries that groups lost and must get back from their peers.
    pub(crate) lost: BTreeMap<GroupId, Vec<Lost>>,
    /// The groups that may have lost something.
    damaged_groups: BTreeMap<GroupId, GroupDamage>,
    /// The previous term of each record so far. Kept only if there is a gap before the checkpoint.
    before: Option<TermsBefore>,
}

/// Replays the batches of `valid_log`.
///
/// Batches before the checkpoint contribute only entries. The checkpoint's rows hold the rest, and clip the
/// entries found so far. Dead entries in surviving segments are harmless: their replacements come later, or a
/// row clips them. Segments with only dead entries may be gone, so entries may be missing during replay, but
/// not at its end.
pub(crate) fn replay<F: File>(survey: &Survey<F>, valid_log: &ValidLog) -> Replayed {
    let mut replayed = Replayed { before: valid_log.has_gaps.then(TermsBefore::new), ..Replayed::default() };
    let (begin, end) = valid_log.checkpoint.unwrap_or((0, 0));
    for valid in &valid_log.segments {
        if let Some(indexed) = valid_log.indexed.get(&valid.segment) {
            indexed.rows.iter().for_each(|row| replayed.apply_row(row));
        }
        for batch in survey.batches(*valid) {
            let seq = batch.header.batch_seq;
            let in_checkpoint = (begin..=end).contains(&seq);
            replayed.apply(batch, |kind| match kind {
                RecordKind::Entries => true,
                RecordKind::CheckpointRow => in_checkpoint,
                _ => seq > end,
            });
        }
    }
    if valid_log.has_late_gaps {
        replayed.mark_all_damaged();
    }
    replayed.settle(&valid_log.lost_rows);
    replayed
}

impl Replayed {
    /// A batch after the checkpoint is missing, and may have held entries of any group.
    fn mark_all_damaged(&mut self) {
        for group in self.groups.keys() {
            self.damaged_groups.entry(*group).or_default().lose_entries();
        }
    }

    fn settle(&mut self, rows: &LostRows) {
        for (group, damage) in &self.damaged_groups {
            let log = self.groups.get_mut(group).expect("only known groups are damaged");
            let lost = damage.settle(*group, log, rows);
            runtime::mark!("log.group_whole", lost.is_empty());
            if !lost.is_empty() {
                runtime::mark!("log.group_lost");
                self.lost.insert(*group, lost);
            }
        }
        for log in self.groups.values_mut() {
            log.set_needs(log.compacted.index, log.compacted.index);
            // The commit index is only a hint, and must not point beyond the log.
            log.hard_state.commit = log.hard_state.commit.min(log.last.index);
        }
    }

    /// Applies one row of a segment's index.
    fn apply_row(&mut self, indexed: &IndexedRow) {
        let row = &indexed.row;
        let log = self.groups.entry(row.group).or_default();
        if let Some(before) = &mut self.before {
            before.insert((row.group, row.first, row.batch), row.before);
        }
        if indexed.memberships.is_none() {
            self.damaged_groups.entry(row.group).or_default().lose_configurations(row.first, row.batch);
        }
        let record = Record {
            first: row.first,
            count: row.count,
            cut: row.cut,
            moved: row.moved,
            memberships: row.memberships,
            term: row.term,
            batch: row.batch,
            body_offset: row.body_offset,
            body_bytes: row.body_bytes,
        };
        add_entries(log, row.incarnation, record, indexed.memberships.as_deref().unwrap_or_default());
    }

    fn apply(&mut self, batch: &ScannedBatch, counts: impl Fn(RecordKind) -> bool) {
        for (place, record) in batch.records.iter().enumerate() {
            let kind = RecordKind::from_byte(record.kind).expect("checked by decode_directory");
            if !counts(kind) || matches!(kind, RecordKind::SegmentTable | RecordKind::SegmentIndex) {
                continue;
            }
            let group = GroupId(u32::try_from(record.group).expect("checked by decode_directory"));
            let log = self.groups.entry(group).or_default();
            let is_damaged = batch.is_damaged(place);
            let is_row = kind == RecordKind::CheckpointRow;
            let damage = if is_damaged || (is_row && self.before.is_some()) {
                Some(self.damaged_groups.entry(group).or_default())
            } else {
                self.damaged_groups.get_mut(&group)
            };
            if let Some(before) = self.before.as_mut().filter(|_| kind == RecordKind::Entries) {
                let key = (group, Index(record.first_index), BatchSeq(batch.header.batch_seq));
                before.insert(key, Term(record.commit));
            }
            apply_record(log, damage, batch, place, is_damaged);
            if is_row
                && let (Some(before), false) = (&self.before, is_damaged)
                && let Some(damage) = self.damaged_groups.get_mut(&group)
            {
                damage.on_checkpoint_row(group, log, before);
            }
        }
    }
}

/// Applies the record at `place` of `batch` to its group. `damage` must be given if the body `is_damaged`.
fn apply_record(
    log: &mut GroupLog,
    damage: Option<&mut GroupDamage>,
    batch: &ScannedBatch,
    place: usize,
    is_damaged: bool,
) {
    let (record, body) = (&batch.records[place], batch.body(place));
    let id = EntryId::new(Term(record.term), Index(record.first_index));
    let released = &mut |_: &Record| {};
    match RecordKind::from_byte(record.kind).expect("checked by decode_directory") {
        RecordKind::Entries => {
            if let Some(damage) = damage {
                if record.flags & record_flags::RELOCATED == 0 {
                    damage.on_append(id.index);
                }
                if is_damaged {
                    damage.lose_configurations(id.index, BatchSeq(batch.header.batch_seq));
                }
            }
            add_entries(log, record.incarnation, entries_record(&batch.header, record), body);
        }
        RecordKind::HardState if runtime::mutant!("log.hard_states_not_replayed") => {}
        RecordKind::HardState => log.hard_state = hard_state(record),
        RecordKind::Compact => log.compact(id, released),
        RecordKind::Snapshot if is_damaged => {
            damage.into_iter().for_each(|damage| damage.lose_snapshot(id.index));
        }
        RecordKind::Snapshot => {
            let resets = record.flags & record_flags::RESET != 0;
            damage.into_iter().for_each(|damage| damage.on_snapshot(resets));
            log.set_snapshot(id, Rc::from(body), resets, released);
        }
        RecordKind::Truncate => {
            damage.into_iter().for_each(|damage| damage.on_append(id.index.max(Index(1))));
            log.lose(id.index, released);
        }
        RecordKind::CheckpointRow if is_damaged => {
            damage.into_iter().for_each(|damage| damage.lose_snapshot(Index::ZERO));
            log.restart_after(EntryId::ZERO, released);
            log.hard_state = hard_state(record);
        }
        RecordKind::CheckpointRow => apply_row(log, record, body),
        RecordKind::SegmentTable | RecordKind::SegmentIndex => {}
    }
}

/// `memberships`: the configurations among the entries.
fn add_entries(log: &mut GroupLog, incarnation: u32, record: Record, memberships: &[u8]) {
    let memberships = raft::entries(memberships, raft::Check::Shape).flatten();
    let memberships = memberships.map(|entry| (entry.id.index, Rc::from(entry.command)));
    if record.moved && !runtime::mutant!("log.relocation_truncates") {
        runtime::mark!("log.put_back");
        log.replay_relocated(incarnation, record, memberships);
    } else if incarnation == log.incarnation && record.last() <= log.compacted.index {
        // The log never writes entries that are already compacted, and none of them would be live.
    } else {
        log.append(incarnation, record, &mut |_| {});
        log.memberships.extend(memberships);
    }
}

fn entries_record(batch: &BatchHeader, record: &RecordHeader) -> Record {
    Record {
        first: Index(record.first_index),
        count: record.count,
        cut: false,
        moved: record.flags & record_flags::RELOCATED != 0,
        memberships: record.flags & record_flags::MEMBERSHIP != 0,
        term: Term(record.term),
        batch: BatchSeq(batch.batch_seq),
        body_offset: record.body_offset,
        body_bytes: record.body_bytes,
    }
}

fn hard_state(record: &RecordHeader) -> HardState {
    let voted = record.flags & record_flags::HAS_VOTE != 0;
    HardState {
        term: Term(record.term),
        vote: voted.then_some(NodeId(record.aux)),
        commit: Index(record.commit),
        standing: standing(record.flags),
    }
}

fn apply_row(log: &mut GroupLog, record: &RecordHeader, body: &[u8]) {
    let (front, snapshot) = body.split_at(size_of::<CheckpointRow>());
    let row: CheckpointRow = bytemuck::pod_read_unaligned(front);
    let id = |term, index| EntryId::new(Term(term), Index(index));
    log.hard_state = hard_state(record);
    log.clip(
        record.incarnation,
        id(row.compacted_term, row.compacted_index),
        id(row.last_term, row.last_index),
    );
    let has_snapshot = record.flags & record_flags::HAS_SNAPSHOT != 0;
    log.snapshot = has_snapshot.then(|| (id(row.snapshot_term, row.snapshot_index), Rc::from(snapshot)));
}

//! Works out which entries a group has lost to damage, and what is left of the group.
//!
//! A checkpoint row says where a group's log starts and ends, but not which entries were replaced in between.
//! After a gap, replay may therefore show dead entries whose replacements are lost. So, from the row's last
//! entry down, each record must have the term that its successor names as the previous term. Such a record is
//! the right one wherever it was found (Log Matching, Raft Figure 3).
//!
//! The index at which this chain breaks is a **seam**. Unless everything below the seam is compacted, the
//! group drops its entries and gets them back from its peers.

use std::{collections::BTreeMap, fmt};

use raft::{EntryId, GroupId, Index, Standing, Term};

use crate::{
    BatchSeq,
    format::IndexRow,
    index::{group::GroupLog, records::Record},
};

/// The term of the entry before a record's first one, by group, first index and batch.
pub(crate) type TermsBefore = BTreeMap<(GroupId, Index, BatchSeq), Term>;

/// A seam after all entries, including unknown ones.
const ALL: Index = Index(u64::MAX);

/// The possible damage to one group, tracked during replay.
#[derive(Debug, Default)]
pub(crate) struct GroupDamage {
    /// Entries from this index on are right. Earlier ones may be wrong or missing.
    seam: Option<Index>,
    /// The group's snapshot or checkpoint row cannot be read.
    is_snapshot_lost: bool,
    /// The index of that snapshot.
    lost_snapshot_index: Index,
    /// Records with configurations that cannot be read: each one's first index and batch.
    unreadable: Vec<(Index, BatchSeq)>,
}

impl GroupDamage {
    /// Finds the seam of `group`, whose log was just clipped to a checkpoint row.
    pub(crate) fn on_checkpoint_row(&mut self, group: GroupId, log: &GroupLog, before: &TermsBefore) {
        let live_from = log.compacted.index.next();
        let (mut from, mut term) = (log.last.index.next(), Some(log.last.term));
        for record in log.records().rev() {
            if record.last().next() != from || Some(record.term) != term {
                break;
            }
            from = record.first.max(live_from);
            term = before.get(&(group, record.first, record.batch)).copied();
        }
        self.seam = (from > live_from).then_some(from);
        runtime::mark!("log.seam", self.seam.is_some());
    }

    /// Notes that entries from `first` on are replaced.
    pub(crate) fn on_append(&mut self, first: Index) {
        self.seam = self.seam.map(|seam| seam.min(first));
    }

    /// Notes that any entry may be wrong or missing.
    pub(crate) fn lose_entries(&mut self) {
        self.seam = Some(ALL);
    }

    /// Notes that the group's checkpoint row, or its snapshot at `index`, cannot be read.
    pub(crate) fn lose_snapshot(&mut self, index: Index) {
        self.is_snapshot_lost = true;
        self.lost_snapshot_index = self.lost_snapshot_index.max(index);
    }

    /// Notes a readable snapshot. `resets`: the log restarts after it.
    pub(crate) fn on_snapshot(&mut self, resets: bool) {
        self.is_snapshot_lost = false;
        if resets {
            self.seam = None;
        }
    }

    /// Notes that the configurations in the record of `batch` that starts at `first` cannot be read.
    pub(crate) fn lose_configurations(&mut self, first: Index, batch: BatchSeq) {
        self.unreadable.push((first, batch));
    }

    /// Whether the damage affects the fully replayed `log`.
    fn matters(&self, log: &GroupLog) -> bool {
        let live_from = log.compacted.index.next();
        self.is_snapshot_lost
            || self.seam.is_some_and(|seam| seam > live_from) && !runtime::mutant!("log.seam_ignored")
            || self.unreadable(log).next().is_some()
            || log.missing_range().is_some()
    }

    /// The records of `log` whose configurations cannot be read.
    fn unreadable<'a>(&'a self, log: &'a GroupLog) -> impl Iterator<Item = &'a Record> {
        let live_from = log.compacted.index.next();
        self.unreadable.iter().filter_map(move |(first, batch)| {
            let record = log.records_from((*first).max(live_from)).next();
            record.filter(|record| record.batch == *batch)
        })
    }

    /// The needed entries that `log` has lost. `rows` are the records that were in the gaps.
    fn lost(&self, group: GroupId, log: &GroupLog, rows: &LostRows) -> Vec<Lost> {
        let (live_from, last) = (log.compacted.index.next(), log.last.index);
        let range = |first, last| Lost { group, first, last, term: None };
        if self.is_snapshot_lost {
            let last = last.max(self.lost_snapshot_index);
            return vec![range(Index(1), Some(last).filter(|last| *last > Index::ZERO))];
        }
        if self.seam == Some(ALL) {
            return vec![range(live_from, None)];
        }
        let records = self.unreadable(log).map(|record| {
            let first = record.first.max(live_from);
            Lost { term: Some(record.term), ..range(first, Some(record.last())) }
        });
        let mut lost: Vec<Lost> = records.collect();
        if let Some(seam) = self.seam.filter(|seam| *seam > live_from) {
            let known = rows.of(group, (live_from, last), log);
            lost.extend(known.unwrap_or_else(|| vec![range(live_from, Some(seam.previous()))]));
        }
        if let (true, Some((first, last))) = (lost.is_empty(), log.missing_range()) {
            lost.push(range(first, Some(last)));
        }
        lost
    }

    /// Ends the replay of a group. If the damage affects it, keeps only its hard state and snapshot, marks it
    /// as recovering, and returns the lost entries. `rows` are the records that were in the gaps.
    pub(crate) fn settle(&self, group: GroupId, log: &mut GroupLog, rows: &LostRows) -> Vec<Lost> {
        // Entries that the snapshot covers are not needed.
        let snapshot = log.snapshot.as_ref().map(|(id, _)| *id).filter(|_| !self.is_snapshot_lost);
        if let Some(id) = snapshot
            && log.term_at(id.index) == Some(id.term)
            && self.seam.is_none_or(|seam| seam <= id.index.next())
            && self.matters(log)
        {
            log.compact(id, &mut |_| {});
        }
        if !self.matters(log) {
            return Vec::new();
        }
        let lost = self.lost(group, log, rows);
        if self.is_snapshot_lost {
            log.snapshot = None;
        }
        log.lose_from(snapshot.unwrap_or(EntryId::ZERO));
        lost
    }
}

impl GroupLog {
    /// Drops all entries, restarts the log after `id`, and marks the group as recovering.
    pub(crate) fn lose_from(&mut self, id: EntryId) {
        self.restart_after(id, &mut |_| {});
        self.hard_state.commit = id.index;
        if self.hard_state.standing != Standing::Faulted && !runtime::mutant!("log.loss_forgotten") {
            self.hard_state.standing = Standing::Recovering;
        }
    }
}

/// A range of one group's entries that were durable and cannot be read any more. Every lost entry is in some
/// range. A range without a term may include readable entries that cannot be trusted without the lost ones.
/// Damage to entries in old segments shows only when they are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lost {
    /// The group.
    pub group: GroupId,
    /// The first index.
    pub first: Index,
    /// The last index; `None` if the record of that is lost too.
    pub last: Option<Index>,
    /// The term of all of them, if it is known.
    pub term: Option<Term>,
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Lost { group, first, .. } = self;
        match self.last {
            None => write!(f, "all entries of group {group} from {first} on")?,
            Some(last) if last == *first => write!(f, "entry {first} of group {group}")?,
            Some(last) => write!(f, "entries {first}..={last} of group {group}")?,
        }
        self.term.map_or(Ok(()), |term| write!(f, ", of term {term}"))
    }
}

impl Lost {
    /// The entries of a record of `count` entries of one term.
    pub(crate) fn record(group: GroupId, first: Index, count: u32, term: Term) -> Lost {
        let last = Some(Index((first.0 + u64::from(count)).saturating_sub(1)));
        Lost { group, first, last, term: Some(term) }
    }
}

/// The records that were in the gaps, as far as they are known.
#[derive(Debug, Default)]
pub(crate) struct LostRows {
    /// The live records of missing segments, from their indexes.
    pub(crate) rows: Vec<IndexRow>,
    /// Some gap has no index.
    pub(crate) is_incomplete: bool,
}

impl LostRows {
    /// The entries in `first..=last` of `group` that were only in the gaps; `None` if that is unknown.
    pub(crate) fn of(
        &self,
        group: GroupId,
        (first, last): (Index, Index),
        log: &GroupLog,
    ) -> Option<Vec<Lost>> {
        if self.is_incomplete {
            return None;
        }
        let mut lost: Vec<Lost> = Vec::new();
        for row in self.rows.iter().filter(|row| row.group == group) {
            let row_last = Index((row.first.0 + u64::from(row.count)).saturating_sub(1));
            // Another copy of the entry, or an entry that replaced it.
            let is_here = |record: &Record| record.term == row.term || record.batch > row.batch;
            for index in (row.first.max(first).0..=row_last.min(last).0).map(Index) {
                if !log.record_at(index).is_some_and(is_here) {
                    lost.push(Lost::record(group, index, 1, row.term));
                }
            }
        }
        lost.sort_unstable_by_key(|range| (range.first, range.term));
        lost.dedup_by(|next, before| {
            let joins = before.term == next.term && before.last.is_some_and(|last| next.first <= last.next());
            if joins {
                before.last = before.last.max(next.last);
            }
            joins
        });
        (!lost.is_empty()).then_some(lost)
    }
}

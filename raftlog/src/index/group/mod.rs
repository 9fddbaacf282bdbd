//! One group's part of the index: its cursors, its hard state, and the locations of its live entries.
//!
//! Writing a record and replaying it run the same operations, so a recovered group equals the running one.
//! Entries may be missing during replay, because segments with only dead entries are gone. At its end none
//! may be missing ([`GroupLog::missing_range`]).

use std::rc::Rc;

use raft::{EntryId, GroupId, HardState, Index, Term, TermRun};

use crate::{
    BatchSeq,
    index::{
        cache::Need,
        records::{Record, Records},
    },
};

/// One group's part of the log. The fields that an append needs share the first cache line: with a thousand
/// active groups, every append misses the CPU's cache.
#[derive(Debug, Default)]
#[repr(C, align(64))]
pub(crate) struct GroupLog {
    pub(crate) last: EntryId,
    records: Records,
    /// The newest entry that the state machine no longer needs from the cache.
    applied: Index,
    /// How many entries up to `applied` some peer may lack.
    unreplicated: u32,
    pub(crate) incarnation: u32,
    pub(crate) compacted: EntryId,
    pub(crate) hard_state: HardState,
    pub(crate) snapshot: Option<(EntryId, Rc<[u8]>)>,
    /// The configurations in `(compacted, last]`, ascending. Collected during replay, for the caller of
    /// `open`.
    pub(crate) memberships: Vec<(Index, Rc<[u8]>)>,
}

const _: () = assert!(std::mem::offset_of!(GroupLog, compacted) <= 64, "what comes before it fits a line");

impl GroupLog {
    /// Reads the memory that the next append overwrites.
    #[inline]
    pub(crate) fn prefetch(&self) -> Option<Record> {
        self.records.peek_next()
    }

    /// Notes that the state machine is done with entries up to `applied`, and every peer has those up to
    /// `held`.
    pub(crate) fn applied(&mut self, applied: Index, held: Index) {
        self.set_needs(self.applied.max(applied.min(self.last.index)), held);
    }

    /// Sets both cursors. Entries up to the lower one are no longer needed in the cache.
    pub(crate) fn set_needs(&mut self, applied: Index, held: Index) {
        self.applied = applied;
        self.unreplicated = u32::try_from(applied.0.saturating_sub(held.0)).unwrap_or(u32::MAX);
    }

    fn set_applied(&mut self, applied: Index) {
        self.set_needs(applied, Index(self.applied.0 - u64::from(self.unreplicated)));
    }

    /// Why the entry at `index` is still needed. No earlier entry is needed more urgently.
    pub(crate) fn need(&self, index: Index) -> Need {
        let index = index.min(self.last.index); // truncated entries are not needed
        if index > self.applied {
            Need::Apply
        } else if index.0 + u64::from(self.unreplicated) > self.applied.0 {
            Need::Send
        } else {
            Need::Nothing
        }
    }

    /// The live records, in order.
    pub(crate) fn records(&self) -> impl DoubleEndedIterator<Item = &Record> {
        self.records.iter()
    }

    /// The records from the one that holds `index` on.
    pub(crate) fn records_from(&self, index: Index) -> impl Iterator<Item = &Record> {
        self.records[self.position_of(index)..].iter()
    }

    /// The position of the first record that ends at or after `index`. Each record has at least one entry,
    /// which bounds the search from below. So reading recent entries is fast even in a long log.
    fn position_of(&self, index: Index) -> usize {
        let newest = self.records.last().map_or(index, Record::last);
        let behind = usize::try_from((newest.0 + 1).saturating_sub(index.0)).unwrap_or(usize::MAX);
        let (mut from, mut to) = (self.records.len().saturating_sub(behind), self.records.len());
        while from < to {
            let middle = from.midpoint(to);
            if self.records[middle].last() < index { from = middle + 1 } else { to = middle }
        }
        runtime::assert_in_tests!(from == self.records.partition_point(|record| record.last() < index));
        from
    }

    /// The newest entry in a batch up to `issued`, or the compacted index if there is none.
    pub(crate) fn visible(&self, issued: BatchSeq) -> Index {
        let newest = self.records.iter().rev().find(|record| record.batch <= issued);
        newest.map_or(self.compacted.index, Record::last)
    }

    /// The term of the entry at `index`, which may be the last compacted one.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.compacted.index {
            return Some(self.compacted.term);
        }
        self.record_at(index).map(|record| record.term)
    }

    /// The term of the entry before `first`; 0 if there is none, or for another incarnation.
    pub(crate) fn term_before(&self, incarnation: u32, first: Index) -> Term {
        if incarnation != self.incarnation {
            return Term(0);
        }
        self.term_at(first.previous()).unwrap_or_default()
    }

    /// The record that holds the entry at `index`.
    pub(crate) fn record_at(&self, index: Index) -> Option<&Record> {
        self.records_from(index).next().filter(|record| record.first <= index)
    }

    /// Appends `record`, after dropping all entries from its first index on.
    pub(crate) fn append(&mut self, incarnation: u32, record: Record, released: &mut impl FnMut(&Record)) {
        self.enter_incarnation(incarnation, released);
        self.truncate(record.first, released);
        self.push(record);
    }

    /// Appends `record`, which follows the last entry.
    #[inline]
    pub(crate) fn push(&mut self, record: Record) {
        self.last = EntryId::new(record.term, record.last());
        self.records.push(record);
    }

    /// Drops all entries from `first` on, so that `first` can be appended.
    ///
    /// # Panics
    /// If the append would skip an index, overlap compacted entries, or belong to an earlier incarnation.
    #[cold]
    pub(crate) fn truncate_for_append(
        &mut self,
        group: GroupId,
        incarnation: u32,
        first: EntryId,
        released: &mut impl FnMut(&Record),
    ) {
        self.enter_incarnation(incarnation, released);
        assert!(self.incarnation == incarnation, "group {group}: incarnation {incarnation} is over");
        assert!(
            self.compacted.index < first.index && first.index <= self.last.index.next(),
            "group {group}: {first} does not continue {}, compacted to {}",
            self.last,
            self.compacted
        );
        self.truncate(first.index, released);
    }

    /// Replays the relocated `record`: puts its entries at their indexes and keeps later records. A record
    /// that it overlaps is an older copy of the same entries, or is dead from the overlap to its end.
    pub(crate) fn replay_relocated(
        &mut self,
        incarnation: u32,
        record: Record,
        memberships: impl Iterator<Item = (Index, Rc<[u8]>)>,
    ) {
        if incarnation < self.incarnation {
            return;
        }
        self.enter_incarnation(incarnation, &mut |_| {});
        let (first, last) = (record.first, record.last());
        let mut at = self.position_of(first);
        if let Some(other) = self.records.get(at)
            && other.first <= first
            && other.term == record.term
            && other.last() > last
        {
            return; // a longer copy was appended after the relocation read its entries
        }
        let mut dead_to = last;
        if let Some(other) = self.records.get_mut(at)
            && other.first < first
        {
            dead_to = dead_to.max(other.last());
            other.count = u32::try_from(first.0 - other.first.0).expect("fewer entries than it had");
            other.cut = true;
            at += 1;
        }
        let dead = at..at + self.records[at..].partition_point(|other| other.first <= last);
        dead_to = self.records[dead.clone()].last().map_or(dead_to, |other| dead_to.max(other.last()));
        self.records.replace(dead, record);
        while self.records.first().is_some_and(|other| other.last() <= self.compacted.index) {
            self.records.pop_first();
        }
        self.last = match self.records.last() {
            Some(newest) => EntryId::new(newest.term, newest.last()),
            None => self.compacted,
        };
        self.memberships.retain(|(index, _)| *index < first || *index > dead_to);
        let place = self.memberships.partition_point(|(index, _)| *index < first);
        let tail = self.memberships.split_off(place);
        self.memberships.extend(memberships);
        self.memberships.extend(tail);
    }

    /// Points the index at the issued, relocated `record`, if its entries are still live. Returns the old
    /// record.
    pub(crate) fn move_to(&mut self, incarnation: u32, record: Record) -> Option<Record> {
        let at = self.position_of(record.first);
        let live_from = self.compacted.index.next();
        let other = self.records.get_mut(at).filter(|_| incarnation == self.incarnation)?;
        let starts_there =
            other.first == record.first || (other.first < record.first && live_from >= record.first);
        let is_older = other.batch < record.batch;
        if other.term != record.term || !is_older || !starts_there || other.last() > record.last() {
            return None;
        }
        let before = *other;
        let count = u32::try_from(other.last().0 - record.first.0 + 1).expect("at most as many as it had");
        *other = Record { count, cut: count < record.count, ..record };
        Some(before)
    }

    /// Grows the newest record by `count` entries that directly follow it in its batch.
    #[inline]
    pub(crate) fn extend_newest(&mut self, count: u32, bytes: u32) {
        let newest = self.records.last_mut().expect("the newest record was just written to");
        assert!(!newest.cut, "a truncated record never grows");
        newest.count += count;
        newest.body_bytes += bytes;
        self.last.index = newest.last();
    }

    /// Enters a newer incarnation: a re-created group keeps only its hard state. Before its first entries a
    /// group has incarnation 0 and accepts any.
    pub(crate) fn enter_incarnation(&mut self, incarnation: u32, released: &mut impl FnMut(&Record)) {
        if incarnation > self.incarnation {
            if self.incarnation > 0 || !self.records.is_empty() {
                self.restart_after(EntryId::ZERO, released);
                self.snapshot = None;
            }
            self.incarnation = incarnation;
        }
    }

    /// Drops every entry from `from` on.
    pub(crate) fn truncate(&mut self, from: Index, released: &mut impl FnMut(&Record)) {
        if from > self.last.index {
            return;
        }
        // If `from` is the first live index, a record's earlier entries are compacted, so all records go.
        let all = from <= self.compacted.index.next();
        while self.records.last().is_some_and(|record| all || record.first >= from) {
            self.records.pop_last().iter().for_each(&mut *released);
        }
        if let Some(record) = self.records.last_mut()
            && record.last() >= from
        {
            record.count = u32::try_from(from.0 - record.first.0).expect("fewer entries than it had");
            record.cut = true;
        }
        self.last = match self.records.last() {
            Some(record) => EntryId::new(record.term, record.last()),
            None => self.compacted,
        };
        self.set_applied(self.applied.min(from.previous()));
        self.memberships.retain(|(index, _)| *index < from);
    }

    /// Drops the entries up to `id`. An older `id` is ignored.
    pub(crate) fn compact(&mut self, id: EntryId, released: &mut impl FnMut(&Record)) {
        if id.index <= self.compacted.index {
            return;
        }
        while self.records.first().is_some_and(|record| record.last() <= id.index) {
            self.records.pop_first().iter().for_each(&mut *released);
        }
        self.compacted = id;
        if self.last.index <= id.index {
            self.last = id;
        }
        self.set_applied(self.applied.max(id.index));
        self.memberships.retain(|(index, _)| *index > id.index);
    }

    /// Drops all entries, and restarts the log after `id`.
    pub(crate) fn restart_after(&mut self, id: EntryId, released: &mut impl FnMut(&Record)) {
        self.records.iter().for_each(released);
        self.records.clear();
        self.memberships.clear();
        self.compacted = id;
        self.last = id;
        self.set_needs(id.index, id.index);
    }

    /// Drops the unreadable entries from `from` on. If `from` is 0, drops the snapshot too.
    pub(crate) fn lose(&mut self, from: Index, released: &mut impl FnMut(&Record)) {
        if from == Index::ZERO {
            self.restart_after(EntryId::ZERO, released);
            self.snapshot = None;
        } else {
            self.truncate(from, released);
        }
    }

    /// Sets the snapshot at `id`, named by `body`. Compacts the log to it, or with `reset` restarts the log
    /// there.
    pub(crate) fn set_snapshot(
        &mut self,
        id: EntryId,
        body: Rc<[u8]>,
        reset: bool,
        released: &mut impl FnMut(&Record),
    ) {
        self.snapshot = Some((id, body));
        if reset {
            self.restart_after(id, released);
        } else {
            self.compact(id, released);
        }
    }

    /// Applies the cursors of a checkpoint: keeps only the entries in `(compacted, last]`.
    pub(crate) fn clip(&mut self, incarnation: u32, compacted: EntryId, last: EntryId) {
        let released = &mut |_: &Record| {};
        if self.incarnation != incarnation {
            self.restart_after(EntryId::ZERO, released);
            self.incarnation = incarnation;
        }
        self.truncate(last.index.next(), released);
        self.compacted = EntryId::ZERO;
        self.compact(compacted, released);
        self.last = last;
    }

    /// Notes that the record of `batch` that holds `first` has configurations, if it is still live.
    pub(crate) fn note_memberships(&mut self, batch: BatchSeq, first: Index) {
        let at = self.position_of(first);
        if let Some(record) = self.records.get_mut(at).filter(|record| record.batch == batch) {
            record.memberships = true;
        }
    }

    /// The terms of `compacted.index + 1 ..= last`, by runs.
    pub(crate) fn runs(&self) -> Vec<TermRun> {
        let mut runs: Vec<TermRun> = Vec::new();
        for record in self.records.iter() {
            if runs.last().is_none_or(|run| run.term != record.term) {
                let first = record.first.max(self.compacted.index.next());
                runs.push(TermRun { first, term: record.term });
            }
        }
        runs
    }

    /// The first range of indexes in `(compacted, last]` that no record holds.
    pub(crate) fn missing_range(&self) -> Option<(Index, Index)> {
        let mut next = self.compacted.index.next();
        for record in self.records.iter() {
            if record.first > next {
                return Some((next, record.first.previous()));
            }
            next = record.last().next();
        }
        (next <= self.last.index).then_some((next, self.last.index))
    }
}

#[cfg(test)]
mod tests;

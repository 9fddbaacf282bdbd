//! What the log knows about one group: cursors, hard state, and where its live entries stand.
//!
//! The same operations run when a record is written and when it is replayed, so that a recovered group is what the
//! running one was. Replay may meet gaps, because segments whose entries were all dead are gone; what is left when it
//! ends must have none ([`GroupLog::gap`]).

use std::rc::Rc;

use raft::{EntryId, GroupId, HardState, Index, Term, TermRun};

use crate::{
    BatchSeq,
    index::{
        cache::Need,
        records::{Record, Records},
    },
};

/// One group's part of the log. What an append needs of it comes first, in one cache line: of a thousand groups that each add an
/// entry none is in the processor's own cache.
#[derive(Debug, Default)]
#[repr(C, align(64))]
pub(crate) struct GroupLog {
    pub(crate) last: EntryId,
    records: Records,
    /// The newest entry that the state machine no longer needs from the cache.
    applied: Index,
    /// So many of those up to it some peer may lack. None, if all peers have more.
    unheld: u32,
    pub(crate) incarnation: u32,
    pub(crate) compacted: EntryId,
    pub(crate) hard_state: HardState,
    pub(crate) snapshot: Option<(EntryId, Rc<[u8]>)>,
    /// Configurations in `(compacted, last]`, ascending: kept while the log is replayed, for whoever opens it.
    pub(crate) memberships: Vec<(Index, Rc<[u8]>)>,
}

const _: () = assert!(std::mem::offset_of!(GroupLog, compacted) <= 64, "what comes before it fits a line");

impl GroupLog {
    /// Reads what an append writes over.
    #[inline]
    pub(crate) fn look(&self) -> Option<Record> {
        self.records.next_place()
    }

    /// The state machine says that it has what it needs up to `applied`, and every peer has the entries up to `held`.
    pub(crate) fn applied(&mut self, applied: Index, held: Index) {
        self.set_needs(self.applied.max(applied.min(self.last.index)), held);
    }

    /// Nothing is needed any more but what stands behind these.
    pub(crate) fn set_needs(&mut self, applied: Index, held: Index) {
        self.applied = applied;
        self.unheld = u32::try_from(applied.0.saturating_sub(held.0)).unwrap_or(u32::MAX);
    }

    fn set_applied(&mut self, applied: Index) {
        self.set_needs(applied, Index(self.applied.0 - u64::from(self.unheld)));
    }

    /// What the entry at `index` is still needed for, and with it those before it.
    pub(crate) fn need(&self, index: Index) -> Need {
        let index = index.min(self.last.index); // what was truncated since is nobody's
        if index > self.applied {
            Need::Apply
        } else if index.0 + u64::from(self.unheld) > self.applied.0 {
            Need::Send
        } else {
            Need::Nobody
        }
    }

    /// Where its live entries stand, in order.
    pub(crate) fn records(&self) -> impl DoubleEndedIterator<Item = &Record> {
        self.records.iter()
    }

    /// The records from the one that holds `index` on.
    pub(crate) fn records_from(&self, index: Index) -> impl Iterator<Item = &Record> {
        self.records[self.place_of(index)..].iter()
    }

    /// The first of the records that reaches to `index`. Each has an entry of its own, so as many at most can come behind as
    /// there are entries: who reads what is new, as nearly all do, need not search through a long log.
    fn place_of(&self, index: Index) -> usize {
        let newest = self.records.last().map_or(index, Record::last);
        let behind = usize::try_from((newest.0 + 1).saturating_sub(index.0)).unwrap_or(usize::MAX);
        let (mut from, mut to) = (self.records.len().saturating_sub(behind), self.records.len());
        while from < to {
            let middle = from.midpoint(to);
            if self.records[middle].last() < index { from = middle + 1 } else { to = middle }
        }
        debug_assert_eq!(from, self.records.partition_point(|record| record.last() < index));
        from
    }

    /// The newest entry in a batch up to `issued`. Between what is compacted and the last one.
    pub(crate) fn visible(&self, issued: BatchSeq) -> Index {
        let newest = self.records.iter().rev().find(|record| record.batch <= issued);
        newest.map_or(self.compacted.index, Record::last)
    }

    /// The term of the entry at `index`, or of the last one that is compacted.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.compacted.index {
            return Some(self.compacted.term);
        }
        self.record_at(index).map(|record| record.term)
    }

    /// The term of the entry before `first`, which must be in the log or compacted; 0 before the first of all.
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

    /// Adds `record` behind the entries before it; what it overlaps, and all after that, is dropped.
    pub(crate) fn append(&mut self, incarnation: u32, record: Record, released: &mut impl FnMut(&Record)) {
        self.enter_incarnation(incarnation, released);
        self.truncate(record.first, released);
        self.push(record);
    }

    /// Adds `record`, which goes on behind the last entry.
    #[inline]
    pub(crate) fn push(&mut self, record: Record) {
        self.last = EntryId::new(record.term, record.last());
        self.records.push(record);
    }

    /// The next entry is to be `first`: what stands there, and all after that, is dropped.
    ///
    /// # Panics
    /// If that would leave a hole, or overlap what is compacted: a bug of who appends.
    #[cold]
    pub(crate) fn make_way(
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

    /// While the log is replayed: the entries of `record`, which was relocated, are in their place, and nothing after them is
    /// truncated. What it overlaps is an older place of the same entries, or is dead with all that followed in its record.
    pub(crate) fn put_back(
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
        let mut at = self.place_of(first);
        if let Some(other) = self.records.get(at)
            && other.first <= first
            && other.term == record.term
            && other.last() > last
        {
            return; // more of the same was appended again since it was read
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

    /// The relocated `record` was issued: if its entries still live, its place is theirs now. Answers the record that was
    /// there.
    pub(crate) fn move_to(&mut self, incarnation: u32, record: Record) -> Option<Record> {
        let at = self.place_of(record.first);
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

    /// The newest record goes on for `count` more entries of its term, directly behind it in its batch.
    #[inline]
    pub(crate) fn extend_newest(&mut self, count: u32, bytes: u32) {
        let newest = self.records.last_mut().expect("the newest record was just written to");
        assert!(!newest.cut, "a truncated record never grows");
        newest.count += count;
        newest.body_bytes += bytes;
        self.last.index = newest.last();
    }

    /// A removed and re-created group starts from nothing but its hard state. Before its first entries a group has
    /// incarnation 0 and takes any.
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
        // When the live log starts at `from`, what a record holds before it is compacted: nothing of it lives.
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

    /// Everything up to `id` is no longer needed. What is already compacted stays so.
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

    /// The log is empty and starts after `id`, whatever it held.
    pub(crate) fn restart_after(&mut self, id: EntryId, released: &mut impl FnMut(&Record)) {
        self.records.iter().for_each(released);
        self.records.clear();
        self.memberships.clear();
        self.compacted = id;
        self.last = id;
        self.set_needs(id.index, id.index);
    }

    /// Everything from `from` on could not be read; if that is 0, the snapshot neither.
    pub(crate) fn lose(&mut self, from: Index, released: &mut impl FnMut(&Record)) {
        if from == Index::ZERO {
            self.restart_after(EntryId::ZERO, released);
            self.snapshot = None;
        } else {
            self.truncate(from, released);
        }
    }

    /// `body` names the group's snapshot at `id` from now on.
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

    /// Takes the cursors of a checkpoint: of the entries found so far, those in `(compacted, last]` count.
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

    /// There are configurations among the entries of its record of `batch` that holds `first`, if that still lives.
    pub(crate) fn note_memberships(&mut self, batch: BatchSeq, first: Index) {
        let at = self.place_of(first);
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
    pub(crate) fn gap(&self) -> Option<(Index, Index)> {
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

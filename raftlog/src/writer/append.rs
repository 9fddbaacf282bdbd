//! Terms, votes and standings: what a replica has promised, and nobody can give back. Each is written twice, in its batch and in
//! the next one, so that a batch that cannot be read any more takes none with it.

use std::rc::Rc;

use bytemuck::Zeroable;
use raft::{EntryId, GroupId, HardState, Index, Standing, Term};
use runtime::Disk;

use crate::{
    Log,
    format::{RecordHeader, RecordKind, hard_state_flags, record_flags},
    index::{group::GroupLog, records::Record},
    writer::batch::Builder,
};

impl<D: Disk> Log<D> {
    /// The place for `count` consecutive entries of one term, `first` on, as [`raft::encode_entry`] makes them, of
    /// `bytes` in all. The caller fills all of it before it calls the log again. Those that [`raft::encode_unsummed`] made get
    /// their checksums when the batch is written. If the group's log already reaches `first`, that suffix is dropped; otherwise
    /// `first` must be the next index.
    ///
    /// # Panics
    /// If the entries would leave a hole, overlap what is compacted, or not fit a segment: bugs of the caller.
    pub fn entries_space(
        &mut self,
        group: GroupId,
        incarnation: u32,
        first: EntryId,
        count: u32,
        bytes: usize,
    ) -> &mut [u8] {
        assert!(count > 0 && bytes.is_multiple_of(raft::ENTRY_ALIGN), "{count} entries of {bytes} bytes");
        self.entries_bytes += bytes as u64;
        self.open_batch(bytes);
        let builder = self.building.as_mut().expect("open_batch made it");
        let log = self.groups.get_or_new(group);
        if log.incarnation != incarnation || first.index != log.last.index.next() {
            let mut deaths = self.segments.deaths(builder.seq);
            log.make_way(group, incarnation, first, &mut |record| deaths.add(record));
        } else if builder.continues(group, incarnation, first) {
            log.extend_newest(count, crate::format::u32_of(bytes));
            return builder.extend_newest(count, bytes);
        }
        let header = RecordHeader {
            group: u64::from(group.0),
            first_index: first.index.0,
            term: first.term.0,
            commit: log.last.term.0,
            incarnation,
            count,
            kind: RecordKind::Entries.byte(),
            ..RecordHeader::zeroed()
        };
        let batch = builder.seq;
        let (body_offset, space) = builder.push(header, bytes);
        log.push(Record {
            first: first.index,
            count,
            cut: false,
            moved: false,
            memberships: false,
            term: first.term,
            batch,
            body_offset,
            body_bytes: crate::format::u32_of(bytes),
        });
        space
    }

    /// Records that `body` names the group's snapshot at `id` and compacts to it. `reset` says that the snapshot was
    /// installed over a log that does not hold `id`: the log then restarts after it. A snapshot older than what is
    /// compacted changes nothing.
    ///
    /// # Panics
    /// If `body` does not fit a segment.
    pub fn snapshot(&mut self, group: GroupId, id: EntryId, body: &[u8], reset: bool) {
        if !reset && self.groups.get(group).is_some_and(|log| id.index < log.compacted.index) {
            return;
        }
        self.open_batch(body.len());
        let builder = self.building.as_mut().expect("open_batch made it");
        let log = self.groups.get_or_new(group);
        let header = RecordHeader {
            group: u64::from(group.0),
            first_index: id.index.0,
            term: id.term.0,
            incarnation: log.incarnation,
            kind: RecordKind::Snapshot.byte(),
            flags: if reset { record_flags::RESET } else { 0 },
            ..RecordHeader::zeroed()
        };
        let seq = builder.seq;
        builder.push(header, body.len()).1.copy_from_slice(body);
        let mut deaths = self.segments.deaths(seq);
        let released = &mut |record: &Record| deaths.add(record);
        log.set_snapshot(id, Rc::from(body), reset, released);
    }

    /// Records that entries up to `id` are no longer needed, without naming a snapshot: for logs that are kept longer
    /// than their snapshots require. Never goes back.
    pub fn compact(&mut self, group: GroupId, id: EntryId) {
        if self.groups.get(group).is_none_or(|log| id.index <= log.compacted.index) {
            return;
        }
        self.open_batch(0);
        let builder = self.building.as_mut().expect("open_batch made it");
        let log = self.groups.get_or_new(group);
        let header = RecordHeader {
            group: u64::from(group.0),
            first_index: id.index.0,
            term: id.term.0,
            incarnation: log.incarnation,
            kind: RecordKind::Compact.byte(),
            ..RecordHeader::zeroed()
        };
        builder.push(header, 0);
        let mut deaths = self.segments.deaths(builder.seq);
        log.compact(id, &mut |record| deaths.add(record));
    }

    /// Records term, vote, commit and standing of `group`.
    pub fn hard_state(&mut self, group: GroupId, hard_state: HardState) {
        self.open_batch(0);
        let log = self.groups.get_or_new(group);
        let promise = |of: &HardState| (of.term, of.vote, of.standing);
        if promise(&log.hard_state) != promise(&hard_state) && self.promised.last() != Some(&group) {
            self.promised.push(group);
        }
        log.hard_state = hard_state;
        let header = hard_state_record(group, log);
        self.building.as_mut().expect("open_batch made it").push(header, 0);
    }

    /// Entries from the leader of `term` follow: if they may be the first of a new term, it is recorded before them, without a vote. A
    /// power cut may leave the beginning of a turn, and no entry on disk may be newer than its replica.
    #[inline]
    pub fn enter_term(&mut self, group: GroupId, term: Term, standing: Standing) {
        if self.last(group).term < term {
            self.record_term(group, term, standing);
        }
    }

    #[cold]
    fn record_term(&mut self, group: GroupId, term: Term, standing: Standing) {
        let before = self.groups.get(group).map(|log| log.hard_state).unwrap_or_default();
        if before.term < term {
            runtime::mark!("log.term_first");
            self.hard_state(group, HardState { term, vote: None, standing, ..before });
        }
    }

    /// Records that entries of `group` from `from` on cannot be read any more, and that it is recovering; if `from` is 0, that its
    /// snapshot cannot be read either. What was handed out of them stays valid; they are not read again.
    pub fn lose(&mut self, group: GroupId, from: Index) {
        let Some(log) = self.groups.get_mut(group) else { return };
        self.stats.group_losses += 1;
        let mut hard_state = log.hard_state;
        hard_state.commit = hard_state.commit.min(from.previous());
        if hard_state.standing != Standing::Faulted {
            hard_state.standing = Standing::Recovering;
        }
        // First of all: a replica that forgot and did not know it would vote.
        self.hard_state(group, hard_state);
        self.open_batch(0);
        let builder = self.building.as_mut().expect("open_batch made it");
        let log = self.groups.get_or_new(group);
        let header = RecordHeader {
            group: u64::from(group.0),
            first_index: from.0,
            incarnation: log.incarnation,
            kind: RecordKind::Truncate.byte(),
            flags: if from == Index::ZERO { record_flags::RESET } else { 0 },
            ..RecordHeader::zeroed()
        };
        builder.push(header, 0);
        let mut deaths = self.segments.deaths(builder.seq);
        log.lose(from, &mut |record: &Record| deaths.add(record));
    }

    /// What the batch before promised is said once more: were that batch lost, the votes in it would not be.
    pub(crate) fn repeat_promises(&mut self, builder: &mut Builder) {
        for group in self.promised.drain(..) {
            builder.push(hard_state_record(group, self.groups.get_or_new(group)), 0);
        }
    }
}

fn hard_state_record(group: GroupId, log: &GroupLog) -> RecordHeader {
    let hard_state = &log.hard_state;
    RecordHeader {
        group: u64::from(group.0),
        term: hard_state.term.0,
        commit: hard_state.commit.0,
        incarnation: log.incarnation,
        kind: RecordKind::HardState.byte(),
        flags: hard_state_flags(hard_state),
        aux: hard_state.vote.map_or(0, |node| node.0),
        ..RecordHeader::zeroed()
    }
}

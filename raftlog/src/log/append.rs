//! The records that a turn adds: entries, hard states, snapshots, compactions and losses. Each goes into the
//! open batch and into the index at once.
//!
//! A changed term, vote or standing is written twice, in its own batch and in the next. Peers cannot restore
//! a vote, so one unreadable batch must not lose it.

use std::rc::Rc;

use bytemuck::Zeroable;
use raft::{EntryId, GroupId, HardState, Index, Standing, Term};
use runtime::Disk;

use super::Log;
use crate::{
    format::{RecordHeader, RecordKind, hard_state_flags, record_flags},
    index::{group::GroupLog, records::Record},
    writer::batch::BatchBuilder,
};

impl<D: Disk> Log<D> {
    /// Loads the state of a few `groups` into the CPU's cache before entries are added to them, so that the
    /// cache misses overlap. Changes nothing.
    pub fn prefetch(&self, groups: impl Iterator<Item = GroupId> + Clone) {
        for group in groups.clone() {
            std::hint::black_box(self.groups.get(group).map(|log| log.last.index));
        }
        for group in groups {
            std::hint::black_box(self.groups.get(group).map(GroupLog::prefetch));
        }
    }

    /// Returns the space for `count` consecutive entries of one term, starting at `first`, of `bytes` in all.
    /// The caller fills all of it with [`raft::encode_entry`] before it calls the log again. Entries from
    /// [`raft::encode_unsummed`] get their checksums when the batch is written.
    ///
    /// If the group's log already reaches `first`, that suffix is dropped. Otherwise `first` must be the next
    /// index. Several entries must fit a segment together.
    ///
    /// # Panics
    /// If the entries would skip an index, or overlap compacted entries.
    pub fn entries_space(
        &mut self,
        group: GroupId,
        incarnation: u32,
        first: EntryId,
        count: u32,
        bytes: usize,
    ) -> &mut [u8] {
        assert!(count > 0 && bytes.is_multiple_of(raft::ENTRY_ALIGN), "{count} entries of {bytes} bytes");
        runtime::assert_in_tests!(
            count == 1 || bytes < self.batch_bytes_max(),
            "only one entry may exceed a segment"
        );
        self.entries_bytes += bytes as u64;
        self.open_batch(bytes);
        let builder = self.building.as_mut().expect("open_batch made it");
        let log = self.groups.get_or_new(group);
        if log.incarnation != incarnation || first.index != log.last.index.next() {
            let mut dead = self.segments.dead_bytes(builder.seq);
            log.truncate_for_append(group, incarnation, first, &mut |record| dead.add(record));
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

    /// Records that `body` names the group's snapshot at `id`, and compacts the log to it. `reset`: the
    /// snapshot was installed over a log that does not hold `id`, so the log restarts after it. Without
    /// `reset`, a snapshot older than the compacted index is ignored.
    ///
    /// # Panics
    /// If `body` does not fit a segment.
    pub fn snapshot(&mut self, group: GroupId, id: EntryId, body: &[u8], reset: bool) {
        if !reset && self.groups.get(group).is_some_and(|log| id.index < log.compacted.index) {
            return;
        }
        self.open_batch(body.len());
        let bytes_max = self.batch_bytes_max();
        let builder = self.building.as_mut().expect("open_batch made it");
        assert!(
            builder.fits(body.len(), bytes_max),
            "each checkpoint repeats a snapshot, so it fits a segment"
        );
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
        let mut dead = self.segments.dead_bytes(seq);
        let released = &mut |record: &Record| dead.add(record);
        log.set_snapshot(id, Rc::from(body), reset, released);
    }

    /// Records that entries up to `id` are no longer needed, without naming a snapshot. This is for logs that
    /// are kept longer than their snapshots require. An older `id` is ignored.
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
        let mut dead = self.segments.dead_bytes(builder.seq);
        log.compact(id, &mut |record| dead.add(record));
    }

    /// Records term, vote, commit and standing of `group`.
    pub fn hard_state(&mut self, group: GroupId, hard_state: HardState) {
        self.open_batch(0);
        let log = self.groups.get_or_new(group);
        let repeated = |of: &HardState| (of.term, of.vote, of.standing);
        if repeated(&log.hard_state) != repeated(&hard_state)
            && self.hard_states_to_repeat.last() != Some(&group)
        {
            self.hard_states_to_repeat.push(group);
        }
        log.hard_state = hard_state;
        let header = hard_state_record(group, log);
        self.building.as_mut().expect("open_batch made it").push(header, 0);
    }

    /// Call this before adding entries from the leader of `term`. If the term is new, records it first,
    /// without a vote. A power cut may keep only a prefix of a turn, and no entry on disk may be newer than
    /// the recorded term.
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

    /// Records that the entries of `group` from `from` on cannot be read, and that the group is recovering.
    /// If `from` is 0, its snapshot is lost too. Buffers that were already handed out stay valid.
    pub fn lose(&mut self, group: GroupId, from: Index) {
        let Some(log) = self.groups.get_mut(group) else { return };
        self.stats.group_losses += 1;
        let mut hard_state = log.hard_state;
        hard_state.commit = hard_state.commit.min(from.previous());
        if hard_state.standing != Standing::Faulted {
            hard_state.standing = Standing::Recovering;
        }
        // The hard state goes first: a replica that lost entries without knowing it would vote.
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
        let mut dead = self.segments.dead_bytes(builder.seq);
        log.lose(from, &mut |record: &Record| dead.add(record));
    }

    /// Repeats the hard states that changed in the previous batch, so that they survive the loss of that
    /// batch.
    pub(super) fn repeat_hard_states(&mut self, builder: &mut BatchBuilder) {
        for group in self.hard_states_to_repeat.drain(..) {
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

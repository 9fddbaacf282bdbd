//! The entries by which a leader advances its group's time and removes expired keys.
//!
//! A [`Command::Time`] removes the keys of the next 512 deadlines. Some deadlines are left from overwritten values, and replicas
//! differ in those. So from level 4 on the leader names a range in a [`Command::Expire`], and every replica removes all expired keys in it.

use std::ops::Range;

use node::base::level::RANGED_EXPIRY;
use redis::Command;

use super::cold_expiry::ColdExpiry;
use super::expiry::REMOVED_MAX;
use super::hash::Position;
use super::machine::Kv;

/// The most deadlines in the range of one entry while removals keep up. They take a few milliseconds.
const DEADLINES_MAX: usize = 4096;
/// The same while writers are ahead of the removals.
const OVERDUE_DEADLINES_MAX: usize = 32 << 10;
/// A removal is due once writes have added this many deadlines, which fill its range.
const OWED_DUE: usize = DEADLINES_MAX - REMOVED_MAX;
/// An idle leader removes expired keys each second. After this long the removal waits for no idle moment.
const OVERDUE_MS: u64 = 2000;
/// Owed deadlines stop adding up this long after the last removal, since clients may have deleted the keys that it left.
const OWED_FOR_MS: u64 = 2 * OVERDUE_MS;
/// In the choice of a range a deadline counts as this many deleted ones.
const DEADLINE_STEPS: usize = 4;

/// What the last removal by deadlines has met. It guides the choice of the next, and no effect of an entry depends on it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastRemoval {
    /// Only locked keys have a deadline before this one.
    pub(super) reached: Option<Position>,
    /// All keys that were due were locked.
    pub(super) has_only_spared: bool,
    /// The time of its group when it was applied.
    pub(super) at_ms: u64,
    /// Its range has ended before the last deadline that was due.
    pub(super) has_left_due: bool,
    /// Of all deadlines that keys have been given, the number that removals have made up for or may ignore.
    pub(super) settled: usize,
    pub(super) next: NextEntry,
}

/// The kind of entry that goes first if several are due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum NextEntry {
    /// One that evicts keys or prunes hashes. It spares all expired keys.
    #[default]
    Eviction,
    /// One that removes expired keys.
    Removal,
}

/// The deadlines that removals take for each one that is owed. Writers that are far ahead have left a backlog, which must go too.
fn catch_up_factor(owed: usize) -> usize {
    if owed > DEADLINES_MAX { 2 } else { 1 }
}

impl Kv {
    /// Whether its leader names the range of each removal.
    pub(super) fn names_ranges(&self) -> bool {
        self.tuning.level >= RANGED_EXPIRY.needs
    }

    /// The entry that advances the time. From level 4 on it removes no key.
    pub(super) fn time_entry(&self, ms: u64) -> Vec<u8> {
        let range = Position::DEADLINES..Position::DEADLINES;
        if self.names_ranges() { Command::Expire { ms, range } } else { Command::Time { ms } }.to_vec()
    }

    /// A decided entry, in that form if it only advances the time.
    #[inline]
    pub(super) fn without_removals(&self, entry: Vec<u8>) -> Vec<u8> {
        redis::codec::time_of(&entry).map_or(entry, |ms| self.time_entry(ms))
    }

    /// Whether an entry is to spare all expired keys. One that evicts keys or prunes hashes names no range for them.
    #[inline]
    pub(super) fn defers_expiry(&self, entry: &[u8]) -> bool {
        self.names_ranges()
            && matches!(Command::decode(entry), Ok(Command::Evict { .. } | Command::Prune { .. }))
            && !runtime::mutant!("expiry.joins_evictions")
    }

    /// The removal that is due before `request` because the last entry has spared all expired keys. So it takes turns with evictions.
    pub(super) fn choose_deferred_removal(&self, request: &[u8], ms: u64) -> Option<Vec<u8>> {
        (self.group.last_removal.next == NextEntry::Removal)
            .then(|| self.choose_removal_before(request, ms))?
    }

    /// The removal that waits for no idle moment, because keys have long been due or writers are getting ahead.
    pub(super) fn choose_overdue_removal(&self, request: &[u8], ms: u64) -> Option<Vec<u8>> {
        let due_ms = self.databases.first_due.deadline_ms().max(self.group.last_removal.at_ms);
        let is_late = due_ms.saturating_add(OVERDUE_MS) <= ms && !self.has_cold_blocks();
        (is_late || self.owed_deadlines() >= OWED_DUE).then(|| self.choose_removal_before(request, ms))?
    }

    fn choose_removal_before(&self, request: &[u8], ms: u64) -> Option<Vec<u8>> {
        let is_removal = matches!(Command::decode(request), Ok(Command::Expire { .. }));
        (self.names_ranges() && !is_removal).then(|| self.choose_removal(ms))?
    }

    /// The entry that removes the next expired keys. `None`: none is due, or their blocks must be loaded first.
    pub(super) fn choose_removal(&self, ms: u64) -> Option<Vec<u8>> {
        let now_ms = ms.max(self.databases.now_ms);
        if self.databases.first_due.deadline_ms() > now_ms {
            return None;
        }
        if !self.names_ranges() {
            return Some(self.time_entry(ms));
        }
        let (mut state, next) = (self.group.cold_expiry.get(), || self.due_deadlines(now_ms));
        let mut range = match self.has_cold_expiry() {
            _ if runtime::mutant!("expiry.holds_up_group") => Some(Position::DEADLINES..Position::END),
            true => Some(self.cold_range(&mut state, now_ms)).filter(|range| !range.is_empty()),
            false => self.store.resident_only(next).ok(),
        };
        if state.patience.runs_out(self.store.loads(), range.is_none()) {
            (state, range) = (ColdExpiry::default(), Some(self.store.waiting(next)));
        }
        self.group.cold_expiry.set(state);
        range.map(|range| Command::Expire { ms, range }.to_vec())
    }

    /// The deadlines that writes have added, and that no removal has made up for. They add up only while removals leave keys due.
    fn owed_deadlines(&self) -> usize {
        let LastRemoval { at_ms, has_left_due, settled, .. } = self.group.last_removal;
        let added = self.statistics.deadlines.saturating_sub(settled);
        match has_left_due && self.databases.now_ms < at_ms.saturating_add(OWED_FOR_MS) {
            true => added,
            false => added.min(OWED_DUE),
        }
    }

    /// The value of [`LastRemoval::settled`] after a removal of `count` deadlines. One that leaves no key due settles all.
    pub(super) fn settled_after(&self, count: usize, has_left_due: bool) -> usize {
        let owed = if has_left_due { self.owed_deadlines() } else { 0 };
        self.statistics.deadlines - owed.saturating_sub(count / catch_up_factor(owed))
    }

    /// Whether writers add deadlines faster than their keys are removed.
    #[inline]
    pub(super) fn is_expiry_behind(&self) -> bool {
        self.group.last_removal.has_left_due
            && self.databases.first_due.deadline_ms() <= self.databases.now_ms
            && self.owed_deadlines() > OVERDUE_DEADLINES_MAX
    }

    /// Whether they have got twice as far ahead, as slowed writers can if the removals wait for the disk.
    pub(super) fn is_expiry_far_behind(&self) -> bool {
        self.is_expiry_behind() && self.owed_deadlines() > 2 * OVERDUE_DEADLINES_MAX
    }

    /// The range of the next deadlines that are due. Among resident keys it grows with the deadlines that writes have added, so that the
    /// removals keep up.
    fn due_deadlines(&self, now_ms: u64) -> Range<Position> {
        let (first, reached) = (self.databases.first_due, self.group.last_removal.reached);
        let owed = if self.has_cold_blocks() { 0 } else { self.owed_deadlines() };
        let count = REMOVED_MAX + owed * catch_up_factor(owed);
        let mut steps_left = count.min(OVERDUE_DEADLINES_MAX) * DEADLINE_STEPS;
        // The deadline of a locked key stays the first.
        let passes_locked = self.spared_keys().is_some() && !runtime::mutant!("expiry.stays_at_locked_key");
        let from = reached.filter(|_| passes_locked).map_or(first, |reached| reached.max(first));
        for (deadline, _, brief) in self.briefs_and_tombstones(from..Position::END) {
            if deadline.deadline_ms() > now_ms || steps_left == 0 && deadline > from {
                return first..deadline;
            }
            steps_left = steps_left.saturating_sub(if brief.is_some() { DEADLINE_STEPS } else { 1 });
        }
        first..Position::END
    }
}

#[cfg(test)]
mod tests {
    use node::app::{App, Matter, Removals};
    use node::transactions::Guarded;
    use redis::List;

    use super::*;
    use crate::kv::tests::fixture::FakeCluster;

    const KEYS: u64 = 6000;

    /// A group whose keys expire one after the other, and a time at which all have. `left_over` deadlines of older values come first.
    fn expiring(left_over: u64) -> (FakeCluster, u64) {
        let mut cluster = FakeCluster::new(1, redis::Redirect::Proxy).at_level(4);
        (0..KEYS).for_each(|key| drop(cluster.line(&format!("SET {key} v PX {}", 1000 + key))));
        let kv = &mut cluster.groups[0];
        let first_ms = kv.databases.first_due.deadline_ms();
        for key in 0..left_over {
            let position = kv.databases.position(0, key.to_string().as_bytes());
            kv.change_deadline(position, None, (first_ms - 1).try_into().ok());
        }
        kv.statistics.deadlines = 0;
        (cluster, first_ms + KEYS)
    }

    #[test]
    fn replicas_remove_the_same_keys_whichever_has_left_over_deadlines() {
        for left_over in [[0, 2000], [2000, 0], [100, 600]] {
            let [(mut leader, ms), (mut follower, _)] = left_over.map(expiring);
            let (leader, follower) = (&mut leader.groups[0], &mut follower.groups[0]);
            while let Some(entry) = leader.choose_removal(ms) {
                let before = leader.len();
                for kv in [&mut *leader, &mut *follower] {
                    kv.replay(raft::Index(1), &entry).unwrap();
                }
                assert_eq!(leader.len(), follower.len(), "{left_over:?}");
                assert!(before - leader.len() <= REMOVED_MAX);
            }
            assert_eq!(follower.all_from(Position::slot_start(0)).count(), 0, "the deadlines go too");
        }
    }

    #[test]
    fn an_entry_removes_as_many_more_keys_as_writes_have_given_deadlines() {
        let (mut cluster, ms) = expiring(0);
        for (writes, removed) in [(0, 512), (300, 812), (3000, 3512), (0, 512)] {
            (0..writes).for_each(|key| drop(cluster.line(&format!("SET new{writes}.{key} v EX 999"))));
            let (kv, mut reply) = (&mut cluster.groups[0], Vec::new());
            let entry = kv.choose_removal(ms).unwrap();
            kv.execute(&Command::decode(&entry).unwrap(), &mut reply);
            assert_eq!(reply, format!(":{removed}\r\n").as_bytes());
        }
    }

    #[test]
    fn deadlines_add_up_only_while_removals_leave_keys_due() {
        let (mut cluster, ms) = expiring(0);
        let kv = &mut cluster.groups[0];
        kv.statistics.deadlines += 1_000_000;
        let entry = kv.choose_removal(ms).unwrap();
        kv.replay(raft::Index(1), &entry).unwrap();
        assert_eq!((kv.len(), kv.owed_deadlines()), (6000 - DEADLINES_MAX, 0), "a load before the expiry");

        // Writes are applied between the choice of an entry and the entry.
        let entry = kv.choose_removal(ms).unwrap();
        kv.statistics.deadlines += 40_000;
        kv.replay(raft::Index(1), &entry).unwrap();
        assert_eq!(
            (kv.status(None).removals, kv.owed_deadlines()),
            (Removals::Behind, 40_000 - REMOVED_MAX / 2)
        );

        let entry = kv.choose_removal(ms).unwrap();
        kv.replay(raft::Index(1), &entry).unwrap();
        assert!(kv.is_empty() && !kv.is_expiry_behind() && kv.owed_deadlines() < DEADLINES_MAX);
    }

    #[test]
    fn a_removal_that_is_overdue_goes_before_a_request_which_meets_no_expired_key() {
        let (mut cluster, ms) = expiring(0);
        let (kv, request) = (&mut cluster.groups[0], Command::Get { key: b"absent" }.to_vec());
        let first_ms = ms - KEYS;
        for (after_ms, added, is_due) in
            [(1999, 0, false), (2000, 0, true), (3999, 0, false), (3999, 5000, true), (6000, 0, true)]
        {
            kv.statistics.deadlines += added;
            let entry = kv.decide(first_ms + after_ms, Matter::Due(Some(&request))).pop();
            assert_eq!(entry.is_some(), is_due, "{after_ms} {added}");
            entry.into_iter().for_each(|due| drop(kv.replay(raft::Index(1), &due.into_command().unwrap())));
        }
    }

    #[test]
    fn removals_that_have_caught_up_go_on_after_a_range_of_new_deadlines() {
        let (mut cluster, ms) = expiring(0);
        let (kv, request) = (&mut cluster.groups[0], Command::Get { key: b"absent" }.to_vec());
        let first_ms = ms - KEYS;
        for (after_ms, added, is_due) in
            [(1, OWED_DUE, true), (2, OWED_DUE - 1, false), (3, 1, true), (4, 1, false)]
        {
            kv.statistics.deadlines += added;
            let entry = kv.choose_overdue_removal(&request, first_ms + after_ms);
            assert_eq!(entry.is_some(), is_due, "{after_ms}");
            entry.into_iter().for_each(|entry| drop(kv.replay(raft::Index(1), &entry)));
        }
    }

    #[test]
    fn a_removal_that_a_lock_keeps_from_all_keys_is_not_repeated_and_slows_no_writer() {
        let (mut cluster, ms) = expiring(0);
        let (kv, request) = (&mut cluster.groups[0], Command::Get { key: b"absent" }.to_vec());
        kv.replay(raft::Index(1), &kv.choose_removal(ms).unwrap()).unwrap();
        kv.statistics.deadlines += 40_000;
        kv.group.spared = Some(net::steps::Spared::After(ms - KEYS));
        let (later_ms, len) = (ms + OVERDUE_MS, kv.len());
        kv.replay(raft::Index(2), &kv.choose_overdue_removal(&request, later_ms).unwrap()).unwrap();
        assert_eq!((kv.len(), kv.status(None).removals), (len, Removals::Routine));
        assert_eq!(kv.choose_overdue_removal(&request, later_ms + 1), None);
    }

    #[test]
    fn a_choice_passes_few_deleted_deadlines_and_its_entry_passes_the_rest() {
        let (mut cluster, ms) = expiring(0);
        // A store keeps tombstones once it has begun a flush.
        let _image = cluster.groups[0].store.begin_flush();
        (0..KEYS - 1).for_each(|key| drop(cluster.line(&format!("PERSIST {key}"))));
        let kv = &mut cluster.groups[0];
        let (first_ms, range) = (ms - KEYS, kv.due_deadlines(ms));
        assert_eq!(range.end.deadline_ms() - first_ms, (REMOVED_MAX * DEADLINE_STEPS) as u64);
        kv.execute(&Command::Expire { ms, range }, &mut Vec::new());
        assert_eq!(kv.databases.first_due.deadline_ms(), ms - 1);
    }

    #[test]
    fn only_an_entry_with_a_range_removes_expired_keys() {
        let (mut cluster, ms) = expiring(0);
        let (kv, keys) = (&mut cluster.groups[0], || List::slice(&[]));
        let entries = [
            kv.sparing_locked(Command::Evict { ms, is_volatile: false, keys: keys() }.to_vec()),
            kv.sparing_locked(Command::Prune { ms, keys: keys() }.to_vec()),
            kv.without_removals(Command::Time { ms }.to_vec()),
        ];
        for entry in entries {
            kv.replay(raft::Index(1), &entry).unwrap();
            assert_eq!((kv.databases.now_ms, kv.len() as u64), (ms, KEYS));
        }
    }

    #[test]
    fn evictions_and_removals_take_turns_before_requests() {
        let (mut cluster, ms) = expiring(0);
        cluster.line("CONFIG SET maxmemory 1 maxmemory-policy allkeys-random");
        let (settings, kv) = (cluster.view.setup.settings, &mut cluster.groups[0]);
        let request = Command::Get { key: b"absent" }.to_vec();
        for turn in 0..4 {
            kv.retune(redis::notice::Tuning { settings, dataset_bytes: 2, ..kv.tuning });
            let entry = kv.decide(ms, Matter::Due(Some(&request))).pop().unwrap().into_command().unwrap();
            assert_eq!(matches!(Command::decode(&entry), Ok(Command::Expire { .. })), turn % 2 == 1);
            kv.replay(raft::Index(1), &entry).unwrap();
        }
    }

    #[test]
    fn below_level_4_a_leader_proposes_the_released_entry() {
        let (cluster, ms) = expiring(0);
        let due = cluster.at_level(3).groups[0].decide(ms, Matter::Due(None)).pop().unwrap();
        assert_eq!(due.into_command(), Some(Command::Time { ms }.to_vec()));
    }
}

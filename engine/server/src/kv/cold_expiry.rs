//! Expiry while some blocks of a group are not resident. An entry would then hold up the group for a block of each run for
//! each of its keys. So the leader has the blocks loaded first, and [names a range](super::time_entries) whose blocks it has.
//!
//! It follows the deadlines, which name keys all over the files. Once that has cost as much as a scan of all keys, it scans: it
//! takes the keys in their own order. The deadlines then find little left. So a backlog costs at most about two scans.

use std::ops::Range;

use super::expiry::{REMOVED_MAX, ROUNDS_MAX};
use super::hash::Position;
use super::machine::Kv;

/// The most steps of a walk for one entry, which take about a millisecond.
const STEPS_MAX: usize = 2048;
/// The search for the key of a deadline costs about this many steps, and the load of a block this many.
const SEARCH_STEPS: usize = 16;
const LOAD_STEPS: usize = 128;

/// How far a group has come with its expired keys. It guides the choice of entries, and no effect of one depends on it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ColdExpiry {
    /// The steps that the deadlines have cost since none was due, or since the last scan.
    spent_steps: usize,
    /// Where the scan goes on, if one is under way.
    scan: Option<Position>,
    pub(super) patience: Patience,
}

/// Counts the loads of blocks in a row after which a choice came no further. The cache may be too small to keep what it needs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Patience {
    rounds: u32,
    /// The shard's count of loads at the last choice.
    loads: u64,
}

impl Patience {
    /// Notes a choice. True: it has waited for enough loads, and its entry is to go without its blocks.
    pub(super) fn runs_out(&mut self, loads: u64, is_stuck: bool) -> bool {
        let has_loaded = std::mem::replace(&mut self.loads, loads) != loads;
        self.rounds =
            if is_stuck && self.rounds <= ROUNDS_MAX { self.rounds + u32::from(has_loaded) } else { 0 };
        self.rounds > ROUNDS_MAX
    }
}

/// A range of the same length that begins at `start`.
fn moved(range: Range<Position>, start: Position) -> Range<Position> {
    start..Position::from_cursor(start.cursor() + (range.end.cursor() - range.start.cursor()))
}

impl Kv {
    /// Whether its leader has the blocks of expired keys loaded first. Beside a lasting lock it does not, since its ranges could not pass
    /// that key's deadline.
    pub(super) fn has_cold_expiry(&self) -> bool {
        self.has_cold_blocks() && self.names_ranges() && self.spared_keys().is_none()
    }

    /// Whether some of its blocks are not resident.
    pub(super) fn has_cold_blocks(&self) -> bool {
        self.store.may_miss() && !self.store.is_resident()
    }

    /// The next range whose blocks are resident. It is empty if they must be loaded first.
    pub(super) fn cold_range(&self, state: &mut ColdExpiry, now_ms: u64) -> Range<Position> {
        let scan_steps = usize::try_from(self.store.file_items()).unwrap_or(usize::MAX).max(self.len());
        if state.spent_steps > scan_steps.max(STEPS_MAX) && !runtime::mutant!("expiry.never_scans") {
            (state.spent_steps, state.scan) = (0, Some(Position::slot_start(0)));
        }
        let keys = state.scan.and_then(|from| self.keys_from(from));
        match keys.and_then(|keys| Some((keys.start, self.stored_range(&keys)?))) {
            Some((start, stored)) => moved(stored.start..self.end_of_scanned(stored, now_ms), start),
            None => {
                let (end, steps) = self.end_of_deadlines(now_ms);
                (state.spent_steps, state.scan) = (state.spent_steps + steps, None);
                self.databases.first_due..end
            }
        }
    }

    /// Notes that an entry has removed the expired keys of its range, if it has one. So a new leader goes on with a scan.
    pub(super) fn follow_cold_expiry(&self, range: Option<&Range<Position>>) {
        self.group.cold_expiry.update(|state| match range {
            _ if self.databases.first_due.deadline_ms() > self.databases.now_ms => ColdExpiry::default(),
            Some(keys) if keys.start < Position::DEADLINES => {
                runtime::mark!("expiry.scans");
                ColdExpiry { scan: Some(keys.end), ..state }
            }
            _ => state,
        });
    }

    /// Where this replica stores the keys of an entry's range, as far as they lie in its first database. `None`: it names none.
    /// An entry has the number of a database in place of its space, because spaces differ between replicas.
    pub(super) fn stored_range(&self, keys: &Range<Position>) -> Option<Range<Position>> {
        let db = u8::try_from(keys.start.space()?).ok().filter(|db| *db < redis::DATABASES)?;
        let end = Position::slot_start(redis::SLOT_COUNT).within(db.into()).min(keys.end);
        (keys.start < end)
            .then(|| moved(keys.start..end, keys.start.in_order().within(self.databases.space(db))))
    }

    /// The range of an entry for the first database that has keys from `from` on.
    fn keys_from(&self, from: Position) -> Option<Range<Position>> {
        let slots = self.visible_slots();
        let of_database = |db: u8| {
            let [start, end] =
                [slots.start, slots.end].map(|slot| Position::slot_start(slot).within(db.into()));
            start.max(from)..end
        };
        let used = self.counts.by_database().map(|of| of_database(of.database));
        used.filter(|keys| !keys.is_empty()).min_by_key(|keys| keys.start)
    }

    /// How far one entry can scan some keys with the resident blocks. The next blocks are requested.
    fn end_of_scanned(&self, keys: Range<Position>, now_ms: u64) -> Position {
        let (mut end, mut due) = (keys.start, 0);
        let has_passed_all = self.store.resident_only(|| {
            for (step, (position, key, brief)) in self.briefs_and_tombstones(keys.clone()).enumerate() {
                end = if self.store.misses() == 0 { position } else { end };
                if position > keys.start && (step >= STEPS_MAX || due >= REMOVED_MAX) {
                    return false;
                }
                if let Some(brief) = brief.filter(|brief| brief.is_due(now_ms)) {
                    self.weighed(position, key, brief);
                    due += 1;
                }
                if self.has_missed_enough() {
                    return false;
                }
            }
            true
        });
        if has_passed_all == Ok(true) { keys.end } else { end }
    }

    /// The same for the deadlines, and the steps that this has cost.
    fn end_of_deadlines(&self, now_ms: u64) -> (Position, usize) {
        let first = self.databases.first_due;
        let (mut end, mut searches) = (first, 0);
        let has_passed_all = self.store.resident_only_at_places(|| {
            for (step, (deadline, of, brief)) in self.briefs_and_tombstones(first..Position::END).enumerate()
            {
                end = if self.store.misses() == 0 { deadline } else { end };
                let is_enough = deadline > first && step + searches * SEARCH_STEPS >= STEPS_MAX;
                if is_enough || deadline.deadline_ms() > now_ms || self.has_missed_enough() {
                    return false;
                }
                let position = brief.and(Position::from_saved(of)).map(|(position, _)| position);
                if let Some(position) =
                    position.filter(|position| self.database_to_expire(*position).is_some())
                {
                    self.expired_at(position, now_ms);
                    searches += 1;
                }
            }
            true
        });
        // A scan would not spare the blocks of the deadlines themselves.
        let loads = if searches > 0 { usize::try_from(self.store.misses()).unwrap_or(0) } else { 0 };
        (
            if has_passed_all == Ok(true) { Position::END } else { end },
            searches * SEARCH_STEPS + loads * LOAD_STEPS,
        )
    }

    /// Whether the blocks of further keys would evict those that the look under way has requested.
    fn has_missed_enough(&self) -> bool {
        self.store.misses() >= self.store.keys_ahead_max() as u64
    }
}

#[cfg(test)]
mod tests {
    use net::steps::{Claim, Spared, Step, StepAction};
    use node::app::App;
    use redis::Command;
    use redis::cross_group::lock_number;

    use super::*;
    use crate::kv::tests::fixture::FakeCluster;

    /// Keys `0` to `99` that expire in this order, and `lasting`, in each of two databases.
    fn expiring() -> (FakeCluster, u64) {
        let mut cluster = FakeCluster::new(1, redis::Redirect::Proxy);
        for db in [1, 0] {
            cluster.line(&format!("SELECT {db}"));
            cluster.line("SET lasting v EX 9999");
            (0..100).for_each(|key| drop(cluster.line(&format!("SET {key} v PX {}", 1000 + key))));
        }
        let first_ms = cluster.groups[0].databases.first_due.deadline_ms();
        (cluster, first_ms)
    }

    fn lens(kv: &Kv) -> [usize; 2] {
        [0, 1].map(|db| kv.counts.len_of(db))
    }

    #[test]
    fn a_range_of_deadlines_ends_at_its_end_or_at_the_first_that_is_not_due() {
        let (mut cluster, first_ms) = expiring();
        let kv = &mut cluster.groups[0];
        for (after_ms, end_ms, left) in
            [(500, 0, 101), (500, 10, 91), (500, 5, 91), (19, 999, 81), (500, 999, 1)]
        {
            kv.databases.now_ms = first_ms + after_ms;
            let end = Position::deadline(first_ms + end_ms, Position::slot_start(0));
            kv.execute(&Command::Expire { ms: 0, range: Position::DEADLINES..end }, &mut Vec::new());
            assert_eq!(lens(kv), [left; 2], "{after_ms} {end_ms}");
        }
        assert!(kv.databases.first_due.deadline_ms() >= first_ms + 999);
    }

    #[test]
    fn a_deadline_of_an_overwritten_value_removes_no_key_beyond_the_range() {
        let (mut cluster, first_ms) = expiring();
        let kv = &mut cluster.groups[0];
        kv.change_deadline(kv.databases.position(0, b"50"), None, (first_ms + 5).try_into().ok());
        for (end_ms, left) in [(10, 91), (50, 51), (51, 50)] {
            let end = Position::deadline(first_ms + end_ms, Position::slot_start(0));
            let entry = Command::Expire { ms: first_ms + 500, range: Position::DEADLINES..end };
            kv.execute(&entry, &mut Vec::new());
            assert_eq!(lens(kv), [left; 2], "{end_ms}");
        }
    }

    #[test]
    fn a_range_of_keys_names_a_database_whichever_space_that_has() {
        let (mut cluster, first_ms) = expiring();
        cluster.line("SWAPDB 0 1");
        let kv = &mut cluster.groups[0];
        assert_eq!([0, 1].map(|db| kv.databases.space(db)), [1, 0]);
        kv.group.cold_expiry.set(ColdExpiry { scan: Some(Position::slot_start(0)), ..ColdExpiry::default() });
        for left in [[1, 101], [1, 1]] {
            let ms = first_ms + 500;
            let range = kv.cold_range(&mut kv.group.cold_expiry.get(), ms);
            kv.execute(&Command::Expire { ms, range }, &mut Vec::new());
            assert_eq!(lens(kv), left);
        }
    }

    #[test]
    fn a_range_of_keys_stays_in_its_database_and_spares_locked_keys() {
        let (mut cluster, first_ms) = expiring();
        let kv = &mut cluster.groups[0];
        let locked = Claim { numbers: [lock_number(0, b"7")].into_iter().collect(), ..Claim::default() };
        let all = Position::slot_start(0)..Position::END;
        let command = Command::Expire { ms: first_ms + 500, range: all }.to_vec();
        for (spared, left) in [(Spared::After(first_ms + 4), 96), (Spared::Keys(locked), 2)] {
            let step = Step::new(Default::default(), StepAction::Bounded { spared, command: &command });
            assert!(kv.run_step(&step, &mut Vec::new()));
            assert_eq!(lens(kv), [left, 101]);
        }
        assert_eq!(kv.status(None).dataset.expiring, 103);
        assert_eq!(kv.all_from(Position::DEADLINES).count(), 103, "their deadlines go with them");
        for start in [1 << 46, 1 << 61, 1 << 63, u64::MAX].map(Position::from_cursor) {
            kv.execute(&Command::Expire { ms: 0, range: start..Position::DEADLINES }, &mut Vec::new());
            assert_eq!(lens(kv), [2, 101], "{start:?} is no key's position");
        }
    }
}

//! The removal of expired keys, and of keys that are gone with their database or their slot.

use std::num::NonZeroU64;
use std::ops::{Bound, Range};

use net::steps::Spared;
use redis::cross_group::lock_number;
use redis::{Command, Type, Value};

use super::counting::Weight;
use super::entry::{head, map_key};
use super::hash::Position;
use super::machine::Kv;
use super::parts::Owned;
use super::strays::{GUARD_MARK, GUARDS, guard_key};
use super::time_entries::LastRemoval;

/// The most expired keys that an entry without a range removes, which takes under a millisecond. The leader appends
/// further entries while expired keys are left.
pub(super) const REMOVED_MAX: usize = 512;

/// The most keys of an emptied database that one slice of background work frees.
const FREED_MAX: usize = 512;

/// After this many slices without progress, one key is freed with blocking reads, as its blocks may not fit in memory.
pub(super) const ROUNDS_MAX: u32 = 16;

/// What has led to some expired keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FoundBy {
    /// A walk over the keys themselves.
    Scan,
    /// The item of this deadline.
    Item(Position),
    /// The [guard](super::strays) of a deadline, which removes no key itself.
    Guard { deadline: Position, has_strays: bool },
}

/// Keys that have expired.
struct Expired {
    found_by: FoundBy,
    position: Position,
    db: Option<u8>,
    keys: Vec<(Vec<u8>, (Weight, Owned))>,
}

impl Expired {
    /// Whether a transaction has locked one of them.
    fn is_spared(&self, spared: Option<&Spared>) -> bool {
        let (Some(Spared::Keys(locked)), Some(db)) = (spared, self.db) else { return false };
        self.keys.iter().any(|(key, _)| locked.numbers.binary_search(&lock_number(db, key)).is_ok())
    }
}

/// The latest deadline that an entry removes at the time `now_ms`.
fn removed_until_ms(now_ms: u64, spared: Option<&Spared>) -> u64 {
    if let Some(Spared::After(ms)) = spared { now_ms.min(*ms) } else { now_ms }
}

/// What a scan for keys to free does about a block that is not in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ColdBlocks {
    /// It ends, and the block is loaded before the next slice.
    Request,
    /// It reads the block itself, because nothing is loaded while an entry is applied.
    Read,
}

/// What the store still has of a range of keys that are gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remains {
    /// The keys, with their deadlines and all that they own.
    Keys,
    /// Only what they own, because a range tombstone has taken the keys.
    Owned,
}

/// How far a range of keys has been freed.
#[derive(Clone, Debug)]
pub(super) struct Freeing {
    range: Range<Position>,
    remains: Remains,
    from: Position,
    /// The number of slices in a row that made no progress.
    rounds: u32,
}

impl Kv {
    /// Deletes a deadline of the key at `of`. It names its size, which is far below that of an average item.
    fn delete_deadline(&mut self, deadline: Position, of: Position) {
        let key = map_key(deadline, &of.to_saved());
        self.store.delete_sized(&key, Some(key.len() as u64));
    }

    /// Moves a key's deadline. Deadlines are keys of their own, ordered by time, so that expired keys are found at once
    /// among any number of keys, and a start need not search for them.
    pub(super) fn change_deadline(
        &mut self,
        position: Position,
        before: Option<NonZeroU64>,
        after: Option<NonZeroU64>,
    ) {
        if before == after {
            return;
        }
        if let Some(before) = before {
            self.delete_deadline(Position::deadline(before.get(), position), position);
        }
        if let Some(after) = after {
            let deadline = Position::deadline(after.get(), position);
            let value = (&head(Type::String, None)[..], &b""[..]);
            let key = map_key(deadline, &position.to_saved());
            let is_new = self.store.put(&key, value, |seen| matches!(seen, Ok(None)));
            if !is_new && self.tuning.level >= GUARDS.needs {
                self.store.put(&guard_key(deadline, position), value, |_| ());
            }
            self.databases.note_due(deadline);
            self.statistics.deadlines += 1;
            self.eviction.sampling.note_deadline(deadline);
        }
    }

    /// Whether a key that `request` reads expires by `unix_ms`, or may do so.
    pub(super) fn expires_for(&self, request: &[u8], unix_ms: u64) -> bool {
        let is_due = |at: NonZeroU64| at.get() > self.databases.now_ms && at.get() <= unix_ms;
        Command::decode(request)
            .is_ok_and(|command| self.meets_due(&command, |_, _, found| found.expires.is_some_and(is_due)))
    }

    /// A time before which no key or field expires that `request` reads. It is exact up to `horizon_ms` for named, resident keys.
    pub(super) fn holds_until_ms(&self, request: &[u8], horizon_ms: u64) -> u64 {
        let first_ms = self.databases.first_due.deadline_ms().min(self.databases.first_field.ms);
        if first_ms > horizon_ms {
            return first_ms;
        }
        let (Some(command), mut until_ms) = (Command::unwrapped(request), u64::MAX) else { return u64::MAX };
        let is_unknown = self.meets_due(&command, |_, _, found| {
            let ends = [found.expires, found.field_deadline()].into_iter().flatten();
            until_ms = ends
                .filter(|_| self.databases.is_alive(found.expires))
                .map(u64::from)
                .fold(until_ms, u64::min);
            false
        });
        if is_unknown { first_ms } else { until_ms }
    }

    /// Whether `is_due` holds for a key that a command reads, or may do so. It gets each key's database, name and value.
    pub(super) fn meets_due(
        &self,
        command: &Command<'_>,
        mut is_due: impl FnMut(u8, &[u8], Value<'_>) -> bool,
    ) -> bool {
        let (mut names_keys, mut expires) = (false, false);
        let looked = self.store.resident_only(|| {
            command.for_each_key(|db, key| {
                names_keys = true;
                let found = self.stored(self.databases.position(db, key), key);
                expires |= found.is_some_and(|found| is_due(db, key, found));
            });
        });
        // Key counts include expired keys.
        let counts = matches!(command, Command::DbSize | Command::SlotLen { .. } | Command::Flush);
        // CLUSTERSCAN, and the patterns of SORT, read keys that their arguments do not name.
        let reads_others = |call: &redis::Call<'_>| {
            redis::table::by_number(call.number)
                .is_some_and(|row| matches!(row.name, "sort_ro" | "clusterscan"))
        };
        let has_patterns = matches!(command, Command::Call(call) if reads_others(call));
        expires || looked.is_err() || has_patterns || !names_keys && !counts
    }

    /// Keys that have expired by `now_ms`, in order of deadline, and the first deadline that may be left. They are all whose deadlines lie
    /// before `end`, or without an end those of the first few deadlines.
    fn expired(
        &self,
        now_ms: u64,
        spared: Option<&Spared>,
        end: Option<Position>,
    ) -> (Vec<Expired>, Position) {
        let takes_all = end.is_some() && !runtime::mutant!("expiry.counts_left_over_deadlines");
        let (removed_max, end) =
            (if takes_all { usize::MAX } else { REMOVED_MAX }, end.unwrap_or(Position::END));
        let (mut removed, mut expired, mut first_spared) = (0, Vec::<Expired>::new(), None);
        for (deadline, of, _) in self.briefs_until(self.databases.first_due, Bound::Excluded(&end.to_saved()))
        {
            if deadline.deadline_ms() > now_ms || removed >= removed_max {
                return (expired, first_spared.unwrap_or(deadline));
            }
            let Some((position, mark)) = Position::from_saved(of) else { continue };
            let db = self.database_to_expire(position);
            if mark == GUARD_MARK {
                let is_its_item =
                    |last: &Expired| (last.found_by, last.position) == (FoundBy::Item(deadline), position);
                let has_strays = db.is_some()
                    && !expired.last().is_some_and(is_its_item)
                    && !self.expired_at(position, now_ms).is_empty();
                let found_by = FoundBy::Guard { deadline, has_strays };
                expired.push(Expired { found_by, position, db, keys: Vec::new() });
                continue;
            }
            // A deadline may be left from an older value that was overwritten without being read.
            // Not every replica has it, so it must not lead to a key whose own deadline lies beyond the end.
            let mut keys = db.map(|_| self.expired_at(position, now_ms)).unwrap_or_default();
            keys.retain(|(_, (weight, _))| {
                weight.expires.is_some_and(|at| Position::deadline(at.get(), position) < end)
            });
            let found = Expired { found_by: FoundBy::Item(deadline), position, db, keys };
            if found.is_spared(spared) {
                first_spared.get_or_insert(deadline);
                continue;
            }
            removed += found.keys.len().max(1);
            expired.push(found);
        }
        (expired, first_spared.unwrap_or(end))
    }

    /// The keys of an entry's range that have expired by `now_ms`.
    fn expired_within(&self, range: &Range<Position>, now_ms: u64, spared: Option<&Spared>) -> Vec<Expired> {
        let mut expired = Vec::<Expired>::new();
        let Some(Range { start, end }) = self.stored_range(range) else { return expired };
        for (position, key, brief) in self.briefs_until(start, Bound::Excluded(&end.to_saved())) {
            let Some(db) = brief.is_due(now_ms).then(|| self.database_to_expire(position)).flatten() else {
                continue;
            };
            let key = self.weighed(position, key, brief).map(|weighed| (key.to_vec(), weighed));
            match expired.last_mut().filter(|last| last.position == position) {
                Some(last) => last.keys.extend(key),
                None => expired.push(Expired {
                    found_by: FoundBy::Scan,
                    position,
                    db: Some(db),
                    keys: Vec::from_iter(key),
                }),
            }
        }
        expired.retain(|found| !found.is_spared(spared));
        expired
    }

    /// The database of a position. `None`: it was emptied, or the slot is not this group's.
    pub(super) fn database_to_expire(&self, position: Position) -> Option<u8> {
        let is_visible = !self.is_hidden(position) || runtime::mutant!("moving.hidden_keys_expire");
        self.databases.of(position).filter(|_| is_visible)
    }

    /// The keys at a position that have expired by `now_ms`.
    pub(super) fn expired_at(&self, position: Position, now_ms: u64) -> Vec<(Vec<u8>, (Weight, Owned))> {
        let keys = self
            .briefs_until(position, Bound::Excluded(&position.next().to_saved()))
            .take_while(|found| found.0 == position);
        let keys = keys.filter(|(_, _, brief)| brief.is_due(now_ms));
        keys.filter_map(|(_, key, brief)| Some((key.to_vec(), self.weighed(position, key, brief)?))).collect()
    }

    /// What an entry removes at a time, within the range of a [`Command::Expire`] if it has one. If it goes by the deadlines,
    /// also the first of those that may be left.
    fn due(
        &self,
        now_ms: u64,
        spared: Option<&Spared>,
        range: Option<&Range<Position>>,
    ) -> (Vec<Expired>, Option<Position>) {
        let (first_due, end) = (self.databases.first_due, range.map(|range| range.end));
        match range {
            Some(keys) if keys.start < Position::DEADLINES => {
                (self.expired_within(keys, now_ms, spared), None)
            }
            _ if first_due.deadline_ms() > now_ms || end.is_some_and(|end| first_due >= end) => {
                (Vec::new(), None)
            }
            _ => {
                let (expired, next) = self.expired(now_ms, spared, end);
                (expired, Some(next))
            }
        }
    }

    /// Reads what [`remove_due`](Self::remove_due) will read at that time.
    pub(super) fn look_at_due(&self, now_ms: u64, spared: Option<&Spared>, range: Option<&Range<Position>>) {
        self.due(removed_until_ms(now_ms.max(self.databases.now_ms), spared), spared, range);
    }

    /// Removes some expired keys, and the stages that have lapsed. Returns the number of those keys.
    pub(super) fn remove_due(&mut self, range: Option<&Range<Position>>) -> u64 {
        let now_ms = self.databases.now_ms;
        let until_ms = removed_until_ms(now_ms, self.group.spared.as_ref());
        let (expired, next) = self.due(until_ms, self.group.spared.as_ref(), range);
        if let Some(next) = next {
            let end = range.map_or(Position::END, |range| range.end);
            self.databases.first_due = if next == end { self.deadline_from(end) } else { next };
            let has_left_due = end.deadline_ms() <= until_ms;
            self.group.last_removal = LastRemoval {
                reached: Some(end.min(Position::deadline(until_ms, Position::slot_start(0)))),
                has_only_spared: expired.is_empty()
                    && (next.deadline_ms()..end.deadline_ms()).contains(&until_ms),
                at_ms: now_ms,
                has_left_due,
                settled: self.settled_after(expired.len(), has_left_due),
                ..self.group.last_removal
            };
        } else if let Some(range) = range.filter(|range| !range.is_empty()) {
            // A range of deadlines gets here if none is due, or if a lock spares them all. That settles all.
            let has_left_due = range.start < Position::DEADLINES && self.group.last_removal.has_left_due;
            // A scan counts as a full removal, or writers would wait for all of it where few keys are due.
            let settled = self.settled_after(expired.len().max(REMOVED_MAX), has_left_due);
            self.group.last_removal =
                LastRemoval { at_ms: now_ms, has_left_due, settled, ..self.group.last_removal };
        }
        self.follow_cold_expiry(range);
        let before = self.statistics.expired_total;
        self.remove_keys(expired);
        range.into_iter().for_each(|range| self.settle_strays(range));
        self.close_stages(|_, lapses_ms| lapses_ms <= now_ms);
        self.statistics.expired_total - before
    }

    /// The first deadline from `start` on, or `start` while blocks may be cold. So no later walk passes the deleted ones before it again.
    fn deadline_from(&self, start: Position) -> Position {
        let find = || self.briefs_until(start, Bound::Excluded(&Position::END.to_saved())).next();
        let found = (start < Position::END && !self.has_cold_blocks()).then(|| self.store.if_resident(find));
        found.flatten().map_or(start, |found| found.map_or(Position::END, |(deadline, ..)| deadline))
    }

    fn remove_keys(&mut self, expired: Vec<Expired>) {
        let mut removed = std::collections::BTreeSet::new();
        for Expired { found_by, position, db, keys } in expired {
            // The deadline of an older value may name the same keys again.
            let keys = if !keys.is_empty() && removed.insert(position) { keys } else { Vec::new() };
            for (key, (weight, owned)) in keys {
                let db = db.expect("its keys were found");
                self.unlink_weighed(db, position, &key, (weight, owned));
                if owned.id != 0 {
                    self.discard(owned.id);
                }
                self.has_expired(db, &key);
            }
            match found_by {
                FoundBy::Scan => {}
                _ if self.is_arriving(position) => {}
                FoundBy::Item(deadline) => self.delete_deadline(deadline, position),
                FoundBy::Guard { deadline, has_strays } => {
                    let key = guard_key(deadline, position);
                    self.store.delete_sized(&key, Some(key.len() as u64));
                    if has_strays {
                        self.note_stray(deadline.deadline_ms(), position);
                    }
                }
            }
        }
    }

    /// Frees some keys of an emptied database, as far as their blocks are in memory.
    pub(super) fn free_space(&mut self) {
        let Some(space) = self.databases.dropped() else { return };
        let [start, end] = [0, redis::SLOT_COUNT].map(|slot| Position::slot_start(slot).within(space));
        if self.free_some(start..end, Remains::Keys, ColdBlocks::Request) {
            self.databases.freed(space);
        }
    }

    /// Frees some keys of a range that no count has. True: none is left.
    pub(super) fn free_some(&mut self, range: Range<Position>, remains: Remains, cold: ColdBlocks) -> bool {
        let Range { start, end } = range;
        // The scan skips the keys that earlier slices have deleted.
        let freeing =
            self.group.freeing.take().filter(|freeing| freeing.range == range && freeing.remains == remains);
        let (from, rounds) = freeing.map_or((start, 0), |freeing| (freeing.from, freeing.rounds));
        let waits = rounds == ROUNDS_MAX || cold == ColdBlocks::Read;
        let look = || {
            let keys: &mut dyn Iterator<Item = _> = match remains {
                Remains::Keys => &mut self.values_from(from).map(|(position, key, value)| {
                    (position, key, value.expires, Owned::weighed(key, value).1)
                }),
                Remains::Owned => {
                    &mut self.owners_from(from).map(|(position, key, owned)| (position, key, None, owned))
                }
            };
            let keys = keys.take_while(|(position, ..)| *position < end).take((FREED_MAX >> rounds).max(1));
            keys.map(|(position, key, expires, owned)| (position, key.to_vec(), expires, owned))
                .collect::<Vec<_>>()
        };
        // A scan that missed a block may have skipped keys, so it is retried with fewer keys.
        let Ok(some) = (if waits { Ok(look()) } else { self.store.resident_only(look) }) else {
            self.group.freeing = Some(Freeing { range, remains, from, rounds: rounds + 1 });
            return false;
        };
        let Some((last, ..)) = some.last() else { return true };
        self.group.freeing = Some(Freeing { range, remains, from: *last, rounds: 0 });
        for (position, key, expires, owned) in some {
            self.set_owned(&map_key(position, &key), owned, Owned::default());
            if owned.id != 0 {
                self.discard_later(owned.id);
            }
            self.store.delete(&map_key(position, &key));
            self.eviction.usages(|usages| usages.forget(position));
            if let Some(at) = expires {
                self.delete_deadline(Position::deadline(at.get(), position), position);
            }
        }
        false
    }
}

#[cfg(test)]
#[path = "time_tests.rs"]
mod tests;

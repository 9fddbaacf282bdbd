//! The parts of large values in the store, and how their space is freed.
//!
//! | key | value |
//! |---|---|
//! | `0x80` plus the id's length, the id, the part's number | the part |
//! | the same with the id 0, and a deleted value's id as the number | the number from which its parts are still to be freed |
//! | `0x90`, the earliest deadline among a hash's fields, its key | nothing: the index of `pruning.rs` |
//! | `0xa0`, the key of a large value or of such a hash | that deadline if it has one, and its id, for a SET that does not read what it replaces |

use std::num::NonZeroU64;
use std::ops::{Bound, Range};

use redis::codec::FirstKey;
use redis::{Keyspace, Parts, Value};
use runtime::pulse;
use smallvec::SmallVec;
use snapshot::Spots;

use super::counting::Weight;
use super::hash::Position;
use super::keys::{LOOKUP_UNITS, STEP_UNITS, units_of};
use super::machine::Kv;

/// The first byte of the parts, which sort after all keys.
pub(super) const PARTS: u8 = 0x80;
pub(super) const FIELD_DEADLINES: u8 = 0x90;
pub(super) const OWNERS: u8 = 0xa0;
const DELETED_VALUES: u64 = 0;
/// The first bytes of the parts of values. Ids ascend, so new parts sort behind the old.
pub(super) const OF_VALUES: Range<u8> = PARTS + 1..FIELD_DEADLINES;

/// The byte in front of a part, at the offset where a key's value has its type.
pub(super) const PART_HEAD: &[u8] = &[9];

/// The most parts that are freed at a time, with their value or in one slice of background work.
const FREED_MAX: usize = 256;

/// A store of this size stays in the processor's caches.
const CACHED_BYTES: u64 = 1 << 20;

type PartKey = SmallVec<u8, 24>;

/// The id is short, so that the first eight bytes tell the parts of a value apart: the store searches by those.
#[expect(clippy::big_endian_bytes, reason = "keys are compared as bytes")]
fn part_key(id: u64, number: u64) -> PartKey {
    let zeros = u8::try_from(id.leading_zeros() / 8).expect("at most 8");
    // The key is written in whole words, because a read across several recent writes stalls the processor.
    let (mut key, both) = ([0; 24], (u128::from(id) << 64 | u128::from(number)) << (8 * zeros));
    key[..16].copy_from_slice(&(u128::from(PARTS + 8 - zeros) << 120 | both >> 8).to_be_bytes());
    key[16] = both.to_le_bytes()[0];
    PartKey::inline_with_length(key, usize::from(17 - zeros))
}

fn owner_key(map_key: &[u8]) -> super::entry::MapKey {
    let mut key = SmallVec::inline([OWNERS]);
    key.extend_from_slice_copy(map_key);
    key
}

/// Whether a key of the store is one of those in this module's table.
pub(super) fn is_of_parts(key: &[u8]) -> bool {
    matches!(key.first(), Some(PARTS..=OWNERS))
}

/// The id, the number and the bytes of an entry that is a live part.
pub(super) fn saved_part<'a>(key: &[u8], value: &'a [u8]) -> Option<(u64, u64, &'a [u8])> {
    let (first, rest) = key.split_first()?;
    let id_len = first.checked_sub(PARTS).filter(|len| *len <= 8)?;
    let (id, number) = rest.split_at_checked(id_len.into())?;
    let read = |bytes: &[u8]| bytes.iter().fold(0, |all, byte| all << 8 | u64::from(*byte));
    Some((read(id), read(number), value.strip_prefix(PART_HEAD)?))
}

/// What a value has in the store beside its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Owned {
    /// The id of its parts; 0: it has none.
    pub(super) id: u64,
    /// Its place in the index of the fields' deadlines.
    field_deadline: Option<NonZeroU64>,
}

impl Owned {
    fn decode(owner: &[u8]) -> Owned {
        let mut numbers = owner.as_rchunks().1.iter().rev().copied().map(u64::from_le_bytes);
        Owned { id: numbers.next().unwrap_or(0), field_deadline: numbers.next().and_then(NonZeroU64::new) }
    }

    /// The weight of a key, and what its value owns.
    #[inline(always)] // every write asks twice
    pub(super) fn weighed(key: &[u8], value: Value<'_>) -> (Weight, Owned) {
        let (extent, field_deadline) = value.outline();
        (Weight::with(key, value, extent), Owned { id: extent.id, field_deadline })
    }
}

impl Parts for Kv {
    fn part(&self, id: u64, number: u64) -> Option<&[u8]> {
        pulse::work(LOOKUP_UNITS);
        self.store.get(&part_key(id, number)).ok()??.strip_prefix(PART_HEAD)
    }

    #[expect(clippy::big_endian_bytes, reason = "keys are compared as bytes")]
    fn parts(&self, id: u64, from: u64) -> Box<dyn Iterator<Item = (u64, &[u8])> + '_> {
        let (first, last) = (part_key(id, from), part_key(id, u64::MAX));
        let mut found = self.store.range((Bound::Included(&first), Bound::Included(&last)), false);
        Box::new(std::iter::from_fn(move || {
            let (key, value) = found.next()?.ok()?;
            pulse::work(STEP_UNITS + units_of(value.len()));
            Some((u64::from_be_bytes(*key.last_chunk()?), value.strip_prefix(PART_HEAD)?))
        }))
    }

    fn nth_part(&self, id: u64, from: u64, count: usize) -> Option<(u64, &[u8])> {
        pulse::work(LOOKUP_UNITS);
        let Some((key, value)) = self.store.nth_unflushed(&part_key(id, from), count) else {
            return self.parts(id, from).nth(count);
        };
        saved_part(key, value).filter(|(of, ..)| *of == id).map(|(_, number, part)| (number, part))
    }

    fn prefetch_parts(&self, id: u64, numbers: &mut dyn Iterator<Item = u64>) {
        if self.may_have_many_parts() {
            self.store.touch(numbers.map(|number| self.store.spot(&part_key(id, number))).collect());
        }
    }
}

/// How far the parts of deleted values have been freed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sweep {
    id: u64,
    /// Slices in a row that missed a block and came no further.
    rounds: u32,
}

impl Kv {
    /// Whether parts are worth prefetching. Prefetching looks keys up, and must not wait for a block.
    pub(super) fn may_have_many_parts(&self) -> bool {
        self.databases.drawn > 0 && self.store.bytes() > CACHED_BYTES && self.store.is_resident()
    }

    /// Where the store has the fields that calls look up in large values.
    pub(super) fn spots_of_fields(&self, firsts: &[FirstKey<'_>]) -> Spots {
        let mut spots = Spots::new();
        for alike in firsts.chunk_by(|one, next| (one.db, one.key) == (next.db, next.key)) {
            let mut fields = alike.iter().filter_map(|first| first.field).peekable();
            let value = fields.peek().and_then(|_| self.peek(alike[0].db, alike[0].key));
            if let Some(id @ 1..) = value.map(|value| value.extent().id) {
                spots.extend(
                    fields.map(|field| self.store.spot(&part_key(id, redis::types::first_number(field)))),
                );
            }
        }
        spots
    }

    pub(super) fn write_part(&mut self, id: u64, number: u64, part: Option<&[u8]>) {
        pulse::work(LOOKUP_UNITS + units_of(part.map_or(0, <[u8]>::len)));
        self.group.export.get_mut().iter_mut().for_each(|export| export.note_part(id, number));
        match part {
            Some(part) => self.store.put(&part_key(id, number), (PART_HEAD, part), |_| ()),
            None => self.store.delete(&part_key(id, number)),
        }
    }

    pub(super) fn change_part(&mut self, id: u64, number: u64, range: Range<usize>, with: &[u8]) {
        pulse::work(LOOKUP_UNITS + units_of(with.len()));
        self.group.export.get_mut().iter_mut().for_each(|export| export.note_part(id, number));
        let range = PART_HEAD.len() + range.start..PART_HEAD.len() + range.end;
        let changed = self.store.change(&part_key(id, number), |mut part| part.splice(range, with));
        assert!(matches!(changed, Ok(Some(()))), "the command has just read the part");
    }

    /// What the value under a key owns, without a read of the key. The files' filters answer for nearly all keys that own nothing.
    pub(super) fn owned(&self, map_key: &[u8]) -> Owned {
        let owner =
            self.databases.may_have_owners().then(|| self.store.get(&owner_key(map_key)).ok()?).flatten();
        Owned::decode(owner.unwrap_or_default())
    }

    /// The keys whose values own something, from a position on.
    pub(super) fn owners_from(&self, from: Position) -> impl Iterator<Item = (Position, &[u8], Owned)> {
        let first = owner_key(&from.to_saved());
        let ends = (Bound::Included(&first[..]), Bound::Excluded(&[OWNERS + 1][..]));
        self.store.range(ends, false).map_while(Result::ok).filter_map(|(key, owner)| {
            let ((position, key), owned) = (Position::from_saved(&key[1..])?, Owned::decode(owner));
            (owned != Owned::default()).then_some((position, key, owned))
        })
    }

    /// Records what the value under a key owns.
    pub(super) fn set_owned(&mut self, map_key: &[u8], before: Owned, after: Owned) {
        if before == after {
            return;
        }
        if let Some(export) = self.group.export.get_mut().as_mut().filter(|_| before.id != after.id) {
            export.note_disowned(before.id);
        }
        self.move_field_deadline(map_key, before.field_deadline, after.field_deadline);
        if after == Owned::default() {
            return self.store.delete(&owner_key(map_key));
        }
        let numbers = after.field_deadline.map(u64::from).into_iter().chain([after.id]);
        let bytes: SmallVec<u8, 16> = numbers.flat_map(u64::to_le_bytes).collect();
        self.store.put(&owner_key(map_key), (PART_HEAD, &bytes), |_| ());
    }

    /// The numbers of the first parts in memory, and whether those are all.
    fn some_parts(&self, id: u64) -> (Vec<u64>, bool) {
        let walk = || self.parts(id, 0).map(|(number, _)| number).take(FREED_MAX).collect::<Vec<_>>();
        let walked = self.store.resident_only(walk);
        let is_all = walked.as_ref().is_ok_and(|numbers| numbers.len() < FREED_MAX);
        (walked.unwrap_or_else(|numbers| numbers), is_all)
    }

    /// Frees the parts of a value that the current command deletes: a few at once, many in the background.
    pub(super) fn discard(&mut self, id: u64) {
        match self.some_parts(id) {
            (numbers, true) => numbers.into_iter().for_each(|number| self.write_part(id, number, None)),
            (_, false) => self.discard_later(id),
        }
    }

    pub(super) fn discard_later(&mut self, id: u64) {
        if let Some(discarded) = &mut self.discarded {
            return discarded.push(id);
        }
        self.write_part(DELETED_VALUES, id, Some(&0_u64.to_le_bytes()));
        self.group.sweep =
            Some(self.group.sweep.filter(|sweep| sweep.id < id).unwrap_or(Sweep { id, ..Sweep::default() }));
    }

    /// One slice of background work on the parts of deleted values.
    pub(super) fn sweep_some(&mut self, sweep: Sweep) {
        let waits = sweep.rounds >= super::expiry::ROUNDS_MAX;
        let look = || {
            // The record of a value under way is in memory. A walk to it would need blocks, which may evict those of its parts.
            let own =
                self.part(DELETED_VALUES, sweep.id).filter(|_| !runtime::mutant!("sweep.evicts_its_blocks"));
            let (id, from) =
                own.map(|from| (sweep.id, from)).or_else(|| self.parts(DELETED_VALUES, sweep.id).next())?;
            let parts = self.parts(id, from.try_into().map_or(0, u64::from_le_bytes));
            Some((
                id,
                parts.map(|(number, _)| number).take(if waits { 1 } else { FREED_MAX }).collect::<Vec<_>>(),
            ))
        };
        let looked = if waits { Ok(look()) } else { self.store.resident_only(look) };
        self.group.sweep = match looked {
            Ok(None) => None,
            Ok(Some((id, numbers))) | Err(Some((id, numbers))) if !numbers.is_empty() => {
                numbers.iter().for_each(|number| self.write_part(id, *number, None));
                self.write_part(DELETED_VALUES, id, Some(&numbers[numbers.len() - 1].to_le_bytes()));
                Some(Sweep { id, rounds: 0 })
            }
            Ok(Some((id, _))) => {
                self.write_part(DELETED_VALUES, id, None);
                Some(Sweep { id, ..Sweep::default() })
            }
            Err(_) => Some(Sweep { rounds: sweep.rounds + 1, ..sweep }),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::tests::fixture::FakeCluster;
    use node::compat::{Progress, StateMachine};

    #[test]
    fn the_key_of_a_part_has_its_id_without_zeros_and_its_whole_number() {
        assert_eq!(part_key(0x0102, 3)[..], [0x82, 1, 2, 0, 0, 0, 0, 0, 0, 0, 3]);
        for id in (0..64).map(|bits| 0xfedc_ba98_7654_3211 >> bits).chain([0]) {
            assert_eq!(saved_part(&part_key(id, !id), PART_HEAD), Some((id, !id, &b""[..])));
        }
    }

    #[test]
    fn no_part_outlives_its_value_however_that_ends() {
        let ends = [
            "DEL h",
            "SET h x",
            "RENAME other h",
            "RENAME h g; DEL g",
            "COPY h g; DEL h g",
            "EXPIRE h 0",
            "MOVE h 1; SELECT 1; FLUSHDB",
        ];
        for (end, len) in ends.into_iter().flat_map(|end| [(end, 200), (end, 2000)]) {
            let mut cluster = FakeCluster::new(1, redis::Redirect::Proxy);
            let left =
                |kv: &Kv| kv.store.range((Bound::Included(&[PARTS][..]), Bound::Unbounded), false).count();
            cluster.line("SET other x");
            (0..len).for_each(|field| drop(cluster.line(&format!("HSET h {field} v"))));
            assert_eq!(left(&cluster.groups[0]), len + 1);
            end.split(';').for_each(|line| assert!(!cluster.line(line).starts_with('-'), "{line}"));
            while cluster.groups[0].thaw(1 << 16) == Progress::More {}
            assert_eq!(left(&cluster.groups[0]), 0, "{end} of {len}");
        }
    }
}

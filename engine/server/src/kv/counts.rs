//! The number of keys, in total and per slot, so that DBSIZE needs no scan, even after a start. Every flush saves the
//! counts under the empty key, which sorts first.

use super::hash::Position;
use super::partitions::SLOTS;
use node::compat::{KeyCount, RestoreError};
use redis::DATABASES;
use snapshot::PARTITIONS;
use std::ops::Range;

/// The type byte of the saved counts, at the offset where an entry has its type.
const COUNTS_TYPE: u8 = 2;

pub(super) type BytesByDatabase = [u64; DATABASES as usize];

/// Numbers of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Counts {
    slots: Range<u16>,
    /// The counts of each database.
    databases: [OfDatabase; DATABASES as usize],
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct OfDatabase {
    len: usize,
    /// The number of keys with a deadline.
    expiring: usize,
    /// The memory that the keys would take. It is saved apart, with the [sizes](super::counting::Sizes).
    bytes: u64,
    by_slot: BySlot,
}

/// The keys of each slot, by partition. Nothing is allocated before there is a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct BySlot(Vec<Option<Box<OfPartition>>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct OfPartition {
    sum: usize,
    lens: [u32; SLOTS],
    /// Their sizes. No checkpoint has these, so they lack the keys that were neither written nor weighed since the start.
    bytes: [u64; SLOTS],
}

impl BySlot {
    /// From the numbers of some slots.
    fn of(slots: Range<u16>, lens: impl Iterator<Item = u32>) -> BySlot {
        let mut all = BySlot::default();
        slots
            .zip(lens)
            .filter(|(slot, len)| *len > 0 && *slot < redis::SLOT_COUNT)
            .for_each(|(slot, len)| all.add(slot, len));
        all
    }

    fn get(&self, slot: u16) -> u32 {
        self.partition(slot).map_or(0, |partition| partition.lens[usize::from(slot) % SLOTS])
    }

    fn bytes(&self, slot: u16) -> u64 {
        self.partition(slot).map_or(0, |partition| partition.bytes[usize::from(slot) % SLOTS])
    }

    fn partition(&self, slot: u16) -> Option<&OfPartition> {
        self.0.get(usize::from(slot) / SLOTS)?.as_deref()
    }

    #[inline]
    fn weigh(&mut self, slot: u16, before: u64, after: u64) {
        let bytes = &mut self.partition_mut(slot).bytes[usize::from(slot) % SLOTS];
        *bytes = bytes.saturating_add(after).saturating_sub(before);
    }

    #[inline]
    fn partition_mut(&mut self, slot: u16) -> &mut OfPartition {
        if self.0.is_empty() {
            self.0.resize(PARTITIONS, None);
        }
        self.0[usize::from(slot) / SLOTS]
            .get_or_insert_with(|| Box::new(OfPartition { sum: 0, lens: [0; SLOTS], bytes: [0; SLOTS] }))
    }

    #[inline]
    fn add(&mut self, slot: u16, keys: u32) {
        let partition = self.partition_mut(slot);
        partition.lens[usize::from(slot) % SLOTS] += keys;
        partition.sum += keys as usize;
    }

    /// Takes a key off a slot. False: it has none.
    #[inline]
    fn take_one(&mut self, slot: u16) -> bool {
        let OfPartition { sum, lens, .. } = self.partition_mut(slot);
        let len = &mut lens[usize::from(slot) % SLOTS];
        len.checked_sub(1).map(|less| (*len, *sum) = (less, *sum - 1)).is_some()
    }

    /// The slot of the key that has `before` keys before it.
    fn slot_of_nth(&self, mut before: usize) -> Option<u16> {
        let mut passes = |len: usize| before.checked_sub(len).map(|rest| before = rest).is_some();
        let number =
            self.0.iter().position(|partition| partition.as_ref().is_some_and(|own| !passes(own.sum)))?;
        let within = self.0[number].as_ref()?.lens.iter().position(|len| !passes(*len as usize))?;
        u16::try_from(number * SLOTS + within).ok()
    }

    /// Moves some partitions to another one.
    fn hand_over(&mut self, to: &mut BySlot, partitions: Range<usize>) {
        if let Some(own) = self.0.get_mut(partitions.clone()) {
            to.0.resize_with(PARTITIONS, || None);
            to.0[partitions].swap_with_slice(own);
        }
    }
}

impl Counts {
    /// Empty counts for a group that owns `slots`.
    pub(super) fn new(slots: Range<u16>) -> Self {
        Self { slots, databases: Default::default() }
    }

    /// How many keys exist.
    pub(super) fn len(&self) -> usize {
        self.databases.iter().map(|database| database.len).sum()
    }

    /// The number of keys in a database.
    pub(super) fn len_of(&self, db: u8) -> usize {
        self.databases[usize::from(db)].len
    }

    /// The memory that all keys would take.
    pub(super) fn bytes(&self) -> u64 {
        self.databases.iter().fold(0, |sum, database| sum.saturating_add(database.bytes))
    }

    /// The same for each database.
    pub(super) fn bytes_by_database(&self) -> BytesByDatabase {
        self.databases.each_ref().map(|database| database.bytes)
    }

    pub(super) fn set_bytes(&mut self, all: BytesByDatabase) {
        self.databases.iter_mut().zip(all).for_each(|(database, bytes)| database.bytes = bytes);
    }

    /// The number of keys with a deadline.
    pub(super) fn expiring(&self) -> u64 {
        self.databases.iter().map(|database| database.expiring.min(database.len) as u64).sum()
    }

    /// Records that a key's size has changed.
    #[inline]
    pub(super) fn weigh(&mut self, db: u8, position: Position, before: u64, after: u64) {
        if before != after {
            let OfDatabase { bytes, by_slot, .. } = &mut self.databases[usize::from(db)];
            *bytes = bytes.saturating_add(after).saturating_sub(before);
            by_slot.weigh(position.slot(), before, after);
        }
    }

    /// The size of each slot. Bytes whose slot is unknown are shared equally among the keys.
    pub(super) fn bytes_by_slot(&self) -> Vec<u64> {
        let mut all = vec![0_u64; self.slots.len()];
        for OfDatabase { len, bytes, by_slot, .. } in self.databases.iter().filter(|own| own.len > 0) {
            let unknown = self.slots().fold(*bytes, |rest, slot| rest.saturating_sub(by_slot.bytes(slot)));
            let of_key = unknown.div_ceil(*len as u64);
            for (sum, slot) in all.iter_mut().zip(self.slots()) {
                let keys = u64::from(by_slot.get(slot));
                let known = if keys > 0 { by_slot.bytes(slot) } else { 0 };
                *sum = sum.saturating_add(known).saturating_add(of_key.saturating_mul(keys));
            }
        }
        all
    }

    fn some_expire(&self) -> bool {
        self.databases.iter().any(|database| database.expiring > 0)
    }

    /// The numbers of keys and of keys with a deadline, for each database that is not empty.
    pub(super) fn by_database(&self) -> impl Iterator<Item = KeyCount> {
        let databases = (0..).zip(&self.databases).filter(|(_, database)| database.len > 0);
        databases.map(|(database, OfDatabase { len, expiring, .. })| {
            // Both may be estimates.
            let (keys, expiring) = (*len as u64, *expiring.min(len) as u64);
            KeyCount { database, keys, expiring }
        })
    }

    /// The slots that are counted.
    pub(super) fn slots(&self) -> Range<u16> {
        self.slots.clone()
    }

    /// How many keys of database 0 a slot has.
    pub(super) fn slot_len(&self, slot: u16) -> usize {
        self.databases[0].by_slot.get(slot) as usize
    }

    /// The slot of the key of database 0 that has `before` keys before it.
    pub(super) fn slot_of_nth(&self, before: usize) -> Option<u16> {
        self.databases[0].by_slot.slot_of_nth(before)
    }

    /// Counts a key that was created or deleted.
    pub(super) fn count(&mut self, db: u8, position: Position, existed: bool, exists: bool) {
        if existed == exists {
            return;
        }
        let (database, slot) = (&mut self.databases[usize::from(db)], position.slot());
        // No plan sends the keys of another group's slots here.
        let is_own = self.slots.contains(&slot);
        if exists {
            if is_own {
                database.by_slot.add(slot, 1);
            }
            database.len += 1;
        } else if !is_own || database.by_slot.take_one(slot) {
            // An estimate may be too low. The total never falls below the sum of the slots' counts.
            database.len -= 1;
        }
    }

    /// Counts a key that gained or lost a deadline.
    pub(super) fn count_expiring(&mut self, db: u8, did: bool, does: bool) {
        let expiring = &mut self.databases[usize::from(db)].expiring;
        // For a key that was not in memory, it is unknown whether it had a deadline.
        *expiring = (*expiring + usize::from(does)).saturating_sub(usize::from(did));
    }

    /// Resets the counts of one database, or of all for `None`.
    pub(super) fn clear(&mut self, db: Option<u8>) {
        match db {
            Some(db) => self.databases[usize::from(db)] = OfDatabase::default(),
            None => self.databases = Default::default(),
        }
    }

    /// For each database: its keys with a deadline, and the memory of its keys.
    pub(super) fn sums(&self) -> [(u64, u64); DATABASES as usize] {
        self.databases.each_ref().map(|database| (database.expiring as u64, database.bytes))
    }

    /// Takes off the [sums](Counts::sums) of keys that have gone with their slots.
    pub(super) fn take_off(&mut self, sums: &[(u64, u64)]) {
        for (database, (expiring, bytes)) in self.databases.iter_mut().zip(sums) {
            database.expiring =
                database.expiring.saturating_sub(usize::try_from(*expiring).unwrap_or(usize::MAX));
            database.bytes = database.bytes.saturating_sub(*bytes);
        }
    }

    /// Counts other slots from now on. Those that are new have the keys of `arrived`.
    pub(super) fn set_slots(&mut self, slots: Range<u16>, arrived: Option<&Counts>) {
        let none = Counts::new(0..0);
        let arrived = arrived.unwrap_or(&none);
        for (own, other) in self
            .databases
            .iter_mut()
            .zip(&arrived.databases)
            .filter(|(own, other)| own.len + other.len > 0 || !own.by_slot.0.is_empty())
        {
            let lens =
                slots.clone().map(|slot| own.by_slot.get(slot).saturating_add(other.by_slot.get(slot)));
            let mut by_slot = BySlot::of(slots.clone(), lens.clone());
            for (slot, _) in slots.clone().zip(lens.clone()).filter(|(_, len)| *len > 0) {
                by_slot.weigh(slot, 0, own.by_slot.bytes(slot).saturating_add(other.by_slot.bytes(slot)));
            }
            (own.len, own.by_slot) = (lens.map(|len| len as usize).sum(), by_slot);
            (own.expiring, own.bytes) =
                (own.expiring + other.expiring, own.bytes.saturating_add(other.bytes));
        }
        self.slots = slots;
    }

    /// The counts for a worker: the slots of its partitions, and copies of the sums.
    pub(super) fn lend(&mut self, partitions: &Range<usize>) -> Counts {
        let databases = self.databases.each_mut().map(|own| {
            let mut lent = OfDatabase { by_slot: BySlot::default(), ..*own };
            own.by_slot.hand_over(&mut lent.by_slot, partitions.clone());
            lent
        });
        Counts { slots: self.slots(), databases }
    }

    /// Takes back all that was lent, and adds what each worker has changed of the sums.
    pub(super) fn take_back<'c>(&mut self, all: impl Iterator<Item = (&'c mut Counts, &'c Range<usize>)>) {
        let before = self.databases.each_ref().map(|own| (own.len, own.expiring, own.bytes));
        for (lent, partitions) in all {
            for ((own, lent), (len, expiring, bytes)) in
                self.databases.iter_mut().zip(&mut lent.databases).zip(before)
            {
                lent.by_slot.hand_over(&mut own.by_slot, partitions.clone());
                own.len = own.len.saturating_add(lent.len).saturating_sub(len);
                own.expiring = own.expiring.saturating_add(lent.expiring).saturating_sub(expiring);
                own.bytes = own.bytes.saturating_add(lent.bytes).saturating_sub(bytes);
            }
        }
    }

    /// Swaps the counts of two databases.
    pub(super) fn swap(&mut self, a: u8, b: u8) {
        self.databases.swap(a.into(), b.into());
    }

    /// The saved form: type, flags, the first slot and the end of the slots. If only database 0 has keys and none
    /// expires, the number of keys and each slot's number follow. Otherwise a flag is set, and these numbers follow for
    /// each database with keys, after the database's index and its number of expiring keys.
    pub(super) fn save(&self) -> Vec<u8> {
        let is_plain = self.len() == self.databases[0].len && !self.some_expire();
        let mut out = Vec::with_capacity(14 + 4 * self.slots.len());
        out.extend_from_slice(&[COUNTS_TYPE, if is_plain { 0 } else { BY_DATABASE }]);
        out.extend_from_slice(&self.slots.start.to_le_bytes());
        out.extend_from_slice(&self.slots.end.to_le_bytes());
        if is_plain {
            self.databases[0].save(self.slots(), &mut out);
            return out;
        }
        for (db, database) in (0..).zip(&self.databases).filter(|(_, database)| database.len > 0) {
            out.push(db);
            out.extend_from_slice(&(database.expiring as u64).to_le_bytes());
            database.save(self.slots(), &mut out);
        }
        out
    }

    /// Decodes the saved form.
    ///
    /// # Errors
    /// The bytes are malformed, or its numbers contradict each other.
    pub(super) fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        let Some((&[COUNTS_TYPE, flags, a, b, c, d], mut rest)) = bytes.split_first_chunk() else {
            return Err(wrong("are of an unknown form"));
        };
        let slots = u16::from_le_bytes([a, b])..u16::from_le_bytes([c, d]);
        let mut counts = Self::new(slots);
        match flags {
            0 => (counts.databases[0], rest) = OfDatabase::restore(counts.slots(), rest)?,
            BY_DATABASE => {
                while let Some((&[db], behind)) = rest.split_first_chunk() {
                    let database = counts.databases.get_mut(usize::from(db));
                    let database = database.ok_or_else(|| wrong("are of a database that there is not"))?;
                    let (expiring, behind) = number(behind)?;
                    (*database, rest) = OfDatabase::restore(counts.slots.clone(), behind)?;
                    database.expiring = expiring;
                }
            }
            _ => return Err(wrong("are of an unknown form")),
        }
        if rest.is_empty() { Ok(counts) } else { Err(wrong("are not one for each slot")) }
    }
}

/// Saved flag: the numbers are by database.
const BY_DATABASE: u8 = 1;

fn wrong(reason: &str) -> RestoreError {
    RestoreError::new(format!("the numbers of keys {reason}"))
}

fn number(bytes: &[u8]) -> Result<(usize, &[u8]), RestoreError> {
    let (number, rest) = bytes.split_first_chunk().ok_or_else(|| wrong("are cut short"))?;
    let number = usize::try_from(u64::from_le_bytes(*number)).map_err(|_| wrong("are too large"))?;
    Ok((number, rest))
}

impl OfDatabase {
    fn save(&self, slots: Range<u16>, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.len as u64).to_le_bytes());
        for slot in slots {
            out.extend_from_slice(&self.by_slot.get(slot).to_le_bytes());
        }
    }

    fn restore(slots: Range<u16>, bytes: &[u8]) -> Result<(Self, &[u8]), RestoreError> {
        let (len, rest) = number(bytes)?;
        let (lens, rest) =
            rest.split_at_checked(4 * slots.len()).ok_or_else(|| wrong("are not one for each slot"))?;
        let by_slot: Vec<u32> = lens.as_chunks().0.iter().map(|&len| u32::from_le_bytes(len)).collect();
        let counted = by_slot.iter().try_fold(0_usize, |sum, &len| sum.checked_add(len as usize));
        if counted.is_none_or(|counted| counted > len) {
            return Err(wrong("do not add up"));
        }
        let by_slot = BySlot::of(slots, by_slot.into_iter());
        Ok((Self { len, expiring: 0, bytes: 0, by_slot }, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn saved_counts_come_back_and_are_pinned() {
        let mut counts = Counts::new(12_180..12_183);
        assert_eq!(Counts::restore(&counts.save()), Ok(counts.clone()));
        counts.count(0, Position::of(b"foo"), false, true); // slot 12182
        counts.count(0, Position::of(b"bar"), false, true); // of another group
        assert_eq!((counts.len(), counts.slot_len(12_182), counts.slot_len(12_181)), (2, 1, 0));
        let mut saved = b"\x02\0\x94\x2f\x97\x2f\x02\0\0\0\0\0\0\0".to_vec();
        saved.extend_from_slice(b"\0\0\0\0\0\0\0\0\x01\0\0\0");
        assert_eq!(counts.save(), saved);
        assert_eq!(Counts::restore(&saved), Ok(counts.clone()));
        counts.count(0, Position::of(b"foo"), true, false);
        counts.count(0, Position::of(b"bar"), true, false);
        assert_eq!((counts.len(), counts.slot_len(12_182)), (0, 0));
        let reason = |bytes: &[u8]| Counts::restore(bytes).unwrap_err().to_string();
        assert!(reason(&saved[..25]).ends_with("are not one for each slot"));
        assert!(reason(&saved[..9]).ends_with("are cut short"));
        saved[14] = 9;
        assert!(reason(&saved).ends_with("do not add up"));
        saved[1] = 2;
        assert!(reason(&saved).ends_with("are of an unknown form"));
    }

    #[test]
    fn counts_of_databases_come_back() {
        let mut counts = Counts::new(12_180..12_183);
        counts.count(0, Position::of(b"foo"), false, true);
        counts.count_expiring(0, false, true);
        counts.count(3, Position::of(b"foo").within(3), false, true);
        assert_eq!(Counts::restore(&counts.save()), Ok(counts.clone()));
        let expected = [(0, 1), (3, 0)].map(|(database, expiring)| KeyCount { database, keys: 1, expiring });
        assert_eq!(counts.by_database().collect::<Vec<_>>(), expected);
        counts.swap(0, 3);
        counts.clear(Some(3));
        assert_eq!((counts.len(), counts.slot_len(12_182), counts.some_expire()), (1, 1, false));
        assert_eq!(counts.save()[1], 0, "as the first release has it");
    }

    #[test]
    fn slots_keep_their_sizes_through_a_move_and_share_those_of_a_checkpoint() {
        let (mut counts, mut arrived) = (Counts::new(10..13), Counts::new(13..14));
        for (is_own, db, slot, bytes) in
            [(true, 0, 10, 5), (true, 0, 11, 900), (true, 2, 11, 7), (false, 0, 13, 40)]
        {
            let counts = if is_own { &mut counts } else { &mut arrived };
            counts.count(db, Position::slot_start(slot), false, true);
            counts.weigh(db, Position::slot_start(slot), 0, bytes);
        }
        counts.set_slots(10..14, Some(&arrived));
        assert_eq!(counts.bytes_by_slot(), [5, 907, 0, 40]);
        let mut started = Counts::restore(&counts.save()).unwrap();
        started.set_bytes(counts.bytes_by_database());
        started.weigh(0, Position::slot_start(13), 40, 1040);
        assert_eq!(started.bytes_by_slot(), [315, 322, 0, 1315]);
    }

    #[test]
    fn no_more_keys_expire_than_there_are() {
        let mut counts = Counts::new(0..redis::SLOT_COUNT);
        counts.count(0, Position::of(b"foo"), false, true);
        (0..2).for_each(|_| counts.count_expiring(0, false, true));
        assert!(counts.by_database().eq([KeyCount { database: 0, keys: 1, expiring: 1 }]));
    }

    #[test]
    fn each_key_is_found_in_its_slot() {
        let (mut counts, mut slots) = (Counts::new(100..9000), vec![100, 255, 256, 256, 700, 700, 701, 8999]);
        slots.iter().for_each(|slot| counts.count(0, Position::slot_start(*slot), false, true));
        counts.count(0, Position::slot_start(slots.remove(4)), true, false);
        for counts in [Counts::restore(&counts.save()).unwrap(), counts] {
            assert_eq!(Vec::from_iter((0..).map_while(|before| counts.slot_of_nth(before))), slots);
        }
    }

    proptest! {
        #[test]
        fn any_bytes_restore_or_are_refused(bytes: Vec<u8>) {
            let _ = Counts::restore(&bytes);
            let _ = Counts::restore(&[&b"\x02\0\0\0\x02\0"[..], &bytes].concat());
            let _ = Counts::restore(&[&b"\x02\x01\0\0\x02\0"[..], &bytes].concat());
        }
    }
}

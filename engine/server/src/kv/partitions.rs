//! The partition of each item of the store. A key, its deadlines and the record of what it owns belong to partition `slot / 256`.
//! The parts of a large value belong to its id modulo 64.

use snapshot::Partitioning;

use super::parts::{FIELD_DEADLINES, OWNERS, PARTS};

/// Dividing a memtable of this size takes a fraction of a millisecond.
const FROM_ITEMS: usize = 4096;

/// Tests have few keys.
const FROM_ITEMS_IN_TESTS: usize = 24;

/// The number of slots in a partition.
pub(super) const SLOTS: usize = redis::SLOT_COUNT as usize / snapshot::PARTITIONS;

#[inline]
pub(crate) fn partition_of(slot: u16) -> usize {
    usize::from(slot) / SLOTS % snapshot::PARTITIONS
}

pub(super) fn partitioning() -> Partitioning {
    Partitioning {
        place,
        from_items: if cfg!(test) || runtime::probe::is_on() { FROM_ITEMS_IN_TESTS } else { FROM_ITEMS },
    }
}

/// The place of the upper bits of the slot, or of the last byte of the id.
fn place(key: &[u8]) -> usize {
    let position_at = match key.first() {
        None | Some(..PARTS) => 0,
        Some(first @ PARTS..FIELD_DEADLINES) => return usize::from(first - PARTS),
        Some(&FIELD_DEADLINES) => 1 + size_of::<u64>(),
        Some(&OWNERS) => 1,
        Some(_deadline) => size_of::<u64>(),
    };
    position_at + key.get(position_at).map_or(0, |first| redis::Position::place_of_slot(*first))
}

#[cfg(test)]
mod tests {
    use std::ops::Bound::Unbounded;

    use redis::{Keyspace, Position};
    use snapshot::PARTITIONS;

    use super::*;
    use crate::kv::Kv;

    #[test]
    fn all_items_of_a_key_share_its_partition() {
        for (key, space) in (0..200).map(|number: u16| (number.to_string(), number % 3 * 999)) {
            let (mut kv, position) =
                (Kv::new(0..redis::SLOT_COUNT), Position::of(key.as_bytes()).within(space));
            let (saved, partition, at) = (
                [&position.to_saved(), key.as_bytes()].concat(),
                position.slot() / 256,
                std::num::NonZeroU64::new(1 << 40),
            );
            for key in [saved.clone(), [&[OWNERS], &saved[..]].concat()] {
                kv.store.put(&key, (b"v", b""), |_| ());
            }
            kv.change_deadline(position, None, at);
            kv.move_field_deadline(&saved, None, at);
            kv.put_part(u64::from(space) * 64 + u64::from(partition), 7, Some(b"v"));
            let all = kv.store.range((Unbounded, Unbounded), false).flatten();
            assert_eq!(
                Vec::from_iter(all.map(|(key, _)| usize::from(key[place(key)]) % PARTITIONS)),
                [usize::from(partition); 5]
            );
        }
    }
}

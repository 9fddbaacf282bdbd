//! The numbers that commands draw: the ids of parts, the tickets of waiters, and the seeds of SPOP.
//!
//! A group begins with one counter. From its first bundle on, the sections of bundles have a counter for each partition, and an id
//! is a drawn number times 64 plus the partition of its key. So partitions draw independently, and a value's parts stay with its key.

use redis::pack::{Pack, put_number};
use snapshot::PARTITIONS;

/// The last number that each partition has drawn in a bundle, or that any command has drawn outside of one since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Counters(pub(super) Box<[u64; PARTITIONS]>);

impl Counters {
    pub(super) fn at(drawn: u64) -> Counters {
        Counters(Box::new([drawn; PARTITIONS]))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        self.0.iter().for_each(|number| put_number(out, *number));
    }

    pub(super) fn decode(pack: &mut Pack<'_>) -> Option<Counters> {
        (0..PARTITIONS).map(|_| pack.number()).collect::<Option<Vec<u64>>>()?.try_into().ok().map(Counters)
    }
}

/// For which partition the running command draws.
#[derive(Clone, Copy, Debug)]
pub(super) enum Drawing {
    /// It draws from the group's counter, and its first key is in this partition.
    Alone(usize),
    /// It stands in this section of a bundle.
    InSection(usize),
}

impl Default for Drawing {
    fn default() -> Drawing {
        Drawing::Alone(0)
    }
}

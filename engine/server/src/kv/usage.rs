//! The last use or the frequency of use of a replica's keys. It is recorded only under a policy that needs it, and is
//! not replicated. A leader that hands over passes on the records of its hottest keys.

use std::ops::Range;
use std::sync::Arc;

use foldhash::HashMap;
use redis::Usage;
use redis::notice::Tuning;
use redis::pack::{Pack, put_number, put_numbers};
use redis::settings::Order;
use snapshot::PARTITIONS;

use super::hash::Position;
use super::partitions::partition_of;

/// The number of tables in a partition, and in a handover. Each is small, so that its growth does not stall the shard.
const TABLES: usize = 256;
/// The unit of a last use: 32 bits last for more than a year.
const TICK_MS: u64 = 10;
/// The counter of a new key. It is above zero, so that new keys are not evicted first.
const FIRST_COUNT: u8 = 5;
/// The handovers of all groups have this many records of each table, and look at about this many in all. Clients wait for them.
const HANDED_MAX: usize = 512;
const SEARCHED_MAX: usize = 2 << 20;

/// By the hash of a key: the tick of its last use, or that use's minute followed by an 8-bit counter. It is empty before its first record.
type Tables = Vec<HashMap<u32, u32>>;

#[derive(Debug)]
pub(super) struct Usages {
    partitions: Vec<Tables>,
    /// The records of the last handover, which name no partitions.
    inherited: Arc<Tables>,
    pub(super) order: Order,
    /// The time of the first record. That of a former leader may wrap around.
    began_ms: u64,
    /// The last key used, so that a command that reads and writes a key counts as one use.
    pub(super) last: Option<Position>,
    random: fastrand::Rng,
}

fn low(number: u64) -> u32 {
    (number & 0xffff_ffff) as u32
}

/// The table of a key, and its hash there.
fn place(position: Position) -> (usize, u32) {
    let bits = position.cursor();
    (low((bits ^ bits >> 32 ^ bits >> 46) % TABLES as u64) as usize, low(bits))
}

fn minute(tuning: &Tuning) -> u32 {
    low(tuning.now_ms / 60_000) << 8
}

/// A counter after its decay.
fn count(noted: u32, tuning: &Tuning) -> u8 {
    let minutes = minute(tuning).wrapping_sub(noted & !0xff) >> 8;
    let lost = minutes.checked_div(tuning.settings.decay_minutes).unwrap_or(0);
    ((noted & 0xff) as u8).saturating_sub(lost.try_into().unwrap_or(u8::MAX))
}

impl Usages {
    pub(super) fn new(order: Order, now_ms: u64) -> Usages {
        Usages {
            partitions: vec![Vec::new(); PARTITIONS],
            inherited: Arc::default(),
            order,
            began_ms: now_ms,
            last: None,
            random: fastrand::Rng::with_seed(now_ms),
        }
    }

    /// Takes the records of some partitions out, for a worker.
    pub(super) fn lend(&mut self, partitions: &Range<usize>) -> Usages {
        let mut lent = Usages {
            inherited: Arc::clone(&self.inherited),
            random: self.random.fork(),
            ..Usages::new(self.order, self.began_ms)
        };
        self.swap(&mut lent, partitions);
        lent
    }

    pub(super) fn swap(&mut self, other: &mut Usages, partitions: &Range<usize>) {
        self.partitions[partitions.clone()].swap_with_slice(&mut other.partitions[partitions.clone()]);
    }

    fn insert(&mut self, position: Position, noted: u32) {
        let ((table, hash), tables) = (place(position), &mut self.partitions[partition_of(position.slot())]);
        tables.resize_with(TABLES, HashMap::default);
        tables[table].insert(hash, noted);
    }

    /// The hotter of a key's own and inherited records.
    fn get(&self, position: Position, tuning: &Tuning) -> Option<u32> {
        let (table, hash) = place(position);
        match [&self.partitions[partition_of(position.slot())], &*self.inherited]
            .map(|tables| tables.get(table)?.get(&hash).copied())
        {
            [Some(own), Some(other)] => {
                Some(std::cmp::min_by_key(own, other, |noted| self.coldness(*noted, tuning)))
            }
            [own, other] => own.or(other),
        }
    }

    pub(super) fn touch(&mut self, position: Position, tuning: &Tuning) {
        if self.last.replace(position) == Some(position) {
            return;
        }
        if self.order == Order::Recency {
            return self.insert(position, low(tuning.now_ms / TICK_MS));
        }
        let raised = self.get(position, tuning).map_or(FIRST_COUNT, |noted| {
            let count = count(noted, tuning);
            let odds = u64::from(count.saturating_sub(FIRST_COUNT)) * tuning.settings.log_factor;
            count.saturating_add((self.random.u64(..=odds) == 0).into())
        });
        self.insert(position, minute(tuning) | u32::from(raised));
    }

    pub(super) fn forget(&mut self, position: Position) {
        let (table, hash) = place(position);
        for tables in
            [Some(&mut self.partitions[partition_of(position.slot())]), Arc::get_mut(&mut self.inherited)]
                .into_iter()
                .flatten()
        {
            tables.get_mut(table).and_then(|table| table.remove(&hash));
        }
        self.last = None;
    }

    /// Takes over what another group has recorded of a key.
    pub(super) fn adopt(&mut self, position: Position, usage: Usage, tuning: &Tuning) {
        let coldness = match (self.order, usage) {
            (Order::Recency, Usage::Idle(ms)) => low(ms / TICK_MS),
            (Order::Frequency, Usage::Frequency(count)) => (!count).into(),
            _ => return,
        };
        self.insert(position, self.noted(coldness, tuning));
    }

    /// A record without this node's clock: the ticks since the last use, or the counter's distance from its maximum.
    fn coldness(&self, noted: u32, tuning: &Tuning) -> u32 {
        if self.order == Order::Recency {
            low(tuning.now_ms / TICK_MS).wrapping_sub(noted)
        } else {
            (!count(noted, tuning)).into()
        }
    }

    /// The inverse of [`Usages::coldness`].
    fn noted(&self, coldness: u32, tuning: &Tuning) -> u32 {
        if self.order == Order::Recency {
            low(tuning.now_ms / TICK_MS).wrapping_sub(coldness)
        } else {
            minute(tuning) | !coldness & 0xff
        }
    }

    /// The hottest records as a pack: order and age, then for each table a count, and each hash with its coldness.
    pub(super) fn hottest(&self, slots: usize, tuning: &Tuning) -> Vec<u8> {
        let [handed_max, searched_max] =
            [HANDED_MAX, SEARCHED_MAX].map(|all| (all * slots).div_ceil(redis::SLOT_COUNT.into()));
        let (mut out, mut searched) = (Vec::new(), 0);
        put_numbers(
            &mut out,
            [(self.order == Order::Recency).into(), tuning.now_ms.wrapping_sub(self.began_ms)],
        );
        for table in 0..TABLES {
            let all = self
                .partitions
                .iter()
                .chain([&*self.inherited])
                .filter_map(|tables| tables.get(table))
                .flatten();
            let mut records = Vec::from_iter(all.map(|(hash, noted)| (self.coldness(*noted, tuning), *hash)));
            searched += records.len();
            if records.len() > handed_max {
                records.select_nth_unstable(handed_max);
                records.truncate(handed_max);
            }
            records.sort_unstable();
            put_number(&mut out, records.len() as u64);
            records
                .into_iter()
                .for_each(|(coldness, hash)| put_numbers(&mut out, [hash.into(), coldness.into()]));

            if searched > searched_max {
                break;
            }
        }
        out
    }

    /// Takes the [hottest](Usages::hottest) records of another replica.
    pub(super) fn merge(&mut self, bytes: &[u8], tuning: &Tuning) -> Option<()> {
        let rest = &mut Pack(bytes);
        (rest.flag()? == (self.order == Order::Recency)).then_some(())?;
        let age_ms = tuning.now_ms.wrapping_sub(self.began_ms).max(rest.number()?);
        self.began_ms = tuning.now_ms.wrapping_sub(age_ms);
        let mut next_table = || {
            let mut table = HashMap::default();
            for _ in 0..rest.number::<usize>()? {
                // The hotter of two records comes first.
                table.entry(rest.number()?).or_insert(self.noted(rest.number()?, tuning));
            }
            Some(table)
        };
        self.inherited = Arc::new((0..TABLES).map_while(|_| next_table()).collect());
        Some(())
    }

    pub(super) fn of(&self, position: Position, tuning: &Tuning) -> Usage {
        match (self.order, self.get(position, tuning)) {
            (Order::Recency, Some(tick)) => Usage::Idle(u64::from(self.coldness(tick, tuning)) * TICK_MS),
            (Order::Recency, None) => {
                Usage::Idle(tuning.now_ms.wrapping_sub(self.began_ms).saturating_add(TICK_MS))
            }
            (_, noted) => Usage::Frequency(noted.map_or(0, |noted| count(noted, tuning))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_with_another_clock_gets_the_hottest_of_many_records() {
        let at = |now_ms| Tuning { now_ms, ..Tuning::default() };
        let key = |number: u32| Position::from_cursor(redis::hash::sip13(&number.to_le_bytes()) >> 8);
        let [mut old, mut new] = [1000, 0].map(|now_ms| Usages::new(Order::Recency, now_ms));
        (0..200_000).for_each(|number| old.touch(key(number), &at(if number < 100 { 8000 } else { 2000 })));
        new.touch(key(0), &at(10));
        new.merge(&old.hottest(redis::SLOT_COUNT.into(), &at(9000)), &at(30));
        assert_eq!(new.inherited.iter().map(HashMap::len).max(), Some(HANDED_MAX));
        assert!((1..100).all(|number| new.of(key(number), &at(30)) == Usage::Idle(1000)));
        assert_eq!([0, 200_000].map(|number| new.of(key(number), &at(30))), [20, 8010].map(Usage::Idle));
    }
}

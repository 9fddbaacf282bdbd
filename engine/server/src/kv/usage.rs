//! The last use or the frequency of use of a replica's keys. It is recorded only under a policy that needs it, and is
//! not replicated. A leader that hands over passes on the records of its hottest keys.

use foldhash::HashMap;
use redis::Usage;
use redis::notice::Tuning;
use redis::pack::{Pack, put_number, put_numbers};
use redis::settings::Order;

use super::hash::Position;

/// The number of tables. Each is small, so that its growth does not stall the shard.
const TABLES: u64 = 256;
/// The unit of a last use: 32 bits last for more than a year.
const TICK_MS: u64 = 10;
/// The counter of a new key. It is above zero, so that new keys are not evicted first.
const FIRST_COUNT: u8 = 5;
/// The handovers of all groups have this many records of each table, and look at about this many in all. Clients wait for them.
const HANDED_MAX: usize = 512;
const SEARCHED_MAX: usize = 2 << 20;

#[derive(Debug)]
pub(super) struct Usages {
    /// By the hash of a key: the tick of its last use, or that use's minute followed by an 8-bit counter.
    tables: Vec<HashMap<u32, u32>>,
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
    (low((bits ^ bits >> 32 ^ bits >> 46) % TABLES) as usize, low(bits))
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
        let tables = (0..TABLES).map(|_| HashMap::default()).collect();
        Usages { tables, order, began_ms: now_ms, last: None, random: fastrand::Rng::with_seed(now_ms) }
    }

    pub(super) fn touch(&mut self, position: Position, tuning: &Tuning) {
        if self.last.replace(position) == Some(position) {
            return;
        }
        let (table, hash) = place(position);
        if self.order == Order::Recency {
            self.tables[table].insert(hash, low(tuning.now_ms / TICK_MS));
            return;
        }
        let raise = |noted: &mut u32| {
            let count = count(*noted, tuning);
            let odds = u64::from(count.saturating_sub(FIRST_COUNT)) * tuning.settings.log_factor;
            *noted = minute(tuning) | u32::from(count.saturating_add((self.random.u64(..=odds) == 0).into()));
        };
        self.tables[table].entry(hash).and_modify(raise).or_insert(minute(tuning) | u32::from(FIRST_COUNT));
    }

    pub(super) fn forget(&mut self, position: Position) {
        let (table, hash) = place(position);
        self.tables[table].remove(&hash);
        self.last = None;
    }

    /// Takes over what another group has recorded of a key.
    pub(super) fn adopt(&mut self, position: Position, usage: Usage, tuning: &Tuning) {
        let coldness = match (self.order, usage) {
            (Order::Recency, Usage::Idle(ms)) => low(ms / TICK_MS),
            (Order::Frequency, Usage::Frequency(count)) => (!count).into(),
            _ => return,
        };
        let ((table, hash), noted) = (place(position), self.noted(coldness, tuning));
        self.tables[table].insert(hash, noted);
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
        for table in &self.tables {
            let mut records =
                Vec::from_iter(table.iter().map(|(hash, noted)| (self.coldness(*noted, tuning), *hash)));
            if records.len() > handed_max {
                records.select_nth_unstable(handed_max);
                records.truncate(handed_max);
            }
            records.sort_unstable();
            put_number(&mut out, records.len() as u64);
            records
                .into_iter()
                .for_each(|(coldness, hash)| put_numbers(&mut out, [hash.into(), coldness.into()]));
            searched += table.len();
            if searched > searched_max {
                break;
            }
        }
        out
    }

    /// Adds the [hottest](Usages::hottest) records of another replica. Of two records the hotter one stays.
    pub(super) fn merge(&mut self, bytes: &[u8], tuning: &Tuning) -> Option<()> {
        let rest = &mut Pack(bytes);
        (rest.flag()? == (self.order == Order::Recency)).then_some(())?;
        let age_ms = tuning.now_ms.wrapping_sub(self.began_ms).max(rest.number()?);
        self.began_ms = tuning.now_ms.wrapping_sub(age_ms);
        for table in 0..self.tables.len() {
            for _ in 0..rest.number::<usize>()? {
                let (hash, told) = (rest.number::<u32>()?, rest.number::<u32>()?);
                let own =
                    self.tables[table].get(&hash).map_or(u32::MAX, |noted| self.coldness(*noted, tuning));
                let noted = self.noted(own.min(told), tuning);
                self.tables[table].insert(hash, noted);
            }
        }
        Some(())
    }

    pub(super) fn of(&self, position: Position, tuning: &Tuning) -> Usage {
        let (table, hash) = place(position);
        match (self.order, self.tables[table].get(&hash)) {
            (Order::Recency, Some(tick)) => Usage::Idle(u64::from(self.coldness(*tick, tuning)) * TICK_MS),
            (Order::Recency, None) => {
                Usage::Idle(tuning.now_ms.wrapping_sub(self.began_ms).saturating_add(TICK_MS))
            }
            (_, noted) => Usage::Frequency(noted.map_or(0, |noted| count(*noted, tuning))),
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
        assert_eq!(new.tables.iter().map(HashMap::len).max(), Some(HANDED_MAX));
        assert!((1..100).all(|number| new.of(key(number), &at(30)) == Usage::Idle(1000)));
        assert_eq!([0, 200_000].map(|number| new.of(key(number), &at(30))), [20, 8010].map(Usage::Idle));
    }
}

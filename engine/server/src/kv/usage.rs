//! The last use or the frequency of use of a replica's keys. It is recorded only under a policy that needs it, and is
//! not replicated.

use foldhash::HashMap;
use redis::Usage;
use redis::notice::Tuning;
use redis::settings::Order;

use super::hash::Position;

/// The number of tables. Each is small, so that its growth does not stall the shard.
const TABLES: u64 = 256;
/// The unit of a last use: 32 bits last for more than a year.
const TICK_MS: u64 = 10;
/// The counter of a new key. It is above zero, so that new keys are not evicted first.
const FIRST_COUNT: u8 = 5;

#[derive(Debug)]
pub(super) struct Usages {
    /// By the hash of a key: the tick of its last use, or that use's minute followed by an 8-bit counter.
    tables: Vec<HashMap<u32, u32>>,
    pub(super) order: Order,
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
        let noted = match (self.order, usage) {
            (Order::Recency, Usage::Idle(ms)) => low((tuning.now_ms / TICK_MS).wrapping_sub(ms / TICK_MS)),
            (Order::Frequency, Usage::Frequency(count)) => minute(tuning) | u32::from(count),
            _ => return,
        };
        let (table, hash) = place(position);
        self.tables[table].insert(hash, noted);
    }

    pub(super) fn of(&self, position: Position, tuning: &Tuning) -> Usage {
        let (table, hash) = place(position);
        match (self.order, self.tables[table].get(&hash)) {
            (Order::Recency, Some(tick)) => {
                Usage::Idle(u64::from(low(tuning.now_ms / TICK_MS).wrapping_sub(*tick)) * TICK_MS)
            }
            (Order::Recency, None) => Usage::Idle(tuning.now_ms.saturating_sub(self.began_ms) + TICK_MS),
            (_, noted) => Usage::Frequency(noted.map_or(0, |noted| count(*noted, tuning))),
        }
    }
}

//! Eviction: a group's leader chooses keys from a sample, and its log has all replicas remove them.

use std::cell::{Cell, RefCell};

use net::steps::TransactionId;
use redis::events::Class;
use redis::notice::Tuning;
use redis::settings::{Order, Policy};
use redis::{Command, Keyspace, List, SLOT_COUNT, Usage};

use super::hash::Position;
use super::machine::Kv;
use super::moving::steps::Aside;
use super::sampling::Sampling;
use super::usage::Usages;
use node::moves::steps::FINER_STEPS;

/// One eviction removes up to this many keys, plus two per write that no eviction has made up for, to keep up with any load.
const KEYS_MIN: u64 = 512;
const KEYS_MAX: u64 = 32 << 10;
const KEY_BYTES_MAX: usize = 4 << 20;

/// The fewest keys in a sample for each unit of `maxmemory-samples`.
const SAMPLED_MIN: u64 = 4;

/// The groups compare their victims while the data is within this part of the limit. Far above it, none waits for another.
const NEAR_PARTS: u64 = 8;
/// Far above the limit, a group with cold keys may exceed its smallest size since then by this much.
const GROWTH_BYTES_MAX: u64 = 64 << 10;
/// The keys by which a leader judges its next victims.
const JUDGED_KEYS: u64 = 48;
/// Deadlines that are closer than this count as equal.
const SAME_DEADLINE_MS: u64 = 1000;

/// The keys that a leader would evict next.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Victims {
    /// The higher it is, the sooner the policy wants them gone.
    coldness: u64,
    /// The victims of other groups are about as cold from here on.
    pub(super) bar: u64,
    /// The size of all data when they were judged.
    dataset_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Eviction {
    usages: Option<Box<RefCell<Usages>>>,
    pub(super) sampling: Sampling,
    pub(super) victims: Cell<Victims>,
    /// The writes that no eviction has made up for.
    pub(super) writes: u64,
    pub(super) total: u64,
    /// The size up to which the group takes writes, while the data is far above the limit.
    ceiling_bytes: Option<u64>,
}

impl Eviction {
    /// Starts or stops recording the use of keys, as the policy requires.
    pub(super) fn tune(&mut self, tuning: &Tuning) {
        let order = tuning.settings.policy.map(|policy| policy.order);
        let order = order.filter(|order| matches!(order, Order::Recency | Order::Frequency));
        if self.usages.as_mut().map(|usages| usages.get_mut().order) != order {
            self.usages = order.map(|order| Box::new(RefCell::new(Usages::new(order, tuning.now_ms))));
        }
    }

    /// The state for a worker with some partitions.
    pub(super) fn lend(&self, partitions: &std::ops::Range<usize>) -> Eviction {
        Eviction {
            usages: self.usages(|usages| Box::new(RefCell::new(usages.lend(partitions)))),
            sampling: Sampling::lend(),
            ..Eviction::default()
        }
    }

    pub(super) fn take_back(&mut self, lent: &Eviction, partitions: &std::ops::Range<usize>) {
        self.usages(|own| lent.usages(|lent| own.swap(lent, partitions)));
        self.writes += lent.writes;
        self.sampling.take_back(&lent.sampling);
    }

    pub(super) fn forget_all(&mut self, tuning: &Tuning) {
        self.usages = None;
        self.tune(tuning);
    }

    /// Runs `work` on the usage records, if the policy keeps any.
    #[inline]
    pub(super) fn usages<R>(&self, work: impl FnOnce(&mut Usages) -> R) -> Option<R> {
        self.usages.as_ref().map(|usages| work(&mut usages.borrow_mut()))
    }
}

/// The part `part / whole` of a number, rounded up.
pub(super) fn share(of: u64, part: u64, whole: u64) -> u64 {
    (u128::from(of) * u128::from(part)).div_ceil(whole.max(1).into()).try_into().unwrap_or(u64::MAX)
}

impl Kv {
    /// The policy, if this group must evict and can take a sample now.
    pub(super) fn due_eviction(&self) -> Option<Policy> {
        self.owed_eviction().filter(|_| self.may_sample())
    }

    /// Whether this group must evict, and waits for the blocks of its sample.
    pub(super) fn awaits_sample(&self) -> bool {
        self.eviction.sampling.is_cold() && self.owed_eviction().is_some()
    }

    /// Lowers the ceiling with the group's size, or lifts it once the data is near the limit.
    pub(super) fn follow_ceiling(&mut self) {
        self.eviction.ceiling_bytes = self.is_far_above_limit().then(|| {
            let ceiling_bytes = self.counts.bytes().saturating_add(GROWTH_BYTES_MAX);
            ceiling_bytes.min(self.eviction.ceiling_bytes.unwrap_or(u64::MAX))
        });
    }

    /// Whether writes have added more than the evictions have taken, far above the limit.
    pub(super) fn has_outgrown_evictions(&self) -> bool {
        self.eviction.ceiling_bytes.is_some_and(|bytes| self.counts.bytes() > bytes)
            && (self.due_eviction().is_some() || self.awaits_sample())
    }

    /// The policy, if this group must evict. That falls to the groups with the coldest keys, and in a hurry
    /// to those above their shares.
    fn owed_eviction(&self) -> Option<Policy> {
        let settings = &self.tuning.settings;
        let policy = settings.policy.filter(|_| self.tuning.excess_bytes() > 0)?;
        let has_keys = !policy.is_volatile || self.counts.expiring() > 0;
        let is_its_turn = if self.tuning.eviction_bar > 0
            && !self.is_far_above_limit()
            && self.slots() != (0..SLOT_COUNT)
            && !runtime::mutant!("evict.by_shares_alone")
        {
            self.eviction.victims.get().coldness >= self.tuning.eviction_bar
        } else {
            self.can_spare() || !self.tuning.some_can_spare
        };
        (has_keys && is_its_turn).then_some(policy)
    }

    pub(super) fn is_far_above_limit(&self) -> bool {
        self.tuning.excess_bytes() > self.tuning.settings.dataset_bytes_max / NEAR_PARTS
    }

    /// Judges the next victims by a sample, unless nothing has changed.
    pub(super) fn review_victims(&self) {
        let Tuning { settings, dataset_bytes, .. } = self.tuning;
        let is_near = dataset_bytes >= settings.dataset_bytes_max - settings.dataset_bytes_max / NEAR_PARTS;
        let Some(policy) = settings.policy.filter(|_| is_near) else {
            return self.eviction.victims.set(Victims::default());
        };
        if dataset_bytes == self.eviction.victims.get().dataset_bytes && self.tuning.excess_bytes() == 0 {
            return;
        }
        // Keys that the policy cannot tell apart go from the groups where they stand densest.
        let density = share(self.eligible_keys(policy), 1 << 32, self.slots().len() as u64);
        let (Ok(sample) | Err(sample)) = self.resident_sample(policy, JUDGED_KEYS);
        let mut all = Vec::from_iter(sample.into_iter().map(|(position, _, weight)| {
            match (self.usage_at(position), weight.expires) {
                (Usage::Idle(ms), _) => ms,
                (Usage::Frequency(count), _) => density >> count.min(16),
                (Usage::Unknown, Some(at)) if policy.order == Order::Deadline => {
                    u64::MAX - at.get().saturating_sub(self.databases.ahead_ms)
                }
                (Usage::Unknown, _) => density,
            }
        }));
        all.sort_unstable();
        let coldness = all.iter().rev().nth(all.len() / settings.samples.max(2)).copied().unwrap_or(0);
        let bar = coldness.saturating_sub(if policy.order == Order::Deadline {
            SAME_DEADLINE_MS
        } else {
            coldness / NEAR_PARTS
        });
        self.eviction.victims.set(Victims { coldness, bar, dataset_bytes });
    }

    /// Whether the group exceeds its even share of the limit, and has keys that may be evicted.
    pub(super) fn can_spare(&self) -> bool {
        let settings = &self.tuning.settings;
        settings.dataset_bytes_max > 0
            && settings.policy.is_some_and(|policy| !policy.is_volatile || self.counts.expiring() > 0)
            && self.counts.bytes()
                >= share(settings.dataset_bytes_max, self.slots().len() as u64, SLOT_COUNT.into())
    }

    /// The command that evicts this group's part of the excess.
    pub(super) fn choose_eviction(&self, unix_ms: u64) -> Option<Vec<u8>> {
        let mut policy = self.due_eviction()?;
        policy.is_volatile &= !runtime::mutant!("evict.takes_lasting_key");
        let mut wanted_bytes =
            share(self.tuning.excess_bytes(), self.counts.bytes(), self.tuning.dataset_bytes).max(1);
        let count = share(self.len() as u64, wanted_bytes, self.counts.bytes());
        let count = count.clamp(SAMPLED_MIN, (KEYS_MIN + 2 * self.eviction.writes).min(KEYS_MAX));
        let each = self.eviction.usages(|_| self.tuning.settings.samples as u64).unwrap_or(1);
        let mut sample = self.sample_unless_cold(policy, count * each)?;
        let count = count.min((sample.len() as u64).div_ceil(each));
        sample.sort_by_cached_key(|(position, ..)| match self.usage_at(*position) {
            Usage::Idle(ms) => u64::MAX - ms,
            Usage::Frequency(count) => count.into(),
            Usage::Unknown if policy.order == Order::Random => position.cursor().reverse_bits(),
            Usage::Unknown => 0,
        });
        let (mut keys, mut key_bytes) = (Vec::new(), 0);
        for (position, key, weight) in sample {
            keys.extend(self.databases.of(position).map(|db| [&[db], key].concat()));
            wanted_bytes = wanted_bytes.saturating_sub(weight.bytes);
            key_bytes += key.len();
            if wanted_bytes == 0 || keys.len() as u64 == count || key_bytes > KEY_BYTES_MAX {
                break;
            }
        }
        if keys.is_empty() {
            self.eviction.sampling.note_in_vain(self.tuning.now_ms);
            return None;
        }
        let keys: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
        Some(
            Command::Evict { ms: unix_ms, is_volatile: policy.is_volatile, keys: List::slice(&keys) }
                .to_vec(),
        )
    }

    /// The query that tells the next leader how the keys were used.
    pub(super) fn usages_as_query(&self) -> Option<Vec<u8>> {
        FINER_STEPS.allowed_at(self.tuning.level).ok()?;
        let (records, mut query) =
            (self.eviction.usages(|usages| usages.hottest(self.slots().len(), &self.tuning))?, None);
        Aside::Usages(&records).as_step(TransactionId::default(), |step| query = Some(step.to_vec()));
        query
    }

    pub(super) fn usage_at(&self, position: Position) -> Usage {
        self.eviction.usages(|usages| usages.of(position, &self.tuning)).unwrap_or(Usage::Unknown)
    }

    pub(super) fn evict(&mut self, keys: &List<'_>, is_volatile: bool) {
        // The writes since the choice of these keys still count, so that the next eviction can be twice as large.
        let count = keys.len() as u64;
        self.eviction.writes = self.eviction.writes.saturating_sub(count / 2).min(count);
        for (db, key) in keys.in_databases() {
            let must_stay = is_volatile && self.expires(db, key) == Some(None);
            if !must_stay && self.remove(db, key) {
                self.eviction.total += 1;
                self.notify(Class::Evicted, "evicted", db, key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::counting::Weight;
    use crate::kv::tests::fixture::FakeCluster;

    /// Runs commands 10 ms apart, and gives the group the tuning that its node would.
    fn run(cluster: &mut FakeCluster, lines: &str) -> String {
        let run = |line| {
            let kv = &mut cluster.groups[0];
            let (settings, now_ms) = (cluster.view.setup.settings, kv.tuning.now_ms + 10);
            kv.retune(Tuning { settings, dataset_bytes: kv.counts.bytes(), now_ms, ..Tuning::default() });
            cluster.line(line)
        };
        lines.split(';').map(run).fold(String::new(), |_, reply| reply)
    }

    #[test]
    fn each_policy_keeps_the_limit_and_the_keys_that_it_prefers() {
        for (policy, expiry) in [
            ("allkeys-lru", ""),
            ("allkeys-lfu", ""),
            ("volatile-lru", "EX 9"),
            ("volatile-ttl", "EX 999"),
            ("volatile-random", ""),
        ] {
            let cluster = &mut FakeCluster::new(1, redis::Redirect::Proxy);
            run(
                cluster,
                &format!(
                    "CONFIG SET maxmemory 10k maxmemory-policy {policy}; SET a v {expiry}; SET b v {expiry}"
                ),
            );
            for key in 0..2000 {
                run(cluster, &format!("GET a; TOUCH b; SELECT {}; SET {key} v EX 99; SELECT 0", key % 2));
            }
            assert_eq!(run(cluster, "EXISTS a b"), ":2\r\n", "{policy}");
            assert!((9_900..=10_000).contains(&cluster.groups[0].counts.bytes()), "{policy}");
        }
    }

    #[test]
    fn a_deadline_before_those_of_evicted_keys_goes_first() {
        let cluster = &mut FakeCluster::new(1, redis::Redirect::Proxy);
        run(cluster, "CONFIG SET maxmemory 10k maxmemory-policy volatile-ttl");
        (0..500).for_each(|key| drop(run(cluster, &format!("SET {key} v EX {}", 1000 + key))));
        run(cluster, "SET early v EX 900; SET a v EX 9000; SET b v EX 9000; SET c v EX 9000; GET a");
        assert_eq!(
            ["early", "0", "499"].map(|key| run(cluster, &format!("EXISTS {key}")) == ":1\r\n"),
            [false, false, true]
        );
    }

    #[test]
    fn deadlines_of_overwritten_values_are_passed_without_a_wait_and_choose_no_key() {
        let cluster = &mut FakeCluster::new(1, redis::Redirect::Proxy);
        run(cluster, "SET lasting v; SET late v EX 9000; SET early v EX 8000");
        let kv = &mut cluster.groups[0];
        for at_ms in (1..=5000).map(|ms| kv.databases.now_ms + 100_000 + ms).collect::<Vec<_>>() {
            let key = [&b"lasting"[..], b"late"][usize::from(at_ms % 2 == 0)];
            kv.change_deadline(kv.databases.position(0, key), None, at_ms.try_into().ok());
        }
        let dataset_bytes = kv.counts.bytes();
        run(cluster, &format!("CONFIG SET maxmemory {} maxmemory-policy volatile-ttl", dataset_bytes - 1));
        let (settings, kv) = (cluster.view.setup.settings, &mut cluster.groups[0]);
        kv.retune(Tuning { settings, dataset_bytes, ..kv.tuning });
        let entry = (0..12).find_map(|_| kv.choose_eviction(0)).expect("each sample passes 512 deadlines");
        assert_eq!(
            entry,
            Command::Evict { ms: 0, is_volatile: true, keys: List::slice(&[b"\0early"]) }.to_vec()
        );
    }

    #[test]
    fn a_chosen_key_that_has_lost_its_deadline_stays() {
        let cluster = &mut FakeCluster::new(1, redis::Redirect::Proxy);
        run(cluster, "SET a v EX 9; SET b v EX 9; PERSIST a");
        cluster.groups[0].evict(&List::slice(&[b"\0a", b"\0b", b"\xffb", b""]), true);
        assert_eq!(run(cluster, "KEYS *"), "*1\r\n$1\r\na\r\n");
    }

    #[test]
    fn the_bytes_follow_every_kind_of_write() {
        let cluster = &mut FakeCluster::new(1, redis::Redirect::Proxy);
        (0..300).for_each(|at| drop(run(cluster, &format!("HSET h {at} v; RPUSH l {at}; APPEND s {at}"))));
        for line in
            "SETRANGE s 5000 x;EXPIRE h 9;COPY h g;RENAME g s;LTRIM l 9 99;MOVE l 1;SWAPDB 0 1;SET l v;DEL l"
                .split(';')
        {
            run(cluster, line);
            let kv = &cluster.groups[0];
            let keys = kv.values_from(Position::slot_start(0));
            assert_eq!(
                kv.counts.bytes(),
                keys.map(|(_, key, value)| Weight::of(key, value).bytes).sum::<u64>(),
                "{line}"
            );
        }
    }
}

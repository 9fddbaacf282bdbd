//! Slows a leader's writers while flushes or compactions are behind. It acts before the append, so reads wait for no slowed write.
//!
//! The allowed rate falls smoothly as the *pressure* rises, and so settles where the store keeps up.

use std::collections::BTreeMap;

use raft::Time;

/// The bytes per second at the least pressure, and at the most.
const RATE_MAX: u64 = 256 << 20;
const RATE_MIN: u64 = 256 << 10;

/// The throttle of one shard.
#[derive(Default)]
pub(super) struct Throttle {
    /// In bytes per second. `None`: writers are not slowed.
    rate: Option<u64>,
    /// The bytes that were taken, and those that the rate has allowed up to a time.
    taken_bytes: u64,
    allowed_bytes: u64,
    at: Time,
    /// The replicas that wait, each until this many bytes are allowed. So they take turns.
    waiting: BTreeMap<usize, u64>,
    /// The time for which some replica took no writes.
    slowed_us: u64,
}

impl Throttle {
    #[inline]
    pub(super) fn is_on(&self) -> bool {
        self.rate.is_some()
    }

    /// Sets the pressure, in thousandths.
    pub(super) fn set_pressure(&mut self, now: Time, pressure: u64) {
        self.pay(now);
        self.rate = (pressure > 0)
            .then(|| (RATE_MAX * 1000_u64.saturating_sub(pressure).pow(2) / 1_000_000).max(RATE_MIN));
    }

    /// Lets the time up to `now` pass.
    fn pay(&mut self, now: Time) {
        let passed_us = now.0.saturating_sub(std::mem::replace(&mut self.at, now).0);
        self.slowed_us += passed_us.min(self.wait_us(self.taken_bytes));
        let more = self.rate.map_or(u64::MAX, |rate| passed_us.saturating_mul(rate).div_ceil(1_000_000));
        self.allowed_bytes = self.taken_bytes.min(self.allowed_bytes.saturating_add(more));
        self.waiting.retain(|_, bytes| *bytes > self.allowed_bytes);
    }

    fn wait_us(&self, bytes: u64) -> u64 {
        self.rate.map_or(0, |rate| (bytes - self.allowed_bytes).saturating_mul(1_000_000).div_ceil(rate))
    }

    /// The part of `bytes` that a replica may take now: none while it waits.
    pub(super) fn grant(&mut self, now: Time, replica: usize, bytes: u64) -> u64 {
        self.pay(now);
        if self.waiting.contains_key(&replica) { 0 } else { bytes.div_ceil(self.waiting.len() as u64 + 1) }
    }

    /// Counts what a replica has appended of its grant, and returns when it gets the next.
    pub(super) fn charge(&mut self, replica: usize, bytes: u64) -> Time {
        self.taken_bytes += bytes;
        self.waiting.extend((bytes > 0).then_some((replica, self.taken_bytes)));
        Time(self.at.0 + self.waiting.get(&replica).map_or(0, |bytes| self.wait_us(*bytes)))
    }

    pub(super) fn slowed_us(&self) -> u64 {
        self.slowed_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_a_mebibyte_follows_the_pressure_and_ends_with_it() {
        for (pressure, wait_us) in [(0, 0), (500, 15_625), (750, 62_500), (1000, 4_000_000)] {
            let mut throttle = Throttle::default();
            throttle.set_pressure(Time(0), pressure);
            assert_eq!(throttle.charge(1, 1 << 20), Time(wait_us));
            assert!(throttle.grant(Time(0), 2, 8) > 0, "another replica gets its turn");
            throttle.set_pressure(Time(100), 0);
            assert_eq!((throttle.grant(Time(100), 1, 8), throttle.slowed_us()), (8, wait_us.min(100)));
        }
    }

    #[test]
    fn one_more_run_never_halves_the_rate() {
        let rates = Vec::from_iter((0..40).map(|runs| {
            let mut throttle = Throttle::default();
            throttle.set_pressure(Time(0), snapshot::pressure_of(runs));
            throttle.rate.unwrap_or(RATE_MAX)
        }));
        assert!(rates.windows(2).all(|pair| (pair[0] / 2..=pair[0]).contains(&pair[1])), "{rates:?}");
        assert_eq!([20, 32].map(|runs| rates[runs] >> 20), [256, 1]);
    }
}

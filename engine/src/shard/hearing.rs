//! How much of a shard's time clients have. All of it, but where more is written than can be saved: then what they send waits now and
//! then, while a save goes on, and they write no faster than it does.

use std::time::Duration;

use raft::Time;

/// They wait no longer than this at a time.
const REST_MAX: Duration = Duration::from_millis(50);

/// Whether clients are heard, turn by turn.
pub(super) struct Hearing {
    /// They have one part of so many of the time.
    parts: u32,
    /// When the turn began that heard them last, if that was the newest.
    heard_at: Option<Time>,
    /// Until then they wait.
    rests_until: Time,
}

impl Default for Hearing {
    fn default() -> Hearing {
        Hearing { parts: 1, heard_at: None, rests_until: Time(0) }
    }
}

impl Hearing {
    /// From now on they have one part of `parts` of the time.
    pub(super) fn set_parts(&mut self, parts: u32) {
        self.parts = parts.max(1);
    }

    /// Whether they are heard in the turn that begins `now`. After one that did they wait for as many times as long as there are other
    /// parts.
    pub(super) fn hears(&mut self, now: Time) -> bool {
        if let Some(heard_at) = self.heard_at.take() {
            let took = Duration::from_micros(now.0.saturating_sub(heard_at.0));
            self.rests_until = now + (took * (self.parts - 1)).min(REST_MAX);
        }
        let hears = now >= self.rests_until;
        self.heard_at = hears.then_some(now);
        hears
    }

    /// When they are heard again, if they wait `now`.
    pub(super) fn deadline(&self, now: Time) -> Time {
        if now < self.rests_until { self.rests_until } else { Time::NEVER }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_have_one_part_of_the_time() {
        let mut hearing = Hearing::default();
        assert!(hearing.hears(Time(1000)) && hearing.hears(Time(1001)) && hearing.hears(Time(9000)));
        assert_eq!(hearing.deadline(Time(9000)), Time::NEVER);
        hearing.set_parts(3);
        assert!(!hearing.hears(Time(10_000)), "the turn took one millisecond: two for others");
        assert_eq!(hearing.deadline(Time(10_000)), Time(12_000));
        assert!(!hearing.hears(Time(11_999)) && hearing.hears(Time(12_000)));
        assert!(!hearing.hears(Time(900_000)), "at most fifty milliseconds");
        assert!(hearing.hears(Time(950_000)));
    }
}

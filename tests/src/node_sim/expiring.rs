//! Keys that expire: what clients are told of them, held against the time that it really is. Machines' clocks disagree, and one of them may be
//! far off or stand still.

use super::profile::{Faults, Profile};
use super::violated_if;
use super::world::World;
use crate::history::{Bytes, printable};

/// The wall clocks of good machines are off by at most so many milliseconds.
const OFF_MS_MAX: i64 = 200;

/// How far the time of a cluster with wrong clocks may be from the true one: what the clocks are off, and
/// what they drift between two comparisons.
const WRONG_CLOCKS_US: u64 = 2_000_000;

/// How early a key may end while older nodes keep the cluster below level 5.
const UNROUNDED_US: u64 = 1000;

/// What a machine's wall clock shows.
#[derive(Clone, Copy, Debug)]
pub enum WallClock {
    /// The time, but for so many milliseconds.
    Off(i64),
    /// Always this.
    Stands(u64),
}

/// When the world begins, in milliseconds since 1970.
const BEGIN_MS: u64 = 1_700_000_000_000;

impl WallClock {
    /// That of a machine: nearly right, but on the first one, if there are others. Where nodes come and go, or cannot hear each other, a
    /// leader that has just started may know no other clock than a wrong one: there none stays behind.
    pub fn draw(at: usize, profile: &Profile, random: &mut fastrand::Rng) -> WallClock {
        const YEAR_MS: i64 = 365 * 24 * 3600 * 1000;
        let Faults { kill, stop, power, blackout, pause, partition, reset, deaf, members, .. } =
            profile.faults;
        let is_calm = [kill, stop, power, blackout, pause, partition, reset, deaf, members] == [0; 9];
        if profile.has_true_clocks {
            return WallClock::Off(0);
        }
        match random.u8(..4) {
            _ if at > 0 || profile.founders < 3 => {}
            0 => return WallClock::Off(random.i64(0..YEAR_MS)),
            1 if is_calm => return WallClock::Stands(BEGIN_MS + random.u64(..10_000)),
            2 if is_calm => return WallClock::Off(random.i64(-YEAR_MS..0)),
            _ => {}
        }
        WallClock::Off(random.i64(-OFF_MS_MAX..=OFF_MS_MAX))
    }

    /// Sets it forward, unless it stands still.
    pub fn step(&mut self, by_ms: i64) {
        if let WallClock::Off(off_ms) = self {
            *off_ms += by_ms;
        }
    }

    /// What it shows, in microseconds since 1970.
    pub fn read_us(self, now_us: u64) -> u64 {
        match self {
            WallClock::Off(by_ms) => BEGIN_MS.saturating_add_signed(by_ms) * 1000 + now_us,
            WallClock::Stands(at_ms) => at_ms * 1000,
        }
    }
}

/// A key that was written once, to expire.
pub struct Expiring {
    /// The key.
    pub key: Bytes,
    /// How long it lives, in milliseconds.
    pub lives_ms: u64,
    /// When it was written, as far as its writer knows: asked and, if that is so, answered.
    pub written_us: (u64, Option<u64>),
}

impl Expiring {
    /// Whether a read between two true times must find the key, if that follows. The cluster's time may be
    /// off by `slack_us`.
    pub fn must_be_there(&self, (asked_us, read_us): (u64, u64), slack_us: u64) -> Option<bool> {
        let (written_us, Some(answered_us)) = self.written_us else { return None };
        // A time to live counts from the end of the millisecond in which its write has arrived.
        let earliest_end_us = written_us + self.lives_ms * 1000;
        let latest_end_us = (answered_us / 1000 + 1 + self.lives_ms) * 1000;
        if asked_us > latest_end_us + slack_us {
            Some(false)
        } else {
            (asked_us > answered_us && read_us + slack_us < earliest_end_us).then_some(true)
        }
    }
}

impl World {
    /// All wall clocks step at once, as they do behind one time server.
    pub(super) fn step_wall_clocks(&mut self, by_ms: i64) {
        self.say(|| format!("all wall clocks step by {by_ms} ms"));
        self.machines.iter_mut().for_each(|machine| machine.wall.step(by_ms));
    }

    /// A client was told that a key that expires was written.
    pub(super) fn expiring_is_written(&mut self, key: &[u8]) {
        let now_us = self.now_us;
        if let Some(expiring) = self.clients.expiring.iter_mut().find(|expiring| expiring.key == key) {
            expiring.written_us.1 = Some(now_us);
        }
    }

    /// A client was told whether such a key is there, which it asked at `asked_us`.
    pub(super) fn expiring_is_read(&self, key: &[u8], is_there: bool, asked_us: u64) {
        let Some(expiring) = self.clients.expiring.iter().find(|expiring| expiring.key == key) else {
            return;
        };
        let slack_us = match self.profile {
            Profile { has_true_clocks: false, .. } => WRONG_CLOCKS_US,
            Profile { older: 0, .. } => 0,
            _ => UNROUNDED_US,
        };
        // What a clock that jumps makes of the time since the last look is anybody's guess.
        let is_wrong = self.profile.faults.clock == 0
            && expiring.must_be_there((asked_us, self.now_us), slack_us) == Some(!is_there);
        violated_if(is_wrong, "expiry", || {
            let word = if is_there { "still" } else { "no longer" };
            format!(
                "{} is {word} there at {asked_us} to {}: written at {:?}, for {} ms",
                printable(key),
                self.now_us,
                expiring.written_us,
                expiring.lives_ms
            )
        });
    }
}

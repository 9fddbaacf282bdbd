//! The dialects of Redis's commands, and the versions that a cluster reports.

use std::fmt::{self, Display};

use net::level::Level;

/// The release of Redis that a command follows where releases differ. A [call](crate::Call) names its dialect, so an entry
/// keeps its effect when the cluster's level rises.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Redis 7.0: below feature level 3, and in all entries of release 0.2.
    Redis7,
    /// Redis 8, with a time to live that counts from the start of its command's millisecond.
    #[default]
    Redis8,
    /// Redis 8, with a time to live that counts from the end of that millisecond: from feature level 5 on.
    Redis8Rounded,
}

impl Dialect {
    /// The dialect of a cluster at a level.
    #[inline]
    pub fn at(level: Level) -> Dialect {
        match level {
            Level(..3) => Dialect::Redis7,
            Level(3..5) => Dialect::Redis8,
            Level(5..) => Dialect::Redis8Rounded,
        }
    }

    /// The highest level of a cluster that speaks it.
    #[inline]
    pub(crate) fn last_level(self) -> Level {
        if self.is_8() { Level::NEWEST } else { Level(2) }
    }

    /// The distance from a call's time to the start of a time to live. That time is rounded down, so a key
    /// that counted from it would end up to a millisecond early.
    #[inline]
    pub(crate) fn rounding_ms(self) -> u8 {
        u8::from(self == Dialect::Redis8Rounded && !runtime::mutant!("expiry.counts_from_rounded_time"))
    }

    /// This dialect, at a place where the older one leaves another state. The [mutant](runtime::mutant) of
    /// the place's name forgets the older one, and the replay of a log of release 0.2 must catch that.
    #[inline(always)]
    pub(crate) fn probed(self, place: &'static str) -> Dialect {
        if runtime::probe::is_mutant(place) { Dialect::Redis8 } else { self }
    }

    #[inline]
    pub(crate) fn is_8(self) -> bool {
        self != Dialect::Redis7
    }
}

/// The version of Redis that a cluster reports below feature level 3.
pub const REDIS_VERSION: &str = "7.0.15";

/// A version of Redis: major, minor, patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version([u8; 3]);

impl Default for Version {
    /// It is not 8, because programs take that to mean search and JSON.
    fn default() -> Version {
        Version([7, 4, 0])
    }
}

impl Version {
    /// Reads `8.4` or `8.4.1`.
    pub(crate) fn parse(text: &str) -> Result<Version, String> {
        match text.split('.').map(str::parse).collect::<Result<Vec<u8>, _>>().as_deref() {
            Ok(&[major, minor]) => Ok(Version([major, minor, 0])),
            Ok(&[major, minor, patch]) => Ok(Version([major, minor, patch])),
            _ => Err("argument must be a version such as 7.4.0".into()),
        }
    }

    /// What a cluster with this setting reports at a level.
    pub(crate) fn at(self, level: Level) -> Version {
        if Dialect::at(level).is_8() { self } else { Version::parse(REDIS_VERSION).expect("it is a version") }
    }

    /// Its parts as the bytes of one number.
    pub(crate) fn number(self) -> u32 {
        self.0.iter().fold(0, |number, part| number << 8 | u32::from(*part))
    }
}

impl Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

//! Random requests for one family.

use fastrand::Rng;

use super::model::Type;
use super::request::{Request, blocks};
use super::{hash, list, set, sorted_set, stream};

/// More elements than the server keeps in one piece.
const MANY: usize = 140;

/// The source of a family's requests.
#[derive(Debug)]
pub(super) struct Draw {
    pub(super) rng: Rng,
    pub(super) keys: [String; 2],
    of: Type,
    /// The number of the newest element.
    pub(super) serial: u64,
    /// Whether some elements are long.
    has_long: bool,
    /// A key that was made a string and is soon deleted, since all commands fail on it.
    overwritten: Option<String>,
}

impl Draw {
    pub(super) fn new(family: usize, of: Type, mut rng: Rng) -> Draw {
        let keys = ["a", "b"].map(|name| format!("{{t{family}}}{name}"));
        Draw { has_long: rng.u8(..3) > 0, rng, keys, of, serial: 0, overwritten: None }
    }

    pub(super) fn request(&mut self) -> Request {
        let line = self.command();
        match self.rng.u8(..10) {
            _ if blocks(&line) => Request::Plain(line),
            0 => Request::Script(line),
            1 => {
                let more = std::iter::repeat_with(|| self.command()).filter(|line| !blocks(line)).take(2);
                Request::Transaction([line].into_iter().chain(more).collect())
            }
            _ => Request::Plain(line),
        }
    }

    /// The commands that read all of a key.
    pub(super) fn whole(&self, key: &str) -> Vec<String> {
        match self.of {
            Type::Hash => vec![format!("HGETALL {key}")],
            Type::Set => vec![format!("SMEMBERS {key}")],
            Type::List => vec![format!("LRANGE {key} 0 -1")],
            Type::SortedSet => vec![format!("ZRANGE {key} 0 -1 WITHSCORES")],
            Type::Stream => vec![format!("XRANGE {key} - +"), format!("XPENDING {key} g")],
        }
    }

    fn command(&mut self) -> String {
        if let Some(key) = self.overwritten.take_if(|_| self.rng.u8(..3) == 0) {
            return format!("DEL {key}");
        }
        let [first, second] = self.keys.clone();
        let (key, other) = if self.rng.u8(..4) > 0 { (first, second) } else { (second, first) };
        match (self.rng.u8(..100), self.of) {
            (0, _) => format!("DEL {key}"),
            (1, _) => format!("SET {} text", self.overwritten.insert(key)),
            (2, _) => format!("RENAME {key} {other}"),
            (3, _) => format!("COPY {key} {other} REPLACE"),
            (4, _) => format!("EXISTS {key}"),
            (5..15, _) => {
                let reads = self.whole(&key);
                self.rng.choice(reads).expect("every type can be read")
            }
            (_, Type::Hash) => hash::draw(self, &key),
            (_, Type::Set) => set::draw(self, &key, &other),
            (_, Type::List) => list::draw(self, &key, &other),
            (_, Type::SortedSet) => sorted_set::draw(self, &key),
            (_, Type::Stream) => stream::draw(self, &key),
        }
    }

    fn element(&self, serial: u64) -> String {
        let padding = match serial % 16 {
            3 if self.has_long => "~~~~",
            6 | 9 | 13 if self.has_long => "~",
            _ => "",
        };
        format!("e{serial}{padding}")
    }

    /// An element that was never used.
    pub(super) fn fresh(&mut self) -> String {
        self.serial += 1;
        self.element(self.serial)
    }

    /// The number of an element that was used, mostly of a recent one.
    pub(super) fn used_serial(&mut self) -> u64 {
        let oldest = if self.rng.u8(..4) == 0 { 0 } else { self.serial.saturating_sub(8) };
        self.rng.u64(oldest..=self.serial)
    }

    /// That element.
    pub(super) fn used(&mut self) -> String {
        let serial = self.used_serial();
        self.element(serial)
    }

    /// Arguments for one or two elements, and seldom for [`MANY`].
    pub(super) fn some(&mut self, mut one: impl FnMut(&mut Draw) -> String) -> String {
        let count = if self.rng.u8(..100) == 0 { MANY } else { self.rng.usize(1..=2) };
        (0..count).map(|_| one(self)).collect::<Vec<_>>().join(" ")
    }

    /// How long a blocking command waits: often so briefly that the timeout races with an element.
    pub(super) fn wait_ms(&mut self) -> u32 {
        [10, 30, 100, 400][self.rng.usize(..4)]
    }

    /// The same in seconds.
    pub(super) fn wait(&mut self) -> f64 {
        f64::from(self.wait_ms()) / 1e3
    }
}

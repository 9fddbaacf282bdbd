//! The classes of keyspace events, and the setting that says which of them are published.

/// A class of keyspace events, as its letter in `notify-keyspace-events`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[expect(missing_docs, reason = "Redis's classes")]
pub enum Class {
    Generic = b'g',
    String = b'$',
    List = b'l',
    Set = b's',
    Hash = b'h',
    SortedSet = b'z',
    Expired = b'x',
    Evicted = b'e',
    Stream = b't',
    New = b'n',
    Overwritten = b'o',
    TypeChanged = b'c',
}

/// The beginning of the name of each channel with events.
pub(crate) const CHANNEL_PREFIX: &str = "__key";

/// The setting `notify-keyspace-events`: a bit for each letter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Events(pub u16);

/// What `A` stands for, and the other letters, in the order that Redis prints.
const ALL: &str = "g$lshzxetd";
const OTHERS: &str = "nocKEm";

fn bit(letter: u8) -> Option<u16> {
    ALL.bytes().chain(OTHERS.bytes()).position(|known| known == letter).map(|place| 1 << place)
}

impl Events {
    /// Reads the letters.
    pub fn parse(letters: &str) -> Option<Events> {
        letters.replace('A', ALL).bytes().try_fold(0, |bits, letter| Some(bits | bit(letter)?)).map(Events)
    }

    fn has(self, letter: u8) -> bool {
        bit(letter).is_some_and(|bit| self.0 & bit != 0)
    }

    /// Whether the events of a class are published.
    #[inline]
    pub fn wants(self, class: Class) -> bool {
        self.0 != 0 && self.has(class as u8) && (self.has(b'K') || self.has(b'E'))
    }

    /// Whether it names an event about a replaced value, which release 0.2 lacks.
    #[inline]
    pub fn has_replacements(self) -> bool {
        self.0 != 0 && (self.has(b'o') || self.has(b'c'))
    }

    /// The channels of an event, each with its message.
    pub fn messages<'a>(
        self,
        name: &'a str,
        db: u8,
        key: &'a [u8],
    ) -> impl Iterator<Item = (Vec<u8>, &'a [u8])> {
        let ways = [(b'K', "space", key, name.as_bytes()), (b'E', "event", name.as_bytes(), key)];
        let ways = ways.into_iter().filter(move |(letter, ..)| self.has(*letter));
        ways.map(move |(_, way, end, message)| {
            ([format!("{CHANNEL_PREFIX}{way}@{db}__:").as_bytes(), end].concat(), message)
        })
    }
}

impl std::fmt::Display for Events {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let letters = ALL.bytes().chain(OTHERS.bytes()).filter(|letter| self.has(*letter));
        f.write_str(&letters.map(char::from).collect::<String>().replace(ALL, "A"))
    }
}

//! The flags of a command. A row names them in words, which become bits when the table is compiled.

/// A flag, as COMMAND names it. They stand in the order in which Redis lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "Redis's flags")]
pub enum Flag {
    Write,
    ReadOnly,
    DenyOom,
    Admin,
    PubSub,
    NoScript,
    Blocking,
    Loading,
    Stale,
    SkipMonitor,
    SkipSlowlog,
    Asking,
    Fast,
    NoAuth,
    NoMandatoryKeys,
    NoAsyncLoading,
    NoMulti,
    MovableKeys,
    AllowBusy,
}

/// The word of each [`Flag`].
const WORDS: [&str; Flag::AllowBusy as usize + 1] = [
    "write",
    "readonly",
    "denyoom",
    "admin",
    "pubsub",
    "noscript",
    "blocking",
    "loading",
    "stale",
    "skip_monitor",
    "skip_slowlog",
    "asking",
    "fast",
    "no_auth",
    "no_mandatory_keys",
    "no_async_loading",
    "no_multi",
    "movablekeys",
    "allow_busy",
];

/// A set of flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flags(u32);

impl Flags {
    /// The empty set.
    pub const NONE: Flags = Flags(0);

    /// The flags of words that are separated by spaces.
    ///
    /// # Panics
    /// At a word that is no flag or stands out of order. In the table that fails the build.
    pub const fn of(words: &str) -> Flags {
        let (mut rest, mut bits, mut at) = (words.as_bytes(), 0, 0);
        while !rest.is_empty() {
            assert!(at < WORDS.len(), "a flag is unknown, or not in Redis's order");
            if let Some(behind) = behind_word(rest, WORDS[at].as_bytes()) {
                (rest, bits) = (behind, bits | 1 << at);
            }
            at += 1;
        }
        Flags(bits)
    }

    /// Whether it has a flag.
    #[inline]
    pub const fn has(self, flag: Flag) -> bool {
        self.0 & 1 << flag as u32 != 0
    }

    /// Its words, in Redis's order.
    pub fn words(self) -> impl Iterator<Item = &'static str> + Clone {
        (0..).zip(WORDS).filter_map(move |(at, word): (u32, _)| (self.0 & 1 << at != 0).then_some(word))
    }
}

/// What follows `word` and its space, if `text` begins with that word.
const fn behind_word<'t>(text: &'t [u8], word: &[u8]) -> Option<&'t [u8]> {
    match (text, word) {
        (behind @ [] | [b' ', behind @ ..], []) => Some(behind),
        ([letter, text @ ..], [wanted, word @ ..]) if *letter == *wanted => behind_word(text, word),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_word_is_the_flag_of_its_name() {
        let all = WORDS.join(" ");
        assert_eq!(Flags::of(&all).words().collect::<Vec<_>>(), WORDS);
        let flags = Flags::of("readonly noscript no_auth allow_busy");
        assert!(
            [Flag::ReadOnly, Flag::NoScript, Flag::NoAuth, Flag::AllowBusy]
                .iter()
                .all(|flag| flags.has(*flag))
        );
        assert!(!flags.has(Flag::Write) && Flags::of("") == Flags::NONE);
    }

    #[test]
    #[should_panic(expected = "a flag is unknown")]
    fn a_word_that_only_begins_like_a_flag_is_refused() {
        Flags::of("write faster");
    }
}

//! The facts about a command: its name, arity, flags, keys, level and cost. This layer carries nothing out.
//!
//! Names, arities, flags, key positions, categories and tips are those of Redis 8.8, so that clients that read
//! COMMAND treat these commands as they treat Redis's. A test compares them with a Redis server.

mod cost;
mod flags;
mod keys;

pub(crate) use cost::Cost;
pub use flags::{Flag, Flags};
pub use keys::{Keys, Movable, Places};

use net::level::{Feature, Level};

/// The table of all commands. A layer declares its lookups as a trait, and `registry.rs` implements that trait for
/// this type. So a lookup is a direct call, and no layer imports the commands.
pub(crate) struct Registry;

/// The lookup of facts in the [`Registry`].
pub(crate) trait Specs {
    /// The command that has this number in logs.
    fn spec(number: u16) -> Option<&'static Spec>;
    /// That command, or its subcommand that `args` name.
    fn called(number: u16, args: &[&[u8]]) -> Option<&'static Spec>;
    /// The command or subcommand that `args` name.
    fn named(args: &[&[u8]]) -> Option<&'static Spec>;
}

/// Derives a fact from the arguments of a command, which begin with its name.
pub(crate) type ByArgs<T> = fn(&[&[u8]]) -> T;

/// A flag of this server, which COMMAND does not show.
#[derive(Clone, Copy)]
pub(crate) enum Mark {
    /// CLIENT PAUSE WRITE holds it though it only reads, because Redis replicates it.
    PausedAsWrite,
    /// No pause holds it.
    EndsPause,
    /// A subscribed RESP2 connection may send it.
    ForSubscribers,
    /// CLIENT CACHING still holds for the command after it.
    KeepsCaching,
    /// It has the options of XREAD, and its reply ends at [`backlog_bytes`](crate::Limits::backlog_bytes).
    ReadsBacklog,
    /// A waiter's attempt may remove many members of a sorted set, one by one.
    PopsMembers,
    /// It ignores missing keys, so the entry of a script leaves them out.
    IgnoresMissingKeys,
    /// Its arguments behind the first may be longer than [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX).
    TakesLongStrings,
    /// Only the tools of operators send it.
    ForTools,
    /// It reads one key, and goes through the value's bytes at most once for each argument.
    ReadsLinearly,
    /// Its plan follows from its keys and arguments alone, so with one key it may take the [fast path](crate::FastPath).
    PlannedByKeys,
}

/// What a user needs rights to, besides the command and its keys.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Touches {
    Nothing,
    /// The channel in its first argument.
    Channel,
    /// The channels in all arguments.
    Channels,
    /// The patterns of channels in all arguments.
    Patterns,
    /// All keys, if the function finds an option that can read any key.
    AnyKey(ByArgs<Option<&'static str>>),
    /// All keys, which it copies out of the cluster.
    AllKeys,
}

/// The facts about a command or subcommand.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// The name, or the subcommand's part of it, in lower case.
    pub name: &'static str,
    /// `client|id` for the subcommand `id` of `client`.
    pub full_name: &'static str,
    /// The number of arguments, the name included. A negative number is a minimum.
    pub arity: i8,
    /// Its flags.
    pub flags: Flags,
    /// Where its keys are.
    pub keys: Keys,
    /// What it does to its keys, parted by spaces.
    pub key_flags: &'static str,
    /// Categories of access rights beyond those that follow from the flags, parted by spaces.
    pub categories: &'static str,
    /// Hints to clients, parted by spaces.
    pub tips: &'static str,
    /// Redis's group of commands.
    pub group: &'static str,
    /// Redis's version that had it first.
    pub since: &'static str,
    /// What it does, for people.
    pub summary: &'static str,
    /// The place, counted from 0 behind its key, of a field or member that it looks up. A replica fetches that ahead.
    pub field_at: Option<usize>,
    /// The feature level that it needs. Beyond that, any [call](crate::Call) needs [`CALLS`](crate::CALLS).
    pub level: Level,
    /// Its [`Mark`]s, as bits.
    pub(crate) marks: u16,
    pub(crate) cost: Cost,
    /// A short call with up to this many arguments needs no task, whatever its cost and its flags say. A read must then have one key.
    pub(crate) brief_args_max: usize,
    /// The number of a reading command that replaces it wherever that one accepts the arguments.
    pub(crate) reading_twin: Option<u16>,
    /// Whether its reply is surely a status, a number or an error.
    pub(crate) has_short_reply: ByArgs<bool>,
    /// Whether it replaces its key's value unread, so that a replica fetches nothing ahead.
    pub(crate) overwrites: Option<ByArgs<bool>>,
    /// The database besides its own in which it uses its keys.
    pub(crate) other_database: Option<ByArgs<Option<u8>>>,
    /// The flags of its keys, where the arguments ask for less than `key_flags`.
    pub(crate) narrower_key_flags: ByArgs<Option<&'static str>>,
    pub(crate) touches: Touches,
    /// The words that precede passwords, each with the number of arguments that logs hide behind it.
    pub(crate) secrets: &'static [(&'static str, usize)],
}

impl Spec {
    pub(crate) const fn new(name: &'static str, arity: i8) -> Spec {
        Spec {
            name,
            full_name: name,
            arity,
            flags: Flags::NONE,
            keys: Keys::NONE,
            key_flags: "",
            categories: "",
            tips: "",
            group: "",
            since: "",
            summary: "",
            field_at: None,
            level: Level::FIRST,
            marks: 0,
            cost: Cost::Unknown,
            brief_args_max: 0,
            reading_twin: None,
            has_short_reply: |_| false,
            overwrites: None,
            other_database: None,
            narrower_key_flags: |_| None,
            touches: Touches::Nothing,
            secrets: &[],
        }
    }

    /// Whether a cluster at `level` takes it: from a client, in a transaction or from a script.
    ///
    /// # Errors
    /// The words of the refusal.
    #[inline]
    pub fn allowed_at(&self, level: Level) -> Result<(), String> {
        let feature = Feature { what: "this command", needs: self.level };
        feature.allowed_at(level).map_err(|too_low| format!("LEVEL {too_low}"))
    }

    /// Whether it takes `count` arguments, its name included.
    pub fn takes(&self, count: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { count >= arity } else { count == arity }
    }

    /// Whether it may write.
    pub fn writes(&self) -> bool {
        self.has(Flag::Write)
    }

    /// Whether it has a flag.
    #[inline]
    pub fn has(&self, flag: Flag) -> bool {
        self.flags.has(flag)
    }

    /// All its categories, each with its `@`, in Redis's order.
    pub fn all_categories(&self) -> impl Iterator<Item = &'static str> {
        CATEGORIES.split(' ').filter(|category| self.is_in(category))
    }

    /// Whether it is in a category, which is named with its `@`.
    pub fn is_in(&self, category: &str) -> bool {
        let follows = match category {
            // Scripts that change nothing read nothing either, as far as rights go.
            "@read" => self.has(Flag::ReadOnly) && !self.has(Flag::NoMandatoryKeys),
            "@dangerous" => self.has(Flag::Admin),
            "@slow" => !self.has(Flag::Fast),
            flag => self.flags.words().any(|word| word == &flag[1..]),
        };
        follows || has_word(self.categories, category)
    }

    #[inline]
    pub(crate) fn is(&self, mark: Mark) -> bool {
        self.marks & 1 << mark as u8 != 0
    }

    /// The keys among a command's arguments, each with what the command does to it.
    pub fn keys_and_flags<'a>(
        &self,
        args: &'a [&'a [u8]],
    ) -> impl Iterator<Item = (&'a [u8], &'static str)> + use<'a> {
        let flags = (self.narrower_key_flags)(args)
            .unwrap_or_else(|| self.key_flags.trim_end_matches(" variable_flags"));
        let of_rest = flags.rsplit_once("; ").map_or(flags, |(_, last)| last);
        self.keys.of(args).zip(flags.split("; ").take(1).chain(std::iter::repeat(of_rest)))
    }
}

fn has_word(words: &str, word: &str) -> bool {
    words.as_bytes().split(|byte| *byte == b' ').any(|has| has == word.as_bytes())
}

/// The categories of access rights.
pub const CATEGORIES: &str = "@keyspace @read @write @set @sortedset @list @hash @string @bitmap @hyperloglog @geo @stream @pubsub \
@admin @fast @slow @blocking @dangerous @connection @transaction @scripting";

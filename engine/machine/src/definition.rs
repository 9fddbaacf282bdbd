//! The trait that a program implements.

use raft::EntryId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::format::{Format, FormatError, Reading};
use crate::state::{Footprint, NotYet, Past, Span, Tx, View};

/// A group's state machine: functions over an ordered map of bytes, which the engine stores and replicates.
///
/// They must be deterministic: no clock, no randomness, no state outside the map. `self` is configuration, which must
/// be the same on all nodes. Replicas compare a hash of their writes, and name the first entry at which they differ.
pub trait Machine: 'static {
    /// The machine's name. Data directories, nodes and handles of another name are refused.
    const NAME: &'static str;
    /// The version of the machine's commands and their effects. Raise it by one when either changes, and
    /// implement [`Machine::older`]. It comes into force with `Engine::raise_version`; until then nodes can
    /// go back.
    const VERSION: u32 = 1;
    /// The prefix of the keys that watches see, the same in all versions. Their changes are stored a second time, as history;
    /// `None` saves that work.
    const WATCHED: Option<&'static [u8]> = Some(b"");
    /// Whether the engine [dates](crate::Dating) the watched keys. Only the map has that.
    #[doc(hidden)]
    const IS_DATED: bool = false;
    /// A key with this prefix is work that the leader of its range has left for other ranges.
    #[doc(hidden)]
    const CHORES: Option<&'static [u8]> = None;

    /// The type of commands. A command that the version in force cannot read, or would read without the value
    /// of a field, is refused before it enters the log.
    type Command: Serialize + DeserializeOwned;
    /// The reply to a command.
    type Reply: Serialize + DeserializeOwned;
    /// The type of queries.
    type Query: Serialize + DeserializeOwned;
    /// The answer to a query.
    type Answer: Serialize + DeserializeOwned;

    /// Carries out a command. Its changes appear together, or not at all if it returns [`NotYet`]: then it runs again.
    /// It may also run ahead of its turn, on an earlier state, to find what it reads: changes, reply and panic are dropped then.
    ///
    /// # Errors
    /// [`NotYet`], passed on from `tx`. A command that fails says so in its reply, and may [abort](Tx::abort) its writes.
    fn apply(&self, entry: &Entry, command: Self::Command, tx: &mut Tx<'_>) -> Result<Self::Reply, NotYet>;

    /// Answers a query from the current map.
    ///
    /// # Errors
    /// [`NotYet`], passed on from `view`.
    fn query(&self, query: Self::Query, view: &View<'_>) -> Result<Self::Answer, NotYet>;

    /// Does the work of a [timer](Tx::set_timer) whose time has come, under the rules of [`Machine::apply`]. Several timers
    /// may share one entry.
    ///
    /// # Errors
    /// [`NotYet`], passed on from `tx`.
    fn on_timer(&self, entry: &Entry, name: &[u8], tx: &mut Tx<'_>) -> Result<(), NotYet> {
        let _ = (entry, name, tx);
        Ok(())
    }

    /// Names the type of commands that an older version had: `(version == 1).then(Older::of::<CommandV1>)`. The entries of that
    /// version are read as that type. A node does not start on data that needs a version for which this gives `None`.
    fn older(version: u32) -> Option<Older<Self::Command>> {
        let _ = version;
        None
    }

    /// Whether a command only takes data away. A full disk takes such commands and refuses all others, so a
    /// machine without any cannot be emptied there.
    fn only_removes(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// Whether a command is of feature level 4.
    #[doc(hidden)]
    fn needs_dating(_command: &Self::Command) -> bool {
        false
    }

    /// What a command needs of the locks of its range.
    #[doc(hidden)]
    fn footprint(_command: &Self::Command) -> Footprint {
        Footprint::default()
    }

    /// The same for a query.
    #[doc(hidden)]
    fn footprint_of_query(_query: &Self::Query) -> Footprint {
        Footprint::default()
    }

    /// The machine's keys that move with some keys of its program, ascending.
    #[doc(hidden)]
    fn stored_spans(_keys: &Span) -> Vec<Span> {
        Vec::new()
    }

    /// The first byte of all [companions](Machine::companion). The value of each is the program's key that it belongs to.
    #[doc(hidden)]
    const COMPANIONS: Option<u8> = None;

    /// The item outside of those spans that belongs to one within.
    #[doc(hidden)]
    fn companion(_key: &[u8], _value: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        None
    }

    /// Takes the place of [`Machine::query`] once the keys are dated.
    #[doc(hidden)]
    fn query_dated(
        &self,
        query: Self::Query,
        view: &View<'_>,
        _past: &Past<'_>,
    ) -> Result<Self::Answer, NotYet> {
        self.query(query, view)
    }
}

/// The reader of an older version's commands, which makes present commands `C` of them.
#[derive(Debug)]
pub struct Older<C>(pub(crate) Reader<C>);

type Reader<C> = fn(Format, &[u8]) -> Result<(C, Reading), FormatError>;

impl<C> Older<C> {
    /// Reads commands as `T`. That is `C` itself if the type has not changed.
    pub fn of<T: DeserializeOwned + Into<C>>() -> Older<C> {
        Older(|format, bytes| format.read::<T>(bytes).map(|(command, reading)| (command.into(), reading)))
    }
}

/// The entry of the log that holds a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's term, and in place of its index the *revision* of its changes. The two are equal until the
    /// cluster is restored from a backup.
    pub id: EntryId,
    /// The time at which the leader accepted the command, in milliseconds since 1970. It never decreases.
    pub unix_ms: u64,
}

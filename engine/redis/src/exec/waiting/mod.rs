//! Blocking commands.
//!
//! A client that finds nothing takes a place in a queue of each of its keys. The [`Queues`] are replicated state, so
//! their order outlives leaders. When a client's turn comes, its node learns so from its own replica and tries again, by
//! an entry of its own. So no element is taken for a client whose node has died: its turn lapses instead.

mod blocked;
mod queues;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use blocked::Blocked;
pub use queues::Queues;
pub(crate) use queues::across::attempt_across;

use crate::base::errors::Stop;
use crate::data::keyspace::Keyspace;
use crate::data::types::{Collection, KeyIn, List, SortedSet, Stream, StreamId};

/// What a waiter's node learns from a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// It is to try again.
    Turn,
    /// Its keys have gone to another group, where it is to try again.
    Moved,
    /// An attempt has ended its command with this reply.
    Served(Vec<u8>),
    /// No attempt before this epoch will serve it.
    Fenced(u64),
    /// An attempt has ended its command, with a reply that is too long to come from another node twice.
    TooLong,
}

/// What a command waits for under a key. Each kind has its own queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Want {
    /// An element of a list.
    Element,
    /// A member of a sorted set.
    Member,
    /// An entry of a stream behind an id; `None`: behind its last one. Readers take nothing from each other.
    EntryBehind(Option<StreamId>),
    /// An entry of a stream that the group of this name was not given.
    EntryFor(Vec<u8>),
}

/// What a command waits for, by its arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wants<'a> {
    /// Its keys, in its order.
    pub keys: Vec<(&'a [u8], Want)>,
    /// `None`: for ever.
    pub timeout: Option<Duration>,
    /// It also takes the pending entries of its group once they are idle for this long.
    pub claims_after_ms: Option<u64>,
}

/// Reads a command's arguments. `None`: with these it does not block.
pub type Blocks = for<'a> fn(&[&'a [u8]]) -> Result<Option<Wants<'a>>, Stop>;

/// As much as any number of waiters want.
const PLENTY: usize = usize::MAX;

/// The first byte of the reply to an attempt that has to wait. Its ticket follows, and then the ids of its streams or, if it
/// claims, the milliseconds until its next attempt.
const WAITS: u8 = b'@';

impl Want {
    /// How many waiters a key could serve.
    ///
    /// # Errors
    /// What they wait on is gone.
    fn supply(&self, keys: &dyn Keyspace, at: KeyIn<'_>) -> Result<usize, &'static str> {
        let stream = || Stream::find(keys, at).ok().flatten();
        Ok(match self {
            Want::Element => List::open(keys, at).map_or(0, |list| list.len()),
            Want::Member => SortedSet::open(keys, at).map_or(0, |set| set.len()),
            Want::EntryBehind(id) => {
                let has_more =
                    stream().zip(*id).is_some_and(|(stream, id)| !stream.behind(keys, id).is_empty());
                if has_more { PLENTY } else { 0 }
            }
            Want::EntryFor(name) => {
                let stream = stream().ok_or("UNBLOCKED the stream key no longer exists")?;
                let gone = "NOGROUP the consumer group this client was blocked on no longer exists";
                stream.behind(keys, stream.group(keys, name).ok_or(gone)?.last_id).len()
            }
        })
    }
}

impl Wants<'_> {
    /// How long it takes at least until there is an entry to claim. No entry of the log marks that moment.
    fn claims_in_ms(&self, keys: &dyn Keyspace, db: u8) -> Option<u64> {
        let after_ms = self.claims_after_ms?;
        let idle_ms = |(key, want): &(&[u8], Want)| {
            let (Want::EntryFor(name), Ok(stream)) = (want, Stream::open(keys, (db, key))) else {
                return None;
            };
            let (oldest, _) = stream.claimable(keys, &stream.group(keys, name)?).next()?;
            keys.now_ms().checked_sub(oldest.delivered_ms)
        };
        Some(after_ms.saturating_sub(self.keys.iter().filter_map(idle_ms).max().unwrap_or(0)))
    }
}

//! The state of a connection between WATCH, MULTI and EXEC.

use net::resp::reply;
use raft::GroupId;
use smallvec::SmallVec;

use super::plan::{Asked, Way};
use super::session::Session;
use super::table::{InMulti, Row};
use crate::Ranges;
use crate::base::slot::key_slot;
use crate::entry::command::Command;

/// The commands since MULTI.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) queued: Vec<(&'static Row, Vec<Vec<u8>>)>,
    bytes: usize,
    words: usize,
    /// One of them was refused.
    pub(crate) is_broken: bool,
}

impl Transaction {
    /// Whether it may be larger than one entry.
    pub(crate) fn is_large(&self) -> bool {
        self.bytes > raft::COMMAND_BYTES_MAX
    }

    pub(crate) fn len(&self) -> i64 {
        i64::try_from(self.queued.len()).unwrap_or(i64::MAX)
    }
}

/// The slots of a watch's keys, ascending and each once.
pub type WatchedSlots = SmallVec<u16, 8>;

/// The groups that own some ascending slots, each once.
pub(crate) fn owners(slots: &[u16], ranges: &Ranges) -> SmallVec<GroupId, 4> {
    let mut groups: SmallVec<_, _> = slots.iter().map(|slot| ranges.group(*slot)).collect();
    groups.dedup();
    groups
}

/// Keys that are watched. The leaders of their groups know them by the token of the newest WATCH.
///
/// The watched keys of one slot change their group together, or are lost together. So a watch of several slots holds after a move only if
/// a transaction finds a key of each slot.
#[derive(Clone, Debug)]
pub struct Watch {
    /// The slots of those keys.
    pub slots: WatchedSlots,
    /// The ranges at its first WATCH.
    ranges: Ranges,
    /// That token.
    pub token: u64,
    /// How many keys its calls of WATCH have named.
    pub(crate) keys: usize,
    /// This node has refused a WATCH, so EXEC answers nil.
    pub(crate) is_broken: bool,
}

impl Watch {
    pub(crate) fn new(ranges: Ranges, token: u64) -> Watch {
        Watch { slots: SmallVec::new(), ranges, token, keys: 0, is_broken: false }
    }

    /// Adds keys, which go to their groups by `ranges`.
    pub(crate) fn add(&mut self, keys: &[&[u8]], ranges: &Ranges) {
        // A new key would stand in for one of its slot that a move has lost.
        self.is_broken |= self.is_in_doubt(ranges)
            && keys.iter().any(|key| self.slots.binary_search(&key_slot(key)).is_ok());
        for slot in keys.iter().map(|key| key_slot(key)) {
            if let Err(place) = self.slots.binary_search(&slot) {
                self.slots.insert(place, slot);
            }
        }
        self.keys += keys.len();
    }

    /// Whether a group may have the watch without all the keys that are its own now.
    pub(crate) fn is_in_doubt(&self, ranges: &Ranges) -> bool {
        self.slots.len() > 1 && self.ranges != *ranges
    }

    /// The requests that end the watch. A leader of release 0.2.0 answers with a harmless error.
    pub fn release(self, ranges: &Ranges) -> impl Iterator<Item = Asked> + use<> {
        let unwatch = Command::Unwatch { token: self.token };
        owners(&self.slots, ranges).into_iter().map(move |group| Asked {
            group,
            way: Way::Read,
            bytes: unwatch.to_vec(),
        })
    }
}

impl Session {
    /// The watch that the next EXEC depends on.
    #[inline]
    pub fn watch(&self) -> Option<&Watch> {
        self.watch.as_ref()
    }

    /// The bytes of the commands that wait for EXEC.
    #[inline]
    pub fn queued_bytes(&self) -> usize {
        self.transaction
            .as_ref()
            .filter(|transaction| !transaction.queued.is_empty())
            .map_or(0, |transaction| transaction.bytes)
    }

    /// Notes that a command was refused before it was queued, so that EXEC fails.
    pub fn note_refusal(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.is_broken = true;
        }
    }

    /// Whether no shard and no group keeps anything for it between its commands.
    pub fn is_plain(&self) -> bool {
        let is_between = self.transaction.is_none()
            && self.watch.is_none()
            && self.login != super::session::Login::Missing;
        is_between && self.tracking.is_none() && !self.is_subscriber() && !self.is_monitor
    }

    /// Whether MULTI has come, and no command is queued yet.
    pub fn has_begun_transaction(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.queued.is_empty())
    }
}

/// What a queued word counts for beside its bytes.
const WORD_BYTES: usize = 8;

/// The words of one transaction. They bound the turn in which its node plans it.
const WORDS_MAX: usize = raft::COMMAND_BYTES_MAX / WORD_BYTES;

/// Queues or refuses a command after MULTI, and answers. False: the command is to be planned at once.
pub(crate) fn queue(
    session: &mut Session,
    args: &[&[u8]],
    row: &'static Row,
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> bool {
    let Some(transaction) = &mut session.transaction else { return false };
    match row.in_multi {
        InMulti::AtOnce | InMulti::Executes => return false,
        InMulti::Refused(words) => reply::error(out, format_args!("{words}")),
        InMulti::Queued => {
            transaction.bytes += args.iter().map(|arg| arg.len() + WORD_BYTES).sum::<usize>();
            transaction.words += args.len();
            if transaction.bytes > bytes_max || transaction.words > WORDS_MAX {
                let mib = bytes_max >> 20;
                (transaction.is_broken, transaction.queued) = (true, Vec::new());
                reply::error(
                    out,
                    format_args!(
                        "ERR the commands of one transaction have at most {mib} MiB and {WORDS_MAX} arguments"
                    ),
                );
                return true;
            }
            transaction.queued.push((row, args.iter().map(|arg| arg.to_vec()).collect()));
            reply::simple(out, "QUEUED");
        }
    }
    true
}

/// Whether `is_wanted` holds for a command or, if that is EXEC, for a queued one.
pub(crate) fn runs_any(session: &Session, row: &Row, is_wanted: impl Fn(&Row) -> bool) -> bool {
    let transaction = session.transaction.as_ref().filter(|_| row.is_exec());
    is_wanted(row)
        || transaction.is_some_and(|transaction| transaction.queued.iter().any(|(row, _)| is_wanted(row)))
}

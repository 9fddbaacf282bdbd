//! The state of a group that has one *range* of a growing map. docs/internals/map.md has the whole picture.

use serde::{Deserialize, Serialize};

use super::ranges::Span;

/// One attempt of a move, by the two numbers of its transaction.
pub type Attempt = (u64, u64);

/// What such a group has beside its keys. Its spans are of the program's keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Growth {
    /// Its range.
    pub keys: Span,
    /// The version of that range.
    pub version: u16,
    /// The revision at which the range has last changed.
    pub changed_at: u64,
    /// The keys that come ahead of their cutover. They are stored, and no request is routed to them.
    pub inflow: Option<Inflow>,
    /// The histories that keys have brought along, oldest first. No two have a key in common.
    pub(crate) arrivals: Vec<Arrival>,
    /// The last id of a value that has come in pieces.
    pub drawn: u64,
}

impl Growth {
    /// Whether it has never had a range, and awaits none. A group of a spread map is such until its adoption.
    pub(crate) fn is_blank(&self) -> bool {
        self.version == 0 && self.keys.is_empty() && self.inflow.is_none()
    }
}

/// The keys of a move under way, at its target.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Inflow {
    /// The attempt.
    pub attempt: Attempt,
    /// Its keys.
    pub keys: Span,
    /// The last round that has come.
    pub round: u64,
}

/// The changes that some keys had before they came to this group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Arrival {
    /// These are the machine's keys.
    pub(crate) keys: Span,
    /// The number under which the changes are stored.
    pub(crate) number: u64,
    /// They are those after the first revision, and up to the second.
    pub(crate) forgotten: u64,
    pub(crate) at: u64,
}

/// What a cutover needs to know of a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Standing {
    /// Its range.
    pub keys: Span,
    /// Its revision.
    pub revision: u64,
    /// The time of its last entry.
    #[serde(default)]
    pub unix_ms: u64,
    /// The history that it has sent is complete after this revision.
    pub forgotten: u64,
    /// [`Dating::since`](super::Dating::since).
    pub dated_since: u64,
    /// The bound of its history.
    pub history_bytes: Option<u64>,
}

/// The change with which both groups end a move.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cutover {
    /// The keys with their rounds. Without keys the move is given up.
    pub inflow: Inflow,
    /// Both groups count on from this revision.
    pub revision: u64,
    /// The source group.
    pub source: Standing,
    /// The range of a group of a spread map, which has those keys already.
    pub adopted: Option<Span>,
}

/// What a request needs of its group's locks.
#[derive(Clone, Debug, Default)]
pub struct Footprint {
    /// It needs the whole group.
    pub is_whole: bool,
    /// The program's keys.
    pub spans: Vec<Span>,
    /// Things that are no keys.
    pub numbers: Vec<u64>,
}

/// The revision that follows `last` at a time. It is about the microseconds since 1970, so that the ranges of a map stay close.
pub fn next_revision(last: u64, unix_ms: u64) -> u64 {
    last.saturating_add(1).max(unix_ms.saturating_mul(1000))
}

/// A number for some bytes: their FNV-1a hash.
pub fn number_of(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

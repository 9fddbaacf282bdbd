//! *Dated* keys: from feature level 4 on, the engine stores each watched key of the map with the revision of its last change.

use serde::{Deserialize, Serialize};

use super::source::NotYet;

/// The revision of a key that is not there.
pub const MISSING: u64 = 0;
/// The revision of a key that is stored without one. No command has so low an index.
pub const UNDATED: u64 = 1;

/// The keys of a range with their revisions.
pub type Revisions<'a> = Box<dyn Iterator<Item = Result<(&'a [u8], u64), NotYet>> + 'a>;

/// The state of a group that dates its keys.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Dating {
    /// No undated key has changed after this revision. 0: there never were any.
    pub since: u64,
    /// No watched key has changed after this revision.
    pub last_change: u64,
    /// The bound of the history, once a program has set one.
    pub history_bytes: Option<u64>,
}

/// What an entry of such a group does beside its [`Writes`](super::Writes).
#[derive(Debug)]
pub struct DatedWrites {
    /// The state that it leaves.
    pub dating: Dating,
    /// The encoded changes of watched keys, in the order of those. They follow the other writes, and the entry does not read them.
    pub changes: Vec<u8>,
    /// The command's id stays unused, so that it can be tried again.
    pub spares_id: bool,
    /// A value in the named format that takes the place of the reply.
    pub refusal: Option<Vec<u8>>,
}

impl From<Dating> for DatedWrites {
    fn from(dating: Dating) -> DatedWrites {
        DatedWrites { dating, changes: Vec::new(), spares_id: false, refusal: None }
    }
}

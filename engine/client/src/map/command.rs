//! The command of the map.

use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_bytes::ByteBuf;

use machine::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// The longest key of a program.
pub(super) const OWN_KEY_BYTES_MAX: usize = KEY_BYTES_MAX - 1;

/// A key with its value; `None`: there is no such key.
pub(super) type Pair = (ByteBuf, Option<ByteBuf>);

/// All changes, if all that is required holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Commit {
    pub(super) required: Vec<Pair>,
    pub(super) changes: Vec<Pair>,
    pub(super) clauses: Vec<Clause>,
}

/// The parts of a command that need feature level 3. The id of a lease is the revision of its grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Clause {
    /// The caller needs the command's revision.
    Dated,
    /// A key must have this revision.
    Revision(ByteBuf, u64),
    /// This lease must live, and the keys that are put go with it.
    Leased(u64),
    /// Grants a lease of this many milliseconds. The keys that are put go with it, and get its id appended.
    Grant(u64),
    /// This lease must live, and its time begins anew.
    Renew(u64),
    /// Ends this lease, if it lives.
    Revoke(u64),
}

impl Commit {
    pub(super) fn of(clause: Clause) -> Commit {
        Commit { clauses: vec![clause], ..Commit::default() }
    }

    pub(super) fn grants(&self) -> bool {
        self.clauses.iter().any(|clause| matches!(clause, Clause::Grant(_)))
    }

    /// The longest key that it may put.
    pub(super) fn key_bytes_max(&self) -> usize {
        OWN_KEY_BYTES_MAX - if self.grants() { size_of::<u64>() } else { 0 }
    }
}

// Postcard, which alone does not count as readable by people, has the form of release 0.2.0.
impl Serialize for Commit {
    fn serialize<S: Serializer>(&self, format: S) -> Result<S::Ok, S::Error> {
        match (format.is_human_readable(), self.clauses.is_empty()) {
            (true, _) => (&self.required, &self.changes, &self.clauses).serialize(format),
            (false, true) => (&self.required, &self.changes).serialize(format),
            (false, false) => Err(S::Error::custom("revisions and leases need feature level 3")),
        }
    }
}

impl<'b> Deserialize<'b> for Commit {
    fn deserialize<D: Deserializer<'b>>(format: D) -> Result<Commit, D::Error> {
        let (required, changes, clauses) = match format.is_human_readable() {
            true => Deserialize::deserialize(format)?,
            false => {
                Deserialize::deserialize(format).map(|(required, changes)| (required, changes, Vec::new()))?
            }
        };
        // The leader refuses what it cannot read, so no client can make `Tx::put` panic.
        let commit = Commit { required, changes, clauses };
        let key_bytes_max = commit.key_bytes_max();
        let fits = |(key, value): &Pair| {
            key.len() <= key_bytes_max && value.iter().all(|value| value.len() <= VALUE_BYTES_MAX)
        };
        if commit.changes.iter().all(fits) {
            Ok(commit)
        } else {
            Err(serde::de::Error::custom("a key or value is too long"))
        }
    }
}

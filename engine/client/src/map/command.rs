//! The command of the map.

use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_bytes::ByteBuf;

use machine::format::Format;
use machine::{KEY_BYTES_MAX, Marks, Span, VALUE_BYTES_MAX};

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

/// The parts of a command that need feature level 3, and from `Clear` on level 4. The id of a lease is the revision of its grant.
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
    /// Deletes the keys of a span, before the changes.
    Clear(Span),
    /// Adds to a key that the command does not change otherwise.
    Add(ByteBuf, Addend),
    /// The command is a transaction, which has read this.
    Reads(Box<Reads>, Priority),
    /// Ends the reservation of this ticket, and those that have expired.
    Release(u64),
    /// The command uses up its id only if it changes the map.
    SparesId,
    /// Bounds the history to this many bytes.
    History(u64),
    /// In a part of a command over ranges: the keys that are put go with this lease, which the home has found alive.
    Tied(u64),
    /// In such a part: this lease has keys in other ranges.
    Abroad(u64),
    /// In such a part: reserves spans for a ticket, for this many milliseconds.
    Reserve(u64, u64, Vec<Span>),
    /// In such a part: the command has this refusal, or a condition that does not hold.
    Refused(Option<Refusal>),
    /// Deletes the next keys that an ended lease has in this range. False: some are left.
    Sweep(u64),
    /// All ranges have deleted the keys of this lease.
    Swept(u64),
}

impl Clause {
    /// Whether only the range that has the leases can apply it.
    pub(super) fn is_of_lease(&self) -> bool {
        matches!(self, Clause::Leased(_) | Clause::Grant(_) | Clause::Renew(_) | Clause::Revoke(_))
    }
}

/// What a range finds of its part of a command.
#[derive(Debug, Serialize, Deserialize)]
pub enum Checked {
    /// It would apply it. These are the numbers of keys in its read spans.
    Holds(Vec<u64>),
    /// A condition does not hold.
    Fails,
    /// It refuses the transaction.
    Refused(Refusal),
}

/// What a transaction has read in its snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Reads {
    /// The snapshot's floor and revision.
    pub(super) at: (u64, u64),
    /// Each with whether it was there.
    pub(super) keys: Vec<(ByteBuf, bool)>,
    /// Each with the number of its keys.
    pub(super) spans: Vec<(Span, u64)>,
    /// In a growing map: the revision of each of the machine's keys, where that is higher.
    #[serde(default, skip_serializing_if = "Marks::is_zero")]
    pub(super) marks: Marks,
}

impl Reads {
    /// Those of the same snapshot, before it has read anything.
    #[cfg(feature = "node")]
    pub(super) fn without_reads(&self) -> Reads {
        Reads { at: self.at, marks: self.marks.clone(), ..Reads::default() }
    }
}

/// How a transaction stands among those that want the same keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Priority {
    /// It has not been refused yet.
    #[default]
    New,
    /// It was first refused at this revision. The lower ticket goes first.
    Ticket(u64),
    /// The same, and if it is refused again, its reads are reserved for this many milliseconds.
    Reserving(u64, u64),
}

impl Priority {
    pub(super) fn ticket(self) -> Option<u64> {
        if let Priority::Ticket(ticket) | Priority::Reserving(ticket, _) = self { Some(ticket) } else { None }
    }
}

/// Why a transaction has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The read that begins at this key has another result now.
    Conflict(ByteBuf),
    /// It would change what an older transaction has reserved.
    Reserved,
    /// It cannot add to this key.
    NoSum(ByteBuf, NoSum),
}

/// Why a number cannot be added to a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoSum {
    NoCounter,
    Overflow,
}

/// A number that is added to a value, by the encoding of that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Addend {
    /// Eight bytes, little-endian.
    Bytes(i64),
    /// The value of a table.
    Row(i64),
}

impl Addend {
    /// The sum with a value, or with 0 for a missing key.
    pub(super) fn to(self, value: Option<&[u8]>) -> Result<Vec<u8>, NoSum> {
        let add = |before: Option<i64>, addend| {
            before.ok_or(NoSum::NoCounter)?.checked_add(addend).ok_or(NoSum::Overflow)
        };
        match self {
            Addend::Bytes(addend) => {
                let before = value.unwrap_or(&[0; 8]).try_into().ok().map(i64::from_le_bytes);
                Ok(add(before, addend)?.to_le_bytes().into())
            }
            Addend::Row(addend) => {
                let (before, mut sum) =
                    (value.map_or(Ok(0), |row| Format::Named.decode(row)).ok(), Vec::new());
                Format::Named.encode(&add(before, addend)?, &mut sum).expect("a number can be written");
                Ok(sum)
            }
        }
    }

    pub(super) fn and(self, other: Addend) -> Result<Addend, NoSum> {
        let sum = match (self, other) {
            (Addend::Bytes(one), Addend::Bytes(other)) => one.checked_add(other).map(Addend::Bytes),
            (Addend::Row(one), Addend::Row(other)) => one.checked_add(other).map(Addend::Row),
            _ => return Err(NoSum::NoCounter),
        };
        sum.ok_or(NoSum::Overflow)
    }
}

impl Commit {
    pub(super) fn of(clause: Clause) -> Commit {
        Commit { clauses: vec![clause], ..Commit::default() }
    }

    pub(super) fn grants(&self) -> bool {
        self.clauses.iter().any(|clause| matches!(clause, Clause::Grant(_)))
    }

    pub(super) fn needs_dating(&self) -> bool {
        let is_of_level_3 =
            |clause: &Clause| clause.is_of_lease() || matches!(clause, Clause::Dated | Clause::Revision(..));
        !self.clauses.iter().all(is_of_level_3)
    }

    /// What it has read, if it is a transaction.
    pub(super) fn reads(&self) -> Option<(&Reads, Priority)> {
        self.clauses.iter().find_map(|clause| {
            if let Clause::Reads(reads, priority) = clause { Some((&**reads, *priority)) } else { None }
        })
    }

    /// The keys at which it keeps its place among the calls of its program. A transaction has no such place.
    pub(super) fn ordered_keys(&self) -> impl Iterator<Item = &[u8]> {
        let is_ordered = self.reads().is_none();
        let required = self.required.iter().filter(|(key, _)| key != super::LOCKS);
        self.changes.iter().chain(required).map(|(key, _)| &key[..]).filter(move |_| is_ordered)
    }

    pub(super) fn adds(&self) -> impl Iterator<Item = (&ByteBuf, Addend)> {
        self.clauses.iter().filter_map(|clause| {
            if let Clause::Add(key, addend) = clause { Some((key, *addend)) } else { None }
        })
    }

    pub(super) fn cleared(&self) -> impl Iterator<Item = &Span> {
        self.clauses
            .iter()
            .filter_map(|clause| if let Clause::Clear(span) = clause { Some(span) } else { None })
    }

    /// Whether it changes a key of a span.
    pub(super) fn writes_in(&self, span: &Span) -> bool {
        let mut keys = self.changes.iter().map(|(key, _)| key).chain(self.adds().map(|(key, _)| key));
        keys.any(|key| span.contains(key))
            || self.cleared().any(|other| span.contains(&other.start) || other.contains(&span.start))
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
        let is_short =
            |span: &Span| span.end.iter().chain([&span.start]).all(|key| key.len() <= KEY_BYTES_MAX);
        if commit.changes.iter().all(fits)
            && commit.adds().all(|(key, _)| key.len() <= key_bytes_max)
            && commit.cleared().all(is_short)
        {
            Ok(commit)
        } else {
            Err(serde::de::Error::custom("a key or value is too long"))
        }
    }
}

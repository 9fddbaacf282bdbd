//! The entries of one record: what is looked at before they are written, and after they are read.

use raft::{Check, Entry, EntryError, EntryKind, bytes_with_metadata, decode_entry, entries, sum_entry};

use super::{Invalid, RecordHeader};

/// The configurations among the entries of a verified record, whole and back to back.
pub(crate) fn membership_entries(body: &[u8]) -> Vec<u8> {
    let mut memberships = Vec::new();
    for entry in entries(body, Check::Shape).flatten() {
        if entry.kind == EntryKind::Membership {
            memberships.extend_from_slice(entry.bytes);
        }
    }
    memberships
}

/// Looks at the entries of a record one after the other.
struct Walk<'a> {
    record: &'a RecordHeader,
    index: u64,
    memberships: bool,
}

impl Walk<'_> {
    fn new(record: &RecordHeader) -> Walk<'_> {
        Walk { record, index: record.first_index, memberships: false }
    }

    /// The next entry must be what the record says.
    #[inline]
    fn see(&mut self, entry: &Entry<'_>) -> Result<(), Invalid> {
        let record = self.record;
        let as_said = u64::from(entry.group.0) == record.group
            && entry.incarnation == record.incarnation
            && entry.id.term.0 == record.term
            && entry.id.index.0 == self.index;
        if !as_said {
            return Err(Invalid::new("an entry that is not what its record says"));
        }
        self.memberships |= entry.kind == EntryKind::Membership;
        self.index += 1;
        Ok(())
    }

    /// Whether there are configurations among the entries.
    #[inline]
    fn end(self) -> Result<bool, Invalid> {
        if self.index != self.record.first_index + u64::from(self.record.count) {
            return Err(Invalid::new("a record with another number of entries than it says"));
        }
        Ok(self.memberships)
    }
}

fn unsound(_: EntryError) -> Invalid {
    Invalid::new("an entry that is not sound")
}

/// Checks that the entries are what their record says. Answers whether there are configurations among them.
pub(super) fn verify_entries(record: &RecordHeader, body: &[u8]) -> Result<bool, Invalid> {
    let mut walk = Walk::new(record);
    for entry in entries(body, Check::Checksum) {
        walk.see(&entry.map_err(unsound)?)?;
    }
    walk.end()
}

/// The same before they are written; those without a checksum get it ([`raft::encode_unsummed`]).
#[inline]
pub(super) fn seal_entries(record: &RecordHeader, body: &mut [u8]) -> Result<bool, Invalid> {
    let mut walk = Walk::new(record);
    let mut rest = body;
    while !rest.is_empty() {
        let entry = decode_entry(rest, Check::Shape).map_err(unsound)?;
        let (entry_bytes, command_bytes) =
            (entry.bytes.len(), bytes_with_metadata(entry.command.len(), entry.metadata.len()));
        walk.see(&entry)?;
        // One whose sum is zero gets it again.
        if entry.bytes.starts_with(&[0; size_of::<u32>()]) {
            sum_entry(rest, command_bytes);
        }
        rest = &mut rest[entry_bytes..];
    }
    walk.end()
}

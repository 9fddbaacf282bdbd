//! The deadlines of a hash's fields, in two sorted sequences: one by time and one by field.
#![expect(clippy::big_endian_bytes, reason = "entries are compared as bytes")]

use std::num::NonZeroU64;

use super::extent::{Reader, Writer};
use super::sequence::Sequence;
use crate::base::hash::sip13;
use crate::base::pack::{self, Pack, put_number};

#[derive(Clone, Debug, Default)]
pub(super) struct Deadlines {
    /// The earliest one, so that a hash without an expired field needs no lookup here.
    first: Option<NonZeroU64>,
    /// The deadline, then the field.
    by_time: Sequence,
    /// The field's [key](key_of), then the deadline.
    by_field: Sequence,
}

/// A field behind four bytes of its hash, because inner pages tell entries apart by their beginnings.
fn key_of(field: &[u8]) -> Vec<u8> {
    let mut key = pack::editable(&sip13(field).to_le_bytes()[..4]);
    pack::put(&mut key, field);
    key
}

fn time_of(bytes: &[u8]) -> Option<NonZeroU64> {
    NonZeroU64::new(u64::from_be_bytes(*bytes.first_chunk()?))
}

impl Deadlines {
    pub(super) fn decode(pack: &mut Pack<'_>) -> Option<Deadlines> {
        let first = Some(pack.number()?);
        Some(Deadlines { first, by_time: Sequence::decode(pack)?, by_field: Sequence::decode(pack)? })
    }

    /// Writes nothing if there is no deadline.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        if let Some(first) = self.first {
            put_number(out, first.get());
            self.by_time.encode(out);
            self.by_field.encode(out);
        }
    }

    pub(super) fn of(&self, parts: Reader<'_>, field: &[u8]) -> Option<NonZeroU64> {
        time_of(self.by_field.find(parts, &key_of(field)).1?)
    }

    /// Sets or removes the deadline of a field, and answers the one before.
    pub(super) fn set(
        &mut self,
        parts: &mut Writer<'_>,
        field: &[u8],
        at: Option<NonZeroU64>,
    ) -> Option<NonZeroU64> {
        let key = key_of(field);
        let (rank, found) = self.by_field.find(parts.reader(), &key);
        let before = found.and_then(time_of);
        if before == at {
            return before;
        }
        let [old, new] = [before, at].map(|at| at.map(|at| at.get().to_be_bytes()));
        let ranks = rank..rank + usize::from(old.is_some());
        self.by_field.splice(parts, ranks, new.map(|new| [&key[..], &new].concat()));
        old.inspect(|old| self.by_time.remove_sorted(parts, &[old, field].concat()));
        new.inspect(|new| self.by_time.insert_sorted(parts, &[new, field].concat()));
        self.first = match before == self.first {
            true => self.by_time.get(parts.reader(), 0).and_then(time_of),
            false => self.first.into_iter().chain(at).min(),
        };
        before
    }

    /// How many have passed at a time.
    pub(super) fn passed(&self, parts: Reader<'_>, now_ms: u64) -> usize {
        match self.first {
            Some(first) if first.get() <= now_ms => self.by_time.rank_behind(parts, &now_ms.to_be_bytes()),
            _ => 0,
        }
    }

    /// The fields of the earliest `count`.
    pub(super) fn earliest<'a>(&'a self, parts: Reader<'a>, count: usize) -> impl Iterator<Item = &'a [u8]> {
        self.by_time.range(parts, 0..count, false).filter_map(|entry| entry.get(8..))
    }
}

//! The parts of one value.

use std::ops::Range;

use crate::base::pack::{Pack, put_number};
use crate::data::keyspace::{Keyspace, Parts};

/// The number of the first page of sequences. Lower ones are the elements of a dictionary.
pub(super) const FIRST_PAGE: u64 = 1 << 63;

/// What a part takes in memory beside its bytes, about.
pub(super) const PART_BYTES: u64 = 56;

/// Work on all elements of a value holds a copy of about this many bytes at a time.
const SLICE_BYTES: usize = if cfg!(test) { 500 } else { 1 << 20 };

/// The first items that make one slice of work, by the `bytes_of` each.
pub(super) fn slice<T>(
    items: impl Iterator<Item = T>,
    bytes_of: impl Fn(&T) -> usize,
) -> impl Iterator<Item = T> {
    let mut bytes = 0;
    items.take_while(move |item| {
        let is_in = bytes < SLICE_BYTES;
        bytes += bytes_of(item) + size_of::<T>();
        is_in
    })
}

/// Which parts a value has. It stands at the front of every collection and of a large string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// The id of the parts; 0: the value has none.
    pub id: u64,
    /// What the parts take.
    pub bytes: u64,
    /// How many page numbers were given out.
    pages: u64,
}

impl Extent {
    #[inline]
    pub(crate) fn decode(pack: &mut Pack<'_>) -> Option<Extent> {
        match pack.number()? {
            0 => Some(Extent::default()),
            id => Some(Extent { id, bytes: pack.number()?, pages: pack.number()? }),
        }
    }

    /// Begins a collection's encoded form, of which about `more_bytes` follow.
    #[inline(always)] // a call costs as much as the work
    pub(super) fn encode(&self, more_bytes: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(32 + more_bytes);
        let numbers = if self.id == 0 { &[0][..] } else { &[self.id, self.bytes, self.pages] };
        numbers.iter().for_each(|number| put_number(&mut out, *number));
        out
    }

    /// Copies the parts of an encoded collection, and answers the copy's encoded form.
    pub(crate) fn duplicate(keys: &mut dyn Keyspace, encoded: &[u8]) -> Vec<u8> {
        let mut rest = Pack(encoded);
        let Some(old) = Extent::decode(&mut rest).filter(|old| old.id != 0) else { return encoded.to_vec() };
        let new = Extent { id: keys.draw_id(), ..old };
        if let Some(alias) = keys.alias(old.id, new.id) {
            return Extent::renumbered(encoded, alias);
        }
        let mut next = Some(0);
        while let Some(from) = next {
            let parts = slice(keys.parts(old.id, from), |(_, part)| part.len());
            let parts: Vec<_> = parts.map(|(number, part)| (number, part.to_vec())).collect();
            next = parts.last().and_then(|(number, _)| number.checked_add(1));
            parts.into_iter().for_each(|(number, part)| keys.put_part(new.id, number, Some(&part)));
        }
        Extent::renumbered(encoded, new.id)
    }

    /// An encoded collection that has parts, with another id.
    pub fn renumbered(encoded: &[u8], id: u64) -> Vec<u8> {
        let mut rest = Pack(encoded);
        let mut out = Extent { id, ..Extent::decode(&mut rest).unwrap_or_default() }.encode(rest.0.len());
        out.extend_from_slice(rest.0);
        out
    }

    /// Replaces a part that had `old_len` bytes. An empty part is an absent one.
    #[inline]
    pub(super) fn put_part(
        &mut self,
        keys: &mut (impl Keyspace + ?Sized),
        number: u64,
        old_len: usize,
        part: &[u8],
    ) {
        if self.id == 0 {
            self.id = keys.draw_id();
        }
        let bytes = |len: usize| if len == 0 { 0 } else { len as u64 + PART_BYTES };
        self.bytes = self.bytes.saturating_add(bytes(part.len())).saturating_sub(bytes(old_len));
        keys.put_part(self.id, number, Some(part).filter(|part| !part.is_empty()));
    }

    pub(super) fn reader<'p>(&self, parts: &'p dyn Parts) -> Reader<'p> {
        Reader { parts, id: self.id }
    }

    pub(super) fn writer<'w>(&'w mut self, keys: &'w mut dyn Keyspace) -> Writer<'w> {
        Writer { keys, extent: self }
    }
}

/// Reads the parts of a value.
#[derive(Clone, Copy)]
pub(super) struct Reader<'p> {
    parts: &'p dyn Parts,
    id: u64,
}

impl<'p> Reader<'p> {
    /// A part; empty if it is absent.
    pub(super) fn get(self, number: u64) -> &'p [u8] {
        self.parts.part(self.id, number).unwrap_or_default()
    }

    pub(super) fn nth(self, from: u64, count: usize) -> Option<(u64, &'p [u8])> {
        self.parts.nth_part(self.id, from, count)
    }

    pub(super) fn walk(self, from: u64) -> impl Iterator<Item = (u64, &'p [u8])> {
        self.parts.parts(self.id, from)
    }
}

/// Changes the parts of a value, and keeps its extent right.
pub(super) struct Writer<'w> {
    keys: &'w mut dyn Keyspace,
    extent: &'w mut Extent,
}

impl Writer<'_> {
    pub(super) fn reader(&self) -> Reader<'_> {
        self.extent.reader(self.keys)
    }

    pub(super) fn new_page(&mut self) -> u64 {
        self.extent.pages = self.extent.pages.wrapping_add(1);
        // The store searches by the first bytes of a key.
        FIRST_PAGE | self.extent.pages.rotate_left(24)
    }

    /// Puts other bytes in the place of some in a part, which does not become empty.
    pub(super) fn splice(&mut self, number: u64, range: Range<usize>, with: &[u8]) {
        self.extent.bytes =
            self.extent.bytes.saturating_add(with.len() as u64).saturating_sub(range.len() as u64);
        self.keys.splice_part(self.extent.id, number, range, with);
    }

    /// Replaces a part that had `old_len` bytes.
    pub(super) fn put(&mut self, number: u64, old_len: usize, part: &[u8]) {
        self.extent.put_part(self.keys, number, old_len, part);
    }
}

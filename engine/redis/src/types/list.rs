//! Lists: a sequence.

use std::ops::Range;

use super::sequence::Sequence;
use super::{Collection, Extent};
use crate::keyspace::{Keyspace, Parts, Type};
use crate::pack::Pack;

/// An end of a list or of a sorted set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The left one, or that of the lowest score.
    Front,
    /// The other one.
    Back,
}

impl End {
    /// The ranks of up to `count` of `len` elements at this end.
    pub fn ranks(self, count: usize, len: usize) -> Range<usize> {
        match self {
            End::Front => 0..count.min(len),
            End::Back => len.saturating_sub(count)..len,
        }
    }
}

/// Elements in a row.
#[derive(Clone, Debug, Default)]
pub struct List {
    extent: Extent,
    elements: Sequence,
}

impl Collection for List {
    const TYPE: Type = Type::List;

    fn decode(pack: &mut Pack<'_>) -> Option<List> {
        Some(List { extent: Extent::decode(pack)?, elements: Sequence::decode(pack)? })
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = self.extent.encode(self.elements.inline_bytes());
        self.elements.encode(&mut out);
        out
    }

    fn len(&self) -> usize {
        self.elements.len()
    }
}

impl List {
    /// The elements of some ranks, from one end on.
    pub fn range<'a>(
        &'a self,
        parts: &'a dyn Parts,
        ranks: Range<usize>,
        from: End,
    ) -> impl Iterator<Item = &'a [u8]> {
        self.elements.range(self.extent.reader(parts), ranks, from == End::Back)
    }

    /// All elements.
    pub fn iter<'a>(&'a self, parts: &'a dyn Parts) -> impl Iterator<Item = &'a [u8]> {
        self.range(parts, 0..self.len(), End::Front)
    }

    /// Puts elements in the place of those of some ranks.
    pub fn splice<E: AsRef<[u8]>>(
        &mut self,
        keys: &mut dyn Keyspace,
        ranks: Range<usize>,
        new: impl IntoIterator<Item = E>,
    ) {
        self.elements.splice(&mut self.extent.writer(keys), ranks, new);
    }

    /// Removes the elements of some ranks.
    pub fn remove(&mut self, keys: &mut dyn Keyspace, ranks: Range<usize>) {
        self.splice::<&[u8]>(keys, ranks, []);
    }

    /// Adds elements at an end, one after the other.
    pub fn push<E: AsRef<[u8]>>(&mut self, keys: &mut dyn Keyspace, end: End, new: &[E]) {
        match end {
            End::Front => self.splice(keys, 0..0, new.iter().rev()),
            End::Back => self.splice(keys, self.len()..self.len(), new),
        }
    }
}

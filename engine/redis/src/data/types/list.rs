//! Lists: a sequence. A large one has a short one at each end, which stands under its key: so most pushes and pops touch
//! no part.

use std::ops::Range;

use super::extent::Writer;
use super::sequence::{PAGE_BYTES_MAX, Sequence};
use super::{Collection, Extent};
use crate::base::pack::{self, Pack};
use crate::data::keyspace::{Keyspace, Parts, Type, Value};

/// The most elements, and the most bytes, of the sequence at an end.
const END_LEN_MAX: usize = 48;
const END_BYTES_MAX: usize = PAGE_BYTES_MAX / 2;

/// The places of the sequences.
const FRONT: usize = 0;
const MIDDLE: usize = 1;
const BACK: usize = 2;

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
    pieces: [Sequence; 3],
}

impl Collection for List {
    const TYPE: Type = Type::List;

    fn decode(pack: &mut Pack<'_>) -> Option<List> {
        let (extent, middle) = (Extent::decode(pack)?, Sequence::decode(pack)?);
        let [front, back] = if pack.0.is_empty() {
            Default::default()
        } else {
            [Sequence::decode(pack)?, Sequence::decode(pack)?]
        };
        Some(List { extent, pieces: [front, middle, back] })
    }

    fn encode(&self) -> Vec<u8> {
        let [front, middle, back] = &self.pieces;
        let mut out = self.extent.encode(self.pieces.iter().map(Sequence::inline_bytes).sum());
        middle.encode(&mut out);
        if front.len() + back.len() > 0 {
            front.encode(&mut out);
            back.encode(&mut out);
        }
        out
    }

    fn len(&self) -> usize {
        self.pieces.iter().map(Sequence::len).fold(0, usize::saturating_add)
    }
}

/// Moves elements from one end of a sequence to the other end of its neighbour.
fn shift(parts: &mut Writer<'_>, from: &mut Sequence, end: End, count: usize, to: &mut Sequence) {
    let ranks = end.ranks(count, from.len());
    let moved = pack::of(from.range(parts.reader(), ranks.clone(), false));
    from.remove(parts, ranks);
    let at = if end == End::Front { to.len() } else { 0 };
    to.splice(parts, at..at, Pack(&moved));
}

impl List {
    /// The elements of some ranks, from one end on.
    pub fn range<'a>(
        &'a self,
        parts: &'a dyn Parts,
        ranks: Range<usize>,
        from: End,
    ) -> impl Iterator<Item = &'a [u8]> {
        let (parts, within) = (self.extent.reader(parts), self.split(&ranks));
        let order = if from == End::Front { [FRONT, MIDDLE, BACK] } else { [BACK, MIDDLE, FRONT] };
        let pieces =
            order.into_iter().map(move |at| (at, within[at].clone())).filter(|(_, ranks)| !ranks.is_empty());
        pieces.flat_map(move |(at, ranks)| self.pieces[at].range(parts, ranks, from == End::Back))
    }

    /// Ranks of the list as ranks of each sequence.
    #[inline]
    fn split(&self, ranks: &Range<usize>) -> [Range<usize>; 3] {
        let Range { mut start, mut end } = *ranks;
        self.pieces.each_ref().map(|piece| {
            let within = start.min(piece.len())..end.min(piece.len());
            (start, end) = (start - within.start, end - within.end);
            within
        })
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
        let ([front, middle, back], parts) = (&mut self.pieces, &mut self.extent.writer(keys));
        shift(parts, front, End::Back, usize::MAX, middle);
        shift(parts, back, End::Front, usize::MAX, middle);
        middle.splice(parts, ranks, new);
    }

    /// Removes the elements of some ranks.
    pub fn remove(&mut self, keys: &mut dyn Keyspace, ranks: Range<usize>) {
        let (within, len) = (self.split(&ranks), self.len());
        let (is_of_middle, parts) = (!within[MIDDLE].is_empty(), &mut self.extent.writer(keys));
        for (piece, ranks) in self.pieces.iter_mut().zip(within).filter(|(_, ranks)| !ranks.is_empty()) {
            piece.remove(parts, ranks);
        }
        // An end that was emptied is filled for the next pops.
        let [front, middle, back] = &mut self.pieces;
        if is_of_middle && !middle.is_small() && (ranks.start == 0 || ranks.end >= len) {
            let (end, piece) = if ranks.start == 0 { (End::Front, front) } else { (End::Back, back) };
            let next =
                middle.range(parts.reader(), end.ranks(END_LEN_MAX * 3 / 4, middle.len()), end == End::Back);
            let fitting = next.scan(END_BYTES_MAX * 3 / 4, |room, element| {
                room.checked_sub(element.len() + 2).map(|left| *room = left)
            });
            let count = fitting.count();
            shift(parts, middle, end, count, piece);
        }
    }

    /// Adds elements at an end, one after the other.
    pub fn push<E: AsRef<[u8]>>(&mut self, keys: &mut dyn Keyspace, end: End, new: &[E]) {
        let ([front, middle, back], parts) = (&mut self.pieces, &mut self.extent.writer(keys));
        let (piece, inner_end) = if end == End::Front { (front, End::Back) } else { (back, End::Front) };
        let bytes: usize = new.iter().map(|element| element.as_ref().len() + 2).sum();
        let fits = |piece: &Sequence| {
            piece.len() + new.len() <= END_LEN_MAX && piece.inline_bytes() + bytes <= END_BYTES_MAX
        };
        if !fits(piece) {
            shift(parts, piece, inner_end, usize::MAX, middle);
        }
        let target = if piece.len() > 0 || !middle.is_small() && fits(piece) { piece } else { middle };
        match end {
            End::Front => target.splice(parts, 0..0, new.iter().rev()),
            End::Back => target.splice(parts, target.len()..target.len(), new),
        }
    }
}

/// The leaf at one end of a list, as it stands under the key. The commonest commands change it without decoding the rest.
pub(crate) struct Tip<'v> {
    end: End,
    /// The value before and behind the leaf's sequence.
    around: (&'v [u8], &'v [u8]),
    len: usize,
    leaf: &'v [u8],
    /// The length of the list.
    pub(crate) total: usize,
}

impl<'v> Tip<'v> {
    /// `None`: it is no list, or that end lies in a part or has no element.
    #[inline]
    pub(crate) fn of(value: Value<'v>, end: End) -> Option<Tip<'v>> {
        let mut rest = Pack(value.bytes_of(Type::List).ok()?);
        Extent::decode(&mut rest)?;
        let (mut found, mut total) = (None, 0_usize);
        for piece in [None, Some(End::Front), Some(End::Back)] {
            let before = &value.bytes[..value.bytes.len() - rest.0.len()];
            let (len, height, leaf) = Sequence::split(&mut rest)?;
            total = total.checked_add(len)?;
            if piece.map_or(rest.0.is_empty(), |piece| piece == end) && height == 0 && len > 0 {
                found = Some(((before, rest.0), len, leaf));
            }
            if rest.0.is_empty() {
                break;
            }
        }
        found.map(|(around, len, leaf)| Tip { end, around, len, leaf, total })
    }

    /// The value with a leaf of `len` elements, which `write` makes of these many bytes.
    #[inline]
    fn with(&self, len: usize, bytes: usize, write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut value = Vec::with_capacity(self.around.0.len() + 8 + bytes + self.around.1.len());
        value.extend_from_slice(self.around.0);
        [len, 0, bytes].into_iter().for_each(|number| pack::put_number(&mut value, number as u64));
        write(&mut value);
        value.extend_from_slice(self.around.1);
        value
    }

    /// The value with one more element, if the leaf has room.
    pub(crate) fn pushed(&self, element: &[u8]) -> Option<Vec<u8>> {
        let bytes = self.leaf.len() + 1 + usize::from(element.len() >= 0x80) + element.len();
        let (before, behind) = self.leaf.split_at(if self.end == End::Front { 0 } else { self.leaf.len() });
        let write = |value: &mut Vec<u8>| {
            value.extend_from_slice(before);
            pack::put(value, element);
            value.extend_from_slice(behind);
        };
        (self.len < END_LEN_MAX && bytes <= END_BYTES_MAX).then(|| self.with(self.len + 1, bytes, write))
    }

    /// The element at the end and the value without it, unless it is the leaf's last.
    pub(crate) fn popped(&self) -> Option<(&'v [u8], Vec<u8>)> {
        let left = Some(self.len - 1).filter(|left| *left > 0)?;
        let (front, back) =
            self.leaf.split_at(Pack(self.leaf).bytes_of(if self.end == End::Front { 1 } else { left }));
        let (taken, kept) = if self.end == End::Front { (front, back) } else { (back, front) };
        Some((Pack(taken).next()?, self.with(left, kept.len(), |value| value.extend_from_slice(kept))))
    }
}

//! Streams: a sequence of entries, sorted by their ids, and one for the [consumer groups](super::consumers).

use std::ops::Range;

use super::sequence::Sequence;
use super::{Collection, ConsumerGroup, End, Extent};
use crate::base::dialect::Dialect;
use crate::base::pack::{self, Pack, put_number};
use crate::data::keyspace::{Keyspace, Parts, Type};

/// The id of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    /// Milliseconds since 1970, in most streams.
    pub ms: u64,
    /// Its number among the entries of that time.
    pub seq: u64,
}

impl StreamId {
    /// Before all entries.
    pub const MIN: StreamId = StreamId { ms: 0, seq: 0 };
    /// The last one.
    pub const MAX: StreamId = StreamId { ms: u64::MAX, seq: u64::MAX };

    /// Bytes that sort as ids do.
    #[expect(clippy::big_endian_bytes, reason = "entries are compared as bytes")]
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.seq)).to_be_bytes()
    }

    /// The id at the front of some bytes, and what follows it.
    #[expect(clippy::big_endian_bytes, reason = "entries are compared as bytes")]
    pub fn split(bytes: &[u8]) -> Option<(StreamId, Pack<'_>)> {
        let (ms, rest) = bytes.split_first_chunk()?;
        let (seq, rest) = rest.split_first_chunk()?;
        Some((StreamId { ms: u64::from_be_bytes(*ms), seq: u64::from_be_bytes(*seq) }, Pack(rest)))
    }

    /// The next higher id.
    pub fn successor(self) -> Option<StreamId> {
        let (seq, carries) = self.seq.overflowing_add(1);
        Some(StreamId { ms: self.ms.checked_add(carries.into())?, seq })
    }

    /// The next lower id.
    pub fn predecessor(self) -> Option<StreamId> {
        let (seq, borrows) = self.seq.overflowing_sub(1);
        Some(StreamId { ms: self.ms.checked_sub(borrows.into())?, seq })
    }

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        put_number(out, self.ms);
        put_number(out, self.seq);
    }

    pub(crate) fn take(pack: &mut Pack<'_>) -> Option<StreamId> {
        Some(StreamId { ms: pack.number()?, seq: pack.number()? })
    }
}

impl std::fmt::Display for StreamId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

/// Entries in the order of their ids, with the groups that consume them.
#[derive(Clone, Debug, Default)]
pub struct Stream {
    /// The highest id that it ever had.
    pub last_id: StreamId,
    /// The highest id that XDEL deleted.
    pub max_deleted_id: StreamId,
    /// How many entries it ever had.
    pub entries_added: u64,
    pub(super) extent: Extent,
    entries: Sequence,
    /// How many numbers were given to groups and consumers.
    pub(super) numbers: u64,
    pub(super) records: Sequence,
}

impl Collection for Stream {
    const TYPE: Type = Type::Stream;

    fn decode(pack: &mut Pack<'_>) -> Option<Stream> {
        Some(Stream {
            extent: Extent::decode(pack)?,
            entries: Sequence::decode(pack)?,
            last_id: StreamId::take(pack)?,
            max_deleted_id: StreamId::take(pack)?,
            entries_added: pack.number()?,
            numbers: pack.number()?,
            records: Sequence::decode(pack)?,
        })
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = self.extent.encode(self.entries.inline_bytes() + self.records.inline_bytes() + 32);
        self.entries.encode(&mut out);
        self.last_id.put(&mut out);
        self.max_deleted_id.put(&mut out);
        put_number(&mut out, self.entries_added);
        put_number(&mut out, self.numbers);
        self.records.encode(&mut out);
        out
    }

    fn len(&self) -> usize {
        self.entries.len()
    }
}

impl Stream {
    /// Adds an entry behind all others. Its fields and values, by turns, are one [element](crate::ELEMENT_BYTES_MAX).
    pub fn add<F: AsRef<[u8]>>(&mut self, keys: &mut dyn Keyspace, id: StreamId, fields: &[F]) {
        let (mut entry, len) = (pack::editable(&id.to_bytes()), self.len());
        fields.iter().for_each(|field| pack::put(&mut entry, field.as_ref()));
        self.entries.splice(&mut self.extent.writer(keys), len..len, [entry]);
        (self.last_id, self.entries_added) =
            (id, self.entries_added.saturating_add(1).min(i64::MAX.unsigned_abs()));
    }

    /// How many entries stand before an id, and the fields and values of the entry that has it.
    pub fn entry<'a>(&'a self, parts: &'a dyn Parts, id: StreamId) -> (usize, Option<Pack<'a>>) {
        let (rank, fields) = self.entries.find(self.extent.reader(parts), &id.to_bytes());
        (rank, fields.map(Pack))
    }

    /// The ranks of the entries behind an id.
    pub fn behind(&self, parts: &dyn Parts, id: StreamId) -> Range<usize> {
        if id >= self.last_id {
            return self.len()..self.len();
        }
        self.entries.rank_behind(self.extent.reader(parts), &id.to_bytes())..self.len()
    }

    /// The entries of some ranks, from one end on: the id, and fields and values by turns.
    pub fn range<'a>(
        &'a self,
        parts: &'a dyn Parts,
        ranks: Range<usize>,
        from: End,
    ) -> impl Iterator<Item = (StreamId, Pack<'a>)> {
        self.entries.range(self.extent.reader(parts), ranks, from == End::Back).filter_map(StreamId::split)
    }

    /// The entry at an end.
    pub fn outermost<'a>(&'a self, parts: &'a dyn Parts, end: End) -> Option<(StreamId, Pack<'a>)> {
        self.range(parts, end.ranks(1, self.len()), end).next()
    }

    /// The id of the first entry; the lowest id if there is none.
    pub fn first_id(&self, parts: &dyn Parts) -> StreamId {
        self.outermost(parts, End::Front).map_or(StreamId::MIN, |(id, _)| id)
    }

    /// Removes the entries of some ranks.
    pub fn remove(&mut self, keys: &mut dyn Keyspace, ranks: Range<usize>) {
        self.entries.remove(&mut self.extent.writer(keys), ranks);
    }

    /// Removes an entry and notes the gap. Answers whether it was there.
    pub fn delete(&mut self, keys: &mut dyn Keyspace, id: StreamId) -> bool {
        let (rank, Some(_)) = self.entry(keys, id) else { return false };
        self.remove(keys, rank..rank + 1);
        self.max_deleted_id = self.max_deleted_id.max(id);
        true
    }

    /// What its ends tell about the progress of its groups.
    pub(crate) fn ends(&self, parts: &dyn Parts, dialect: Dialect) -> Ends {
        let (first, len) = (self.first_id(parts), self.len() as u64);
        Ends { first, last: self.last_id, gap: self.max_deleted_id, added: self.entries_added, len, dialect }
    }
}

/// The ends and counters of a stream, from which Redis derives `entries-read` and `lag`.
pub(crate) struct Ends {
    first: StreamId,
    last: StreamId,
    /// The highest deleted id.
    gap: StreamId,
    added: u64,
    len: u64,
    dialect: Dialect,
}

impl Ends {
    /// Whether XDEL may have left a gap at or behind an id.
    fn has_gap_from(&self, id: StreamId) -> bool {
        let counts = self.dialect.probed("gap").is_8() || self.first <= self.gap;
        self.len > 0 && self.gap != StreamId::MIN && id <= self.gap && counts
    }

    /// How many entries were ever added up to an id, if that is known.
    fn added_up_to(&self, id: StreamId) -> Option<u64> {
        if self.added == 0 || id == self.last || self.len == 0 && id < self.last {
            return Some(self.added);
        }
        let trimmed = self.added.saturating_sub(self.len);
        (id <= self.first && self.gap < self.first).then(|| trimmed + u64::from(id == self.first))
    }

    /// How many entries a group has read once it is given its next one, `id`.
    pub(crate) fn read_with(&self, group: &ConsumerGroup, id: StreamId) -> Option<u64> {
        let counts_on = match self.dialect.probed("read_count") {
            Dialect::Redis7 => !self.has_gap_from(id),
            _ => group.last_id >= self.first && !self.has_gap_from(group.last_id),
        };
        let read = group.entries_read.filter(|_| counts_on);
        read.map(|read| read.saturating_add(1)).or_else(|| self.added_up_to(id))
    }

    /// How many entries a group has still to read, if that is known.
    pub(crate) fn lag(&self, group: &ConsumerGroup) -> Option<i128> {
        if self.dialect.probed("lag").is_8() && (self.len == 0 || group.last_id.max(self.gap) < self.first) {
            return Some(self.len.into());
        }
        let read = group.entries_read.filter(|_| self.added > 0 && !self.has_gap_from(group.last_id));
        Some(i128::from(self.added) - i128::from(read.or_else(|| self.added_up_to(group.last_id))?))
    }
}

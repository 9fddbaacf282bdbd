//! The open batch. Entries are encoded straight into the buffer that is then written, cached and sent.
//!
//! The buffer may be recycled, so all padding is zeroed. Bodies move only if they outgrow the buffer, which
//! the size hint makes rare. The directory is added after the bodies when the batch is closed.

use raft::{EntryId, GroupId, Time};

use crate::{
    BatchSeq,
    disk::buffers::{BatchMemory, BufferPool},
    format::{
        BATCH_HEADER_BYTES, BLOCK, BODY_ALIGN, Extent, RECORDS_MAX, ROW_BYTES_MAX, RecordHeader, RecordKind,
        encode_rows, record_flags, seal_bodies, u32_of, usize_of,
    },
};

/// While the pipeline is full, the open batch is closed at this size, so that no single write gets huge.
pub(crate) const BATCH_BYTES_SOFT: usize = 1 << 20;

/// The size of recent batches, as decaying peaks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SizeHint {
    records: usize,
    bytes: usize,
}

/// The largest buffer that a new batch starts with: a full batch and its directory.
const INITIAL_BYTES_MAX: usize = BATCH_BYTES_SOFT + (256 << 10);

impl SizeHint {
    fn learn(&mut self, records: usize, bytes: usize) {
        self.records = records.max(self.records - self.records / 8);
        self.bytes = bytes.max(self.bytes - self.bytes / 8);
    }
}

/// A waiting batch is checksummed in steps of at least this size. A smaller rest takes only microseconds.
const SUMMED_BYTES_MIN: usize = 64 << 10;

/// A batch that records are still added to.
pub(crate) struct BatchBuilder {
    pub(crate) seq: BatchSeq,
    pub(crate) flags: u16,
    /// The turn that filled the batch has ended, so it may be issued.
    pub(crate) submitted: bool,
    /// The batch was opened while the disk was idle, so it will be written soon.
    pub(crate) begun_idle: bool,
    /// Always has room for the directory too, at the longest row size.
    buffer: BatchMemory,
    records: Vec<RecordHeader>,
    /// Where the last body ends.
    bodies_end: usize,
    /// How many records have their final checksums, and where the checksummed bytes end.
    summed: (usize, usize),
}

/// A batch that lacks only its header, which depends on its position in the log.
pub(crate) struct ClosedBatch {
    pub(crate) seq: BatchSeq,
    pub(crate) flags: u16,
    pub(crate) buffer: BatchMemory,
    pub(crate) records: Vec<RecordHeader>,
    pub(crate) extent: Extent,
}

/// A closed batch that waits for the pipeline or for a segment.
pub(crate) struct QueuedBatch {
    pub(crate) closed: ClosedBatch,
    /// When the batch was opened.
    pub(crate) since: Time,
}

impl ClosedBatch {
    /// The size on disk, in whole blocks.
    pub(crate) fn bytes(&self) -> usize {
        self.extent.bytes()
    }

    /// Lets `write` replace the body of the first record, which must not be an ENTRIES record.
    pub(crate) fn rewrite_first(&mut self, write: impl FnOnce(&mut [u8])) {
        let first = self.records.first_mut().expect("the caller put it there");
        let start = usize_of(first.body_offset);
        write(&mut self.buffer[start..start + usize_of(first.body_bytes)]);
        seal_bodies(&mut self.buffer, std::slice::from_mut(first));
        // Only the checksum changed, so the row keeps its length.
        let row = encode_rows(std::slice::from_ref(first));
        self.buffer[self.extent.bodies_end..][..row.len()].copy_from_slice(&row);
    }
}

impl BatchBuilder {
    pub(crate) fn new(seq: BatchSeq, size_hint: SizeHint, pool: &mut BufferPool) -> BatchBuilder {
        let bytes = size_hint.bytes.clamp(BLOCK, INITIAL_BYTES_MAX);
        BatchBuilder {
            seq,
            flags: 0,
            submitted: false,
            begun_idle: false,
            buffer: BatchMemory::take(bytes, pool),
            records: Vec::with_capacity(size_hint.records),
            bodies_end: BATCH_HEADER_BYTES,
            summed: (0, BATCH_HEADER_BYTES),
        }
    }

    /// Whether the batch stays within `bytes_max` on disk with one more record of `body_bytes`.
    #[inline]
    pub(crate) fn fits(&self, body_bytes: usize, bytes_max: usize) -> bool {
        let records = self.records.len();
        records < RECORDS_MAX && self.bytes_for(records + 1, body_bytes) <= bytes_max
    }

    /// An upper bound of the size on disk with `records` records and `more_bytes` more of bodies.
    #[inline]
    fn bytes_for(&self, records: usize, more_bytes: usize) -> usize {
        let bodies_end = self.bodies_end.next_multiple_of(BODY_ALIGN) + more_bytes;
        (bodies_end + records * ROW_BYTES_MAX).next_multiple_of(BLOCK)
    }

    /// An upper bound of the current size on disk.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes_for(self.records.len(), 0)
    }

    /// The batch as far as it has bodies.
    pub(crate) fn bodies(&self) -> &[u8] {
        &self.buffer[..self.bodies_end]
    }

    /// Whether `first` directly follows the newest record, in the same group, incarnation and term.
    #[inline]
    pub(crate) fn continues(&self, group: GroupId, incarnation: u32, first: EntryId) -> bool {
        self.records.last().is_some_and(|record| {
            record.kind == RecordKind::Entries.byte()
                && record.flags & record_flags::RELOCATED == 0
                && record.group == u64::from(group.0)
                && record.incarnation == incarnation
                && record.term == first.term.0
                && record.first_index + u64::from(record.count) == first.index.0
        })
    }

    /// Grows the newest record by `count` entries. Returns the space for them.
    #[inline]
    pub(crate) fn extend_newest(&mut self, count: u32, body_bytes: usize) -> &mut [u8] {
        self.make_room(0, body_bytes);
        let record = self.records.last_mut().expect("checked by continues()");
        record.count += count;
        record.body_bytes += u32_of(body_bytes);
        self.extend_bodies(body_bytes)
    }

    /// Adds a record. Returns the offset of its body in the batch, and the space for the body.
    #[inline(always)] // else `record` is passed in memory, and loading it stalls on the stores of its fields
    pub(crate) fn push(&mut self, record: RecordHeader, body_bytes: usize) -> (u32, &mut [u8]) {
        self.make_room(1, body_bytes);
        let start = self.bodies_end.next_multiple_of(BODY_ALIGN);
        if start > self.bodies_end {
            self.buffer[self.bodies_end..start].fill(0);
            self.bodies_end = start;
        }
        let (body_offset, body_bytes_u32) = (u32_of(start), u32_of(body_bytes));
        self.records.push(RecordHeader { body_offset, body_bytes: body_bytes_u32, ..record });
        (body_offset, self.extend_bodies(body_bytes))
    }

    #[inline]
    fn extend_bodies(&mut self, body_bytes: usize) -> &mut [u8] {
        let start = self.bodies_end;
        self.bodies_end += body_bytes;
        &mut self.buffer[start..start + body_bytes]
    }

    #[inline]
    fn make_room(&mut self, records: usize, body_bytes: usize) {
        let wanted = self.bytes_for(self.records.len() + records, body_bytes);
        if wanted > self.buffer.len() {
            self.grow(wanted);
        }
    }

    #[cold]
    fn grow(&mut self, wanted: usize) {
        let mut larger = BatchMemory::zeroed(wanted.max(self.buffer.len() * 2));
        larger[..self.bodies_end].copy_from_slice(&self.buffer[..self.bodies_end]);
        self.buffer = larger;
    }

    /// Checksums a waiting batch ahead of time, so that its write is not delayed by that later.
    pub(crate) fn checksum_ahead(&mut self) {
        let (summed, summed_end) = self.summed;
        // A record that grew is summed again from its start. Waiting until it has doubled keeps the total
        // work linear.
        let start = self.records.get(summed).map_or(summed_end, |record| usize_of(record.body_offset));
        let again = summed_end.saturating_sub(start);
        if self.bodies_end - summed_end >= again.max(SUMMED_BYTES_MIN) {
            seal_bodies(&mut self.buffer, &mut self.records[summed..]);
            self.summed = (self.records.len() - 1, self.bodies_end); // the newest may grow
        }
    }

    /// Checksums the remaining bodies and appends the directory.
    pub(crate) fn close(mut self, size_hint: &mut SizeHint) -> ClosedBatch {
        size_hint.learn(self.records.len(), self.bytes());
        seal_bodies(&mut self.buffer, &mut self.records[self.summed.0..]);
        let directory = encode_rows(&self.records);
        let end = self.bodies_end + directory.len();
        let extent = Extent { bodies_end: self.bodies_end, end };
        self.buffer[self.bodies_end..end].copy_from_slice(&directory);
        self.buffer[end..extent.bytes()].fill(0);
        ClosedBatch { seq: self.seq, flags: self.flags, buffer: self.buffer, records: self.records, extent }
    }
}

#[cfg(test)]
mod tests {
    use bytemuck::Zeroable;
    use raft::{EntryKind, EntrySpec, Index, Term, encode_unsummed, entry_bytes};
    use runtime::BufferMut;

    use super::*;
    use crate::format::verify_bodies;

    fn fill(builder: &mut BatchBuilder, bodies: &[usize]) -> Vec<(u32, Vec<u8>)> {
        let mut written = Vec::new();
        for (number, bytes) in bodies.iter().enumerate() {
            let (offset, place) = builder.push(RecordHeader::zeroed(), *bytes);
            let body: Vec<u8> = (1..=255).cycle().skip(number).take(*bytes).collect();
            place.copy_from_slice(&body);
            written.push((offset, body));
        }
        written
    }

    /// A pool with one dirty buffer.
    fn used(bytes: usize) -> BufferPool {
        let mut pool = BufferPool::default();
        let mut buffer = BufferMut::zeroed(BLOCK + bytes);
        buffer.fill(0xa5);
        pool.put(buffer);
        pool
    }

    /// Bodies survive every growth of the buffer and stay aligned and disjoint. All other bytes are zero.
    fn check(bodies: &[usize]) {
        check_in(bodies, &mut BufferPool::default());
        check_in(bodies, &mut used(BLOCK));
        check_in(bodies, &mut used(2 * BLOCK));
    }

    fn check_in(bodies: &[usize], pool: &mut BufferPool) {
        let mut builder = BatchBuilder::new(BatchSeq(1), SizeHint::default(), pool);
        let written = fill(&mut builder, bodies);
        let closed = builder.close(&mut SizeHint::default());
        let mut rest = closed.buffer[..closed.bytes()].to_vec();
        let mut free_from = BATCH_HEADER_BYTES;
        rest[..free_from].fill(0); // the header, which is written when the batch is sealed
        for (record, (offset, body)) in closed.records.iter().zip(&written) {
            let start = usize_of(record.body_offset);
            assert_eq!(record.body_offset, *offset);
            assert!(start.is_multiple_of(BODY_ALIGN) && start >= free_from);
            assert_eq!(&closed.buffer[start..start + body.len()], &body[..]);
            rest[start..start + body.len()].fill(0);
            free_from = start + body.len();
        }
        let Extent { bodies_end, end, .. } = closed.extent;
        assert_eq!(bodies_end, free_from);
        assert_eq!(encode_rows(&closed.records), rest[bodies_end..end]);
        rest[bodies_end..end].fill(0);
        assert!(rest.iter().all(|byte| *byte == 0), "nothing stale between or after the bodies");
    }

    #[test]
    fn bodies_survive_growth() {
        check(&[]);
        check(&[0, 0]);
        check(&[48; 10]);
        check(&[64; 29]);
        check(&[16; 500]);
        check(&[4096, 10, 70_000, 3]);
        check(&[100_000]);
        let many: Vec<usize> = (0..200).map(|n| n * 7 % 300).collect();
        check(&many);
    }

    #[test]
    fn a_batch_after_one_of_many_records_without_bodies_is_built() {
        let mut size_hint = SizeHint::default();
        for records in [3300, 1, RECORDS_MAX, 2] {
            let mut builder = BatchBuilder::new(BatchSeq(1), size_hint, &mut BufferPool::default());
            let written = fill(&mut builder, &vec![0; records]);
            assert_eq!(written.len(), records);
            assert_eq!(builder.close(&mut size_hint).records.len(), records);
            let mut builder = BatchBuilder::new(BatchSeq(2), size_hint, &mut BufferPool::default());
            fill(&mut builder, &[16, 0, 100]);
            assert_eq!(builder.close(&mut SizeHint::default()).records.len(), 3);
        }
    }

    /// The record grows after its first entries got their checksums.
    #[test]
    fn entries_sealed_ahead_are_as_sound_as_the_others() {
        let mut builder = BatchBuilder::new(BatchSeq(1), SizeHint::default(), &mut BufferPool::default());
        let add = |builder: &mut BatchBuilder, group: u32, index: u64, command_bytes: usize| {
            let (group, id) = (GroupId(group), EntryId::new(Term(1), Index(index)));
            let header = RecordHeader {
                group: u64::from(group.0),
                first_index: index,
                term: 1,
                incarnation: 1,
                count: 1,
                kind: RecordKind::Entries.byte(),
                ..RecordHeader::zeroed()
            };
            let bytes = entry_bytes(command_bytes);
            let space = match builder.continues(group, 1, id) {
                true => builder.extend_newest(1, bytes),
                false => builder.push(header, bytes).1,
            };
            let spec = EntrySpec { group, incarnation: 1, id, kind: EntryKind::Command };
            encode_unsummed(space, spec, command_bytes, |out| out.fill(7));
        };
        for (index, command_bytes) in
            [(1, 100), (2, SUMMED_BYTES_MIN), (3, 100), (4, SUMMED_BYTES_MIN), (5, 9)]
        {
            add(&mut builder, 1, index, command_bytes);
            builder.checksum_ahead();
        }
        assert!(builder.summed.1 > 2 * SUMMED_BYTES_MIN && builder.summed.1 < builder.bodies_end);
        add(&mut builder, 2, 1, 3 * SUMMED_BYTES_MIN);
        builder.checksum_ahead();
        assert_eq!(builder.summed, (1, builder.bodies_end));
        let closed = builder.close(&mut SizeHint::default());
        assert_eq!(closed.records.iter().map(|record| record.count).collect::<Vec<_>>(), [5, 1]);
        verify_bodies(&closed.buffer, &closed.records).unwrap();
    }

    #[test]
    fn a_small_batch_is_one_block() {
        let mut builder = BatchBuilder::new(BatchSeq(1), SizeHint::default(), &mut BufferPool::default());
        fill(&mut builder, &[3800]);
        let closed = builder.close(&mut SizeHint::default());
        assert_eq!(closed.bytes(), BLOCK, "the unused directory gave its room to the body");
    }
}

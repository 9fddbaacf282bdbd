//! Walks the batches of one segment file, from its start to the first invalid one.

use std::{collections::BTreeSet, io};

use runtime::File;

use crate::{
    format::{
        BLOCK, BLOCK_U64, BatchHeader, Expected, Invalid, RecordHeader, RecordKind, SegmentHeader,
        batch_flags, decode_batch_header, decode_directory, membership_entries, record_flags, usize_of,
        verify_body,
    },
    recovery::read_ahead::ReadAhead,
    writer::segments::SegmentEnd,
};

/// A batch with a valid header and directory.
#[derive(Debug)]
pub(crate) struct ScannedBatch {
    pub(crate) header: BatchHeader,
    pub(crate) records: Vec<RecordHeader>,
    /// Bodies by the position of their record, ascending. Of entries only the configurations are kept.
    bodies: Vec<(usize, Vec<u8>)>,
    /// The positions of the verified records whose bodies are damaged, ascending.
    damaged: Vec<(usize, Invalid)>,
}

impl ScannedBatch {
    /// The body of the record at `place`, or the configurations among its entries.
    pub(crate) fn body(&self, place: usize) -> &[u8] {
        self.bodies.binary_search_by_key(&place, |(at, _)| *at).map_or(&[], |found| &self.bodies[found].1)
    }

    /// Whether the body of the record at `place` was found damaged.
    pub(crate) fn is_damaged(&self, place: usize) -> bool {
        self.damaged.iter().any(|(at, _)| *at == place)
    }

    /// The records whose bodies were found damaged, and how.
    pub(crate) fn damaged(&self) -> impl Iterator<Item = (&RecordHeader, &Invalid)> {
        self.damaged.iter().map(|(at, invalid)| (&self.records[*at], invalid))
    }
}

/// The result of walking a segment.
#[derive(Debug)]
pub(crate) struct Walk {
    /// The valid batches, in order.
    pub(crate) batches: Vec<ScannedBatch>,
    /// What the next batch's header must hold.
    pub(crate) next: Expected,
    /// Why the walk stopped; `None` at the end of the file.
    pub(crate) stop: Option<Invalid>,
    /// The greatest `durable_seq` in any intact header of this segment.
    pub(crate) durable_max: u64,
    /// The greatest batch number in such a header.
    pub(crate) seq_max: u64,
    /// The bytes of batches with intact headers after the stop.
    pub(crate) stray_bytes: u64,
    pub(crate) read_bytes: u64,
    /// The blocks after the stop have been scanned.
    pub(crate) is_tail_scanned: bool,
    /// The skipped gaps: the number of the first unreadable batch, and the header of the next readable one.
    pub(crate) gaps: Vec<(u64, BatchHeader)>,
    /// The offsets of blocks that the disk refused. They were read as zeros.
    pub(crate) refused: BTreeSet<u64>,
}

impl Walk {
    /// Walks the segment that `header` opens. Bodies of batches up to `trusted` are not verified.
    pub(crate) async fn of<F: File>(file: &F, header: &SegmentHeader, trusted: u64) -> io::Result<Walk> {
        let mut walk = Walk {
            batches: Vec::new(),
            next: Expected {
                salt: header.salt,
                segment_seq: header.segment_seq,
                batch_seq: header.first_batch_seq,
                boot_epoch: header.boot_epoch,
                block: 1,
                chain: header.previous_chain,
            },
            stop: None,
            durable_max: header.durable_seq,
            seq_max: header.first_batch_seq - 1,
            stray_bytes: 0,
            read_bytes: 0,
            is_tail_scanned: false,
            gaps: Vec::new(),
            refused: BTreeSet::new(),
        };
        walk.walk_on(file, header.segment_bytes, trusted).await?;
        Ok(walk)
    }

    /// Adds the bytes read and the blocks refused by `reader`.
    fn count_reads<F: File>(&mut self, reader: ReadAhead<F>) {
        self.read_bytes += reader.read_bytes;
        self.refused.extend(reader.refused);
    }

    /// Whether the disk refused a block after the stop. Then the stop may not be the true end.
    pub(crate) fn is_end_refused(&self) -> bool {
        !self.is_closed() && self.refused.range(self.end_offset()..).next().is_some()
    }

    /// Walks on from the current position to the first invalid batch.
    async fn walk_on<F: File>(&mut self, file: &F, segment_bytes: u64, trusted: u64) -> io::Result<()> {
        let mut reader = ReadAhead::new(file, self.end_offset());
        self.stop = None;
        while self.end_offset() < segment_bytes {
            match self.step(&mut reader, segment_bytes, trusted).await? {
                Ok(batch) => self.push(batch),
                Err(invalid) => {
                    self.stop = Some(invalid);
                    break;
                }
            }
        }
        self.count_reads(reader);
        Ok(())
    }

    /// Skips gaps and walks on with the readable batches up to number `limit`. All of these must have been
    /// durable.
    pub(crate) async fn resume<F: File>(
        &mut self,
        file: &F,
        segment_bytes: u64,
        limit: u64,
    ) -> io::Result<()> {
        while self.next.batch_seq <= limit {
            let Some(header) = self.find_next(file, segment_bytes, limit).await? else { return Ok(()) };
            match self.gaps.last_mut() {
                Some((_, next)) if next.batch_seq == self.next.batch_seq => *next = header, // the gap grows
                _ => self.gaps.push((self.next.batch_seq, header)),
            }
            (self.is_tail_scanned, self.stray_bytes) = (false, 0);
            self.next = Expected {
                batch_seq: header.batch_seq,
                block: header.block,
                chain: header.previous_chain,
                ..self.next
            };
            self.walk_on(file, segment_bytes, limit).await?;
        }
        Ok(())
    }

    /// Finds the first header after the stop that belongs to this segment and has a plausible batch number.
    async fn find_next<F: File>(
        &mut self,
        file: &F,
        segment_bytes: u64,
        limit: u64,
    ) -> io::Result<Option<BatchHeader>> {
        let mut place = self.next;
        let mut reader = ReadAhead::new(file, self.end_offset());
        let mut found = None;
        while found.is_none() {
            place.block += 1;
            let offset = u64::from(place.block) * BLOCK_U64;
            if offset >= segment_bytes {
                break;
            }
            let block = reader.get(offset, BLOCK).await?;
            let header = decode_batch_header(&block).ok().filter(|header| place.is_in_place(header));
            let (next, epoch) = (self.next.batch_seq, self.next.boot_epoch);
            // Each skipped batch took at least one block.
            let limit = limit.min(next + u64::from(place.block - self.next.block));
            found = header
                .filter(|header| (next..=limit).contains(&header.batch_seq) && header.boot_epoch == epoch);
        }
        self.count_reads(reader);
        Ok(found)
    }

    /// Ends the walk before the first batch after `durable` with a damaged body: it was torn in flight.
    pub(crate) fn drop_torn(&mut self, durable: u64) {
        let is_torn = |batch: &ScannedBatch| !batch.damaged.is_empty() && batch.header.batch_seq > durable;
        let Some(at) = self.batches.iter().position(is_torn) else { return };
        let dropped = self.batches.split_off(at);
        let torn = &dropped[0];
        self.next = Expected {
            batch_seq: torn.header.batch_seq,
            block: torn.header.block,
            chain: torn.header.previous_chain,
            ..self.next
        };
        self.stop = torn.damaged.first().map(|(_, invalid)| invalid.clone());
        if self.is_tail_scanned {
            let sound = dropped[1..].iter().map(|batch| u64::from(batch.header.blocks) * BLOCK_U64);
            self.stray_bytes += sound.sum::<u64>();
        }
    }

    async fn step<F: File>(
        &self,
        reader: &mut ReadAhead<F>,
        segment_bytes: u64,
        trusted: u64,
    ) -> io::Result<Result<ScannedBatch, Invalid>> {
        let offset = self.end_offset();
        let block = reader.get(offset, BLOCK).await?;
        let header = match decode_batch_header(&block) {
            Ok(header) => header,
            Err(invalid) => return Ok(Err(invalid)),
        };
        if let Err(invalid) = self.next.accepts(&header)
            && !runtime::mutant!("log.stale_batches_accepted")
        {
            return Ok(Err(invalid));
        }
        if u64::from(header.blocks) * BLOCK_U64 > segment_bytes - offset {
            return Ok(Err(Invalid::new("a batch larger than the rest of its segment")));
        }
        let batch = reader.get(offset, usize_of(header.blocks) * BLOCK).await?;
        let verify = header.batch_seq > trusted && !runtime::mutant!("log.bodies_unverified");
        Ok(read_batch(header, &batch, verify))
    }

    fn push(&mut self, batch: ScannedBatch) {
        let header = &batch.header;
        self.durable_max = self.durable_max.max(header.durable_seq);
        self.seq_max = self.seq_max.max(header.batch_seq);
        self.next.batch_seq += 1;
        self.next.block += header.blocks;
        self.next.chain = header.header_crc;
        self.batches.push(batch);
    }

    /// Scans every block after the stop for intact headers of this segment.
    pub(crate) async fn scan_tail<F: File>(&mut self, file: &F, file_bytes: u64) -> io::Result<()> {
        if self.is_tail_scanned {
            return Ok(());
        }
        self.is_tail_scanned = true;
        let mut reader = ReadAhead::new(file, self.end_offset());
        let mut place = self.next;
        let mut offset = self.end_offset();
        while offset < file_bytes {
            let block = reader.get(offset, BLOCK).await?;
            if let Ok(header) = decode_batch_header(&block)
                && place.is_in_place(&header)
            {
                self.durable_max = self.durable_max.max(header.durable_seq);
                self.seq_max = self.seq_max.max(header.batch_seq);
                self.stray_bytes += u64::from(header.blocks) * BLOCK_U64;
            }
            offset += BLOCK_U64;
            place.block += 1;
        }
        self.count_reads(reader);
        Ok(())
    }

    /// Scans a segment without a readable header for batch headers that agree with `first`.
    pub(crate) async fn without_header<F: File>(
        file: &F,
        first: &BatchHeader,
        file_bytes: u64,
    ) -> io::Result<Walk> {
        let mut walk = Walk {
            batches: Vec::new(),
            next: Expected {
                salt: first.salt,
                segment_seq: first.segment_seq,
                batch_seq: first.batch_seq,
                boot_epoch: first.boot_epoch,
                block: 1,
                chain: first.previous_chain,
            },
            stop: None,
            durable_max: 0,
            seq_max: 0,
            stray_bytes: 0,
            read_bytes: 0,
            is_tail_scanned: false,
            gaps: Vec::new(),
            refused: BTreeSet::new(),
        };
        walk.scan_tail(file, file_bytes).await?;
        Ok(walk)
    }

    /// Whether the last batch marks a clean shutdown. Nothing follows such a batch.
    pub(crate) fn is_closed(&self) -> bool {
        let is_last = |batch: &ScannedBatch| batch.header.flags & batch_flags::LAST != 0;
        self.batches.last().is_some_and(is_last)
    }

    /// The offset of the next batch.
    pub(crate) fn end_offset(&self) -> u64 {
        u64::from(self.next.block) * BLOCK_U64
    }

    /// The batches up to number `limit`.
    pub(crate) fn up_to(&self, limit: u64) -> &[ScannedBatch] {
        let mut count = self.batches.partition_point(|batch| batch.header.batch_seq <= limit);
        runtime::mutant!("log.last_batch_dropped" if limit == u64::MAX => count = count.saturating_sub(1));
        &self.batches[..count]
    }

    /// The end of the segment with `header`, if only batches up to `limit` are valid.
    pub(crate) fn end_at(&self, header: &SegmentHeader, limit: u64) -> SegmentEnd {
        match self.up_to(limit).last() {
            Some(batch) => SegmentEnd {
                offset: u64::from(batch.header.block + batch.header.blocks) * BLOCK_U64,
                last_seq: batch.header.batch_seq,
                chain: batch.header.header_crc,
            },
            None => {
                let (last_seq, chain) = (header.previous_last_seq, header.previous_chain);
                SegmentEnd { offset: BLOCK_U64, last_seq, chain }
            }
        }
    }
}

/// Checks the directory and the bodies that recovery keeps. With `verify`, checks all bodies.
pub(crate) fn read_batch(header: BatchHeader, batch: &[u8], verify: bool) -> Result<ScannedBatch, Invalid> {
    let records = decode_directory(&header, batch)?;
    let (mut bodies, mut damaged) = (Vec::new(), Vec::new());
    for (place, record) in records.iter().enumerate() {
        let is_entries = record.kind == RecordKind::Entries.byte();
        // Bodies that recovery uses are always verified: a wrong configuration could give a group two
        // leaders.
        let is_kept = record.body_bytes > 0 && (!is_entries || record.flags & record_flags::MEMBERSHIP != 0);
        if !verify && !is_kept {
            continue;
        }
        match verify_body(batch, record) {
            Err(invalid) => damaged.push((place, invalid)),
            Ok(body) if is_kept && is_entries => bodies.push((place, membership_entries(body))),
            Ok(body) if is_kept => bodies.push((place, body.to_vec())),
            Ok(_) => {}
        }
    }
    Ok(ScannedBatch { header, records, bodies, damaged })
}

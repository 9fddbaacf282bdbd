//! An immutable memtable on its way into a file.

use std::ops::Bound;
use std::sync::Arc;

use super::memtable::TOUCHED_MAX;
use super::sealed::Sealed;
use super::walk::{Items, Source, Way};
use crate::format::tombstones::{DELETED, RangeTombstones, is_deleted};
use crate::machine::frozen::{Frozen, IsDeleted, Progress, SaveSink};

/// Longer values are handed out in parts.
const PART_BYTES_MAX: usize = 64 * 1024;

/// An immutable memtable, and how far it is written.
pub(super) struct Image {
    /// The memtable, or the sealed ones that stand for it.
    tables: Arc<[Sealed]>,
    /// It is one table, of which no range is deleted.
    is_plain: bool,
    tombstones: Arc<RangeTombstones>,
    /// What it weighs in the plan of a compaction.
    bytes: u64,
    /// Nothing lies below: deleted keys leave no trace.
    is_whole: bool,
    /// The key that the walk is at,
    key: Option<Vec<u8>>,
    /// and how much of its value is written, unless that is all.
    offset: Option<usize>,
}

impl Image {
    pub(super) fn new(
        tables: Vec<Sealed>,
        tombstones: Arc<RangeTombstones>,
        bytes: u64,
        is_whole: bool,
    ) -> Image {
        let is_plain = matches!(&tables[..], [only] if only.index >= tombstones.newest());
        Image { tables: tables.into(), is_plain, tombstones, bytes, is_whole, key: None, offset: None }
    }

    fn write_items<'t>(
        &mut self,
        items: impl Iterator<Item = (&'t [u8], Option<&'t [u8]>)>,
        sink: &mut dyn SaveSink,
        budget_bytes: usize,
    ) -> Progress {
        let (mut left, mut last) = (budget_bytes.max(1), None);
        for (key, value) in items {
            if left == 0 {
                self.key = last.map(<[u8]>::to_vec);
                return Progress::More;
            }
            last = Some(key);
            let written = match value {
                None if self.is_whole || runtime::mutant!("store.flush_forgets_tombstones") => 1,
                None => {
                    sink.entry(key, DELETED);
                    key.len() + DELETED.len()
                }
                Some(value) if value.len() <= PART_BYTES_MAX => {
                    sink.entry(key, value);
                    key.len() + value.len()
                }
                Some(value) => {
                    let mut offset = self.offset.take().unwrap_or_else(|| {
                        sink.begin(key, value.len());
                        0
                    });
                    let (written, is_done) = write_parts(value, &mut offset, sink, left);
                    if !is_done {
                        (self.key, self.offset) = (Some(key.to_vec()), Some(offset));
                        return Progress::More;
                    }
                    written
                }
            };
            left = left.saturating_sub(written);
        }
        Progress::Done
    }
}

/// Writes some of a long value. Answers how much that was, and whether it was all.
fn write_parts(
    value: &[u8],
    offset: &mut usize,
    sink: &mut dyn SaveSink,
    budget_bytes: usize,
) -> (usize, bool) {
    let mut written = 0;
    while *offset < value.len() && written < budget_bytes.max(1) {
        let part_bytes = (budget_bytes - written).clamp(1, PART_BYTES_MAX);
        let part = &value[*offset..value.len().min(*offset + part_bytes)];
        sink.part(part);
        *offset += part.len();
        written += part.len();
    }
    (written, *offset == value.len())
}

impl Frozen for Image {
    fn write(&mut self, sink: &mut dyn SaveSink, budget_bytes: usize) -> Progress {
        let (tables, tombstones) = (Arc::clone(&self.tables), Arc::clone(&self.tombstones));
        let from = match (&self.key, self.offset) {
            (None, _) => Bound::Unbounded,
            (Some(key), Some(_)) => Bound::Included(key.as_slice()),
            (Some(key), None) => Bound::Excluded(key.as_slice()),
        };
        if !self.is_plain {
            let hiding = (!runtime::mutant!("sealed.flush_keeps_deleted_range")).then_some(&*tombstones);
            let items = Items::new(
                Source::of_sealed(&tables),
                (from, Bound::Unbounded),
                Way::of(false),
                [hiding, None],
                None,
            );
            let items = items.entries().map_while(Result::ok);
            return self.write_items(
                items.map(|(key, value)| (key, (!is_deleted(value)).then_some(value))),
                sink,
                budget_bytes,
            );
        }
        let mut items = tables[0].table.walk(from, Bound::Unbounded, false);
        // Another core may have sorted them, so they are fetched some at a time.
        let items = (0..TOUCHED_MAX).cycle().map_while(|count| {
            let item = items.next()?;
            if count == 0 {
                items.touch();
            }
            Some((item.key(), item.value()))
        });
        self.write_items(items, sink, budget_bytes)
    }

    fn changes(&self) -> Option<IsDeleted> {
        (!self.is_whole).then_some(is_deleted)
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn hides(&self, key: &[u8], file: raft::Index) -> bool {
        self.tombstones.hiding(key, file).is_some()
            && !runtime::mutant!("store.compaction_keeps_deleted_range")
    }
}

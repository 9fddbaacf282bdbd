//! A value of a [rehearsal](crate::rehearse): bytes that it does not own, with the pages that were written since.
//!
//! So a script that sets a few bits of a large bitmap copies a few pages.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeMap;

use crate::data::keyspace::copy_from;

const PAGE_BYTES: usize = 256;

/// A byte string that is copied whole only when it is read whole.
pub(crate) struct Patched<'k> {
    base: Cow<'k, [u8]>,
    /// The pages that differ from a borrowed base, by their numbers.
    pages: BTreeMap<usize, Box<[u8; PAGE_BYTES]>>,
    len: usize,
    /// The base with its pages, once that was asked for.
    whole: OnceCell<Vec<u8>>,
}

impl<'k> Patched<'k> {
    pub(crate) fn new(base: Cow<'k, [u8]>) -> Patched<'k> {
        Patched { len: base.len(), base, pages: BTreeMap::new(), whole: OnceCell::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// All bytes.
    pub(crate) fn bytes(&self) -> &[u8] {
        if self.pages.is_empty() && self.len == self.base.len() {
            return &self.base;
        }
        self.whole.get_or_init(|| {
            let mut whole = vec![0; self.len];
            self.read_at(0, &mut whole);
            whole
        })
    }

    /// Fills `part` from an offset on, with zeros beyond the end.
    pub(crate) fn read_at(&self, offset: usize, part: &mut [u8]) {
        copy_from(&self.base, offset, part);
        let end = offset + part.len();
        for (number, page) in self.pages.range(offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES)) {
            let start = number * PAGE_BYTES;
            let (from, to) = (start.max(offset), end.min(start + PAGE_BYTES));
            part[from - offset..to - offset].copy_from_slice(&page[from - start..to - start]);
        }
    }

    /// Writes `part` from an offset on. The string grows with zeros as far as it must.
    pub(crate) fn write_at(&mut self, offset: usize, part: &[u8]) {
        if let Some(whole) = self.whole.take() {
            *self = Patched::new(whole.into());
        }
        let end = offset + part.len();
        self.len = self.len.max(end);
        if let Cow::Owned(bytes) = &mut self.base {
            bytes.resize(self.len, 0);
            return bytes[offset..end].copy_from_slice(part);
        }
        for number in offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES) {
            let start = number * PAGE_BYTES;
            let page = self.pages.entry(number).or_insert_with(|| {
                let mut page = Box::new([0; PAGE_BYTES]);
                copy_from(&self.base, start, &mut page[..]);
                page
            });
            let (from, to) = (start.max(offset), end.min(start + PAGE_BYTES));
            page[from - start..to - start].copy_from_slice(&part[from - offset..to - offset]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_reads_as_a_vector_with_the_same_writes() {
        for seed in 0..200 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let base: Vec<u8> = (0..rng.usize(..1500)).map(|_| rng.u8(..)).collect();
            let (mut patched, mut model) = (Patched::new(base[..].into()), base.clone());
            for _ in 0..20 {
                let (offset, part) = (rng.usize(..2000), vec![rng.u8(..); rng.usize(..600)]);
                patched.write_at(offset, &part);
                model.resize(model.len().max(offset + part.len()), 0);
                model[offset..][..part.len()].copy_from_slice(&part);
                let (offset, len) = (rng.usize(..3000), rng.usize(..600));
                let (mut read, mut expected) = (vec![1; len], vec![2; len]);
                patched.read_at(offset, &mut read);
                copy_from(&model, offset, &mut expected);
                assert_eq!((read, patched.len()), (expected, model.len()));
                assert!(rng.u8(..10) > 0 || patched.bytes() == model);
            }
        }
    }

    #[test]
    fn a_small_write_copies_one_page() {
        let base = vec![7; 1 << 20];
        let mut patched = Patched::new(base[..].into());
        patched.write_at(500_000, &[1]);
        assert!(patched.pages.len() == 1 && patched.whole.get().is_none());
    }
}

//! A key and its value in one piece of memory: a lookup that has found the key has the value, and a new key allocates once.

use std::ops::Range;

use crate::format::file::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// A key with its value, or with the mark that it was deleted.
#[derive(Clone, Debug)]
pub(super) struct Item {
    /// The head, the key, the value, and room for more of it.
    bytes: Box<[u8]>,
}

/// The head: the length of the key with two marks, and where the value ends.
const HEAD_BYTES: usize = 2 * size_of::<u32>();
/// The key was deleted; there is no value.
const IS_DELETED: u32 = 1 << 31;
/// Layers below may have the key.
const COVERS: u32 = 1 << 30;
const KEY_LEN: u32 = COVERS - 1;

const _: () =
    assert!(KEY_BYTES_MAX <= KEY_LEN as usize && VALUE_BYTES_MAX + KEY_BYTES_MAX < u32::MAX as usize / 2);

/// An item whose memory is more than twice what a new value needs, and so much, gives it back.
const SPARE_BYTES_MAX: usize = 64;

/// A value in two parts, one behind the other.
pub type Parts<'v> = (&'v [u8], &'v [u8]);

fn len_of((head, rest): Parts<'_>) -> usize {
    head.len() + rest.len()
}

fn narrow(len: usize) -> u32 {
    u32::try_from(len).expect("keys and values are shorter")
}

impl Item {
    /// A key with a value; `None`: the mark that it was deleted.
    ///
    /// # Panics
    /// If the key is longer than [`KEY_BYTES_MAX`].
    pub(super) fn new(key: &[u8], value: Option<Parts<'_>>) -> Item {
        assert!(key.len() <= KEY_BYTES_MAX, "a key of {} bytes is too long", key.len());
        let mark = if value.is_some() { 0 } else { IS_DELETED };
        let value = value.unwrap_or_default();
        let end = HEAD_BYTES + key.len() + len_of(value);
        let mut bytes = Vec::with_capacity(end);
        for part in
            [&(narrow(key.len()) | mark).to_le_bytes()[..], &narrow(end).to_le_bytes(), key, value.0, value.1]
        {
            bytes.extend_from_slice(part);
        }
        Item { bytes: bytes.into() }
    }

    #[inline]
    fn number(&self, at: usize) -> u32 {
        u32::from_le_bytes(*self.bytes[at..].first_chunk().expect("an item has a head"))
    }

    fn set_number(&mut self, at: usize, number: u32) {
        self.bytes[at..at + 4].copy_from_slice(&number.to_le_bytes());
    }

    fn mark(&mut self, mark: u32, is_set: bool) {
        let before = self.number(0);
        self.set_number(0, if is_set { before | mark } else { before & !mark });
    }

    #[inline]
    fn value_at(&self) -> usize {
        HEAD_BYTES + (self.number(0) & KEY_LEN) as usize
    }

    #[inline]
    fn end(&self) -> usize {
        self.number(4) as usize
    }

    #[inline]
    pub(super) fn key(&self) -> &[u8] {
        &self.bytes[HEAD_BYTES..self.value_at()]
    }

    /// `None`: the key was deleted.
    #[inline]
    pub(super) fn value(&self) -> Option<&[u8]> {
        self.is_live().then(|| &self.bytes[self.value_at()..self.end()])
    }

    /// Whether the key was not deleted.
    #[inline]
    pub(super) fn is_live(&self) -> bool {
        self.number(0) & IS_DELETED == 0
    }

    /// Whether layers below may have the key.
    pub(super) fn covers(&self) -> bool {
        self.number(0) & COVERS != 0
    }

    pub(super) fn set_covers(&mut self) {
        self.mark(COVERS, true);
    }

    /// Becomes a newer item of its key. The layers below it stay the same.
    pub(super) fn replace(&mut self, mut newer: Item) {
        newer.mark(COVERS, self.covers());
        *self = newer;
    }

    /// What the key and the value take.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.end() - HEAD_BYTES
    }

    /// Has room for a value that ends there, in memory that `fits`, or in new one of so many bytes.
    fn make_room(&mut self, end: usize, fits: bool, bytes: usize) {
        if !fits {
            let mut new = Vec::with_capacity(bytes);
            new.extend_from_slice(&self.bytes[..self.end().min(end)]);
            new.resize(bytes, 0);
            self.bytes = new.into();
        }
        self.set_number(4, narrow(end));
    }

    /// Has room for a value that ends there. Keeps the memory that is there where it fits well.
    fn fit(&mut self, end: usize) {
        self.make_room(end, (end..=2 * end + SPARE_BYTES_MAX).contains(&self.bytes.len()), end);
    }

    /// Sets the value, or the mark that the key was deleted.
    pub(super) fn set(&mut self, value: Option<Parts<'_>>) {
        self.mark(IS_DELETED, value.is_none());
        let (first, rest) = value.unwrap_or_default();
        let (at, middle) = (self.value_at(), self.value_at() + first.len());
        let end = middle + rest.len();
        self.fit(end);
        self.bytes[at..middle].copy_from_slice(first);
        self.bytes[middle..end].copy_from_slice(rest);
    }

    /// The value of a key that was not deleted, to be changed in its place.
    pub(super) fn value_mut(&mut self) -> ValueMut<'_> {
        ValueMut { start: self.value_at(), item: self }
    }

    /// Has the first of it brought into the processor's caches.
    #[inline]
    pub(super) fn touch(&self) {
        for offset in [0, 64, 128, 192] {
            runtime::prefetch(&self.bytes[offset.min(self.bytes.len() - 1)]);
        }
    }
}

/// A value that is changed in its place.
pub struct ValueMut<'i> {
    item: &'i mut Item,
    start: usize,
}

impl ValueMut<'_> {
    /// The value as it is.
    pub fn bytes(&self) -> &[u8] {
        &self.item.bytes[self.start..self.item.end()]
    }

    /// Makes it longer. What grows again and again gets room for one part in `parts` more.
    fn grow(&mut self, end: usize, parts: usize) {
        let room = self.item.bytes.len();
        self.item.make_room(end, end <= room, end.max(room + room / parts));
    }

    /// Puts other bytes in the place of some.
    pub fn splice(&mut self, range: Range<usize>, with: &[u8]) {
        let (at, behind, end) = (self.start + range.start, self.start + range.end, self.item.end());
        let new_end = end - range.len() + with.len();
        if new_end > end {
            self.grow(new_end, 8);
        }
        if new_end != end {
            self.item.bytes.copy_within(behind..end, at + with.len());
        }
        self.item.bytes[at..at + with.len()].copy_from_slice(with);
        self.item.fit(new_end);
    }

    /// Writes from an offset on. The value grows as far as it must, with zeros where nothing is written.
    pub fn write_at(&mut self, offset: usize, part: &[u8]) {
        let (at, end) = (self.start + offset, self.item.end());
        if at + part.len() > end {
            self.grow(at + part.len(), 2);
        }
        if at > end {
            self.item.bytes[end..at].fill(0);
        }
        self.item.bytes[at..at + part.len()].copy_from_slice(part);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_keep_their_key_whatever_is_written() {
        let mut item = Item::new(b"key", Some((b"va", b"lue")));
        assert_eq!((item.key(), item.value(), item.len()), (&b"key"[..], Some(&b"value"[..]), 8));
        item.set(Some((&[7; 1000], b"")));
        assert_eq!((item.key(), item.value()), (&b"key"[..], Some(&[7; 1000][..])));
        item.set_covers();
        item.set(Some((b"", b"")));
        assert_eq!((item.key(), item.value()), (&b"key"[..], Some(&b""[..])));
        assert!(item.bytes.len() < 1000, "memory is given back");
        item.set(None);
        assert_eq!((item.key(), item.value(), item.is_live()), (&b"key"[..], None, false));
        item.set(Some((b"again", b"")));
        assert_eq!((item.key(), item.value(), item.covers()), (&b"key"[..], Some(&b"again"[..]), true));
        assert_eq!(Item::new(b"", None).value(), None);
    }

    #[test]
    fn values_are_changed_in_their_place() {
        let mut item = Item::new(b"k", Some((b"abc", b"")));
        let mut value = item.value_mut();
        value.write_at(1, b"X");
        assert_eq!(value.bytes(), b"aXc");
        value.write_at(2, b"YZ");
        value.write_at(6, b"!");
        assert_eq!(value.bytes(), b"aXYZ\0\0!");
        value.splice(1..4, b"b");
        value.splice(0..1, b"A");
        value.splice(4..4, b"??");
        value.write_at(9, b"");
        assert_eq!((item.key(), item.value()), (&b"k"[..], Some(&b"Ab\0\0??!\0\0"[..])));
    }

    #[test]
    fn a_value_that_grows_bit_by_bit_is_not_copied_each_time() {
        let mut item = Item::new(b"k", Some((b"", b"")));
        let mut moves = 0;
        for at in 0..100_000 {
            let before = item.bytes.as_ptr();
            item.value_mut().write_at(at, b"x");
            moves += usize::from(item.bytes.as_ptr() != before);
        }
        assert_eq!(item.value().map(<[u8]>::len), Some(100_000));
        assert!(moves < 40, "{moves} moves");
    }
}

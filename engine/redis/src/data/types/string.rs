//! Strings. A large one stands in parts of 4 KiB, which leave out its runs of zeros.

use std::borrow::Cow;
use std::convert::Infallible;
use std::ops::Range;

use runtime::{pulse, with_wide_vectors};

use super::{Extent, KeyIn};
use crate::base::errors::{Stop, WRONG_TYPE};
use crate::base::limits::REQUEST_BYTES_MAX;
use crate::base::pack::{self, Pack, put_number};
use crate::data::keyspace::{Expires, Keyspace, Parts, Type, Value, copy_from};

/// A string that a command changes in place becomes large beyond this length. Logs depend on this number.
pub(crate) const SMALL_STRING_BYTES_MAX: usize = 64 << 10;

/// Work on a whole string holds this much of it at a time.
pub(crate) const WINDOW_BYTES: usize = 64 << 10;

/// The bytes of a string that one part stands for.
pub(crate) const STRING_PART_BYTES: usize = 4 << 10;

/// The place of a part's index in its number. The store searches by the first bytes of a key.
const INDEX_SHIFT: u32 = 45;

/// The string under a key, in either form.
#[derive(Clone, Copy, Debug)]
pub enum StoredString<'k> {
    /// It stands whole under its key.
    Small(&'k [u8]),
    /// It stands in parts.
    Large(LargeString),
}

impl Default for StoredString<'_> {
    fn default() -> Self {
        StoredString::Small(b"")
    }
}

impl<'k> StoredString<'k> {
    /// The string that a value is.
    ///
    /// # Errors
    /// The value has another type.
    #[inline]
    pub fn of(value: Value<'k>) -> Result<StoredString<'k>, Stop> {
        match value.kind {
            Type::String => Ok(StoredString::Small(value.bytes)),
            Type::LargeString => {
                LargeString::decode(value.bytes).map(StoredString::Large).ok_or(super::UNKNOWN_FORM.into())
            }
            _ => Err(WRONG_TYPE.into()),
        }
    }

    /// Its length in bytes.
    #[inline]
    pub fn length(self) -> usize {
        match self {
            StoredString::Small(bytes) => bytes.len(),
            StoredString::Large(large) => large.length,
        }
    }

    /// The bytes to read as a number or a HyperLogLog. A large string is neither, and gives none.
    #[inline]
    pub(crate) fn for_parsing(self) -> &'k [u8] {
        if let StoredString::Small(bytes) = self { bytes } else { b"" }
    }

    /// Fills `buffer` from an offset on, and with zeros beyond the string's end.
    #[inline]
    pub fn read_at(self, parts: &(impl Parts + ?Sized), offset: usize, buffer: &mut [u8]) {
        match self {
            StoredString::Small(bytes) => copy_from(bytes, offset, buffer),
            StoredString::Large(large) => large.read_at(parts, offset, buffer),
        }
    }

    /// Hands a range to `take` in windows, each with its offset.
    pub(crate) fn each_window<E>(
        self,
        parts: &(impl Parts + ?Sized),
        range: Range<usize>,
        mut take: impl FnMut(usize, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut buffer = Vec::new();
        range.clone().step_by(WINDOW_BYTES).try_for_each(|start| {
            let len = WINDOW_BYTES.min(range.end - start);
            pulse::work(len as u64 / 64);
            if let StoredString::Small(bytes) = self {
                return take(start, &bytes[start..start + len]);
            }
            buffer.resize(len, 0);
            self.read_at(parts, start, &mut buffer);
            take(start, &buffer)
        })
    }

    /// Hands a range to `take` in windows.
    pub fn read(self, parts: &(impl Parts + ?Sized), range: Range<usize>, mut take: impl FnMut(&[u8])) {
        let Ok(()) = self.each_window::<Infallible>(parts, range, |_, window| {
            take(window);
            Ok(())
        });
    }

    /// Appends a range to `out`, straight from where it is stored.
    pub(crate) fn append_to(self, parts: &(impl Parts + ?Sized), range: Range<usize>, out: &mut Vec<u8>) {
        let first = out.len();
        for start in range.clone().step_by(WINDOW_BYTES) {
            let window = start..range.end.min(start + WINDOW_BYTES);
            pulse::work(window.len() as u64 / 64);
            match self {
                StoredString::Small(bytes) => out.extend_from_slice(&bytes[window]),
                StoredString::Large(large) => {
                    for (at, run) in large.runs(parts, window.clone()).chain([(window.end, &[][..])]) {
                        out.resize(first + at - range.start, 0);
                        out.extend_from_slice(run);
                    }
                }
            }
        }
    }

    /// All of its bytes. The caller has checked its length.
    pub fn bytes(self, parts: &(impl Parts + ?Sized)) -> Cow<'k, [u8]> {
        if let StoredString::Small(bytes) = self {
            return bytes.into();
        }
        let mut all = Vec::with_capacity(self.length());
        self.append_to(parts, 0..self.length(), &mut all);
        all.into()
    }

    pub(crate) fn equals(self, parts: &dyn Parts, other: &[u8]) -> bool {
        let compare = |at, window: &[u8]| other[at..].starts_with(window).then_some(()).ok_or(());
        self.length() == other.len() && self.each_window(parts, 0..other.len(), compare).is_ok()
    }

    /// How many bits are set in a range of its bytes.
    pub(crate) fn count_ones(self, parts: &dyn Parts, range: Range<usize>) -> usize {
        let ones = |bytes: &[u8]| {
            pulse::work(1 + bytes.len() as u64 / 64);
            count_ones(bytes)
        };
        match self {
            StoredString::Small(bytes) => ones(&bytes[range]),
            StoredString::Large(large) => large.runs(parts, range).map(|(_, run)| ones(run)).sum(),
        }
    }
}

/// The number of set bits.
fn count_ones(bytes: &[u8]) -> usize {
    let (words, rest) = bytes.as_chunks::<8>();
    // A sum that checks for overflow is not vectorised.
    let in_words = with_wide_vectors(
        #[inline(always)]
        || {
            words
                .iter()
                .fold(0, |sum: usize, word| sum.wrapping_add(u64::from_le_bytes(*word).count_ones() as usize))
        },
    );
    in_words + rest.iter().map(|byte| byte.count_ones() as usize).sum::<usize>()
}

/// The head of a string in parts. Its methods change parts at once, so a changed one must be saved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LargeString {
    /// Its parts.
    pub extent: Extent,
    /// Its length in bytes.
    pub length: usize,
}

impl LargeString {
    /// Writes bytes into new parts.
    #[cold]
    pub(crate) fn new(keys: &mut (impl Keyspace + ?Sized), bytes: &[u8]) -> LargeString {
        let mut large = LargeString::default();
        large.write_at(keys, 0, bytes);
        large
    }

    /// Hands out those of a string's `parts` that [`new`](Self::new) does not make of `bytes`. An absent part is empty.
    pub(crate) fn parts_beyond<'p>(
        bytes: &[u8],
        parts: impl Iterator<Item = (u64, &'p [u8])>,
        mut take: impl FnMut((u64, &[u8])),
    ) {
        let (mut parts, mut encoded) = (parts.peekable(), Vec::new());
        for (index, window) in bytes.chunks(STRING_PART_BYTES).enumerate() {
            pulse::work(STRING_PART_BYTES as u64 / 256);
            let mut plain = [0; STRING_PART_BYTES];
            plain[..window.len()].copy_from_slice(window);
            encode_part(&plain, &mut encoded);
            let part =
                parts.next_if(|(number, _)| *number == number_of(index)).map_or(&[][..], |(_, part)| part);
            if part != encoded {
                take((number_of(index), part));
            }
        }
        parts.for_each(take);
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub fn decode(bytes: &[u8]) -> Option<LargeString> {
        let pack = &mut Pack(bytes);
        let (extent, length) = (Extent::decode(pack)?, pack.number()?);
        (length <= REQUEST_BYTES_MAX).then_some(LargeString { extent, length })
    }

    /// What stands under its key.
    pub fn encode(self) -> Vec<u8> {
        let mut out = self.extent.encode(8);
        put_number(&mut out, self.length as u64);
        out
    }

    /// Puts it under a key, without an event.
    pub(crate) fn put(self, keys: &mut (impl Keyspace + ?Sized), (db, key): KeyIn<'_>, expires: Expires) {
        keys.put_value(db, key, Type::LargeString, &self.encode(), expires);
    }

    /// Writes bytes from an offset on. The string grows with zeros as far as it must.
    pub fn write_at(&mut self, keys: &mut (impl Keyspace + ?Sized), offset: usize, bytes: &[u8]) {
        let (end, mut encoded) = (offset + bytes.len(), Vec::new());
        for index in indexes(&(offset..end)) {
            let (start, old) = (index * STRING_PART_BYTES, self.part(keys, index).unwrap_or_default());
            let (from, to) = (start.max(offset), end.min(start + STRING_PART_BYTES));
            let new = &bytes[from - offset..to - offset];
            if let Some(place) = place_in_run(old, from - start, new) {
                if old[place.clone()] != *new {
                    keys.splice_part(self.extent.id, number_of(index), place, new);
                }
                continue;
            }
            pulse::work(STRING_PART_BYTES as u64 / 256);
            if let Ok(whole) = new.try_into() {
                encode_part(whole, &mut encoded);
            } else {
                let mut plain = [0; STRING_PART_BYTES];
                decode_part(old).for_each(|(at, run)| plain[at..at + run.len()].copy_from_slice(run));
                plain[from - start..to - start].copy_from_slice(new);
                encode_part(&plain, &mut encoded);
            }
            if old != encoded {
                let old_len = old.len();
                self.extent.put_part(keys, number_of(index), old_len, &encoded);
            }
        }
        self.length = self.length.max(end);
    }

    fn read_at(self, parts: &(impl Parts + ?Sized), offset: usize, buffer: &mut [u8]) {
        let mut filled = 0;
        for (at, run) in self.runs(parts, offset..offset + buffer.len()) {
            buffer[filled.min(at - offset)..at - offset].fill(0);
            buffer[at - offset..][..run.len()].copy_from_slice(run);
            filled = at - offset + run.len();
        }
        buffer[filled..].fill(0);
    }

    fn may_have(self, index: usize) -> bool {
        self.extent.id != 0 && index * STRING_PART_BYTES < self.length
    }

    fn part(self, parts: &(impl Parts + ?Sized), index: usize) -> Option<&[u8]> {
        self.may_have(index).then(|| parts.part(self.extent.id, number_of(index)))?
    }

    /// The stored runs within a range, each with its offset. All other bytes are zeros.
    fn runs<P: Parts + ?Sized>(self, parts: &P, range: Range<usize>) -> impl Iterator<Item = (usize, &[u8])> {
        let Range { start, end } = indexes(&range);
        let is_long = end - start > 2;
        let looked_up = (start..if is_long { start } else { end })
            .filter_map(move |index| Some((index, self.part(parts, index)?)));
        let walk = (is_long && self.may_have(start)).then(|| parts.parts(self.extent.id, number_of(start)));
        let walked =
            walk.into_iter().flatten().map(|(number, part)| ((number >> INDEX_SHIFT) as usize, part));
        looked_up
            .chain(walked.take_while(move |(index, _)| *index < end))
            .flat_map(|(index, part)| {
                decode_part(part).map(move |(at, run)| (index * STRING_PART_BYTES + at, run))
            })
            .filter_map(move |(at, run)| {
                let (from, to) = (at.max(range.start), range.end.min(at + run.len()));
                (from < to).then(|| (from, &run[from - at..to - at]))
            })
    }
}

/// The indexes of the parts that hold a range of bytes.
fn indexes(range: &Range<usize>) -> Range<usize> {
    if range.is_empty() {
        0..0
    } else {
        range.start / STRING_PART_BYTES..range.end.div_ceil(STRING_PART_BYTES)
    }
}

fn number_of(index: usize) -> u64 {
    (index as u64) << INDEX_SHIFT
}

/// Writes the offset and the bytes of each run of words that are not zero.
fn encode_part(plain: &[u8; STRING_PART_BYTES], out: &mut Vec<u8>) {
    out.clear();
    let ((words, _), mut at) = (plain.as_chunks::<8>(), 0);
    // A search that cannot end early is vectorised, and most parts have no word of zeros.
    let has_zeros = with_wide_vectors(
        #[inline(always)]
        || words.iter().fold(false, |has, word| has | (u64::from_le_bytes(*word) == 0)),
    );
    while let Some(zeros) = words[at..].iter().position(|word| *word != [0; 8]) {
        let start = at + zeros;
        let len = has_zeros.then(|| words[start..].iter().position(|word| *word == [0; 8])).flatten();
        at = len.map_or(words.len(), |len| start + len);
        put_number(out, 8 * start as u64);
        pack::put(out, words[start..at].as_flattened());
    }
}

/// Where `new` bytes at an offset stand in an encoded part, if they leave its runs as they are: they lie in one, and none is zero.
fn place_in_run(part: &[u8], offset: usize, new: &[u8]) -> Option<Range<usize>> {
    let (at, run) = decode_part(part).find(|(at, run)| offset + new.len() <= at + run.len())?;
    let start = run.as_ptr().addr() - part.as_ptr().addr() + offset.checked_sub(at)?;
    (!new.contains(&0)).then_some(start..start + new.len())
}

fn decode_part(part: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut pack = Pack(part);
    std::iter::from_fn(move || Some((usize::from(pack.number::<u16>()?), pack.next()?)))
        .take_while(|(at, run)| at + run.len() <= STRING_PART_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_keys::TestKeys;

    #[test]
    fn a_large_string_reads_as_it_was_written_and_zeros_take_no_parts() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut keys, mut large, mut model) = (TestKeys::default(), LargeString::default(), Vec::new());
        for _ in 0..400 {
            let (offset, len) = (random.usize(..90_000), [1, 9, 4096, 13_000][random.usize(..4)]);
            let rarity = [1, 20, u32::MAX][random.usize(..3)];
            let bytes: Vec<u8> =
                (0..len).map(|_| if random.u32(..rarity) == 0 { random.u8(..) } else { 0 }).collect();
            large.write_at(&mut keys, offset, &bytes);
            model.resize(model.len().max(offset + len), 0);
            model[offset..offset + len].copy_from_slice(&bytes);
            let string = StoredString::Large(LargeString::decode(&large.encode()).unwrap());
            assert!(string.equals(&keys, &model) && string.bytes(&keys) == model);
            let start = random.usize(..model.len());
            let range = start..model.len().min(start + len);
            let ones: u32 = model[range.clone()].iter().map(|byte| byte.count_ones()).sum();
            assert_eq!(string.count_ones(&keys, range.clone()), ones as usize);
            let mut out = vec![1];
            string.append_to(&keys, range.clone(), &mut out);
            assert_eq!(out, [&[1], &model[range]].concat());
        }
        large.write_at(&mut keys, 0, &vec![0; model.len()]);
        assert_eq!((large.extent.bytes, keys.parts(large.extent.id, 0).count()), (0, 0));
    }

    #[test]
    fn the_form_of_a_large_string_is_pinned() {
        let (mut keys, mut large) = (TestKeys::default(), LargeString::default());
        large.write_at(&mut keys, 2 * 4096 + 9, b"ab");
        assert_eq!(large.encode(), b"\x01\x42\0\x8b\x40");
        assert_eq!(keys.parts(1, 0).collect::<Vec<_>>(), [(2 << 45, &b"\x08\x08\0ab\0\0\0\0\0"[..])]);
    }
}

//! Fields with values. A small dictionary is one pack, in the order of insertion. A large one has a part for each field,
//! numbered by the field's hash, so its size has no bearing on the cost of a change.

use std::ops::Range;

use super::extent::{FIRST_PAGE, Reader, Writer};
use crate::base::hash::sip13;
use crate::base::pack::{self, Pack, put_number};

/// The most fields of a small dictionary.
const SMALL_LEN_MAX: usize = 128;
/// Beyond this size it takes only short fields with short values, as Redis's compact form does.
const SMALL_BYTES_MAX: usize = 2048;
const SHORT_BYTES_MAX: usize = 128;
/// Redis scans a dictionary in steps once it has a longer field or value.
const COMPACT_BYTES_MAX: usize = 64;

/// Fields of one hash have consecutive numbers. The 53 bits above these are a cursor, which a double holds exactly.
const CHAIN_BITS: u32 = 10;
/// Tests have few bits, and so have chains.
const HASH_BITS: u32 = if cfg!(test) { 10 } else { 53 };

/// The number of fields behind a random hash from which a random field is drawn. The gaps between hashes differ widely.
const CANDIDATES: usize = 16;

/// Walking past this many fields costs about as much as looking one up.
const STEPS_PER_LOOKUP: usize = 3;

pub(super) type Pair<'a> = (&'a [u8], &'a [u8]);

#[derive(Clone, Debug, Default)]
pub(super) struct Dictionary {
    len: usize,
    /// Empty in a large one.
    pack: Vec<u8>,
}

/// In how many of some other collections a member must be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Within {
    All,
    None,
}

/// A part: whether another field of this hash follows, the field behind its length, the value.
struct Element<'p> {
    number: u64,
    part: &'p [u8],
    has_next: bool,
    pair: Pair<'p>,
}

impl<'p> Element<'p> {
    #[inline(always)] // its result would travel through memory
    fn decode(number: u64, part: &'p [u8]) -> Option<Element<'p>> {
        let mut pack = Pack(part);
        Some(Element { number, part, has_next: pack.number::<u8>()? == 1, pair: (pack.next()?, pack.0) })
    }

    fn encode(has_next: bool, (field, value): Pair<'_>) -> Vec<u8> {
        let mut part = Vec::with_capacity(6 + field.len() + value.len());
        part.push(has_next.into());
        pack::put(&mut part, field);
        part.extend_from_slice(value);
        part
    }
}

/// The number of the part where the search for a field begins.
pub fn first_number(field: &[u8]) -> u64 {
    sip13(field) >> (u64::BITS - HASH_BITS) << (63 - HASH_BITS)
}

/// The element of a number, and those of its hash behind it.
fn chain(parts: Reader<'_>, first: u64) -> impl Iterator<Item = Element<'_>> {
    let at = move |number| Element::decode(number, parts.get(number));
    std::iter::successors(at(first), move |last| last.has_next.then(|| at(last.number + 1))?)
}

/// The value of a field in the chain from a number on.
fn find<'p>(parts: Reader<'p>, mut number: u64, field: &[u8]) -> Option<&'p [u8]> {
    loop {
        let element = Element::decode(number, parts.get(number))?;
        if element.pair.0 == field {
            return Some(element.pair.1);
        }
        number = element.has_next.then_some(number + 1)?;
    }
}

fn set_has_next(parts: &mut Writer<'_>, number: u64, has_next: bool) {
    let Some(element) = Element::decode(number, parts.reader().get(number)) else { return };
    let part = Element::encode(has_next, element.pair);
    parts.put(number, part.len(), &part);
}

fn elements(parts: Reader<'_>, from: u64) -> impl Iterator<Item = Element<'_>> {
    let parts = parts.walk(from).take_while(|(number, _)| *number < FIRST_PAGE);
    parts.filter_map(|(number, part)| Element::decode(number, part))
}

/// Sets a field of a large dictionary. Answers whether it is new.
fn set_element(parts: &mut Writer<'_>, pair: Pair<'_>) -> bool {
    let first = first_number(pair.0);
    let mut end = first;
    let found = chain(parts.reader(), first).inspect(|_| end += 1).find(|element| element.pair.0 == pair.0);
    if let Some(Element { number, part, has_next, .. }) = found {
        parts.put(number, part.len(), &Element::encode(has_next, pair));
        return false;
    }
    if end > first {
        set_has_next(parts, end - 1, true);
    }
    parts.put(end, 0, &Element::encode(false, pair));
    true
}

/// Removes a field of a large dictionary. The last of its chain takes its number.
fn remove_element(parts: &mut Writer<'_>, field: &[u8]) -> bool {
    let first = first_number(field);
    let mut rest = chain(parts.reader(), first);
    let Some(found) = rest.find(|element| element.pair.0 == field) else { return false };
    let (mut number, mut len) = (found.number, found.part.len());
    if let Some(last) = rest.last() {
        let (last, moved) = (last.number, Element::encode(true, last.pair));
        parts.put(number, len, &moved);
        (number, len) = (last, moved.len());
    }
    parts.put(number, len, &[]);
    if number > first {
        set_has_next(parts, number - 1, false);
    }
    true
}

impl Dictionary {
    #[inline(always)] // a call costs as much as the work
    pub(super) fn decode(pack: &mut Pack<'_>) -> Option<Dictionary> {
        Some(Dictionary { len: pack.number::<isize>()?.unsigned_abs(), pack: pack::editable(pack.next()?) })
    }

    /// Passes over an encoded one.
    #[inline]
    pub(super) fn skip(pack: &mut Pack<'_>) -> Option<()> {
        pack.number::<u64>().and(pack.next()).map(drop)
    }

    #[inline(always)] // a call costs as much as the work
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_number(out, self.len as u64);
        pack::put(out, &self.pack);
    }

    pub(super) fn inline_bytes(&self) -> usize {
        self.pack.len()
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    fn is_large(&self) -> bool {
        self.len > 0 && self.pack.is_empty()
    }

    /// Where a field stands in the pack, with its value.
    fn locate(&self, field: &[u8]) -> Option<(Range<usize>, &[u8])> {
        let mut rest = Pack(&self.pack);
        loop {
            let start = self.pack.len() - rest.0.len();
            let (name, value) = (rest.next()?, rest.next()?);
            // The last byte tells most fields of one length apart, without a call.
            if name.len() == field.len() && name.last() == field.last() && name == field {
                return Some((start..self.pack.len() - rest.0.len(), value));
            }
        }
    }

    pub(super) fn get<'a>(&'a self, parts: Reader<'a>, field: &[u8]) -> Option<&'a [u8]> {
        if !self.is_large() {
            return Some(self.locate(field)?.1);
        }
        find(parts, first_number(field), field)
    }

    /// Its fields that are in all of `others`, or in none.
    pub(super) fn filter<'a>(
        &'a self,
        parts: Reader<'a>,
        within: Within,
        others: impl Iterator<Item = (&'a Dictionary, Reader<'a>)>,
    ) -> Box<dyn Iterator<Item = &'a [u8]> + 'a> {
        let is_wanted = move |is_there| is_there == (within == Within::All);
        if !self.is_large() {
            let others = Vec::from_iter(others);
            return Box::new(Pack(&self.pack).pairs().map(|(field, _)| field).filter(move |field| {
                others.iter().all(|(other, parts)| is_wanted(other.get(*parts, field).is_some()))
            }));
        }
        let mut cursors = Vec::from_iter(others.map(|(other, parts)| other.cursor(parts, self.len)));
        let found =
            elements(parts, 0).filter(move |element| cursors.iter_mut().all(|has| is_wanted(has(element))));
        Box::new(found.map(|element| element.pair.0))
    }

    /// Tells of up to `count` ascending elements of another dictionary whether this one has their fields. All large dictionaries have
    /// one order, so one of a like size is walked along.
    fn cursor<'a>(&'a self, parts: Reader<'a>, count: usize) -> impl FnMut(&Element<'_>) -> bool {
        let mut walk = (self.is_large() && self.len / STEPS_PER_LOOKUP <= count).then(|| parts.walk(0));
        let mut next = walk.as_mut().and_then(Iterator::next);
        move |&Element { number, pair: (field, _), .. }| {
            let first = number & u64::MAX << (63 - HASH_BITS);
            let Some(walk) = &mut walk else {
                return if self.is_large() {
                    find(parts, first, field).is_some()
                } else {
                    self.locate(field).is_some()
                };
            };
            while next.is_some_and(|(number, _)| number < first) {
                next = walk.next();
            }
            let own = next
                .filter(|(number, _)| *number == first)
                .and_then(|(_, part)| Element::decode(first, part));
            own.is_some_and(|own| {
                own.pair.0 == field || own.has_next && find(parts, first + 1, field).is_some()
            })
        }
    }

    /// Answers whether the field is new.
    pub(super) fn set(&mut self, parts: &mut Writer<'_>, field: &[u8], value: &[u8]) -> bool {
        if self.is_large() {
            let is_new = set_element(parts, (field, value));
            self.len += usize::from(is_new);
            return is_new;
        }
        let old = self.locate(field).map(|(range, old)| (range, old.len()));
        let is_new = old.is_none();
        match old {
            Some((old, len)) if len == value.len() => {
                self.pack[old.end - len..old.end].copy_from_slice(value)
            }
            Some((old, _)) => pack::replace(&mut self.pack, old, &pack::of([field, value])),
            None => [field, value].iter().for_each(|string| pack::put(&mut self.pack, string)),
        }
        self.len += usize::from(is_new);
        let is_long = field.len() + value.len() > SHORT_BYTES_MAX;
        if self.len > SMALL_LEN_MAX || is_long && self.pack.len() > SMALL_BYTES_MAX {
            for pair in Pack(&std::mem::take(&mut self.pack)).pairs() {
                set_element(parts, pair);
            }
        }
        is_new
    }

    /// Answers whether the field was there.
    pub(super) fn remove(&mut self, parts: &mut Writer<'_>, field: &[u8]) -> bool {
        let was_there = match self.locate(field) {
            Some((range, _)) => {
                self.pack.drain(range);
                true
            }
            None => self.is_large() && remove_element(parts, field),
        };
        self.len = self.len.saturating_sub(was_there.into());
        was_there
    }

    pub(super) fn iter<'a>(&'a self, parts: Reader<'a>) -> impl Iterator<Item = Pair<'a>> {
        let large = self.is_large().then(|| elements(parts, 0)).into_iter().flatten();
        Pack(&self.pack).pairs().chain(large.map(|element| element.pair))
    }

    /// About `count` fields from a cursor on, and the next cursor: 0 at the end. A small dictionary comes whole.
    pub(super) fn scan<'a>(&'a self, parts: Reader<'a>, cursor: u64, count: usize) -> (u64, Vec<Pair<'a>>) {
        if !self.is_large() {
            return (0, self.iter(parts).collect());
        }
        let (mut found, mut bytes) = (Vec::new(), 0);
        for Element { number, part, pair, .. } in elements(parts, cursor.saturating_mul(1 << CHAIN_BITS)) {
            let is_enough = found.len() >= count || bytes > crate::base::limits::VALUE_BYTES_MAX / 2;
            if is_enough && number.trailing_zeros() >= CHAIN_BITS {
                return (number >> CHAIN_BITS, found);
            }
            bytes += part.len();
            found.push(pair);
        }
        (0, found)
    }

    /// Scans a small dictionary in steps if it has a string that is too long for Redis's compact form. `None`: it has none.
    pub(super) fn scan_long(&self, cursor: u64, count: usize) -> Option<(u64, Vec<Pair<'_>>)> {
        Pack(&self.pack).find(|string| string.len() > COMPACT_BYTES_MAX)?;
        let cursor_of = |pair: &Pair<'_>| first_number(pair.0) >> CHAIN_BITS;
        let mut found: Vec<_> = Pack(&self.pack).pairs().filter(|pair| cursor_of(pair) >= cursor).collect();
        found.sort_by_cached_key(cursor_of);
        let end = (count.max(1)..found.len()).find(|at| cursor_of(&found[at - 1]) < cursor_of(&found[*at]));
        Some((end.map_or(0, |end| cursor_of(&found.split_off(end)[0])), found))
    }

    /// The field that a random number picks.
    pub(super) fn pick<'a>(&'a self, parts: Reader<'a>, random: u64) -> Option<Pair<'a>> {
        let nth = |len: usize| ((random & 0xffff_ffff) as usize).checked_rem(len);
        if !self.is_large() {
            return self.iter(parts).nth(nth(self.len)?);
        }
        let nth = nth(self.len.min(CANDIDATES))?;
        if let Some((number @ ..FIRST_PAGE, part)) = parts.nth(random >> 1, nth) {
            return Some(Element::decode(number, part)?.pair);
        }
        let around = [random >> 1, 0].into_iter().flat_map(|from| elements(parts, from));
        around.map(|element| element.pair).nth(nth)
    }
}

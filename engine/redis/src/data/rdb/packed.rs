//! Strings that pack several elements: listpacks, ziplists, zipmaps and intsets.

use std::borrow::Cow;

use net::resp::parse_integer;

use super::RdbError;

const END: u8 = 0xff;
const MALFORMED: RdbError = RdbError::Damaged("a packed string is malformed");

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Packing {
    Listpack,
    Ziplist,
    Zipmap,
    Intset,
}

enum Item<'a> {
    Text(&'a [u8]),
    Integer(i64),
}

/// Reads a packed string from its front.
pub(super) struct Packed<'a> {
    packing: Packing,
    /// The items that are left, without the end mark.
    rest: &'a [u8],
    /// The bytes of each integer of an intset.
    width: usize,
    taken: usize,
}

impl<'a> Packed<'a> {
    pub(super) fn open(packing: Packing, bytes: &'a [u8]) -> Result<Packed<'a>, RdbError> {
        let mut packed = Packed { packing, rest: bytes, width: 0, taken: 0 };
        packed.header().ok_or(MALFORMED)?;
        Ok(packed)
    }

    fn header(&mut self) -> Option<()> {
        let len = self.rest.len();
        let is_sound = match self.packing {
            Packing::Listpack => self.length()? == len && self.take(2).is_some(),
            Packing::Ziplist => self.length()? == len && self.take(6).is_some(),
            Packing::Zipmap => self.take(1).is_some(),
            Packing::Intset => {
                self.width = self.length().filter(|width| matches!(width, 2 | 4 | 8))?;
                return (self.length()?.checked_mul(self.width)? == self.rest.len()).then_some(());
            }
        };
        (is_sound && *self.rest.split_off_last()? == END).then_some(())
    }

    pub(super) fn has_more(&self) -> bool {
        !self.rest.is_empty()
    }

    pub(super) fn text(&mut self) -> Result<Cow<'a, [u8]>, RdbError> {
        Ok(match self.item().ok_or(MALFORMED)? {
            Item::Text(text) => text.into(),
            Item::Integer(integer) => integer.to_string().into_bytes().into(),
        })
    }

    pub(super) fn integer(&mut self) -> Result<i64, RdbError> {
        match self.item().ok_or(MALFORMED)? {
            Item::Text(text) => parse_integer(text).ok_or(MALFORMED),
            Item::Integer(integer) => Ok(integer),
        }
    }

    fn item(&mut self) -> Option<Item<'a>> {
        self.taken += 1;
        match self.packing {
            Packing::Listpack => self.listpack_item(),
            Packing::Ziplist => self.ziplist_item(),
            Packing::Intset => self.signed(self.width),
            Packing::Zipmap => {
                let len = self.short_length()?;
                let padding = if self.taken.is_multiple_of(2) { self.byte()? } else { 0 };
                let text = self.take(len)?;
                self.take(padding.into()).map(|_| Item::Text(text))
            }
        }
    }

    fn listpack_item(&mut self) -> Option<Item<'a>> {
        let before = self.rest.len();
        let item = match self.byte()? {
            head @ 0..0x80 => Item::Integer(head.into()),
            head @ 0x80..0xc0 => self.text_behind(head & 0x3f, 0)?,
            head @ 0xc0..0xe0 => Item::Integer((i16::from_le_bytes([self.byte()?, head]) << 3 >> 3).into()),
            head @ 0xe0..0xf0 => self.text_behind(head & 0x0f, 1)?,
            0xf0 => Item::Text(self.length().and_then(|len| self.take(len))?),
            head @ 0xf1..=0xf3 => self.signed(usize::from(head - 0xf0) + 1)?,
            0xf4 => self.signed(8)?,
            _ => return None,
        };
        // The item's length follows in digits of seven bits. Some writers put a zero in front.
        let (len, mut told) = (before - self.rest.len(), 0);
        while told < len {
            told = told << 7 | usize::from(self.byte()? & 0x7f);
        }
        (told == len).then_some(item)
    }

    fn ziplist_item(&mut self) -> Option<Item<'a>> {
        self.short_length()?; // of the previous item
        match self.byte()? {
            head @ 0..0x80 => self.text_behind(head & 0x3f, usize::from(head >> 6)),
            0x80 => self.text_behind(0, 4),
            0xc0 => self.signed(2),
            0xd0 => self.signed(4),
            0xe0 => self.signed(8),
            0xf0 => self.signed(3),
            0xfe => self.signed(1),
            head @ 0xf1..=0xfd => Some(Item::Integer((head - 0xf1).into())),
            _ => None,
        }
    }

    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..len)
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    /// A length of four bytes.
    fn length(&mut self) -> Option<usize> {
        usize::try_from(u32::from_le_bytes(self.take(4)?.try_into().ok()?)).ok()
    }

    /// A length of one byte, or a mark and four bytes.
    fn short_length(&mut self) -> Option<usize> {
        match self.byte()? {
            END => None,
            0xfe => self.length(),
            len => Some(len.into()),
        }
    }

    /// A text whose length is `high` and `more` bytes, the highest first.
    fn text_behind(&mut self, high: u8, more: usize) -> Option<Item<'a>> {
        let len = self.take(more)?.iter().fold(usize::from(high), |len, byte| len << 8 | usize::from(*byte));
        self.take(len).map(Item::Text)
    }

    fn signed(&mut self, width: usize) -> Option<Item<'a>> {
        let mut bytes = [0; 8];
        bytes[8 - width..].copy_from_slice(self.take(width)?);
        Some(Item::Integer(i64::from_le_bytes(bytes) >> (64 - 8 * width)))
    }
}

/// Writes a listpack.
#[derive(Default, Debug)]
pub(super) struct Listpack {
    items: Vec<u8>,
    count: usize,
    lengths: ItemLengths,
}

/// How a listpack writes the length behind an item. Servers differ for three lengths, and crash on the form of the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ItemLengths {
    /// With a zero in front at those lengths, as Redis 7.0.
    #[default]
    Padded,
    /// Without it, as Redis 8.8 and Valkey 9.1.
    Shortest,
}

impl ItemLengths {
    const DISPUTED: [usize; 3] = [16_383, 2_097_151, 268_435_455];

    /// The sizes of the strings whose items have those lengths.
    pub fn disputed_strings() -> [usize; 3] {
        ItemLengths::DISPUTED.map(|len| len - 5)
    }

    /// That of the server whose `INFO server` this is.
    pub fn of_server(info: &str) -> ItemLengths {
        let has = |name: &str, least: [u32; 2]| {
            let mut versions = info.lines().filter_map(|line| line.strip_prefix(name));
            versions.any(|version| version.split('.').map_while(|part| part.parse::<u32>().ok()).ge(least))
        };
        if has("valkey_version:", [9, 1]) || has("redis_version:", [8, 8]) {
            ItemLengths::Shortest
        } else {
            ItemLengths::Padded
        }
    }
}

impl Listpack {
    pub(super) fn new(lengths: ItemLengths) -> Listpack {
        Listpack { lengths, ..Listpack::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.items.len()
    }

    pub(super) fn integer(&mut self, integer: i64) {
        let bytes = integer.to_le_bytes();
        match integer {
            0..0x80 => self.item(&bytes[..1], &[]),
            -0x8000..0x8000 => self.item(&[0xf1], &bytes[..2]),
            _ => self.item(&[0xf4], &bytes),
        }
    }

    pub(super) fn text(&mut self, text: &[u8]) {
        let len = text.len().to_le_bytes();
        match text.len() {
            0..0x40 => self.item(&[0x80 | len[0]], text),
            0x40..0x1000 => self.item(&[0xe0 | len[1], len[0]], text),
            _ => self.item(&[0xf0, len[0], len[1], len[2], len[3]], text),
        }
    }

    fn item(&mut self, head: &[u8], body: &[u8]) {
        self.items.extend_from_slice(head);
        self.items.extend_from_slice(body);
        self.count += 1;
        let len = head.len() + body.len();
        let is_padded = self.lengths == ItemLengths::Padded && ItemLengths::DISPUTED.contains(&len);
        let highest = len.ilog2() / 7 + u32::from(is_padded);
        for place in (0..=highest).rev() {
            self.items.push((len >> (7 * place)).to_le_bytes()[0] & 0x7f | u8::from(place < highest) << 7);
        }
    }

    /// The listpack of these items, followed by those of `tail`.
    pub(super) fn finish(&self, tail: &Listpack) -> Vec<u8> {
        let len = (7 + self.items.len() + tail.items.len()).to_le_bytes();
        let count = u16::try_from(self.count + tail.count).unwrap_or(u16::MAX);
        [&len[..4], &count.to_le_bytes(), &self.items, &tail.items, &[END]].concat()
    }
}

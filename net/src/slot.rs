//! Hash slots: which of the 16384 a key belongs to, and which group owns it.

use raft::GroupId;
use std::ops::Range;

/// How many hash slots there are.
pub const SLOT_COUNT: u16 = 16_384;

/// CRC-16/XMODEM, the polynomial of the cluster protocol: what a byte adds with 0 to 7 bytes behind it.
static CRC16: [[u16; 256]; 8] = {
    let mut tables = [[0_u16; 256]; 8];
    let mut byte = 0_u16;
    while byte < 256 {
        let mut crc = byte << 8;
        let mut bit = 0;
        while bit < 64 {
            crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
            tables[bit / 8][byte as usize] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

/// The checksum, and whether the bytes have a `{`. It takes eight bytes at a time: their lookups do not wait for each other.
#[inline(always)] // a call costs as much as a word
fn crc16(bytes: &[u8]) -> (u16, bool) {
    const ONES: u64 = u64::MAX / 255;
    let (words, rest) = bytes.as_chunks::<8>();
    let (crc, braces) =
        words.iter().map(|word| u64::from_le_bytes(*word)).fold((0_u16, 0), |(crc, braces), word| {
            // A brace becomes a zero byte, which borrows in the subtraction.
            let (others, bytes) =
                (word ^ (ONES * u64::from(b'{')), (word ^ u64::from(crc.swap_bytes())).to_le_bytes());
            let crc = bytes
                .iter()
                .zip(CRC16.iter().rev())
                .fold(0, |crc, (byte, table)| crc ^ table[usize::from(*byte)]);
            (crc, braces | others.wrapping_sub(ONES) & !others)
        });
    rest.iter().fold((crc, braces & (ONES << 7) != 0), |(crc, has_brace), &byte| {
        ((crc << 8) ^ CRC16[0][usize::from((crc >> 8) as u8 ^ byte)], has_brace | (byte == b'{'))
    })
}

/// The slot of a key. Of a key with a `{tag}` only the tag counts: what stands between the first `{` and the
/// next `}`, unless that is nothing.
pub fn key_slot(key: &[u8]) -> u16 {
    let (crc, has_brace) = crc16(key);
    (if has_brace { crc_of_tag(key).unwrap_or(crc) } else { crc }) % SLOT_COUNT
}

#[inline(never)] // keys without a tag then save no registers
fn crc_of_tag(key: &[u8]) -> Option<u16> {
    let rest = &key[key.iter().position(|&byte| byte == b'{')? + 1..];
    let close = rest.iter().position(|&byte| byte == b'}').filter(|close| *close > 0)?;
    Some(crc16(&rest[..close]).0)
}

/// How the slots are dealt to groups: `groups` even ranges, in order. Group 0 owns none (it keeps the cluster's
/// own records); group g owns `[(g-1) * 16384 / groups, g * 16384 / groups)`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotMap {
    groups: u16,
}

impl SlotMap {
    /// Deals the slots to groups 1 to `groups`.
    ///
    /// # Panics
    /// If `groups` is not in 1..=16384: the caller has checked its settings.
    pub fn new(groups: u16) -> Self {
        assert!((1..=SLOT_COUNT).contains(&groups), "{groups} groups cannot share {SLOT_COUNT} slots");
        Self { groups }
    }

    /// How many groups hold keys.
    pub fn groups(&self) -> u16 {
        self.groups
    }

    /// The groups that hold keys, in slot order.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = GroupId> + use<> {
        (1..=u32::from(self.groups)).map(GroupId)
    }

    /// The group that owns a slot.
    ///
    /// # Panics
    /// If `slot` is not below 16384.
    pub fn group(&self, slot: u16) -> GroupId {
        assert!(slot < SLOT_COUNT, "slot {slot} does not exist");
        // The largest g with (g-1) * 16384 / groups <= slot.
        GroupId((u32::from(slot + 1) * u32::from(self.groups) - 1) / u32::from(SLOT_COUNT) + 1)
    }

    /// The slots of a group; none for group 0 and for groups that do not exist.
    pub fn slots(&self, group: GroupId) -> Range<u16> {
        if group.0 == 0 || group.0 > u32::from(self.groups) {
            return 0..0;
        }
        let bound = |g: u32| {
            u16::try_from(g * u32::from(SLOT_COUNT) / u32::from(self.groups)).expect("at most 16384")
        };
        bound(group.0 - 1)..bound(group.0)
    }
}

/// How clients reach keys that another shard leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Redirect {
    /// The whole cluster looks like one standalone Redis: any port serves any key.
    #[default]
    Proxy,
    /// Every port is a node of a Redis Cluster and answers `-MOVED` for keys led elsewhere.
    Moved,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_found_at_any_place() {
        for (before, byte) in (0..20).flat_map(|before| [0, b'z', b'|', 0xfb].map(|byte| (before, byte))) {
            assert_eq!(key_slot(&[&vec![byte; before][..], b"{a}"].concat()), key_slot(b"a"));
        }
    }

    #[test]
    fn the_checksum_is_that_of_one_bit_after_the_other() {
        let bytes: Vec<u8> = (0..=255_u8).map(|byte| byte.wrapping_mul(167)).collect();
        let mut expected = 0_u16;
        for (len, byte) in bytes.iter().enumerate() {
            assert_eq!(crc16(&bytes[..len]).0, expected, "{len} bytes");
            expected =
                (0..8).fold(expected ^ (u16::from(*byte) << 8), |crc, _| (crc << 1) ^ ((crc >> 15) * 0x1021));
        }
    }

    #[test]
    fn slots_are_those_of_the_cluster_protocol() {
        // CRC-16/XMODEM's check value, and slots that Redis documents.
        assert_eq!(crc16(b"123456789").0, 0x31c3);
        assert_eq!(key_slot(b""), 0);
        assert_eq!(key_slot(b"foo"), 12182);
        assert_eq!(key_slot(b"somekey"), 11058);
        assert_eq!(key_slot(b"foo{hash_tag}"), 2515);
        assert_eq!(key_slot(b"foo{hash_tag}"), key_slot(b"bar{hash_tag}"));
    }

    #[test]
    fn only_the_first_nonempty_tag_counts() {
        assert_eq!(key_slot(b"{user1000}.following"), key_slot(b"user1000"));
        assert_eq!(key_slot(b"foo{}{bar}"), crc16(b"foo{}{bar}").0 % SLOT_COUNT);
        assert_eq!(key_slot(b"foo{{bar}}zap"), key_slot(b"{bar"));
        assert_eq!(key_slot(b"foo{bar}{zap}"), key_slot(b"bar"));
        assert_eq!(key_slot(b"foo{bar"), crc16(b"foo{bar").0 % SLOT_COUNT);
    }

    #[test]
    fn every_slot_has_the_group_whose_range_holds_it() {
        for groups in [1, 2, 3, 5, 7, 16, 100, 1000, 4097, 16_383, 16_384] {
            let map = SlotMap::new(groups);
            let mut next = 0;
            for group in map.all() {
                let slots = map.slots(group);
                assert_eq!(slots.start, next);
                assert!(!slots.is_empty());
                for slot in slots.clone() {
                    assert_eq!(map.group(slot), group, "{groups} groups, slot {slot}");
                }
                next = slots.end;
            }
            assert_eq!(next, SLOT_COUNT);
            assert!(map.slots(GroupId(0)).is_empty() && map.slots(GroupId(u32::from(groups) + 1)).is_empty());
        }
    }
}

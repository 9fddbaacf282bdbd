//! A *bundle* is one request with the commands of many connections, sorted by partition. From feature level 4 on it can be an entry.
//!
//! | bytes | field |
//! |---|---|
//! | 1 | 20 if it is logged, and 81 if it only reads |
//! | 8 | the time, which the leader stamps |
//! | 4 | the number of commands |
//! | 8 | a bit for each partition that has a section |
//! | 4 for each section | its end, counted from the start of the first |
//! | the rest | the sections, which only the application reads |
//!
//! Numbers are little-endian. A bundle takes effect as if its sections ran one after the other.
//!
//! A bundle with scripts has the form of a logged one, but is sent to be decided. The log gets another bundle with its writes.

use std::ops::Range;

use snapshot::PARTITIONS;

use crate::base::serial::Serial;

const LOGGED: u8 = 20;
const READING: u8 = 81;
const TIME: Range<usize> = 1..9;

/// A script counts as this many commands, where that says whether bundles and workers pay off.
pub const SCRIPT_WEIGHT: usize = 4;

/// The longest answer to a decided bundle that outlasts its leader.
pub const DECIDED_ANSWER_BYTES_MAX: usize = 63 << 10;

/// An encoded bundle.
#[derive(Clone, Copy, Debug)]
pub struct Bundle<'b> {
    /// It is a write.
    pub is_logged: bool,
    /// Its time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The number of its commands. No effect depends on it.
    pub commands: usize,
    /// A bit for each partition that has commands.
    pub partitions: u64,
    ends: &'b [[u8; 4]],
    sections: &'b [u8],
}

/// A bit for each partition of a range that is not empty.
pub(crate) fn bits_of(partitions: &Range<usize>) -> u64 {
    u64::MAX >> (PARTITIONS - partitions.len()) << partitions.start
}

impl<'b> Bundle<'b> {
    /// Reads the head of a request. `None`: it is no bundle.
    #[inline]
    pub fn decode(request: &'b [u8]) -> Option<Bundle<'b>> {
        let [first @ (LOGGED | READING), rest @ ..] = request else { return None };
        let (time, rest) = rest.split_first_chunk()?;
        let (commands, rest) = rest.split_first_chunk()?;
        let (partitions, rest) = rest.split_first_chunk()?;
        let partitions = u64::from_le_bytes(*partitions);
        let (ends, sections) = rest.split_at_checked(4 * partitions.count_ones() as usize)?;
        let (time_ms, commands) =
            (u64::from_le_bytes(*time), sections.len().min(u32::from_le_bytes(*commands) as usize));
        Some(Bundle {
            is_logged: *first == LOGGED,
            time_ms,
            commands,
            partitions,
            ends: ends.as_chunks().0,
            sections,
        })
    }

    /// The same for a write.
    #[inline]
    pub fn logged(request: &'b [u8]) -> Option<Bundle<'b>> {
        Bundle::decode(request).filter(|bundle| bundle.is_logged)
    }

    /// The same for a read.
    #[inline]
    pub fn reading(request: &'b [u8]) -> Option<Bundle<'b>> {
        Bundle::decode(request).filter(|bundle| !bundle.is_logged)
    }

    /// Encodes a read from the sections of the first partitions.
    pub fn encode(commands: usize, sections: &[Vec<u8>]) -> Vec<u8> {
        let short = |number: usize| u32::try_from(number).unwrap_or(u32::MAX).to_le_bytes();
        let filled = || sections.iter().filter(|section| !section.is_empty());
        let partitions =
            sections.iter().rev().fold(0, |bits, section| bits << 1 | u64::from(!section.is_empty()));
        let (mut out, mut end) =
            ([&[READING][..], &[0; 8], &short(commands), &partitions.to_le_bytes()].concat(), 0);
        out.reserve(filled().map(|section| 4 + section.len()).sum());
        for section in filled() {
            end += section.len();
            out.extend_from_slice(&short(end));
        }
        filled().for_each(|section| out.extend_from_slice(section));
        out
    }

    /// Makes a write of an encoded bundle.
    pub fn into_logged(mut bundle: Vec<u8>) -> Vec<u8> {
        bundle[0] = LOGGED;
        bundle
    }

    /// Writes the time into a request, and returns whether that is a bundle. The result of a decision keeps its time.
    pub fn stamp(request: &mut [u8], unix_ms: u64) -> bool {
        let Some(bundle) = Bundle::decode(request) else { return false };
        if !bundle.is_logged || bundle.time_ms == 0 {
            request[TIME].copy_from_slice(&unix_ms.to_le_bytes());
        }
        true
    }

    /// The sections of some partitions. One with wrong bounds is empty.
    pub fn sections(self, partitions: &Range<usize>) -> impl Iterator<Item = (usize, &'b [u8])> + use<'b> {
        let mut left = self.partitions & bits_of(partitions);
        let first = (self.partitions & ((1 << partitions.start) - 1)).count_ones() as usize;
        let end_of = move |place: usize| u32::from_le_bytes(self.ends[place]) as usize;
        (first..first + left.count_ones() as usize).map(move |place| {
            let partition = left.trailing_zeros() as usize;
            left &= left - 1;
            (
                partition,
                self.sections.get(place.checked_sub(1).map_or(0, end_of)..end_of(place)).unwrap_or_default(),
            )
        })
    }
}

/// The answer to a bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BundleAnswer<'a> {
    /// The replies of its commands, in their order and in the application's encoding.
    Served(&'a [u8]),
    /// A read has met a key that has expired. Its origin sends it again as a write, which advances the group's time.
    NeedsEntry,
    /// It has taken no effect. Its origin sends the commands one by one.
    Returned(Serial),
    /// It is returned because some of its commands were killed. Their places in the bundle follow, as little-endian `u32`.
    Killed(&'a [[u8; 4]]),
}

impl<'a> BundleAnswer<'a> {
    /// Its bytes. Further replies may be appended to those of `Served`.
    pub fn to_vec(self) -> Vec<u8> {
        match self {
            BundleAnswer::Served(replies) => [&[0], replies].concat(),
            BundleAnswer::NeedsEntry => vec![1],
            BundleAnswer::Returned(reason) => vec![2, reason as u8],
            BundleAnswer::Killed(places) => [&[3], places.as_flattened()].concat(),
        }
    }

    /// `None`: the replies are lost.
    pub fn decode(answer: &'a [u8]) -> Option<BundleAnswer<'a>> {
        match answer {
            [0, replies @ ..] => Some(BundleAnswer::Served(replies)),
            [1] => Some(BundleAnswer::NeedsEntry),
            [3, places @ ..] => Some(BundleAnswer::Killed(places.as_chunks().0)),
            [2, code] => Some(BundleAnswer::Returned(
                *Serial::ALL.get(usize::from(*code)).unwrap_or(&Serial::Commands),
            )),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_bundle_stay_as_they_are_in_logs() {
        let mut bytes =
            Bundle::into_logged(Bundle::encode(2, &[vec![], b"ab".to_vec(), vec![], b"c".to_vec()]));
        assert!(Bundle::stamp(&mut bytes, 258));
        assert_eq!(bytes, b"\x14\x02\x01\0\0\0\0\0\0\x02\0\0\0\x0a\0\0\0\0\0\0\0\x02\0\0\0\x03\0\0\0abc");
        let sections = |range| Vec::from_iter(Bundle::logged(&bytes).unwrap().sections(&range));
        assert_eq!(sections(0..PARTITIONS), [(1, &b"ab"[..]), (3, b"c")]);
        assert_eq!((sections(2..4), sections(63..64)), (vec![(3, &b"c"[..])], vec![]));
    }
}

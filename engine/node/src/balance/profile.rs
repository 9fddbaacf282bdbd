//! How the bytes of a group are spread over its slots.

use std::ops::Range;

use net::slot::SLOT_COUNT;

use crate::members::encoding::{Fields, Malformed, put_u16, put_u64};

/// A profile is exact around each slot in which another of this many equal parts of the bytes is complete.
const PARTS: u64 = 16;
/// The share of all bytes.
const WHOLE: u16 = u16::MAX;

/// A boundary, and the share of the bytes that lie before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    at: u16,
    below: u16,
}

/// Where a group splits. A new group always takes the upper slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Boundary {
    /// Those go to other nodes.
    Spreads(u16),
    /// Those are too heavy for that. They stay on their nodes, so that the slots before them can leave next.
    Frees(u16),
}

impl Boundary {
    /// The first slot of the new group.
    pub(super) fn at(self) -> u16 {
        let (Boundary::Spreads(at) | Boundary::Frees(at)) = self;
        at
    }
}

/// The bytes of a group's slots, in short. They count as even between two marks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Profile {
    /// They rise from the group's first slot to the end of its slots.
    marks: Vec<Mark>,
    /// The size of the group when the profile was taken.
    pub(crate) bytes: u64,
}

impl Profile {
    /// The profile of some slots, which have the sizes `by_slot`.
    pub(crate) fn of(slots: Range<u16>, by_slot: &[u64]) -> Profile {
        let bytes = by_slot.iter().fold(0, |sum: u64, bytes| sum.saturating_add(*bytes));
        let share =
            |part: u64| u16::try_from(u128::from(part) * u128::from(WHOLE) / u128::from(bytes.max(1)));
        let (mut marks, part) = (vec![Mark { at: slots.start, below: 0 }], bytes.div_ceil(PARTS).max(1));
        let (mut below, mut next) = (0_u64, part);
        for (slot, own) in slots.clone().zip(by_slot) {
            let around = [(slot, below), (slot + 1, below.saturating_add(*own))];
            below = around[1].1;
            if below >= next || below == bytes && *own > 0 {
                next = (below / part).saturating_add(1).saturating_mul(part);
                marks.extend(around.map(|(at, part)| Mark { at, below: share(part).unwrap_or(WHOLE) }));
            }
        }
        marks.push(Mark { at: slots.end, below: WHOLE });
        marks.dedup_by_key(|mark| mark.at);
        Profile { marks, bytes }
    }

    /// The profile of slots that have equal sizes.
    pub(super) fn even(slots: Range<u16>, bytes: u64) -> Profile {
        Profile { bytes, ..Profile::of(slots, &[]) }
    }

    /// Whether it is that of these slots.
    pub(super) fn is_of(&self, slots: &Range<u16>) -> bool {
        let ends = [self.marks.first(), self.marks.last()].map(|mark| mark.map(|mark| mark.at));
        ends == [Some(slots.start), Some(slots.end)]
    }

    /// The boundary that gives a new group most nearly `wanted` bytes. Much more would make its nodes the heavy ones, and much less
    /// is not worth a group. `None`: no slots in a row have such a size.
    pub(super) fn boundary(&self, wanted: u64, least: u64) -> Option<Boundary> {
        let helps = least.min(wanted).max(wanted / 4)..=wanted + wanted / 4;
        let all = Vec::from_iter(self.boundaries());
        let helpful = all.iter().filter(|(_, bytes)| helps.contains(bytes));
        if let Some((at, _)) = helpful.min_by_key(|(_, bytes)| bytes.abs_diff(wanted)) {
            return Some(Boundary::Spreads(*at));
        }
        let mut heavy = None;
        for (at, bytes) in all.into_iter().rev().chain([(self.marks[0].at, self.bytes)]) {
            match bytes.saturating_sub(heavy.map_or(0, |(_, bytes)| bytes)) {
                between if between > *helps.end() => heavy = Some((at, bytes)),
                between if helps.contains(&between) => return heavy.map(|(at, _)| Boundary::Frees(at)),
                _ => {}
            }
        }
        None
    }

    /// Each boundary among the slots, with the bytes that lie behind it.
    fn boundaries(&self) -> impl Iterator<Item = (u16, u64)> {
        let all = self.marks.iter().zip(&self.marks[1..]).flat_map(move |(from, to)| {
            let (width, rise) = (u128::from(to.at - from.at), u128::from(to.below - from.below));
            (from.at..to.at).map(move |at| {
                let above = u128::from(WHOLE - from.below) * width - rise * u128::from(at - from.at);
                let bytes = u128::from(self.bytes) * above / (u128::from(WHOLE) * width);
                (at, u64::try_from(bytes).unwrap_or(self.bytes))
            })
        });
        all.skip(1)
    }

    /// Appends `[bytes 8][marks 2 ..]`. A mark is boundary 2, share 2.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.bytes);
        put_u16(out, u16::try_from(self.marks.len()).expect("a slot has one mark at most"));
        self.marks.iter().flat_map(|mark| [mark.at, mark.below]).for_each(|field| put_u16(out, field));
    }

    /// Reads what [`Profile::encode`] wrote.
    pub(super) fn decode(fields: &mut Fields<'_>) -> Result<Profile, Malformed> {
        let (bytes, count) = (fields.u64()?, fields.u16()?);
        let marks = (0..count).map(|_| Ok(Mark { at: fields.u16()?, below: fields.u16()? }));
        Ok(Profile { marks: marks.collect::<Result<_, Malformed>>()?, bytes })
    }

    /// Whether its marks rise, within the slots that exist.
    pub(super) fn is_sound(&self) -> bool {
        self.marks.last().is_some_and(|last| last.at <= SLOT_COUNT)
            && self.marks.is_sorted_by(|one, next| one.at < next.at && one.below <= next.below)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_right_within_a_part_and_exact_around_heavy_slots() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..200 {
            let slots = random.u16(..100)..random.u16(102..900);
            let mut by_slot = Vec::from_iter(slots.clone().map(|_| random.u64(..3) << random.u8(..20)));
            let heavy = random.usize(1..by_slot.len());
            by_slot[heavy] = 1 << 30;
            let profile = Profile::of(slots.clone(), &by_slot);
            assert!(profile.is_sound() && profile.is_of(&slots));
            assert!(profile.boundaries().map(|(at, _)| at).eq(slots.start + 1..slots.end));
            for (place, (_, bytes)) in (1..).zip(profile.boundaries()) {
                let is_exact = place == heavy || place == heavy + 1;
                let error_max = profile.bytes / if is_exact { 60_000 } else { PARTS - 1 };
                assert!(bytes.abs_diff(by_slot[place..].iter().sum()) <= error_max);
            }
        }
    }

    #[test]
    fn a_heavy_slot_at_the_end_is_split_off_if_slots_before_it_can_then_leave() {
        let boundary =
            |by_slot: [u64; 5]| Profile::of(0..5, &by_slot.map(|mib| mib << 20)).boundary(11 << 20, 1 << 20);
        assert_eq!(boundary([30, 4, 4, 4, 0]), Some(Boundary::Spreads(1)));
        assert_eq!(boundary([4, 4, 4, 30, 0]), Some(Boundary::Frees(3)));
        assert_eq!(boundary([12, 0, 30, 1, 30]), Some(Boundary::Frees(2)));
        assert_eq!([[1, 0, 30, 0, 1], [0, 30, 0, 30, 0]].map(boundary), [None; 2]);
    }

    #[test]
    fn even_slots_have_equal_shares() {
        assert!(Profile::even(4..8, 400).boundaries().eq([(5, 300), (6, 200), (7, 100)]));
    }
}

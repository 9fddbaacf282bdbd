//! Where a range of a growing map splits: by its work, of which it keeps samples, or by its size.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use machine::call::request::Request;
use machine::run::{Effect, Runner};
use machine::{Machine, Span};
use net::slot::SLOT_COUNT;

use super::Ordered;
use crate::app::traffic::{Sample, Traffic};
use crate::members::BOUNDARY_BYTES_MAX;
use crate::moves::steps::Measure;

/// One in this many used keys is a sample, and this many of the last samples are kept.
const SAMPLED_EACH: u64 = 16;
const SAMPLES_MAX: usize = 256;
/// The work is on one key or on rising keys if fewer than one in this many samples lie before the previous one.
const FALLING_ONE_IN: usize = 8;
/// The samples in a report. A prime number keeps them even when the report leaves some out.
const REPORTED: u16 = 17;

/// The size of a range is estimated anew at one in this many looks.
const SIZED_EACH: u8 = 10;

/// The size of a range, without its history.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    pub(super) bytes: u64,
    /// Some key divides it.
    pub(super) has_boundary: bool,
}

/// The use of a group's keys, and their size.
#[derive(Default)]
pub(super) struct Samples {
    /// The balancer has asked for them.
    is_wanted: Cell<bool>,
    /// The used keys, and their count at the last report.
    count: Cell<u64>,
    reported: Cell<u64>,
    /// The program's keys, the newest last.
    keys: RefCell<VecDeque<Vec<u8>>>,
    /// The last estimate of the size, and for how many further looks it stands.
    size: Cell<(Size, u8)>,
}

impl Samples {
    /// Counts the use of a key, which is looked up only if it is a sample.
    fn note(&self, key: impl FnOnce() -> Option<Vec<u8>>) {
        self.count.set(self.count.get() + 1);
        if let Some(mut key) = self.count.get().is_multiple_of(SAMPLED_EACH).then(key).flatten() {
            let mut keys = self.keys.borrow_mut();
            let surplus = keys.len().saturating_sub(SAMPLES_MAX - 1);
            keys.drain(..surplus);
            key.truncate(BOUNDARY_BYTES_MAX);
            keys.push_back(key);
        }
    }

    /// Drops the keys and the size, as the range has changed.
    pub(super) fn forget(&mut self) {
        self.keys.get_mut().clear();
        self.size.take();
    }

    /// The work since the last call, as if the group had all slots. Work that no boundary divides falls on the last one.
    pub(super) fn take_traffic(&self) -> Traffic {
        self.is_wanted.set(true);
        let (requests, keys) =
            (self.count.get() - self.reported.replace(self.count.get()), self.keys.borrow());
        let falling = keys.iter().zip(keys.iter().skip(1)).filter(|(key, next)| next < key).count();
        let sample = |place: u16| {
            let is_even = falling * FALLING_ONE_IN > keys.len();
            let slot = if is_even {
                SLOT_COUNT / REPORTED * place + SLOT_COUNT / REPORTED / 2
            } else {
                SLOT_COUNT - 1
            };
            let share = requests.div_ceil(REPORTED.into());
            Sample { first: slot, last: slot, requests: share.try_into().unwrap_or(u32::MAX) }
        };
        Traffic { requests, samples: (0..REPORTED).filter(|_| requests > 0).map(sample).collect() }
    }
}

/// Where the work on a program's key lies. That on a key which never leaves the first range lies before all others.
fn place_of<M: Machine>(key: &[u8]) -> Vec<u8> {
    if M::stored_spans(&Span::of_key(key)).is_empty() { Vec::new() } else { key.to_vec() }
}

/// The key before which a share of the weights lie, of keys that ascend. `None`: no key leaves some on both sides.
fn key_at(keys: &[(&[u8], u64)], share: u16) -> Option<Vec<u8>> {
    let sum: u128 = keys.iter().map(|(_, weight)| u128::from(*weight)).sum();
    let (wanted, mut before, mut found) = ((sum * u128::from(share)) >> u16::BITS, 0, None);
    let short = |key: &'_ [u8]| key[..key.len().min(BOUNDARY_BYTES_MAX)].to_vec();
    for (key, weight) in keys {
        if key[..key.len().min(BOUNDARY_BYTES_MAX)] > *keys[0].0 {
            found = Some(*key);
            if before >= wanted {
                break;
            }
        }
        before += u128::from(*weight);
    }
    found.map(short)
}

impl<M: Machine> Ordered<M> {
    #[inline]
    pub(super) fn sample_changes(&self, effect: &Effect<'_>) {
        if self.samples.is_wanted.get() {
            let own = |key: &[u8]| Some(place_of::<M>(key.strip_prefix(M::WATCHED?)?));
            effect.dated().for_each(|(key, _)| self.samples.note(|| own(key)));
        }
    }

    #[inline]
    pub(super) fn sample_query(&self, query: &[u8]) {
        if self.samples.is_wanted.get() {
            self.samples.note(|| match Request::<M>::decode(query) {
                Request::Query(query) => Some(
                    M::footprint_of_query(&query)
                        .spans
                        .pop()
                        .map(|span| place_of::<M>(&span.start))
                        .unwrap_or_default(),
                ),
                _ => None,
            });
        }
    }

    /// The keys of the program that it owns.
    fn own_keys(&self) -> Span {
        self.runner.growth().map_or(Span::ALL, |growth| growth.keys.clone())
    }

    /// Some of those, ascending, each with the bytes that it stands for.
    fn with_landmarks<R>(&self, look: impl FnOnce(&[(&[u8], u64)]) -> R) -> R {
        let spans = Runner::<M>::watched_spans(&self.own_keys());
        let all = spans.iter().flat_map(|span| self.store.0.landmarks((&span.start, span.end.as_deref())));
        look(&Vec::from_iter(all.filter_map(|(key, bytes)| Some((key.strip_prefix(M::WATCHED?)?, bytes)))))
    }

    /// Its size, as last estimated.
    pub(super) fn size(&self) -> Size {
        let estimate = |keys: &[(&[u8], u64)]| Size {
            bytes: keys.iter().map(|(_, bytes)| bytes).sum(),
            has_boundary: key_at(keys, 0).is_some(),
        };
        self.samples.size.update(|(size, left)| match left.checked_sub(1) {
            Some(left) => (size, left),
            None => (self.with_landmarks(estimate), SIZED_EACH - 1),
        });
        self.samples.size.get().0
    }

    /// The program's key before which a share of the range lies.
    pub(super) fn boundary(&self, measure: Measure, share: u16) -> Option<Vec<u8>> {
        if measure == Measure::Size {
            return self.with_landmarks(|keys| key_at(keys, share));
        }
        let (own, samples) = (self.own_keys(), self.samples.keys.borrow());
        let mut keys =
            Vec::from_iter(samples.iter().filter(|key| own.contains(key)).map(|key| (&key[..], 1)));
        keys.sort_unstable();
        key_at(&keys, share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boundary_leaves_keys_on_both_sides() {
        let at = |weights: &[u64], share| {
            let keys = Vec::from_iter(
                [b"a", b"b", b"c", b"d"].iter().zip(weights).map(|(key, own)| (&key[..], *own)),
            );
            key_at(&keys, share).map(|key| char::from(key[0]))
        };
        assert_eq!([0, 1 << 15, u16::MAX].map(|share| at(&[5; 4], share)), ['b', 'c', 'd'].map(Some));
        assert_eq!([at(&[90, 1, 1], 1 << 15), at(&[1, 1, 90], 1 << 15)], [Some('b'), Some('c')]);
        assert_eq!([at(&[9], 1 << 15), at(&[], 0)], [None; 2]);
    }

    #[test]
    fn rising_keys_and_a_hot_key_count_as_one_slot() {
        let slots = |key: &mut dyn FnMut(u32) -> u32| {
            let samples = Samples::default();
            (0..9000).for_each(|at| samples.note(|| Some(format!("{:010}", key(at)).into())));
            let traffic = samples.take_traffic();
            assert_eq!((traffic.requests, samples.take_traffic()), (9000, Traffic::default()));
            std::collections::BTreeSet::from_iter(traffic.samples.iter().map(|sample| sample.first)).len()
        };
        let mut random = fastrand::Rng::with_seed(1);
        assert_eq!([slots(&mut |at| at), slots(&mut |_| 7), slots(&mut |_| random.u32(..))], [1, 1, 17]);
    }
}

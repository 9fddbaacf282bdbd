//! The items of a checkpoint that belong to some keys of a map, and the head of a group to which they have come.

use std::marker::PhantomData;

use machine::{Machine, Span};
use raft::Index;
use snapshot::{Item, KeySpan, RangeTombstones, Sieve};

use super::decode_head;
use super::export::sent_spans;
use crate::app::HEAD_KEY;
use machine::call::reading::split;

/// The sieve for a range of a map. It keeps what an export would send, but for the history.
pub(super) struct RangeSieve<M> {
    /// The program's keys.
    keys: Span,
    /// The new group's.
    head: Vec<u8>,
    /// The giving group's. `None`: its head was of an unknown form.
    tombstones: Option<RangeTombstones>,
    machine: PhantomData<fn() -> M>,
}

impl<M> RangeSieve<M> {
    pub(super) fn new(keys: Span, head: Vec<u8>) -> RangeSieve<M> {
        RangeSieve { keys, head, tombstones: None, machine: PhantomData }
    }
}

impl<M: Machine> Sieve for RangeSieve<M> {
    fn spans(&self) -> Vec<KeySpan> {
        let companions = M::COMPANIONS.filter(|_| !runtime::mutant!("growing.extract_unties_leases"));
        let others = companions.map(|first| Span { start: vec![first], end: Some(vec![first + 1]) });
        let mut spans = sent_spans::<M>(&self.keys);
        spans.extend(others.into_iter().chain([Span::of_key(HEAD_KEY)]));
        spans.sort_unstable_by(|one, other| one.start.cmp(&other.start));
        spans.into_iter().map(|span| (span.start, span.end)).collect()
    }

    fn keeps(&mut self, item: Item<'_>, file: Index) -> bool {
        let Some(&first) = item.key.first() else {
            self.tombstones = decode_head(item.value).ok().map(|(.., tombstones)| tombstones);
            return false;
        };
        let is_hidden = self.tombstones.as_ref().is_none_or(|all| all.hide(item.key, file));
        let moves = |key| self.keys.contains(key) && !M::stored_spans(&Span::of_key(key)).is_empty();
        !is_hidden && (Some(first) != M::COMPANIONS || moves(split(item.value).1))
    }

    fn head(&self) -> Option<Vec<u8>> {
        self.tombstones.as_ref().map(|_| self.head.clone())
    }
}

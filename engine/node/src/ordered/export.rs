//! What the source group of a move sends: first its keys, then their history, and all that changes meanwhile.
//!
//! A record is a [change](Written) of the store, with the bytes in front of its value. Only the leader's export advances.

use std::collections::{BTreeSet, VecDeque};

use machine::call::changes::Written;
use machine::call::token_floor;
use machine::run::Effect;
use machine::run::departure::{Departure, Item, SLICE_BYTES};
use machine::run::growing::reply_keys;
use machine::{Machine, NotYet, Span, Writes};
use net::steps::TransactionId;
use net::steps::answers::{NEVER, YES};

use super::{Ordered, VALUE};
use crate::moves::steps::Left;

/// With more changed keys than this, those go before the unsent ones, and the move no longer keeps its pace.
const CHANGED_MAX: usize = 65_536;
/// An export ends if the notes beside an extract need more memory than this. The keys then move without files.
const SURVEYED_BYTES_MAX: usize = 64 << 20;
/// The memory of a note, without its key.
const NOTE_BYTES: usize = 48;
/// A round looks at this many times its bytes in the history, of which only a part may be of its keys.
const HISTORY_TIMES: usize = 4;

/// One attempt.
#[derive(Default)]
pub(super) struct Export {
    id: TransactionId,
    /// The machine's keys that it sends, and those of them that have a history.
    spans: Vec<Span>,
    watched: Vec<Span>,
    /// The parts of `spans` that the walk has still to pass, the next one last.
    unsent: Vec<Span>,
    /// What has changed outside of those since it was sent.
    cleared: Vec<Span>,
    changed: BTreeSet<Vec<u8>>,
    /// The memory of those notes, while the keys travel in an extract.
    surveyed_bytes: Option<usize>,
    /// The notes, and the revisions and items of the history, that were unsent when a round last ended in them.
    unsent_notes: Backlog,
    unsent_history: Backlog,
    /// How far the history is read, and its unsent items.
    pub(super) history: Departure,
    items: VecDeque<Item>,
    /// The last round, with its answer. A read can be repeated.
    round: u64,
    answer: Vec<u8>,
}

/// What a full round has left, to be compared with the next one.
#[derive(Default)]
struct Backlog(Option<u64>);

impl Backlog {
    /// One on which the next round gains, whatever it leaves.
    const ENDLESS: Backlog = Backlog(Some(u64::MAX));

    /// Notes what is left now, and says whether the rounds gain on the writers.
    fn leave(&mut self, count: u64) -> Left {
        if Some(count) < self.0.replace(count) { Left::Unsent } else { Left::Changed }
    }
}

/// The machine's keys that travel with some keys of the program.
pub(super) fn sent_spans<M: Machine>(keys: &Span) -> Vec<Span> {
    // Each range has the floor of the tokens, and all ids that its keys may have used.
    [M::stored_spans(keys), vec![Span::of_key(token_floor::STORED_KEY), reply_keys()]].concat()
}

impl Export {
    pub(super) fn new<M: Machine>(id: TransactionId, keys: &Span) -> Export {
        let spans = sent_spans::<M>(keys);
        let watched = machine::run::Runner::<M>::watched_spans(keys);
        Export { id, unsent: spans.iter().rev().cloned().collect(), spans, watched, ..Export::default() }
    }

    /// Notes the changes of an entry.
    pub(super) fn note(&mut self, effect: &Effect<'_>) {
        if self.round == 0 || runtime::mutant!("growing.change_not_sent_again") {
            return;
        }
        self.note_writes(&effect.writes, effect.dated().map(|(key, _)| key));
    }

    fn note_writes<'k>(&mut self, writes: &'k Writes, dated: impl Iterator<Item = &'k [u8]>) {
        let (replies, mut noted_bytes) = (reply_keys(), 0);
        for (start, end) in &writes.cleared {
            let cleared = Span { start: start.clone(), end: end.clone() };
            let own = self.spans.iter().filter(|span| **span != replies).map(|span| span.and(&cleared));
            for span in own.filter(|span| !span.is_empty()) {
                noted_bytes += NOTE_BYTES + span.start.len() + span.end.as_ref().map_or(0, Vec::len);
                self.cleared.push(span);
            }
        }
        for key in writes.keys.keys().map(Vec::as_slice).chain(dated) {
            let is_in = |spans: &[Span]| spans.iter().any(|span| span.contains(key));
            if is_in(&self.spans) && !is_in(&self.unsent) && self.changed.insert(key.to_vec()) {
                noted_bytes += NOTE_BYTES + key.len();
            }
        }
        self.surveyed_bytes = self.surveyed_bytes.map(|bytes| bytes + noted_bytes);
        if self.surveyed_bytes > Some(SURVEYED_BYTES_MAX) {
            *self = Export::default();
        }
    }

    /// Ends a round that has no room for all notes.
    fn leave_notes(&mut self) -> Left {
        self.unsent_notes.leave((self.cleared.len() + self.changed.len()) as u64)
    }

    /// Whether it is to answer a round of an attempt.
    fn is_due(&self, id: TransactionId, round: u64) -> bool {
        self.id == id && [self.round, self.round + 1].contains(&round)
    }
}

impl<M: Machine> Ordered<M> {
    /// Answers a round, unless blocks are missing. What it has read before a miss stays for the next try.
    pub(super) fn export_round(&self, id: TransactionId, round: u64, bytes: usize, out: &mut Vec<u8>) {
        let mut export = self.range.as_ref().map(|range| range.export.borrow_mut());
        let export = export.as_mut().and_then(|export| export.as_mut());
        let Some(export) = export.filter(|export| export.is_due(id, round)) else {
            return out.extend_from_slice(NEVER);
        };
        if export.round < round {
            if export.round == 0 && self.end_at_last_keys(&mut export.unsent).is_err() {
                return;
            }
            (export.round, export.answer) = (round, [YES, &[u8::MAX]].concat());
            export.surveyed_bytes = None;
        }
        if export.answer[YES.len()] == u8::MAX {
            let Ok(left) = self.add_records(export, bytes) else { return };
            export.answer[YES.len()] = left as u8;
        }
        out.extend_from_slice(&export.answer);
    }

    /// Answers a [survey](crate::moves::Move::Survey). An extract has all keys, so the walk has none to send.
    pub(super) fn survey_round(&self, id: TransactionId, round: u64, out: &mut Vec<u8>) {
        let mut export = self.range.as_ref().map(|range| range.export.borrow_mut());
        let export = export.as_mut().and_then(|export| export.as_mut());
        let Some(export) = export.filter(|export| export.is_due(id, round)) else {
            return out.extend_from_slice(NEVER);
        };
        export.unsent.clear();
        export.surveyed_bytes.get_or_insert(0);
        (export.unsent_notes, export.unsent_history) = (Backlog::ENDLESS, Backlog::ENDLESS);
        (export.round, export.answer) = (round, [YES, &[Left::Changed as u8]].concat());
        out.extend_from_slice(&export.answer);
    }

    /// Has the walk end at the keys that there are now. It would never catch up with rising keys otherwise.
    fn end_at_last_keys(&self, spans: &mut [Span]) -> Result<(), NotYet> {
        let lasts = spans.iter().map(|span| self.store.0.range(span.ends(), true).next().transpose());
        for (last, span) in Result::<Vec<_>, NotYet>::from_iter(lasts)?.into_iter().zip(spans) {
            span.end = Some(last.map_or_else(|| span.start.clone(), |(key, _)| [key, &[0]].concat()));
        }
        Ok(())
    }

    fn add_records(&self, export: &mut Export, bytes: usize) -> Result<Left, NotYet> {
        let is_behind = export.changed.len() > CHANGED_MAX;
        // A deleted range goes before all keys that were put after it.
        while let Some(span) = export.cleared.last() {
            if export.answer.len() >= bytes {
                return Ok(export.leave_notes());
            }
            Written::Cleared(&span.start, span.end.as_deref()).encode(&mut export.answer);
            export.cleared.pop();
        }
        if !is_behind && !self.add_unsent(export, bytes)? {
            // Notes gather beside the walk at any rate of writes, so only rounds of notes in a row are compared.
            if export.unsent_notes.0.is_some() {
                export.unsent_notes = Backlog::ENDLESS;
            }
            return Ok(Left::Unsent);
        }
        while let Some(key) = export.changed.first() {
            if export.answer.len() >= bytes {
                return Ok(export.leave_notes());
            }
            Written::Key(key, self.store.0.get(key)?).encode(&mut export.answer);
            export.changed.pop_first();
            machine::Keys::count_step(&self.store);
        }
        if !export.unsent.is_empty() {
            return Ok(export.leave_notes());
        }
        if self.add_history(export, bytes)? {
            return Ok(Left::Nothing);
        }
        let revisions = self.runner.revisions().end().saturating_sub(export.history.reaches);
        Ok(export.unsent_history.leave(revisions + export.items.len() as u64))
    }

    /// Walks on. True: it has passed all keys.
    fn add_unsent(&self, Export { unsent, answer, .. }: &mut Export, bytes: usize) -> Result<bool, NotYet> {
        while let Some(span) = unsent.last_mut() {
            let rest = span.clone();
            for item in
                (!rest.is_empty()).then(|| self.store.0.range(rest.ends(), false)).into_iter().flatten()
            {
                if answer.len() >= bytes {
                    return Ok(false);
                }
                let (key, stored) = item?;
                Written::Key(key, Some(stored)).encode(answer);
                span.start.clear();
                span.start.extend(key.iter().chain(&[0]));
                machine::Keys::count_step(&self.store);
            }
            unsent.pop();
        }
        Ok(true)
    }

    /// Sends the next items of the history. True: it has sent all.
    fn add_history(&self, export: &mut Export, bytes: usize) -> Result<bool, NotYet> {
        let mut slices = 0..(HISTORY_TIMES * bytes).div_ceil(SLICE_BYTES);
        loop {
            while export.answer.len() < bytes
                && let Some((key, value)) = export.items.pop_front()
            {
                Written::Key(&key, Some(&[&[VALUE], &value[..]].concat())).encode(&mut export.answer);
            }
            let is_read = export.history.reaches >= *self.runner.revisions().end();
            if is_read || !export.items.is_empty() || slices.next().is_none() {
                return Ok(is_read && export.items.is_empty());
            }
            let items =
                self.runner.depart(&self.store, (export.id.nonce, &export.watched), &mut export.history)?;
            export.items.extend(items.into_iter().filter(|_| !runtime::mutant!("growing.history_stays")));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ordered::tests::{Change, Plain, World};

    const ROUND_BYTES: usize = 1000;

    /// An export that has sent all keys.
    fn walked() -> Export {
        Export { spans: vec![Span::ALL], round: 1, ..Export::default() }
    }

    fn round_of(export: &mut Export) -> (Left, Vec<u8>) {
        let left = Ordered::from(Plain).add_records(export, ROUND_BYTES).unwrap();
        (left, std::mem::take(&mut export.answer))
    }

    #[test]
    fn deleted_ranges_fill_no_more_than_a_round_and_go_before_the_keys() {
        let (mut export, mut writes, mut are_ranges) = (walked(), Writes::default(), Vec::new());
        (0..200).for_each(|first| writes.clear(vec![first; 40], Some(vec![first; 41])));
        export.note_writes(&writes, [&b"key"[..]].into_iter());
        let mut left = Left::Changed;
        while left != Left::Nothing {
            let records;
            (left, records) = round_of(&mut export);
            assert!(records.len() < ROUND_BYTES + 100, "{}", records.len());
            are_ranges.extend(Written::decode_all(&records).map(|own| matches!(own, Written::Cleared(..))));
        }
        assert_eq!(are_ranges, [&[true; 200][..], &[false]].concat());
    }

    #[test]
    fn a_round_says_whether_it_has_gained_on_the_writers() {
        let (mut export, mut numbers) = (walked(), 0..u32::MAX);
        let lefts = [100, 0, 5, 50, 0].map(|count| {
            let keys = Vec::from_iter(numbers.by_ref().take(count).map(|number| format!("{number:0100}")));
            export.note_writes(&Writes::default(), keys.iter().map(String::as_bytes));
            round_of(&mut export).0
        });
        assert_eq!(lefts, [Left::Changed, Left::Unsent, Left::Unsent, Left::Changed, Left::Unsent]);
    }

    #[test]
    #[expect(clippy::big_endian_bytes, reason = "keys sort as their numbers do")]
    fn notes_that_gather_beside_the_walk_are_no_loss_while_that_goes_on() {
        let (mut export, mut world) = (Export { unsent: vec![Span::ALL], ..walked() }, World::new());
        world.apply(&[Change::Put(b"key".into(), Vec::new())]);
        let keys = Vec::from_iter((0..=CHANGED_MAX).map(usize::to_be_bytes));
        // A round without room ends in the walk, unless the notes go first.
        let mut round = |is_behind: bool| {
            export.changed.extend(keys.iter().filter(|_| is_behind).map(|key| key.to_vec()));
            export.answer.clear();
            world.machine.add_records(&mut export, if is_behind { ROUND_BYTES } else { 0 }).unwrap()
        };
        let lost = [true, false, true, false, true, true].map(|is_behind| round(is_behind) == Left::Changed);
        assert_eq!(lost, [true, false, false, false, false, true]);
    }

    /// Whether an export answers its second round after writes of some different keys, each of them twice.
    fn goes_on(is_surveyed: bool, count: usize) -> bool {
        let surveyed_bytes = is_surveyed.then_some(0);
        let mut export = Export { surveyed_bytes, ..walked() };
        for number in (0..count).chain(0..count) {
            let mut key = number.to_le_bytes().to_vec();
            key.resize(SURVEYED_BYTES_MAX / 1024 - NOTE_BYTES, 0);
            export.note_writes(&Writes::default(), [&key[..]].into_iter());
        }
        let is_due = export.is_due(export.id, 2);
        assert_eq!(export.changed.len(), if is_due { count } else { 0 });
        is_due
    }

    #[test]
    fn too_many_notes_end_an_export_only_beside_an_extract() {
        assert!(goes_on(true, 1024));
        assert!(!goes_on(true, 1025));
        assert!(goes_on(false, 1025));
    }
}

//! A received frame. It is checked as a whole, and then read where the socket has put it.

use std::ops::Range;

use raft::{Check, Config, ENTRY_ALIGN, EntryKind, Index, Message};

use crate::base::wire::{ArchivedBody, Beat, Body, Call, Note, Reply, entries_bytes, read};
use crate::request::Outcome;

/// Configurations with the indexes of their entries.
pub(crate) type Configs = Vec<(Index, Config)>;

/// A frame whose parts are all checked to lie inside its tail.
pub(crate) struct CheckedFrame<'f> {
    body: &'f ArchivedBody,
    /// The configurations among the entries, by the number of their message.
    configs: Vec<(usize, Configs)>,
    /// Where the requests begin in the tail, and where the answers do.
    calls_at: Offset,
    replies_at: Offset,
}

/// A place in a frame's tail.
#[derive(Clone, Copy)]
struct Offset(usize);

impl Offset {
    /// The range of the next part, which is padded to a multiple of `align`.
    fn take(&mut self, bytes: u32, align: usize) -> Range<usize> {
        let range = self.0..self.0.saturating_add(bytes as usize);
        self.0 = range.end.checked_next_multiple_of(align).unwrap_or(usize::MAX);
        range
    }

    fn take_entries(&mut self, message: &Message) -> Range<usize> {
        self.take(entries_bytes(message), 1)
    }
}

/// Checks a frame. `None`: it is malformed, and the link must be closed.
pub(crate) fn open_frame<'f>(body: &'f [u8], tail: &[u8]) -> Option<CheckedFrame<'f>> {
    let (body, mut at, mut configs) = (Body::access(body)?, Offset(0), Vec::new());
    for (number, message) in body.messages.iter().map(read).enumerate() {
        let found = check_entries(&message, tail.get(at.take_entries(&message))?)?;
        configs.extend((!found.is_empty()).then_some((number, found)));
    }
    let calls_at = at;
    for call in body.calls.iter() {
        tail.get(at.take(call.bytes.into(), ENTRY_ALIGN))?;
    }
    let frame = CheckedFrame { body, configs, calls_at, replies_at: at };
    let are_inside = frame.replies().all(|(_, _, range)| range.end <= tail.len());
    are_inside.then_some(frame)
}

impl CheckedFrame<'_> {
    pub(crate) fn beat(&self) -> Option<Beat> {
        read(&self.body.beat)
    }

    /// The wall time of its sender, if it tells that.
    pub(crate) fn unix_ms(&self) -> Option<u64> {
        read(&self.body.unix_ms)
    }

    pub(crate) fn notes(&self) -> impl Iterator<Item = Note> {
        self.body.notes.iter().map(read)
    }

    /// Each Raft message with the range of its entries, and the configurations among them.
    pub(crate) fn messages(&self) -> impl Iterator<Item = (Message, Range<usize>, Configs)> {
        let (mut at, mut configs) = (Offset(0), self.configs.iter().peekable());
        self.body.messages.iter().map(read).enumerate().map(move |(number, message)| {
            let (range, own) = (at.take_entries(&message), configs.next_if(|(of, _)| *of == number));
            (message, range, own.map(|(_, own)| own.clone()).unwrap_or_default())
        })
    }

    /// Each request with the range of its bytes.
    pub(crate) fn calls(&self) -> impl ExactSizeIterator<Item = (Call, Range<usize>)> {
        let mut at = self.calls_at;
        self.body.calls.iter().map(read).map(move |call: Call| (call, at.take(call.bytes, ENTRY_ALIGN)))
    }

    /// Each answer with the number of its request. One without an outcome is a piece of a long answer.
    pub(crate) fn replies(&self) -> impl Iterator<Item = (u64, Option<Outcome>, Range<usize>)> {
        let mut at = self.replies_at;
        self.body.replies.iter().map(read).map(move |Reply { sequence, outcome, bytes }| {
            (sequence, outcome.map(Outcome::from_wire), at.take(bytes, 1))
        })
    }
}

/// Checks that `bytes` are exactly the entries that an append announces: group, indexes and terms.
/// Returns the configurations among them. `None`: they differ, or a configuration is of a newer version.
fn check_entries(message: &Message, bytes: &[u8]) -> Option<Configs> {
    let mut configs = Vec::new(); // nearly always stays empty, and allocates nothing
    let raft::Body::Append { prev, last, runs, .. } = &message.body else {
        return bytes.is_empty().then_some(configs);
    };
    let mut next = prev.index.next();
    let mut run = 0;
    for entry in raft::entries(bytes, Check::Shape) {
        let entry = entry.ok()?;
        while runs.get(run + 1).is_some_and(|following| following.first <= next) {
            run += 1;
        }
        let term = runs.get(run).map(|run| run.term);
        if entry.group != message.group || entry.id.index != next || Some(entry.id.term) != term {
            return None;
        }
        if entry.kind == EntryKind::Membership {
            configs.push((entry.id.index, Config::decode(entry.command)?));
        }
        next = next.next();
    }
    (next == last.next()).then_some(configs)
}

//! The history that keys take along in a move. It merges the group's own with that of their arrivals, into the items of a new arrival.

use super::Runner;
use super::growing::{ARRIVED_TAIL, arrived_entries, arrived_key};
use super::history::History;
use super::stored_history::{Entries, add_to_tail};
use crate::call::changes::add_within;
use crate::definition::Machine;
use crate::state::{Arrival, Keys, NotYet, Span};

/// The bytes of the history that one slice looks at.
pub const SLICE_BYTES: usize = 256 << 10;
/// The size of a tail, and of a piece of a longer entry.
const ITEM_BYTES: usize = 32 << 10;

/// The key and the value of an item in the store.
pub type Item = (Vec<u8>, Vec<u8>);

/// How far the history of a move's keys is sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Departure {
    /// It is complete after this revision.
    pub forgotten: u64,
    /// It is sent up to this one.
    pub reaches: u64,
}

impl Departure {
    /// The same if the changes up to a revision can no longer be read.
    fn without(self, forgotten: u64) -> Departure {
        if self.reaches < forgotten { Departure { forgotten, reaches: forgotten } } else { self }
    }
}

/// The entries of one history, with its next one.
struct Stream<'k> {
    entries: std::iter::Peekable<Entries<'k>>,
    /// The moving keys for which it counts.
    spans: Vec<Span>,
}

/// The items of a new arrival.
struct Packer {
    number: u64,
    items: Vec<Item>,
    /// The open tail, and its last revision.
    tail: (Vec<u8>, u64),
}

impl Packer {
    fn add(&mut self, revision: u64, changes: &[u8]) {
        if self.tail.0.len() + changes.len() > ITEM_BYTES {
            self.end_tail();
        }
        if changes.len() > ITEM_BYTES {
            let piece =
                |(piece, bytes): (u64, &[u8])| (arrived_key(self.number, revision, piece), bytes.to_vec());
            self.items.extend((0..).zip(changes.chunks(ITEM_BYTES)).map(piece));
        } else if !changes.is_empty() {
            add_to_tail(&mut self.tail.0, revision, changes);
            self.tail.1 = revision;
        }
    }

    fn end_tail(&mut self) {
        if let (tail, last @ 1..) = std::mem::take(&mut self.tail) {
            self.items.push((arrived_key(self.number, last, ARRIVED_TAIL), tail));
        }
    }
}

#[doc(hidden)]
impl<M: Machine> Runner<M> {
    /// The next slice of the history of some spans of the machine's keys, as items of the arrival with a number.
    ///
    /// # Errors
    /// [`NotYet`]. The departure is as it was then.
    pub fn depart(
        &self,
        keys: &dyn Keys,
        (number, spans): (u64, &[Span]),
        departure: &mut Departure,
    ) -> Result<Vec<Item>, NotYet> {
        let share = |arrival: &Arrival| {
            Vec::from_iter(spans.iter().map(|span| span.and(&arrival.keys)).filter(|span| !span.is_empty()))
        };
        let all = self.growth().into_iter().flat_map(|growth| &growth.arrivals);
        let mut arrivals = Vec::from_iter(all.filter(|arrival| !share(arrival).is_empty()));
        let mut next = departure.without(arrivals.iter().map(|own| own.forgotten).max().unwrap_or(0));
        let after = next.reaches;
        arrivals.retain(|arrival| after < arrival.at);
        arrivals.sort_unstable_by_key(|arrival| &arrival.keys.start);

        // Up to an arrival, the group's own history has at most the same changes of its keys. So the slice ends there.
        let last = arrivals.iter().map(|arrival| arrival.at).fold(self.head.revision, u64::min);
        let holes = Vec::from_iter(arrivals.iter().map(|own| (&own.keys.start[..], own.keys.end.as_deref())));
        let own = Vec::from_iter(spans.iter().flat_map(|span| span.without(&holes)));
        if !own.is_empty() && after < self.head.history.forgotten() {
            *departure = next.without(self.head.history.forgotten());
            return Ok(Vec::new());
        }
        let own = (!own.is_empty()).then(|| (History::entries(keys, &self.tail, after), own));
        let streams = arrivals.iter().map(|arrival| (arrived_entries(keys, arrival, after), share(arrival)));
        let streams =
            streams.chain(own).map(|(entries, spans)| Stream { entries: entries.peekable(), spans });

        let mut packer = Packer { number, items: Vec::new(), tail: Default::default() };
        let reaches = merge(&mut Vec::from_iter(streams), last, keys, &mut packer)?;
        packer.end_tail();
        next.reaches = reaches.max(after);
        *departure = next;
        Ok(packer.items)
    }
}

/// Packs a slice of the entries up to the revision `last`, and returns the revision that it reaches.
fn merge(streams: &mut [Stream<'_>], last: u64, keys: &dyn Keys, packer: &mut Packer) -> Result<u64, NotYet> {
    let (mut bytes, mut kept) = (0, Vec::new());
    loop {
        let mut next = u64::MAX;
        for entry in streams.iter_mut().filter_map(|stream| stream.entries.peek()) {
            next = next.min(entry.as_ref().map_err(|missed| *missed)?.0);
        }
        if next > last || bytes >= SLICE_BYTES {
            return Ok(last.min(next - 1));
        }
        kept.clear();
        for Stream { entries, spans } in &mut *streams {
            if let Some(Ok((_, changes))) =
                entries.next_if(|entry| matches!(entry, Ok((own, _)) if *own == next))
            {
                spans.iter().for_each(|span| add_within(&changes, span, &mut kept));
                bytes += changes.len();
            }
        }
        packer.add(next, &kept);
        keys.count_step();
    }
}

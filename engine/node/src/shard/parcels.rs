//! The requests and the answers that one turn has for another shard. Each kind travels in one buffer.

use std::borrow::Cow;

use crate::request::{Encode, Offer, Outcome, RequestHead, Ticket};

/// A parcel takes nothing more from this size on, so that no long buffer is copied as it grows.
const BYTES_MAX: usize = 256 << 10;
/// A new parcel has room for this many small items.
const ITEMS_EXPECTED: usize = 16;

/// Items in their order, each with its bytes.
pub(crate) struct Parcel<T> {
    /// Each with the end of its bytes.
    items: Vec<(T, usize)>,
    bytes: Vec<u8>,
}

pub(crate) type RequestParcel = Parcel<(RequestHead, Traits)>;
pub(crate) type AnswerParcel = Parcel<(Ticket, Outcome)>;

/// What the sender knows of a request, so that the receiver need not decode it. See [`Encode`].
#[derive(Clone, Copy)]
pub(crate) struct Traits {
    may_need_time: bool,
    is_light: bool,
    is_foreign: bool,
}

/// The command or query of a request in a parcel.
pub(crate) struct Packed<'a>(Traits, &'a [u8]);

impl<T> Parcel<T> {
    pub(super) fn new() -> Parcel<T> {
        Parcel { items: Vec::with_capacity(ITEMS_EXPECTED), bytes: Vec::with_capacity(64 * ITEMS_EXPECTED) }
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.bytes.len() + bytes <= BYTES_MAX
    }

    fn iter(&self) -> impl Iterator<Item = (&T, &[u8])> {
        let mut start = 0;
        self.items
            .iter()
            .map(move |(item, end)| (item, &self.bytes[std::mem::replace(&mut start, *end)..*end]))
    }
}

impl RequestParcel {
    /// Adds a request whose encoding has `bytes`.
    pub(super) fn push(&mut self, (head, body): Offer<'_>, bytes: usize) {
        let traits = Traits {
            may_need_time: body.may_need_time(),
            is_light: head.kind.may_write() && body.is_light(),
            is_foreign: body.foreign().is_some(),
        };
        let start = self.bytes.len();
        self.bytes.resize(start + bytes, 0);
        body.encode(&mut self.bytes[start..]);
        self.items.push(((*head, traits), self.bytes.len()));
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = (&RequestHead, Packed<'_>)> {
        self.iter().map(|((head, traits), bytes)| (head, Packed(*traits, bytes)))
    }
}

impl AnswerParcel {
    /// Adds an answer. A long one has a parcel of its own, and keeps its buffer.
    pub(super) fn push(&mut self, ticket: Ticket, outcome: Outcome, bytes: Cow<'_, [u8]>) {
        match bytes {
            Cow::Owned(long) if self.items.is_empty() => self.bytes = long,
            bytes => self.bytes.extend_from_slice(&bytes),
        }
        self.items.push(((ticket, outcome), self.bytes.len()));
    }

    pub(super) fn unpack(self, mut take: impl FnMut(Ticket, Outcome, Cow<'_, [u8]>)) {
        match self.items[..] {
            [((ticket, outcome), _)] => take(ticket, outcome, self.bytes.into()),
            _ => self.iter().for_each(|(&(ticket, outcome), bytes)| take(ticket, outcome, bytes.into())),
        }
    }
}

impl Encode for Packed<'_> {
    fn encoded_bytes(&self) -> usize {
        self.1.len()
    }

    fn encode(&self, out: &mut [u8]) {
        out.copy_from_slice(self.1);
    }

    fn may_need_time(&self) -> bool {
        self.0.may_need_time
    }

    fn is_light(&self) -> bool {
        self.0.is_light
    }

    fn foreign(&self) -> Option<&[u8]> {
        self.0.is_foreign.then_some(self.1)
    }
}

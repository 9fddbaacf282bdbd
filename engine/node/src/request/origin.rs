//! The origin of an entry: the node that forwarded its request, and the request's number there.
//!
//! An *identified* request names the term in which it may be led, and its entry names its origin in metadata. So the origin learns the
//! outcome from its own replica if the leader never answers: it meets the entry, or a later term without it.
//!
//! | bytes of metadata | hold |
//! |---|---|
//! | 2, 8 | the node, and the request's number |
//! | 1 | bit 0: the leader has decided the command, so that applying it does not give its reply. Above it: 0, or 1 more than the bits of [`Routing::awaited`] if the reply is to be kept |
//! | 8, 4, n, repeated | the number, length and bytes of an answer that only the leader has |
//!
//! A *guest* has no replica that could tell it. So all replicas keep the replies to its requests, until a later entry shows that it has them.
//!
//! The answer to the entry's own request is its reply. That to an earlier one, which was decided and changed nothing, is a query.

use raft::{NodeId, Term};

use crate::base::wire::{Forwarder, Routing};

/// The most bytes of answers in one entry's metadata. A longer reply is lost with its leader.
pub(crate) const ANSWER_BYTES_MAX: usize = 64 << 10;

/// The bytes of metadata without answers.
const HEAD_BYTES: usize = 11;

/// The bytes in front of each answer.
const ANSWER_HEAD_BYTES: usize = 12;
const _: () = assert!(crate::app::bundle::DECIDED_ANSWER_BYTES_MAX + ANSWER_HEAD_BYTES <= ANSWER_BYTES_MAX);

/// The largest request that is identified. It leaves room for metadata, and for what screening adds.
pub(crate) const REQUEST_BYTES_MAX: usize = raft::COMMAND_BYTES_MAX - 1024;

/// The bits of a term that its tag has.
const TAG_MASK: u64 = (1 << 31) - 1;

impl Routing {
    /// The routing of a request for `term`, or none.
    pub(crate) fn new(term: Option<Term>, awaited: u16) -> Routing {
        let tag = |term: Term| u32::try_from(term.0 & TAG_MASK).expect("masked");
        term.map_or(Routing::default(), |term| Routing { term_tag: tag(term), awaited, ..Routing::default() })
    }

    #[inline]
    pub(crate) fn has_request_id(self) -> bool {
        self.term_tag != 0
    }

    /// The number of the oldest request whose answer the origin of request `sequence` awaits.
    pub(crate) fn oldest_awaited(self, sequence: u64) -> u64 {
        sequence.saturating_sub(self.awaited.into())
    }

    /// Whether the request is identified, and may be led only in another term than this.
    #[inline]
    pub(crate) fn is_stale_in(self, term: Term) -> bool {
        self.has_request_id() && self.term_tag != Routing::new(Some(term), 0).term_tag
    }
}

/// The metadata of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin<'a> {
    pub(crate) node: NodeId,
    pub(crate) sequence: u64,
    pub(crate) is_decided: bool,
    /// If its reply is to be kept: the origin has the outcomes of the requests whose numbers are lower by more than this.
    pub(crate) window: Option<u64>,
    answers: &'a [u8],
}

impl<'a> Origin<'a> {
    /// Appends the metadata for a command of `command_bytes`. It gets those of the `answers` that fit, the last one first.
    pub(crate) fn write(
        (node, sequence, is_decided): (NodeId, u64, bool),
        routing: Routing,
        answers: impl DoubleEndedIterator<Item = (u64, &'a [u8])>,
        command_bytes: usize,
        out: &mut Vec<u8>,
    ) {
        out.extend(node.0.to_le_bytes());
        out.extend(sequence.to_le_bytes());
        let bits = u8::try_from(u16::BITS - routing.awaited.leading_zeros()).expect("at most 16");
        out.push(
            u8::from(is_decided) | if routing.forwarder != Forwarder::Guest { 0 } else { (bits + 1) << 1 },
        );
        let in_entry =
            raft::COMMAND_BYTES_MAX.saturating_sub(raft::bytes_with_metadata(command_bytes, HEAD_BYTES));
        let mut room = in_entry.min(ANSWER_BYTES_MAX);
        for (sequence, answer) in answers.rev() {
            let Some(left) = room.checked_sub(ANSWER_HEAD_BYTES + answer.len()) else { continue };
            room = left;
            out.extend(sequence.to_le_bytes());
            out.extend(u32::try_from(answer.len()).expect("it fits the room").to_le_bytes());
            out.extend_from_slice(answer);
        }
    }

    /// Reads metadata. `None`: it is too short.
    #[inline]
    pub(crate) fn read(metadata: &'a [u8]) -> Option<Origin<'a>> {
        let (node, rest) = metadata.split_first_chunk()?;
        let (sequence, rest) = rest.split_first_chunk()?;
        let (flags, answers) = rest.split_first()?;
        let (node, sequence) = (NodeId(u16::from_le_bytes(*node)), u64::from_le_bytes(*sequence));
        // The count of awaited requests stops at its largest number.
        let window = (flags >> 1).checked_sub(1).map(|bits| if bits < 16 { 1 << bits } else { u64::MAX });
        Some(Origin { node, sequence, is_decided: flags & 1 != 0, window, answers })
    }

    /// The answers, each with the number of its request.
    pub(crate) fn answers(self) -> impl Iterator<Item = (u64, &'a [u8])> {
        let mut rest = self.answers;
        std::iter::from_fn(move || {
            let (sequence, after) = rest.split_first_chunk()?;
            let (length, after) = after.split_first_chunk()?;
            let answer;
            (answer, rest) = after.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
            Some((u64::from_le_bytes(*sequence), answer))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metadata(answers: &[(u64, &[u8])], command_bytes: usize) -> Vec<u8> {
        let mut metadata = Vec::new();
        Origin::write(
            (NodeId(2), 9, true),
            Routing::default(),
            answers.iter().copied(),
            command_bytes,
            &mut metadata,
        );
        metadata
    }

    fn numbers(metadata: &[u8]) -> Vec<u64> {
        Origin::read(metadata).unwrap().answers().map(|(sequence, _)| sequence).collect()
    }

    #[test]
    fn the_bytes_of_metadata_stay_as_they_are_in_logs() {
        let metadata = metadata(&[(9, b":1")], 5);
        assert_eq!(metadata, b"\x02\0\x09\0\0\0\0\0\0\0\x01\x09\0\0\0\0\0\0\0\x02\0\0\0:1");
        let origin = Origin::read(&metadata).unwrap();
        assert_eq!((origin.node, origin.sequence, origin.is_decided), (NodeId(2), 9, true));
        assert!(origin.answers().eq([(9, &b":1"[..])]));
        for cut in 0..metadata.len() {
            assert_eq!(
                Origin::read(&metadata[..cut]).map(|origin| origin.answers().count()),
                (cut >= HEAD_BYTES).then_some(0)
            );
        }
    }

    #[test]
    fn the_window_of_a_guest_covers_all_that_it_awaits() {
        let window = |routing: Routing| {
            let mut metadata = Vec::new();
            Origin::write((NodeId(2), 9, false), routing, std::iter::empty(), 5, &mut metadata);
            Origin::read(&metadata).unwrap().window
        };
        let routing = |awaited| Routing::new(Some(Term(3)), awaited);
        assert_eq!(
            [0, 1, 5, 8, u16::MAX]
                .map(|awaited| window(Routing { forwarder: Forwarder::Guest, ..routing(awaited) })),
            [1, 2, 8, 16, u64::MAX].map(Some)
        );
        assert_eq!(
            (window(routing(5)), Routing { forwarder: Forwarder::Guest, ..routing(5) }.is_stale_in(Term(3))),
            (None, false)
        );
    }

    #[test]
    fn answers_beyond_the_room_are_left_out_and_the_own_reply_comes_first() {
        let half = vec![0; ANSWER_BYTES_MAX / 2];
        assert_eq!(numbers(&metadata(&[(6, b"short"), (7, &half), (9, &half)], 5)), [9, 6]);
        let largest = raft::COMMAND_BYTES_MAX - 20;
        let metadata = metadata(&[(9, b":1")], largest);
        assert!(
            numbers(&metadata).is_empty()
                && raft::bytes_with_metadata(largest, metadata.len()) <= raft::COMMAND_BYTES_MAX
        );
    }
}

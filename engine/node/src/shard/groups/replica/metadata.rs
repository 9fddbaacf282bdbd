//! The metadata that a leader gives the entries of [identified](crate::request::origin) requests.

use raft::NodeId;
use smallvec::SmallVec;

use crate::request::origin::{ANSWER_BYTES_MAX, Origin};
use crate::request::{Offer, RequestHead, Routing};

/// The most bytes of earlier answers that a leader keeps for metadata.
const UNLOGGED_BYTES_MAX: usize = 4 << 20;

/// The answer to an identified request. The next entry of the same origin carries it, unless the origin has it by then.
pub(crate) struct Unlogged {
    node: NodeId,
    sequence: u64,
    /// `None`: it is too long for metadata.
    bytes: Option<Vec<u8>>,
}

impl Unlogged {
    pub(crate) fn new((node, sequence): (NodeId, u64), bytes: &[u8]) -> Unlogged {
        Unlogged { node, sequence, bytes: (bytes.len() <= ANSWER_BYTES_MAX).then(|| bytes.to_vec()) }
    }
}

/// Drops the answers that the origins of `requests` do not await, and the oldest beyond the limit.
pub(crate) fn prune(unlogged: &mut Vec<Unlogged>, requests: &[Offer<'_>]) {
    let mut pruned = Vec::new();
    for (head, _) in requests {
        if let Some((node, sequence)) = head.reply_to.origin().filter(|(node, _)| !pruned.contains(node)) {
            // Higher numbers are of an earlier start of that node.
            let awaited = head.reply_to.routing().oldest_awaited(sequence)..sequence;
            unlogged.retain(|answer| answer.node != node || awaited.contains(&answer.sequence));
            pruned.push(node);
        }
    }
    let mut bytes = 0;
    let is_beyond = |answer: &Unlogged| {
        bytes += size_of::<Unlogged>() + answer.bytes.as_ref().map_or(0, Vec::len);
        bytes > UNLOGGED_BYTES_MAX
    };
    unlogged.drain(..unlogged.iter().rposition(is_beyond).map_or(0, |at| at + 1));
}

/// The metadata for the entries of some writes. It takes no memory if none of them is identified.
#[derive(Default)]
pub(crate) struct Metadata {
    bytes: Vec<u8>,
    /// Where each write's metadata ends, up to the last that has some.
    ends: Vec<usize>,
    /// For each origin, how far the unlogged answers have been looked through.
    taken: Vec<(NodeId, usize)>,
}

impl Metadata {
    /// Adds the metadata for write number `write`, if that is identified.
    #[inline]
    pub(crate) fn add(&mut self, write: usize, (head, body): Offer<'_>, unlogged: &[Unlogged]) {
        if let Some(origin) = head.reply_to.origin() {
            self.add_identified(write, (origin, head.reply_to.routing()), body.encoded_bytes(), unlogged);
        }
    }

    fn add_identified(
        &mut self,
        write: usize,
        ((node, sequence), routing): ((NodeId, u64), Routing),
        command_bytes: usize,
        unlogged: &[Unlogged],
    ) {
        let mut due = &unlogged[..0];
        if !unlogged.is_empty() {
            let from = self.taken(node);
            let is_later = |answer: &Unlogged| answer.node == node && answer.sequence > sequence;
            due = &unlogged
                [from..unlogged[from..].iter().position(is_later).map_or(unlogged.len(), |at| from + at)];
            self.taken.retain(|(other, _)| *other != node);
            self.taken.push((node, from + due.len()));
        }
        let own = || {
            due.iter()
                .filter(|answer| answer.node == node && answer.sequence >= routing.oldest_awaited(sequence))
        };
        let is_decided = own().any(|answer| answer.sequence == sequence);
        let answers = own().filter_map(|answer| Some((answer.sequence, answer.bytes.as_deref()?)));
        self.ends.resize(write, self.bytes.len());
        Origin::write((node, sequence, is_decided), routing, answers, command_bytes, &mut self.bytes);
        self.ends.push(self.bytes.len());
    }

    fn taken(&self, node: NodeId) -> usize {
        self.taken.iter().find(|(other, _)| *other == node).map_or(0, |(_, taken)| *taken)
    }

    /// The metadata of write number `write`, which may be empty.
    #[inline]
    pub(crate) fn of(&self, write: usize) -> &[u8] {
        let Some(end) = self.ends.get(write) else { return &[] };
        &self.bytes[write.checked_sub(1).map_or(0, |before| self.ends[before])..*end]
    }

    /// Removes the answers that this metadata carries.
    #[inline]
    pub(crate) fn remove_logged(&self, unlogged: &mut Vec<Unlogged>) {
        if !self.taken.is_empty() {
            let mut places = 0..;
            unlogged.retain(|answer| places.next() >= Some(self.taken(answer.node)));
        }
    }
}

/// Whether a request has a higher number than the `last` one of its origin. The metadata of one round relies on that, and parked
/// requests, warm writes and bundles change their places.
#[inline]
pub(crate) fn ascends(last: &mut SmallVec<[(NodeId, u64); 4]>, head: &RequestHead) -> bool {
    let Some((node, sequence)) = head.reply_to.origin() else { return true };
    let Some((_, before)) = last.iter_mut().find(|(other, _)| *other == node) else {
        last.push((node, sequence));
        return true;
    };
    std::mem::replace(before, sequence) < sequence
}

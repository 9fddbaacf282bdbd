//! The metadata that a leader gives the entries of [identified](crate::request::origin) requests.

use std::collections::BTreeSet;

use raft::NodeId;
use smallvec::SmallVec;

use crate::request::origin::{ANSWER_BYTES_MAX, Origin};
use crate::request::{Offer, RequestHead, Routing};

/// The most bytes of earlier answers that a leader keeps for metadata.
const UNLOGGED_BYTES_MAX: usize = 4 << 20;

/// No request is passed by this many of its node. Numbers that are further ahead are of an earlier start of that node.
const PASSED_MAX: u64 = 1 << 24;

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

/// Drops the answers that the origins of `requests` do not await, and the first ones beyond the limit.
pub(crate) fn prune(unlogged: &mut Vec<Unlogged>, requests: &[Offer<'_>]) {
    let mut pruned = Vec::new();
    for (head, _) in requests {
        if let Some((node, sequence)) = head.reply_to.origin().filter(|(node, _)| !pruned.contains(node)) {
            let oldest = head.reply_to.routing().oldest_awaited(sequence);
            let awaited = oldest..sequence.saturating_add(PASSED_MAX);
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

/// Sorts the answers by their numbers, which [`Metadata`] relies on. A request that has waited is decided after later ones.
pub(crate) fn sort(unlogged: &mut [Unlogged]) {
    unlogged.sort_by_key(|answer| answer.sequence);
}

/// Drops the answers to requests that have found no room.
pub(crate) fn withdraw(unlogged: &mut Vec<Unlogged>, requests: &[Offer<'_>]) {
    let origins = BTreeSet::from_iter(requests.iter().filter_map(|(head, _)| head.reply_to.origin()));
    unlogged.retain(|answer| !origins.contains(&(answer.node, answer.sequence)));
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
/// requests, cold ones and bundles change their places.
#[inline]
pub(crate) fn ascends(last: &mut SmallVec<(NodeId, u64), 4>, head: &RequestHead) -> bool {
    let Some((node, sequence)) = head.reply_to.origin() else { return true };
    let Some((_, before)) = last.iter_mut().find(|(other, _)| *other == node) else {
        last.push((node, sequence));
        return true;
    };
    std::mem::replace(before, sequence) < sequence
}

#[cfg(test)]
mod tests {
    use raft::{GroupId, Time};

    use super::*;
    use crate::request::{Kind, ReplyTo};

    #[test]
    fn a_script_that_has_waited_keeps_the_answer_of_one_that_has_passed_it() {
        let (node, body) = (NodeId(2), Vec::new());
        let [late, write] = [(10, 0), (12, 2)].map(|(sequence, awaited)| {
            let routing = Routing { term_tag: 1, awaited, ..Routing::default() };
            let to = ReplyTo::Peer { node, shard: 0, sequence, routing, is_speculative: false };
            RequestHead::new(GroupId(1), Kind::Write, to, Time(0))
        });
        let mut unlogged = Vec::from([9, 11, 1 << 40].map(|sequence| Unlogged::new((node, sequence), b"a")));
        prune(&mut unlogged, &[(&late, &body)]);
        unlogged.push(Unlogged::new((node, 10), b"b"));
        sort(&mut unlogged);
        let mut metadata = Metadata::default();
        for (place, (head, carried)) in [(late, (10, &b"b"[..])), (write, (11, b"a"))].into_iter().enumerate()
        {
            metadata.add(place, (&head, &body), &unlogged);
            assert!(Origin::read(metadata.of(place)).unwrap().answers().eq([carried]));
        }
        metadata.remove_logged(&mut unlogged);
        assert!(unlogged.is_empty());
    }
}

//! Reads that wait for proof that this replica still leads, and for earlier writes to be applied.
//!
//! A read is linearizable if it sees all that was committed when it arrived, at a leader that still led then
//! (Raft thesis 6.4). There are three proofs:
//! - A quorum acknowledged a round that began after the read arrived ([`ReadId`]).
//! - An entry commits that this leader proposed after the read arrived. So a read is answered at the latest
//!   just before the next entry is applied, and never sees its own connection's later writes.
//! - A lease holds, if lease reads are on. The answer is tentative until the clock is read again after the
//!   read ran, and is taken back if the lease has ended by then.

use std::collections::VecDeque;

use raft::{EntryId, Index, ReadId, Time};

use crate::app::PREFETCHED_MAX;
use crate::request::{Kind, ReplyTo, Request, RequestHead};

/// The capacity that an empty queue keeps. A decided read holds its whole reply, whose memory must not stay.
const BYTES_KEPT_MAX: usize = 1 << 20;

/// The waiting reads of one group, in order of arrival.
#[derive(Default)]
pub(crate) struct ReadQueue {
    /// The encoded queries, back to back. It is cleared when the queue is empty.
    bytes: Vec<u8>,
    queue: VecDeque<WaitingRead>,
    /// The reads answered by lease in this turn, with the positions of their answers.
    tentative: Vec<(usize, WaitingRead)>,
    /// The deadlines of answered reads, until the latency metrics take them.
    answered: Vec<Time>,
    /// Reads up to this one are confirmed by a round.
    confirmed: Option<ReadId>,
    /// How many reads at the front the machine has prefetched for.
    prefetched: usize,
}

struct WaitingRead {
    head: RequestHead,
    id: ReadId,
    /// A lease held when it was registered.
    by_lease: bool,
    /// The leader's term and last index when the read arrived. The read sees at least this entry.
    at: EntryId,
    start: usize,
    end: usize,
    /// The decided command that this query answers, if any.
    command: Option<Box<[u8]>>,
}

/// A read that its leader has not answered before it stepped down.
pub(crate) struct Unserved {
    /// The term and last index at its arrival.
    pub(crate) at: EntryId,
    pub(crate) request: Request,
    /// The decided command that its query answers, if any.
    pub(crate) command: Option<Box<[u8]>>,
}

impl Unserved {
    /// The request for the next leader. A decided read becomes its command again, because that leader would confirm a stale answer.
    pub(crate) fn into_request(self) -> Request {
        let head = RequestHead { kind: Kind::Decide, ..self.request.head };
        self.command.map_or(self.request, |command| Request { head, bytes: command.into() })
    }
}

impl ReadQueue {
    /// Adds a read that arrived after `at` was proposed, in the same term. `fill` appends the encoded query.
    pub(crate) fn push(
        &mut self,
        head: RequestHead,
        (id, by_lease): (ReadId, bool),
        at: EntryId,
        fill: impl FnOnce(&mut Vec<u8>),
    ) {
        let start = self.bytes.len();
        fill(&mut self.bytes);
        self.queue.push_back(WaitingRead {
            head,
            id,
            by_lease,
            at,
            start,
            end: self.bytes.len(),
            command: None,
        });
    }

    /// Notes the decided commands that the newest reads answer. A plain read has none.
    pub(crate) fn note_commands(&mut self, commands: Vec<Option<Vec<u8>>>) {
        for (read, command) in self.queue.iter_mut().rev().zip(commands.into_iter().rev()) {
            read.command = command.map(Vec::into);
        }
    }

    /// Notes that a round has confirmed all reads up to and including `id`.
    pub(crate) fn confirm(&mut self, id: ReadId) {
        self.confirmed = self.confirmed.max(Some(id));
    }

    /// Answers the proven reads that the state at `applied` covers.
    ///
    /// `next_commits` is the second proof: the next entry is of this leader's term and about to be applied.
    /// `answer` returns the position of its answer, or `None` to postpone the read. Then the result is false,
    /// and the next entry must wait too.
    pub(crate) fn serve(
        &mut self,
        applied: Index,
        next_commits: bool,
        prefetch: impl Fn(&mut dyn Iterator<Item = &[u8]>),
        mut answer: impl FnMut(ReplyTo, &[u8]) -> Option<usize>,
    ) -> bool {
        while let Some(read) = self.queue.front() {
            let proven =
                self.confirmed >= Some(read.id) || next_commits || runtime::mutant!("read.without_round");
            if read.at.index > applied || !proven {
                break; // later reads wait too, which keeps each connection's order
            }
            if self.prefetched == 0 && self.queue.len() > 1 {
                self.prefetched = PREFETCHED_MAX.min(self.queue.len());
                prefetch(&mut self.waiting().take(self.prefetched));
            }
            let Some(place) = answer(read.head.reply_to, &self.bytes[read.start..read.end]) else {
                return false;
            };
            let read = self.pop_front();
            self.answered.push(read.head.deadline);
            if read.by_lease && !next_commits {
                self.tentative.push((place, read));
            }
        }
        self.clear_if_empty();
        true
    }

    /// Takes the deadlines of the reads that were answered since the last call.
    pub(crate) fn take_answered(&mut self) -> std::vec::Drain<'_, Time> {
        self.answered.drain(..)
    }

    /// The queries that wait, in order.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &[u8]> {
        self.queue.iter().map(|read| &self.bytes[read.start..read.end])
    }

    /// Whether answers of this turn rely on a lease.
    pub(crate) fn has_tentative(&self) -> bool {
        !self.tentative.is_empty()
    }

    /// Makes the tentative answers final: the lease still held after they were given.
    pub(crate) fn settle(&mut self) {
        self.tentative.clear();
        self.clear_if_empty();
    }

    /// Takes the tentative answers back, because the lease has ended. Their reads go to the front and wait
    /// for the round that confirms `id`.
    pub(crate) fn retry_tentative(&mut self, id: ReadId, mut give_back: impl FnMut(usize)) {
        for (place, read) in self.tentative.drain(..).rev() {
            give_back(place);
            self.queue.push_front(WaitingRead { id, by_lease: false, ..read });
        }
    }

    fn pop_front(&mut self) -> WaitingRead {
        self.prefetched = self.prefetched.saturating_sub(1);
        self.queue.pop_front().expect("the caller has seen it")
    }

    fn clear_if_empty(&mut self) {
        if self.queue.is_empty() && self.tentative.is_empty() {
            self.bytes.clear();
            self.bytes.shrink_to(BYTES_KEPT_MAX);
        }
    }

    /// Takes out all waiting reads.
    pub(crate) fn take_all(&mut self) -> Vec<Unserved> {
        let unserved = |WaitingRead { head, at, start, end, command, .. }| Unserved {
            at,
            request: Request { head, bytes: self.bytes[start..end].to_vec() },
            command,
        };
        let all = self.queue.drain(..).map(unserved).collect();
        self.bytes.clear();
        (self.confirmed, self.prefetched) = (None, 0);
        all
    }

    /// Removes the reads at the front whose deadline has passed, and passes each to `expired`.
    pub(crate) fn expire(&mut self, now: Time, mut expired: impl FnMut(ReplyTo)) {
        while self.queue.front().is_some_and(|read| read.head.deadline <= now) {
            let read = self.pop_front();
            expired(read.head.reply_to);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use raft::{GroupId, Term};

    use super::*;

    fn push(reads: &mut ReadQueue, call: u64, by_lease: bool, at: u64) {
        let reply_to = ReplyTo::Handle { call };
        let head = RequestHead::new(GroupId(1), Kind::Read, reply_to, Time(9));
        let at = EntryId::new(Term(1), Index(at));
        reads.push(head, (ReadId(call), by_lease), at, |out| out.push(u8::try_from(call).unwrap()));
    }

    fn served(reads: &mut ReadQueue, applied: u64, next_commits: bool) -> Vec<u8> {
        let mut seen = Vec::new();
        reads.serve(
            Index(applied),
            next_commits,
            |_| {},
            |_, query| {
                seen.push(query[0]);
                Some(seen.len() - 1)
            },
        );
        seen
    }

    const NONE: [u8; 0] = [];

    #[test]
    fn a_decided_answer_goes_to_the_next_leader_as_its_command() {
        let mut reads = ReadQueue::default();
        let head = RequestHead::new(GroupId(1), Kind::Read, ReplyTo::Nobody, Time(0));
        for (index, query) in [(1, "answer 1"), (2, "answer 2")] {
            reads.push(head, (ReadId(1), false), EntryId { term: Term(1), index: Index(index) }, |out| {
                out.extend(query.bytes())
            });
        }
        reads.note_commands(vec![None, Some("script 2".into())]);
        let all = reads.take_all().into_iter().map(Unserved::into_request);
        let all: Vec<_> = all.map(|read| (read.head.kind, read.bytes)).collect();
        assert_eq!(all, [(Kind::Read, "answer 1".into()), (Kind::Decide, "script 2".into())]);
    }

    #[test]
    fn reads_wait_for_their_proof_and_for_the_writes_before_them() {
        let mut reads = ReadQueue::default();
        push(&mut reads, 1, false, 5);
        push(&mut reads, 2, false, 7);
        assert_eq!(served(&mut reads, 7, false), NONE, "no round yet");
        reads.confirm(ReadId(2));
        assert_eq!(served(&mut reads, 4, false), NONE);
        assert_eq!(served(&mut reads, 6, false), [1]);
        push(&mut reads, 3, false, 8);
        assert_eq!(served(&mut reads, 8, true), [2, 3], "the next entry commits: proof enough");
        assert!(reads.is_empty() && !reads.has_tentative() && reads.bytes.is_empty());
    }

    #[test]
    fn the_machine_prefetches_each_read_once_before_its_answer() {
        let mut reads = ReadQueue::default();
        (1..=20).for_each(|call| push(&mut reads, call, false, 0));
        let (prefetched, mut answered, mut room) = (std::cell::RefCell::new(Vec::new()), 0, 0);
        let fetch = |queries: &mut dyn Iterator<Item = &[u8]>| {
            prefetched.borrow_mut().extend(queries.map(|query| query[0]));
        };
        // A few at a time, as between writes. None is prefetched twice.
        while !reads.is_empty() {
            room += 3;
            reads.serve(Index(0), true, fetch, |_, query| {
                if answered == room {
                    return None;
                }
                answered += 1;
                assert!(
                    prefetched.borrow().contains(&query[0])
                        && prefetched.borrow().len() <= answered - 1 + PREFETCHED_MAX
                );
                Some(answered)
            });
        }
        assert_eq!(prefetched.into_inner(), (1..=20).collect::<Vec<u8>>());
    }

    #[test]
    fn reads_beyond_a_full_turn_are_answered_in_the_next() {
        let mut reads = ReadQueue::default();
        (1..=3).for_each(|call| push(&mut reads, call, false, 0));
        let mut room = 2;
        let all = reads.serve(
            Index(0),
            true,
            |_| {},
            |_, _| {
                room -= 1;
                (room >= 0).then_some(0)
            },
        );
        assert!(!all);
        assert_eq!(served(&mut reads, 0, true), [3]);
    }

    #[test]
    fn an_answer_by_lease_is_taken_back_when_the_lease_had_ended() {
        let mut reads = ReadQueue::default();
        push(&mut reads, 1, true, 0);
        push(&mut reads, 2, true, 0);
        push(&mut reads, 3, true, 9);
        reads.confirm(ReadId(3));
        assert_eq!(served(&mut reads, 3, false), [1, 2]);
        assert!(reads.has_tentative());
        let mut taken_back = Vec::new();
        reads.retry_tentative(ReadId(4), |place| taken_back.push(place));
        taken_back.sort_unstable();
        assert_eq!((taken_back, reads.has_tentative()), (vec![0, 1], false));
        assert_eq!(served(&mut reads, 9, false), NONE, "they wait for a round, and those behind them too");
        reads.confirm(ReadId(4));
        assert_eq!(served(&mut reads, 9, false), [1, 2, 3], "in their order");
        assert!(reads.has_tentative(), "the third is by lease");
        reads.settle();
        assert!(!reads.has_tentative() && reads.bytes.is_empty());
    }

    #[test]
    fn a_read_before_an_entry_that_commits_needs_no_lease() {
        let mut reads = ReadQueue::default();
        push(&mut reads, 1, true, 0);
        assert_eq!(served(&mut reads, 0, true), [1]);
        assert!(!reads.has_tentative());
    }
}

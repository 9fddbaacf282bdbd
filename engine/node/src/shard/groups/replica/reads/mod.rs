//! Reads that wait for proof that this replica still leads, and for earlier writes to be applied.
//!
//! A read is linearizable if it sees all that was committed when it arrived, at a leader that still led then
//! (Raft thesis 6.4). There are four proofs:
//! - A quorum acknowledged a round that began after the read arrived ([`ReadId`]).
//! - An entry commits that this leader proposed after the read arrived. So a read is answered at the latest
//!   just before the next entry is applied, and never sees its own connection's later writes.
//! - The follower that has forwarded it is a *witness*, and makes a quorum with the leader.
//! - A lease holds, if lease reads are on. The answer is tentative until the clock is read again after the
//!   read ran, and is taken back if the lease has ended by then.
//!
//! An [independent](crate::request::Class) read may pass the plain writes that were not committed at its arrival, and
//! the reads that wait for those. No read of its connection passes it, and others only while it is `cold` or its task has paused.

mod bundles;
mod cold;

use std::collections::BTreeMap;
use std::collections::VecDeque;

use raft::{EntryId, Index, ReadId, Time};

pub(super) use self::cold::MISSES_MAX;
use crate::app::PREFETCHED_MAX;
use crate::request::lane::ConnectionName;
use crate::request::{Kind, ReplyTo, Request, RequestHead};

/// How many requests after a block miss are probed, so that the same round loads their blocks.
pub(crate) const PROBED_MAX: usize = 64;

/// The bytes of answered reads that a queue keeps. A decided read holds its whole reply, whose memory must not stay.
const BYTES_KEPT_MAX: usize = 1 << 20;

/// The waiting reads of one group.
#[derive(Default)]
pub(crate) struct ReadQueue {
    independent: Line,
    ordered: Line,
    /// The count of all reads, which numbers them.
    count: u64,
    /// The newest entry that no read may pass.
    barrier: Index,
    /// The reads answered by lease in this turn, with the positions of their answers.
    tentative: Vec<(usize, WaitingRead)>,
    /// The deadlines of answered reads, until the latency metrics take them.
    answered: Vec<Time>,
    /// Reads up to this one are confirmed by a round.
    confirmed: Option<ReadId>,
    /// The reads that wait for blocks, by connection.
    cold: BTreeMap<ConnectionName, ColdReads>,
    /// The queries of cold reads that have not asked for their blocks yet.
    unprobed: Vec<Query>,
    /// The number of the read whose answer was postponed last.
    postponed: u64,
}

/// An encoded query.
pub(super) type Query = smallvec::SmallVec<u8, 64>;

/// A read that has missed blocks, and the later reads of its connection.
#[derive(Default)]
struct ColdReads {
    /// The round that loads the blocks, once that has begun.
    round: Option<u64>,
    /// Some of them may read several keys.
    has_several_keys: bool,
    reads: Vec<(WaitingRead, Query)>,
}

/// Reads that are answered in their order of arrival.
#[derive(Default)]
struct Line {
    reads: VecDeque<WaitingRead>,
    /// Their encoded queries, back to back.
    bytes: Vec<u8>,
    /// How many reads at the front the machine has prefetched for.
    prefetched: usize,
}

/// What confirms the leader for a read, unless a later entry does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirmation {
    Round(ReadId),
    Lease(ReadId),
    /// It is proven at its arrival, or needs no proof.
    Witness,
}

/// The leader's log when a read arrived.
#[derive(Clone, Copy)]
pub(crate) struct Position {
    /// Its term and last index. The read sees no later entry.
    pub(crate) at: EntryId,
    /// The read sees at least this entry.
    pub(crate) visible: Index,
    /// The group's time.
    pub(crate) unix_ms: u64,
}

/// How far a read has come past a long one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Passing {
    InTurn,
    /// It was queued at a busy leader, perhaps before held requests.
    Admitted,
    /// It could not be answered, and waits for the task to end.
    Refused,
}

struct WaitingRead {
    head: RequestHead,
    number: u64,
    confirmation: Confirmation,
    /// How often it has been cold.
    misses: u8,
    /// How often it has been probed in its line.
    probes: u8,
    passing: Passing,
    position: Position,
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

impl Line {
    fn queries(&self) -> impl Iterator<Item = &[u8]> {
        self.reads.iter().map(|read| &self.bytes[read.start..read.end])
    }

    #[inline]
    fn pop_front(&mut self) -> WaitingRead {
        self.prefetched = self.prefetched.saturating_sub(1);
        self.reads.pop_front().expect("the caller has seen it")
    }

    /// Drops the queries of answered reads. Under a steady load the line is never empty.
    fn trim(&mut self) {
        match self.reads.front().map(|read| read.start) {
            None => {
                self.bytes.clear();
                self.bytes.shrink_to(BYTES_KEPT_MAX);
            }
            Some(used) if used > BYTES_KEPT_MAX.max(self.bytes.len() / 2) => {
                self.bytes.drain(..used);
                self.reads
                    .iter_mut()
                    .for_each(|read| (read.start, read.end) = (read.start - used, read.end - used));
            }
            Some(_) => {}
        }
    }
}

impl ReadQueue {
    #[inline]
    fn line_of(&mut self, to: ReplyTo) -> &mut Line {
        if to.is_independent() { &mut self.independent } else { &mut self.ordered }
    }

    /// Has all later reads wait for an entry.
    pub(crate) fn set_barrier(&mut self, index: Index) {
        self.barrier = index;
    }

    pub(crate) fn barrier(&self) -> Index {
        self.barrier
    }

    /// Adds a read. `fill` appends the encoded query.
    #[inline]
    pub(crate) fn push(
        &mut self,
        head: RequestHead,
        confirmation: Confirmation,
        position: Position,
        fill: impl FnOnce(&mut Vec<u8>),
    ) {
        if confirmation == Confirmation::Witness && runtime::mutant!("read.witness_confirms_all") {
            self.independent.reads.iter_mut().for_each(|read| read.confirmation = confirmation);
        }
        self.count += 1;
        let (number, line) = (self.count, self.line_of(head.reply_to));
        let start = line.bytes.len();
        fill(&mut line.bytes);
        line.reads.push_back(WaitingRead {
            head,
            number,
            confirmation,
            misses: 0,
            probes: 0,
            passing: Passing::InTurn,
            position,
            start,
            end: line.bytes.len(),
            command: None,
        });
    }

    /// Notes the decided commands that the newest reads of the ordered line answer. A plain read has none.
    pub(crate) fn note_commands(&mut self, commands: Vec<Option<Vec<u8>>>) {
        for (read, command) in self.ordered.reads.iter_mut().rev().zip(commands.into_iter().rev()) {
            read.command = command.map(Vec::into);
        }
    }

    /// Notes that a round has confirmed all reads up to and including `id`.
    pub(crate) fn confirm(&mut self, id: ReadId) {
        self.confirmed = self.confirmed.max(Some(id));
    }

    /// Answers the proven reads that the state at `applied` covers.
    ///
    /// With `next_commits` the next entry is of this leader's term and about to be applied. `expires` tells whether a query meets a
    /// key that has expired by a time: it then passes no write, as an earlier one may keep that key. `answer` returns the position of
    /// its answer, or `None` to postpone the read. Then the result is false, and the next entry must wait too.
    pub(crate) fn serve(
        &mut self,
        (applied, next_commits): (Index, bool),
        expires: impl Fn(&[u8], u64) -> bool,
        prefetch: impl Fn(&mut dyn Iterator<Item = &[u8]>),
        mut answer: impl FnMut(ReplyTo, &[u8]) -> Option<usize>,
    ) -> bool {
        let (mut oldest_waiting, mut is_done) = (u64::MAX, true);
        'lines: for line in [&mut self.independent, &mut self.ordered] {
            while let Some(read) = line.reads.front() {
                let (Position { at, visible, unix_ms }, query) =
                    (read.position, &line.bytes[read.start..read.end]);
                let is_early = applied < at.index;
                let is_proven = match read.confirmation {
                    // A read that may see the next entry is answered behind it. So no entry follows a tentative answer.
                    _ if next_commits => !is_early || runtime::mutant!("read.earlier_entry_proves"),
                    Confirmation::Round(id) | Confirmation::Lease(id) => {
                        self.confirmed >= Some(id) || runtime::mutant!("read.without_round")
                    }
                    Confirmation::Witness => true,
                };
                if applied < visible
                    || !is_proven
                    || oldest_waiting < read.number
                    || is_early && expires(query, unix_ms)
                {
                    oldest_waiting = read.number;
                    break;
                }
                runtime::mark!("read.passes_writes", is_early);
                if line.prefetched == 0 && line.reads.len() > 1 {
                    line.prefetched = PREFETCHED_MAX.min(line.reads.len());
                    prefetch(&mut line.queries().take(line.prefetched));
                }
                let is_behind_cold = !self.cold.is_empty()
                    && self
                        .cold
                        .get(&read.head.reply_to.connection_name())
                        .is_some_and(|cold| cold.reads[0].0.number < read.number)
                    && !runtime::mutant!("read.passes_own_cold_read");
                let Some(place) = (if is_behind_cold { None } else { answer(read.head.reply_to, query) })
                else {
                    (self.postponed, is_done) = (read.number, false);
                    break 'lines;
                };
                if !read.head.reply_to.is_for_cluster() {
                    self.answered.push(read.head.deadline);
                }
                // An answer behind a tentative one is taken back with it, or it could show the older state.
                if !next_commits
                    && (matches!(read.confirmation, Confirmation::Lease(_)) || !self.tentative.is_empty())
                {
                    self.tentative.push((place, line.pop_front()));
                } else {
                    line.pop_front();
                }
            }
        }
        self.trim();
        is_done
    }

    /// Whether independent and ordered reads wait.
    pub(crate) fn has_both_lines(&self) -> bool {
        !self.independent.reads.is_empty() && !self.ordered.reads.is_empty()
    }

    /// Whether reads may pass the postponed one. One that has tried to pass itself is not passed, so that held requests get their turn.
    pub(crate) fn is_passable(&self) -> bool {
        self.independent
            .reads
            .front()
            .is_some_and(|read| read.number == self.postponed && read.passing == Passing::InTurn)
    }

    /// Notes that the newest `count` reads are to pass.
    pub(crate) fn note_admitted(&mut self, count: usize) {
        self.independent.reads.iter_mut().rev().take(count).for_each(|read| read.passing = Passing::Admitted);
    }

    /// Offers each proven read behind the postponed one to `answer` once, with its time. That returns whether it has answered.
    pub(crate) fn pass_postponed(
        &mut self,
        applied: Index,
        mut answer: impl FnMut(ReplyTo, &[u8], u64) -> bool,
    ) {
        let Line { reads, bytes, .. } = &mut self.independent;
        let mut waiting = Vec::from_iter(reads.front().map(|read| read.head.reply_to.connection_name()));
        while waiting.len() < PROBED_MAX
            && let Some(read) = reads.get_mut(waiting.len())
        {
            let name = read.head.reply_to.connection_name();
            let is_proven = match read.confirmation {
                Confirmation::Round(id) => self.confirmed >= Some(id),
                Confirmation::Witness => true,
                // Its answer could be taken back.
                Confirmation::Lease(_) => false,
            };
            let is_due = is_proven
                && read.position.visible <= applied
                && !waiting.contains(&name)
                && !self.cold.contains_key(&name);
            if is_due
                && std::mem::replace(&mut read.passing, Passing::Refused) != Passing::Refused
                && answer(read.head.reply_to, &bytes[read.start..read.end], read.position.unix_ms)
            {
                runtime::mark!("read.passes_long_read");
                self.answered.extend(reads.remove(waiting.len()).map(|read| read.head.deadline));
            } else {
                waiting.push(name);
            }
        }
    }

    /// Takes the deadlines of the reads that were answered since the last call.
    pub(crate) fn take_answered(&mut self) -> std::vec::Drain<'_, Time> {
        self.answered.drain(..)
    }

    /// Whether answers of this turn rely on a lease.
    pub(crate) fn has_tentative(&self) -> bool {
        !self.tentative.is_empty()
    }

    /// Makes the tentative answers final: the lease still held after they were given.
    pub(crate) fn settle(&mut self) {
        self.tentative.clear();
        self.trim();
    }

    /// Takes the tentative answers back, because the lease has ended. Their reads go to the front and wait
    /// for the round that confirms `id`.
    pub(crate) fn retry_tentative(&mut self, id: ReadId, mut cancel: impl FnMut(usize)) {
        while let Some((place, read)) = self.tentative.pop() {
            cancel(place);
            self.line_of(read.head.reply_to)
                .reads
                .push_front(WaitingRead { confirmation: Confirmation::Round(id), ..read });
        }
    }

    fn trim(&mut self) {
        if self.tentative.is_empty() {
            self.independent.trim();
            self.ordered.trim();
        }
    }

    /// Takes out all waiting reads, in their order of arrival.
    pub(crate) fn take_all(&mut self) -> Vec<Unserved> {
        self.wake(|_| true);
        let mut all = Vec::new();
        for Line { reads, bytes, .. } in [&mut self.independent, &mut self.ordered].map(std::mem::take) {
            all.extend(reads.into_iter().map(
                |WaitingRead { head, number, position, start, end, command, .. }| {
                    (
                        number,
                        Unserved {
                            at: position.at,
                            request: Request { head, bytes: bytes[start..end].to_vec() },
                            command,
                        },
                    )
                },
            ));
        }
        (self.confirmed, self.barrier) = (None, Index::ZERO);
        all.sort_by_key(|(number, _)| *number);
        all.into_iter().map(|(_, read)| read).collect()
    }

    /// Removes the oldest reads as far as their deadlines have passed, and passes each to `expired`.
    pub(crate) fn expire(&mut self, now: Time, mut expired: impl FnMut(ReplyTo)) {
        self.wake(|cold| cold.reads[0].0.head.deadline <= now);
        for line in [&mut self.independent, &mut self.ordered] {
            while line.reads.front().is_some_and(|read| read.head.deadline <= now) {
                expired(line.pop_front().head.reply_to);
            }
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.independent.reads.is_empty() && self.ordered.reads.is_empty() && self.cold.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use raft::{GroupId, Term};

    use super::*;

    fn push(reads: &mut ReadQueue, call: u64, by_lease: bool, at: u64) {
        let reply_to = ReplyTo::Handle { call };
        let head = RequestHead::new(GroupId(1), Kind::Read, reply_to, Time(9));
        let confirmation = if by_lease { Confirmation::Lease } else { Confirmation::Round };
        reads.push(head, confirmation(ReadId(call)), position(at), |out| {
            out.push(u8::try_from(call).unwrap())
        });
    }

    fn served(reads: &mut ReadQueue, applied: u64, next_commits: bool) -> Vec<u8> {
        let mut seen = Vec::new();
        reads.serve(
            (Index(applied), next_commits),
            |query, _| query == [EXPIRED],
            |_| {},
            |_, query| {
                seen.push(query[0]);
                Some(seen.len() - 1)
            },
        );
        seen
    }

    const NONE: [u8; 0] = [];
    const EXPIRED: u8 = 255;

    fn position(at: u64) -> Position {
        Position { at: EntryId::new(Term(1), Index(at)), visible: Index(at), unix_ms: 0 }
    }

    fn push_independent(reads: &mut ReadQueue, query: &[u8], confirmation: Confirmation) {
        let ticket = crate::request::Ticket {
            class: crate::request::Class::IndependentRead,
            ..ReplyTo::whole(runtime::SocketId::NONE, 0).ticket().unwrap()
        };
        let head = RequestHead::new(GroupId(1), Kind::Read, ReplyTo::Client(ticket), Time(9));
        reads
            .push(head, confirmation, Position { visible: Index(5), ..position(7) }, |out| out.extend(query));
    }

    #[test]
    fn an_independent_read_passes_writes_and_ordered_reads_unless_its_key_has_expired() {
        let mut reads = ReadQueue::default();
        push(&mut reads, 1, false, 7);
        push_independent(&mut reads, &[2], Confirmation::Round(ReadId(2)));
        push_independent(&mut reads, &[EXPIRED], Confirmation::Witness);
        assert_eq!(served(&mut reads, 5, true), NONE, "an earlier entry is no proof");
        assert_eq!(served(&mut reads, 5, false), NONE, "nor is the witness of another read");
        reads.confirm(ReadId(2));
        assert_eq!(served(&mut reads, 4, false), NONE);
        assert_eq!(served(&mut reads, 5, false), [2]);
        assert_eq!(served(&mut reads, 7, false), [EXPIRED, 1]);
    }

    #[test]
    fn a_witnessed_answer_is_taken_back_with_the_leased_one_before_it() {
        let mut reads = ReadQueue::default();
        push_independent(&mut reads, &[1], Confirmation::Lease(ReadId(1)));
        push_independent(&mut reads, &[2], Confirmation::Witness);
        reads.confirm(ReadId(1));
        assert_eq!(served(&mut reads, 5, false), [1, 2]);
        reads.retry_tentative(ReadId(2), |_| {});
        assert_eq!(served(&mut reads, 7, true), [1, 2]);
    }

    #[test]
    fn a_queue_that_is_never_empty_does_not_grow() {
        let mut reads = ReadQueue::default();
        for number in 1..100 {
            push_independent(&mut reads, &vec![number; 100_000], Confirmation::Round(ReadId(number.into())));
            assert_eq!(served(&mut reads, 7, false).pop(), (number > 1).then_some(number - 1));
            reads.confirm(ReadId(number.into()));
        }
        assert!(reads.independent.bytes.len() < 2 * BYTES_KEPT_MAX);
    }

    #[test]
    fn a_decided_answer_goes_to_the_next_leader_as_its_command() {
        let mut reads = ReadQueue::default();
        let head = RequestHead::new(GroupId(1), Kind::Read, ReplyTo::Nobody, Time(0));
        for (index, query) in [(1, "answer 1"), (2, "answer 2")] {
            reads
                .push(head, Confirmation::Round(ReadId(1)), position(index), |out| out.extend(query.bytes()));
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
        assert!(reads.is_empty() && !reads.has_tentative() && reads.ordered.bytes.is_empty());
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
            reads.serve(
                (Index(0), true),
                |query, _| query == [EXPIRED],
                fetch,
                |_, query| {
                    if answered == room {
                        return None;
                    }
                    answered += 1;
                    assert!(
                        prefetched.borrow().contains(&query[0])
                            && prefetched.borrow().len() <= answered - 1 + PREFETCHED_MAX
                    );
                    Some(answered)
                },
            );
        }
        assert_eq!(prefetched.into_inner(), (1..=20).collect::<Vec<u8>>());
    }

    #[test]
    fn reads_beyond_a_full_turn_are_answered_in_the_next() {
        let mut reads = ReadQueue::default();
        (1..=3).for_each(|call| push(&mut reads, call, false, 0));
        let mut room = 2;
        let all = reads.serve(
            (Index(0), true),
            |query, _| query == [EXPIRED],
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
        assert!(!reads.has_tentative() && reads.ordered.bytes.is_empty());
    }

    #[test]
    fn a_read_before_an_entry_that_commits_needs_no_lease() {
        let mut reads = ReadQueue::default();
        push(&mut reads, 1, true, 0);
        assert_eq!(served(&mut reads, 0, true), [1]);
        assert!(!reads.has_tentative());
    }
}

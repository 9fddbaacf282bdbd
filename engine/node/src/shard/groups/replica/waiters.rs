//! Writers that wait for the entries of this replica's proposals to be applied.
//!
//! A replica that steps down takes no further request until it knows which of its entries have committed. So the
//! waiters are in the order of their indexes.

use std::collections::VecDeque;

use raft::{EntryId, Index, Term, Time};
use runtime::SocketId;

use crate::request::{Purpose, ReplyTo, Ticket};

/// A writer, and the entry it waits for.
pub(crate) struct Waiter {
    pub(crate) id: EntryId,
    pub(crate) to: ReplyTo,
    pub(crate) deadline: Time,
}

impl Waiter {
    fn socket(&self) -> Option<SocketId> {
        self.to.ticket().map(|ticket| ticket.socket)
    }
}

/// The waiters of one group.
#[derive(Default)]
pub(crate) struct Waiters {
    list: VecDeque<Waiter>,
    /// The entries at which the waiters of another connection begin.
    arrivals: VecDeque<Index>,
    /// The deadlines of answered writes, until the latency metrics take them.
    answered: Vec<Time>,
    /// The newest entry whose writer has been told that the outcome is unknown.
    given_up: Option<EntryId>,
}

impl Waiters {
    /// Adds the waiter for the newest entry.
    #[inline(always)] // its argument would travel through memory
    pub(crate) fn add(&mut self, waiter: Waiter) {
        runtime::assert_in_tests!(self.list.back().is_none_or(|last| last.id.index < waiter.id.index));
        let bundled = if let ReplyTo::Client(Ticket { purpose: Purpose::Bundle(count), .. }) = waiter.to {
            count
        } else {
            0
        };
        if bundled > 0 || self.list.back().is_none_or(|last| last.socket() != waiter.socket()) {
            let oldest = self.oldest().map_or(Index(u64::MAX), |oldest| oldest.index);
            while self.arrivals.front().is_some_and(|index| *index < oldest) {
                self.arrivals.pop_front();
            }
            (0..bundled.max(1)).for_each(|_| self.arrivals.push_back(waiter.id.index));
        }
        self.list.push_back(waiter);
    }

    /// About how many connections wait for entries behind `index`. Other nodes and the library count as one.
    pub(crate) fn connections_behind(&self, index: Index) -> usize {
        self.arrivals.len() - self.arrivals.partition_point(|arrival| *arrival <= index)
    }

    /// Takes the deadlines of the writes that were answered since the last call.
    pub(crate) fn take_answered(&mut self) -> std::vec::Drain<'_, Time> {
        self.answered.drain(..)
    }

    /// Takes the waiter for the committed entry `id`, if any. `lost` gets the waiters whose entries were
    /// overwritten and will never commit.
    #[inline(always)]
    pub(crate) fn take(&mut self, id: EntryId, mut lost: impl FnMut(ReplyTo)) -> ReplyTo {
        let mut found = ReplyTo::Nobody;
        while self.list.front().is_some_and(|front| front.id.index <= id.index)
            && let Some(waiter) = self.list.pop_front()
        {
            if waiter.id == id {
                found = waiter.to;
                if !found.is_for_cluster() {
                    self.answered.push(waiter.deadline);
                }
            } else {
                lost(waiter.to);
            }
        }
        found
    }

    /// The waiter for the entry `id`, if that is the oldest one.
    pub(crate) fn peek(&self, id: EntryId) -> Option<ReplyTo> {
        self.list.front().filter(|waiter| waiter.id == id).map(|waiter| waiter.to)
    }

    /// Drops the waiters up to `to`, whose results this replica will never know.
    pub(crate) fn drop_to(&mut self, to: Index, mut dropped: impl FnMut(ReplyTo)) {
        while self.list.front().is_some_and(|waiter| waiter.id.index <= to)
            && let Some(waiter) = self.list.pop_front()
        {
            self.given_up = Some(waiter.id);
            dropped(waiter.to);
        }
    }

    /// Removes the waiters whose deadline has passed. Their entries may still commit.
    pub(crate) fn expire(&mut self, now: Time, mut expired: impl FnMut(ReplyTo)) {
        let is_expired = |waiter: &Waiter| waiter.deadline <= now;
        while self.list.front().is_some_and(is_expired)
            && let Some(waiter) = self.list.pop_front()
        {
            self.given_up = Some(waiter.id);
            expired(waiter.to);
        }
    }

    /// The newest entry that has a waiter.
    pub(crate) fn newest(&self) -> Option<EntryId> {
        self.list.back().map(|waiter| waiter.id)
    }

    /// The newest entry that has a waiter, or that may commit although its waiter has been given up.
    pub(crate) fn newest_write(&self) -> Option<EntryId> {
        self.newest().or(self.given_up.filter(|_| !runtime::mutant!("read.behind_given_up_write")))
    }

    /// The newest entry of `term` whose writer has been told that the outcome is unknown.
    pub(crate) fn given_up_in(&self, term: Term) -> Index {
        self.given_up.filter(|entry| entry.term == term).map_or(Index::ZERO, |entry| entry.index)
    }

    /// The oldest entry that has a waiter.
    pub(crate) fn oldest(&self) -> Option<EntryId> {
        self.list.front().map(|waiter| waiter.id)
    }

    /// Takes out the waiters for entries of the terms before `term`.
    pub(crate) fn take_before(&mut self, term: Term) -> impl Iterator<Item = Waiter> {
        let count = self.list.partition_point(|waiter| waiter.id.term < term);
        self.list.drain(..count)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    #[cfg(feature = "simulation")]
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiters(of: &[(u64, u64)]) -> Waiters {
        let mut waiters = Waiters::default();
        for (call, (term, index)) in of.iter().enumerate() {
            let (to, deadline) = (ReplyTo::Handle { call: call as u64 }, Time(call as u64));
            waiters.add(Waiter { id: EntryId::new(Term(*term), Index(*index)), to, deadline });
        }
        waiters
    }

    fn call(to: ReplyTo) -> u64 {
        let ReplyTo::Handle { call } = to else { panic!("{to:?}") };
        call
    }

    /// The call that the entry answers, and the calls that are lost.
    fn taken(waiters: &mut Waiters, term: u64, index: u64) -> (Option<u64>, Vec<u64>) {
        let mut lost = Vec::new();
        let found = waiters.take(EntryId::new(Term(term), Index(index)), |to| lost.push(call(to)));
        ((found != ReplyTo::Nobody).then(|| call(found)), lost)
    }

    #[test]
    fn a_waiter_whose_entry_was_overwritten_is_lost() {
        let mut waiters = waiters(&[(2, 5), (2, 6), (2, 7)]);
        assert_eq!(taken(&mut waiters, 1, 4), (None, vec![]));
        assert_eq!(taken(&mut waiters, 2, 5), (Some(0), vec![]));
        assert_eq!(taken(&mut waiters, 3, 6), (None, vec![1]));
        assert_eq!(taken(&mut waiters, 2, 8), (None, vec![2]));
        assert!(waiters.is_empty());
    }

    #[test]
    fn deadlines_and_snapshots_remove_only_their_waiters() {
        let mut waiters = waiters(&[(3, 47), (3, 48), (3, 49), (3, 50)]);
        let mut expired = Vec::new();
        waiters.expire(Time(1), |to| expired.push(call(to)));
        assert_eq!(expired, [0, 1]);
        let mut dropped = Vec::new();
        waiters.drop_to(Index(49), |to| dropped.push(call(to)));
        assert_eq!(dropped, [2]);
        waiters.expire(Time(9), |to| dropped.push(call(to)));
        assert_eq!((dropped, waiters.is_empty()), (vec![2, 3], true));
    }
}

//! Writers that wait for the entries of this replica's proposals to be applied.
//!
//! A replica that steps down does not know which of its entries will commit. If it leads again, its new
//! entries may reuse their indexes. So the waiters are ordered by index, not by arrival.

use std::collections::VecDeque;

use raft::{EntryId, Index, Time};

use crate::request::ReplyTo;

/// A writer, and the entry it waits for.
pub(crate) struct Waiter {
    pub(crate) id: EntryId,
    pub(crate) to: ReplyTo,
    pub(crate) deadline: Time,
}

/// The waiters of one group.
#[derive(Default)]
pub(crate) struct Waiters {
    /// Ordered by index, then by term.
    list: VecDeque<Waiter>,
    /// The list may be out of deadline order.
    is_unordered: bool,
    /// The deadlines of answered writes, until the latency metrics take them.
    answered: Vec<Time>,
}

impl Waiters {
    /// Adds a waiter for an entry of the newest term.
    pub(crate) fn add(&mut self, waiter: Waiter) {
        let in_order = |last: &Waiter| last.id.index < waiter.id.index;
        if self.list.back().is_none_or(in_order) {
            return self.list.push_back(waiter);
        }
        runtime::mark!("write.waits_among_older");
        self.is_unordered = true;
        let place = self.list.partition_point(|other| other.id.index <= waiter.id.index);
        self.list.insert(place, waiter);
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
            let is_match = waiter.id == id
                || waiter.id.index == id.index && runtime::mutant!("write.wrong_entry_answers");
            if is_match && found == ReplyTo::Nobody {
                found = waiter.to;
                self.answered.push(waiter.deadline);
            } else {
                lost(waiter.to);
            }
        }
        found
    }

    /// Drops the waiters up to `to`, whose results this replica will never know.
    pub(crate) fn drop_to(&mut self, to: Index, mut dropped: impl FnMut(ReplyTo)) {
        while self.list.front().is_some_and(|waiter| waiter.id.index <= to)
            && let Some(waiter) = self.list.pop_front()
        {
            dropped(waiter.to);
        }
    }

    /// Removes the waiters whose deadline has passed. Their entries may still commit.
    pub(crate) fn expire(&mut self, now: Time, mut expired: impl FnMut(ReplyTo)) {
        let is_expired = |waiter: &Waiter| waiter.deadline <= now;
        if self.is_unordered {
            self.list.retain(|waiter| {
                if is_expired(waiter) {
                    expired(waiter.to);
                }
                !is_expired(waiter)
            });
            self.is_unordered = !self.list.is_empty();
            return;
        }
        while self.list.front().is_some_and(is_expired)
            && let Some(waiter) = self.list.pop_front()
        {
            expired(waiter.to);
        }
    }

    /// The newest entry that has a waiter.
    pub(crate) fn newest(&self) -> Option<EntryId> {
        self.list.iter().map(|waiter| waiter.id).max()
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
    use raft::Term;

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
    fn waiters_of_two_terms_at_one_index_are_distinguished() {
        // Two entries of term 3 are undecided when term 5 begins at the index of the first.
        let mut waiters = waiters(&[(3, 48), (3, 49), (5, 48), (5, 49), (5, 50)]);
        assert_eq!(waiters.newest(), Some(EntryId::new(Term(5), Index(50))));
        assert_eq!(
            taken(&mut waiters, 5, 48),
            (Some(2), vec![0]),
            "the waiter of the newer term is not lost"
        );
        assert_eq!(taken(&mut waiters, 5, 49), (Some(3), vec![1]));
        assert_eq!(taken(&mut waiters, 5, 50), (Some(4), vec![]));
    }

    #[test]
    fn deadlines_and_snapshots_remove_only_their_waiters() {
        let mut waiters = waiters(&[(3, 48), (3, 49), (5, 48), (5, 50)]);
        let mut expired = Vec::new();
        waiters.expire(Time(1), |to| expired.push(call(to)));
        assert_eq!(expired, [0, 1], "though 2 stands before 1");
        let mut dropped = Vec::new();
        waiters.drop_to(Index(49), |to| dropped.push(call(to)));
        assert_eq!(dropped, [2]);
        waiters.expire(Time(9), |to| dropped.push(call(to)));
        assert_eq!((dropped, waiters.is_empty()), (vec![2, 3], true));
    }
}

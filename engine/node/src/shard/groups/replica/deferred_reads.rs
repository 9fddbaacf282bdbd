//! Reads that were unanswered when their leader stepped down, and that precede writes which it had proposed.
//!
//! One connection's requests take effect in the order sent. The new leader may still commit the writes, and a
//! read that is retried there could see them. So the read waits here, for the entry after its position:
//! - If that entry is of the read's term, the read is answered just before it is applied. The state then has
//!   every write that was acknowledged before the read arrived, because those precede the entry in the log.
//! - If it is of another term, the writes are lost, and the read is refused with them.
//!
//! Reads that precede no write are retried at the new leader.

use std::collections::VecDeque;

use raft::{EntryId, Index, Time};

use crate::request::{ReplyTo, Request};

/// The deferred reads of one group, by log position and then in order of arrival.
#[derive(Default)]
pub(crate) struct DeferredReads(VecDeque<(EntryId, Request)>);

pub(crate) fn precedes_write(at: EntryId, newest: Option<EntryId>) -> bool {
    newest.is_some_and(|newest| newest.term == at.term && newest.index > at.index)
}

impl DeferredReads {
    /// Keeps the reads that precede a write of their term, and returns the others. Each read comes with the
    /// term and last index at its arrival. `newest` is the newest entry that a writer waits for.
    pub(crate) fn keep(&mut self, reads: Vec<(EntryId, Request)>, newest: Option<EntryId>) -> Vec<Request> {
        let mut rest = Vec::new();
        for (at, request) in reads {
            if precedes_write(at, newest) && !runtime::mutant!("read.behind_later_writes") {
                runtime::mark!("read.left_behind");
                // Reads of an earlier term may wait at indexes that were reused since.
                let place = self.0.partition_point(|(other, _)| other.index <= at.index);
                self.0.insert(place, (at, request));
            } else {
                rest.push(request);
            }
        }
        rest
    }

    /// Hands out the reads that precede the entry `next`: to be answered (`true`) or refused (`false`). Stops
    /// and returns false when `answer` does.
    pub(crate) fn settle(&mut self, next: EntryId, mut answer: impl FnMut(&Request, bool) -> bool) -> bool {
        while let Some((at, request)) = self.0.front().filter(|(at, _)| at.index < next.index) {
            if !answer(request, at.term == next.term) {
                return false;
            }
            self.0.pop_front();
        }
        true
    }

    /// Drops the reads before `to`, where a snapshot was installed. The states that they need were skipped.
    pub(crate) fn drop_before(&mut self, to: Index, mut dropped: impl FnMut(ReplyTo)) {
        while self.0.front().is_some_and(|(at, _)| at.index < to)
            && let Some((_, request)) = self.0.pop_front()
        {
            dropped(request.head.reply_to);
        }
    }

    /// Removes the reads whose deadline has passed, and passes each to `expired`.
    pub(crate) fn expire(&mut self, now: Time, mut expired: impl FnMut(ReplyTo)) {
        self.0.retain(|(_, request)| {
            let is_expired = request.head.deadline <= now;
            if is_expired {
                expired(request.head.reply_to);
            }
            !is_expired
        });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use raft::{GroupId, Term};

    use super::*;
    use crate::request::{Kind, RequestHead};

    fn id(term: u64, index: u64) -> EntryId {
        EntryId::new(Term(term), Index(index))
    }

    /// Reads that arrived at these positions, numbered in order.
    fn reads(places: &[EntryId]) -> Vec<(EntryId, Request)> {
        let request = |call: usize| {
            let (reply_to, deadline) = (ReplyTo::Handle { call: call as u64 }, Time(call as u64));
            let head =
                RequestHead { group: GroupId(1), kind: Kind::Read, reply_to, deadline, proxied: false };
            Request { head, bytes: Vec::new() }
        };
        places.iter().enumerate().map(|(call, at)| (*at, request(call))).collect()
    }

    fn call(to: ReplyTo) -> u64 {
        let ReplyTo::Handle { call } = to else { panic!("{to:?}") };
        call
    }

    fn settled(deferred: &mut DeferredReads, next: EntryId) -> Vec<(u64, bool)> {
        let mut settled = Vec::new();
        assert!(deferred.settle(next, |request, is_same_term| {
            settled.push((call(request.head.reply_to), is_same_term));
            true
        }));
        settled
    }

    #[test]
    fn a_read_before_writes_waits_for_them_and_the_others_are_retried() {
        let mut deferred = DeferredReads::default();
        let rest = deferred.keep(reads(&[id(2, 5), id(2, 5), id(2, 7), id(2, 8)]), Some(id(2, 8)));
        assert_eq!(rest.iter().map(|read| call(read.head.reply_to)).collect::<Vec<_>>(), [3]);
        assert_eq!(settled(&mut deferred, id(1, 5)), [], "they have to see this");
        assert_eq!(settled(&mut deferred, id(2, 6)), [(0, true), (1, true)]);
        assert_eq!(settled(&mut deferred, id(2, 7)), []);
        assert_eq!(settled(&mut deferred, id(3, 8)), [(2, false)], "the write is lost, and the read with it");
        assert!(deferred.is_empty());
    }

    #[test]
    fn writes_of_an_earlier_term_keep_no_read() {
        let mut deferred = DeferredReads::default();
        assert_eq!(deferred.keep(reads(&[id(2, 5)]), Some(id(1, 9))).len(), 1);
        assert_eq!(deferred.keep(reads(&[id(2, 5)]), None).len(), 1);
        assert!(deferred.is_empty());
    }

    #[test]
    fn reads_of_two_terms_are_settled_separately() {
        let mut deferred = DeferredReads::default();
        let _ = deferred.keep(reads(&[id(3, 48)]), Some(id(3, 49)));
        let _ = deferred.keep(reads(&[id(5, 46), id(5, 47)]), Some(id(5, 48)));
        assert_eq!(settled(&mut deferred, id(5, 47)), [(0, true)], "it came later and stands before");
        assert_eq!(settled(&mut deferred, id(5, 48)), [(1, true)]);
        assert_eq!(settled(&mut deferred, id(5, 49)), [(0, false)]);
    }

    #[test]
    fn a_full_turn_keeps_the_rest_and_snapshots_and_deadlines_drop_them() {
        let mut deferred = DeferredReads::default();
        let _ = deferred.keep(reads(&[id(2, 5), id(2, 5), id(2, 7), id(2, 9)]), Some(id(2, 10)));
        let mut room = 1;
        assert!(!deferred.settle(id(2, 6), |_, _| {
            room -= 1;
            room >= 0
        }));
        assert_eq!(deferred.0.len(), 3);
        let mut dropped = Vec::new();
        deferred.drop_before(Index(7), |to| dropped.push(call(to)));
        deferred.expire(Time(2), |to| dropped.push(call(to)));
        assert_eq!((dropped, deferred.0.len()), (vec![1, 2], 1));
    }
}

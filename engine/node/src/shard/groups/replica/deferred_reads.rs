//! Reads that were unanswered when their leader stepped down, and that precede writes which it had proposed.
//!
//! One connection's requests take effect in the order sent. The new leader may still commit the writes, and a
//! read that is retried there could see them. So the read waits here, for the entry after its position:
//! - If that entry is of the read's term, the read is answered just before it is applied. The state then has
//!   every write that was acknowledged before the read arrived, because those precede the entry in the log.
//! - If it is of another term, the writes are lost, and the read is retried with them (`deposed.rs`).
//!
//! Reads that precede no write are retried at the new leader. A follower defers the reads that it takes over from a lost leader
//! in the same way (`claiming.rs`).

use std::collections::VecDeque;

use raft::{EntryId, Index, Term, Time};

use super::reads::Unserved;
use crate::request::{ReplyTo, Request};

/// The deferred reads of one group, by log position and then in order of arrival.
#[derive(Default)]
pub(crate) struct DeferredReads(VecDeque<Unserved>);

impl DeferredReads {
    /// Keeps the reads that precede a write of their term, and returns the others. `newest` is the entry of the newest write.
    pub(crate) fn keep(&mut self, reads: Vec<Unserved>, newest: Option<EntryId>) -> Vec<Request> {
        let mut rest = Vec::new();
        for read in reads {
            let precedes_write =
                newest.is_some_and(|newest| newest.term == read.at.term && newest.index > read.at.index);
            if precedes_write && !runtime::mutant!("read.behind_later_writes") {
                runtime::mark!("read.left_behind");
                self.0.push_back(read);
            } else {
                rest.push(read.into_request());
            }
        }
        rest
    }

    /// Adds a read for the state at `at`, the last applied entry.
    pub(crate) fn add(&mut self, at: EntryId, request: Request) {
        self.0.push_back(Unserved { at, request, command: None });
    }

    /// Takes out the reads of the terms before `term`, as requests for the next leader.
    pub(crate) fn take_before(&mut self, term: Term) -> impl Iterator<Item = (EntryId, Request)> {
        let count = self.0.partition_point(|read| read.at.term < term);
        self.0.drain(..count).map(|read| (read.at, read.into_request()))
    }

    /// Hands out the reads that precede the entry `next`: to be answered (`true`) or refused (`false`). Stops
    /// and returns false when `answer` does.
    pub(crate) fn settle(&mut self, next: EntryId, mut answer: impl FnMut(&Request, bool) -> bool) -> bool {
        while let Some(read) = self.0.front().filter(|read| read.at.index < next.index) {
            if !answer(&read.request, read.at.term == next.term) {
                return false;
            }
            self.0.pop_front();
        }
        true
    }

    /// Drops the reads before `to`, whose states this replica will not have.
    pub(crate) fn drop_before(&mut self, to: Index, mut dropped: impl FnMut(ReplyTo)) {
        while self.0.front().is_some_and(|read| read.at.index < to)
            && let Some(read) = self.0.pop_front()
        {
            dropped(read.request.head.reply_to);
        }
    }

    /// Removes the reads whose deadline has passed, and passes each to `expired`.
    pub(crate) fn expire(&mut self, now: Time, mut expired: impl FnMut(ReplyTo)) {
        self.0.retain(|Unserved { request, .. }| {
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
    use raft::GroupId;

    use super::*;
    use crate::request::{Kind, RequestHead};

    fn id(term: u64, index: u64) -> EntryId {
        EntryId::new(Term(term), Index(index))
    }

    /// Reads that arrived at these positions, numbered in order.
    fn reads(places: &[EntryId]) -> Vec<Unserved> {
        let request = |call: usize| {
            let (reply_to, deadline) = (ReplyTo::Handle { call: call as u64 }, Time(call as u64));
            let head = RequestHead::new(GroupId(1), Kind::Read, reply_to, deadline);
            Request { head, bytes: Vec::new() }
        };
        places
            .iter()
            .enumerate()
            .map(|(call, at)| Unserved { at: *at, request: request(call), command: None })
            .collect()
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

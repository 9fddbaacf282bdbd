//! The requests of a leader that has stepped down. Its writes keep waiting, because their entries may still commit. The first entry
//! of a later term tells which never will, and those go to the new leader.

use net::ranges::RangeVersion;
use raft::{Check, EntryId, Index, Term};
use raftlog::{Cached, Log};
use runtime::Disk;

use super::Replica;
use crate::request::{Kind, Lane, ReplyTo, Request, RequestHead};
use crate::shard::answers::Answers;
use crate::shard::groups::router::{Gate, Router};

impl Replica {
    /// Handles the loss of leadership.
    pub(crate) fn stepped_down<D: Disk>(&mut self, router: &mut Router, log: &Log<D>) {
        self.time.entry.index = Index::ZERO; // that entry may never be applied
        self.decisions.unlogged.clear();
        router.outdate_kills();
        self.hold_waiting(router);
        self.leader = None;
        self.keep_entries(log);
        self.defer_reads(router);
    }

    /// Has the reads that precede writes wait for those. The other reads are retried at the new leader, behind the writes that
    /// turn out to be lost.
    pub(super) fn defer_reads(&mut self, router: &mut Router) {
        let reads = self.deferred_reads.keep(self.reads.take_all(), self.waiters.newest_write());
        router.hold_in_front(reads);
        let is_in_doubt = !self.waiters.is_empty() || !self.deferred_reads.is_empty();
        router.set_gate(if is_in_doubt { Gate::AwaitsOwnWrites } else { Gate::Open });
    }

    /// Keeps the entries that writers wait for, before those of another leader replace them in the log.
    pub(super) fn keep_entries<D: Disk>(&mut self, log: &Log<D>) {
        let (Some(oldest), Some(newest)) = (self.waiters.oldest(), self.waiters.newest()) else { return };
        if self.kept.is_empty() {
            let _: Cached = log.cached(self.group, oldest.index, newest.index, usize::MAX, &mut self.kept);
            if !runtime::mutant!("write.unissued_is_refused") {
                log.copy_unissued(self.group, &mut self.kept);
            }
        }
    }

    /// Retries the requests that wait for entries of the terms before `term`, whose first entry is applied next.
    pub(super) fn retry_lost(&mut self, router: &mut Router, term: Term, answers: &mut Answers) {
        let is_own_term = self.waiters.oldest().is_some_and(|oldest| oldest.term >= term);
        if router.gate() == Gate::Open || is_own_term || runtime::mutant!("write.lost_is_refused") {
            return;
        }
        let kept = std::mem::take(&mut self.kept);
        let entries = kept.iter().flat_map(|bytes| raft::entries(bytes, Check::Shape)).flatten();
        let mut entries = entries.peekable();
        let (mut again, mut decided) = (Vec::new(), self.decisions.take_before(term).into_iter().peekable());
        for waiter in self.waiters.take_before(term) {
            while entries.next_if(|entry| entry.id < waiter.id).is_some() {}
            while decided.next_if(|answer| answer.entry.index < waiter.id.index).is_some() {}
            let (kind, bytes) = match decided.next_if(|answer| answer.entry == waiter.id) {
                Some(answer) => (Kind::Decide, Some(answer.command)),
                None => (
                    Kind::Write,
                    entries.next_if(|entry| entry.id == waiter.id).map(|entry| entry.command.to_vec()),
                ),
            };
            let is_forwarded = matches!(waiter.to, ReplyTo::Peer { .. });
            let head = RequestHead {
                group: self.group,
                kind,
                reply_to: waiter.to,
                deadline: waiter.deadline,
                is_forwarded,
                version: if waiter.to.lane() == Lane::Step { RangeVersion::ANY } else { self.range_version },
            };
            match bytes.filter(|_| !is_forwarded) {
                Some(bytes) => again.push((waiter.id, Request { head, bytes })),
                // An entry that had left the log's cache was not kept.
                None => answers.retry_or_refuse(waiter.to),
            }
        }
        runtime::mark!("write.lost_and_retried", !again.is_empty());
        for (at, request) in self.deferred_reads.take_before(term) {
            let to = request.head.reply_to;
            if request.head.is_forwarded { answers.retry_or_refuse(to) } else { again.push((at, request)) }
        }
        // A read stands behind the write of its index.
        again.sort_by_key(|(at, _): &(EntryId, Request)| at.index);
        router.hold_in_front(again.into_iter().map(|(_, request)| request).collect());
    }
}

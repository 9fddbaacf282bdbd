//! A planned move of leadership takes along what the application has in the leader's memory only.
//!
//! Once its whole log is applied the leader takes no more requests, and sends its [`Handover`] with the call to campaign. The next
//! leader runs the queries just before its first entry. A handover that comes later than that is dropped.

use raft::{EntryId, NodeId, Time};

use super::Replica;
use crate::app::{Decided, Matter};
use crate::request::handover::Handover;
use crate::request::{Kind, Request, RequestHead};
use crate::shard::groups::leader::Succession;

impl Replica {
    /// The handover that is due, with its receiver.
    #[inline]
    pub(crate) fn take_handover(&mut self) -> Option<(NodeId, Handover)> {
        let to = self.raft.transfer_target().filter(|_| self.has_applied_all() && !self.is_busy());
        let Some(to) = to else {
            self.leader_mut()?.follow_succession(Succession::Unplanned);
            return None;
        };
        let succession =
            if self.reads.is_empty() { Succession::Final(to) } else { Succession::Provisional(to) };
        if !self.as_leader().follow_succession(succession) || runtime::mutant!("watch.stays_with_leader") {
            return None;
        }
        let reads = self.machine.inspect(|machine| machine.decide(0, Matter::Handover))?;
        let query = |read| if let Decided::Read { query, .. } = read { Some(query) } else { None };
        let queries: Vec<_> = reads.into_iter().filter_map(query).collect();
        let at = EntryId::new(self.raft.term(), self.raft.last());
        (!queries.is_empty()).then_some((to, Handover { group: self.group, at, queries }))
    }

    /// Queues the queries of a handover for the state before `first`, the first entry of a term.
    pub(super) fn inherit(&mut self, first: EntryId) {
        let Some(Handover { at, queries, .. }) = self.inherited.take().map(|handover| *handover) else {
            return;
        };
        let is_same_state = at.index.next() == first.index && self.raft.term_at(at.index) == Some(at.term);
        if is_same_state && self.raft.is_leader() {
            runtime::mark!("watch.inherited");
            let head = RequestHead { kind: Kind::Read, ..RequestHead::own(self.group, Time::NEVER) };
            let before = EntryId::new(first.term, at.index);
            queries.into_iter().for_each(|bytes| self.deferred_reads.add(before, Request { head, bytes }));
        }
    }

    /// Keeps the handover of the leader that it is to succeed.
    pub(crate) fn keep_handover(&mut self, handover: Handover) {
        self.inherited = Some(Box::new(handover));
    }
}

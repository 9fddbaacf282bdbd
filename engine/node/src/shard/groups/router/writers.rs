//! Which client of this node has sent an entry. Clients that cache keys may ask not to hear of their own writes.
//!
//! An entry that has a waiter here names its client by that. Another one names a forwarded request in its metadata, and the leader's
//! answer has ended that request already. So the clients of forwarded writes are kept until their entries come.

use std::collections::VecDeque;

use raft::Term;

use crate::request::ReplyTo;

/// The most writes that are kept, as some never get an entry. The client of a forgotten one hears of its own write.
const KEPT_MAX: usize = 16_384;

/// The clients of a router's forwarded writes.
#[derive(Default)]
pub(crate) struct Writers {
    /// This shard's number, while some client of the node wants to know which keys change.
    pub(crate) wanted_on: Option<u16>,
    /// The term and number of each request, oldest first.
    forwarded: VecDeque<((Term, u64), ReplyTo)>,
}

impl Writers {
    /// Keeps the client of an identified write.
    pub(crate) fn push(&mut self, request: (Term, u64), to: ReplyTo) {
        if self.forwarded.len() == KEPT_MAX {
            self.forwarded.pop_front();
        }
        self.forwarded.push_back((request, to));
    }

    /// The client of a request, after all earlier ones are forgotten.
    pub(crate) fn find(&mut self, request: (Term, u64)) -> Option<ReplyTo> {
        while self.forwarded.front().is_some_and(|(oldest, _)| *oldest < request) {
            self.forwarded.pop_front();
        }
        self.forwarded.front().filter(|(oldest, _)| *oldest == request).map(|(_, to)| *to)
    }
}

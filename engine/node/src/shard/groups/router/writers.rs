//! Which client of this node has sent an entry. Clients that cache keys may ask not to hear of their own writes.
//!
//! An entry that has a waiter here names its client by that. Another one names a forwarded request in its metadata, and the leader's
//! answer has ended that request already. So the clients of forwarded writes are kept until their entries come.

use std::collections::BTreeMap;

use raft::Term;

use crate::request::ReplyTo;

/// The most writes that are kept, as some never get an entry. The client of a forgotten one hears of its own write.
const KEPT_MAX: usize = 16_384;

/// The clients of a router's forwarded writes.
#[derive(Default)]
pub(crate) struct Writers {
    /// This shard's number, while some client of the node wants to know which keys change.
    pub(crate) wanted_on: Option<u16>,
    /// By the term and number of each request. Their entries may come in another order.
    forwarded: BTreeMap<(Term, u64), ReplyTo>,
    /// The request that was looked for last. One entry may have several events.
    last: Option<(Term, u64)>,
}

impl Writers {
    /// Keeps the client of an identified write.
    pub(crate) fn push(&mut self, request: (Term, u64), to: ReplyTo) {
        if self.forwarded.len() == KEPT_MAX {
            self.forwarded.pop_first();
        }
        self.forwarded.insert(request, to);
    }

    /// The client of a request. It is forgotten when another is looked for.
    pub(crate) fn find(&mut self, request: (Term, u64)) -> Option<ReplyTo> {
        if let Some(last) = self.last.replace(request).filter(|last| *last != request) {
            self.forwarded.remove(&last);
        }
        self.forwarded.get(&request).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_keeps_its_client_when_a_later_one_has_passed_it() {
        let mut writers = Writers::default();
        (1..=2).for_each(|number| writers.push((Term(1), number), ReplyTo::Nobody));
        let found = [2, 2, 1, 2].map(|number| writers.find((Term(1), number)).is_some());
        assert_eq!(found, [true, true, true, false]);
    }
}

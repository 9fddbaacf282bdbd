//! The commands that wait for a transaction. Those for the same ranges share one, and so its steps and entries: a **group commit**.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use machine::Machine;
use machine::call::request::{self, Id};
use net::steps::Claim;
use node::ordered::claim_of;
use node::request::ReplyTo;
use raft::Time;

use super::routes::{Route, Routes};
use crate::map::command::{Clause, Commit};
use crate::map::machine::MapMachine;

/// The most commands that share a transaction, and the most bytes of their requests.
const CALLS_MAX: usize = 64;
const BYTES_MAX: usize = 64 << 10;

/// A command over several ranges.
pub(super) struct Call {
    pub(super) commit: Commit,
    pub(super) id: Option<(Vec<u8>, u64)>,
    pub(super) to: ReplyTo,
    /// It gets no further attempt from then on.
    pub(super) until: Time,
}

impl Call {
    pub(super) fn id(&self) -> Option<Id<'_>> {
        self.id.as_ref().map(|(id, sequence)| (&id[..], *sequence))
    }

    /// Whether all of its parts get one revision. No other command may get one after its locks.
    pub(super) fn is_dated(&self) -> bool {
        self.commit.clauses.contains(&Clause::Dated)
    }
}

/// What commands must have in common: the ranges of their keys, and whether a full disk takes them.
type Likeness = (Vec<Route>, bool);

/// Commands that have no key in common.
#[derive(Default)]
struct Open {
    calls: Vec<Call>,
    claim: Claim,
    bytes: usize,
}

/// The commands of one transaction.
pub(super) struct Batch {
    pub(super) calls: Vec<Call>,
    /// While it lives, further commands of their kind gather.
    pub(super) turn: Rc<()>,
}

impl From<Vec<Call>> for Batch {
    fn from(calls: Vec<Call>) -> Batch {
        Batch { calls, turn: Rc::default() }
    }
}

/// Those of one shard.
#[derive(Default)]
pub(super) struct Gathering {
    open: BTreeMap<Likeness, Open>,
    /// The turn of the last batch of each kind.
    under_way: BTreeMap<Likeness, Weak<()>>,
    /// The batches that wait for nothing.
    pub(super) ready: Rc<RefCell<Vec<Batch>>>,
}

impl Gathering {
    /// Takes a command whose request has some `bytes`.
    pub(super) fn add(&mut self, call: Call, bytes: usize, routes: Option<&Routes>) {
        let alone = |call| self.ready.borrow_mut().push(vec![call].into());
        let Some(routes) = routes.filter(|_| bytes <= BYTES_MAX && !call.is_dated()) else {
            return alone(call);
        };
        let footprint = request::footprint::<MapMachine>(&call.commit, call.id());
        let mut ranges = Vec::from_iter(footprint.spans.iter().map(|span| routes.of(&span.start)));
        ranges.sort_unstable();
        ranges.dedup();
        let claim = claim_of(footprint);
        if claim.is_whole {
            return alone(call);
        }
        let open = self.open.entry((ranges, MapMachine::only_removes(&call.commit))).or_default();
        if open.claim.excludes(&claim) && !machine::mutant!("growing.rivals_share_transaction") {
            return alone(call);
        }
        if open.calls.len() == CALLS_MAX || open.bytes + bytes > BYTES_MAX {
            self.ready.borrow_mut().push(std::mem::take(open).calls.into());
        }
        open.claim.add(&claim);
        open.bytes += bytes;
        open.calls.push(call);
    }

    /// Has no batch wait for those that are under way, since one of them may be stuck.
    pub(super) fn end_turns(&mut self) {
        self.under_way.clear();
    }

    /// The batches that can begin.
    pub(super) fn take_due(&mut self) -> Vec<Batch> {
        let mut due = self.ready.take();
        self.under_way.retain(|_, turn| turn.strong_count() > 0);
        let is_free = |likeness: &Likeness, _: &mut Open| !self.under_way.contains_key(likeness);
        for (likeness, open) in Vec::from_iter(self.open.extract_if(.., is_free)) {
            let batch = Batch::from(open.calls);
            self.under_way.insert(likeness, Rc::downgrade(&batch.turn));
            due.push(batch);
        }
        due
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.ready.borrow().is_empty()
    }
}

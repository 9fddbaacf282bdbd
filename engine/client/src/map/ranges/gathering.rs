//! The commands that wait for a transaction. Those for the same ranges share one, and so its steps and entries: a **group commit**.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use machine::call::request::{self, Id};
use machine::{Footprint, Machine};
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

    /// `None`: it shares no transaction, as it needs more than some keys and spans within their ranges.
    fn likeness(&self, footprint: &Footprint, routes: &Routes) -> Option<Likeness> {
        let is_of_keys = |clause: &Clause| {
            matches!(clause, Clause::Reads(..) | Clause::Revision(..) | Clause::Add(..) | Clause::SparesId)
        };
        self.commit.clauses.iter().all(is_of_keys).then_some(())?;
        let mut ranges =
            Option::<Vec<_>>::from_iter(footprint.spans.iter().map(|span| routes.of_span(span)))?;
        ranges.extend(self.id().filter(|(_, sequence)| *sequence == 0).map(|(id, _)| routes.of(id)));
        ranges.sort_unstable();
        ranges.dedup();
        Some((ranges, MapMachine::only_removes(&self.commit)))
    }
}

/// What commands must have in common: their ranges, and whether a full disk takes them.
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
        let footprint = request::footprint::<MapMachine>(&call.commit, call.id());
        let Some(likeness) =
            routes.filter(|_| bytes <= BYTES_MAX).and_then(|routes| call.likeness(&footprint, routes))
        else {
            return alone(call);
        };
        let (open, claim) = (self.open.entry(likeness).or_default(), claim_of(footprint));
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
        self.open.retain(|likeness, open| {
            let waits = self.under_way.contains_key(likeness);
            if !waits {
                let batch = Batch::from(std::mem::take(&mut open.calls));
                self.under_way.insert(likeness.clone(), Rc::downgrade(&batch.turn));
                due.push(batch);
            }
            waits
        });
        due
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.ready.borrow().is_empty()
    }
}

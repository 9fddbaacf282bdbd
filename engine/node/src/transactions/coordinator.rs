//! What the transactions that one shard coordinates have in common.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use net::ranges::{RangeVersion, Ranges};
use net::steps::{Grant, Step, StepAction, TransactionId};
use raft::{GroupId, Time};

use super::link::StepId;
use crate::request::Kind;

/// A request of a transaction to one of its groups. Its answer goes to [`Transactions::hear`](super::Transactions::hear).
#[derive(Debug)]
pub struct Outgoing {
    /// Names its group and its answer.
    pub id: StepId,
    /// How the group takes it.
    pub kind: Kind,
    /// The version of the group's range that it relies on.
    pub version: RangeVersion,
    /// The encoded request.
    pub bytes: Vec<u8>,
}

/// The coordinator of one shard.
pub struct Coordinator {
    /// The ranges that new attempts go by.
    pub(super) ranges: RefCell<Ranges>,
    /// The time of this turn.
    pub now: Cell<Time>,
    /// A longer body travels in pieces.
    pub piece_bytes: usize,
    outgoing: RefCell<Vec<Outgoing>>,
    last_nonce: Cell<u64>,
    /// For each group: the ids of the commits that all their groups have.
    pub(super) forgettable: RefCell<BTreeMap<GroupId, Vec<u8>>>,
}

impl Coordinator {
    /// `seed` differs from that of every other coordinator, also of earlier starts.
    pub fn new(ranges: Ranges, seed: u64, piece_bytes: usize) -> Coordinator {
        Coordinator {
            ranges: RefCell::new(ranges),
            now: Cell::new(Time(0)),
            piece_bytes,
            outgoing: RefCell::default(),
            last_nonce: Cell::new(seed >> 1),
            forgettable: RefCell::default(),
        }
    }

    /// Hands out the requests that its shard is to send, in their order.
    pub fn take_outgoing(&self) -> Vec<Outgoing> {
        self.outgoing.take()
    }

    /// Sends a request that is no step of the protocol.
    pub fn request(&self, id: StepId, kind: Kind, version: RangeVersion, bytes: Vec<u8>) {
        self.outgoing.borrow_mut().push(Outgoing { id, kind, version, bytes });
    }

    /// Sends a step.
    pub fn send(&self, id: StepId, step: &Step<'_>, version: RangeVersion) {
        self.request(id, if step.is_write() { Kind::Write } else { Kind::Read }, version, step.to_vec());
    }

    /// Sends a step whose answer is dropped.
    pub(super) fn tell(&self, group: GroupId, id: TransactionId, action: StepAction<'_>) {
        self.send(StepId::dropped(group), &Step::new(id, action), RangeVersion::ANY);
    }

    /// A number that no other attempt has.
    pub(super) fn draw_nonce(&self) -> u64 {
        self.last_nonce.replace(self.last_nonce.get() + 1)
    }

    /// Takes an answer that no transaction awaits any more. A grant in it is given back.
    pub(super) fn hear_late(&self, id: StepId, answer: &[u8]) {
        if let Some((grant, _)) = Grant::split(answer).filter(|_| id.number != 0) {
            self.tell(id.group, grant.id, StepAction::Release { grant: 0 });
        }
    }

    /// Has the groups forget the commits that no later Commit has named.
    pub(super) fn forget_commits(&self) {
        for (group, ids) in self.forgettable.take() {
            self.tell(
                group,
                TransactionId::default(),
                StepAction::Forget { is_recovery: false, forgotten: &ids },
            );
        }
    }
}

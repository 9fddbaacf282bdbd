//! The context that the sending and the receiving of snapshots share.

use std::cell::Cell;
use std::rc::Rc;

use runtime::Disk;

use crate::shard::groups::Groups;
use crate::shard::log::ShardLog;
use crate::shard::peers::Peers;
use crate::shard::store::checkpoints::Checkpoints;
use crate::shard::store::files::Files;
use crate::shard::turn::Turn;

/// The parts that a transfer reads and changes, borrowed for one call.
pub(in crate::shard::store) struct Context<'a, D: Disk> {
    pub(in crate::shard::store) turn: &'a mut Turn,
    pub(in crate::shard::store) log: &'a mut ShardLog<D>,
    pub(in crate::shard::store) peers: &'a Peers,
    pub(in crate::shard::store) groups: &'a mut Groups,
    pub(in crate::shard::store) checkpoints: &'a mut Checkpoints<D>,
}

impl<D: Disk> Context<'_, D> {
    pub(in crate::shard::store) fn files(&self) -> &Files<D> {
        self.checkpoints.files()
    }
}

/// Numbers for transfers, connections and attempts. Clones count together.
#[derive(Clone)]
pub(super) struct Numbers(Rc<Cell<u64>>);

impl Numbers {
    /// They differ from those of other starts, which a receiver may remember.
    pub(super) fn new(boot: u64) -> Numbers {
        Numbers(Rc::new(Cell::new(boot << 32)))
    }

    pub(super) fn next(&self) -> u64 {
        self.0.set(self.0.get() + 1);
        self.0.get()
    }
}

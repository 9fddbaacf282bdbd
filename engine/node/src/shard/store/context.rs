//! The context that transfers, extracts and the installing of their checkpoints share.

use runtime::Disk;

use super::checkpoints::Checkpoints;
use super::files::Files;
use crate::shard::groups::Groups;
use crate::shard::log::ShardLog;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// The parts that those read and change, borrowed for one call.
pub(super) struct Context<'a, D: Disk> {
    pub(super) turn: &'a mut Turn,
    pub(super) log: &'a mut ShardLog<D>,
    pub(super) peers: &'a Peers,
    pub(super) groups: &'a mut Groups,
    pub(super) checkpoints: &'a mut Checkpoints<D>,
}

impl<D: Disk> Context<'_, D> {
    pub(super) fn files(&self) -> &Files<D> {
        self.checkpoints.files()
    }
}

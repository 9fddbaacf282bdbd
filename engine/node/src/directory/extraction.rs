//! The state of a [split by files](crate::moves::extraction) on the node that writes them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use net::steps::TransactionId;
use raft::Index;
use snapshot::{Encoding, HeldCheckpoint};

use crate::app::Moving;
use crate::members::MoveOrder;

/// What a mover shares with the stores of the two groups. It ends with the mover's step.
pub(crate) struct Extraction {
    pub(crate) order: MoveOrder,
    pub(crate) moving: Moving,
    /// The id of the step, in which the keys arrive.
    pub(crate) id: TransactionId,
    stage: Mutex<Stage>,
}

/// How far an extraction is.
pub(crate) enum Stage {
    Surveying,
    /// The source group is to take a checkpoint with all that it has applied.
    Surveyed,
    /// That checkpoint is to have this entry.
    Flushing(Index),
    /// The target's shard may begin.
    Flushed {
        source: HeldCheckpoint,
        encoding: Encoding,
        file_bytes: u64,
    },
    Writing,
    Installed,
    Failed,
}

impl Extraction {
    pub(crate) fn new(order: MoveOrder, moving: Moving, id: TransactionId) -> Extraction {
        Extraction { order, moving, id, stage: Stage::Surveying.into() }
    }

    pub(crate) fn stage(&self) -> MutexGuard<'_, Stage> {
        self.stage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

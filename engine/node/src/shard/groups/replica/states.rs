//! What a replica can wait for while it applies: a task, entries from the disk, and blocks. Each ends by itself.

use std::collections::VecDeque;

use runtime::Buffer;

use super::task::Paused;

/// Whether a task has the replica's machine.
pub(super) enum TaskState {
    Idle,
    Paused(Box<Paused>),
    /// A paused task has ended in this turn. No script begins before the turn has applied what is ready.
    Ended,
}

impl TaskState {
    pub(super) fn is_paused(&self) -> bool {
        matches!(self, TaskState::Paused(_))
    }
}

/// Where the entries are that it applies next.
pub(super) enum NextEntries {
    InLog,
    /// The log's cache lacks them, and a job reads them.
    Loading,
    Loaded(VecDeque<Buffer>),
}

impl NextEntries {
    #[inline]
    pub(super) fn loaded(&self) -> Option<Buffer> {
        if let NextEntries::Loaded(slices) = self { slices.front().cloned() } else { None }
    }

    /// Drops the first loaded slice, which is applied.
    pub(super) fn advance(&mut self) {
        match self {
            NextEntries::Loaded(slices) if slices.len() > 1 => drop(slices.pop_front()),
            _ => self.drop_loaded(),
        }
    }

    pub(super) fn drop_loaded(&mut self) {
        if let NextEntries::Loaded(_) = self {
            *self = NextEntries::InLog;
        }
    }
}

/// Whether its machine can apply and answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Readiness {
    Ready,
    /// The blocks that it has missed are being loaded.
    AwaitsBlocks,
    /// It has stopped, and that has been logged and published.
    Stopped,
}

impl Readiness {
    pub(super) fn await_blocks(&mut self) {
        if *self == Readiness::Ready {
            *self = Readiness::AwaitsBlocks;
        }
    }
}

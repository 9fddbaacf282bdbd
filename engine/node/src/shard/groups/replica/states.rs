//! What a replica can wait for while it applies: a task, entries from the disk, and blocks. Each ends by itself.

use std::collections::VecDeque;

use raft::Index;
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

/// After a miss the writes of this many further entries are probed. Writes to resident keys thus pay nothing.
const ENTRIES_AFTER_MISS: u64 = 1024;

/// Writes are appended after this many rounds of loading, even if they still miss blocks.
const LOADS_MAX: u8 = 32;
/// After this many rounds only a few writes go on loading. The blocks of many deep searches would evict each other.
const WIDE_LOADS: u8 = 4;
const DEEP_WRITES_MAX: usize = 4;

/// How a leader takes its next plain writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ColdWrites {
    /// At once.
    None,
    /// This many at once, as they were probed. The others after a probe, until its log has this index.
    Expected { loaded: usize, until: Index },
    /// Only warm writes, while the cold writes wait for their blocks.
    Loading(Loading),
    /// The first `writes` are probed again, since a loaded block may lead to another.
    Loaded { writes: usize, loads: u8 },
}

/// The plain writes that a leader holds while blocks are loaded for them.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Loading {
    /// The number of warm writes at the front of the queue.
    pub(super) warm: usize,
    /// The number of further writes whose blocks the round loads.
    pub(super) probed: usize,
    /// The number of writes that were examined and must keep their places.
    pub(super) kept: usize,
    /// The number of earlier rounds for the same writes.
    pub(super) loads: u8,
    /// The round, once it has begun.
    pub(super) round: Option<u64>,
}

impl ColdWrites {
    pub(super) fn after_miss(loaded: usize, last: Index) -> ColdWrites {
        ColdWrites::Expected { loaded, until: Index(last.0 + ENTRIES_AFTER_MISS) }
    }

    pub(super) fn await_load(&mut self, round: u64) {
        if let ColdWrites::Loading(Loading { round: awaited @ None, .. }) = self {
            *awaited = Some(round);
        }
    }

    /// Returns whether it has waited for the round.
    pub(super) fn end_load(&mut self, round: u64, last: Index) -> bool {
        match *self {
            ColdWrites::Loading(Loading { warm, probed, loads, round: awaited, .. })
                if awaited == Some(round) =>
            {
                if probed > 0 && loads + 1 < LOADS_MAX && !runtime::mutant!("write.loads_once") {
                    let probed = if loads < WIDE_LOADS { probed } else { probed.min(DEEP_WRITES_MAX) };
                    *self = ColdWrites::Loaded { writes: warm + probed, loads: loads + 1 };
                } else {
                    self.end_loading(last);
                }
                true
            }
            _ => false,
        }
    }

    /// Lets the held writes be appended.
    pub(super) fn end_loading(&mut self, last: Index) {
        if let ColdWrites::Loading(Loading { warm, probed, .. }) = *self {
            *self = ColdWrites::after_miss(warm + probed, last);
        }
    }
}

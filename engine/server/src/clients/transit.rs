//! Keeps connections at their shards while a command such as CLIENT KILL visits all shards. It would miss one that moves meanwhile.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

/// The moves and the visits that are under way in a node. Each side counts itself before it looks at the other.
#[derive(Default)]
pub(super) struct Transit {
    moves: Arc<AtomicUsize>,
    visits: Arc<AtomicUsize>,
}

/// One move or visit, which ends when this is dropped.
pub(super) struct UnderWay(Arc<AtomicUsize>);

impl UnderWay {
    fn among(count: &Arc<AtomicUsize>) -> UnderWay {
        count.fetch_add(1, SeqCst);
        UnderWay(Arc::clone(count))
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

impl Transit {
    /// Begins a move, unless a visit is under way.
    pub(super) fn begin_move(&self) -> Option<UnderWay> {
        Some(UnderWay::among(&self.moves)).filter(|_| self.visits.load(SeqCst) == 0)
    }

    /// Keeps further moves from beginning.
    pub(super) fn begin_visit(&self) -> UnderWay {
        UnderWay::among(&self.visits)
    }

    pub(super) fn has_moves(&self) -> bool {
        self.moves.load(SeqCst) > 0
    }
}

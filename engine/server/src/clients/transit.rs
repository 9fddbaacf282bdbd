//! Keeps connections at their shards during a *survey*: a command such as CLIENT KILL, which asks all shards. It would miss a
//! connection in transit. Moves go first, since they are rare and a client may repeat its surveys without a pause.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// How often a waiting side looks at the other.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(1);

/// The moves and the surveys that are under way in a node. Each side counts itself before it looks at the other.
#[derive(Default)]
pub(super) struct Transit {
    moves: Arc<AtomicUsize>,
    surveys: Arc<AtomicUsize>,
}

/// One move or survey, which ends when this is dropped.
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
    pub(super) fn begin_move(&self) -> UnderWay {
        UnderWay::among(&self.moves)
    }

    pub(super) fn begin_survey(&self) -> UnderWay {
        UnderWay::among(&self.surveys)
    }

    pub(super) fn moves(&self) -> usize {
        self.moves.load(SeqCst)
    }

    pub(super) fn surveys(&self) -> usize {
        self.surveys.load(SeqCst)
    }
}

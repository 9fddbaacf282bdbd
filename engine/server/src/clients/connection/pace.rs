//! The window of a connection: how many of its requests may be open.

use node::shard::answers::SPECULATIVE_BYTES_MAX;

/// Unanswered requests of one connection, at most. Further commands wait in its input.
pub(crate) const UNANSWERED_REQUESTS_MAX: usize = 1024;

/// The window of a new connection; it grows by one with every answer. It starts small, so that a client that
/// asks for a thousand large values is slowed down after the first few.
pub(crate) const INITIAL_WINDOW: usize = 64;

/// Expected bytes of the answers to a connection's unanswered requests, at most, judged by recent answers.
const EXPECTED_BYTES_MAX: usize = 4 << 20;

/// Limits the unanswered requests of a connection by the size of its recent answers. It is a guess that keeps the
/// usual case small; the bound is in `speculative.rs`.
pub(super) struct Pace {
    window: usize,
    /// The size of the largest recent answer. It decays with every answer.
    large_bytes: usize,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { window: INITIAL_WINDOW, large_bytes: 0 }
    }
}

impl Pace {
    pub(super) fn on_answer(&mut self, bytes: usize) {
        self.window = (self.window + 1).min(UNANSWERED_REQUESTS_MAX);
        self.large_bytes = (self.large_bytes - self.large_bytes / 8).max(bytes);
    }

    pub(super) fn unanswered_max(&self) -> usize {
        self.window.min(EXPECTED_BYTES_MAX / self.large_bytes.max(1)).max(1)
    }

    /// Takes no more than the `open` requests, until answers come.
    pub(super) fn narrow(&mut self, open: usize) {
        self.window = open.max(1);
    }

    /// Whether the next answer is likely to be short enough for a speculative read.
    pub(super) fn expects_short(&self) -> bool {
        self.large_bytes <= SPECULATIVE_BYTES_MAX
    }

    /// Begins anew after a speculative read has met a long answer.
    pub(super) fn on_too_long(&mut self) {
        *self = Pace { large_bytes: self.large_bytes.max(SPECULATIVE_BYTES_MAX + 1), ..Pace::default() };
    }
}

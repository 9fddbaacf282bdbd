//! Retries writes that a full disk refused.
//!
//! Segments are filled with zeros in advance, so most file systems have room to overwrite them. Copy-on-write
//! storage (btrfs, thin volumes) may not. A refused write has changed nothing, so it is repeated until there
//! is room. Its batch waits, and new entries are refused meanwhile.

use std::{
    cell::Cell,
    future::poll_fn,
    io::{self, ErrorKind},
    rc::Rc,
    task::Poll,
    time::Duration,
};

use raft::Time;

/// The time between two retries.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// The refused writes of one log.
#[derive(Default)]
pub(crate) struct DiskFull {
    shared: Rc<RetryState>,
    retry_at: Option<Time>,
    /// The full disk has been logged.
    is_logged: bool,
}

/// The state shared with the writes in flight.
#[derive(Default)]
pub(crate) struct RetryState {
    /// The number of writes that were refused and have not succeeded since.
    refused: Cell<u32>,
    /// Incremented to make all refused writes retry.
    round: Cell<u64>,
}

/// Whether a disk refused a write because it is full.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

impl RetryState {
    /// Counts a refused write until the guard is dropped.
    pub(crate) fn refused(self: &Rc<Self>) -> RefusedWrite {
        self.refused.set(self.refused.get() + 1);
        RefusedWrite(Rc::clone(self))
    }

    /// Waits for the next retry. Uses no waker: the log polls its writes in every turn.
    pub(crate) async fn wait(&self) {
        let round = self.round.get();
        poll_fn(|_| if self.round.get() == round { Poll::Pending } else { Poll::Ready(()) }).await;
    }
}

/// The guard of a write that was refused and has not succeeded yet.
pub(crate) struct RefusedWrite(Rc<RetryState>);

impl Drop for RefusedWrite {
    fn drop(&mut self) {
        self.0.refused.set(self.0.refused.get() - 1);
    }
}

impl DiskFull {
    pub(crate) fn shared(&self) -> Rc<RetryState> {
        Rc::clone(&self.shared)
    }

    /// Whether a refused write is waiting.
    pub(crate) fn has_refused_writes(&self) -> bool {
        self.shared.refused.get() > 0
    }

    /// The time of the next retry.
    pub(crate) fn retry_at(&self) -> Option<Time> {
        self.retry_at
    }

    /// Lets the refused writes retry if it is time. Call it before polling them.
    pub(crate) fn retry_if_due(&mut self, now: Time) {
        if self.retry_at.take_if(|at| now >= *at).is_some() {
            self.shared.round.set(self.shared.round.get() + 1);
        }
    }

    /// Schedules the next retry, and logs a change of state. Call it after polling the writes.
    pub(crate) fn schedule_retry(&mut self, now: Time) {
        if self.has_refused_writes() && self.retry_at.is_none() {
            self.retry_at = Some(now + RETRY_AFTER);
        }
        if self.has_refused_writes() != self.is_logged {
            self.is_logged = self.has_refused_writes();
            match self.is_logged {
                true => tracing::warn!("the disk is full: the log's writes are repeated until there is room"),
                false => tracing::info!("the disk has room again: the log goes on"),
            }
        }
    }
}

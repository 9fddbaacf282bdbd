//! Writes that a full disk refused. Most file systems have room for whatever is written over a segment, as it was written full of zeros
//! before; those that write nothing in its old place (btrfs, thin volumes) may not. Such a disk has taken nothing, so the same
//! write may be repeated until there is room: a batch waits, and entries are refused meanwhile.

use std::{
    cell::Cell,
    future::poll_fn,
    io::{self, ErrorKind},
    rc::Rc,
    task::Poll,
    time::Duration,
};

use raft::Time;

/// Refused writes are repeated so often.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// The refused writes of one log.
#[derive(Default)]
pub(crate) struct Room {
    shared: Rc<Shared>,
    retry_at: Option<Time>,
    /// It was said that the disk is full.
    is_told: bool,
}

/// What writes in flight see of it.
#[derive(Default)]
pub(crate) struct Shared {
    /// Refused, and not taken since.
    refused: Cell<u32>,
    /// Grows whenever all are repeated.
    round: Cell<u64>,
}

/// Whether a disk refused a write because it is full.
pub(crate) fn is_refused(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

impl Shared {
    /// A write was refused: it counts until this is dropped.
    pub(crate) fn refused(self: &Rc<Self>) -> Refused {
        self.refused.set(self.refused.get() + 1);
        Refused(Rc::clone(self))
    }

    /// Waits for the time to repeat a refused write. Nobody is woken: the log asks in each of its turns.
    pub(crate) async fn wait(&self) {
        let round = self.round.get();
        poll_fn(|_| if self.round.get() == round { Poll::Pending } else { Poll::Ready(()) }).await;
    }
}

/// A write that was refused, and is not taken yet.
pub(crate) struct Refused(Rc<Shared>);

impl Drop for Refused {
    fn drop(&mut self) {
        self.0.refused.set(self.0.refused.get() - 1);
    }
}

impl Room {
    pub(crate) fn shared(&self) -> Rc<Shared> {
        Rc::clone(&self.shared)
    }

    /// Whether some write is refused and not taken yet.
    pub(crate) fn is_short(&self) -> bool {
        self.shared.refused.get() > 0
    }

    /// When refused writes are repeated.
    pub(crate) fn retry_at(&self) -> Option<Time> {
        self.retry_at
    }

    /// The time is `now`: those that wait go on if it is time. Called before they are looked at.
    pub(crate) fn pass(&mut self, now: Time) {
        if self.retry_at.take_if(|at| now >= *at).is_some() {
            self.shared.round.set(self.shared.round.get() + 1);
        }
    }

    /// After they were looked at.
    pub(crate) fn look(&mut self, now: Time) {
        if self.is_short() && self.retry_at.is_none() {
            self.retry_at = Some(now + RETRY_AFTER);
        }
        if self.is_short() != self.is_told {
            self.is_told = self.is_short();
            match self.is_told {
                true => tracing::warn!("the disk is full: the log's writes are repeated until there is room"),
                false => tracing::info!("the disk has room again: the log goes on"),
            }
        }
    }
}

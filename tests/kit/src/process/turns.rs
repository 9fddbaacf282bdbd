//! How many clusters run at a time in a test process.
//!
//! A cluster mostly waits, and takes about half a core. More than two on a core would starve each other of their elections.

use std::sync::{Condvar, Mutex, PoisonError};

/// The halves of cores that clusters have taken.
static TAKEN: Mutex<usize> = Mutex::new(0);
static GIVEN_BACK: Condvar = Condvar::new();

/// What a cluster needs of the machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Share {
    /// Half a core.
    #[default]
    HalfCore,
    /// All cores, as its nodes are kept busy and must hold their elections off meanwhile.
    Machine,
    /// Nothing, as it runs beside another cluster of the same thread.
    Beside,
}

/// The halves of cores that one cluster has. Dropping it gives them back.
#[derive(Debug)]
pub(super) struct Turn(usize);

impl Turn {
    /// Waits until the share is free.
    pub(super) fn wait_for(share: Share) -> Turn {
        let all = 2 * std::thread::available_parallelism().map_or(1, usize::from);
        let halves = match share {
            Share::HalfCore => 1,
            Share::Machine => all,
            Share::Beside => 0,
        };
        let taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        *GIVEN_BACK
            .wait_while(taken, |taken| *taken + halves > all)
            .unwrap_or_else(PoisonError::into_inner) += halves;
        Turn(halves)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *TAKEN.lock().unwrap_or_else(PoisonError::into_inner) -= self.0;
        GIVEN_BACK.notify_all();
    }
}

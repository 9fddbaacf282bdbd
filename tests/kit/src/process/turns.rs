//! How many clusters run at a time in a test process.
//!
//! A cluster mostly waits, and takes about half a core. More than two on a core would starve each other of their elections.

use std::cell::RefCell;
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};

/// The halves of cores that clusters have taken.
static TAKEN: Mutex<usize> = Mutex::new(0);
static GIVEN_BACK: Condvar = Condvar::new();

thread_local! {
    /// The turn of this thread's clusters.
    static OWN: RefCell<Weak<Turn>> = const { RefCell::new(Weak::new()) };
}

/// What a cluster needs of the machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Share {
    /// Half a core.
    #[default]
    HalfCore,
    /// All cores, as its nodes are kept busy and must hold their elections off meanwhile.
    Machine,
}

/// The halves of cores that the clusters of one thread have. Dropping it gives them back.
#[derive(Debug)]
pub(super) struct Turn(usize);

impl Turn {
    /// The thread's turn, or a new one. Threads that held one turn and waited for another would deadlock.
    pub(super) fn take(share: Share) -> Arc<Turn> {
        let turn = OWN.with_borrow(Weak::upgrade).unwrap_or_else(|| Arc::new(Turn::wait_for(share)));
        OWN.set(Arc::downgrade(&turn));
        turn
    }

    /// Waits until the share is free.
    fn wait_for(share: Share) -> Turn {
        let all = 2 * std::thread::available_parallelism().map_or(1, usize::from);
        let halves = match share {
            Share::HalfCore => 1,
            Share::Machine => all,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_that_has_the_whole_machine_starts_a_second_cluster() {
        assert!(Arc::ptr_eq(&Turn::take(Share::Machine), &Turn::take(Share::HalfCore)));
    }
}

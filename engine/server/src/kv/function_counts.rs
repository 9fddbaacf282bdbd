//! How many libraries and functions a group has, for INFO, and their digest.

use std::cell::RefCell;
use std::rc::Rc;

/// The counts of the stored libraries that were seen last, since counting decodes them.
#[derive(Debug, Default)]
pub(super) struct FunctionCounts(RefCell<Known>);

#[derive(Debug, Default)]
struct Known {
    stored: Rc<[u8]>,
    counts: (u64, u64),
    hash: u64,
}

impl FunctionCounts {
    /// The libraries and the functions in `stored`.
    pub(super) fn of(&self, stored: &Rc<[u8]>) -> (u64, u64) {
        let mut known = self.0.borrow_mut();
        if !Rc::ptr_eq(&known.stored, stored) {
            *known = Known {
                stored: Rc::clone(stored),
                counts: redis::rdb::library_counts(stored),
                hash: redis::hash::sip13(stored),
            };
        }
        known.counts
    }

    /// A hash of `stored`, which is not 0.
    pub(super) fn digest(&self, stored: &Rc<[u8]>) -> u64 {
        self.of(stored);
        self.0.borrow().hash | 1
    }
}

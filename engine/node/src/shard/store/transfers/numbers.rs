//! The numbers of transfers.

use std::cell::Cell;
use std::rc::Rc;

/// Numbers for transfers, connections and attempts. Clones count together.
#[derive(Clone)]
pub(super) struct Numbers(Rc<Cell<u64>>);

impl Numbers {
    /// They differ from those of other starts, which a receiver may remember.
    pub(super) fn new(boot: u64) -> Numbers {
        Numbers(Rc::new(Cell::new(boot << 32)))
    }

    pub(super) fn next(&self) -> u64 {
        self.0.set(self.0.get() + 1);
        self.0.get()
    }
}

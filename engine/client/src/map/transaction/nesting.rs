//! Notices a closure of `transact` that writes to its map past its transaction. Each run would repeat that write.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;

use crate::group::{Group, Identity};
use crate::map::MapError;

thread_local! {
    /// The maps whose closures this thread is polling.
    static RUNNING: RefCell<Vec<Identity>> = const { RefCell::new(Vec::new()) };
}

/// One poll of a closure. A panic ends it too.
struct Polling;

impl Drop for Polling {
    fn drop(&mut self) {
        RUNNING.with_borrow_mut(Vec::pop);
    }
}

/// Runs the closure of a transaction of this group.
pub(super) async fn run<T>(group: Identity, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(|context| {
        RUNNING.with_borrow_mut(|running| running.push(group));
        let _polling = Polling;
        work.as_mut().poll(context)
    })
    .await
}

/// Fails inside such a closure.
#[inline]
pub(in crate::map) fn check_outside(group: &Group) -> Result<(), MapError> {
    let is_inside = RUNNING.try_with(|running| running.borrow().contains(&group.identity()));
    if is_inside == Ok(true) { Err(MapError::InTransaction) } else { Ok(()) }
}

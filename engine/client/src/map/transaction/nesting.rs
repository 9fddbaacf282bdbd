//! Notices a closure of `transact` that writes to its map past its transaction. Each run would repeat that write.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;

use crate::group::{Group, Identity};
use crate::map::MapError;

thread_local! {
    /// The closures that this thread is polling.
    static RUNNING: RefCell<Vec<Closure>> = const { RefCell::new(Vec::new()) };
}

struct Closure {
    map: Identity,
    has_refused_write: bool,
}

/// One poll of a closure. A panic ends it too.
struct Polling;

impl Drop for Polling {
    fn drop(&mut self) {
        RUNNING.with_borrow_mut(Vec::pop);
    }
}

/// Runs the closure of a transaction on this map. A refused write fails it, since the closure may drop that write's answer.
pub(super) async fn run<T>(map: Identity, work: impl Future<Output = T>) -> Result<T, MapError> {
    let (mut work, mut has_refused_write) = (pin!(work), false);
    let output = poll_fn(|context| {
        RUNNING.with_borrow_mut(|running| running.push(Closure { map, has_refused_write: false }));
        let _polling = Polling;
        let polled = work.as_mut().poll(context);
        has_refused_write |=
            RUNNING.with_borrow(|running| running.last().is_some_and(|own| own.has_refused_write));
        polled
    })
    .await;
    if has_refused_write { Err(MapError::InTransaction) } else { Ok(output) }
}

/// Fails inside such a closure.
#[inline]
pub(in crate::map) fn check_outside(group: &Group) -> Result<(), MapError> {
    let check = |running: &RefCell<Vec<Closure>>| {
        let mut running = running.borrow_mut();
        let Some(closure) = running.iter_mut().find(|closure| closure.map == group.identity()) else {
            return Ok(());
        };
        closure.has_refused_write = true;
        Err(MapError::InTransaction)
    };
    RUNNING.try_with(check).unwrap_or(Ok(()))
}

//! Futures that take turns at one value, also if their callers have stopped polling them.

use std::sync::{Arc, Mutex};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use futures_util::lock::{MutexGuard, OwnedMutexGuard};

use crate::link::lock;
use crate::link::tasks::Tasks;

/// A value, for work with results of type `R`.
///
/// Work that is alone runs in its caller. Work that overlaps also runs in the background, since a scan that is set aside would keep its turn for ever.
pub(super) struct Turns<T, R> {
    /// All work that is under way has a reference to it.
    value: Arc<futures_util::lock::Mutex<T>>,
    /// The work that only its caller polls.
    alone: Mutex<Option<WeakShared<BoxFuture<'static, R>>>>,
}

impl<T: Send + 'static, R: Clone + Send + Sync + 'static> Turns<T, R> {
    pub(super) fn new(value: T) -> Self {
        Turns { value: Arc::new(value.into()), alone: Mutex::default() }
    }

    /// The value, if no work has its turn.
    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.value.try_lock()
    }

    /// Runs some work in its turn.
    pub(super) fn run<F: Future<Output = R> + Send>(
        &self,
        tasks: &Tasks,
        work: impl FnOnce(OwnedMutexGuard<T>) -> F + Send + 'static,
    ) -> Shared<BoxFuture<'static, R>> {
        let mut alone = lock(&self.alone);
        let (is_alone, turn) = (Arc::strong_count(&self.value) == 1, Arc::clone(&self.value).lock_owned());
        let own = async move { work(turn.await).await }.boxed().shared();
        if is_alone {
            *alone = own.downgrade();
        } else {
            let earlier = alone.take().and_then(|earlier| earlier.upgrade());
            drop(alone);
            earlier.into_iter().chain([own.clone()]).for_each(|work| tasks.spawn(work.map(drop)));
        }
        own
    }
}

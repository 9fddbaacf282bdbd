//! Jobs that run beside the turns at low priority. Their results are inputs of a later turn.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

/// A job for the executor's background queue.
pub(crate) type Job = Pin<Box<dyn Future<Output = ()>>>;

/// The jobs of a shard: those to start, and the results of those that ended, in that order.
pub(super) struct Background<T> {
    spawner: Spawner<T>,
    results: Rc<RefCell<Vec<T>>>,
}

/// Starts jobs whose results are of type `T`.
pub(super) struct Spawner<T> {
    new: Rc<RefCell<Vec<Job>>>,
    finish: Rc<dyn Fn(T)>,
}

impl<T: 'static> Background<T> {
    /// `wake` starts a turn. It is called when a job ends.
    pub(super) fn new(wake: Rc<dyn Fn()>) -> Background<T> {
        let results: Rc<RefCell<Vec<T>>> = Rc::default();
        let ended = Rc::clone(&results);
        let finish = Rc::new(move |result| {
            ended.borrow_mut().push(result);
            wake();
        });
        Background { spawner: Spawner { new: Rc::default(), finish }, results }
    }

    pub(super) fn spawner(&self) -> &Spawner<T> {
        &self.spawner
    }

    /// The jobs that were spawned since the last call.
    pub(super) fn take_jobs(&self) -> Vec<Job> {
        self.spawner.new.take()
    }

    pub(super) fn take_results(&self) -> Vec<T> {
        self.results.take()
    }
}

impl<T: 'static> Spawner<T> {
    /// A spawner for a part. `wrap` tells its results from those of other parts.
    pub(super) fn map<U: 'static>(&self, wrap: fn(U) -> T) -> Spawner<U> {
        let finish = Rc::clone(&self.finish);
        Spawner { new: Rc::clone(&self.new), finish: Rc::new(move |result| finish(wrap(result))) }
    }

    pub(super) fn spawn(&self, job: impl Future<Output = T> + 'static) {
        let finish = Rc::clone(&self.finish);
        self.new.borrow_mut().push(Box::pin(async move { finish(job.await) }));
    }
}

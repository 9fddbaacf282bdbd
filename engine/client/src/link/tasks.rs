//! A clock and background tasks for handles, which cannot know the program's executor.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::{Arc, Condvar, LazyLock, Mutex, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{Thread, current, park};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;

use super::blocking::Permit;
use super::lock;

/// Blocks this thread until a future of this library is ready.
pub fn wait<F: Future>(future: F) -> F::Output {
    // The flag keeps a wake-up whose token a blocking call inside the future has taken.
    struct Unpark(Thread, AtomicBool);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.1.store(true, Release);
            self.0.unpark();
        }
    }
    let (mut future, _permit) = (pin!(future), Permit::new());
    // A read in a snapshot is ready at once.
    if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        return output;
    }
    let unpark = Arc::new(Unpark(current(), AtomicBool::new(false)));
    let waker = Waker::from(Arc::clone(&unpark));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => {
                while !unpark.1.swap(false, Acquire) {
                    park();
                }
            }
        }
    }
}

/// Tasks with their clock. The default has no thread, and its time stands still between calls of [`Tasks::run`].
#[derive(Clone, Default)]
pub struct Tasks(Arc<Executor>);

#[derive(Default)]
enum Clock {
    /// It stands still until a test sets it.
    #[default]
    Manual,
    Simulated,
    /// It counts from this moment.
    Real(Instant),
}

#[derive(Default)]
struct Executor {
    clock: Clock,
    agenda: Mutex<Agenda>,
    changed: Condvar,
}

#[derive(Default)]
struct Agenda {
    now: Duration,
    ready: VecDeque<Arc<Task>>,
    /// By their end and number.
    pauses: BTreeMap<(Duration, u64), Waker>,
    count: u64,
}

struct Task {
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    executor: Weak<Executor>,
}

impl Task {
    fn poll(self: Arc<Task>) {
        let waker = Waker::from(Arc::clone(&self));
        lock(&self.future)
            .take_if(|future| future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready());
    }
}

impl Wake for Task {
    fn wake(self: Arc<Task>) {
        if let Some(executor) = self.executor.upgrade() {
            lock(&executor.agenda).ready.push_back(self);
            executor.changed.notify_one();
        }
    }
}

impl Tasks {
    /// Those of the whole process, on one thread that starts with the first use.
    pub fn of_process() -> Tasks {
        static TASKS: LazyLock<Tasks> = LazyLock::new(|| {
            let tasks =
                Tasks(Arc::new(Executor { clock: Clock::Real(Instant::now()), ..Executor::default() }));
            let (own, thread) =
                (tasks.clone(), std::thread::Builder::new().name("ringraft-tasks".to_owned()));
            thread.spawn(move || own.run_for_ever()).expect("the process can start a thread");
            tasks
        });
        TASKS.clone()
    }

    /// Those of a simulated process, whose simulator keeps calling [`Tasks::run`].
    pub fn simulated() -> Tasks {
        Tasks(Arc::new(Executor { clock: Clock::Simulated, ..Executor::default() }))
    }

    fn run_for_ever(&self) {
        loop {
            self.run(self.now());
            let agenda = lock(&self.0.agenda);
            if agenda.ready.is_empty() {
                let end = agenda.pauses.keys().next().map_or(Duration::MAX, |(end, _)| *end);
                drop(self.0.changed.wait_timeout(agenda, end.saturating_sub(self.now())));
            }
        }
    }

    /// The present time.
    pub fn now(&self) -> Duration {
        if let Clock::Real(began) = self.0.clock { began.elapsed() } else { lock(&self.0.agenda).now }
    }

    /// How far a group's time, which is rounded down, can be behind this clock. A test sets both exactly.
    pub(crate) fn rounding(&self) -> Duration {
        if let Clock::Manual = self.0.clock { Duration::ZERO } else { Duration::from_millis(1) }
    }

    /// Whether they have a thread and the machine's clock, unlike in a test or a simulation.
    pub(crate) fn is_real(&self) -> bool {
        matches!(self.0.clock, Clock::Real(_))
    }

    /// Whether their time passes while a caller waits.
    pub(crate) fn has_running_clock(&self) -> bool {
        !matches!(self.0.clock, Clock::Manual)
    }

    /// Runs all tasks that can go on at `now`. Returns the end of the next pause.
    pub fn run(&self, now: Duration) -> Option<Duration> {
        loop {
            let mut agenda = lock(&self.0.agenda);
            agenda.now = now;
            if let Some(waker) =
                agenda.pauses.first_entry().filter(|first| first.key().0 <= now).map(|first| first.remove())
            {
                drop(agenda);
                waker.wake();
            } else if let Some(task) = agenda.ready.pop_front() {
                drop(agenda);
                task.poll();
            } else {
                return agenda.pauses.keys().next().map(|(end, _)| *end);
            }
        }
    }

    /// Runs a future up to its first wait on this thread, and the rest in the background.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        Arc::new(Task { future: Mutex::new(Some(Box::pin(future))), executor: Arc::downgrade(&self.0) })
            .poll();
    }

    /// Waits until the time `end`.
    pub async fn until(&self, end: Duration) {
        struct Pause<'t>(&'t Executor, (Duration, u64));
        impl Drop for Pause<'_> {
            fn drop(&mut self) {
                let _dropped_without_the_lock = lock(&self.0.agenda).pauses.remove(&self.1);
            }
        }
        let pause = {
            let mut agenda = lock(&self.0.agenda);
            agenda.count += 1;
            Pause(&self.0, (end, agenda.count))
        };
        std::future::poll_fn(|context| {
            let mut agenda = lock(&self.0.agenda);
            if agenda.now >= end {
                return Poll::Ready(());
            }
            agenda.pauses.insert(pause.1, context.waker().clone());
            self.0.changed.notify_one();
            Poll::Pending
        })
        .await;
    }

    /// Waits before a failed call is repeated.
    pub async fn back_off(&self) {
        self.until(self.now() + Duration::from_millis(50)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_future_that_parks_its_thread_is_still_woken() {
        let ((done, ended), mut polls) = (std::sync::mpsc::channel(), 0);
        let parking = std::future::poll_fn(move |context| {
            polls += 1;
            context.waker().wake_by_ref();
            std::thread::park_timeout(Duration::ZERO);
            if polls < 4 { Poll::Pending } else { Poll::Ready(polls) }
        });
        std::thread::spawn(move || done.send(wait(parking)));
        assert_eq!(ended.recv_timeout(Duration::from_secs(60)), Ok(4));
    }
}

//! Where a handle waits for the disk: on its own thread inside [`wait`](super::tasks::wait), and else on threads that the process shares.

use std::cell::Cell;
use std::sync::{Arc, LazyLock, Mutex, mpsc};

use machine::call::completion::{Completion, completion};

use super::lock;

/// The most reads that the tasks of a process have at the disk together.
const THREADS: usize = 16;

type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    static MAY_BLOCK: Cell<bool> = const { Cell::new(false) };
}

/// This thread may block while it lives.
pub(super) struct Permit(bool);

impl Permit {
    pub(super) fn new() -> Permit {
        Permit(MAY_BLOCK.replace(true))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        MAY_BLOCK.set(self.0);
    }
}

pub(crate) fn may_block() -> bool {
    MAY_BLOCK.get()
}

/// Runs a job on one of the shared threads, which start with the first one.
pub(crate) fn offload<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> Completion<T> {
    static JOBS: LazyLock<mpsc::Sender<Job>> = LazyLock::new(|| {
        let (sender, jobs) = mpsc::channel::<Job>();
        for jobs in std::iter::repeat_n(Arc::new(Mutex::new(jobs)), THREADS) {
            let work = move || std::iter::from_fn(|| lock(&jobs).recv().ok()).for_each(|job| job());
            std::thread::Builder::new()
                .name("ringraft-reads".to_owned())
                .spawn(work)
                .expect("the process can start a thread");
        }
        sender
    });
    let (caller, result) = completion();
    let _then_no_result = JOBS.send(Box::new(move || {
        if caller.is_awaited() {
            caller.complete(job());
        }
    }));
    result
}

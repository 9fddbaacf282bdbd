//! An answer on its way, for tasks and for plain threads.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{Thread, current, park};

use super::MapError;

/// An answer that is on its way: await it, or [`wait`](Answer::wait) for it on a plain thread.
#[must_use = "an answer says whether something was done"]
pub struct Answer<T>(Pin<Box<dyn Future<Output = Result<T, MapError>> + Send>>);

impl<T> Answer<T> {
    pub(super) fn new(answer: impl Future<Output = Result<T, MapError>> + Send + 'static) -> Answer<T> {
        Answer(Box::pin(answer))
    }

    /// Blocks this thread until it is there.
    ///
    /// # Errors
    /// See [`MapError`].
    pub fn wait(self) -> Result<T, MapError> {
        let mut answer = pin!(self);
        let waker = Waker::from(Arc::new(Unpark(current())));
        loop {
            match answer.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(answer) => return answer,
                Poll::Pending => park(),
            }
        }
    }
}

impl<T> Future for Answer<T> {
    type Output = Result<T, MapError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(context)
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

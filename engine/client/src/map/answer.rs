//! An answer on its way, for tasks and for plain threads.

use std::pin::Pin;
use std::task::{Context, Poll};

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
        crate::link::tasks::wait(self)
    }
}

impl<T> Future for Answer<T> {
    type Output = Result<T, MapError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(context)
    }
}

impl<T> std::fmt::Debug for Answer<T> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Answer")
    }
}

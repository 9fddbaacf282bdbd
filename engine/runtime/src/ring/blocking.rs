//! Work that the ring cannot do, on the shard's blocking thread.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use super::Ring;

/// Runs `work` on a thread that may block. A panic goes on in the caller.
pub(crate) async fn blocking<T: Send + 'static>(
    ring: &Ring,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let _blocking = ring.core().watched().blocking();
    // A panic that reached glommio's thread would end it, and leave the caller waiting for ever.
    let work = move || catch_unwind(AssertUnwindSafe(work));
    glommio::executor().spawn_blocking(work).await.unwrap_or_else(|panic| resume_unwind(panic))
}

//! The jobs that read old entries in the background to find damage, and the progress of their pass.

use std::{future::Future, pin::Pin};

use raft::{GroupId, Index, Time};
use runtime::Buffer;

use crate::ReadError;

type Read = Pin<Box<dyn Future<Output = Result<Vec<Buffer>, ReadError>>>>;

/// The progress of the current pass.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    /// When the current or next pass is due; `None` until the first turn.
    pub(crate) due: Option<Time>,
    /// A job is running.
    pub(crate) running: bool,
    /// The next entry to read.
    pub(crate) next: Option<(GroupId, Index)>,
    /// The bytes that this pass has read.
    pub(crate) pass_bytes: u64,
    /// When the last pass ended. Before that, the time of the first turn.
    pub(crate) passed: Option<Time>,
}

/// Background work that verifies some entries. Run it at low priority and hand the result to
/// [`Log::scrubbed`](crate::Log::scrubbed).
#[must_use = "run it and hand the result to Log::scrubbed, or nothing will be looked at any more"]
pub struct ScrubJob {
    pub(crate) group: GroupId,
    pub(crate) last: Index,
    pub(crate) read: Read,
}

/// The result of a [`ScrubJob`].
#[must_use = "hand it to Log::scrubbed"]
pub struct Scrubbed {
    pub(crate) group: GroupId,
    pub(crate) last: Index,
    pub(crate) result: Result<u64, ReadError>,
}

impl ScrubJob {
    /// Reads and verifies the entries.
    pub async fn run(self) -> Scrubbed {
        let bytes = |buffers: Vec<Buffer>| buffers.iter().map(|buffer| buffer.len() as u64).sum();
        Scrubbed { group: self.group, last: self.last, result: self.read.await.map(bytes) }
    }
}

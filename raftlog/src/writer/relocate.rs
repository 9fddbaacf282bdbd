//! Compaction: copies the live entries of sparse segments to the end of the log. So a few entries that are
//! never snapshotted or committed cannot keep a whole segment in use.
//!
//! A relocated record truncates nothing: it only gives existing entries a new location. A record that
//! truncates them later follows it in the log. The index switches to the new location when the batch is
//! issued. The old segment stays until a later checkpoint is durable, as it does for truncated entries.

use std::{
    collections::VecDeque,
    future::{Future, poll_fn},
    pin::Pin,
    task::Poll,
};

use raft::{GroupId, Index, Term};
use runtime::Buffer;

use crate::ReadError;

/// The most reads of a job in flight: enough to finish in a few turns, too few to disturb other I/O.
const READS_MAX: usize = 16;

/// Consecutive live entries of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    /// The segment that holds the record.
    pub(crate) segment: u64,
    pub(crate) group: GroupId,
    pub(crate) incarnation: u32,
    pub(crate) term: Term,
    pub(crate) first: Index,
    pub(crate) last: Index,
}

type ReadResult = Result<Vec<Buffer>, ReadError>;
type Read = Pin<Box<dyn Future<Output = ReadResult>>>;

/// A read that was started.
enum PendingRead {
    Done(ReadResult),
    InFlight(Read),
}

/// Background work that reads the entries to relocate. Run it at low priority and hand the result to
/// [`Log::relocated`](crate::Log::relocated).
#[must_use = "run it and hand the result to Log::relocated, or nothing will be relocated any more"]
pub struct RelocationJob {
    pub(crate) pieces: Vec<Piece>,
    pub(crate) reads: Vec<Read>,
}

/// The result of a [`RelocationJob`].
#[must_use = "hand it to Log::relocated"]
pub struct Relocation {
    pub(crate) pieces: Vec<(Piece, Vec<Buffer>)>,
    /// The read that failed, with its group.
    pub(crate) failure: Option<(GroupId, ReadError)>,
}

impl RelocationJob {
    /// Reads and verifies the entries. Stops at the first failure: the records before it are still relocated.
    ///
    /// Several records are read at once. At one small read a turn, compaction would fall behind a busy log.
    pub async fn run(self) -> Relocation {
        let mut relocation = Relocation { pieces: Vec::new(), failure: None };
        let mut unstarted = self.pieces.into_iter().zip(self.reads);
        let mut started = VecDeque::new();
        loop {
            while started.len() < READS_MAX
                && let Some((piece, read)) = unstarted.next()
            {
                started.push_back((piece, start_read(read).await));
            }
            let Some((piece, reading)) = started.pop_front() else { return relocation };
            let read = match reading {
                PendingRead::Done(read) => read,
                PendingRead::InFlight(read) => read.await,
            };
            match read {
                Ok(buffers) => relocation.pieces.push((piece, buffers)),
                Err(error) => {
                    relocation.failure = Some((piece.group, error));
                    return relocation;
                }
            }
        }
    }
}

/// Polls `read` once, which submits it to the disk.
async fn start_read(mut read: Read) -> PendingRead {
    let started = poll_fn(|context| Poll::Ready(read.as_mut().poll(context))).await;
    match started {
        Poll::Ready(done) => PendingRead::Done(done),
        Poll::Pending => PendingRead::InFlight(read),
    }
}

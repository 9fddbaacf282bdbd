//! The writes in flight. They are issued in order, complete in any order, and become durable as a prefix.

use std::{
    collections::VecDeque,
    future::Future,
    io,
    path::PathBuf,
    pin::Pin,
    task::{Context, Poll},
};

use raft::Time;
use runtime::Buffer;

use crate::{
    BatchSeq, LogError,
    format::BLOCK,
    stats::measures::WriteTimes,
    writer::disk_full::{self, DiskFull},
};

/// A durable write in flight.
pub(super) struct Write {
    pub(super) batch: BatchSeq,
    issued: Time,
    bytes: u64,
    path: PathBuf,
    offset: u64,
    /// `None` once it succeeded.
    pub(super) future: Option<Pin<Box<dyn Future<Output = io::Result<()>>>>>,
}

/// The writes in flight, oldest first.
#[derive(Default)]
pub(crate) struct Pipeline {
    pub(super) writes: VecDeque<Write>,
    bytes: u64,
    pub(super) durable: BatchSeq,
    error: Option<LogError>,
    pub(crate) disk_full: DiskFull,
    pub(crate) times: WriteTimes,
}

/// Reads a new segment's header back, before any batch in the segment counts as durable.
///
/// The header is the only sign that the segment exists. If the disk lost or misplaced that write, the file
/// would pass for its earlier use, and acknowledged batches would vanish unnoticed. Other lost writes are
/// revealed by later batches.
async fn verify_segment_header<F: runtime::File>(file: &F, written: &[u8]) -> io::Result<()> {
    let front = file.read_at(0, BLOCK).await?;
    if front[..] == written[..BLOCK] {
        return Ok(());
    }
    Err(io::Error::other("the segment's header is not there: the disk lost the write, or put it elsewhere"))
}

impl Pipeline {
    pub(crate) fn new(durable: BatchSeq) -> Pipeline {
        Pipeline { durable, ..Pipeline::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.writes.len()
    }

    /// Bytes in flight.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The newest batch that is durable together with all earlier ones.
    pub(crate) fn durable(&self) -> BatchSeq {
        self.durable
    }

    pub(crate) fn error(&self) -> Option<&LogError> {
        self.error.as_ref()
    }

    /// Starts writing `data` as batch `batch`. The write is in the ring when this returns.
    pub(crate) fn start<F: runtime::File>(
        &mut self,
        batch: BatchSeq,
        file: &F,
        offset: u64,
        data: Buffer,
        now: Time,
        context: &mut Context<'_>,
    ) {
        let bytes = data.len() as u64;
        let path = file.map_path();
        let (file, disk_full) = (file.clone(), self.disk_full.shared());
        let future: Pin<Box<dyn Future<Output = io::Result<()>>>> = Box::pin(async move {
            let mut refused = None;
            loop {
                match file.write_durable(offset, data.clone()).await {
                    Err(error) if disk_full::is_out_of_space(&error) => {
                        refused.get_or_insert_with(|| disk_full.refused());
                        disk_full.wait().await;
                    }
                    written => break written?,
                }
            }
            drop(refused);
            let is_checked = offset == 0 && !runtime::mutant!("log.header_not_read_back");
            if is_checked { verify_segment_header(&file, &data).await } else { Ok(()) }
        });
        self.bytes += bytes;
        self.writes.push_back(Write { batch, issued: now, bytes, path, offset, future: Some(future) });
        self.poll_one(self.writes.len() - 1, now, context);
        self.disk_full.schedule_retry(now);
        self.advance(now);
    }

    /// Polls all writes in flight. An error is permanent.
    pub(crate) fn poll(&mut self, now: Time, context: &mut Context<'_>) {
        self.disk_full.retry_if_due(now);
        for at in 0..self.writes.len() {
            self.poll_one(at, now, context);
        }
        self.disk_full.schedule_retry(now);
        self.advance(now);
    }

    fn poll_one(&mut self, at: usize, now: Time, context: &mut Context<'_>) {
        let write = &mut self.writes[at];
        let Some(future) = &mut write.future else { return };
        match future.as_mut().poll(context) {
            Poll::Pending => {}
            Poll::Ready(Ok(())) => {
                write.future = None;
                let us = self.times.written.add(write.issued, now);
                self.times.spread.add(us);
            }
            Poll::Ready(Err(_)) if runtime::mutant!("log.failed_write_ignored") => write.future = None,
            Poll::Ready(Err(error)) => {
                write.future = None;
                let failure = LogError {
                    batch: write.batch,
                    path: write.path.clone(),
                    offset: write.offset,
                    kind: error.kind(),
                    what: error.to_string(),
                };
                tracing::error!(%failure, "the log is dead");
                self.error.get_or_insert(failure);
            }
        }
    }

    /// Advances the durable batch over the completed prefix. After an error it never advances again.
    fn advance(&mut self, now: Time) {
        runtime::mutant!("log.durable_out_of_order" => self.advance_out_of_order());
        while self.error.is_none()
            && let Some(oldest) = self.writes.front()
            && (oldest.future.is_none() || runtime::mutant!("log.acked_before_sync"))
        {
            self.durable = oldest.batch;
            self.bytes -= oldest.bytes;
            self.times.acked.add(oldest.issued, now);
            self.writes.pop_front();
        }
    }
}

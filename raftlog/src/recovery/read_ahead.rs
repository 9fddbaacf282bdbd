//! A sequential file reader with read-ahead. With one read at a time, the disk would idle between reads.

use std::{
    collections::VecDeque,
    future::Future,
    io,
    pin::Pin,
    task::{Context, Poll},
};

use runtime::{Buffer, BufferMut, File};

use crate::disk::salvage::{self, Salvaged};

/// Files are read in pieces of this size.
const PIECE_BYTES: usize = 1 << 20;
/// The most reads in flight: enough for the fastest disks, and 8 MiB of memory.
const AHEAD_MAX: usize = 8;

/// This many unreadable blocks fail the read: then the whole disk is bad. Fewer are read as zeros.
const REFUSED_MAX: usize = 64;

/// A read that was started.
enum PendingRead {
    InFlight(Pin<Box<dyn Future<Output = io::Result<Salvaged>>>>),
    Done(io::Result<Salvaged>),
}

impl PendingRead {
    fn poll(&mut self, context: &mut Context<'_>) {
        if let PendingRead::InFlight(future) = self
            && let Poll::Ready(result) = future.as_mut().poll(context)
        {
            *self = PendingRead::Done(result);
        }
    }
}

/// A sequential reader. The offsets of its requests must not decrease.
pub(crate) struct ReadAhead<F> {
    file: F,
    /// Pieces that may still be asked for, back to back.
    pieces: VecDeque<Buffer>,
    /// Where the first of them starts.
    start: u64,
    pending: VecDeque<PendingRead>,
    /// The offset of the next read to start.
    next: u64,
    /// The number of reads to keep in flight. It grows with each piece, so that a short scan reads little.
    ahead: usize,
    pub(crate) read_bytes: u64,
    /// The offsets of unreadable blocks, ascending. They were read as zeros.
    pub(crate) refused: Vec<u64>,
}

impl<F: File> ReadAhead<F> {
    pub(crate) fn new(file: &F, from: u64) -> ReadAhead<F> {
        ReadAhead {
            file: file.clone(),
            pieces: VecDeque::new(),
            start: from,
            pending: VecDeque::new(),
            next: from,
            ahead: 1,
            read_bytes: 0,
            refused: Vec::new(),
        }
    }

    /// The `len` bytes at `offset`, or fewer at the end of the file. Refused blocks are zeros.
    pub(crate) async fn get(&mut self, offset: u64, len: usize) -> io::Result<Buffer> {
        runtime::assert_in_tests!(offset >= self.start, "what was passed is gone");
        let end = (offset + len as u64).min(self.file.file_bytes());
        while self.buffered_end() < end
            || self.pieces.front().is_some_and(|piece| self.is_passed(piece, offset))
        {
            match self.pieces.front() {
                Some(piece) if self.is_passed(piece, offset) => {
                    self.start += piece.len() as u64;
                    self.pieces.pop_front();
                }
                _ => {
                    let piece = self.next_piece().await?;
                    if piece.is_empty() {
                        break; // the file is shorter than it was
                    }
                    self.pieces.push_back(piece);
                }
            }
        }
        let len = self.buffered_end().min(end).saturating_sub(offset);
        Ok(self.slice(offset, usize::try_from(len).expect("at most what was asked for")))
    }

    fn is_passed(&self, piece: &Buffer, offset: u64) -> bool {
        self.start + piece.len() as u64 <= offset
    }

    fn buffered_end(&self) -> u64 {
        self.start + self.pieces.iter().map(|piece| piece.len() as u64).sum::<u64>()
    }

    /// The `len` buffered bytes at `offset`. They are copied only if they span pieces.
    fn slice(&self, offset: u64, len: usize) -> Buffer {
        let mut from = usize::try_from(offset - self.start).expect("in the first piece, or nothing is left");
        match self.pieces.front() {
            _ if len == 0 => return Buffer::empty(),
            Some(piece) if from + len <= piece.len() => return piece.slice(from..from + len),
            _ => {}
        }
        let mut whole = BufferMut::zeroed(len);
        let mut filled = 0;
        for piece in &self.pieces {
            let part = &piece[from..piece.len().min(from + len - filled)];
            whole[filled..filled + part.len()].copy_from_slice(part);
            filled += part.len();
            from = 0;
            if filled == len {
                break;
            }
        }
        whole.freeze().slice(0..len)
    }

    async fn next_piece(&mut self) -> io::Result<Buffer> {
        std::future::poll_fn(|context| {
            self.read_ahead(context);
            match self.pending.front_mut() {
                None => Poll::Ready(()),
                Some(front) => {
                    front.poll(context);
                    if matches!(front, PendingRead::Done(_)) { Poll::Ready(()) } else { Poll::Pending }
                }
            }
        })
        .await;
        self.ahead = (self.ahead + 1).min(AHEAD_MAX);
        match self.pending.pop_front() {
            Some(PendingRead::Done(result)) => {
                let Salvaged { bytes, refused, error } = result?;
                self.read_bytes += bytes.len() as u64;
                self.refused.extend(refused);
                match error {
                    Some(error) if self.refused.len() >= REFUSED_MAX => Err(error),
                    _ => Ok(bytes),
                }
            }
            _ => Ok(Buffer::empty()), // the end of the file
        }
    }

    fn read_ahead(&mut self, context: &mut Context<'_>) {
        while self.pending.len() < self.ahead && self.next < self.file.file_bytes() {
            let (file, at) = (self.file.clone(), self.next);
            let mut piece = PendingRead::InFlight(Box::pin(async move {
                salvage::read(&file, at, PIECE_BYTES, REFUSED_MAX).await
            }));
            piece.poll(context); // submits the read
            self.pending.push_back(piece);
            self.next += PIECE_BYTES as u64;
        }
    }
}

//! The memory of a batch, and the pool that recycles it. New memory must be zeroed and costs a page fault for
//! each block. For a large batch that is more than all other work of the log.

use std::ops::{Deref, DerefMut};

use runtime::{Buffer, BufferMut};

use crate::format::{BLOCK, SegmentHeader, encode_segment_header};

/// The most bytes in the pool: a full pipeline of large batches.
const POOL_BYTES_MAX: usize = 8 << 20;
/// The most buffers in the pool, so that the search stays short.
const POOL_COUNT_MAX: usize = 16;

/// Buffers for reuse. They hold stale bytes, so the taker must overwrite all that it uses, padding included.
#[derive(Default)]
pub(crate) struct BufferPool {
    buffers: Vec<BufferMut>,
    bytes: usize,
}

impl BufferPool {
    /// A buffer of `bytes` to twice that size, with arbitrary content.
    pub(crate) fn take(&mut self, bytes: usize) -> BufferMut {
        let fits = |buffer: &BufferMut| (bytes..=2 * bytes).contains(&buffer.len());
        // The newest is the likeliest to be in the processor's caches.
        match self.buffers.iter().rposition(fits) {
            Some(at) => {
                let buffer = self.buffers.swap_remove(at);
                self.bytes -= buffer.len();
                buffer
            }
            None => BufferMut::side_by_side(bytes),
        }
    }

    /// Keeps the memory of `buffer` if this is its last reference and the pool has room.
    pub(crate) fn put_if_unique(&mut self, buffer: Buffer) {
        if let Ok(buffer) = buffer.try_unique() {
            self.put(buffer);
        }
    }

    /// Keeps `buffer` if the pool has room.
    pub(crate) fn put(&mut self, buffer: BufferMut) {
        if self.buffers.len() < POOL_COUNT_MAX && self.bytes + buffer.len() <= POOL_BYTES_MAX {
            self.bytes += buffer.len();
            self.buffers.push(buffer);
        }
    }
}

/// The buffer in which a batch is built and from which it is written. It derefs to the bytes of the batch.
///
/// One spare block precedes them, so that a segment's header goes out with its first batch without a copy.
pub(crate) struct BatchMemory(BufferMut);

impl BatchMemory {
    /// Memory for at least `bytes` bytes, with arbitrary content.
    pub(crate) fn take(bytes: usize, pool: &mut BufferPool) -> BatchMemory {
        BatchMemory(pool.take(BLOCK + bytes))
    }

    /// New, zeroed memory for at least `bytes` bytes.
    pub(crate) fn zeroed(bytes: usize) -> BatchMemory {
        BatchMemory(BufferMut::side_by_side(BLOCK + bytes))
    }

    /// The size of the whole allocation.
    pub(crate) fn cost_bytes(&self) -> u64 {
        self.0.len() as u64
    }

    /// Freezes the first `bytes` bytes. Returns the batch, and the data to write: `header`, if any, and the
    /// batch.
    pub(crate) fn freeze(mut self, bytes: usize, header: Option<&SegmentHeader>) -> (Buffer, Buffer) {
        if let Some(header) = header {
            encode_segment_header(header, &mut self.0[..BLOCK]);
        }
        let whole = self.0.freeze();
        let batch = whole.slice(BLOCK..BLOCK + bytes);
        let written = if header.is_some() { whole.slice(0..BLOCK + bytes) } else { batch.clone() };
        (batch, written)
    }
}

impl Deref for BatchMemory {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0[BLOCK..]
    }
}

impl DerefMut for BatchMemory {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.0[BLOCK..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_comes_back_in_about_the_size_asked_for() {
        let mut pool = BufferPool::default();
        let buffer = BufferMut::zeroed(3 * 4096).freeze();
        let (view, at) = (buffer.slice(5..9), buffer.as_ptr());
        pool.put_if_unique(buffer);
        assert_ne!(pool.take(3 * 4096).as_ptr(), at, "somebody still reads it");
        pool.put_if_unique(view);
        assert_ne!(pool.take(4096).as_ptr(), at, "three times too large");
        assert_ne!(pool.take(4 * 4096).as_ptr(), at, "too small");
        assert_eq!(pool.take(2 * 4096).as_ptr(), at);
    }

    #[test]
    fn what_is_kept_is_bounded() {
        let mut pool = BufferPool::default();
        for _ in 0..100 {
            pool.put(BufferMut::zeroed(1 << 20));
        }
        assert_eq!((pool.buffers.len(), pool.bytes), (8, POOL_BYTES_MAX));
        let mut pool = BufferPool::default();
        for _ in 0..100 {
            pool.put(BufferMut::zeroed(1));
        }
        assert_eq!(pool.buffers.len(), POOL_COUNT_MAX);
    }
}

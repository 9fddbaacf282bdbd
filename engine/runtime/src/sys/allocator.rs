//! An allocator that takes large buffers straight from the kernel.

use std::alloc::{GlobalAlloc, Layout};
use std::ptr::{copy_nonoverlapping, null_mut};

/// Buffers from this size on are mappings of their own.
const LARGE_BYTES: usize = 8 << 20;
/// A mapping begins at a page, and no system has smaller pages.
const ALIGN_MAX: usize = 4096;

/// Maps each large buffer by itself, and leaves all others to the allocator `A`.
///
/// A mapping grows without a copy and leaves the process when it is freed. An allocator that copies and keeps freed
/// memory for a second holds three times the size of a growing reply, which no limit on requests counts.
#[derive(Debug)]
pub struct MapsLarge<A>(pub A);

#[inline]
fn is_large(layout: Layout) -> bool {
    layout.size() >= LARGE_BYTES && layout.align() <= ALIGN_MAX
}

/// A new mapping of zeros, or null.
#[cold]
fn map(bytes: usize) -> *mut u8 {
    let (access, kind) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
    // SAFETY: the kernel chooses an address that is not in use.
    let start = unsafe { libc::mmap(null_mut(), bytes, access, kind, -1, 0) };
    if start == libc::MAP_FAILED {
        return null_mut();
    }
    // SAFETY: the range is the new mapping, and this advice does not change its contents.
    unsafe { libc::madvise(start, bytes, libc::MADV_HUGEPAGE) };
    start.cast()
}

// SAFETY: `is_large` of a buffer's layout says where the buffer came from, and each method gives it back there. A
// mapping is aligned to a page, which is all that a large layout asks for.
unsafe impl<A: GlobalAlloc> GlobalAlloc for MapsLarge<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are those that `A` needs.
        if is_large(layout) { map(layout.size()) } else { unsafe { self.0.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        if is_large(layout) { map(layout.size()) } else { unsafe { self.0.alloc_zeroed(layout) } }
    }

    #[inline]
    unsafe fn dealloc(&self, buffer: *mut u8, layout: Layout) {
        if is_large(layout) {
            // SAFETY: the buffer is a whole mapping of this size, and the caller uses it no more.
            unsafe { libc::munmap(buffer.cast(), layout.size()) };
        } else {
            // SAFETY: `A` gave the buffer with this layout.
            unsafe { self.0.dealloc(buffer, layout) }
        }
    }

    #[inline]
    unsafe fn realloc(&self, buffer: *mut u8, old: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller promises that the new size makes a layout with the old alignment.
        let new = unsafe { Layout::from_size_align_unchecked(bytes, old.align()) };
        match (is_large(old), is_large(new)) {
            // SAFETY: `A` gave the buffer with the old layout.
            (false, false) => unsafe { self.0.realloc(buffer, old, bytes) },
            (true, true) => {
                // SAFETY: the buffer is a whole mapping of the old size. It stays as it is if the call fails.
                let moved = unsafe { libc::mremap(buffer.cast(), old.size(), bytes, libc::MREMAP_MAYMOVE) };
                if moved == libc::MAP_FAILED { null_mut() } else { moved.cast() }
            }
            // SAFETY: the new size is not zero. The two buffers are distinct, and each has the bytes that are copied.
            _ => unsafe {
                let moved = self.alloc(new);
                if !moved.is_null() {
                    copy_nonoverlapping(buffer, moved, old.size().min(bytes));
                    self.dealloc(buffer, old);
                }
                moved
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::alloc::System;

    use super::*;

    #[global_allocator]
    static ALLOCATOR: MapsLarge<System> = MapsLarge(System);

    #[test]
    fn a_buffer_keeps_its_bytes_while_it_grows_and_shrinks_across_the_bound() {
        let mut buffer = b"first".to_vec();
        for bytes in [LARGE_BYTES - 1, LARGE_BYTES, 5 * LARGE_BYTES + 1, 2 * LARGE_BYTES, 100] {
            buffer.reserve_exact(bytes.saturating_sub(buffer.len()));
            buffer.resize(bytes, 7);
            buffer.shrink_to_fit();
            assert_eq!((&buffer[..5], buffer[bytes - 1], buffer.capacity()), (&b"first"[..], 7, bytes));
            assert!(bytes < LARGE_BYTES || buffer.as_ptr().addr().is_multiple_of(ALIGN_MAX));
        }
        assert_eq!(vec![0_u8; LARGE_BYTES][LARGE_BYTES - 1], 0);
    }

    #[test]
    fn a_buffer_that_cannot_grow_stays_as_it_was() {
        let mut buffer = vec![7_u8; LARGE_BYTES];
        assert!(buffer.try_reserve(1 << 60).is_err());
        assert!(Vec::<u8>::new().try_reserve(1 << 60).is_err());
        assert_eq!(buffer[LARGE_BYTES - 1], 7);
    }
}

//! Whole blocks of memory: from the allocator, or side by side in huge pages.
//!
//! The disk is told of each run of memory that a direct write takes. Ordinary pages lie anywhere, so 256 KiB of them are 64 runs;
//! within a huge page it is one, which some disks take in half the time.

use std::{
    cell::RefCell,
    fmt,
    ops::{Deref, DerefMut, Range},
    ptr::NonNull,
    rc::Rc,
};

use bytemuck::{Pod, Zeroable};
use memmap2::{Advice, MmapMut};

/// The unit of buffers and of direct disk I/O, in bytes.
pub const BLOCK_BYTES: usize = 4096;

/// One block. Its only purpose is its alignment.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, align(4096))]
pub(crate) struct Block([u8; BLOCK_BYTES]);

const _: () = assert!(size_of::<Block>() == BLOCK_BYTES && align_of::<Block>() == BLOCK_BYTES);

/// The size of a huge page where pages have 4 KiB. Where they are larger, areas are memory as any other.
const HUGE_PAGE_BYTES: usize = 2 << 20;
/// What is mapped at once: room for the largest usual batch of the log with what it grows by. It takes memory as it is touched.
const AREA_BYTES: usize = 4 * HUGE_PAGE_BYTES;
const AREA_BLOCKS: usize = AREA_BYTES / BLOCK_BYTES;
/// Areas that a thread keeps although nobody uses them: to touch new memory is slow, on virtual machines by milliseconds.
const UNUSED_AREAS_MAX: usize = 2;

thread_local! {
    static AREAS: RefCell<Vec<Rc<Area>>> = const { RefCell::new(Vec::new()) };
}

/// Blocks with one owner. They stay where they are when it moves, and on their thread.
pub(crate) struct Blocks {
    blocks: NonNull<[Block]>,
    /// Where they lie; None if the allocator gave them.
    area: Option<Rc<Area>>,
}

impl Blocks {
    /// Zeroed blocks from the allocator.
    pub(crate) fn zeroed(count: usize) -> Blocks {
        let blocks: Box<[Block]> = bytemuck::allocation::zeroed_slice_box(count);
        Blocks { blocks: NonNull::from(Box::leak(blocks)), area: None }
    }

    /// The same side by side, unless they are too many for that.
    pub(crate) fn side_by_side(count: usize) -> Blocks {
        let is_worth_it = (2..=AREA_BLOCKS).contains(&count);
        // A thread that ends has no areas any more.
        let taken = is_worth_it.then(|| AREAS.try_with(|areas| take(&mut areas.borrow_mut(), count)));
        taken.and_then(Result::ok).flatten().unwrap_or_else(|| Blocks::zeroed(count))
    }

    pub(crate) fn count(&self) -> usize {
        self.blocks.len()
    }

    /// Where they begin, without a look at them: the kernel may be writing there.
    pub(crate) fn as_ptr(&self) -> *mut Block {
        self.blocks.as_ptr().cast()
    }
}

/// Takes blocks from the oldest area with room, so that the newest become free again; None if there is none and no memory for one.
fn take(areas: &mut Vec<Rc<Area>>, count: usize) -> Option<Blocks> {
    let found = areas.iter().find_map(|area| area.take(count).map(|blocks| (Rc::clone(area), blocks)));
    let (area, blocks) = match found {
        Some(found) => found,
        None => {
            let area = Rc::new(Area::new()?);
            areas.push(Rc::clone(&area));
            let blocks = area.take(count)?;
            (area, blocks)
        }
    };
    let mut blocks = Blocks { blocks, area: Some(area) };
    blocks.fill(Block::zeroed());
    Some(blocks)
}

/// Gives the newest unused area back to the system, if there are too many.
fn let_go(areas: &mut Vec<Rc<Area>>) {
    if areas.iter().filter(|area| area.is_unused()).count() > UNUSED_AREAS_MAX
        && let Some(newest) = areas.iter().rposition(|area| area.is_unused())
    {
        areas.remove(newest);
    }
}

impl Deref for Blocks {
    type Target = [Block];

    #[inline]
    fn deref(&self) -> &[Block] {
        // SAFETY: they are initialised, live as long as `self`, and belong to nobody else.
        unsafe { self.blocks.as_ref() }
    }
}

impl DerefMut for Blocks {
    #[inline]
    fn deref_mut(&mut self) -> &mut [Block] {
        // SAFETY: as above, and `self` is borrowed uniquely.
        unsafe { self.blocks.as_mut() }
    }
}

impl Drop for Blocks {
    fn drop(&mut self) {
        let Some(area) = self.area.take() else {
            // SAFETY: without an area they are a leaked box, and nothing else frees it.
            return drop(unsafe { Box::from_raw(self.blocks.as_ptr()) });
        };
        area.give_back(self.blocks);
        if area.is_unused() {
            // Where the thread has let go of its areas already, this one ends here.
            let _ = AREAS.try_with(|areas| let_go(&mut areas.borrow_mut()));
        }
    }
}

impl fmt::Debug for Blocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Blocks({})", self.count())
    }
}

/// Some huge pages in a row.
struct Area {
    start: NonNull<Block>,
    /// What nobody has, in blocks from `start`: ascending, with something between each two.
    free: RefCell<Vec<Range<usize>>>,
    /// Keeps it mapped.
    _mapping: MmapMut,
}

impl Area {
    /// None if the system does not give so much.
    fn new() -> Option<Area> {
        // A page more, to begin where one begins.
        let mut mapping = MmapMut::map_anon(AREA_BYTES + HUGE_PAGE_BYTES).ok()?;
        let before = mapping.as_ptr().align_offset(HUGE_PAGE_BYTES);
        if let Err(error) = mapping.advise_range(Advice::HugePage, before, AREA_BYTES) {
            tracing::debug!(%error, "no huge pages: disks take longer for large writes");
        }
        let start = NonNull::new(mapping[before..before + AREA_BYTES].as_mut_ptr().cast())?;
        Some(Area { start, free: RefCell::new(std::iter::once(0..AREA_BLOCKS).collect()), _mapping: mapping })
    }

    /// The first free `count` blocks in a row, which are the caller's until they are given back.
    fn take(&self, count: usize) -> Option<NonNull<[Block]>> {
        let mut free = self.free.borrow_mut();
        let at = free.iter().position(|range| range.len() >= count)?;
        let first = free[at].start;
        free[at].start += count;
        if free[at].is_empty() {
            free.remove(at);
        }
        // SAFETY: what is free lies within the area.
        Some(NonNull::slice_from_raw_parts(unsafe { self.start.add(first) }, count))
    }

    /// Takes back what [`Area::take`] gave.
    fn give_back(&self, blocks: NonNull<[Block]>) {
        let first = (blocks.addr().get() - self.start.addr().get()) / BLOCK_BYTES;
        let end = first + blocks.len();
        let mut free = self.free.borrow_mut();
        let next = free.partition_point(|range| range.start < first);
        let joins_next = free.get(next).is_some_and(|range| range.start == end);
        let joins_previous = next > 0 && free[next - 1].end == first;
        match (joins_previous, joins_next) {
            (true, true) => free[next - 1].end = free.remove(next).end,
            (true, false) => free[next - 1].end = end,
            (false, true) => free[next].start = first,
            (false, false) => free.insert(next, first..end),
        }
    }

    fn is_unused(&self) -> bool {
        self.free.borrow().first().is_some_and(|range| range.len() == AREA_BLOCKS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn areas() -> usize {
        AREAS.with(|areas| areas.borrow().len())
    }

    /// Blocks full of `byte`, which were zero before.
    fn filled(count: usize, byte: u8) -> (Blocks, u8) {
        let mut blocks = Blocks::side_by_side(count);
        assert_eq!(blocks.count(), count);
        let bytes: &mut [u8] = bytemuck::cast_slice_mut(&mut blocks);
        assert!(bytes.iter().all(|byte| *byte == 0));
        bytes.fill(byte);
        (blocks, byte)
    }

    #[test]
    fn each_has_its_own_memory_in_any_order_of_return() {
        let mut held = Vec::new();
        for round in 0..200_usize {
            held.push(filled(2 + round * 37 % 300, u8::try_from(round).expect("below 200")));
            if round % 3 > 0 {
                let (blocks, byte) = held.remove(round * 31 % held.len());
                assert!(bytemuck::cast_slice::<_, u8>(&blocks).iter().all(|found| *found == byte));
            }
        }
        for (blocks, byte) in held.drain(..) {
            assert!(bytemuck::cast_slice::<_, u8>(&blocks).iter().all(|found| *found == byte));
        }
        assert!((1..=UNUSED_AREAS_MAX).contains(&areas()));
        drop(filled(AREA_BLOCKS, 1)); // all that came back is one piece again
        assert!((1..=UNUSED_AREAS_MAX).contains(&areas()));
    }

    #[test]
    fn neighbours_lie_side_by_side_in_a_huge_page() {
        let (first, second) = (Blocks::side_by_side(3), Blocks::side_by_side(5));
        assert_eq!(first.as_ptr().addr() % HUGE_PAGE_BYTES, 0);
        assert_eq!(second.as_ptr().addr(), first.as_ptr().addr() + 3 * BLOCK_BYTES);
    }

    #[test]
    fn one_block_and_what_is_too_large_come_from_the_allocator() {
        for count in [0, 1, AREA_BLOCKS + 1] {
            let blocks = Blocks::side_by_side(count);
            assert_eq!((blocks.count(), blocks.area.is_none()), (count, true));
        }
        assert_eq!(areas(), 0);
    }

    #[test]
    fn blocks_outlive_what_else_their_thread_had() {
        thread_local!(static LATE: RefCell<Option<(Blocks, u8)>> = const { RefCell::new(None) });
        std::thread::spawn(|| {
            LATE.set(None); // registered first, so it ends last
            LATE.set(Some(filled(7, 7)));
        })
        .join()
        .expect("the thread ends in peace");
    }
}

//! The items of one range of keys: a dense array, found through a small hash index, and sorted when a walk asks.
//!
//! A hash table of the items themselves is half empty after each split, and takes twice the memory.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::Relaxed;

use super::item::Item;
use crate::file::hash::{is_same, prefix};

/// What an item takes beside its key and value, about: head, slot, index, and what an allocation leaves unused.
pub(super) const ITEM_BYTES: u64 = 48;

/// So many items fill a segment: three quarters of an index of 512 entries.
pub(super) const LEN_MAX: usize = 384;

/// An entry of the index is the upper bits of a key's hash above the number of its slot.
const SLOT_BITS: u32 = 9;
const SLOT_MASK: u32 = (1 << SLOT_BITS) - 1;
/// No slot has this number.
const VACANT: u32 = u32::MAX;

/// Slots are added so many at a time.
const SLOTS_STEP: usize = 32;

/// A segment keeps its order up to date while so many keys come or go between two walks. Sorting again is cheaper for more.
const ORDERED_MAX: u16 = 64;

/// A segment.
#[derive(Debug)]
pub(super) struct Segment {
    /// A power of two of entries, with linear probing.
    index: Box<[u32]>,
    slots: Vec<Option<Item>>,
    free_slots: Vec<u16>,
    bytes: u64,
    /// Some of its items may be tombstones.
    pub(super) has_tombstones: bool,
    order: OnceLock<Order>,
}

#[derive(Debug)]
struct Order {
    /// Ascending by key.
    slots: Vec<Ranked>,
    /// Keys that came or went since the last walk.
    changes: AtomicU16,
}

/// A slot below the first bits of its key, so that a search in the order reads few items.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ranked(u64);

impl Ranked {
    fn new(key: &[u8], slot: u16) -> Ranked {
        Ranked(prefix(key) & !u64::from(SLOT_MASK) | u64::from(slot))
    }

    fn first_bits(self) -> u64 {
        self.0 >> SLOT_BITS
    }

    pub(super) fn slot(self) -> u16 {
        slot_of((self.0 & 0xffff) as u32)
    }
}

fn slot_of(entry: u32) -> u16 {
    (entry & SLOT_MASK) as u16
}

fn bytes_of(item: &Item) -> u64 {
    ITEM_BYTES + item.len() as u64
}

impl Segment {
    /// A segment of these items, each with its key's hash, and room for one more.
    pub(super) fn new(items: impl ExactSizeIterator<Item = (u32, Item)>) -> Segment {
        let len = items.len() + 1;
        let index = vec![VACANT; (len * 4).div_ceil(3).next_power_of_two()].into();
        let mut segment = Segment {
            index,
            slots: Vec::with_capacity(len.next_multiple_of(SLOTS_STEP)),
            free_slots: Vec::new(),
            bytes: 0,
            has_tombstones: false,
            order: OnceLock::new(),
        };
        items.for_each(|(hash, item)| segment.insert(hash, item));
        segment
    }

    /// Takes all items out, each with its key's hash. The segment is to be replaced or dropped then. They come by slot:
    /// the order of the index is random, and a simulated life must repeat.
    pub(super) fn drain(&mut self) -> Vec<(u32, Item)> {
        let mut hashes = [0; 1 << SLOT_BITS];
        self.index.iter().for_each(|entry| hashes[usize::from(slot_of(*entry))] = *entry);
        let mut items = Vec::with_capacity(self.len());
        items.extend(
            hashes.into_iter().zip(&mut self.slots).filter_map(|(hash, slot)| Some((hash, slot.take()?))),
        );
        items
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free_slots.len()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    #[inline]
    pub(super) fn item(&self, slot: u16) -> &Item {
        self.slots[usize::from(slot)].as_ref().expect("index and order name slots in use")
    }

    /// The first item from a slot on. `slot` moves behind it.
    pub(super) fn next_unsorted(&self, slot: &mut usize) -> Option<&Item> {
        self.slots.get(*slot..)?.iter().inspect(|_| *slot += 1).flatten().next()
    }

    #[inline]
    fn wrapped(&self, at: usize) -> usize {
        at & (self.index.len() - 1)
    }

    /// Where the search for a hash begins.
    #[inline]
    fn home(&self, hash: u32) -> usize {
        self.wrapped((hash >> SLOT_BITS) as usize)
    }

    /// The place in the index of the first entry with this hash whose slot `is_it`; `Err`: the vacant one behind all.
    #[inline(always)]
    fn probe(&self, hash: u32, is_it: impl Fn(u16) -> bool) -> Result<usize, usize> {
        let mut at = self.home(hash);
        loop {
            match self.index[at] {
                VACANT => return Err(at),
                entry if (entry ^ hash) <= SLOT_MASK && is_it(slot_of(entry)) => return Ok(at),
                _ => at = self.wrapped(at + 1),
            }
        }
    }

    #[inline(always)]
    fn find(&self, hash: u32, key: &[u8]) -> Option<usize> {
        self.probe(
            hash,
            #[inline(always)]
            |slot| is_same(self.item(slot).key(), key),
        )
        .ok()
    }

    #[inline(always)] // a call costs as much as the work
    pub(super) fn get(&self, hash: u32, key: &[u8]) -> Option<&Item> {
        self.find(hash, key).map(|at| self.item(slot_of(self.index[at])))
    }

    /// Fetches the index entry of a hash into the processor's caches.
    #[inline]
    pub(super) fn touch(&self, hash: u32) {
        runtime::prefetch(&self.index[self.home(hash)]);
    }

    /// The slot that most likely has the key with this hash. No item is read.
    #[inline]
    pub(super) fn guess(&self, hash: u32) -> Option<&Option<Item>> {
        self.slots.get(usize::from(slot_of(self.index[self.probe(hash, |_| true).ok()?])))
    }

    /// Changes the item of a key, if there is one.
    #[inline]
    pub(super) fn edit<R>(&mut self, hash: u32, key: &[u8], edit: impl FnOnce(&mut Item) -> R) -> Option<R> {
        let slot = slot_of(self.index[self.find(hash, key)?]);
        let item = self.slots[usize::from(slot)].as_mut()?;
        let before = bytes_of(item);
        let result = edit(item);
        self.bytes = self.bytes - before + bytes_of(item);
        self.has_tombstones |= !item.is_live();
        Some(result)
    }

    /// Adds a key that is not there yet, to a segment that is not full.
    pub(super) fn insert(&mut self, hash: u32, item: Item) {
        if (self.len() + 1) * 4 > self.index.len() * 3 {
            self.rebuild();
        }
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            if self.slots.len() == self.slots.capacity() {
                self.slots.reserve_exact(SLOTS_STEP);
            }
            self.slots.push(None);
            u16::try_from(self.slots.len() - 1).expect("a full segment is split")
        });
        self.reorder(item.key(), |slots, rank| slots.insert(rank, Ranked::new(item.key(), slot)));
        let (Ok(at) | Err(at)) = self.probe(hash, |_| false);
        self.index[at] = hash & !SLOT_MASK | u32::from(slot);
        self.bytes += bytes_of(&item);
        self.has_tombstones |= !item.is_live();
        self.slots[usize::from(slot)] = Some(item);
    }

    /// Whether it knows the order of its items.
    pub(super) fn is_sorted(&self) -> bool {
        self.order.get().is_some()
    }

    pub(super) fn remove(&mut self, hash: u32, key: &[u8]) -> Option<Item> {
        let mut gap = self.find(hash, key)?;
        let slot = slot_of(self.index[gap]);
        self.reorder(key, |slots, rank| _ = slots.remove(rank));
        // Entries behind the gap move into it, unless that is before their home.
        let mut at = self.wrapped(gap + 1);
        while self.index[at] != VACANT {
            if self.wrapped(at.wrapping_sub(self.home(self.index[at]))) >= self.wrapped(at.wrapping_sub(gap))
            {
                (self.index[gap], gap) = (self.index[at], at);
            }
            at = self.wrapped(at + 1);
        }
        self.index[gap] = VACANT;
        let item = self.slots[usize::from(slot)].take()?;
        self.free_slots.push(slot);
        self.bytes -= bytes_of(&item);
        if self.free_slots.len() > self.len().max(SLOTS_STEP) {
            self.rebuild();
        }
        Some(item)
    }

    /// Fits index and slots to the number of items.
    fn rebuild(&mut self) {
        *self = Segment::new(self.drain().into_iter());
    }

    /// The slots in use, ascending by key.
    pub(super) fn order(&self) -> &[Ranked] {
        let order = self.order.get_or_init(|| {
            let mut slots = Vec::with_capacity(self.len());
            slots.extend(
                (0..)
                    .zip(&self.slots)
                    .filter_map(|(slot, item)| Some(Ranked::new(item.as_ref()?.key(), slot))),
            );
            let key = |ranked: &Ranked| self.item(ranked.slot()).key();
            slots.sort_unstable_by(|a, b| {
                a.first_bits().cmp(&b.first_bits()).then_with(|| key(a).cmp(key(b)))
            });
            Order { slots, changes: AtomicU16::new(0) }
        });
        // Threads that share it would contend for a write.
        if order.changes.load(Relaxed) > 0 {
            order.changes.store(0, Relaxed);
        }
        &order.slots
    }

    /// How many keys of `order` stand before a key.
    pub(super) fn rank(&self, order: &[Ranked], key: &[u8]) -> usize {
        let bits = Ranked::new(key, 0).first_bits();
        order.partition_point(|other| {
            if other.first_bits() == bits {
                self.item(other.slot()).key() < key
            } else {
                other.first_bits() < bits
            }
        })
    }

    /// A key comes or goes: `change` gets the order and the key's rank, unless the order is given up.
    fn reorder(&mut self, key: &[u8], change: impl FnOnce(&mut Vec<Ranked>, usize)) {
        let Some(order) = self.order.get() else { return };
        let rank = (order.changes.load(Relaxed) < ORDERED_MAX).then(|| self.rank(&order.slots, key));
        let Some((order, rank)) = self.order.get_mut().zip(rank) else { return self.forget_order() };
        change(&mut order.slots, rank);
        *order.changes.get_mut() += 1;
    }

    /// Frees the order, which no walk is expected to need.
    pub(super) fn forget_order(&mut self) {
        self.order.take();
    }
}

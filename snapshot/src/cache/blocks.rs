//! Which blocks of a shard's files are resident, which are loaded next, and which are evicted: by the clock algorithm.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use crate::cache::lookups::{Lookups, ROUND_BYTES_MAX};
use crate::cache::open_file::{Mapping, OpenFile};
use crate::cache::page_checks::PageChecks;
use crate::cache::pager::Bytes;
use crate::file::block_states::Decompressed;
use crate::file::places::BlockPlace;
use crate::file::places::COPY_WEIGHT;
use crate::file::reader::Section;
use crate::format::manifest::FileReference;
use crate::format::name::SnapshotName;

/// A missing index brings along the indexes of other files of its group, up to this size: a lookup asks one file after the other.
const FURTHER_INDEX_BYTES_MAX: usize = 4 << 20;

/// Between two reviews, other threads may exceed the limit by one part in this many.
const READERS_PARTS: u64 = 16;

type Ranges = Vec<Range<usize>>;

/// The block cache of one shard, over the open files of all its groups.
pub struct BlockCache {
    files: RefCell<BTreeMap<SnapshotName, CachedFile>>,
    /// What is resident at most, beside one round.
    bytes_max: Cell<u64>,
    /// What is resident, with the files that were closed since the last count.
    held_bytes: Cell<u64>,
    /// The clock's hand: a file, and a block of it.
    hand: Cell<Option<(SnapshotName, usize)>>,
    /// Every block was verified once since the start.
    is_scrubbed: Cell<bool>,
    /// Evicted blocks whose pages are still in the address space.
    evicted: RefCell<Vec<(Weak<OpenFile>, Ranges)>>,
    /// The mappings of the files that are closed.
    closed: RefCell<Vec<Mapping>>,
    page_checks: PageChecks,
    lookups: Lookups,
}

struct CachedFile {
    open: Weak<OpenFile>,
    mapping: Option<Mapping>,
    /// The blocks before this one were verified since the start.
    scrubbed_to: Cell<usize>,
    /// A block of it was loaded and kept.
    was_read: Cell<bool>,
}

/// What one round loads of one file.
pub struct Load {
    pub(crate) open: Arc<OpenFile>,
    /// The index comes without blocks: it says where they are.
    pub(crate) section: Option<Section>,
    pub(crate) blocks: BTreeMap<usize, BlockPlace>,
    is_kept: bool,
    /// What the loader has made of the section and of each block.
    pub(crate) copies: RefCell<Copies>,
}

/// What is read from memory of its own, and not from the file's mapping.
#[derive(Default)]
pub(crate) struct Copies {
    pub section: Option<Box<[u8]>>,
    pub blocks: Vec<Decompressed>,
}

impl Load {
    pub(crate) fn new(open: Arc<OpenFile>, section: Option<Section>) -> Load {
        Load { open, section, blocks: BTreeMap::new(), is_kept: true, copies: RefCell::default() }
    }

    /// False: the blocks are only verified, as there is no room for them.
    pub fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// How many blocks it has.
    pub fn blocks(&self) -> u64 {
        self.blocks.len() as u64
    }

    /// What they count for in the cache.
    pub fn bytes(&self) -> u64 {
        self.blocks.values().map(BlockPlace::charge).sum()
    }
}

impl BlockCache {
    pub(crate) fn new(bytes_max: u64) -> BlockCache {
        BlockCache {
            files: RefCell::default(),
            bytes_max: bytes_max.into(),
            held_bytes: Cell::new(0),
            hand: Cell::default(),
            is_scrubbed: Cell::new(true),
            evicted: RefCell::default(),
            closed: RefCell::default(),
            page_checks: PageChecks::default(),
            lookups: Lookups::new(bytes_max),
        }
    }

    /// How machines look into the files.
    pub fn lookups(&self) -> &Lookups {
        &self.lookups
    }

    /// Its limit.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max.get()
    }

    /// Changes the limit, and evicts what exceeds a lower one.
    pub fn set_bytes_max(&self, bytes: u64) {
        self.lookups.set_cache_bytes(bytes);
        if self.bytes_max.replace(bytes) > bytes && self.bytes() > bytes {
            self.make_room(0);
        }
    }

    /// Evicts as much as the readers of snapshots have loaded, and takes over the damage that they have met.
    pub fn review_readers(&self) {
        let readers = self.lookups.readers();
        if readers.asked_bytes.swap(0, Relaxed) > 0 && !self.has_room(0) {
            // No load of the shard may follow, so the system is left to take these pages back.
            let earlier = self.evicted.take();
            self.make_room(0);
            self.evicted.replace(earlier);
        }
        let room = self.bytes_max().saturating_sub(self.held_bytes.get());
        readers.granted_bytes.store(room.saturating_add(self.bytes_max() / READERS_PARTS), Relaxed);
        if let Some(error) = readers.damage.try_lock().ok().and_then(|mut damage| damage.take()) {
            self.lookups.found_damage(error);
        }
    }

    /// Looks for pages that the system has taken back. Returns the number of blocks that were found so since the last call.
    pub fn review_pages(&self) -> u64 {
        let (were_on, lost) = (self.page_checks.are_on(), self.page_checks.review(&self.all()));
        if were_on || lost > 0 {
            self.review_misses();
        }
        if were_on && !self.page_checks.are_on() && !runtime::mutant!("cache.lost_blocks_stay_away") {
            self.reload_lost();
        }
        lost
    }

    /// Has the scrub bring back the missing blocks, if all files fit. A store that is not wholly resident takes slower paths.
    fn reload_lost(&self) {
        if self.all().iter().map(|open| open.reference.plain_bytes).sum::<u64>() > self.bytes_max() {
            return;
        }
        for file in self.files.borrow().values() {
            if file.open.upgrade().is_some_and(|open| !open.is_resident()) {
                file.scrubbed_to.set(0);
                self.is_scrubbed.set(false);
            }
        }
    }

    /// Has the simulated system take back all pages of the open files.
    #[cfg(any(test, feature = "simulation"))]
    pub fn take_pages_back(&self) {
        for open in self.all() {
            open.file.bytes().map().into_iter().for_each(|map| map.taken.set(0..map.len()));
        }
    }

    /// Tells lookups whether they may miss a block.
    fn review_misses(&self) {
        let is_any_missing = || self.all().iter().any(|open| !open.is_resident());
        self.lookups.set_may_miss(self.page_checks.are_on() || is_any_missing());
    }

    /// A file that is open already. Checkpoints of a group share their older files.
    pub(crate) fn find(&self, reference: &FileReference) -> Option<Arc<OpenFile>> {
        self.files.borrow().get(&reference.name)?.open.upgrade()
    }

    /// Adds a file, unless another job has opened it meanwhile. With `needs_scrub` its missing blocks are loaded in the background.
    pub(crate) fn add(&self, open: OpenFile, needs_scrub: bool) -> Arc<OpenFile> {
        if let Some(known) = self.find(&open.reference) {
            return known;
        }
        let (needs_scrub, open) = (needs_scrub && !open.is_resident(), Arc::new(open));
        let scrubbed_to = Cell::new(if needs_scrub { 0 } else { usize::MAX });
        let file = CachedFile {
            open: Arc::downgrade(&open),
            mapping: open.mapping(),
            scrubbed_to,
            was_read: Cell::new(false),
        };
        let replaced = self.files.borrow_mut().insert(open.reference.name, file);
        self.closed.borrow_mut().extend(replaced.and_then(|file| file.mapping));
        self.is_scrubbed.set(self.is_scrubbed() && !needs_scrub);
        self.lookups.set_may_miss(self.lookups.may_miss() || !open.is_resident());
        if open.held_bytes() > 0 && !self.has_room(0) {
            self.make_room(0);
        }
        open
    }

    fn all(&self) -> Vec<Arc<OpenFile>> {
        self.files.borrow().values().filter_map(|file| file.open.upgrade()).collect()
    }

    /// Counts what is resident: blocks, and copies of indexes and filters.
    pub fn bytes(&self) -> u64 {
        self.forget_closed();
        let files = self.files.borrow();
        self.held_bytes
            .set(files.values().filter_map(|file| file.open.upgrade()).map(|open| open.held_bytes()).sum());
        self.held_bytes.get()
    }

    fn forget_closed(&self) {
        self.files.borrow_mut().retain(|_, file| {
            let is_closed = file.open.strong_count() == 0;
            self.closed.borrow_mut().extend(file.mapping.take_if(|_| is_closed));
            !is_closed
        });
    }

    /// Whether closed files are still mapped.
    pub(crate) fn has_closed(&self) -> bool {
        self.forget_closed();
        !self.closed.borrow().is_empty()
    }

    /// Their mappings.
    pub(crate) fn take_closed(&self) -> Vec<Mapping> {
        self.forget_closed();
        self.closed.take()
    }

    /// Whether so many bytes more fit without an eviction.
    pub(crate) fn has_room(&self, bytes: u64) -> bool {
        self.bytes().saturating_add(bytes) <= self.bytes_max()
    }

    /// The room for further copies of indexes and filters. They are never evicted, so they get half of the cache.
    pub(crate) fn room_for_sections(&self) -> u64 {
        (self.bytes_max() / 2 / COPY_WEIGHT as u64)
            .saturating_sub(self.all().iter().map(|open| open.file.copied_bytes()).sum())
    }

    /// Evicts blocks until `bytes` more have room, or none is left.
    fn make_room(&self, bytes: u64) {
        let surplus = || self.held_bytes.get().saturating_add(bytes).saturating_sub(self.bytes_max());
        let (files, hand) = (self.files.borrow(), self.hand.get());
        // Each block is passed twice at most, and those behind the hand a third time: once to take its mark off.
        let behind = files.range((hand.map_or(Unbounded, |(name, _)| Included(name)), Unbounded));
        for (name, file) in behind.chain(&*files).chain(&*files).take_while(|_| surplus() > 0) {
            let Some(open) = file.open.upgrade() else { continue };
            let (mut ranges, from) =
                (Vec::new(), self.hand.take().filter(|(at, _)| at == name).map_or(0, |(_, block)| block));
            let (evicted, next) = open.file.evict_blocks(from, surplus(), &mut ranges);
            self.held_bytes.update(|held| held.saturating_sub(evicted));
            if evicted > 0 {
                runtime::mark!("cache.evicted");
                self.lookups.set_may_miss(true);
                self.evicted
                    .borrow_mut()
                    .extend((!ranges.is_empty()).then(|| (Arc::downgrade(&open), ranges)));
            }
            self.hand.set((next.is_some() || surplus() == 0).then_some((*name, next.unwrap_or(usize::MAX))));
        }
    }

    /// What was evicted since the last call.
    pub(crate) fn take_evicted(&self) -> Vec<(Bytes, Ranges)> {
        let evicted = self.evicted.take().into_iter();
        evicted.filter_map(|(open, ranges)| Some((open.upgrade()?.file.bytes().clone(), ranges))).collect()
    }

    /// The blocks that lookups have missed and that are still missing, as many as fit one round.
    pub fn take_wanted(&self) -> Vec<Load> {
        let (mut loads, mut bytes) = (BTreeMap::<SnapshotName, Load>::new(), 0);
        for (open, block) in self.lookups.take_wanted() {
            let Some(open) = open.upgrade() else { continue };
            let name = open.reference.name;
            if !open.file.has_section(Section::Index) {
                if !loads.contains_key(&name) {
                    let files = self.further_indexes(&open).into_iter().chain([open]);
                    loads.extend(
                        files.map(|open| (open.reference.name, Load::new(open, Some(Section::Index)))),
                    );
                }
                continue;
            }
            let Ok(Some(place)) = open.file.place(block) else { continue };
            if open.file.blocks.has(block)
                || loads.get(&name).is_some_and(|load| load.blocks.contains_key(&block))
            {
                continue;
            }
            bytes += place.charge();
            if bytes > ROUND_BYTES_MAX {
                break;
            }
            let load = loads.entry(name).or_insert_with(|| {
                // Filters come with a file's second round: they would be most of what a first answer waits for.
                let lacks_filters = !open.file.has_section(Section::Filters)
                    && self.files.borrow().get(&name).is_some_and(|file| file.was_read.get());
                Load::new(open, lacks_filters.then_some(Section::Filters))
            });
            load.blocks.insert(block, place);
        }
        loads.into_values().collect()
    }

    /// Files of the same group whose indexes are missing too, the newest first.
    fn further_indexes(&self, missed: &OpenFile) -> Vec<Arc<OpenFile>> {
        let (group, mut bytes) = (missed.reference.name.group, 0);
        let files = self
            .all()
            .into_iter()
            .rev()
            .filter(|open| open.reference.name.group == group && !open.file.has_section(Section::Index));
        Vec::from_iter(files.take_while(|open| {
            bytes += open.file.section(Section::Index).range().len();
            bytes <= FURTHER_INDEX_BYTES_MAX
        }))
    }

    /// Whether every block was verified once since the start.
    pub fn is_scrubbed(&self) -> bool {
        self.is_scrubbed.get()
    }

    /// About `bytes` of blocks that were not verified since the start, for a round that no request waits for. Without
    /// `beyond_room` only blocks that can be kept.
    pub fn next_to_scrub(&self, bytes: u64, beyond_room: bool) -> Option<Load> {
        // Indexes and filters go first: with them a write knows whether its key is new.
        for open in self.all() {
            let mut sections = [Section::Index, Section::Filters].into_iter();
            if let Some(section) = sections.find(|section| !open.file.has_section(*section)) {
                return Some(Load::new(open, Some(section)));
            }
        }
        // The last eighth is left to requests.
        let room = (self.bytes_max() - self.bytes_max() / 8).saturating_sub(self.held_bytes.get());
        for file in self.files.borrow().values().rev() {
            let Some(open) = file.open.upgrade() else { continue };
            let (mut load, mut load_bytes, mut from) = (Load::new(open, None), 0, file.scrubbed_to.get());
            while load_bytes < bytes
                && let Some(block) = load.open.file.blocks.next_missing(from)
                && let Ok(Some(place)) = load.open.file.place(block)
            {
                load.blocks.insert(block, place);
                (load_bytes, from) = (load_bytes + place.charge(), block + 1);
            }
            if load_bytes > 0 {
                load.is_kept = load_bytes <= room;
                return (load.is_kept || beyond_room).then_some(load);
            }
            file.scrubbed_to.set(usize::MAX);
        }
        self.is_scrubbed.set(true);
        self.review_misses();
        None
    }

    /// A round was read and verified. The blocks that are kept are resident now.
    pub fn loaded(&self, loads: &[Load]) {
        self.lookups.count_load();
        // Room is made first, or two requests that need much would evict each other's round for ever.
        if let bytes @ 1.. = loads.iter().filter(|load| load.is_kept).map(Load::bytes).sum() {
            self.make_room(bytes);
        }
        let files = self.files.borrow();
        for Load { open, section, blocks, is_kept, copies } in loads {
            let (Some(file), copies, before) =
                (files.get(&open.reference.name), copies.take(), open.held_bytes())
            else {
                continue;
            };
            if let Some(section) = *section {
                runtime::mark!("cache.index_loaded", matches!(section, Section::Index));
                runtime::mark!("cache.filters_loaded", matches!(section, Section::Filters));
                open.file.set_section_resident(section, copies.section);
            }
            if *is_kept {
                blocks
                    .iter()
                    .zip(copies.blocks)
                    .for_each(|((block, place), copy)| open.file.set_resident(*block, place, copy));
                file.was_read.set(file.was_read.get() || !blocks.is_empty());
                self.held_bytes.update(|held| held + open.held_bytes() - before);
                continue;
            }
            runtime::mark!("cache.only_verified");
            let unused = blocks
                .iter()
                .filter(|(block, place)| !place.entry.is_compressed() && !open.file.blocks.has(**block));
            self.evicted
                .borrow_mut()
                .push((Arc::downgrade(open), unused.map(|(_, place)| place.range()).collect()));
            file.scrubbed_to.set(blocks.last_key_value().map_or(0, |(block, _)| block + 1));
        }
    }
}

//! Which blocks of a shard's files are resident, which are loaded next, and which are evicted: by the clock algorithm.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::{Rc, Weak};

use raft::GroupId;

use super::lookups::{Lookups, ROUND_BYTES_MAX};
use super::open_file::OpenFile;
use super::pager::Bytes;
use crate::file::block_states::BlockPlace;
use crate::file::reader::Section;
use crate::format::manifest::FileReference;

type Ranges = Vec<Range<usize>>;

/// The block cache of one shard, over the open files of all its groups.
pub struct BlockCache {
    files: RefCell<Vec<CachedFile>>,
    /// What is resident at most, beside one round.
    bytes_max: u64,
    /// The clock's hand: a file's place, and a block of it.
    hand: Cell<(usize, usize)>,
    /// Every block was verified once since the start.
    is_scrubbed: Cell<bool>,
    /// Evicted blocks whose pages are still in the address space.
    evicted: RefCell<Vec<(Weak<OpenFile>, Ranges)>>,
    lookups: Lookups,
}

struct CachedFile {
    open: Weak<OpenFile>,
    /// The blocks before this one were verified since the start.
    scrubbed_to: Cell<usize>,
    /// A block of it was loaded and kept.
    was_read: Cell<bool>,
}

impl CachedFile {
    fn is(&self, open: &Rc<OpenFile>) -> bool {
        self.open.as_ptr() == Rc::as_ptr(open)
    }
}

/// What one round loads of one file.
pub struct Load {
    pub(crate) open: Rc<OpenFile>,
    /// The index comes without blocks: it says where they are.
    pub(crate) section: Option<Section>,
    pub(crate) blocks: BTreeMap<usize, BlockPlace>,
    is_kept: bool,
}

impl Load {
    fn new(open: Rc<OpenFile>, section: Option<Section>) -> Load {
        Load { open, section, blocks: BTreeMap::new(), is_kept: true }
    }

    /// False: the blocks are only verified, as there is no room for them.
    pub fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// How many blocks it has.
    pub fn blocks(&self) -> u64 {
        self.blocks.len() as u64
    }

    /// Their bytes.
    pub fn bytes(&self) -> u64 {
        self.blocks.values().map(|place| place.range().len() as u64).sum()
    }
}

impl BlockCache {
    pub(crate) fn new(bytes_max: u64) -> BlockCache {
        BlockCache {
            files: RefCell::default(),
            bytes_max,
            hand: Cell::default(),
            is_scrubbed: Cell::new(true),
            evicted: RefCell::default(),
            lookups: Lookups::new(bytes_max),
        }
    }

    /// How machines look into the files.
    pub fn lookups(&self) -> &Lookups {
        &self.lookups
    }

    /// A file that is open already. Checkpoints of a group share their older files.
    pub(crate) fn find(&self, reference: &FileReference) -> Option<Rc<OpenFile>> {
        self.files.borrow_mut().retain(|file| file.open.strong_count() > 0);
        self.all().into_iter().find(|open| open.reference == *reference)
    }

    pub(crate) fn add(&self, open: &Rc<OpenFile>) {
        let scrubbed_to = Cell::new(if open.is_resident() { usize::MAX } else { 0 });
        let file = CachedFile { open: Rc::downgrade(open), scrubbed_to, was_read: Cell::new(false) };
        self.files.borrow_mut().push(file);
        self.make_room(0);
        if !open.is_resident() {
            self.lookups.set_may_miss(true);
            self.is_scrubbed.set(false);
        }
    }

    fn all(&self) -> Vec<Rc<OpenFile>> {
        self.files.borrow().iter().filter_map(|file| file.open.upgrade()).collect()
    }

    /// What is resident.
    pub fn bytes(&self) -> u64 {
        let files = self.files.borrow();
        files.iter().filter_map(|file| file.open.upgrade()).map(|open| open.file.blocks.bytes()).sum()
    }

    /// Whether so many bytes more fit without an eviction.
    pub(crate) fn has_room(&self, bytes: u64) -> bool {
        self.bytes().saturating_add(bytes) <= self.bytes_max
    }

    /// Evicts blocks until `bytes` more have room, or none is left.
    fn make_room(&self, bytes: u64) {
        let held = self.bytes();
        let mut surplus = held.saturating_add(bytes).saturating_sub(self.bytes_max).min(held);
        if surplus == 0 {
            return;
        }
        let files = self.all();
        let (mut file, mut block) = self.hand.get();
        // Each block is passed twice at most, and those behind the hand in a third round: once to take its mark off.
        for _ in 0..3 * files.len() + 1 {
            let Some(open) = files.get(file) else {
                (file, block) = (0, 0);
                continue;
            };
            let mut ranges = Vec::new();
            let (evicted, next) = open.file.evict_blocks(block, surplus, &mut ranges);
            surplus = surplus.saturating_sub(evicted);
            if evicted > 0 {
                runtime::mark!("cache.evicted");
                self.lookups.set_may_miss(true);
                self.evicted.borrow_mut().push((Rc::downgrade(open), ranges));
            }
            (file, block) = next.map_or((file + 1, 0), |block| (file, block));
            if surplus == 0 {
                break;
            }
        }
        self.hand.set((file, block));
    }

    /// What was evicted since the last call.
    pub(crate) fn take_evicted(&self) -> Vec<(Bytes, Ranges)> {
        let evicted = self.evicted.take().into_iter();
        evicted.filter_map(|(open, ranges)| Some((open.upgrade()?.file.bytes().clone(), ranges))).collect()
    }

    /// The blocks that lookups have missed and that are still missing, as many as fit one round.
    pub fn take_wanted(&self) -> Vec<Load> {
        let (mut loads, mut bytes): (Vec<Load>, u64) = (Vec::new(), 0);
        for (open, block) in self.lookups.take_wanted() {
            let Some(open) = open.upgrade() else { continue };
            let at = loads.iter().position(|load| Rc::ptr_eq(&load.open, &open));
            if !open.file.has_section(Section::Index) {
                if at.is_none() {
                    loads.extend(self.missing_indexes(open.reference.name.group));
                }
                continue;
            }
            let Ok(Some(place)) = open.file.place(block) else { continue };
            if open.file.blocks.has(block) || at.is_some_and(|at| loads[at].blocks.contains_key(&block)) {
                continue;
            }
            bytes += place.range().len() as u64;
            if bytes > ROUND_BYTES_MAX {
                break;
            }
            let at = at.unwrap_or_else(|| {
                // Filters come with a file's second round: they would be most of what a first answer waits for.
                let was_read =
                    || self.files.borrow().iter().any(|file| file.is(&open) && file.was_read.get());
                let lacks_filters = !open.file.has_section(Section::Filters) && was_read();
                loads.push(Load::new(open, lacks_filters.then_some(Section::Filters)));
                loads.len() - 1
            });
            loads[at].blocks.insert(block, place);
        }
        loads
    }

    /// The indexes of a group's files come together: a lookup asks one file after the other.
    fn missing_indexes(&self, group: GroupId) -> impl Iterator<Item = Load> {
        let files = self.all().into_iter().filter(move |open| open.reference.name.group == group);
        files
            .filter(|open| !open.file.has_section(Section::Index))
            .map(|open| Load::new(open, Some(Section::Index)))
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
        let room = (self.bytes_max - self.bytes_max / 8).saturating_sub(self.bytes());
        for file in &*self.files.borrow() {
            let Some(open) = file.open.upgrade() else { continue };
            let (mut load, mut load_bytes, mut from) = (Load::new(open, None), 0, file.scrubbed_to.get());
            while load_bytes < bytes
                && let Some(block) = load.open.file.blocks.next_missing(from)
                && let Ok(Some(place)) = load.open.file.place(block)
            {
                load.blocks.insert(block, place);
                (load_bytes, from) = (load_bytes + place.range().len() as u64, block + 1);
            }
            if load_bytes > 0 {
                load.is_kept = load_bytes <= room;
                return (load.is_kept || beyond_room).then_some(load);
            }
            file.scrubbed_to.set(usize::MAX);
        }
        self.is_scrubbed.set(true);
        self.lookups.set_may_miss(self.all().iter().any(|open| !open.is_resident()));
        None
    }

    /// A round was read and verified. The blocks that are kept are resident now.
    pub fn loaded(&self, loads: &[Load]) {
        // Room is made first, or two requests that need much would evict each other's round for ever.
        self.make_room(loads.iter().filter(|load| load.is_kept).map(Load::bytes).sum());
        let files = self.files.borrow();
        for Load { open, section, blocks, is_kept } in loads {
            let Some(file) = files.iter().find(|file| file.is(open)) else { continue };
            if let Some(section) = *section {
                runtime::mark!("cache.index_loaded", matches!(section, Section::Index));
                runtime::mark!("cache.filters_loaded", matches!(section, Section::Filters));
                open.file.set_section_resident(section);
            }
            if *is_kept {
                blocks.iter().for_each(|(block, place)| open.file.set_resident(*block, place));
                file.was_read.set(file.was_read.get() || !blocks.is_empty());
                continue;
            }
            runtime::mark!("cache.only_verified");
            let ranges = blocks.values().map(BlockPlace::range).collect();
            self.evicted.borrow_mut().push((Rc::downgrade(open), ranges));
            file.scrubbed_to.set(blocks.last_key_value().map_or(0, |(block, _)| block + 1));
        }
    }
}

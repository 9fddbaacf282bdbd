//! A read snapshot: the keys of a store at one moment, for any thread.

use std::ops::Bound::Excluded;
use std::ops::ControlFlow;
use std::sync::Arc;

use foldhash::fast::SeedableRandomState;
use machine::call::reading::{Course, Unread, Visit};

use super::layers::{CURRENT, Store};
use super::memtable::{Memtable, Sought};
use super::saved::Version;
use super::sealed::{self, Sealed};
use super::walk::{Ends, Items, Source, Way};
use crate::cache::lookups::Lookups;
use crate::cache::open_file::Miss;
use crate::cache::readers::Readers;
use crate::file::pins::Pins;
use crate::file::reader::{Access, Detail, Reader};
use crate::format::tombstones::{RangeTombstones, is_deleted};

/// Sealed memtables and files. It keeps them in memory and on the disk while it lives.
#[derive(Debug)]
pub struct ReadSnapshot {
    hashes: SeedableRandomState,
    tables: Vec<Sealed>,
    tombstones: Arc<RangeTombstones>,
    files: Option<(Arc<Version>, Arc<Readers>)>,
}

/// What a read does about a block that is not resident.
#[derive(Clone, Copy, Debug)]
pub enum OnMiss<'l> {
    /// It fails.
    Fail,
    /// It fails, and the shard loads the block.
    Request(&'l Lookups),
    /// Its own thread loads the block.
    Load,
}

/// The layers of a read snapshot, or of a store that allows those.
#[derive(Clone, Copy, Debug)]
pub struct Layers<'s> {
    hashes: &'s SeedableRandomState,
    memtable: Option<&'s Memtable>,
    tables: &'s [Sealed],
    tombstones: &'s RangeTombstones,
    files: Option<(&'s Version, &'s Readers)>,
}

impl Store {
    /// Its present keys, if it [allows snapshots](Store::allow_snapshots). The time does not depend on their number.
    pub fn read_snapshot(&mut self) -> Option<ReadSnapshot> {
        let (tables, tombstones) =
            self.seal().map(|(sealed, tombstones)| (sealed.tables.clone(), tombstones))?;
        let files =
            self.rows.files.as_ref().map(|files| (files.version(), Arc::clone(files.lookups.readers())));
        Some(ReadSnapshot { hashes: self.hashes.clone(), tables, tombstones, files })
    }

    /// What a read snapshot would have now.
    pub fn layers(&self) -> Layers<'_> {
        Layers {
            hashes: &self.hashes,
            memtable: Some(&self.memtable),
            tables: self.sealed_tables(),
            tombstones: &self.rows.tombstones,
            files: self.rows.files.as_ref().map(|files| (&*files.version, &**files.lookups.readers())),
        }
    }

    /// What a read on its shard does at present.
    pub fn on_miss(&self) -> OnMiss<'_> {
        let lookups = self.rows.files.as_ref().map(|files| &files.lookups);
        lookups.filter(|lookups| lookups.access() == Access::Resident).map_or(OnMiss::Load, OnMiss::Request)
    }
}

impl ReadSnapshot {
    /// Its layers, to be read.
    #[inline]
    pub fn layers(&self) -> Layers<'_> {
        let files = self.files.as_ref().map(|(version, readers)| (&**version, &**readers));
        Layers {
            hashes: &self.hashes,
            memtable: None,
            tables: &self.tables,
            tombstones: &self.tombstones,
            files,
        }
    }
}

impl Layers<'_> {
    /// Shows `look` the value of a key, if it has one.
    ///
    /// # Errors
    /// [`Unread`].
    pub fn get(&self, key: &[u8], on_miss: OnMiss<'_>, look: &mut dyn FnMut(&[u8])) -> Result<(), Unread> {
        let sought = Sought::new(self.hashes, key);
        let newest = self.memtable.and_then(|table| table.get(&sought));
        if let Some(item) = newest.or_else(|| Some(sealed::find(self.tables, self.tombstones, &sought)?.1)) {
            item.value().into_iter().for_each(look);
            return Ok(());
        }
        let Some((version, _)) = self.files else { return Ok(()) };
        let (pins, mut access) = (Pins::default(), Access::Resident);
        let found = loop {
            match version.search(key, Reader { access, pins: &pins }) {
                Ok(found) => break found,
                Err(miss) => access = self.handle(vec![miss], on_miss, 0, false)?,
            }
        };
        if let Some((value, file)) = found
            && !is_deleted(value)
            && !self.tombstones.hide(key, file)
        {
            look(value);
        }
        Ok(())
    }

    /// Visits the keys of a range, also deleted ones, until `visit` breaks. Without values it may get only their first 16 bytes.
    ///
    /// # Errors
    /// [`Unread`].
    pub fn walk(
        &self,
        ends: Ends<'_>,
        course: Course,
        on_miss: OnMiss<'_>,
        mut visit: impl Visit,
    ) -> Result<(), Unread> {
        let way = if course.descending || course.has_values {
            Way::of(course.descending)
        } else {
            Way::Up(Detail::Briefs)
        };
        let (pins, mut access, mut ends, mut bytes) = (Pins::default(), Access::Resident, ends, 0);
        loop {
            let in_files =
                self.files.iter().flat_map(|(version, _)| version.sources(Reader { access, pins: &pins }));
            let newest = self.memtable.map(|table| (Source::Memtable(table), CURRENT));
            let sources = newest.into_iter().chain(Source::of_sealed(self.tables)).chain(in_files);
            let mut items = Items::new(sources, ends, way, [Some(self.tombstones), None], None);
            loop {
                let Some(entry) = items.next_entry() else { return Ok(()) };
                let Ok((key, value)) = entry else { break };
                if visit(key, (!is_deleted(value)).then_some(value)) == ControlFlow::Break(()) {
                    return Ok(());
                }
                *(if course.descending { &mut ends.1 } else { &mut ends.0 }) = Excluded(key);
                bytes += key.len() + value.len();
            }
            access = self.handle(items.misses, on_miss, bytes, course.descending)?;
        }
    }

    /// Deals with the misses of a read that has passed `bytes`, and says how it goes on.
    #[cold]
    fn handle(
        &self,
        misses: Vec<Miss>,
        on_miss: OnMiss<'_>,
        bytes: usize,
        descending: bool,
    ) -> Result<Access, Unread> {
        let (_, readers) = self.files.expect("only files are missed");
        match on_miss {
            OnMiss::Fail => Err(Unread::NotYet),
            OnMiss::Request(lookups) => lookups
                .walk_missed(misses, bytes, descending)
                .map_or(Err(Unread::NotYet), |()| Err(Unread::Gone)),
            OnMiss::Load => readers.load(misses, bytes, descending).ok_or(Unread::Gone),
        }
    }
}

/// The memory and the files that some [`Layers`] take together.
#[derive(Debug, Default)]
pub struct Footprint {
    /// The addresses of the tables, versions and files that are counted.
    counted: foldhash::HashSet<usize>,
    /// The size of the sealed memtables and range tombstones.
    pub memory_bytes: u64,
    /// The size of the files.
    pub disk_bytes: u64,
}

impl Footprint {
    /// One that leaves out all that `layers` have.
    pub fn beside(layers: Layers<'_>) -> Footprint {
        let mut of_layers = Footprint::default();
        of_layers.add(layers);
        Footprint { counted: of_layers.counted, ..Footprint::default() }
    }

    /// Adds what is not counted yet.
    pub fn add(&mut self, Layers { tables, tombstones, files, .. }: Layers<'_>) {
        self.memory_bytes += if self.is_new(tombstones) { tombstones.bytes() as u64 } else { 0 };
        for Sealed { table, .. } in tables {
            self.memory_bytes += if self.is_new(&**table) { table.bytes() } else { 0 };
        }
        for open in
            files.filter(|(version, _)| self.is_new(*version)).iter().flat_map(|(version, _)| version.files())
        {
            self.disk_bytes += if self.is_new(&**open) { open.reference.bytes } else { 0 };
        }
    }

    fn is_new<T>(&mut self, part: &T) -> bool {
        self.counted.insert(std::ptr::from_ref(part).addr())
    }
}

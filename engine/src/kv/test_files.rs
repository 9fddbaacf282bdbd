//! Snapshot files for tests of the machine, on a simulated disk.

use std::path::Path;

use raft::{EntryId, GroupId, Index, Term};
use snapshot::{BuildSpec, Builder, Folder, Limits, Loader, Manifest, OpenMode, Pager};
use testkit::disk::{SimDisk, block_on};

use super::app::check_entry;
use crate::compat::{CheckEntry, Saved};

/// What one save wrote.
pub(crate) type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// Files as a shard has them, whole in memory or not.
pub(crate) struct Shelf {
    loader: Loader<SimDisk>,
    saved: Saved,
}

/// Rounds of loading before a reader waits instead, as shards do it.
const ROUNDS_MAX: usize = 16;

impl Shelf {
    /// What a machine gets.
    pub(crate) fn saved(&self) -> Saved {
        self.saved.clone()
    }

    /// Looks until all of it is in memory, as a shard does before it believes an answer; `None`: it does not help.
    pub(crate) fn ready<R>(&self, mut look: impl FnMut() -> R) -> Option<R> {
        let lookups = self.loader.cache.lookups();
        for _ in 0..ROUNDS_MAX {
            match lookups.resident_only(2, &mut look) {
                Ok(found) => return Some(found),
                Err(_) => self.load(),
            }
        }
        None
    }

    /// Looks at what is in memory, and asks for the rest.
    pub(crate) fn look<R>(&self, look: impl FnOnce() -> R) -> Result<R, R> {
        self.loader.cache.lookups().resident_only(1, look)
    }

    /// Looks only to ask for what is missing, as a shard does for the reads behind one that waits.
    pub(super) fn look_ahead(&self, look: impl FnOnce() -> Vec<u8>) {
        self.loader.cache.lookups().look_ahead(1, || Some(look()));
    }

    /// Loads what was missed.
    pub(crate) fn load(&self) {
        let loads = self.loader.cache.take_wanted();
        assert!(!loads.is_empty(), "what is missing is asked for");
        block_on(self.loader.load(&loads)).unwrap();
        self.loader.cache.loaded(&loads);
    }

    /// Does background work, which must notice by itself what is missing. Whether it missed something.
    pub(super) fn noting<R>(&self, work: impl FnOnce() -> R) -> (R, bool) {
        self.loader.cache.lookups().noting(work)
    }

    /// How much is in memory.
    pub(super) fn bytes(&self) -> u64 {
        self.loader.cache.bytes()
    }
}

/// The entry that the file of a save stands at.
pub(crate) fn index_of(save: usize) -> Index {
    Index((1 + save as u64) << 20)
}

/// Builds files of these saves, the oldest first, and opens them as a shard does, which keeps so much of them in memory.
pub(crate) fn shelve(saves: &[Entries], mapped_bytes_max: u64) -> Shelf {
    shelve_as(saves, mapped_bytes_max, check_entry)
}

/// The same for another machine's entries.
pub(crate) fn shelve_as(saves: &[Entries], mapped_bytes_max: u64, check: CheckEntry) -> Shelf {
    let disk = SimDisk::new();
    block_on(disk_dirs(&disk));
    let limits = Limits { builds_max: usize::MAX, ..Limits::default() };
    let (folder, _) = block_on(Folder::open(disk.clone(), Path::new("/snapshots"), &[], limits)).unwrap();
    let (mut runs, mut guards) = (Vec::new(), Vec::new());
    for (number, entries) in saves.iter().enumerate() {
        let id = EntryId::new(Term(1), index_of(number));
        let slot = folder.begin_build(GroupId(1), id).unwrap();
        let spec = BuildSpec { store: [7; 16], shard: 0, membership: Vec::new() };
        let finished = block_on(async {
            let mut builder = Builder::create(slot, spec).await.unwrap();
            for (key, value) in entries {
                let _room = builder.push(key, value).unwrap();
                builder.flush().await.unwrap();
            }
            builder.finish().await.unwrap()
        });
        runs.insert(0, finished.reference);
        guards.push(finished.guard);
    }
    let newest = runs.first().expect("there are saves").name.id;
    let manifest = Manifest { group: GroupId(1), id: newest, membership: Vec::new(), runs, dead_bytes: 0 };
    let loader = Loader::new(folder, Pager::Simulated, mapped_bytes_max);
    let saved = block_on(loader.open(&manifest, check, OpenMode { is_whole: false, rests: false })).unwrap();
    Shelf { loader, saved }
}

async fn disk_dirs(disk: &SimDisk) {
    use runtime::Disk as _;
    disk.create_dir(Path::new("/")).await.unwrap();
}

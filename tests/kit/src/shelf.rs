//! Sorted files for the tests of machines, on a simulated disk.

use std::path::Path;

use raft::{EntryId, GroupId, Index, Term};
use snapshot::{BuildSpec, Builder, CheckEntry, Folder, Limits, Loader, Manifest, OpenMode, Pager, Saved};

use crate::disk::{SimDisk, block_on};

/// What one save wrote.
pub type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// Files as a shard has them, whole in memory or not.
pub struct Shelf {
    loader: Loader<SimDisk>,
    saved: Saved,
}

/// Rounds of loading before a reader waits instead, as shards do it.
const ROUNDS_MAX: usize = 16;

impl Shelf {
    /// What a machine gets.
    pub fn saved(&self) -> Saved {
        self.saved.clone()
    }

    /// Looks until all of it is in memory, as a shard does before it believes an answer; `None`: it does not help.
    pub fn ready<R>(&self, mut look: impl FnMut() -> R) -> Option<R> {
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
    pub fn look<R>(&self, look: impl FnOnce() -> R) -> Result<R, R> {
        self.loader.cache.lookups().resident_only(1, look)
    }

    /// Looks only to ask for what is missing, as a shard does for the reads behind one that waits.
    pub fn look_ahead(&self, look: impl FnOnce() -> Vec<u8>) {
        self.loader.cache.lookups().look_ahead(1, || Some(look()));
    }

    /// Loads what was missed.
    pub fn load(&self) {
        let loads = self.loader.cache.take_wanted();
        assert!(!loads.is_empty(), "what is missing is asked for");
        block_on(self.loader.load(&loads)).unwrap();
        self.loader.cache.loaded(&loads);
    }

    /// Does background work, which must notice by itself what is missing. Whether it missed something.
    pub fn noting<R>(&self, work: impl FnOnce() -> R) -> (R, bool) {
        self.loader.cache.lookups().noting(work)
    }

    /// How much is in memory.
    pub fn bytes(&self) -> u64 {
        self.loader.cache.bytes()
    }
}

/// The entry that the file of a save stands at.
pub fn index_of(save: usize) -> Index {
    Index((1 + save as u64) << 20)
}

/// Files with these entries, the oldest first, of which `mapped_bytes_max` may be in memory.
pub fn shelve(saves: &[Entries], mapped_bytes_max: u64, check: CheckEntry) -> Shelf {
    let disk = SimDisk::new();
    block_on(disk_dirs(&disk));
    let limits = Limits { builds_max: usize::MAX, ..Limits::default() };
    let (folder, _) = block_on(Folder::open(disk.clone(), Path::new("/snapshots"), &[], limits)).unwrap();
    let (mut runs, mut guards) = (Vec::new(), Vec::new());
    for (number, entries) in saves.iter().enumerate() {
        let id = EntryId::new(Term(1), index_of(number));
        let slot = folder.begin_build(GroupId(1), id).unwrap();
        let spec =
            BuildSpec { store: [7; 16], shard: 0, membership: Vec::new(), encoding: snapshot::Encoding::Raw };
        let finished = block_on(async {
            let mut builder = Builder::create(slot, spec).await.unwrap();
            for (key, value) in entries {
                let _room = builder.push(key, value).unwrap();
                builder.flush().await.unwrap();
            }
            builder.finish().await.unwrap()
        });
        runs.insert(0, vec![finished.reference]);
        guards.push(finished.guard);
    }
    let newest = runs.first().expect("there are saves")[0].name.id;
    let manifest = Manifest { group: GroupId(1), id: newest, membership: Vec::new(), runs, dead_bytes: 0 };
    let loader = Loader::new(folder, Pager::Simulated, mapped_bytes_max);
    let saved = block_on(loader.open(&manifest, check, OpenMode { is_whole: false, rests: false })).unwrap();
    Shelf { loader, saved }
}

async fn disk_dirs(disk: &SimDisk) {
    use runtime::Disk as _;
    disk.create_dir(Path::new("/")).await.unwrap();
}

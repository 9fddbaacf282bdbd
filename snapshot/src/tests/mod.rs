//! Tests of the parts together.

mod cache;
mod compaction;
mod compression;
mod crash;
mod damage;
mod dead;
mod files;
mod folder;
mod golden;
mod group;
mod merge;
mod read_snapshots;
mod real_disk;
mod store;
mod threads;
mod transfer;
mod window;

use std::path::Path;

use raft::{EntryId, GroupId, Index, Term};
use runtime::Disk;
use testkit::disk::{SimDisk, block_on};

use crate::{
    BuildSpec, Builder, CheckPass, Finished, Folder, Limits, Manifest, OpenReport, Room, SortedFile,
};

pub type Items = Vec<(Vec<u8>, Vec<u8>)>;

pub const DIR: &str = "/data/shard-000/snapshots";
pub const GROUP: GroupId = GroupId(3);

pub fn id(index: u64) -> EntryId {
    EntryId { term: Term(7), index: Index(index) }
}

pub fn spec() -> BuildSpec {
    BuildSpec {
        store: *b"0123456789abcdef",
        shard: 5,
        membership: b"voters 1 2 3".to_vec(),
        encoding: crate::Encoding::Padded,
    }
}

pub fn open(disk: &SimDisk, live: &[Manifest]) -> (Folder<SimDisk>, OpenReport) {
    let (folder, report) =
        block_on(Folder::open(disk.clone(), Path::new(DIR), live, Limits::default())).unwrap();
    block_on(folder.collect()).unwrap();
    (folder, report)
}

/// The names of the files in [`DIR`], sorted.
pub fn names(disk: &SimDisk) -> Vec<String> {
    block_on(disk.list(Path::new(DIR))).unwrap()
}

pub async fn push(builder: &mut Builder<SimDisk>, items: &Items) -> Result<(), crate::SnapshotError> {
    for (key, value) in items {
        if builder.push(key, value).expect("items are in order and within the bounds") == Room::Flush {
            builder.flush().await?;
        }
    }
    Ok(())
}

pub async fn build(
    folder: &Folder<SimDisk>,
    at: EntryId,
    items: &Items,
) -> Result<Finished, crate::SnapshotError> {
    let slot = folder.begin_build(GROUP, at).expect("nothing else is being built");
    let mut builder = Builder::create(slot, spec()).await?;
    push(&mut builder, items).await?;
    builder.finish().await
}

/// The bytes of a file with these items.
pub fn file_of(items: &Items) -> Vec<u8> {
    let disk = SimDisk::new();
    let (folder, _) = open(&disk, &[]);
    let finished = block_on(build(&folder, id(42), items)).unwrap();
    disk.bytes(&folder.path(finished.reference.name)).unwrap()
}

pub fn manifest(at: EntryId, runs: &[&Finished]) -> Manifest {
    let runs = runs.iter().map(|finished| vec![finished.reference]).collect();
    Manifest { group: GROUP, id: at, membership: spec().membership, runs, dead_bytes: 0 }
}

/// Items of all kinds: small ones in several blocks, empty keys and values, equal keys, a large one.
pub fn mixed_items() -> Items {
    let mut items = vec![(Vec::new(), Vec::new()), (Vec::new(), b"the empty key twice".to_vec())];
    for number in 0..1_000u32 {
        let key = format!("key {number:06}").into_bytes();
        items.push((key, vec![b'v'; usize::try_from(number % 97).unwrap()]));
    }
    items.push((b"large".to_vec(), (0..3_000_000u32).map(|place| place.to_le_bytes()[0]).collect()));
    items.push((b"large".to_vec(), b"second of two".to_vec()));
    items.push((vec![0xff; 70_000 - 5_000], vec![1; 16_000]));
    items
}

impl<B: std::ops::Deref<Target = [u8]>> SortedFile<B> {
    /// Checks all blocks in place, as the loader does.
    fn check_blocks(&self) -> Result<(), crate::SnapshotError> {
        self.check_some(&mut CheckPass::default(), usize::MAX, |_| Ok(())).map(drop)
    }
}

//! Copies of a machine's disk. One is put back or started elsewhere, and no node is told.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::world::World;

/// The file in which a node notes when another of its files was made.
const PROVENANCE: &str = "provenance";

/// All that a stopped node had, by the paths within its directory.
#[derive(Clone)]
pub struct Image {
    node: u16,
    /// The small files, and without bytes the folders.
    small: BTreeMap<PathBuf, Option<Vec<u8>>>,
    /// The files of the shards' disks.
    large: BTreeMap<PathBuf, (usize, Vec<u8>)>,
}

impl Image {
    /// This one with the files below `folder` from `other`.
    pub fn with(mut self, other: &Image, folder: &str) -> Image {
        self.large.retain(|path, _| !path.starts_with(folder));
        self.large.extend(other.large.clone().into_iter().filter(|(path, _)| path.starts_with(folder)));
        self
    }

    /// This one without the files below `folder`.
    pub fn without(mut self, folder: &str) -> Image {
        self.large.retain(|path, _| !path.starts_with(folder));
        self
    }
}

fn read_all(dir: &Path, within: &Path, all: &mut BTreeMap<PathBuf, Option<Vec<u8>>>) {
    for entry in dir.join(within).read_dir().into_iter().flatten().flatten() {
        all.insert(within.join(entry.file_name()), std::fs::read(entry.path()).ok());
        read_all(dir, &within.join(entry.file_name()), all);
    }
}

impl World {
    /// Kills a machine's node, and copies its disk.
    pub fn take_image(&mut self, machine: usize) -> Image {
        self.kill(machine);
        let here = &self.machines[machine];
        let (dir, mut image) = (
            self.home.dir(machine, here.lives),
            Image { node: here.node, small: BTreeMap::new(), large: BTreeMap::new() },
        );
        read_all(&dir, Path::new(""), &mut image.small);
        for (shard, disk) in here.disks.iter().enumerate() {
            image.large.extend(disk.paths().iter().filter_map(|path| {
                Some((path.strip_prefix(&dir).ok()?.to_owned(), (shard, disk.bytes(path)?)))
            }));
        }
        image
    }

    /// Kills a machine's node, and gives it this disk as a snapshot of its volume, which its files do not
    /// betray.
    pub fn put_image(&mut self, machine: usize, image: &Image) {
        let mut image = image.clone();
        image.small.remove(Path::new(PROVENANCE));
        self.put_files(machine, &image);
    }

    /// Kills a machine's node, and gives it a copy of these files.
    pub fn put_copy(&mut self, machine: usize, image: &Image) {
        let mut image = image.clone();
        // A simulation is so quick that the file system may give the copy the birth time of the original.
        let note =
            image.small.get_mut(Path::new(PROVENANCE)).and_then(Option::as_mut).expect("a node has run here");
        if let Some(space) = note.iter().position(|byte| *byte == b' ') {
            note.splice(space.., *b" 0\n");
        }
        self.put_files(machine, &image);
    }

    /// For the checks this begins a new life, which has made no promises.
    fn put_files(&mut self, machine: usize, image: &Image) {
        self.kill(machine);
        self.replace_disk(machine);
        let here = &mut self.machines[machine];
        (here.node, here.is_damaged, here.was_damaged, here.damaged_at_us) =
            (image.node, true, true, self.now_us);
        let dir = self.home.dir(machine, here.lives);
        for (path, bytes) in [(&PathBuf::new(), &None)].into_iter().chain(&image.small) {
            let path = dir.join(path);
            bytes
                .as_ref()
                .map_or_else(|| std::fs::create_dir_all(&path), |bytes| std::fs::write(&path, bytes))
                .expect("a directory in memory");
        }
        image.large.iter().for_each(|(path, (shard, bytes))| here.disks[*shard].put(&dir.join(path), bytes));
    }
}

//! A flush writes one frozen image to a sorted file, beside the turns: alone, or merged with the newest files.

mod error;
mod sink;

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

use runtime::Disk;

use crate::cache::loader::{Loader, OpenMode, SLICE_BYTES};
use crate::compaction::merge::Merge;
use crate::compaction::plan::merged_files;
use crate::file::builder::{BuildSpec, Builder, Room};
use crate::file::stream::FileStream;
use crate::folder::registry::Use;
use crate::folder::{Folder, Guard, Slot};
use crate::frozen::{CheckEntry, Frozen, IsDeleted, Progress, SaveSink};
use crate::manifest::{FileReference, Manifest};
use crate::panics::caught;
use crate::store::saved::Saved;
use sink::{Gathered, Sink, Step};

pub use error::FlushError;

/// Awaited after a slice of so many bytes: the shard's limit for flushes.
pub type Rest = Rc<dyn Fn(usize) -> Pin<Box<dyn Future<Output = ()>>>>;

/// A flush that is about to run.
pub struct Flush<D: Disk> {
    loader: Loader<D>,
    slot: Slot<D>,
    image: Box<dyn Frozen>,
    below: Below,
    check: Option<CheckEntry>,
}

/// The files under an image of changes, newest first; none under a whole state.
struct Below {
    /// Those that go into the new file.
    merged: Vec<(FileReference, Guard)>,
    /// Those that stay.
    kept: Vec<FileReference>,
    is_deleted: Option<IsDeleted>,
}

/// A checkpoint whose files are durable. It counts once the log has its manifest.
pub struct Flushed {
    /// Its files.
    pub manifest: Manifest,
    /// Keeps the new one.
    pub guard: Guard,
    /// The same, opened, for a machine that reads from them.
    pub files: Option<Saved>,
}

impl<D: Disk> Flush<D> {
    /// Plans the flush of `image` into `slot`. With a `check` the checkpoint is opened in the end.
    pub fn new(
        loader: &Loader<D>,
        slot: Slot<D>,
        image: Box<dyn Frozen>,
        check: Option<CheckEntry>,
    ) -> Flush<D> {
        let (folder, is_deleted) = (&loader.folder, image.changes());
        let manifest = folder.manifest(slot.name().group).filter(|_| is_deleted.is_some());
        let mut files = manifest.map(|manifest| manifest.runs).unwrap_or_default();
        let sizes: Vec<u64> = files.iter().map(|file| file.bytes).collect();
        let kept = files.split_off(merged_files(image.bytes(), &sizes));
        let hold = |file: FileReference| {
            (file, folder.hold(file.name, Use::Merging).expect("a published file is there"))
        };
        let below = Below { merged: files.into_iter().map(hold).collect(), kept, is_deleted };
        Flush { loader: loader.clone(), slot, image, below, check }
    }

    /// Writes the file and syncs it under its final name.
    ///
    /// # Errors
    /// [`FlushError`]; the checkpoint before stays in force.
    pub async fn run(self, spec: BuildSpec, rest: Rest) -> Result<Flushed, FlushError> {
        let Flush { loader, slot, mut image, below, check } = self;
        let (name, membership) = (slot.name(), spec.membership.clone());
        let builder = Builder::create(slot, spec).await?;
        let builder = if below.merged.is_empty() {
            write(builder, &mut *image, &rest).await?
        } else {
            runtime::mark!("save.merges");
            merge(&loader.folder, builder, &mut *image, &below, &rest).await?
        };
        drop((image, below.merged));
        let finished = builder.finish().await?;
        let runs = [finished.reference].into_iter().chain(below.kept).collect();
        let manifest = Manifest { group: name.group, id: name.id, membership, runs };
        let Some(check) = check else { return Ok(Flushed { manifest, guard: finished.guard, files: None }) };
        match loader.open(&manifest, check, OpenMode { is_whole: true, rests: false }).await {
            Ok(files) => Ok(Flushed { manifest, guard: finished.guard, files: Some(files) }),
            Err(error) if error.path() == Some(&loader.folder.path(name)) => Err(error.into()),
            Err(error) => Err(FlushError::of_older(error)),
        }
    }
}

fn write_slice(image: &mut dyn Frozen, sink: &mut dyn SaveSink) -> Result<Progress, FlushError> {
    caught(|| image.write(sink, SLICE_BYTES)).map_err(FlushError::Panicked)
}

/// The image as it is.
async fn write<D: Disk>(
    mut builder: Builder<D>,
    image: &mut dyn Frozen,
    rest: &Rest,
) -> Result<Builder<D>, FlushError> {
    let mut value_left = 0;
    loop {
        let mut sink = Sink::new(&mut builder, value_left);
        let progress = write_slice(image, &mut sink)?;
        value_left = sink.end()?;
        builder.flush().await?;
        if progress == Progress::Done {
            return if value_left == 0 { Ok(builder) } else { Err(FlushError::ValueBytes) };
        }
        rest(SLICE_BYTES).await;
    }
}

/// The image, and what it does not cover of the files below it.
async fn merge<D: Disk>(
    folder: &Folder<D>,
    builder: Builder<D>,
    image: &mut dyn Frozen,
    below: &Below,
    rest: &Rest,
) -> Result<Builder<D>, FlushError> {
    let mut scans = Vec::with_capacity(below.merged.len());
    for (reference, _guard) in &below.merged {
        let scan = FileStream::scan_of(folder.disk(), &folder.path(reference.name), reference).await;
        scans.push(scan.map_err(FlushError::of_older)?);
    }
    let older = Merge::new(scans).await.map_err(FlushError::of_older)?;
    let is_all = below.kept.is_empty() || runtime::mutant!("save.merge_forgets_deletes");
    let drops = below.is_deleted.filter(|_| is_all);
    let mut merging = Merging { builder, older, drops, slice_bytes: 0, rest };
    let (mut value_left, mut gathered) = (0, Gathered::default());
    loop {
        let progress = write_slice(image, &mut gathered)?;
        for step in gathered.steps() {
            match step {
                Step::Entry { key, value } => {
                    merging.go_to(Some(key), image).await?;
                    if !merging.is_dropped(value) {
                        value_left = Sink::take(&mut merging.builder, value_left, step)?;
                    }
                }
                Step::Begin { key, .. } => {
                    merging.go_to(Some(key), image).await?;
                    value_left = Sink::take(&mut merging.builder, value_left, step)?;
                }
                Step::Part(_) => value_left = Sink::take(&mut merging.builder, value_left, step)?,
            }
        }
        gathered.clear();
        merging.rest().await?;
        if progress == Progress::Done {
            break;
        }
    }
    if value_left > 0 {
        return Err(FlushError::ValueBytes);
    }
    merging.go_to(None, image).await?;
    Ok(merging.builder)
}

/// The older items on their way into the new file.
struct Merging<'a, D: Disk> {
    builder: Builder<D>,
    older: Merge<D::File>,
    /// Nothing lies below the new file: what is deleted leaves no trace.
    drops: Option<IsDeleted>,
    /// What was moved since the last rest.
    slice_bytes: usize,
    rest: &'a Rest,
}

impl<D: Disk> Merging<'_, D> {
    fn is_dropped(&self, value: &[u8]) -> bool {
        self.drops.is_some_and(|is_deleted| is_deleted(value))
    }

    /// Moves all older items below `key`, and passes the one that it covers; with None all that are left.
    async fn go_to(&mut self, key: Option<&[u8]>, image: &dyn Frozen) -> Result<(), FlushError> {
        while let Some((item, file)) = self.older.peek_with_file().await.map_err(FlushError::of_older)? {
            if key.is_some_and(|key| item.key > key) {
                break;
            }
            let is_covered = key.is_some_and(|key| item.key == key);
            let is_dropped = self.drops.is_some_and(|is_deleted| is_deleted(item.value));
            let mut room = Room::More;
            if !is_covered && !is_dropped && !image.hides(item.key, file) {
                room = self.builder.push(item.key, item.value)?;
            }
            self.slice_bytes += item.key.len() + item.value.len();
            self.older.pass();
            if room == Room::Flush || self.slice_bytes >= SLICE_BYTES {
                self.rest().await?;
            }
        }
        Ok(())
    }

    async fn rest(&mut self) -> Result<(), FlushError> {
        let bytes = std::mem::take(&mut self.slice_bytes);
        self.builder.flush().await?;
        (self.rest)(bytes).await;
        Ok(())
    }
}

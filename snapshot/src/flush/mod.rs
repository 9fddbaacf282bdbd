//! A flush writes one frozen image to a sorted file, beside the turns: alone, or merged with the newest files.

mod error;
mod sink;

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

use runtime::Disk;

use crate::compaction::merge::Merge;
use crate::compaction::plan::{Merges, item_bytes};
use crate::file::builder::{BuildSpec, Builder, Finished, Room};
use crate::file::stream::FileStream;
use crate::folder::registry::Use;
use crate::folder::{Folder, Guard, Slot};
use crate::format::manifest::{FileReference, Manifest};
use crate::loader::{Loader, OpenMode, SLICE_BYTES};
use crate::machine::frozen::{CheckEntry, Frozen, IsDeleted, Progress, SaveSink};
use crate::machine::panics::caught;
use crate::store::is_deleted;
use crate::store::saved::Saved;
use sink::{Gathered, Sink, SinkCall};

pub use error::FlushError;

/// The file of a group without keys has at most this size.
pub const SMALL_FILE_BYTES: u64 = 128 << 10;

/// Awaited after a slice of so many bytes: the shard's limit for flushes.
pub type Rest = Rc<dyn Fn(usize) -> Pin<Box<dyn Future<Output = ()>>>>;

/// A flush that is about to run.
pub struct Flush<D: Disk> {
    loader: Loader<D>,
    slot: Slot<D>,
    image: Box<dyn Frozen>,
    /// The files of the checkpoint before, newest first; none under a whole state.
    below: Vec<(FileReference, Guard)>,
    /// The size of the checkpoint before.
    before_bytes: u64,
    merges: Merges,
    /// The free bytes of the disk that it must leave.
    spared_bytes: u64,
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
    /// About how many dead bytes of older files it has left behind.
    pub dropped_bytes: u64,
}

impl<D: Disk> Flush<D> {
    /// Plans the flush of `image` into `slot`. With a `check` the checkpoint is opened in the end.
    pub fn new(
        loader: &Loader<D>,
        slot: Slot<D>,
        image: Box<dyn Frozen>,
        check: Option<CheckEntry>,
    ) -> Flush<D> {
        let folder = &loader.folder;
        let before = folder.manifest(slot.name().group);
        let before_bytes = before.as_ref().map_or(0, Manifest::bytes);
        let files = before.filter(|_| image.changes().is_some()).map(|manifest| manifest.runs);
        let hold = |file: FileReference| {
            (file, folder.hold(file.name, Use::Merging).expect("a published file is there"))
        };
        let below = files.unwrap_or_default().into_iter().map(hold).collect();
        let (loader, merges) = (loader.clone(), Merges::default());
        Flush { loader, slot, image, below, before_bytes, merges, spared_bytes: 0, check }
    }

    /// Chooses the files to merge.
    #[must_use]
    pub fn merging(self, merges: Merges) -> Flush<D> {
        Flush { merges, ..self }
    }

    /// Makes the flush fail before it takes the disk's last `spared_bytes`, unless its file is smaller than
    /// the files that it replaces, or is the group's only one and within [`SMALL_FILE_BYTES`].
    #[must_use]
    pub fn sparing(self, spared_bytes: u64) -> Flush<D> {
        Flush { spared_bytes, ..self }
    }

    /// Writes the file and syncs it under its final name. The manifest's dead bytes are left to the caller.
    ///
    /// # Errors
    /// [`FlushError`]; the checkpoint before stays in force.
    pub async fn run(self, spec: BuildSpec, rest: Rest) -> Result<Flushed, FlushError> {
        let Flush { loader, slot, mut image, below: mut merged, before_bytes, merges, spared_bytes, check } =
            self;
        let (name, membership, folder) = (slot.name(), spec.membership.clone(), &loader.folder);
        let sizes: Vec<u64> = merged.iter().map(|(file, _)| file.bytes).collect();
        // Maintenance changes a state between two entries, and no two files of a checkpoint may stand at one entry.
        let of_this_entry = merged.iter().take_while(|(file, _)| file.name.id == name.id).count();
        let count = merges.count(image.bytes(), &sizes).max(of_this_entry);
        let kept = merged.drain(count..).map(|(file, _)| file).collect();
        let below = Below { merged, kept, is_deleted: image.changes() };
        let replaced_bytes = before_bytes - below.kept.iter().map(|file| file.bytes).sum::<u64>();
        // The keys that a group has dropped may have been in its log alone.
        let granted_bytes = replaced_bytes.max(if below.kept.is_empty() { SMALL_FILE_BYTES } else { 0 });
        let free_bytes = folder.disk().free_bytes(folder.dir()).await.unwrap_or(u64::MAX);
        let bytes_max = free_bytes.saturating_sub(spared_bytes).max(granted_bytes.min(free_bytes));
        let output = Output { builder: Builder::create(slot, spec).await?, bytes_max };
        let (output, dropped_bytes) = if below.merged.is_empty() {
            (write(output, &mut *image, &rest).await?, 0)
        } else {
            runtime::mark!("save.merges");
            merge(folder, output, &mut *image, &below, &rest).await?
        };
        drop((image, below.merged));
        let Finished { reference, guard, .. } = output.builder.finish().await?;
        let runs = [reference].into_iter().chain(below.kept).collect();
        let manifest = Manifest { group: name.group, id: name.id, membership, runs, dead_bytes: 0 };
        let Some(check) = check else { return Ok(Flushed { manifest, guard, files: None, dropped_bytes }) };
        match loader.open(&manifest, check, OpenMode { is_whole: true, rests: false }).await {
            Ok(files) => Ok(Flushed { manifest, guard, files: Some(files), dropped_bytes }),
            Err(error) if error.path() == Some(&loader.folder.path(name)) => Err(error.into()),
            Err(error) => Err(FlushError::of_older(error)),
        }
    }
}

/// The new file, and the size that it must not exceed.
struct Output<D: Disk> {
    builder: Builder<D>,
    bytes_max: u64,
}

impl<D: Disk> Output<D> {
    async fn flush(&mut self) -> Result<(), FlushError> {
        if self.builder.file_bytes() > self.bytes_max {
            return Err(FlushError::NoRoom { bytes_max: self.bytes_max });
        }
        Ok(self.builder.flush().await?)
    }
}

fn write_slice(image: &mut dyn Frozen, sink: &mut dyn SaveSink) -> Result<Progress, FlushError> {
    caught(|| image.write(sink, SLICE_BYTES)).map_err(FlushError::Panicked)
}

/// The image as it is.
async fn write<D: Disk>(
    mut output: Output<D>,
    image: &mut dyn Frozen,
    rest: &Rest,
) -> Result<Output<D>, FlushError> {
    let mut value_left = 0;
    loop {
        let mut sink = Sink::new(&mut output.builder, value_left);
        let progress = write_slice(image, &mut sink)?;
        value_left = sink.end()?;
        output.flush().await?;
        if progress == Progress::Done {
            return if value_left == 0 { Ok(output) } else { Err(FlushError::ValueBytes) };
        }
        rest(SLICE_BYTES).await;
    }
}

/// The image, and what it does not cover of the files below it. Returns the dead bytes that it dropped, too.
async fn merge<D: Disk>(
    folder: &Folder<D>,
    output: Output<D>,
    image: &mut dyn Frozen,
    below: &Below,
    rest: &Rest,
) -> Result<(Output<D>, u64), FlushError> {
    let mut scans = Vec::with_capacity(below.merged.len());
    for (reference, _guard) in &below.merged {
        let scan = FileStream::scan_of(folder.disk(), &folder.path(reference.name), reference).await;
        scans.push(scan.map_err(FlushError::of_older)?);
    }
    let older = Merge::new(scans).await.map_err(FlushError::of_older)?;
    let is_all = below.kept.is_empty() || runtime::mutant!("save.merge_forgets_deletes");
    let drops = below.is_deleted.filter(|_| is_all);
    let mut merging = Merging { output, older, drops, dropped_bytes: 0, slice_bytes: 0, rest };
    let (mut value_left, mut gathered) = (0, Gathered::default());
    loop {
        let progress = write_slice(image, &mut gathered)?;
        for call in gathered.calls() {
            match call {
                SinkCall::Entry { key, value } => {
                    merging.go_to(Some(key), image).await?;
                    if !merging.is_dropped(value) {
                        value_left = Sink::replay(&mut merging.output.builder, value_left, call)?;
                    }
                }
                SinkCall::Begin { key, .. } => {
                    merging.go_to(Some(key), image).await?;
                    value_left = Sink::replay(&mut merging.output.builder, value_left, call)?;
                }
                SinkCall::Part(_) => {
                    value_left = Sink::replay(&mut merging.output.builder, value_left, call)?
                }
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
    Ok((merging.output, merging.dropped_bytes))
}

/// The older items on their way into the new file.
struct Merging<'a, D: Disk> {
    output: Output<D>,
    older: Merge<D::File>,
    /// Nothing lies below the new file: what is deleted leaves no trace.
    drops: Option<IsDeleted>,
    /// The older values that were left out. The head is not counted: each flush replaces it.
    dropped_bytes: u64,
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
            let is_kept = !is_covered && !is_dropped && !image.hides(item.key, file);
            if is_kept {
                room = self.output.builder.push(item.key, item.value)?;
            }
            self.slice_bytes += item.key.len() + item.value.len();
            let dropped = self.older.versions().skip(is_kept.into());
            let values = dropped.filter(|item| !item.key.is_empty() && !is_deleted(item.value));
            self.dropped_bytes += values.map(|item| item_bytes(item.key, item.value)).sum::<u64>();
            self.older.pass();
            if room == Room::Flush || self.slice_bytes >= SLICE_BYTES {
                self.rest().await?;
            }
        }
        Ok(())
    }

    async fn rest(&mut self) -> Result<(), FlushError> {
        let bytes = std::mem::take(&mut self.slice_bytes);
        self.output.flush().await?;
        (self.rest)(bytes).await;
        Ok(())
    }
}

//! A flush writes one frozen image to a sorted file, beside the turns: alone, or merged with small runs.

mod sink;

use runtime::Disk;

use crate::compaction::error::FlushError;
use crate::compaction::merge::Merge;
use crate::compaction::output::{Output, Rest, SLICE_BYTES};
use crate::compaction::policy::Merges;
use crate::compaction::policy::{Form, Reach, sizes_of};
use crate::file::builder::{BuildSpec, Finished, Room};
use crate::folder::{Folder, Guard, Slot};
use crate::format::manifest::Manifest;
use crate::format::manifest::Run;
use crate::loader::Loader;
use crate::machine::frozen::{CheckEntry, Frozen, IsDeleted, Progress, SaveSink};
use crate::machine::panics::caught;
use crate::store::saved::Saved;
use sink::{Gathered, Sink, SinkCall};

/// The file of a group without keys has at most this size.
pub const SMALL_FILE_BYTES: u64 = 128 << 10;

/// A flush that is about to run.
pub struct Flush<D: Disk> {
    loader: Loader<D>,
    slot: Slot<D>,
    image: Box<dyn Frozen>,
    /// The runs of the checkpoint before, newest first; none under a whole state.
    below: Vec<Run>,
    guards: Vec<Guard>,
    /// The size of the checkpoint before.
    before_bytes: u64,
    /// How many of those runs go into the new file.
    merged: usize,
    /// The free bytes of the disk that it must leave.
    spared_bytes: u64,
    check: Option<CheckEntry>,
}

/// The files under an image of changes, newest first; none under a whole state.
struct Below {
    /// Those that go into the new file.
    merged: Vec<Run>,
    /// Those that stay.
    kept: Vec<Run>,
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
        let below =
            before.filter(|_| image.changes().is_some()).map(|manifest| manifest.runs).unwrap_or_default();
        let (loader, guards) = (loader.clone(), folder.hold_runs(&below));
        Flush { loader, slot, image, below, guards, before_bytes, merged: 0, spared_bytes: 0, check }
            .merging(Merges::default(), Reach::ALL)
    }

    /// Chooses the files to merge.
    #[must_use]
    pub fn merging(self, merges: Merges, reach: Reach) -> Flush<D> {
        // Maintenance changes a state between two entries, and in the released form no two files may stand at one entry.
        let of_this_entry = self
            .below
            .iter()
            .take_while(|run| reach.form == Form::Released && run[0].name.id == self.slot.name().id)
            .count();
        Flush {
            merged: merges.of_flush(self.image.bytes(), &sizes_of(&self.below), reach).max(of_this_entry),
            ..self
        }
    }

    /// How many of the oldest runs it leaves as they are.
    pub fn kept_runs(&self) -> usize {
        self.below.len() - self.merged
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
        let Flush {
            loader,
            slot,
            mut image,
            below: mut merged,
            guards: _guards,
            before_bytes,
            merged: count,
            spared_bytes,
            check,
        } = self;
        let (name, membership, folder) = (slot.name(), spec.membership.clone(), &loader.folder);
        let kept = merged.split_off(count);
        let below = Below { merged, kept, is_deleted: image.changes() };
        let replaced_bytes = before_bytes - below.kept.iter().flatten().map(|file| file.bytes).sum::<u64>();
        // The keys that a group has dropped may have been in its log alone.
        let granted_bytes = replaced_bytes.max(if below.kept.is_empty() { SMALL_FILE_BYTES } else { 0 });
        let output = Output::create(slot, spec, spared_bytes, granted_bytes).await?;
        let (output, dropped_bytes) = if below.merged.is_empty() {
            (write(output, &mut *image, &rest).await?, 0)
        } else {
            runtime::mark!("save.merges");
            merge(folder, output, &mut *image, &below, &rest).await?
        };
        drop(image);
        let Finished { reference, guard, .. } = output.builder.finish().await?;
        let runs = [vec![reference]].into_iter().chain(below.kept).collect();
        let manifest = Manifest { group: name.group, id: name.id, membership, runs, dead_bytes: 0 };
        let Some(check) = check else { return Ok(Flushed { manifest, guard, files: None, dropped_bytes }) };
        match loader.open_new(&Vec::from_iter(manifest.files().copied()), check).await {
            Ok(files) => Ok(Flushed { manifest, guard, files: Some(files), dropped_bytes }),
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
    let older =
        Merge::open(folder.disk(), folder.located(&below.merged), b"").await.map_err(FlushError::of_older)?;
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
    older: Merge<D>,
    /// Nothing lies below the new file: what is deleted leaves no trace.
    drops: Option<IsDeleted>,
    /// The older values that were left out.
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
            self.dropped_bytes += self.older.dropped_bytes(is_kept);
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

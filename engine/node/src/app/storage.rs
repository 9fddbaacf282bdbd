//! How the engine opens, flushes and tidies the state of a replica. It is written once, on the [`Store`], for all of the
//! engine's own machines.

use snapshot::{CheckEntry, Frozen, Maintenance, Progress, RangeTombstones, RestoreError, Saved, Store};

/// The key of the head in a store. It sorts first, and no application has a key of its own there.
pub const HEAD_KEY: &[u8] = b"";

/// An application whose state is a [`Store`], which it lends to the engine, and a *head*: the rest of its state, which the
/// engine puts into the store before each flush.
pub trait Stored: AsRef<Store> + AsMut<Store> {
    /// Its name in data directories, and the version of what it writes.
    const IDENTITY: (&'static str, u32);
    /// See [`Storage::logs_versions`].
    const HAS_VERSIONS: bool = false;
    /// Checks an entry of a sorted file before the application reads it.
    const CHECK: CheckEntry;

    /// Encodes the head.
    fn save_head(&self) -> Vec<u8>;

    /// Takes the head of a checkpoint, and returns its range tombstones.
    ///
    /// # Errors
    /// The head cannot be used in this way. Nothing has changed.
    fn restore_head(&mut self, head: Head<'_>) -> Result<RangeTombstones, RestoreError>;
}

/// The head of a checkpoint that is being opened.
#[derive(Clone, Copy, Debug)]
pub enum Head<'h> {
    /// The store will read from the checkpoint's files.
    InFiles(&'h [u8]),
    /// The checkpoint is loaded entry by entry. Each of its files brings a head, the newest last.
    Loaded(&'h [u8]),
    /// It is loaded entry by entry, and begins without a head.
    Missing,
}

/// The life of a replica's state, in the order of the calls. The defaults suit a state that is held in memory and
/// written whole.
pub trait Storage {
    /// The name and version for the data directory.
    fn identity() -> (&'static str, u32)
    where
        Self: Sized,
    {
        ("", 0)
    }

    /// Whether its version stands in the log, and rises by a call. Any other version counts from the start of its program.
    fn logs_versions() -> bool
    where
        Self: Sized,
    {
        false
    }

    /// The check for entries of sorted files, if the state is to be read from those.
    fn entry_check(&self) -> Option<CheckEntry> {
        None
    }

    /// Takes the files of a checkpoint. False: a fresh state cannot use them, and is to load their entries.
    fn use_files(&mut self, _files: Saved) -> bool {
        false
    }

    /// Loads one entry of a checkpoint into a fresh state.
    ///
    /// # Errors
    /// The entry is not one of this application's.
    fn load_entry(&mut self, key: &[u8], value: &[u8]) -> Result<(), RestoreError>;

    /// Ends the loading.
    ///
    /// # Errors
    /// The entries do not make a whole state.
    fn end_load(&mut self) -> Result<(), RestoreError> {
        Ok(())
    }

    /// Makes the memtable immutable, and returns it for writing.
    fn begin_flush(&mut self) -> Box<dyn Frozen>;

    /// Ends the flush. Unless it `is_kept` as the checkpoint, the next one must have its changes.
    fn end_flush(&mut self, _is_kept: bool) {}

    /// Its store, if it has one. Only the files of a store are compressed, and merged by compactions.
    fn store(&self) -> Option<&Store> {
        None
    }

    /// Takes the files that a compaction has made of its checkpoint.
    fn follow_compaction(&mut self, _files: Saved) {}

    /// Lets go of the decompressed blocks that it has read.
    fn release_blocks(&mut self) {}

    /// A file of the checkpoint is lost, so the next flush must have the whole state.
    fn forget_checkpoint(&mut self) {}

    /// The work that [`Storage::tidy`] has left. No flush begins while some is due.
    fn maintenance(&self) -> Maintenance {
        Maintenance::Done
    }

    /// Does one slice of that work.
    fn tidy(&mut self, _budget_bytes: usize) -> Progress {
        Progress::Done
    }

    /// About how much memory the state takes.
    fn memory_bytes(&self) -> u64;

    /// The memory of the changes since the last flush began.
    fn memtable_bytes(&self) -> u64 {
        0
    }

    /// The bytes of the checkpoint that were deleted or replaced since then. `u64::MAX`: all.
    fn hidden_bytes(&self) -> u64 {
        0
    }
}

impl<A: Stored> Storage for A {
    fn identity() -> (&'static str, u32) {
        A::IDENTITY
    }

    fn logs_versions() -> bool {
        A::HAS_VERSIONS
    }

    fn entry_check(&self) -> Option<CheckEntry> {
        self.as_ref().wants_files().then_some(A::CHECK)
    }

    fn use_files(&mut self, files: Saved) -> bool {
        if !self.as_ref().is_fresh() {
            self.as_mut().replace_files(files);
            return true;
        }
        let restored = files.get(HEAD_KEY).and_then(|head| self.restore_head(Head::InFiles(head)).ok());
        restored.map(|tombstones| self.as_mut().open(files, tombstones)).is_some()
    }

    fn load_entry(&mut self, key: &[u8], value: &[u8]) -> Result<(), RestoreError> {
        A::CHECK(key, value)?;
        if key == HEAD_KEY {
            let tombstones = self.restore_head(Head::Loaded(value))?;
            self.as_mut().restore_ranges(&tombstones);
        } else if self.as_ref().is_fresh() {
            self.restore_head(Head::Missing)?;
        }
        self.as_mut().restore(key, value);
        Ok(())
    }

    fn begin_flush(&mut self) -> Box<dyn Frozen> {
        let head = self.save_head();
        self.as_mut().put(HEAD_KEY, (&head, b""), |_| ());
        self.as_mut().begin_flush()
    }

    fn end_flush(&mut self, is_kept: bool) {
        self.as_mut().flushed(is_kept);
    }

    fn store(&self) -> Option<&Store> {
        Some(self.as_ref())
    }

    fn follow_compaction(&mut self, files: Saved) {
        self.as_mut().follow_compaction(files);
    }

    fn release_blocks(&mut self) {
        self.as_mut().release_blocks();
    }

    fn forget_checkpoint(&mut self) {
        self.as_mut().forget_checkpoint();
    }

    fn maintenance(&self) -> Maintenance {
        self.as_ref().maintenance()
    }

    fn tidy(&mut self, budget_bytes: usize) -> Progress {
        self.as_mut().maintain(budget_bytes)
    }

    fn memory_bytes(&self) -> u64 {
        self.as_ref().bytes()
    }

    fn memtable_bytes(&self) -> u64 {
        self.as_ref().memtable_bytes()
    }

    fn hidden_bytes(&self) -> u64 {
        self.as_ref().hidden_bytes()
    }
}

//! What passes between a state machine and its files.

/// Whether sliced work goes on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use = "sliced work must be called again until it is done"]
pub enum Progress {
    /// Call again.
    More,
    /// Nothing is left to do.
    Done,
}

/// Saved bytes do not make a state: another machine or version saved them. They are whole, as their checksums are right, so the engine
/// keeps them, and the start fails.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("cannot restore: {reason}")]
pub struct RestoreError {
    reason: String,
}

impl RestoreError {
    /// An error that says what is wrong with the bytes.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into() }
    }
}

/// A stable image of a state, written out slice by slice beside the machine that goes on.
pub trait Frozen {
    /// Hands the next entries to `sink`, about `budget_bytes` of them, at least some. A long value may be spread
    /// over several calls. Keys ascend strictly, as bytes, over the whole save, which is what a sorted snapshot
    /// file is built from.
    fn write(&mut self, sink: &mut dyn SaveSink, budget_bytes: usize) -> Progress;

    /// `None`: the image is the whole state, and the snapshots before it are history. Else it has only what changed
    /// since the image before it that was kept, of each key the newest entry, and of a deleted
    /// one an entry that the function tells from others by its value: entries of older images that are covered by such
    /// ones are dropped when files are merged, and these themselves where there is nothing left to cover.
    fn changes(&self) -> Option<IsDeleted> {
        None
    }

    /// About how many bytes it will write in all: of an image of changes, to choose which files to merge it with.
    fn bytes(&self) -> u64 {
        0
    }

    /// Whether a range with this key was deleted after the file that stands at the entry `file` was written. A merge
    /// drops the key of that file.
    fn hides(&self, key: &[u8], file: raft::Index) -> bool {
        let _ = (key, file);
        false
    }
}

/// Says what is wrong with a saved entry.
pub type CheckEntry = fn(key: &[u8], value: &[u8]) -> Result<(), RestoreError>;

/// Whether an entry with this value says that its key was deleted.
pub type IsDeleted = fn(value: &[u8]) -> bool;

/// Where saved entries go; keys ascend strictly.
pub trait SaveSink {
    /// Takes one entry of moderate size.
    fn entry(&mut self, key: &[u8], value: &[u8]) {
        self.begin(key, value.len());
        self.part(value);
    }

    /// Begins an entry whose value comes in [parts](Self::part) that add up to `value_bytes`, before any other
    /// entry and in one slice or several.
    fn begin(&mut self, key: &[u8], value_bytes: usize);

    /// Takes the next part of the value that was begun.
    fn part(&mut self, bytes: &[u8]);
}

impl SaveSink for Vec<(Vec<u8>, Vec<u8>)> {
    fn begin(&mut self, key: &[u8], value_bytes: usize) {
        self.push((key.to_vec(), Vec::with_capacity(value_bytes)));
    }

    fn part(&mut self, bytes: &[u8]) {
        let (_, value) = self.last_mut().expect("a part belongs to the value begun before");
        value.extend_from_slice(bytes);
    }
}

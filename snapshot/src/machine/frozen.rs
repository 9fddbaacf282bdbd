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

/// A machine cannot restore its state from saved bytes, because another machine or version saved them. Their
/// checksums are right, so the engine keeps them, and the start fails.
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

/// A stable image of a state, written out slice by slice while the machine keeps running.
pub trait Frozen {
    /// Hands the next entries to `sink`, about `budget_bytes` of them, at least some. A long value may be spread
    /// over several calls. Keys ascend strictly, as bytes, over the whole save, which is what a sorted snapshot
    /// file is built from.
    fn write(&mut self, sink: &mut dyn SaveSink, budget_bytes: usize) -> Progress;

    /// `None`: the image is the whole state, and replaces all earlier snapshots. `Some`: the image has only the
    /// newest entry of each key that changed since the last kept image, and the function recognises the entry of a
    /// deleted key by its value. A merge drops the older entries of a deleted key, and the deletion itself once no
    /// older entry is left.
    fn changes(&self) -> Option<IsDeleted> {
        None
    }

    /// About how many bytes it will write in all. For an image of changes, this decides which files it is merged
    /// with.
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

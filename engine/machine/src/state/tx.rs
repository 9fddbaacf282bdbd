//! The views through which a machine reads and changes its keys.

use super::dated::DatedWrites;
use super::growth::Growth;
use super::items::Items;
use super::key::Key;
use super::ranges::{Ends, KeyRange, Prefix, Span};
use super::reserved::{self, Reserved};
use super::source::{Cursors, Keys, NotYet, Source, Walk};
use super::writes::{NO_WRITES, Writes};

/// The longest key of a machine, in bytes.
pub const KEY_BYTES_MAX: usize = (64 << 10) + 256;

/// The longest value of a machine, in bytes.
pub const VALUE_BYTES_MAX: usize = 16 << 20;

/// The longest name of a timer, in bytes.
pub const TIMER_BYTES_MAX: usize = 64 << 10;

/// The current keys, for a query.
#[derive(Clone, Copy)]
pub struct View<'a> {
    source: &'a dyn Source,
    writes: &'a Writes,
    version: u32,
}

impl<'a> View<'a> {
    pub(crate) fn new(cursors: &'a Cursors<'_>, version: u32) -> View<'a> {
        View { source: cursors, writes: &NO_WRITES, version }
    }

    /// The machine's version that is in force in this group.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The keys without the writes of the present command.
    #[doc(hidden)]
    pub fn stored(&self) -> &'a dyn Keys {
        self.source.keys()
    }

    /// The value of a key.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<&'a [u8]>, NotYet> {
        if is_own(key.as_ref()) { self.get_any(key.as_ref()) } else { Ok(None) }
    }

    fn get_any(&self, key: &[u8]) -> Result<Option<&'a [u8]>, NotYet> {
        self.source.keys().count_step();
        self.writes.get(key).map_or_else(|| self.source.keys().value(key), Ok)
    }

    /// The keys of a range, ascending.
    pub fn range(&self, range: impl KeyRange) -> Items<'a> {
        self.items(range.ends(), false)
    }

    /// The keys of a range, descending.
    pub fn range_back(&self, range: impl KeyRange) -> Items<'a> {
        self.items(range.ends(), true)
    }

    /// The keys that begin with `prefix`, ascending.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Items<'a> {
        self.range(Prefix::new(prefix))
    }

    fn items(&self, ends: Ends<'_>, descending: bool) -> Items<'a> {
        Items::new(self.source, self.writes, Span::of(ends), descending)
    }
}

/// The keys with the changes of one command. The changes take effect together when the command ends.
pub struct Tx<'a> {
    source: &'a dyn Source,
    pub(crate) writes: Writes,
    version: u32,
    unix_ms: u64,
    pub(crate) has_revisions: bool,
    /// `None`: the group does not date its keys.
    #[doc(hidden)]
    pub dated: Option<DatedWrites>,
    /// `None`: the group is no range of a growing map.
    #[doc(hidden)]
    pub growth: Option<&'a Growth>,
}

impl<'a> Tx<'a> {
    pub(crate) fn new(cursors: &'a Cursors<'_>, version: u32, unix_ms: u64) -> Tx<'a> {
        let writes = Writes::default();
        Tx { source: cursors, writes, version, unix_ms, has_revisions: true, dated: None, growth: None }
    }

    /// The machine's version that is in force for this entry, alike on every replica. Behaviour that is new in a version waits
    /// for it: `if tx.version() >= 2 { .. }`.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Whether the group's log has reached feature level 3.
    #[doc(hidden)]
    pub fn has_revisions(&self) -> bool {
        self.has_revisions
    }

    /// The value of a key, as this command has left it.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<&[u8]>, NotYet> {
        self.view().get(key)
    }

    /// Gives a key a value.
    ///
    /// # Panics
    /// When the key is empty or longer than [`KEY_BYTES_MAX`], or the value longer than [`VALUE_BYTES_MAX`], or when the key
    /// begins with the engine's own `\xff\xff\xff\xffringraft\0`. That stops the group: check what callers send.
    pub fn put(&mut self, key: impl Into<Vec<u8>>, value: impl AsRef<[u8]>) {
        let (key, value) = (key.into(), value.as_ref());
        let (key_bytes, value_bytes) = (key.len(), value.len());
        assert!(key_bytes > 0, "a key of the map has at least one byte");
        assert!(
            key_bytes <= KEY_BYTES_MAX,
            "a key of the map has at most {KEY_BYTES_MAX} bytes, not {key_bytes}"
        );
        assert!(is_own(&key), "keys that begin with {} are the engine's", reserved::START.escape_ascii());
        assert!(
            value_bytes <= VALUE_BYTES_MAX,
            "a value of the map has at most {VALUE_BYTES_MAX} bytes, not {value_bytes}"
        );
        self.count_step();
        self.writes.keys.insert(key, Some(value.to_vec()));
    }

    /// Deletes a key, if it is there.
    pub fn delete(&mut self, key: impl Into<Vec<u8>>) {
        self.count_step();
        self.writes.keys.extend(Some(key.into()).filter(|key| is_own(key)).map(|key| (key, None)));
    }

    /// Deletes the keys of a range, in a time that does not depend on how many there are. Their room on the disk
    /// comes back with later compactions.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn delete_range(&mut self, range: impl KeyRange) -> Result<(), NotYet> {
        let spans = Span::of(range.ends()).without(&[(reserved::START, Some(reserved::END))]);
        spans.into_iter().for_each(|span| self.writes.clear(span.start, span.end));
        Ok(())
    }

    /// The keys of a range, ascending. To change keys on the way, collect them first.
    pub fn range(&self, range: impl KeyRange) -> Items<'_> {
        self.view().range(range)
    }

    /// The keys of a range, descending.
    pub fn range_back(&self, range: impl KeyRange) -> Items<'_> {
        self.view().range_back(range)
    }

    /// The keys that begin with `prefix`, ascending.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Items<'_> {
        self.view().prefix(prefix)
    }

    /// Takes back all writes and timers of this command so far, and passes `reply` on: `return tx.abort(Err(Full))`.
    ///
    /// # Errors
    /// None. The result is that of [`Machine::apply`](crate::Machine::apply).
    pub fn abort<R>(&mut self, reply: R) -> Result<R, NotYet> {
        self.writes = Writes::default();
        Ok(reply)
    }

    /// Has [`Machine::on_timer`](crate::Machine::on_timer) called with `name` once the log's time reaches `unix_ms`. It replaces
    /// a timer of the same name.
    ///
    /// # Errors
    /// [`NotYet`].
    ///
    /// # Panics
    /// When the name is longer than [`TIMER_BYTES_MAX`]. That stops the group.
    pub fn set_timer(&mut self, name: impl AsRef<[u8]>, unix_ms: u64) -> Result<(), NotYet> {
        let (name, unix_ms) = (name.as_ref(), unix_ms.max(self.unix_ms.saturating_add(1)));
        assert!(name.len() <= TIMER_BYTES_MAX, "the name of a timer has at most {TIMER_BYTES_MAX} bytes");
        self.cancel_timer(name)?;
        self.writes.keys.insert(Reserved::Timer.key(0, name), Some(unix_ms.to_key()));
        self.writes.keys.insert(Reserved::Due.key(unix_ms, name), Some(Vec::new()));
        Ok(())
    }

    /// Removes a timer, if it is set.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn cancel_timer(&mut self, name: impl AsRef<[u8]>) -> Result<(), NotYet> {
        let key = Reserved::Timer.key(0, name.as_ref());
        if let Some(unix_ms) = self.view().get_any(&key)?.and_then(u64::from_key) {
            self.writes.keys.extend([(key, None), (Reserved::Due.key(unix_ms, name.as_ref()), None)]);
        }
        Ok(())
    }
}

/// A [`Tx`] or a [`View`], for code that only reads.
pub trait Read {
    /// The keys as they are now.
    fn view(&self) -> View<'_>;
}

impl Read for View<'_> {
    fn view(&self) -> View<'_> {
        *self
    }
}

impl Read for Tx<'_> {
    fn view(&self) -> View<'_> {
        View { source: self.source, writes: &self.writes, version: self.version }
    }
}

/// Each timer of an entry has a transaction of its own above that of the entry.
#[doc(hidden)]
impl Keys for Tx<'_> {
    fn value(&self, key: &[u8]) -> Result<Option<&[u8]>, NotYet> {
        self.view().get_any(key)
    }

    fn walk(&self, ends: Ends<'_>, descending: bool) -> Walk<'_> {
        Box::new(self.view().items(ends, descending))
    }

    fn count_step(&self) {
        self.source.keys().count_step();
    }

    fn revision(&self, key: &[u8]) -> Result<u64, NotYet> {
        self.source.keys().revision(key)
    }
}

impl std::fmt::Debug for View<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("View").field("version", &self.version).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Tx<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Tx")
            .field("version", &self.version)
            .field("writes", &self.writes)
            .finish_non_exhaustive()
    }
}

/// Whether a machine can have this key. The empty key holds the head of a checkpoint.
fn is_own(key: &[u8]) -> bool {
    (1..=KEY_BYTES_MAX).contains(&key.len()) && !key.starts_with(reserved::START)
}

//! The stored keys below a command or query.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use super::dated::{MISSING, Revisions, UNDATED};
use super::ranges::Ends;

/// Some of what was looked for is not in memory yet: the engine loads it, drops what the machine says, and asks it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not in memory yet")]
pub struct NotYet;

pub(crate) type Pair<'a> = (&'a [u8], &'a [u8]);

/// Keys in order, each with its value.
pub type Walk<'a> = Box<dyn Iterator<Item = Result<Pair<'a>, NotYet>> + 'a>;

/// An ordered map of bytes: a replica's store, or memory in a test.
pub trait Keys {
    /// The value of a key.
    ///
    /// # Errors
    /// [`NotYet`].
    fn value(&self, key: &[u8]) -> Result<Option<&[u8]>, NotYet>;

    /// The keys of a range that is not empty.
    fn walk(&self, ends: Ends<'_>, descending: bool) -> Walk<'_>;

    /// Counts one read or write of a machine. A replica pauses long work here.
    fn count_step(&self) {}

    /// The revision that a key is stored with.
    #[doc(hidden)]
    fn revision(&self, key: &[u8]) -> Result<u64, NotYet> {
        Ok(self.value(key)?.map_or(MISSING, |_| UNDATED))
    }

    /// The same for the keys of a range that is not empty.
    #[doc(hidden)]
    fn revisions(&self, ends: Ends<'_>) -> Revisions<'_> {
        Box::new(self.walk(ends, false).map(|item| item.map(|(key, _)| (key, UNDATED))))
    }
}

impl Keys for BTreeMap<Vec<u8>, Vec<u8>> {
    fn value(&self, key: &[u8]) -> Result<Option<&[u8]>, NotYet> {
        Ok(self.get(key).map(Vec::as_slice))
    }

    fn walk(&self, ends: Ends<'_>, descending: bool) -> Walk<'_> {
        let items = self.range::<[u8], _>(ends).map(|(key, value)| Ok((&key[..], &value[..])));
        if descending { Box::new(items.rev()) } else { Box::new(items) }
    }
}

/// The number of a walk in [`Cursors`]. Its place is used again once it is dropped.
pub(super) type Cursor = Rc<usize>;

/// [`Cursors`] without its lifetime.
pub(super) trait Source {
    fn keys(&self) -> &dyn Keys;
    fn open(&self, ends: Ends<'_>, descending: bool) -> Cursor;
    fn next(&self, cursor: &Cursor) -> Option<Result<Pair<'_>, NotYet>>;
}

/// The walks of one command or query. An iterator that owned its walk would borrow its `Tx` to the end of its scope, and
/// released machines that write while one is in scope would not compile.
pub(crate) struct Cursors<'k> {
    keys: &'k dyn Keys,
    walks: RefCell<Vec<(Weak<usize>, Walk<'k>)>>,
}

impl<'k> Cursors<'k> {
    pub(crate) fn new(keys: &'k dyn Keys) -> Cursors<'k> {
        Cursors { keys, walks: RefCell::default() }
    }
}

impl Source for Cursors<'_> {
    fn keys(&self) -> &dyn Keys {
        self.keys
    }

    fn open(&self, ends: Ends<'_>, descending: bool) -> Cursor {
        let mut walks = self.walks.borrow_mut();
        while walks.pop_if(|(cursor, _)| cursor.strong_count() == 0).is_some() {}
        let cursor = Rc::new(walks.len());
        walks.push((Rc::downgrade(&cursor), self.keys.walk(ends, descending)));
        cursor
    }

    #[inline]
    fn next(&self, cursor: &Cursor) -> Option<Result<Pair<'_>, NotYet>> {
        self.walks.borrow_mut()[**cursor].1.next()
    }
}

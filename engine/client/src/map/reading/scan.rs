//! The forms in which a program takes a range.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::{Stream, TryStreamExt};
use machine::call::reading::Row;
use machine::{FormatError, Span};

use super::Reader;
use super::walk::RangeWalk;
use crate::link::tasks::wait;
use crate::map::{Answer, MapError};

type Decode<T> = Box<dyn Fn(Row<'_>) -> Result<T, FormatError> + Send>;

/// The items `T` of a range of keys `K`, which are read a page at a time. It is a `Stream`, and on a plain thread a `for` loop
/// takes it. It ends after its first error.
///
/// In a transaction, only the part that was taken counts as read. The transaction may write meanwhile. The scan sees the
/// new values and deletions ahead of it, but no key that is new since it began.
#[must_use = "a scan reads nothing until its items are taken"]
pub struct Scan<K, T> {
    walk: RangeWalk,
    key: Decode<K>,
    item: Decode<T>,
}

impl<K, V> Scan<K, (K, V)> {
    pub(super) fn new(
        reader: Reader,
        span: Span,
        key: impl Fn(&[u8]) -> Result<K, FormatError> + Copy + Send + 'static,
        value: impl Fn(&[u8], &[u8]) -> Result<V, FormatError> + Send + 'static,
    ) -> Scan<K, (K, V)> {
        let item = Box::new(move |row: Row<'_>| Ok((key(row.key)?, value(row.key, row.value)?)));
        Scan { walk: RangeWalk::new(reader, span), key: Box::new(move |row| key(row.key)), item }
    }

    /// Only the keys, which spares reading long values.
    pub fn keys(mut self) -> Scan<(), K> {
        self.walk.course.has_values = false;
        Scan { walk: self.walk, key: Box::new(|_| Ok(())), item: self.key }
    }
}

impl Scan<Vec<u8>, (Vec<u8>, Vec<u8>)> {
    /// Shows `visit` each key with its value. That is the fastest way through a range, as it allocates nothing for an item.
    ///
    /// # Errors
    /// [`MapError`].
    pub async fn visit(mut self, mut visit: impl FnMut(&[u8], &[u8])) -> Result<(), MapError> {
        self.walk.take_all();
        poll_fn(|context| {
            while ready!(self.walk.poll_row(context, |row| visit(row.key, row.value)))?.is_some() {}
            Poll::Ready(Ok(()))
        })
        .await
    }
}

impl<K: 'static, T: 'static> Scan<K, T> {
    /// In the other direction.
    ///
    /// # Panics
    /// If an item was taken already.
    pub fn rev(mut self) -> Scan<K, T> {
        assert!(!self.walk.has_begun(), "a scan is reversed before its first item");
        self.walk.course.descending ^= true;
        self
    }

    /// With the keys of locks, which [`Map::page`](crate::map::Map::page) gives too.
    pub(in crate::map) fn with_locks(mut self) -> Scan<K, T> {
        self.walk.has_locks = true;
        self
    }

    /// At most this many items.
    pub fn limit(mut self, items: usize) -> Scan<K, T> {
        self.walk.left = self.walk.left.min(items);
        self
    }

    /// Each item with the revision of its last change. The revisions of one key rise, but those of different keys are not to be
    /// compared. A transaction's own writes have `u64::MAX`.
    pub fn with_revisions(self) -> Scan<K, (T, u64)> {
        let Scan { mut walk, key, item } = self;
        walk.has_revisions = true;
        Scan { walk, key, item: Box::new(move |row| Ok((item(row)?, row.revision))) }
    }

    /// The first item.
    pub fn first(self) -> Answer<Option<T>> {
        let mut scan = self.limit(1);
        Answer::new(async move { scan.try_next().await })
    }

    /// The next item, as the stream gives it.
    ///
    /// # Errors
    /// [`MapError`].
    pub async fn try_next(&mut self) -> Result<Option<T>, MapError> {
        TryStreamExt::try_next(self).await
    }

    /// All items.
    pub fn into_vec(mut self) -> Answer<Vec<T>>
    where
        T: Send,
    {
        self.walk.take_all();
        Answer::new(self.try_collect())
    }

    /// The number of items. It reads their keys.
    pub fn count(self) -> Answer<u64> {
        let (mut walk, mut count) = (self.walk, 0);
        walk.course.has_values = false;
        walk.take_all();
        Answer::new(poll_fn(move |context| {
            while ready!(walk.poll_row(context, |_| count += 1))?.is_some() {}
            Poll::Ready(Ok(count))
        }))
    }
}

impl<K, T> Stream for Scan<K, T> {
    type Item = Result<T, MapError>;

    #[inline]
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Scan { walk, item, .. } = self.get_mut();
        let next = ready!(walk.poll_row(context, &*item)).and_then(|item| Ok(item.transpose()?));
        Poll::Ready(next.inspect_err(|_| walk.left = 0).transpose())
    }
}

impl<K, T> std::fmt::Debug for Scan<K, T> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Scan").field("descending", &self.walk.course.descending).finish_non_exhaustive()
    }
}

/// A [`Scan`] that blocks its thread for each page.
#[derive(Debug)]
pub struct Iter<K, T>(Scan<K, T>);

impl<K, T> IntoIterator for Scan<K, T> {
    type Item = Result<T, MapError>;
    type IntoIter = Iter<K, T>;

    fn into_iter(self) -> Iter<K, T> {
        Iter(self)
    }
}

impl<K, T> Iterator for Iter<K, T> {
    type Item = Result<T, MapError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        wait(poll_fn(|context| Pin::new(&mut self.0).poll_next(context)))
    }
}

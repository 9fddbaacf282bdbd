//! The walk of a scan: pages of the snapshot, below the writes of a transaction.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use machine::Span;
use machine::call::reading::{Course, PAGE_KEYS, Page, Reading, Row};

use super::Reader;
use super::draft::{Draft, Write};
use crate::link::blocking::may_block;
use crate::link::lock;
use crate::map::keys::{DATA, behind, span_under};
use crate::map::{LOCKS, MapError};

/// The keys of the first page. Each further one has four times as many, so a scan that is given up has read little in vain.
const FIRST_PAGE_KEYS: usize = 32;

pub(super) struct RangeWalk {
    reader: Reader,
    pub(super) course: Course,
    pub(super) has_revisions: bool,
    /// Whether it gives the keys of locks. It never gives the floor of their tokens, whose key is their prefix.
    pub(super) has_locks: bool,
    /// The most items that are still to come.
    pub(super) left: usize,
    /// The keys beyond the pages so far.
    unread: Span,
    /// The rows of the last page, and the place of the next one.
    page: (Vec<u8>, usize),
    pages: usize,
    page_keys: usize,
    loading: Option<BoxFuture<'static, Result<Page, MapError>>>,
    /// In a transaction: the keys beyond the last item.
    rest: Span,
    read: ReadSpan,
    /// Its number among the scans of a transaction.
    number: u64,
}

/// The span that a transaction is reading, and the place where its draft notes how far that has come.
struct ReadSpan {
    whole: Span,
    place: Option<usize>,
}

impl ReadSpan {
    /// Notes all but the `rest` as read, with `count` more keys.
    fn note(&mut self, draft: &mut Draft, rest: Option<&Span>, descending: bool, count: u64) {
        let span = match (rest, &self.whole) {
            (_, whole) if whole.is_empty() => return,
            (None, whole) => whole.clone(),
            (Some(rest), whole) if !descending => {
                Span { start: whole.start.clone(), end: Some(rest.start.clone()) }
            }
            (Some(Span { end: Some(start), .. }), whole) => {
                Span { start: start.clone(), end: whole.end.clone() }
            }
            (Some(_), _) => return,
        };
        draft.note_span(&mut self.place, span, count);
    }
}

/// Takes a key and all before it off a span.
fn pass(span: &mut Span, key: &[u8], descending: bool) {
    if descending { span.end = Some(key.to_vec()) } else { span.start = behind(key) }
}

impl RangeWalk {
    pub(super) fn new(reader: Reader, span: Span) -> RangeWalk {
        let rest = if reader.draft.is_some() { span.clone() } else { Span::NONE };
        RangeWalk {
            number: reader.draft.as_deref().map_or(0, |draft| lock(draft).begin_scan()),
            reader,
            course: Course { descending: false, has_values: true },
            has_revisions: false,
            has_locks: false,
            left: usize::MAX,
            unread: span,
            page: (Vec::new(), 0),
            pages: 0,
            page_keys: FIRST_PAGE_KEYS,
            loading: None,
            read: ReadSpan { whole: rest.clone(), place: None },
            rest,
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.pages > 0
    }

    /// All of it will be taken, so pages may be large from the first.
    pub(super) fn take_all(&mut self) {
        self.page_keys = PAGE_KEYS;
    }

    /// Gives `take` the next row, with the program's key.
    #[inline]
    pub(super) fn poll_row<T>(
        &mut self,
        context: &mut Context<'_>,
        take: impl FnOnce(Row<'_>) -> T,
    ) -> Poll<Result<Option<T>, MapError>> {
        while self.left > 0 {
            let ((rows, place), descending) = (&mut self.page, self.course.descending);
            let mut later = &rows[*place..];
            let stored =
                Row::take(&mut later).map(|row| Row { key: row.key.get(1..).unwrap_or_default(), ..row });
            let next_place = rows.len() - later.len();
            let mut draft = match (stored, &self.reader.draft) {
                (None, _) if !self.unread.is_empty() => {
                    ready!(self.poll_page(context))?;
                    continue;
                }
                (Some(row), _) if row.key.starts_with(LOCKS) && (!self.has_locks || row.key == LOCKS) => {
                    *place = next_place;
                    continue;
                }
                (_, None) => {
                    (*place, self.left) = (next_place, self.left - 1);
                    return Poll::Ready(Ok(stored.map(take)));
                }
                (_, Some(draft)) => lock(draft),
            };
            let keys =
                stored.map(|row| row.key).into_iter().chain(draft.first_written(&self.rest, descending)?);
            let Some(key) = if descending { keys.max() } else { keys.min() }.map(<[u8]>::to_vec) else {
                self.read.note(&mut draft, None, descending, 0);
                break;
            };
            let stored = stored.filter(|row| row.key == key).inspect(|_| *place = next_place);
            pass(&mut self.rest, &key, descending);
            self.read.note(&mut draft, Some(&self.rest), descending, stored.is_some().into());
            if stored.is_none() && draft.is_newer(&key, self.number) {
                continue;
            }
            let write = draft.write_of(&key)?;
            drop(draft);
            let written = match write {
                Some(Write::Add(_)) if !self.course.has_values => Some(Some(Vec::new())),
                write => write.map(|write| write.over(&key, stored.map(|row| row.value))).transpose()?,
            };
            let own = |value| Row { key: &key, value, revision: u64::MAX };
            if let Some(row) = written.as_ref().map_or(stored, |value| value.as_deref().map(own)) {
                self.left -= 1;
                return Poll::Ready(Ok(Some(take(row))));
            }
        }
        self.left = 0;
        Poll::Ready(Ok(None))
    }

    #[inline(never)]
    fn poll_page(&mut self, context: &mut Context<'_>) -> Poll<Result<(), MapError>> {
        let Some(loading) = &mut self.loading else {
            self.begin_page()?;
            // Pages from memory are always ready, so a long scan gives the executor's other tasks their turn.
            if self.pages > 1 && !may_block() && self.reader.source.group.group().tasks().is_real() {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            return Poll::Ready(Ok(()));
        };
        let page = ready!(loading.as_mut().poll(context));
        self.loading = None;
        let Page { rows, last } = self.reader.note_failure(page)?;
        match last.as_ref().and_then(|last| last.get(1..)) {
            Some(last) => pass(&mut self.unread, last, self.course.descending),
            None => self.unread = Span::NONE,
        }
        self.page = (rows.into_vec(), 0);
        Poll::Ready(Ok(()))
    }

    fn begin_page(&mut self) -> Result<(), MapError> {
        let descending = self.course.descending;
        // What the transaction has deleted as a range is neither read nor checked at its commit.
        if let Some(mut draft) = self.reader.draft.as_deref().map(lock)
            && let Some(beyond) = draft.beyond_cleared(&self.unread, descending)?
        {
            self.read.note(&mut draft, Some(&self.unread), descending, 0);
            (self.unread, self.read) = (beyond.clone(), ReadSpan { whole: beyond, place: None });
        }
        // After the first page the limit says little: a transaction's deletions may hide many keys.
        let keys = if self.pages == 0 { self.page_keys.min(self.left) } else { self.page_keys };
        let reading = Reading::Range(span_under(DATA, &self.unread), self.course, keys);
        let (source, has_revisions) = (Arc::clone(&self.reader.source), self.has_revisions);
        (self.pages, self.page_keys, self.page) = (self.pages + 1, PAGE_KEYS.min(4 * keys), (Vec::new(), 0));
        self.loading = Some(Box::pin(async move {
            let page = source.read(reading).await?;
            if has_revisions { source.date(page).await } else { Ok(page) }
        }));
        Ok(())
    }
}

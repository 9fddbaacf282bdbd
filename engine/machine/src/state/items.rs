//! A range of keys: the stored ones, below the writes of a command.

use std::collections::btree_map;

use super::ranges::Span;
use super::reserved;
use super::source::{Cursor, NotYet, Pair, Source};
use super::writes::Writes;

/// Keys in order, ascending or descending, each with its value.
///
/// The first [`NotYet`] is the last item: the missing blocks are loaded, and the function runs again.
pub struct Items<'a> {
    source: &'a dyn Source,
    descending: bool,
    /// The spans of stored keys that are still to come, the next one last.
    spans: Vec<Span>,
    cursor: Option<Cursor>,
    stored: Option<Pair<'a>>,
    writes: btree_map::Range<'a, Vec<u8>, Option<Vec<u8>>>,
    written: Option<(&'a Vec<u8>, &'a Option<Vec<u8>>)>,
}

impl<'a> Items<'a> {
    pub(super) fn new(source: &'a dyn Source, writes: &'a Writes, span: Span, descending: bool) -> Items<'a> {
        let mut hidden: Vec<_> = writes.cleared_in(&span).collect();
        hidden.push((reserved::START, Some(reserved::END)));
        hidden.sort_unstable();
        let mut spans = span.without(&hidden);
        if !descending {
            spans.reverse();
        }
        let writes = if span.is_empty() {
            btree_map::Range::default()
        } else {
            writes.keys.range::<[u8], _>(span.ends())
        };
        let mut items =
            Items { source, descending, spans, cursor: None, stored: None, writes, written: None };
        items.pass_written();
        items
    }

    fn pass_written(&mut self) {
        let is_own = |(key, _): &(&Vec<u8>, _)| !key.starts_with(reserved::START);
        self.written = if self.descending { self.writes.rfind(is_own) } else { self.writes.find(is_own) };
    }

    #[inline]
    fn next_stored(&mut self) -> Option<Result<Pair<'a>, NotYet>> {
        loop {
            if let Some(item) = self.cursor.as_ref().and_then(|cursor| self.source.next(cursor)) {
                return Some(item);
            }
            self.cursor = None;
            self.cursor = Some(self.source.open(self.spans.pop()?.ends(), self.descending));
        }
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Result<(&'a [u8], &'a [u8]), NotYet>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let Ok(stored) = self.stored.take().map(Ok).or_else(|| self.next_stored()).transpose() else {
                (self.spans, self.cursor, self.written) = (Vec::new(), None, None);
                return Some(Err(NotYet));
            };
            let Some((key, value)) = self.written else { return stored.map(Ok) };
            self.stored = stored.filter(|(stored, _)| stored != key);
            if let Some(first) = self.stored.take_if(|(stored, _)| (**stored > **key) == self.descending) {
                return Some(Ok(first));
            }
            self.pass_written();
            if let Some(value) = value {
                return Some(Ok((key, value)));
            }
        }
    }
}

impl std::fmt::Debug for Items<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Items").field("descending", &self.descending).finish_non_exhaustive()
    }
}

//! What a transaction has read and written so far.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use machine::{Span, VALUE_BYTES_MAX, Writes, mutant};

use crate::map::command::{Addend, Clause, Commit, OWN_KEY_BYTES_MAX, Reads};
use crate::map::{Batch, Cursor, LOCKS, MapError};

/// The most that a transaction writes, and what each change counts beside its key and value.
const TRANSACTION_BYTES_MAX: usize = (32 << 20) + (32 << 10);
const CHANGE_BYTES: usize = 8;

/// What a transaction does to one key.
#[derive(Clone)]
pub(in crate::map) enum Write {
    /// `None`: it deletes the key.
    Set(Option<Vec<u8>>),
    Add(Addend),
}

impl Write {
    pub(super) fn needs_value(&self) -> bool {
        matches!(self, Write::Add(_))
    }

    /// The value that it makes of one.
    pub(super) fn over(self, key: &[u8], value: Option<&[u8]>) -> Result<Option<Vec<u8>>, MapError> {
        match self {
            Write::Set(value) => Ok(value),
            Write::Add(addend) => addend.to(value).map(Some).map_err(|cause| MapError::of_sum(key, cause)),
        }
    }

    fn bytes(&self, key: &[u8]) -> usize {
        CHANGE_BYTES + key.len() + if let Write::Set(Some(value)) = self { value.len() } else { 0 }
    }
}

#[derive(Default)]
pub(in crate::map) struct Draft {
    /// The keys that were read, each with whether the snapshot has it.
    keys: BTreeMap<Vec<u8>, bool>,
    /// The spans that were read, each with the number of its keys in the snapshot.
    spans: Vec<(Span, u64)>,
    /// The deleted ranges, which come before the `writes`.
    ranges: Writes,
    /// Each with the number of the `scans` that had begun at the first write of its key.
    writes: BTreeMap<Vec<u8>, (Write, u64)>,
    scans: u64,
    bytes: usize,
    /// The locks that it requires.
    pub(in crate::map) conditions: Batch,
    /// Each further read fails with this, and so does the commit.
    pub(in crate::map) failure: Option<MapError>,
}

impl Draft {
    pub(in crate::map) fn fail(&mut self, error: MapError) {
        self.failure.get_or_insert(error);
    }

    fn check(&self) -> Result<(), MapError> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    pub(super) fn note_key(&mut self, key: &[u8], is_there: bool) {
        self.keys.insert(key.to_vec(), is_there);
    }

    /// Widens the read span at `place`, which gains `count` keys.
    pub(super) fn note_span(&mut self, place: &mut Option<usize>, span: Span, count: u64) {
        let place = *place.get_or_insert(self.spans.len());
        match self.spans.get_mut(place) {
            Some(noted) => *noted = (span, noted.1 + count),
            None => self.spans.push((span, count)),
        }
    }

    /// Gives a new scan its number.
    pub(super) fn begin_scan(&mut self) -> u64 {
        self.scans += 1;
        self.scans
    }

    /// Whether it has first written a key after a scan began.
    pub(super) fn is_newer(&self, key: &[u8], scan: u64) -> bool {
        self.writes.get(key).is_some_and(|(_, scans)| *scans >= scan)
    }

    fn is_cleared(&self, key: &[u8]) -> bool {
        let before = self.ranges.cleared.range::<[u8], _>((Unbounded, Included(key))).next_back();
        before.is_some_and(|(_, end)| end.as_deref().is_none_or(|end| key < end))
    }

    pub(super) fn write_of(&self, key: &[u8]) -> Result<Option<Write>, MapError> {
        self.check()?;
        Ok(self
            .writes
            .get(key)
            .map(|(write, _)| write.clone())
            .or(self.is_cleared(key).then_some(Write::Set(None))))
    }

    pub(super) fn first_written(&self, span: &Span, descending: bool) -> Result<Option<&[u8]>, MapError> {
        self.check()?;
        if span.is_empty() || mutant!("map.own_puts_unseen") {
            return Ok(None);
        }
        let mut keys = self.writes.range::<[u8], _>(span.ends()).map(|(key, _)| &key[..]);
        Ok(if descending { keys.next_back() } else { keys.next() })
    }

    /// The rest of a span whose walk begins in a deleted range.
    pub(super) fn beyond_cleared(&self, span: &Span, descending: bool) -> Result<Option<Span>, MapError> {
        self.check()?;
        let front = if descending {
            span.end.as_deref().map_or(Unbounded, Excluded)
        } else {
            Included(&span.start[..])
        };
        Ok(match self.ranges.cleared.range::<[u8], _>((Unbounded, front)).next_back() {
            None => None,
            Some((start, end)) if descending => (end.is_none() || span.end.is_some() && span.end <= *end)
                .then(|| Span { start: span.start.clone(), end: Some(start.clone()) }),
            Some((_, Some(end))) => {
                (span.start < *end).then(|| Span { start: end.clone(), end: span.end.clone() })
            }
            Some((_, None)) => Some(Span::NONE),
        })
    }

    pub(in crate::map) fn write(&mut self, key: Vec<u8>, write: Write) -> Result<(), MapError> {
        self.check()?;
        let write = match write {
            _ if key.len() > OWN_KEY_BYTES_MAX => return Err(MapError::KeyTooLong(key.len())),
            _ if key.starts_with(LOCKS) => return Err(MapError::KeyOfLocks),
            Write::Set(Some(value)) if value.len() > VALUE_BYTES_MAX => {
                return Err(MapError::ValueTooLong(value.len()));
            }
            Write::Set(_) => write,
            Write::Add(addend) => match self.write_of(&key)? {
                None => write,
                Some(Write::Set(value)) => Write::Set(write.over(&key, value.as_deref())?),
                Some(Write::Add(earlier)) => {
                    Write::Add(earlier.and(addend).map_err(|cause| MapError::of_sum(&key, cause))?)
                }
            },
        };
        let earlier = self.writes.get(&key);
        let first = earlier.map_or(self.scans, |(_, scans)| *scans);
        self.bytes -= earlier.map_or(0, |(earlier, _)| earlier.bytes(&key));
        self.count(write.bytes(&key))?;
        self.writes.insert(key, (write, first));
        Ok(())
    }

    pub(in crate::map) fn clear(&mut self, span: Span) -> Result<(), MapError> {
        while let Some(key) = self.first_written(&span, false)?.map(<[u8]>::to_vec) {
            self.bytes -= self.writes.remove(&key).map_or(0, |(write, _)| write.bytes(&key));
        }
        self.count(CHANGE_BYTES + span.start.len() + span.end.as_ref().map_or(0, Vec::len))?;
        self.ranges.clear(span.start, span.end);
        Ok(())
    }

    fn count(&mut self, bytes: usize) -> Result<(), MapError> {
        self.bytes += bytes;
        if self.bytes > TRANSACTION_BYTES_MAX { Err(MapError::TooLarge) } else { Ok(()) }
    }

    /// Its command, whose last clause has its reads. `None`: it writes nothing.
    pub(in crate::map) fn into_commit(
        mut self,
        Cursor { floor, revision, marks }: Cursor,
    ) -> Result<Option<Commit>, MapError> {
        self.check()?;
        if self.writes.is_empty() && self.ranges.cleared.is_empty() {
            return Ok(None);
        }
        let mut commit = self.conditions.commit;
        commit
            .clauses
            .extend(self.ranges.cleared.into_iter().map(|(start, end)| Clause::Clear(Span { start, end })));
        for (key, (write, _)) in self.writes {
            match write {
                Write::Set(value) => commit.changes.push((key.into(), value.map(Into::into))),
                Write::Add(addend) => commit.clauses.push(Clause::Add(key.into(), addend)),
            }
        }
        self.spans.retain(|(span, _)| !span.is_empty());
        // Of the spans with one start, the longest covers the others.
        self.spans.sort_unstable_by(|(one, _), (other, _)| {
            (&one.start, other.end.is_none(), &other.end).cmp(&(&other.start, one.end.is_none(), &one.end))
        });
        self.spans.dedup_by(|(next, _), (one, _)| next.start == one.start);
        let keys = self.keys.into_iter().map(|(key, is_there)| (key.into(), is_there)).collect();
        commit.clauses.push(Clause::Reads(
            Box::new(Reads { at: (floor, revision), keys, spans: self.spans, marks }),
            Default::default(),
        ));
        Ok(Some(commit))
    }
}

//! The commit of a transaction in the machine.
//!
//! Each read is checked against the keys themselves. A put shows as a revision behind the snapshot, and a deletion as a lower count.
//! If nothing shows, the transaction would read the same now, so it counts as having run at its entry.

use machine::call::token_floor;
use machine::format::Format;
use machine::{Dating, Entry, MISSING, NotYet, Read, Span, Tx, UNDATED, View, mutant};
use serde_bytes::ByteBuf;

use super::{changed, reservations, writing};
use crate::map::command::{Checked, Commit, Pair, Reads, Refusal};
use crate::map::keys::{DATA, REVISION, own, span_of, span_under, without_locks};

/// The deleted ranges of a command become single deletions up to this many keys, so that watches get their names.
const NAMED_KEYS_MAX: usize = 1024;

/// Checks a command of level 4, and turns its sums and ranges into changes. False: it is refused.
pub(super) fn prepare(entry: &Entry, commit: &mut Commit, tx: &mut Tx<'_>) -> Result<bool, NotYet> {
    let Some(dating) = tx.dated.as_ref().map(|dated| dated.dating) else { return Ok(false) };
    if let Some((reads, priority)) = commit.reads() {
        let is_calm = reads.marks.is_zero() && dating.last_change <= reads.at.1;
        let outdated = first_outdated(reads, (dating, is_calm), &tx.view(), &mut Vec::new())?;
        if let Some(refusal) = reservations::admit(entry, commit, (reads, priority), outdated, tx)? {
            return refuse(&refusal, tx);
        }
    }
    let sums = match sums_of(commit, &tx.view())? {
        Ok(sums) => sums,
        Err(refusal) => return refuse(&refusal, tx),
    };
    let deleted = clear(entry, commit, tx)?;
    commit.changes.splice(0..0, deleted.into_iter().chain(sums));
    Ok(true)
}

/// The values that the additions of a command give.
fn sums_of(commit: &Commit, view: &View<'_>) -> Result<Result<Vec<Pair>, Refusal>, NotYet> {
    // All are asked for before the first `?`, so that one round loads them.
    let all = Vec::from_iter(commit.adds().map(|(key, addend)| {
        Ok(match addend.to(view.get(own(key))?) {
            Ok(sum) => Ok((key.clone(), Some(sum.into()))),
            Err(cause) => Err(Refusal::NoSum(key.clone(), cause)),
        })
    }));
    all.into_iter().collect()
}

/// Finds what would become of a range's part of a command, and changes nothing.
pub(super) fn check(
    commit: &Commit,
    (dating, unix_ms): (Dating, u64),
    view: &View<'_>,
) -> Result<Checked, NotYet> {
    let mut counts = Vec::new();
    if !writing::holds(commit, view, true)? {
        return Ok(Checked::Fails);
    }
    if let Some((reads, priority)) = commit.reads() {
        if let Some(read) = first_outdated(reads, (dating, false), view, &mut counts)? {
            return Ok(Checked::Refused(Refusal::Conflict(read.start.into())));
        }
        if reservations::is_reserved(commit, priority, unix_ms, view)? {
            return Ok(Checked::Refused(Refusal::Reserved));
        }
    }
    Ok(sums_of(commit, view)?.map_or_else(Checked::Refused, |_| Checked::Holds(counts)))
}

pub(super) fn refuse(refusal: &Refusal, tx: &mut Tx<'_>) -> Result<bool, NotYet> {
    if let Some(dated) = &mut tx.dated {
        Format::Named.encode(refusal, dated.refusal.insert(Vec::new())).expect("bytes can be written");
    }
    Ok(false)
}

/// The first read that has another result now. With `is_calm` no key has changed since. `counts` gets the keys of each span.
fn first_outdated(
    Reads { at: (floor, at), keys, spans, marks }: &Reads,
    (dating, is_calm): (Dating, bool),
    view: &View<'_>,
    counts: &mut Vec<u64>,
) -> Result<Option<Span>, NotYet> {
    // A transaction of a growing map has no snapshot before its first read.
    let has_snapshot = *at > 0 || !marks.is_zero() || !keys.is_empty() || !spans.is_empty();
    if has_snapshot && token_floor::of(view.get(token_floor::STORED_KEY)?) != *floor {
        return Ok(Some(Span::ALL));
    }
    if is_calm {
        return Ok(None);
    }
    let stored = view.stored();
    let is_new = |key: &[u8], revision| {
        marks.at(key).max(*at) < if revision == UNDATED { dating.since } else { revision }
    };
    // All are asked for before the first `?`, so that one round loads them.
    let of_keys = Vec::from_iter(keys.iter().map(|(key, was_there)| {
        let key = own(key);
        let revision = stored.revision(&key)?;
        Ok(is_new(&key, revision) && !mutant!("map.write_skew")
            || *was_there && revision == MISSING && !mutant!("map.deleted_key_unnoticed"))
    }));
    let of_spans = Vec::from_iter(spans.iter().map(|(span, count)| {
        let mut found = 0;
        for item in
            without_locks(span).iter().flat_map(|part| stored.revisions(span_under(DATA, part).ends()))
        {
            if item.map(|(key, revision)| is_new(key, revision))? && !mutant!("map.phantom") {
                return Ok(true);
            }
            found += 1;
        }
        counts.push(found);
        Ok(found < *count && !mutant!("map.shrunk_range_unnoticed"))
    }));
    let mut all = of_keys.into_iter().chain(of_spans).enumerate();
    let Some((first, is_outdated)) = all.find(|(_, is_outdated)| *is_outdated != Ok(false)) else {
        return Ok(None);
    };
    is_outdated.map(|_| {
        Some(
            keys.get(first)
                .map_or_else(|| spans[first - keys.len()].0.clone(), |(key, _)| span_of(&(key..=key))),
        )
    })
}

/// Deletes the large ranges of a command, and returns the keys of the others.
fn clear(entry: &Entry, commit: &Commit, tx: &mut Tx<'_>) -> Result<Vec<Pair>, NotYet> {
    let (spans, mut deleted) = (Vec::from_iter(commit.cleared().flat_map(without_locks)), Vec::new());
    for (number, span) in (0..).zip(&spans) {
        let (data, room) = (span_under(DATA, span), NAMED_KEYS_MAX - deleted.len());
        let keys = tx.view().stored().revisions(data.ends()).take(room + 1);
        let keys: Vec<Pair> =
            keys.map(|item| Ok((ByteBuf::from(&item?.0[1..]), None))).collect::<Result<_, NotYet>>()?;
        if keys.len() <= room {
            deleted.extend(keys);
        } else {
            tx.delete_range(data.ends())?;
            tx.delete_range(span_under(REVISION, span).ends())?;
            changed::note_cleared(entry.id.index.0, number, span, tx);
        }
    }
    Ok(deleted)
}

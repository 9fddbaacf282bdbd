//! A transaction that keeps losing reserves what it has read. Younger transactions cannot change those keys until it has committed
//! or its time is up, so the oldest always gets through.

use std::collections::BTreeMap;
use std::time::Duration;

use machine::format::Format;
use machine::{Entry, NotYet, Span, Tx, View, mutant};

use crate::map::command::{Commit, Priority, Reads, Refusal};
use crate::map::keys::{RESERVED, span_of};

/// The longest time of a reservation. That of a program which has died holds up others for as long.
pub(in crate::map) const RESERVED_MAX: Duration = Duration::from_secs(10);
/// Only this many of the oldest are kept, since each transaction reads all.
pub(in crate::map) const RESERVATIONS_MAX: usize = 16;
/// More spans, or more bytes of keys, are reserved as one span that covers them.
const SPANS_MAX: usize = 16;
const KEYS_BYTES_MAX: usize = 4096;

/// By ticket: the end in milliseconds since 1970, and the keys.
pub(in crate::map) type Reservations = BTreeMap<u64, (u64, Vec<Span>)>;

fn decode(stored: &[u8]) -> Reservations {
    if stored.is_empty() { BTreeMap::new() } else { Format::Named.decode(stored).unwrap_or_default() }
}

/// The stored reservations, of which some may have expired.
pub(super) fn stored(view: &View<'_>) -> Result<Reservations, NotYet> {
    Ok(decode(view.get(RESERVED)?.unwrap_or_default()))
}

/// Lets `change` see the reservations that still hold, and stores what it leaves.
fn update<T>(
    entry: &Entry,
    tx: &mut Tx<'_>,
    change: impl FnOnce(&mut Reservations) -> T,
) -> Result<T, NotYet> {
    let stored = tx.get(RESERVED)?.unwrap_or_default();
    let mut all = decode(stored);
    all.retain(|_, (end_ms, _)| entry.unix_ms < *end_ms);
    let (result, mut bytes) = (change(&mut all), Vec::new());
    if !all.is_empty() {
        Format::Named.encode(&all, &mut bytes).expect("numbers and bytes can be written");
    }
    match bytes == stored {
        true => {}
        false if bytes.is_empty() => tx.delete(RESERVED),
        false => tx.put(RESERVED, bytes),
    }
    Ok(result)
}

pub(super) fn release(entry: &Entry, ticket: u64, tx: &mut Tx<'_>) -> Result<(), NotYet> {
    update(entry, tx, |all| drop(all.remove(&ticket)))
}

fn insert(all: &mut Reservations, entry: &Entry, (ticket, millis): (u64, u64), spans: Vec<Span>) {
    all.insert(ticket, (entry.unix_ms.saturating_add(millis.min(RESERVED_MAX.as_secs() * 1000)), spans));
    if all.len() > RESERVATIONS_MAX {
        all.pop_last();
    }
}

/// Reserves the spans that a transaction over several ranges has read in this one.
pub(super) fn reserve(
    entry: &Entry,
    ticket: (u64, u64),
    spans: Vec<Span>,
    tx: &mut Tx<'_>,
) -> Result<(), NotYet> {
    update(entry, tx, |all| insert(all, entry, ticket, spans))
}

/// Whether a command would change what an older transaction has reserved.
fn meets_older(all: &Reservations, commit: &Commit, priority: Priority) -> bool {
    let mut older = all.range(..priority.ticket().unwrap_or(u64::MAX)).flat_map(|(_, (_, spans))| spans);
    older.any(|span| commit.writes_in(span)) && !mutant!("map.reservation_ignored")
}

/// The same at a time, for a query.
pub(super) fn is_reserved(
    commit: &Commit,
    priority: Priority,
    unix_ms: u64,
    view: &View<'_>,
) -> Result<bool, NotYet> {
    let mut all = stored(view)?;
    all.retain(|_, (end_ms, _)| unix_ms < *end_ms);
    Ok(meets_older(&all, commit, priority))
}

/// Decides on a transaction, of which one read may be `outdated`. `None`: it commits.
pub(super) fn admit(
    entry: &Entry,
    commit: &Commit,
    (reads, priority): (&Reads, Priority),
    outdated: Option<Span>,
    tx: &mut Tx<'_>,
) -> Result<Option<Refusal>, NotYet> {
    let ticket = priority.ticket().unwrap_or(u64::MAX);
    update(entry, tx, |all| {
        let own = all.remove(&ticket).map(|(_, spans)| spans);
        let refusal = match &outdated {
            Some(read) => Refusal::Conflict(read.start.clone().into()),
            None if meets_older(all, commit, priority) => Refusal::Reserved,
            None => return None,
        };
        if let Priority::Reserving(_, millis) = priority {
            let spans = match own {
                None => spans_of(reads),
                Some(own) if outdated.is_none_or(|read| own.iter().any(|span| covers(span, &read))) => own,
                // It reads other keys each time, as when it takes the first of a queue.
                Some(_) => vec![span_of(&..)],
            };
            insert(all, entry, (ticket, millis), spans);
        }
        Some(refusal)
    })
}

fn covers(outer: &Span, inner: &Span) -> bool {
    outer.start <= inner.start && (outer.end.is_none() || inner.end.is_some() && inner.end <= outer.end)
}

/// The few spans that a reservation has for these reads.
pub(in crate::map) fn spans_of(Reads { keys, spans, .. }: &Reads) -> Vec<Span> {
    let all =
        keys.iter().map(|(key, _)| span_of(&(key..=key))).chain(spans.iter().map(|(span, _)| span.clone()));
    let bytes = |span: &Span| span.start.len() + span.end.as_ref().map_or(0, Vec::len);
    if keys.len() + spans.len() <= SPANS_MAX
        && all.clone().map(|span| bytes(&span)).sum::<usize>() <= KEYS_BYTES_MAX
    {
        return all.collect();
    }
    let hull = all.reduce(Span::hull);
    vec![hull.filter(|hull| bytes(hull) <= KEYS_BYTES_MAX).unwrap_or_else(|| span_of(&..))]
}

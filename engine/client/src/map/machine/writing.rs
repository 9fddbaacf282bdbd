//! How the map's machine changes its keys.

use machine::call::changes::Written;
use machine::{Entry, Key, NotYet, Read, Tx, UNDATED};
use serde_bytes::ByteBuf;

use super::{changed, reservations, transactions};
use crate::map::command::{Clause, Commit, Pair};
use crate::map::keys::{DATA, GRANTED, LEASED, own, revision_key};

/// The most keys that one entry deletes for a lease. A timer deletes the next ones.
const EXPIRED_AT_ONCE: usize = 4096;

/// The revision of a key: 0 if it is missing, and 1 if it was put before there were revisions.
pub(super) fn revision_of(keys: &impl Read, key: &[u8]) -> Result<u64, NotYet> {
    Ok(match keys.view().stored().revision(&own(key))? {
        UNDATED => keys
            .view()
            .get(revision_key(key))?
            .and_then(|mut bytes| u64::decode(&mut bytes))
            .unwrap_or(UNDATED),
        revision => revision,
    })
}

/// The key that ties a program's key to its lease.
fn tie_of(tx: &Tx<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, NotYet> {
    let leased = tx.get(revision_key(key))?.and_then(<(u64, u64, u64)>::from_key);
    Ok(leased.map(|(revision, lease, number)| (LEASED, lease, revision, number).to_key()))
}

fn time_of(tx: &Tx<'_>, lease: u64) -> Result<Option<u64>, NotYet> {
    Ok(tx.get((GRANTED, lease).to_key())?.and_then(u64::from_key))
}

/// Whether all conditions hold.
fn holds(commit: &Commit, tx: &Tx<'_>) -> Result<bool, NotYet> {
    let values = commit
        .required
        .iter()
        .map(|(key, value)| Ok(tx.get(own(key))? == value.as_ref().map(|value| &value[..])));
    let clauses = commit.clauses.iter().map(|clause| match clause {
        Clause::Revision(key, revision) => Ok(revision_of(tx, key)? == *revision),
        Clause::Leased(lease) | Clause::Renew(lease) => Ok(time_of(tx, *lease)?.is_some()),
        _ => Ok(true),
    });
    // All are asked for before the first `?`, so that one round loads them.
    let all: Vec<Result<bool, NotYet>> = values.chain(clauses).collect();
    all.into_iter().try_fold(true, |all, one| Ok(all && one?))
}

/// Applies a command. False: a condition does not hold, and nothing has changed.
pub(super) fn commit(entry: &Entry, mut commit: Commit, tx: &mut Tx<'_>) -> Result<bool, NotYet> {
    if !holds(&commit, tx)? || commit.needs_dating() && !transactions::prepare(entry, &mut commit, tx)? {
        tx.dated.iter_mut().for_each(|dated| dated.spares_id = commit.clauses.contains(&Clause::SparesId));
        return Ok(false);
    }
    let revision = entry.id.index.0;
    if commit.grants() {
        commit.changes.iter_mut().for_each(|(key, _)| revision.encode(key));
    }
    let lease = commit.clauses.iter().rev().find_map(|clause| match clause {
        Clause::Leased(lease) => Some(*lease),
        clause => matches!(clause, Clause::Grant(_)).then_some(revision),
    });
    changed::note(revision, 0, &commit.changes, tx)?;
    note_revisions(revision, &commit.changes, lease, tx)?;
    store(commit.changes, tx);
    for clause in commit.clauses {
        match clause {
            Clause::Grant(millis) => {
                tx.put((GRANTED, revision).to_key(), millis.to_key());
                renew(entry, revision, tx)?;
            }
            Clause::Renew(lease) => renew(entry, lease, tx)?,
            Clause::Revoke(lease) => end_lease(entry, lease, tx)?,
            Clause::Release(ticket) => reservations::release(entry, ticket, tx)?,
            Clause::History(bytes) => {
                changed::forget(tx)?;
                tx.dated.iter_mut().for_each(|dated| dated.dating.history_bytes = Some(bytes));
            }
            _ => {}
        }
    }
    Ok(true)
}

/// Writes the keys `r` and `k` for these changes.
fn note_revisions(
    revision: u64,
    changes: &[Pair],
    lease: Option<u64>,
    tx: &mut Tx<'_>,
) -> Result<(), NotYet> {
    if !tx.has_revisions() {
        return Ok(());
    }
    // A plain put reads nothing, and leaves a tie that no longer counts.
    let untied = changes.iter().filter(|(_, value)| value.is_none() || lease.is_some());
    for (key, tie) in untied.map(|(key, _)| (key, tie_of(tx, key))).collect::<Vec<_>>() {
        tie?.into_iter().flat_map(|tie| [tie, revision_key(key)]).for_each(|key| tx.delete(key));
    }
    let dated_since = tx.dated.as_ref().map(|dated| dated.dating.since);
    for (number, (key, value)) in (0_u64..).zip(changes) {
        match (value, lease, dated_since) {
            (Some(_), Some(lease), _) => {
                tx.put(revision_key(key), (revision, lease, number).to_key());
                tx.put((LEASED, lease, revision, number).to_key(), key);
            }
            (Some(_), None, None) => tx.put(revision_key(key), revision.to_key()),
            (_, _, Some(0)) => {}
            _ => tx.delete(revision_key(key)),
        }
    }
    Ok(())
}

/// Writes the programs' keys. Of several changes to one key the last counts.
fn store(mut changes: Vec<Pair>, tx: &mut Tx<'_>) {
    let Some(dated) = &mut tx.dated else {
        return changes.into_iter().for_each(|(key, value)| match value {
            Some(value) => tx.put(own(&key), value),
            None => tx.delete(own(&key)),
        });
    };
    changes.sort_by(|(one, _), (other, _)| one.cmp(other));
    dated.changes.reserve(
        changes
            .iter()
            .map(|(key, value)| 10 + key.len() + value.as_ref().map_or(0, |value| value.len()))
            .sum(),
    );
    for (key, value) in changes.chunk_by(|(one, _), (next, _)| one == next).filter_map(<[_]>::last) {
        Written::encode_key(DATA, key, value.as_ref().map(|value| &value[..]), &mut dated.changes);
    }
}

fn renew(entry: &Entry, lease: u64, tx: &mut Tx<'_>) -> Result<(), NotYet> {
    let millis = time_of(tx, lease)?.unwrap_or(0);
    tx.set_timer(lease.to_key(), entry.unix_ms.saturating_add(millis))
}

/// Ends a lease, and deletes its keys or the next of them.
pub(super) fn end_lease(entry: &Entry, lease: u64, tx: &mut Tx<'_>) -> Result<(), NotYet> {
    let (revision, prefix) = (entry.id.index.0, (LEASED, lease).to_key());
    let ties: Vec<_> = tx.prefix(&prefix).take(EXPIRED_AT_ONCE).collect::<Result<_, _>>()?;
    let present: Vec<_> = ties.iter().map(|(_, key)| (tie_of(tx, key), revision_of(tx, key))).collect();
    let (mut untied, mut deleted) = (Vec::new(), Vec::new());
    for ((tie, key), (present, changed_at)) in ties.iter().zip(present) {
        if present?.as_deref() == Some(tie) {
            // A dated put leaves the key's `r` as it is.
            let is_leased = tie.starts_with(&(LEASED, lease, changed_at?).to_key());
            untied.push((ByteBuf::from(*key), None));
            deleted.extend(is_leased.then(|| (ByteBuf::from(*key), None)));
        }
    }
    let (has_more, last) = (ties.len() == EXPIRED_AT_ONCE, ties.last().map(|(tie, _)| tie.to_vec()));
    changed::note(revision, changed::count(revision, tx)?, &deleted, tx)?;
    note_revisions(revision, &untied, None, tx)?;
    deleted.iter().for_each(|(key, _)| tx.delete(own(key)));
    last.map_or(Ok(()), |last| tx.delete_range(prefix..=last))?;
    tx.delete((GRANTED, lease).to_key());
    if has_more { tx.set_timer(lease.to_key(), 0) } else { tx.cancel_timer(lease.to_key()) }
}

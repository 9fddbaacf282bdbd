//! How the map's machine changes its keys. Their first bytes are:
//!
//! | byte | rest of the key | value |
//! |---|---|---|
//! | `d` | a program's key | its value |
//! | `r` | a program's key | its revision; with a lease also the lease and the key's number in that entry |
//! | `g` | a lease | its time in milliseconds. A timer with the lease's id as its name ends it |
//! | `k` | a lease, a revision, a number | the key that was put then. It counts only if the key's `r` agrees |
//! | `l`, `t` | | the keys that the last entries have changed: see `changed.rs` |

use machine::{Entry, Key, NotYet, Read, Tx};
use serde_bytes::ByteBuf;

use super::changed;
use super::command::{Clause, Commit, Pair};

pub(super) const DATA: u8 = b'd';
const REVISION: u8 = b'r';
const GRANTED: u8 = b'g';
const LEASED: u8 = b'k';

/// The most keys that one entry deletes for a lease. A timer deletes the next ones.
const EXPIRED_AT_ONCE: usize = 4096;

/// The machine's key for a program's key.
pub(super) fn own(key: &[u8]) -> Vec<u8> {
    [&[DATA], key].concat()
}

fn revision_key(key: &[u8]) -> Vec<u8> {
    [&[REVISION], key].concat()
}

/// The revision of a key: 0 if it is missing, and 1 if it was put before there were revisions.
pub(super) fn revision_of(keys: &impl Read, key: &[u8]) -> Result<u64, NotYet> {
    match keys.view().get(revision_key(key))?.and_then(|mut bytes| u64::decode(&mut bytes)) {
        Some(revision) => Ok(revision),
        None => Ok(keys.view().get(own(key))?.is_some().into()),
    }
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
        Clause::Dated | Clause::Grant(_) | Clause::Revoke(_) => Ok(true),
    });
    // All are asked for before the first `?`, so that one round loads them.
    let all: Vec<Result<bool, NotYet>> = values.chain(clauses).collect();
    all.into_iter().try_fold(true, |all, one| Ok(all && one?))
}

/// Applies a command. False: a condition does not hold, and nothing has changed.
pub(super) fn commit(entry: &Entry, mut commit: Commit, tx: &mut Tx<'_>) -> Result<bool, NotYet> {
    if !holds(&commit, tx)? {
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
    change(revision, commit.changes, lease, tx)?;
    for clause in commit.clauses {
        match clause {
            Clause::Grant(millis) => {
                tx.put((GRANTED, revision).to_key(), millis.to_key());
                renew(entry, revision, tx)?;
            }
            Clause::Renew(lease) => renew(entry, lease, tx)?,
            Clause::Revoke(lease) => end_lease(entry, lease, tx)?,
            Clause::Dated | Clause::Revision(..) | Clause::Leased(_) => {}
        }
    }
    Ok(true)
}

fn change(revision: u64, changes: Vec<Pair>, lease: Option<u64>, tx: &mut Tx<'_>) -> Result<(), NotYet> {
    // A plain put reads nothing, and leaves a tie that no longer counts.
    let untied =
        changes.iter().filter(|(_, value)| tx.has_revisions() && (value.is_none() || lease.is_some()));
    for tie in untied.map(|(key, _)| tie_of(tx, key)).collect::<Vec<_>>() {
        tie?.into_iter().for_each(|tie| tx.delete(tie));
    }
    for (number, (key, value)) in (0_u64..).zip(changes) {
        match (&value, lease) {
            _ if !tx.has_revisions() => {}
            (None, _) => tx.delete(revision_key(&key)),
            (Some(_), None) => tx.put(revision_key(&key), revision.to_key()),
            (Some(_), Some(lease)) => {
                tx.put(revision_key(&key), (revision, lease, number).to_key());
                tx.put((LEASED, lease, revision, number).to_key(), &key);
            }
        }
        match value {
            Some(value) => tx.put(own(&key), value),
            None => tx.delete(own(&key)),
        }
    }
    Ok(())
}

fn renew(entry: &Entry, lease: u64, tx: &mut Tx<'_>) -> Result<(), NotYet> {
    let millis = time_of(tx, lease)?.unwrap_or(0);
    tx.set_timer(lease.to_key(), entry.unix_ms.saturating_add(millis))
}

/// Ends a lease, and deletes its keys or the next of them.
pub(super) fn end_lease(entry: &Entry, lease: u64, tx: &mut Tx<'_>) -> Result<(), NotYet> {
    let (revision, prefix) = (entry.id.index.0, (LEASED, lease).to_key());
    let ties: Vec<_> = tx.prefix(&prefix).take(EXPIRED_AT_ONCE).collect::<Result<_, _>>()?;
    let present: Vec<_> = ties.iter().map(|(_, key)| tie_of(tx, key)).collect();
    let mut deleted = Vec::new();
    for ((tie, key), present) in ties.iter().zip(present) {
        deleted.extend((present?.as_deref() == Some(tie)).then(|| (ByteBuf::from(*key), None)));
    }
    let (has_more, last) = (ties.len() == EXPIRED_AT_ONCE, ties.last().map(|(tie, _)| tie.to_vec()));
    changed::note(revision, changed::count(revision, tx)?, &deleted, tx)?;
    change(revision, deleted, None, tx)?;
    last.map_or(Ok(()), |last| tx.delete_range(prefix..=last))?;
    tx.delete((GRANTED, lease).to_key());
    if has_more { tx.set_timer(lease.to_key(), 0) } else { tx.cancel_timer(lease.to_key()) }
}

//! How the map's machine changes its keys.

use machine::call::changes::Written;
use machine::{Entry, Key, NotYet, Read, Tx, UNDATED, View, number_of};
use serde_bytes::ByteBuf;

use super::{changed, reservations, transactions};
use crate::map::LOCKS;
use crate::map::command::{Clause, Commit, Pair};
use crate::map::keys::{ABROAD, DATA, ENDED, GRANTED, LEASED, own, revision_key};

/// The most keys that one entry deletes for a lease. A timer deletes the next ones.
const EXPIRED_AT_ONCE: usize = 4096;
/// The most leases whose keys the ranges of a growing map delete with one entry each.
const SWEPT_AT_ONCE: usize = 16;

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

fn time_of(view: &View<'_>, lease: u64) -> Result<Option<u64>, NotYet> {
    Ok(view.get((GRANTED, lease).to_key())?.and_then(u64::from_key))
}

/// Whether all conditions hold. Only a range of a growing map has leases that have ended and are still there.
pub(super) fn holds(commit: &Commit, view: &View<'_>, is_range: bool) -> Result<bool, NotYet> {
    let has_ended = |lease: u64| Ok(is_range && view.get((ENDED, lease).to_key())?.is_some());
    let values = commit
        .required
        .iter()
        .map(|(key, value)| Ok(view.get(own(key))? == value.as_ref().map(|value| &value[..])));
    let clauses = commit.clauses.iter().map(|clause| match clause {
        Clause::Revision(key, revision) => Ok(revision_of(view, key)? == *revision),
        Clause::Leased(lease) | Clause::Renew(lease) => {
            Ok(time_of(view, *lease)?.is_some() && !has_ended(*lease)?)
        }
        _ => Ok(true),
    });
    // All are asked for before the first `?`, so that one round loads them.
    let all: Vec<Result<bool, NotYet>> = values.chain(clauses).collect();
    all.into_iter().try_fold(true, |all, one| Ok(all && one?))
}

/// Applies a command. False: a condition does not hold, and nothing has changed.
pub(super) fn commit(entry: &Entry, mut commit: Commit, tx: &mut Tx<'_>) -> Result<bool, NotYet> {
    if !holds(&commit, &tx.view(), tx.growth.is_some())?
        || commit.needs_dating()
            && (is_refused(entry, &commit, tx)? || !transactions::prepare(entry, &mut commit, tx)?)
    {
        tx.dated.iter_mut().for_each(|dated| dated.spares_id = commit.clauses.contains(&Clause::SparesId));
        return Ok(false);
    }
    let revision = entry.id.index.0;
    if commit.grants() {
        commit.changes.iter_mut().for_each(|(key, _)| revision.encode(key));
    }
    let lease = commit.clauses.iter().rev().find_map(|clause| match clause {
        Clause::Leased(lease) | Clause::Tied(lease) => Some(*lease),
        clause => matches!(clause, Clause::Grant(_)).then_some(revision),
    });
    changed::note(revision, 0, &commit.changes, tx)?;
    note_revisions(revision, &commit.changes, lease, tx)?;
    store(commit.changes, tx);
    let mut is_complete = true;
    for clause in commit.clauses {
        match clause {
            Clause::Grant(millis) => {
                tx.put((GRANTED, revision).to_key(), millis.to_key());
                renew(entry, revision, tx)?;
            }
            Clause::Renew(lease) => renew(entry, lease, tx)?,
            Clause::Revoke(lease) => is_complete &= revoke(entry, lease, tx)?,
            Clause::Sweep(lease) => is_complete &= end_lease(entry, lease, tx)?,
            Clause::Swept(lease) => {
                [ABROAD, ENDED].into_iter().for_each(|first| tx.delete((first, lease).to_key()))
            }
            Clause::Abroad(lease) => tx.put((ABROAD, lease).to_key(), b""),
            Clause::Release(ticket) => reservations::release(entry, ticket, tx)?,
            Clause::History(bytes) => {
                changed::forget(tx)?;
                tx.dated.iter_mut().for_each(|dated| dated.dating.history_bytes = Some(bytes));
            }
            _ => {}
        }
    }
    Ok(is_complete)
}

/// Applies the part of a command over ranges that its coordinator has refused. False: it is none.
fn is_refused(entry: &Entry, commit: &Commit, tx: &mut Tx<'_>) -> Result<bool, NotYet> {
    for clause in &commit.clauses {
        match clause {
            Clause::Reserve(ticket, millis, spans) => {
                reservations::reserve(entry, (*ticket, *millis), spans.clone(), tx)?
            }
            Clause::Refused(None) => return Ok(true),
            Clause::Refused(Some(refusal)) => return transactions::refuse(refusal, tx).map(|_| true),
            _ => {}
        }
    }
    Ok(false)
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
                // Two ranges can use one revision, and merge later.
                let number = if tx.growth.is_some() { number_of(key) } else { number };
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
    let millis = time_of(&tx.view(), lease)?.unwrap_or(0);
    tx.set_timer(lease.to_key(), entry.unix_ms.saturating_add(millis))
}

/// Ends a lease whose time is up. A tick passes the locks of a range, so there it only leaves that to a command.
pub(super) fn expire(entry: &Entry, lease: u64, tx: &mut Tx<'_>) -> Result<(), NotYet> {
    if tx.growth.is_some() {
        tx.put((ENDED, lease).to_key(), b"");
        return Ok(());
    }
    revoke(entry, lease, tx).map(drop)
}

/// Ends a lease. False: a growing map deletes the rest of its keys in the background.
fn revoke(entry: &Entry, lease: u64, tx: &mut Tx<'_>) -> Result<bool, NotYet> {
    let is_abroad = match tx.growth {
        Some(growth) if time_of(&tx.view(), lease)?.is_some() => {
            lease < growth.changed_at || tx.get((ABROAD, lease).to_key())?.is_some()
        }
        Some(_) => tx.get((ENDED, lease).to_key())?.is_some(),
        None => false,
    };
    match end_lease(entry, lease, tx)? {
        true if !is_abroad => Ok(true),
        _ if tx.growth.is_none() => tx.set_timer(lease.to_key(), 0).map(|()| true),
        _ => expire(entry, lease, tx).map(|()| false),
    }
}

pub(super) fn ended_leases(first: u64, view: &View<'_>) -> Result<Vec<u64>, NotYet> {
    let all = view.range((ENDED, first).to_key()..vec![ENDED + 1]).take(SWEPT_AT_ONCE);
    all.map(|item| Ok(u64::from_key(&item?.0[1..]).unwrap_or(0))).collect()
}

/// Removes a lease from this group, and deletes its keys or the next of them. False: some are left.
fn end_lease(entry: &Entry, lease: u64, tx: &mut Tx<'_>) -> Result<bool, NotYet> {
    let (revision, prefix) = (entry.id.index.0, (LEASED, lease).to_key());
    let mut ties: Vec<_> = tx.prefix(&prefix).take(EXPIRED_AT_ONCE).collect::<Result<_, _>>()?;
    let (has_more, inflow) =
        (ties.len() == EXPIRED_AT_ONCE, tx.growth.and_then(|growth| growth.inflow.as_ref()));
    // The keys of a move are still those of its source group.
    ties.retain(|(_, key)| key.starts_with(LOCKS) || inflow.is_none_or(|inflow| !inflow.keys.contains(key)));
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
    let last = ties.last().filter(|_| inflow.is_none()).map(|(tie, _)| tie.to_vec());
    let singly = Vec::from_iter(ties.iter().filter(|_| inflow.is_some()).map(|(tie, _)| tie.to_vec()));
    changed::note(revision, changed::count(revision, tx)?, &deleted, tx)?;
    note_revisions(revision, &untied, None, tx)?;
    deleted.iter().for_each(|(key, _)| tx.delete(own(key)));
    last.map_or(Ok(()), |last| tx.delete_range(prefix..=last))?;
    singly.into_iter().for_each(|tie| tx.delete(tie));
    tx.delete((GRANTED, lease).to_key());
    tx.cancel_timer(lease.to_key()).map(|()| !has_more)
}

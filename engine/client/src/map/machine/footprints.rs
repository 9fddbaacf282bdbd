//! What the requests of a range of a growing map lock, and which of its machine's keys move with a program's.

use std::ops::Bound;

use machine::{Footprint, Key, NotYet, Span, View};

use super::{Misfit, Question};
use crate::map::LOCKS;
use crate::map::command::{Clause, Commit};
use crate::map::keys::{DATA, GRANTED, LEASED, REVISION, lock_keys, span_of, span_under, without_locks};

pub(super) fn of_command(commit: &Commit) -> Footprint {
    // Only a restore changes the floor of the tokens, and each range has it.
    let keys = commit.changes.iter().chain(commit.required.iter().filter(|(key, _)| key != LOCKS));
    let mut own =
        Footprint { spans: keys.map(|(key, _)| Span::of_key(key)).collect(), ..Footprint::default() };
    for clause in &commit.clauses {
        match clause {
            Clause::Revision(key, _) | Clause::Add(key, _) => own.spans.push(Span::of_key(key)),
            Clause::Clear(span) => own.spans.extend(without_locks(span)),
            Clause::Reads(..) if machine::mutant!("growing.reads_not_locked") => {}
            Clause::Reads(reads, _) => {
                own.spans.extend(reads.keys.iter().map(|(key, _)| Span::of_key(key)));
                own.spans.extend(reads.spans.iter().flat_map(|(span, _)| without_locks(span)));
            }
            Clause::Leased(lease) | Clause::Renew(lease) => own.numbers.push(*lease),
            Clause::Revoke(_) | Clause::Sweep(_) | Clause::History(_) => own.is_whole = true,
            _ => {}
        }
    }
    own
}

pub(super) fn of_query(question: &Question) -> Footprint {
    let span = match question {
        Question::Get(key) | Question::Dated(key) => Some(Span::of_key(key)),
        Question::Page(from, to, ..) => Some(span_of(&(Bound::as_ref(from), to.as_ref()))),
        Question::Check(commit, _) if !machine::mutant!("growing.check_passes_locks") => {
            return of_command(commit);
        }
        _ => None,
    };
    let spans = Vec::from_iter(span.filter(|_| !machine::mutant!("growing.read_passes_locks")));
    Footprint { spans, ..Footprint::default() }
}

/// The keys of locks stay at home.
pub(super) fn stored_spans(keys: &Span) -> Vec<Span> {
    let spans = without_locks(keys);
    [DATA, REVISION]
        .into_iter()
        .flat_map(|first| spans.iter().map(move |span| span_under(first, span)))
        .collect()
}

/// The first thing in a group that does not belong to the range with these keys.
pub(super) fn misfit(keys: &Span, view: &View<'_>) -> Result<Option<Misfit>, NotYet> {
    let is_home = keys.start.is_empty();
    for first in [GRANTED, LEASED].into_iter().filter(|_| !is_home) {
        if view.range(vec![first]..vec![first + 1]).next().transpose()?.is_some() {
            return Ok(Some(Misfit::Lease));
        }
    }
    // Each range has the floor of the tokens.
    let mut own = without_locks(keys);
    own.push(if is_home { lock_keys() } else { Span::of_key(LOCKS) });
    own.sort_unstable_by(|one, other| one.start.cmp(&other.start));
    let holes = Vec::from_iter(own.iter().map(|span| (&span.start[..], span.end.as_deref())));
    for foreign in Span::ALL.without(&holes) {
        if let Some(item) = view.stored().revisions(span_under(DATA, &foreign).ends()).next() {
            return Ok(Some(Misfit::Key(item?.0[1..].to_vec().into())));
        }
    }
    Ok(None)
}

/// The tie of a leased key.
pub(super) fn tie_beside(key: &[u8], value: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (key, (revision, lease, number)) =
        (key.strip_prefix(&[REVISION])?, <(u64, u64, u64)>::from_key(value)?);
    Some(((LEASED, lease, revision, number).to_key(), key.to_vec()))
}

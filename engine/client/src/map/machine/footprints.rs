//! What the requests of a range of a growing map lock, and which of its machine's keys move with a program's.

use std::ops::Bound;

use machine::{Footprint, Key, Span};

use super::Question;
use crate::map::LOCKS;
use crate::map::command::{Clause, Commit};
use crate::map::keys::{DATA, LEASED, REVISION, span_of, span_under, without_locks};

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

/// The tie of a leased key.
pub(super) fn tie_beside(key: &[u8], value: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (key, (revision, lease, number)) =
        (key.strip_prefix(&[REVISION])?, <(u64, u64, u64)>::from_key(value)?);
    Some(((LEASED, lease, revision, number).to_key(), key.to_vec()))
}

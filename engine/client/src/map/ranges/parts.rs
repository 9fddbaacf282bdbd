//! A command over several ranges, as one part for each.

use std::collections::BTreeMap;

use machine::call::request::Id;
use machine::{Machine, Span};

use super::routes::{Route, Routes};
use crate::map::command::{Clause, Commit, Priority, Reads};
use crate::map::machine::MapMachine;

/// What one range has to do with a command.
#[derive(Default)]
pub(super) struct Part {
    /// What it checks under its locks. The changes have no values.
    pub(super) check: Commit,
    /// What it then applies, whatever its state.
    pub(super) changes: Commit,
    /// For each read span of `check`: its place among those of the whole command.
    pub(super) places: Vec<usize>,
}

pub(super) type Parts = BTreeMap<Route, Part>;

/// The range that remembers the id of a command. A program's own id has no sequence number, and may come again with other keys, so it
/// counts as a key itself. That of a client's session comes again only with the same command, and stays with its first key.
pub(super) fn id_route(commit: &Commit, id: Option<Id<'_>>, routes: &Routes) -> Route {
    match id {
        Some((id, 0)) => routes.of(id),
        _ => MapMachine::footprint(commit).spans.first().map_or(routes.home, |first| routes.of(&first.start)),
    }
}

pub(super) fn split(commit: &Commit, id_route: Route, routes: &Routes) -> Parts {
    let mut parts = Parts::from([(id_route, Part::default())]);
    for pair @ (key, _) in &commit.required {
        parts.entry(routes.of(key)).or_default().check.required.push(pair.clone());
    }
    for pair @ (key, _) in &commit.changes {
        let part = parts.entry(routes.of(key)).or_default();
        part.check.changes.push((key.clone(), None));
        part.changes.changes.push(pair.clone());
    }
    for clause in &commit.clauses {
        let mut add = |route, is_checked: bool, is_applied: bool, clause: Clause| {
            let part: &mut Part = parts.entry(route).or_default();
            part.check.clauses.extend(is_checked.then(|| clause.clone()));
            part.changes.clauses.extend(is_applied.then_some(clause));
        };
        match clause {
            Clause::Dated | Clause::SparesId => {}
            Clause::Revision(key, _) => add(routes.of(key), true, false, clause.clone()),
            Clause::Add(key, _) => add(routes.of(key), true, true, clause.clone()),
            Clause::Clear(span) => routes
                .pieces(span)
                .into_iter()
                .for_each(|(keys, route)| add(route, true, true, Clause::Clear(keys))),
            Clause::History(_) => routes.all().for_each(|route| add(route, true, true, clause.clone())),
            &Clause::Leased(lease) => {
                add(routes.home, true, false, clause.clone());
                add(routes.home, false, true, Clause::Abroad(lease));
                parts.values_mut().for_each(|part| part.changes.clauses.push(Clause::Tied(lease)));
            }
            Clause::Reads(reads, priority) => add_reads(&mut parts, reads, *priority, routes),
            _ => add(routes.home, true, true, clause.clone()),
        }
    }
    parts
}

/// Has each range check its share of some reads, and each that a transaction writes its reservations.
pub(super) fn add_reads(parts: &mut Parts, reads: &Reads, priority: Priority, routes: &Routes) {
    let mut shares: BTreeMap<Route, Reads> =
        parts.keys().map(|route| (*route, reads.without_reads())).collect();
    for read @ (key, _) in &reads.keys {
        shares.entry(routes.of(key)).or_insert_with(|| reads.without_reads()).keys.push(read.clone());
    }
    for (place, (span, _)) in reads.spans.iter().enumerate() {
        for (keys, route) in routes.pieces(span) {
            // Only the sum over all ranges says whether keys are gone.
            shares.entry(route).or_insert_with(|| reads.without_reads()).spans.push((keys, 0));
            parts.entry(route).or_default().places.push(place);
        }
    }
    for (route, share) in shares {
        parts.entry(route).or_default().check.clauses.push(Clause::Reads(Box::new(share), priority));
    }
}

/// The first span that has fewer keys than were read. `counts` are those of each range, in the order of `parts`.
pub(super) fn first_shrunk<'r>(reads: &'r Reads, parts: &Parts, counts: &[Vec<u64>]) -> Option<&'r Span> {
    let mut sums = vec![0; reads.spans.len()];
    for (place, count) in parts.values().zip(counts).flat_map(|(part, counts)| part.places.iter().zip(counts))
    {
        sums[*place] += count;
    }
    let mut shrunk = reads.spans.iter().zip(sums).filter(|((_, read), found)| found < read);
    shrunk.next().map(|((span, _), _)| span).filter(|_| !machine::mutant!("growing.counts_not_summed"))
}

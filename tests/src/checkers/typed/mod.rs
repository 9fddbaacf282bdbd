//! Are the histories of hashes, sets, lists, sorted sets and streams linearizable? The search of
//! [`linearizable`](super::linearizable) with the models of [`types`](crate::types), one family of keys at a time.
//!
//! A family is two keys of one type in one slot, so moves, renames, copies and transactions are checked as
//! atomic. A blocking pop counts as a plain pop, or as nothing if it timed out. A family is replaced after
//! 250 answers or 3 unknown outcomes, which bounds the search. The order in which blocked clients are served
//! is not checked here.

use std::collections::HashMap;
use std::fmt;
use std::time::{Duration, Instant};

use super::prepare::Step;
use super::search::{Budget, Config, Goal, Model, search};
use super::values::{ABSENT, ValueId};
use crate::types::model::Keys;
use crate::types::{Family, Operation, Outcome, Type};

/// Placements tried per family. They alone limit the search, so that a slow machine comes to the same verdict.
const TRIES_MAX: u64 = 1_000_000;
const NO_TIME_LIMIT: Duration = Duration::from_secs(24 * 3600);
/// Evidence shows this many requests before the one that fits nowhere, and all earlier ones without an answer.
const SHOWN_BEFORE: usize = 30;

/// What the checker found.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Requests with an answer.
    pub answered: usize,
    /// Requests of unknown outcome.
    pub unknown: usize,
    /// The evidence for each family whose requests have no order.
    pub violations: Vec<String>,
    /// Families for which the search was too long.
    pub undecided: usize,
}

impl Report {
    /// Every family was decided and is linearizable.
    pub fn is_linearizable(&self) -> bool {
        self.violations.is_empty() && self.undecided == 0
    }

    fn add(&mut self, of: Type, operations: &[Operation]) {
        let step = |(source, operation): (usize, &Operation)| {
            let by = match operation.outcome {
                Outcome::Fail => return None,
                Outcome::Unknown => None,
                Outcome::Ok { returned, .. } => Some(returned),
            };
            Some(Step { action: source, called: operation.called, by, source, twin: None })
        };
        let steps: Vec<Step<usize>> = operations.iter().enumerate().filter_map(step).collect();
        let unknown = steps.iter().filter(|step| step.by.is_none()).count();
        self.unknown += unknown;
        self.answered += steps.len() - unknown;
        let mut states =
            States { operations, states: vec![Keys::new(of)], ids: [(Keys::new(of), ABSENT)].into() };
        let (window, start) = (Vec::from_iter(0..steps.len()), Config { value: ABSENT, used: Vec::new() });
        let mut budget = Budget { tries: TRIES_MAX, deadline: Instant::now() + NO_TIME_LIMIT };
        match search(&steps, &window, &[start], Goal::AnyEnd, &mut states, &mut budget) {
            Ok(found) if found.ends.is_empty() => {
                let stuck = found.stuck.expect("a search without an end stopped at a return");
                self.violations.push(evidence(operations, &steps[stuck]));
            }
            Ok(_) => {}
            Err(_) => self.undecided += 1,
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { answered, unknown, violations, undecided } = self;
        write!(f, "{answered} requests on collections answered, {unknown} of unknown outcome: ")?;
        write!(f, "{} families not linearizable, {undecided} undecided", violations.len())?;
        violations
            .iter()
            .min_by_key(|evidence| evidence.len())
            .map_or(Ok(()), |shortest| write!(f, "\n{shortest}"))
    }
}

/// Checks every family.
pub fn check(families: &[Family]) -> Report {
    let mut report = Report::default();
    families.iter().for_each(|family| report.add(family.of, &family.operations));
    report
}

/// The states of a family that the search has met.
struct States<'a> {
    operations: &'a [Operation],
    states: Vec<Keys>,
    ids: HashMap<Keys, ValueId>,
}

impl Model<usize> for States<'_> {
    fn after(&mut self, value: ValueId, operation: &usize) -> Option<ValueId> {
        let Operation { request, outcome, .. } = &self.operations[*operation];
        let mut keys = self.states[value.0 as usize].clone();
        let expected = keys.apply(request);
        if matches!(outcome, Outcome::Ok { reply, .. } if *reply != expected) {
            return None;
        }
        Some(*self.ids.entry(keys).or_insert_with_key(|keys| {
            self.states.push(keys.clone());
            ValueId(u32::try_from(self.states.len() - 1).expect("fewer states than tries"))
        }))
    }
}

/// The requests around the one whose return no order gets past.
fn evidence(operations: &[Operation], stuck: &Step<usize>) -> String {
    let ms = |ns| format!("{:.3}", Duration::from_nanos(ns).as_secs_f64() * 1e3);
    let mut lines = vec!["   called ms  returned ms".to_owned()];
    for (at, Operation { request, called, outcome }) in operations.iter().enumerate() {
        let is_near = at + SHOWN_BEFORE >= stuck.source;
        let (returned, reply) = match outcome {
            _ if Some(*called) > stuck.by => break,
            Outcome::Unknown => (String::new(), "unknown"),
            Outcome::Fail if is_near => (String::new(), "no effect"),
            Outcome::Ok { returned, reply } if is_near => (ms(*returned), reply.as_str()),
            _ => continue,
        };
        let mark = if at == stuck.source { "   <-- fits nowhere" } else { "" };
        lines.push(format!(
            "{:>12} {returned:>12}  {:.200} -> {reply:.200}{mark}",
            ms(*called),
            request.to_string()
        ));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests;

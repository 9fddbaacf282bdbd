//! The failed requests of one class, whose latencies run on until the server succeeds again with keys near theirs.
//!
//! Left out of the percentiles, or counted only up to their failure, they would make a long stall look better than a short one.

use crate::plan::keys::SLOTS;
use crate::plan::source::Operation;
use crate::results::stats::Wait;
use std::collections::BTreeMap;

/// Beyond this many failures of one part their times are rounded, so that a long outage takes little memory.
const EXACT_MAX: usize = 1 << 12;
const ROUNDED_TO_NS: u64 = 100_000_000;
/// The slots are watched in this many equal parts, since one group can stall while the others serve.
const PARTS: u16 = 64;

/// How a request has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// Its connection broke. That says nothing about its key, so any success ends its wait.
    Broken,
    /// Its connection had no answer for the timeout.
    TimedOut,
    /// Its answer was an error, or did not fit. It counts at least as the timeout, since refusing is quicker than serving.
    BadAnswer,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Failure {
    due_ns: u64,
    sent_ns: u64,
    kind: usize,
    cause: Cause,
}

impl Failure {
    fn end(self, requests: u64, now_ns: u64, timeout_ns: u64) -> (usize, Wait) {
        let Failure { due_ns, sent_ns, kind, cause } = self;
        let until_ns = match cause {
            Cause::Broken | Cause::TimedOut => now_ns,
            Cause::BadAnswer => now_ns.max(sent_ns.saturating_add(timeout_ns)),
        };
        (kind, Wait { requests, due_ns, sent_ns: Some(sent_ns), until_ns })
    }
}

/// The success that ends the wait of a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Awaited {
    Any,
    InPart(u16),
}

impl Awaited {
    fn near(slot: u16) -> Awaited {
        Awaited::InPart(slot / (SLOTS / PARTS))
    }
}

/// The failures that still wait, with their counts.
#[derive(Debug, Default)]
pub(crate) struct Failures(BTreeMap<Awaited, BTreeMap<Failure, u64>>);

impl Failures {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn add(&mut self, operation: &Operation, slot: u16, cause: Cause) {
        let awaited = if cause == Cause::Broken { Awaited::Any } else { Awaited::near(slot) };
        let counts = self.0.entry(awaited).or_default();
        let step_ns = if counts.len() < EXACT_MAX { 1 } else { ROUNDED_TO_NS };
        let [due_ns, sent_ns] = [operation.due_ns, operation.stage.began_ns].map(|ns| ns - ns % step_ns);
        *counts.entry(Failure { due_ns, sent_ns, kind: operation.stage.kind, cause }).or_default() += 1;
    }

    /// Takes out the failures whose wait a success in `slot` ends.
    pub(crate) fn take_served(&mut self, slot: u16) -> Failures {
        Failures(
            [Awaited::Any, Awaited::near(slot)].iter().filter_map(|one| self.0.remove_entry(one)).collect(),
        )
    }

    /// Ends the waits at `now_ns`, and returns each with its kind of operation.
    pub(crate) fn end(self, now_ns: u64, timeout_ns: u64) -> impl Iterator<Item = (usize, Wait)> {
        self.0
            .into_values()
            .flatten()
            .map(move |(failure, requests)| failure.end(requests, now_ns, timeout_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::source::Class;

    fn sent_at(ns: u64) -> Operation {
        let mut operation = Operation::new(Class::Read, 0, ns);
        operation.stage.began_ns = ns;
        operation
    }

    #[test]
    fn a_failure_waits_for_the_next_success_and_a_refusal_at_least_for_the_timeout() {
        let mut failures = Failures::default();
        failures.add(&sent_at(0), 0, Cause::TimedOut);
        failures.add(&sent_at(100), 0, Cause::BadAnswer);
        failures.add(&sent_at(6000), 0, Cause::TimedOut);
        failures.add(&sent_at(6400), 0, Cause::BadAnswer);
        let waits = failures.end(6500, 5000).map(|(_, wait)| wait.until_ns - wait.due_ns);
        assert_eq!(Vec::from_iter(waits), [6500, 6400, 500, 5000]);
    }

    #[test]
    fn a_long_outage_takes_little_memory_and_loses_no_request() {
        let mut failures = Failures::default();
        (0..200_000).for_each(|ms| failures.add(&sent_at(ms * 1_000_000), 0, Cause::BadAnswer));
        assert!(failures.0[&Awaited::near(0)].len() < EXACT_MAX + 2000);
        assert_eq!(failures.end(u64::MAX, 0).map(|(_, wait)| wait.requests).sum::<u64>(), 200_000);
    }
}

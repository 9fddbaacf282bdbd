//! The handling of replies: success, refusal, redirection and unknown outcome.

use super::failures::{Cause, Failures};
use super::link::{InFlight, Received};
use super::routes;
use super::worker::{Shared, Worker, kind_of};
use crate::plan::keys::SLOTS;
use crate::plan::ledger::Outcome;
use crate::plan::requests::{Advance, Stage};
use crate::plan::source::{Class, Operation};
use crate::plan::workload::Phase;
use crate::results::stats::Wait;
use tool::connection::resp::{self, Reply};

/// The pause of a connection after a transient error.
const REST_NS: u64 = 10_000_000;
/// The most redirections of one request. A healthy cluster never gives more.
const MOVES_MAX: u8 = 5;
/// The first words of transient errors. `TIMEOUT` is ringraft's 'outcome unknown'.
const TRANSIENT: [&str; 8] =
    ["CLUSTERDOWN", "TRYAGAIN", "LOADING", "BUSY", "MASTERDOWN", "MOVED", "TIMEOUT", "NOSPACE"];
/// Words of errors after which it is certain that a write did not and will not take effect.
const NOT_APPLIED: [&str; 17] = [
    "CLUSTERDOWN",
    "TRYAGAIN",
    "LOADING",
    "BUSY",
    "MASTERDOWN",
    "MOVED",
    "ERR",
    "NOAUTH",
    "OOM",
    "NOSPACE",
    "WRONGTYPE",
    "NOPERM",
    "CROSSSLOT",
    "NOSCRIPT",
    "NOGROUP",
    "LEVEL",
    "READONLY",
];
/// Errors that a command gets every time: going on would only measure them.
const REJECTIONS: [&str; 4] =
    ["ERR unknown command", "ERR unknown subcommand", "ERR wrong number of arguments", "ERR syntax error"];
const ODD: &str = "odd answer";

impl Worker {
    pub(crate) fn receive_from(&mut self, shared: &Shared, link: usize) {
        loop {
            let received = self.links[link].receive();
            // The clock is read after the socket, so that a reply is never timed earlier than it arrived.
            let now_ns = shared.now_ns();
            // Replies that arrived before a connection ended still count.
            let understood = self.handle_replies(shared, link, now_ns);
            match (received, understood) {
                (Ok(Received::More), Ok(())) if self.links[link].is_up() => {}
                (Ok(_), Ok(())) => return,
                (Err(error), Ok(())) => {
                    return self.break_link(link, &kind_of(&error), now_ns);
                }
                (_, Err(bad)) => return self.break_link(link, &bad, now_ns),
            }
        }
    }

    fn handle_replies(&mut self, shared: &Shared, link: usize, now_ns: u64) -> Result<(), String> {
        let input = std::mem::take(&mut self.links[link].input);
        let filled = self.links[link].filled;
        let mut taken = 0;
        let outcome = loop {
            match resp::decode(&input[taken..filled]) {
                Ok(None) => break Ok(()),
                Err(bad) => break Err(bad.to_string()),
                Ok(Some((reply, consumed))) => {
                    taken += consumed;
                    match self.links[link].in_flight.pop_front() {
                        Some(request) => self.answered(shared, link, request, reply, now_ns),
                        None => break Err("an answer to no question".into()),
                    }
                }
            }
        };
        let link = &mut self.links[link];
        link.input = input;
        link.input.copy_within(taken..filled, 0);
        link.filled = filled - taken;
        outcome
    }

    fn answered(&mut self, shared: &Shared, link: usize, request: InFlight, reply: Reply<'_>, now_ns: u64) {
        let Some(mut operation) = request.operation else {
            let asked = self.routes.endpoints[self.links[link].endpoint].address;
            if let Ok(owners) = routes::owners(reply, asked) {
                self.routes.learn(&owners);
                self.open_links();
            }
            return;
        };
        self.outstanding -= 1;
        if let Reply::Error(text) = reply {
            return self.refused(shared, link, operation, text, now_ns);
        }
        if let Some(driver) = &mut self.driver {
            return match driver.advance(&mut operation, reply) {
                Advance::More => {
                    operation.stage.step += 1;
                    self.send(Operation { moves: 0, ..operation }, link, now_ns);
                }
                Advance::Done { found } => {
                    driver.end(&operation);
                    let Stage { kind, began_ns, .. } = operation.stage;
                    self.kinds[kind].record(operation.due_ns, began_ns, now_ns);
                    self.count(&operation, found, began_ns, now_ns);
                    self.note(shared, &operation, None, now_ns);
                }
                Advance::Odd => self.failed(operation, ODD, Outcome::Unknown, Cause::BadAnswer),
            };
        }
        let value = match (operation.class, reply) {
            (Class::Read, Reply::Bulk(value)) => Some(value),
            (Class::Read, Reply::Null) | (Class::Write, Reply::Simple(_)) => None,
            _ => return self.failed(operation, ODD, Outcome::Unknown, Cause::BadAnswer),
        };
        self.count(&operation, !matches!(reply, Reply::Null), request.sent_ns, now_ns);
        self.note(shared, &operation, value, now_ns);
    }

    /// Enters a success into the counts.
    fn count(&mut self, operation: &Operation, found: bool, sent_ns: u64, now_ns: u64) {
        self.answered_ns = now_ns;
        let class = match operation.class {
            Class::Read => {
                self.stats.hits += u64::from(found);
                self.stats.misses += u64::from(!found);
                &mut self.stats.reads
            }
            Class::Write => {
                self.stats.empty_writes += u64::from(!found);
                &mut self.stats.writes
            }
        };
        class.record(operation.due_ns, sent_ns, now_ns);
        self.recent.add(now_ns.saturating_sub(operation.due_ns), 1);
        if !self.failures[operation.class as usize].is_empty() {
            let slot = self.slot_of(operation);
            let served = self.failures[operation.class as usize].take_served(slot);
            self.count_failures(operation.class, served, now_ns);
        }
    }

    /// Enters the latencies of the failed requests of a class, which have waited until `now_ns`.
    #[cold]
    pub(crate) fn count_failures(&mut self, class: Class, failures: Failures, now_ns: u64) {
        for (kind, wait) in failures.end(now_ns, self.timeout_ns) {
            self.count_unserved(class, kind, wait);
        }
    }

    /// Enters the latency of requests that failed or were never sent.
    pub(crate) fn count_unserved(&mut self, class: Class, kind: usize, wait: Wait) {
        self.recent.add(wait.until_ns.saturating_sub(wait.due_ns), wait.requests);
        match class {
            Class::Read => self.stats.reads.record_unserved(wait),
            Class::Write => self.stats.writes.record_unserved(wait),
        }
        if self.driver.is_some() {
            self.kinds[kind].record_unserved(wait);
        }
    }

    /// Enters a success into the ledger and the gaps.
    fn note(&mut self, shared: &Shared, operation: &Operation, value: Option<&[u8]>, now_ns: u64) {
        if let (Class::Write, Some(gaps)) = (operation.class, &shared.gaps) {
            gaps.acknowledged(operation.slot, now_ns);
        }
        let read_back = self.source.is(Phase::ReadBack);
        let Some(ledger) = &mut self.ledger else { return };
        match operation.class {
            Class::Write => ledger.settle(operation.key, operation.sequence, Outcome::Acknowledged),
            Class::Read if read_back => ledger.read_back(operation.key, value),
            Class::Read => ledger.read(operation.key, operation.sequence, value),
        }
    }

    fn refused(&mut self, shared: &Shared, link: usize, operation: Operation, text: &[u8], now_ns: u64) {
        let word = text.split(|byte| *byte == b' ').next().unwrap_or_default();
        let word = String::from_utf8_lossy(word);
        if word == "MOVED" && operation.moves < MOVES_MAX && self.redirect(link, operation, text, now_ns) {
            return;
        }
        let sentence = || String::from_utf8_lossy(text).into_owned();
        shared.first_error.get_or_init(sentence);
        if TRANSIENT.contains(&&*word) {
            self.links[link].rest_until_ns = now_ns + REST_NS;
            self.owners_changed(now_ns);
        } else if self.source.is(Phase::Preload) {
            shared.give_up(format!("the server refuses to be written to: {}", sentence()));
        } else if self.driver.is_some() && REJECTIONS.iter().any(|start| text.starts_with(start.as_bytes())) {
            shared.give_up(shared.rejected.get_or_init(sentence).clone());
        }
        let certain = NOT_APPLIED.contains(&&*word);
        self.failed(
            operation,
            &word,
            if certain { Outcome::Refused } else { Outcome::Unknown },
            Cause::BadAnswer,
        );
    }

    /// Follows `-MOVED`. False: the run is not in cluster mode, or the error is malformed.
    fn redirect(&mut self, link: usize, operation: Operation, text: &[u8], now_ns: u64) -> bool {
        let asked = self.routes.endpoints[self.links[link].endpoint].address;
        let Some((slot, address)) = routes::moved(text, asked).filter(|_| self.cluster) else { return false };
        assert!(slot < SLOTS);
        self.routes.moved(slot, address);
        self.open_links();
        self.owners_changed(now_ns);
        self.stats.redirects += 1;
        self.send(Operation { moves: operation.moves + 1, ..operation }, link, now_ns);
        true
    }

    /// Records a request that failed or has an unknown outcome.
    fn failed(&mut self, operation: Operation, kind: &str, outcome: Outcome, cause: Cause) {
        let slot = self.slot_of(&operation);
        self.failures[operation.class as usize].add(&operation, slot, cause);
        let in_doubt = outcome == Outcome::Unknown && operation.class == Class::Write;
        let kinds = if in_doubt { &mut self.stats.unknown } else { &mut self.stats.errors };
        kinds.add(kind, 1);
        if let Some(driver) = &mut self.driver {
            driver.end(&operation);
        }
        let mut again = true;
        if let (Class::Write, Some(ledger)) = (operation.class, &mut self.ledger) {
            ledger.settle(operation.key, operation.sequence, outcome);
            again = !in_doubt;
        }
        if again {
            self.source.again(&operation);
        }
    }

    /// Closes a broken connection. Its unanswered requests may or may not have reached the server.
    pub(crate) fn break_link(&mut self, link: usize, kind: &str, now_ns: u64) {
        let is_overdue = self.links[link].is_overdue(now_ns, self.timeout_ns);
        let cause = if is_overdue { Cause::TimedOut } else { Cause::Broken };
        let was_up = self.links[link].is_up();
        if !was_up {
            let address = self.routes.endpoints[self.links[link].endpoint].address;
            self.unconnected = Some(format!("{address}: {kind}"));
        }
        self.links[link].close(now_ns);
        self.stats.breaks += u64::from(was_up);
        let lost = std::mem::take(&mut self.links[link].in_flight);
        for operation in lost.iter().filter_map(|request| request.operation) {
            self.outstanding -= 1;
            self.failed(operation, kind, Outcome::Unknown, cause);
        }
        if self.cluster {
            self.owners_changed(now_ns);
        } else {
            let from = self.links[link].endpoint;
            self.links[link].endpoint = self.routes.move_on(link, from);
        }
    }
}

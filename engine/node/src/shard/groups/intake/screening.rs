//! Writes whose cost depends on the state. The leader's machine *screens* each before it is appended.
//!
//! The machine knows the applied state alone. So a replica keeps a bound of what its unapplied entries add to a key.

use runtime::Disk;

use super::Intake;
use crate::app::{self, Cost, GROWTH_PER_BYTE, Verdict};
use crate::request::{Encode, Kind, Offer, Offers, Outcome, RequestHead, encoded};
use crate::shard::groups::Replica;

/// What becomes of a screened request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Plain,
    Decided,
    Unknown,
}

/// The requests at the front of a list that take the same way.
struct Stretch {
    /// For each: the bytes that take its place, if any do.
    replaced: Vec<Option<Vec<u8>>>,
    way: Way,
    growth: u64,
}

impl<D: Disk> Intake<'_, D> {
    /// Leads requests of which some must be screened or decided, as far as there is room. Returns how many.
    pub(crate) fn lead_screened(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        let mut led = 0;
        while led < requests.len() {
            let Stretch { replaced, way, growth } = self.groups.replicas[number].stretch(&requests[led..]);
            let some: Offers<'_> = std::iter::zip(&requests[led..], &replaced)
                .map(|((head, body), new)| (*head, new.as_ref().map_or(*body, |new| new as &dyn Encode)))
                .collect();
            let before = self.groups.replicas[number].raft.last();
            let count = match way {
                Way::Plain => self.lead_plain(number, &some),
                Way::Decided => self.decide(number, &some),
                Way::Unknown => {
                    some.iter()
                        .for_each(|(head, _)| self.turn.answers.fail(head.reply_to, Outcome::NotKnown));
                    some.len()
                }
            };
            let replica = &mut self.groups.replicas[number];
            if replica.raft.last() > before {
                replica.growth.add(growth);
            }
            led += count;
            if count < some.len() {
                break;
            }
        }
        led
    }
}

impl Replica {
    /// The most that the unapplied entries add to a key. Those of an earlier leader may add anything.
    fn pending_growth(&mut self) -> u64 {
        let applied = self.raft.applied_index();
        if self.raft.term_at(applied) != Some(self.raft.term()) {
            return u64::MAX;
        }
        self.growth.settle(applied, self.raft.last());
        self.growth.bytes()
    }

    fn stretch(&mut self, requests: &[Offer<'_>]) -> Stretch {
        let mut pending = self.pending_growth();
        let mut stretch = Stretch { replaced: Vec::new(), way: Way::Plain, growth: 0 };
        for (head, body) in requests {
            let (way, replaced, growth) = match self.verdict(head, *body, pending) {
                _ if head.kind == Kind::Decide => (Way::Decided, None, u64::MAX),
                Verdict::Decide(command) => (Way::Decided, Some(command), u64::MAX),
                Verdict::Append { entry, growth } => (Way::Plain, entry, growth),
                Verdict::Unknown => (Way::Unknown, None, 0),
                _ => (Way::Plain, None, 0),
            };
            if !stretch.replaced.is_empty() && way != stretch.way {
                break;
            }
            let bytes = if head.kind == Kind::Write { body.encoded_bytes() as u64 } else { 0 };
            stretch.growth = stretch.growth.saturating_add(growth);
            pending = pending.saturating_add(growth).saturating_add(bytes * GROWTH_PER_BYTE);
            stretch.way = way;
            stretch.replaced.push(replaced);
        }
        stretch
    }

    fn verdict(&self, head: &RequestHead, body: &dyn Encode, pending: u64) -> Verdict {
        if head.kind != Kind::Write || body.is_light() {
            return Verdict::APPEND;
        }
        let pending = if runtime::mutant!("screen.forgets_unapplied") { 0 } else { pending };
        let (is_foreign, cost) = (body.foreign().is_some(), Cost::ByState(pending));
        let intake = app::Intake { is_foreign, cost, ..app::Intake::default() };
        let screen = |command: &[u8]| self.machine.prepare(command, intake);
        body.foreign().map_or_else(|| screen(&encoded(body)), screen)
    }
}

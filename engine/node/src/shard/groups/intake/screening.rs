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

/// The most requests in one round of decisions. Their answers leave together.
const ROUND_REQUESTS_MAX: usize = 512;

/// The requests at the front of a list that take the same way. Decided ones take the plain ones between them along.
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
            let replica = &mut self.groups.replicas[number];
            let Stretch { replaced, way, growth } =
                replica.stretch(&requests[led..], replica.unix_ms(self.peers, self.turn.now));
            let some: Offers<'_> = std::iter::zip(&requests[led..], &replaced)
                .map(|((head, body), new)| (*head, new.as_ref().map_or(*body, |new| new as &dyn Encode)))
                .collect();
            let before = self.groups.replicas[number].raft.last();
            let count = match way {
                Way::Plain => self.lead_plain(number, &some),
                Way::Decided => self
                    .decide(number, &some, &|at| some[at].0.kind != Kind::Decide && replaced[at].is_none()),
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

    fn stretch(&mut self, requests: &[Offer<'_>], unix_ms: Option<u64>) -> Stretch {
        let (mut pending, mut between) = (self.pending_growth(), 0);
        let round_max = if self.has_applied_all() { ROUND_REQUESTS_MAX } else { 1 };
        let mut stretch = Stretch { replaced: Vec::new(), way: Way::Plain, growth: 0 };
        for (head, body) in requests {
            if stretch.way == Way::Decided && stretch.replaced.len() + between >= round_max {
                break;
            }
            let (way, replaced, growth) = match self.verdict(head, *body, pending) {
                _ if head.kind == Kind::Decide => (Way::Decided, None, u64::MAX),
                Verdict::Decide(command) => (Way::Decided, Some(command), u64::MAX),
                Verdict::Append { entry, growth } => (Way::Plain, entry, growth),
                Verdict::Unknown => (Way::Unknown, None, 0),
                _ => (Way::Plain, None, 0),
            };
            if (stretch.way, way, &replaced) == (Way::Decided, Way::Plain, &None)
                && unix_ms.is_some_and(|unix_ms| self.joins_round((head, *body), unix_ms))
            {
                between += 1;
                continue;
            }
            if !stretch.replaced.is_empty() && way != stretch.way {
                break;
            }
            let bytes = if head.kind == Kind::Write { body.encoded_bytes() as u64 } else { 0 };
            stretch.growth = stretch.growth.saturating_add(growth);
            pending = pending.saturating_add(growth).saturating_add(bytes * GROWTH_PER_BYTE);
            stretch.way = way;
            stretch.replaced.extend(std::iter::repeat_n(None, std::mem::take(&mut between)));
            stretch.replaced.push(replaced);
        }
        stretch
    }

    /// Whether a plain request can be led together with the decided ones around it. No entry may be due in front of it.
    fn joins_round(&self, (head, body): Offer<'_>, unix_ms: u64) -> bool {
        let can_join = match head.kind {
            Kind::Write => self.machine.inspect(|machine| machine.rehearses(&encoded(body))) == Some(true),
            kind => kind == Kind::Read,
        };
        let time = || self.time_command(unix_ms, std::iter::once_with(|| Some(encoded(body))));
        can_join && (runtime::mutant!("decide.read_skips_time") || time().is_none())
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

//! Writes whose cost depends on the state. The leader's machine *screens* each before it is appended.

use runtime::Disk;

use super::Intake;
use crate::request::{Encode, Kind, Offer, Offers, Outcome};
use crate::shard::groups::replica::screening::{Stretch, Way};

impl<D: Disk> Intake<'_, D> {
    /// Leads requests of which some must be screened or decided, as far as there is room. Returns how many.
    pub(crate) fn lead_screened(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        let mut led = 0;
        while led < requests.len() {
            // A stretch ends where a time entry is due, so it makes that choice too.
            let Stretch { replaced, way, bounds } =
                self.groups.choose_removals(self.turn, number, |replica| {
                    replica.stretch(&requests[led..], replica.unix_ms(self.peers, self.turn.now))
                });
            let some: Offers<'_> = std::iter::zip(&requests[led..], &replaced)
                .map(|((head, body), new)| (*head, new.as_ref().map_or(*body, |new| new as &dyn Encode)))
                .collect();
            let before = self.groups.replicas[number].raft().last();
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
            if replica.raft().last() > before {
                replica.add_bounds(bounds);
            }
            led += count;
            if count < some.len() {
                break;
            }
        }
        led
    }
}

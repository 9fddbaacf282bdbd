//! The requests of a leader whose data is partly on the disk alone.
//!
//! A committed entry that misses a block holds up its group, and so does a read that has its place between two entries. The leader
//! therefore probes such requests first. A *cold* one waits aside with the rest of its lane, and other lanes go on.

use std::collections::BTreeSet;

use runtime::Disk;

use super::Intake;
use crate::app::bundle::BundleAnswer;
use crate::base::serial::Serial;
use crate::request::{Kind, Lane, Offer, Offers, Outcome, Request, encoded};
use crate::shard::groups::Output;
use crate::shard::groups::leader::{Warmth, lane_of};

/// The requests at the front of a list, by what becomes of them.
#[derive(Default)]
struct Sorted<'r> {
    warm: Offers<'r>,
    /// Those that wait, each with the number of warm ones before it.
    cold: Vec<(usize, Offer<'r>)>,
}

impl<D: Disk> Intake<'_, D> {
    /// Leads requests or sets them aside, as far as there is room, and returns how many.
    #[inline(never)]
    pub(super) fn lead_cold(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        let mut taken = 0;
        while let rest @ [first, ..] = &requests[taken..] {
            let replica = &mut self.groups.replicas[number];
            replica.probe_requests(rest, self.turn.directory.level(), self.turn.answers.lookups());
            if replica.is_busy() {
                self.groups.note_busy(number);
                break;
            }
            // One miss would hold up all commands of a bundle.
            if replica.is_logged_bundle(*first) && replica.has_lately_missed() {
                let answer = BundleAnswer::Returned(Serial::ColdData).to_vec();
                self.turn.answers.push_bytes(first.0.reply_to, Outcome::Done, answer.into());
                replica.cold_lanes().note_taken(1);
                taken += 1;
                continue;
            }
            let (count, goes_on) = self.lead_probed(number, rest);
            taken += count;
            if !goes_on || self.groups[number].is_busy() {
                break;
            }
        }
        taken
    }

    /// Takes some requests whose warmth is known. Returns how many, and whether more can follow now.
    fn lead_probed(&mut self, number: usize, requests: &[Offer<'_>]) -> (usize, bool) {
        let count_cold = |own: &mut Self| {
            own.groups[number].cold_lanes().warmths().filter(|warmth| *warmth == Warmth::Cold).count()
        };
        let (Sorted { warm, mut cold }, cold_before) = (self.sort(number, requests), count_cold(self));
        if warm.is_empty() && cold.is_empty() {
            return (0, self.no_room(number));
        }
        let led = if warm.is_empty() { 0 } else { self.lead_loaded(number, &warm) };
        // After a decision that has missed blocks, the others are decided without the cold ones.
        let goes_on = led == warm.len() || count_cold(self) > cold_before;
        cold.retain(|(warm_before, _)| *warm_before <= led);
        cold.iter().for_each(|(_, request)| self.set_aside(number, *request));
        self.groups.outputs.extend((!cold.is_empty()).then_some(Output::NeedsBlocks(number)));
        self.groups[number].cold_lanes().note_taken(led + cold.len());
        (led + cold.len(), goes_on)
    }

    /// Sorts the first requests. It takes none only if the first is cold, and the cold lanes are full.
    fn sort<'r>(&self, number: usize, requests: &[Offer<'r>]) -> Sorted<'r> {
        let (replica, mut sorted, mut new_lanes) = (&self.groups[number], Sorted::default(), BTreeSet::new());
        let lanes = replica.leader().expect("it has probed").cold();
        for (place, (&request, warmth)) in requests.iter().zip(lanes.warmths()).enumerate() {
            let (to, has_cold) = (request.0.reply_to, !sorted.cold.is_empty());
            // A fence must find the earlier requests in their lanes.
            let ends_here = request.0.kind == Kind::Control && has_cold
                || replica.is_logged_bundle(request) && (has_cold || replica.has_lately_missed());
            if ends_here && place > 0 {
                break;
            }
            let follows_new = has_cold
                && to.lane().keeps_order()
                && new_lanes.contains(&lane_of(to))
                && !runtime::mutant!("write.passes_own_cold_write");
            let is_fence = request.0.kind == Kind::Control && to.lane() == Lane::Node;
            let may_wait = !is_fence || runtime::mutant!("write.cold_delays_fence");
            if may_wait && (warmth == Warmth::Cold || follows_new || lanes.has_lane_of(to)) {
                if !has_cold && lanes.is_full() {
                    break;
                }
                new_lanes.insert(lane_of(to));
                sorted.cold.push((sorted.warm.len(), request));
            } else {
                sorted.warm.push(request);
            }
        }
        sorted
    }

    /// Has a request wait for blocks, unless its lane waits for a lock.
    fn set_aside(&mut self, number: usize, request @ (head, body): Offer<'_>) {
        let (replica, router) = self.groups.with_router(number);
        let timeout = head.deadline.max(router.earliest_timeout());
        if let Some(age_ms) = replica.parked().age_before(head.reply_to) {
            return self.park(number, request, age_ms, false);
        }
        runtime::mark!("write.loads_ahead");
        replica.note_miss();
        replica.cold_lanes().add(self.turn.now, timeout, Request { head: *head, bytes: encoded(body) });
    }
}

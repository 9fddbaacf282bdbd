//! Runs requests and entries before their time, only to request the blocks that they will miss.

use std::collections::BTreeMap;

use raft::{Check, Entry, EntryId, EntryKind};
use runtime::Buffer;
use snapshot::{Attempts, Lookups};

use super::Replica;
use super::forking::{is_bundle, is_bundle_of_scripts};
use super::reads::PROBED_MAX;
use super::states::TaskState;
use super::task::{Ended, NextAttempts, Void};
use crate::app::Ahead;
use crate::base::health::Doing;
use crate::base::level::Level;
use crate::request::{Kind, Lane, Offer, ReplyTo, RequestHead, encoded};
use crate::shard::answers::WALK_BLOCKS;
use crate::shard::groups::leader::{ColdLanes, Warmth, lane_of};

/// After a miss a leader returns logged bundles for this many entries and decisions.
const PROGRESS_AFTER_MISS: u64 = 1024;

/// Whether a request may wait in a cold lane.
fn may_wait_aside(head: &RequestHead) -> bool {
    match head.reply_to.lane() {
        // A recovery would abort a Prepare that waits, and later requests rely on the place of a Commit.
        Lane::Step if runtime::mutant!("locks.cold_prepare_waits") => true,
        Lane::Step => head.kind == Kind::Read && !runtime::mutant!("locks.cold_step_holds_all"),
        _ => matches!(head.kind, Kind::Read | Kind::Write | Kind::Decide),
    }
}

/// Whether the blocks of further requests would evict those that probes have missed. A request may have many keys.
fn are_enough(misses: u64, lookups: &Lookups) -> bool {
    misses >= lookups.keys_ahead_max() as u64 && !runtime::mutant!("write.loads_too_far")
}

impl Replica {
    /// The cold lanes of a replica that is known to lead.
    pub(crate) fn cold_lanes(&mut self) -> &mut ColdLanes {
        self.as_leader().cold_mut()
    }

    #[inline]
    pub(super) fn has_cold_lanes(&self) -> bool {
        self.leader().is_some_and(|leader| !leader.cold().is_empty())
    }

    /// Whether a request may miss a block, or follow one that has. A group whose blocks are all resident is not probed.
    #[inline]
    pub(crate) fn expects_misses(&self, lookups: &Lookups) -> bool {
        self.has_cold_lanes()
            || lookups.may_miss()
                && self.machine.with_store(|store| store.is_resident()) == Some(false)
                && !runtime::mutant!("write.loads_after_commit")
    }

    /// Follows [`Status::awaited_slices`](crate::app::Status::awaited_slices). True: that work has come
    /// further, so the misses of the waiting requests are forgotten.
    #[inline]
    pub(crate) fn follow_awaited_work(&mut self, slices: u64) -> bool {
        let has_advanced = std::mem::replace(&mut self.sizes.awaited_slices, slices) < slices
            && !runtime::mutant!("count.holds_up_group");
        if has_advanced {
            self.attempts = NextAttempts::default();
            self.leader.iter_mut().for_each(|leader| leader.cold_mut().forget_loads());
        }
        has_advanced
    }

    pub(crate) fn note_miss(&mut self) {
        self.returns_bundles_until = self.progress() + PROGRESS_AFTER_MISS;
    }

    /// Its entries and decisions so far. Scripts that only read append nothing, and must end the return of bundles too.
    fn progress(&self) -> u64 {
        self.raft.last().0 + self.decisions.proposed
    }

    #[inline]
    pub(crate) fn has_lately_missed(&self) -> bool {
        self.progress() < self.returns_bundles_until || self.has_cold_lanes()
    }

    pub(crate) fn is_logged_bundle(&self, request: Offer<'_>) -> bool {
        (request.0.kind == Kind::Write && is_bundle(request) || is_bundle_of_scripts(request))
            && self.machine.has_bundles()
    }

    /// Finds the warmth of the first requests, unless the task for that pauses.
    pub(crate) fn probe_requests(&mut self, requests: &[Offer<'_>], level: Level, lookups: &Lookups) {
        let (has_bundles, has_lately_missed) = (self.machine.has_bundles(), self.has_lately_missed());
        // The result of a task is used first, since another pause would void or delay it.
        let has_result = matches!(self.task, TaskState::Ended) || self.decisions.ready.is_some();
        let lanes = self.cold_lanes();
        lanes.follow_queue(requests);
        if has_result && lanes.warmths().next().is_some() {
            return;
        }
        // An independent read is set aside when it misses.
        let needs_probe = |request @ (head, _): Offer<'_>| {
            may_wait_aside(head)
                && head.reply_to != ReplyTo::Nobody
                && !head.reply_to.is_independent()
                && !(has_bundles && (is_bundle(request) || is_bundle_of_scripts(request)))
        };
        let places = lanes
            .choose_probes(requests, has_lately_missed, lookups.keys_ahead_max(), needs_probe)
            .into_iter();
        let probes = Vec::from_iter(places.map(|at| (at, *requests[at].0, encoded(requests[at].1))));
        if probes.is_empty() {
            return;
        }
        let entry = EntryId::new(self.raft.term(), self.raft.last().next());
        let ended = self.start_task(lookups, Doing::Reading(self.group), move |worker, lookups| {
            let mut misses = BTreeMap::new();
            let probe = |(place, head, bytes): &(usize, RequestHead, Vec<u8>)| {
                let of_lane = misses.entry(lane_of(head.reply_to)).or_insert(0);
                if head.reply_to.lane().keeps_order() && are_enough(*of_lane, lookups) {
                    return (*place, Warmth::Cold);
                }
                let (ahead, blocks) = match head.kind {
                    Kind::Read | Kind::Decide => (Ahead::Read(bytes), WALK_BLOCKS),
                    _ => (Ahead::Write(entry, level, bytes), 1),
                };
                lookups.look_ahead(blocks, || worker.machine.inspect(|machine| machine.look_ahead(ahead)));
                *of_lane += lookups.misses();
                (*place, if lookups.has_missed() { Warmth::Cold } else { Warmth::Warm })
            };
            Ended::Found(probes.iter().map(probe).collect())
        });
        if let Some(Ended::Found(found)) = ended {
            self.cold_lanes().note_probes(found);
        }
    }

    /// Handles a decision that has missed blocks. Its commands are the `requests` that are no reads.
    pub(crate) fn note_cold_decision(&mut self, requests: &[Offer<'_>], Void { missed, killed }: Void) {
        let heads =
            Vec::from_iter(requests.iter().map(|(head, _)| *head).filter(|head| head.kind != Kind::Read));
        if let Some(place) = killed.filter(|_| !runtime::mutant!("decide.cold_outlives_kill")) {
            self.cold_lanes().note_kill(heads[place].reply_to);
        }
        match self.cold_lanes().note_missed(&Vec::from_iter(missed.iter().map(|place| heads[*place]))) {
            true => self.attempts.decision = Attempts::default(),
            false => self.await_blocks(),
        }
    }

    /// Probes the entries of `bytes` behind the next one, which has missed a block.
    pub(super) fn probe_entries(&mut self, bytes: &Buffer, level: Level, lookups: &Lookups) {
        runtime::mark!("apply.cold");
        self.note_miss();
        let (bytes, next) = (bytes.clone(), self.raft.applied_index().next());
        self.start_task(lookups, Doing::Applying(self.group, next), move |worker, lookups| {
            let later = raft::entries(&bytes, Check::Shape).filter_map(Result::ok);
            let later = later.filter(|entry| entry.id.index > next && entry.kind == EntryKind::Command);
            let mut misses = 0;
            for Entry { id, command, .. } in later.take(PROBED_MAX.min(lookups.keys_ahead_max())) {
                lookups.look_ahead(1, || {
                    worker.machine.inspect(|machine| machine.look_ahead(Ahead::Blocks(id, level, command)))
                });
                misses += lookups.misses();
                if are_enough(misses, lookups) {
                    break;
                }
            }
            Ended::Probed
        });
    }
}

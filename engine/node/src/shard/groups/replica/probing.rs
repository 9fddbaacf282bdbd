//! Runs writes before their time, only to request the blocks that they will miss.
//!
//! A committed entry that misses a block holds up its group. So while writes miss, a leader loads their blocks before it appends them,
//! and other connections pass them meanwhile: with reads, and with *warm* writes, which miss no block.

use std::collections::BTreeSet;

use raft::{Check, Entry, EntryKind};
use runtime::{Buffer, pulse};
use snapshot::Lookups;

use super::Replica;
use super::forking::is_bundle;
use super::reads::PROBED_MAX;
use super::states::{ColdWrites, Loading};
use super::task::Ended;
use crate::app::Ahead;
use crate::base::health::Doing;
use crate::base::level::Level;
use crate::request::{Class, Kind, Offer, encoded};
use crate::shard::groups::router::Router;

/// The most writes whose blocks are loaded at a time.
const WRITES_MAX: usize = 256;
/// The most bytes of writes that are probed for warmth at a time, since that is done outside of a task.
const WARM_BYTES_MAX: usize = 16 << 10;
/// The most [work](pulse::work) for one such probe.
const WARM_UNITS_MAX: u64 = 20_000;
/// No write passes more held requests than this, which bounds the search.
const PASSED_MAX: usize = 1024;

fn is_plain_write((head, _): &Offer<'_>) -> bool {
    head.kind == Kind::Write && head.reply_to.class() == Class::PlainWrite
}

impl Replica {
    #[inline]
    pub(crate) fn expects_cold_writes(&self) -> bool {
        self.cold_writes != ColdWrites::None
    }

    pub(crate) fn holds_cold_writes(&self) -> bool {
        matches!(self.cold_writes, ColdWrites::Loading(..))
    }

    /// Counts the probed writes that it has taken.
    pub(crate) fn note_loaded_led(&mut self, requests: &[Offer<'_>]) {
        if let ColdWrites::Expected { loaded, .. } | ColdWrites::Loading(Loading { warm: loaded, .. }) =
            &mut self.cold_writes
        {
            *loaded = loaded.saturating_sub(requests.iter().copied().filter(is_plain_write).count());
        }
    }

    /// How many of these requests need not wait for blocks. It may start a task.
    pub(crate) fn count_loaded(&mut self, requests: &[Offer<'_>], level: Level, lookups: &Lookups) -> usize {
        let mut places = (0..requests.len()).filter(|place| is_plain_write(&requests[*place])).peekable();
        let writes = match self.cold_writes {
            _ if places.peek().is_none() => 0,
            // A decision lasts only for this turn, and may cover writes.
            _ if self.decisions.ready.is_some() => requests.len(),
            ColdWrites::Loading(loading) => loading.warm,
            ColdWrites::Expected { loaded: loaded @ 1.., .. } => loaded,
            ColdWrites::Loaded { writes, loads } => {
                self.probe_writes(requests, (writes, loads), level, lookups)
            }
            ColdWrites::Expected { until, .. } if self.raft.last() < until => {
                self.probe_writes(requests, (WRITES_MAX, 0), level, lookups)
            }
            ColdWrites::None | ColdWrites::Expected { .. } => {
                self.cold_writes = ColdWrites::None;
                requests.len()
            }
        };
        if self.is_busy() { 0 } else { places.nth(writes).unwrap_or(requests.len()) }
    }

    /// Probes the first `count` plain writes, and returns how many may be appended. `loads` counts their earlier rounds of loading.
    fn probe_writes(
        &mut self,
        requests: &[Offer<'_>],
        (count, loads): (usize, u8),
        level: Level,
        lookups: &Lookups,
    ) -> usize {
        let writes = requests.iter().copied().filter(is_plain_write).take(count);
        let writes = Vec::from_iter(writes.map(|(_, body)| encoded(body)));
        let (count, before) = (writes.len(), self.cold_writes);
        self.cold_writes = ColdWrites::Loading(Loading { probed: count, loads, ..Loading::default() });
        let ended = self.start_task(lookups, Doing::Reading(self.group), move |worker, lookups| {
            let misses = |write: &&Vec<u8>| {
                let ahead = Ahead::Write { level, write, units_max: u64::MAX };
                lookups.look_ahead(1, || worker.machine.inspect(|machine| machine.look_ahead(ahead)));
                lookups.has_missed()
            };
            // All writes are probed, so that one round loads their blocks.
            if writes.iter().filter(misses).count() > 0 { Ended::Probed } else { Ended::FoundWarm }
        });
        if !matches!(ended, Some(Ended::FoundWarm)) {
            runtime::mark!("write.loads_ahead");
            return 0;
        }
        self.cold_writes = match before {
            ColdWrites::Expected { until, .. } => ColdWrites::Expected { loaded: count, until },
            _ => ColdWrites::after_miss(count, self.raft.last()),
        };
        count
    }

    /// Lets the warm writes overtake the held plain requests of other connections, and returns whether any do.
    pub(crate) fn put_warm_first(&mut self, router: &mut Router, level: Level, lookups: &Lookups) -> bool {
        let ColdWrites::Loading(mut loading @ Loading { warm: 0, .. }) = self.cold_writes else {
            return false;
        };
        let has_news =
            |router: &mut Router| router.take_new_writes() || loading.loads > 0 && loading.kept == 0;
        if self.is_busy() || !has_news(router) || runtime::mutant!("write.cold_holds_all") {
            return false;
        }
        let (mut room, until) = (WARM_BYTES_MAX, pulse::counted() + WARM_UNITS_MAX);
        let mut is_warm = |write: &[u8]| {
            // One long write leaves work for the others.
            let (began, units_max) = (pulse::counted(), until.saturating_sub(pulse::counted()) / 2);
            let ahead = Ahead::Write { level, write, units_max };
            room.checked_sub(write.len()).map(|left| room = left).is_some()
                && lookups.is_resident(|| self.machine.inspect(|machine| machine.look_ahead(ahead)))
                && pulse::counted() - began <= units_max
        };
        let (mut waiting, mut kept, mut is_barred) = (BTreeSet::new(), 0, false);
        let has_warm = router.put_first(PASSED_MAX, |request| {
            let is_write = is_plain_write(&request.offer());
            is_barred |= is_bundle(request.offer()) || !is_write && request.head.kind != Kind::Read;
            let mut sender = request.head.reply_to.connection_name();
            if sender.0.is_some() && runtime::mutant!("write.cold_holds_its_node") {
                sender.1 = 0;
            }
            let is_next = !waiting.contains(&sender) || runtime::mutant!("write.passes_own_cold_write");
            let passes = is_write && !is_barred && kept >= loading.kept && is_next && is_warm(&request.bytes);
            if passes {
                loading.warm += 1;
                loading.probed -= usize::from(kept < loading.probed);
            } else {
                waiting.insert(sender);
                kept += usize::from(is_write);
            }
            passes
        });
        self.cold_writes = ColdWrites::Loading(Loading { kept, ..loading });
        has_warm
    }

    /// Probes the entries of `bytes` behind the next one, which has missed a block.
    pub(super) fn probe_entries(&mut self, bytes: &Buffer, level: Level, lookups: &Lookups) {
        runtime::mark!("apply.cold");
        if !self.expects_cold_writes() && !runtime::mutant!("write.loads_after_commit") {
            self.cold_writes = ColdWrites::after_miss(0, self.raft.last());
        }
        let (bytes, next) = (bytes.clone(), self.raft.applied_index().next());
        self.start_task(lookups, Doing::Applying(self.group, next), move |worker, lookups| {
            let later = raft::entries(&bytes, Check::Shape).filter_map(Result::ok);
            let later = later.filter(|entry| entry.id.index > next && entry.kind == EntryKind::Command);
            for Entry { id, command, .. } in later.take(PROBED_MAX) {
                lookups.look_ahead(1, || {
                    worker.machine.inspect(|machine| machine.look_ahead(Ahead::Blocks(id, level, command)))
                });
            }
            Ended::Probed
        });
    }
}

//! Begins a [round](crate::app::rounds): gathers the bundles that are ready, and sends shares to the workers.

use raft::{Check, EntryKind, Index, Time};
use raftlog::{Cached, Log};
use runtime::Disk;

use super::Replica;
use super::round::{NextBundle, Round};
use super::states::NextEntries;
use super::task::Undecided;
use crate::app::bundle::{Bundle, SCRIPT_WEIGHT};
use crate::app::rounds::{Handling, RoundBundle};
use crate::base::health::Doing;
use crate::base::serial::Serial;
use crate::options::Rounds;
use crate::request::{Kind, Offer};
use crate::shard::groups::router::Router;
use crate::shard::message::ShareId;
use crate::shard::turn::Turn;

/// A round takes no further entry from this size on.
const ROUND_BYTES: usize = 1 << 20;
/// The same for the number of commands.
const ROUND_COMMANDS: usize = 16 << 10;
/// Bundles of scripts are gathered from this many held requests.
const GATHERED_MAX: usize = 1024;
/// A bundle with more commands is an exception, and says nothing about the next entries.
const USUAL_COMMANDS_MAX: usize = 1024;

/// Whether a request is a bundle, if its application has such.
pub(crate) fn is_bundle((head, body): Offer<'_>) -> bool {
    body.foreign()
        .and_then(Bundle::decode)
        .is_some_and(|bundle| head.kind == if bundle.is_logged { Kind::Write } else { Kind::Read })
}

/// Whether a request is a bundle that is to be decided.
pub(crate) fn is_bundle_of_scripts((head, body): Offer<'_>) -> bool {
    head.kind == Kind::Decide && body.foreign().and_then(Bundle::logged).is_some()
}

impl Replica {
    /// How many of the first requests a leader can take in its round: bundles that need no look at the state.
    pub(crate) fn count_bundles(&self, requests: &[Offer<'_>]) -> usize {
        let appends = self.round.as_ref().is_some_and(|round| round.appends_in == Some(self.raft.term()))
            && !self.has_lately_missed();
        requests
            .iter()
            .take_while(|request| {
                appends && is_bundle(**request) && !request.0.is_outdated(self.range_version)
            })
            .count()
    }

    /// About how many commands its next `entries` have, by those that it has lately applied.
    #[inline]
    pub(crate) fn commands_in(&self, entries: u64) -> u64 {
        let (commands, at) = self.last_bundle;
        entries.saturating_mul(if self.raft.applied_index().0 <= at.0 + commands {
            commands.max(1)
        } else {
            1
        })
    }

    /// Begins a round with the bundle at which applying has stopped. One without shares may have ended on return.
    pub(crate) fn begin_round<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &Log<D>,
        (number, router): (usize, &mut Router),
        only_reads: bool,
    ) {
        let meets_no_locks = |own: &mut Replica| {
            !own.has_locks()
                || own.has_open_locks()
                    && (!own.is_locked() || runtime::mutant!("bundle.passes_locks"))
                    && own.parked().is_idle()
                    && !router.has_barriers()
        };
        let appends = self.raft.is_leader() && self.knows_locks() && meets_no_locks(self);
        let mut round = Box::new(Round { appends_in: appends.then(|| self.raft.term()), ..Round::default() });
        let mut bundles =
            if only_reads { Vec::new() } else { self.gather_entries(turn, log, router, &mut round) };
        let last = Index(self.raft.applied_index().0 + round.entries.len() as u64);
        // The clock is read after the reads have arrived, and the state that they see is fixed here.
        let is_leased = self.raft.lease_holds(turn.read_clock());
        // An entry of another leader proves nothing.
        let own_commit = if self.raft.is_leader() { self.raft.committed() } else { Index::default() };
        self.reads.take_bundles(last, (own_commit, is_leased), |to, query| {
            round.readers.push(to);
            bundles.push(RoundBundle { bytes: query.to_vec(), handling: Handling::Answer });
        });
        if bundles.is_empty() {
            assert!(self.next_bundle == NextBundle::Read, "the entry is still at hand");
            return self.next_bundle = NextBundle::LoneRead;
        }
        (self.next_bundle, round.bundles) = (NextBundle::None, bundles.into());
        self.fork(turn, number, &mut round);
        let has_shares = round.away > 0;
        self.round = Some(round);
        if !has_shares {
            self.join(turn);
        }
    }

    /// Moves the held bundles of scripts to the front, since a write between two would make the second wait for a commit.
    /// No request is passed twice.
    pub(crate) fn gather_scripts(&mut self, router: &mut Router, now: Time) {
        let decides_next =
            self.leads() && !self.is_busy() && self.has_applied_all() && self.decisions.ready.is_none();
        if !decides_next
            || self.decisions.gathered > 0 && !runtime::mutant!("round.scripts_starve_held")
            || !self.machine.has_bundles()
        {
            return;
        }
        let mut is_barred = false;
        router.put_first(GATHERED_MAX, |request| {
            self.decisions.gathered += 1;
            // After a timeout a client may have gone on, in one of the bundles.
            is_barred |= request.head.deadline <= now;
            !is_barred && is_bundle_of_scripts(request.offer())
        });
    }

    /// Counts the requests that are no longer held.
    pub(crate) fn note_held_taken(&mut self, count: usize) {
        self.decisions.gathered = self.decisions.gathered.saturating_sub(count);
    }

    /// Has workers decide the bundles at the front of some commands. It gives them back if this shard is to decide them.
    pub(super) fn begin_deciding_round(
        &mut self,
        turn: &mut Turn,
        number: usize,
        undecided: Undecided,
    ) -> Option<Undecided> {
        let stamped = |command: &Vec<u8>| {
            let mut bytes = Bundle::logged(command).map(|_| command.clone())?;
            Bundle::stamp(&mut bytes, undecided.unix_ms);
            Some(RoundBundle { bytes, handling: Handling::Decide { are_forwarded: undecided.are_forwarded } })
        };
        let bundles = undecided.commands.iter().map_while(stamped).collect();
        let mut round = Box::new(Round { bundles, undecided: Some(undecided), ..Round::default() });
        self.fork(turn, number, &mut round);
        if round.away == 0 {
            return round.undecided;
        }
        runtime::mark!("round.decides");
        self.round = Some(round);
        None
    }

    /// Adds the next committed entries to a round, as far as they are bundles and no read must see the state between them.
    fn gather_entries<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &Log<D>,
        router: &mut Router,
        round: &mut Round,
    ) -> Vec<RoundBundle> {
        let (next, committed) = (self.raft.applied_index().next(), self.raft.committed());
        match (&self.entries, committed.min(log.visible(self.group))) {
            (NextEntries::Loaded(slices), _) => round.slices.extend(slices.iter().cloned()),
            (_, to) if to < next => {}
            (_, to) => {
                let _: Cached = log.cached(self.group, next, to, ROUND_BYTES, &mut round.slices);
            }
        }
        let last = committed.min(self.reads.last_before_singles());
        let (mut bundles, mut bytes, mut commands) = (Vec::new(), 0, 0);
        for entry in round
            .slices
            .iter()
            .flat_map(|slice| raft::entries(slice, Check::Shape))
            .flatten()
            .skip_while(|entry| entry.id.index < next)
        {
            let Some(bundle) = Bundle::logged(entry.command).filter(|_| entry.kind == EntryKind::Command)
            else {
                break;
            };
            if entry.id.index > next || self.next_bundle != NextBundle::Entry {
                if entry.id.index > last
                    || bytes >= ROUND_BYTES
                    || commands >= ROUND_COMMANDS
                    || self.skips.concerns(entry.id)
                {
                    break;
                }
                if !entry.metadata.is_empty()
                    && !router.forwarded().is_empty()
                    && self.deferred_reads.is_empty()
                {
                    self.claim(router, &entry, &mut turn.answers);
                }
                if !self.deferred_reads.is_empty() {
                    break;
                }
            }
            // The simulator compares all replies with those of a replica that applies in series.
            let is_awaited = self.waiters.newest().is_some_and(|newest| newest.index >= entry.id.index)
                || runtime::probe::is_on() && turn.settings.options.rounds == Rounds::Never;
            (bytes, commands) = (bytes + entry.command.len(), commands + bundle.commands);
            self.last_bundle =
                (USUAL_COMMANDS_MAX.min(commands / (bundles.len() + 1)) as u64, entry.id.index);
            round.entries.push(entry.id);
            bundles.push(RoundBundle {
                bytes: entry.command.to_vec(),
                handling: if is_awaited { Handling::Answer } else { Handling::Apply },
            });
        }

        bundles
    }

    /// Gives the shares of a round to their workers, unless it runs in series.
    fn fork(&mut self, turn: &mut Turn, replica: usize, round: &mut Round) {
        let heads = round.bundles.iter().filter_map(|bundle| Bundle::decode(&bundle.bytes));
        let (commands, partitions) =
            heads.fold((0, 0), |(count, bits), head| (count + head.commands, bits | head.partitions));
        // A replay in series finds the entry at which a worker has panicked.
        let may_fork = !self.is_replaying() && !turn.is_stopping && turn.mesh.is_connected();
        let weight = if round.undecided.is_some() { SCRIPT_WEIGHT } else { 1 };
        let division =
            if may_fork { turn.workers.divide(weight * commands, partitions) } else { Err(Serial::NoCores) };
        let (workers, ranges): (Vec<_>, Vec<_>) = division.iter().flatten().cloned().unzip();
        let Some(shares) = self.machine.change(|machine| machine.fork(&round.bundles, &ranges)) else {
            return;
        };
        let shares = match division.and(shares) {
            Ok(shares) => shares,
            Err(reason) => return turn.directory.shard(turn.shard).serial.add(reason, commands),
        };
        runtime::mark!("round.forked");
        turn.metrics().rounds_total.add(1);
        (round.away, round.machine) = (shares.len(), Some(self.machine.lend(Doing::Turn)));
        for (place, (worker, share)) in workers.into_iter().zip(shares).enumerate() {
            round.shares.push(None);
            turn.send_share(worker, ShareId { owner: turn.shard, replica, place }, share);
        }
        turn.has_more |= turn.mesh.flush();
    }
}

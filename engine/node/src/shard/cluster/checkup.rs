//! Shard 0 examines its node ten times a second, and tells the other nodes of each change of its checkup and of the seats.

use raft::{NodeId, Time};

use crate::base::level::{CHECKUPS, Feature, Level};
use crate::base::wire::{Checkup, Fitness, Note};
use crate::directory::checkups::Checkups;
use crate::directory::{Contact, Lapse};
use crate::shard::peers::{Peers, QuorumTimes, SLOW_HEARTBEAT_INTERVAL_US};
use crate::shard::turn::Turn;

const BEHIND: Feature = Feature { what: "sending clients away from a node that is behind", needs: Level(5) };

/// A broken link or a silent disk counts after this many reviews. A node that returns takes a while to connect to all others.
const CONFIRMED_AFTER: u32 = 30;
/// A node is slow if its round trip to a quorum or its writes take this long, and this many times as long as at another node.
const SLOW_US: u32 = 40_000;
const SLOW_TIMES: u32 = 4;
/// That must hold for this many reviews. If the whole network has slowed down, the others have told so by then.
const SLOW_AFTER: u32 = 15;
/// A slow node or a broken link must be well for this many reviews. Each relapse doubles that.
const RECOVERY: u32 = 50;
const RECOVERY_MAX: u32 = 6400;

/// The state between two reviews.
#[derive(Default)]
pub(in crate::shard) struct Examiner {
    has_caught_up: bool,
    stalled_reviews: u32,
    slow_reviews: u32,
    /// A member that runs and lacks a link to this node, and for how many reviews.
    unheard: Option<(NodeId, u32)>,
    times: QuorumTimes,
    echo_at: Time,
    recovery: Recovery,
    /// The checkup that the other nodes have.
    told: Checkup,
    /// The sick nodes that the log has named, and the epoch of the checkups then.
    logged: (Vec<(NodeId, Fitness)>, u64),
}

/// Keeps a fault of the network in force for a while, so that one that comes and goes moves few leaders.
#[derive(Default)]
struct Recovery {
    fault: Option<Fitness>,
    well_reviews: u32,
    needed: u32,
}

impl Recovery {
    fn review(&mut self, found: Option<Fitness>) -> Option<Fitness> {
        if found.is_some() && self.fault.is_none() {
            let before = if self.well_reviews < 2 * RECOVERY_MAX { self.needed } else { 0 };
            self.needed = (2 * before).clamp(RECOVERY, RECOVERY_MAX);
        }
        self.well_reviews = if found.is_some() { 0 } else { self.well_reviews.saturating_add(1) };
        self.fault = found.or(self.fault.filter(|_| self.well_reviews < self.needed));
        self.fault
    }
}

impl Examiner {
    /// Takes one review. `has_lost_disk`: the cluster knows this node with another disk.
    pub(super) fn review(&mut self, turn: &Turn, peers: &mut Peers, has_lost_disk: bool) {
        let directory = &turn.directory;
        if turn.now >= self.echo_at && directory.allows(&CHECKUPS).is_ok() {
            self.echo_at = Time((turn.now.0 / SLOW_HEARTBEAT_INTERVAL_US + 1) * SLOW_HEARTBEAT_INTERVAL_US);
            let write_time = directory.shards.iter().filter_map(|shard| shard.symptoms().write_time).max();
            self.times =
                peers.send_echoes(turn.now, write_time.and_then(|time| time.as_micros().try_into().ok()));
        }
        self.has_caught_up = self.has_caught_up
            || directory.groups.are_current()
            || directory.contact() == Contact::Steady
                && crate::observe::readiness::lacks_nothing(directory, turn.now);
        let mut checkups = directory.checkups();
        let fitness = self.examine(turn, peers, &checkups);
        let heard = peers.node_links().filter(|(link, _)| peers.is_up(*link)).map(|(_, node)| node);
        let elsewhere = checkups.of_heard().any(|other| other.is_scanned);
        let is_known = elsewhere || checkups.of_heard().count() == peers.node_links().count();
        let is_scanned = directory.scans().review(turn.now, is_known.then_some(elsewhere));
        if (fitness, is_scanned) != (checkups.own().fitness, checkups.own().is_scanned)
            || heard.clone().ne(checkups.own().heard.iter().copied())
        {
            checkups.record(turn.node(), Checkup { fitness, heard: heard.clone().collect(), is_scanned });
        }
        let (is_out, epoch) = (
            has_lost_disk || fitness == Fitness::Stalled && !checkups.own().heard.is_empty(),
            checkups.epoch,
        );
        drop((checkups, heard));
        directory.review_contact(is_out);
        directory.review_seats();
        self.tell(turn, peers);
        if epoch != self.logged.1 {
            self.log(directory.sick(), epoch);
        }
    }

    fn examine(&mut self, turn: &Turn, peers: &Peers, checkups: &Checkups) -> Fitness {
        let is_stalled = turn.directory.shards.iter().any(|shard| shard.symptoms().is_stalled);
        self.stalled_reviews = if is_stalled { self.stalled_reviews.saturating_add(1) } else { 0 };
        let has_long_work = turn.directory.shards.iter().any(|shard| shard.symptoms().has_long_work);
        self.slow_reviews =
            if self.is_slow(checkups, has_long_work) { self.slow_reviews.saturating_add(1) } else { 0 };
        let found = self
            .find_cut(turn, peers, checkups)
            .or_else(|| (self.slow_reviews >= SLOW_AFTER).then_some(Fitness::Slow));
        match self.recovery.review(found) {
            _ if self.stalled_reviews >= CONFIRMED_AFTER => Fitness::Stalled,
            _ if turn.is_stopping || turn.directory.is_alone() => Fitness::Away,
            Some(fault) => fault,
            None if self.has_fallen_behind(turn) => Fitness::Behind,
            None if !turn.settings.options.leads => Fitness::Reluctant,
            None if self.has_caught_up => Fitness::Well,
            None => Fitness::Starting,
        }
    }

    /// Whether the node closes its listeners for a lag. Sentinel clients would come back to it again and
    /// again.
    fn has_fallen_behind(&self, turn: &Turn) -> bool {
        self.has_caught_up
            && turn.directory.allows(&BEHIND).is_ok()
            && turn.directory.lapses().values().any(|lapse| *lapse == Lapse::Behind)
    }

    fn find_cut(&mut self, turn: &Turn, peers: &Peers, checkups: &Checkups) -> Option<Fitness> {
        let found =
            peers.node_links().find(|(link, node)| !peers.is_up(*link) && checkups.is_heard_by_most(*node));
        let of_any_shard = || {
            turn.directory.shards.iter().find_map(|shard| {
                shard
                    .symptoms()
                    .unconnected
                    .iter()
                    .copied()
                    .find(|node| self.has_caught_up && checkups.runs_whole(*node))
            })
        };
        self.unheard = found.map(|(_, node)| node).or_else(of_any_shard).map(|node| match self.unheard {
            Some((before, reviews)) if before == node => (node, reviews.saturating_add(1)),
            _ => (node, 1),
        });
        self.unheard
            .filter(|(_, reviews)| *reviews >= CONFIRMED_AFTER)
            .map(|(node, _)| Fitness::CutFrom(node))
    }

    /// Whether this node is slow. Leading can be the cause, so none becomes slow under much load, during long work, or beside another slow one.
    fn is_slow(&self, checkups: &Checkups, has_long_work: bool) -> bool {
        let QuorumTimes { trip_us, write_us, is_loaded } = self.times;
        let may_begin = || {
            !is_loaded
                && (!has_long_work || runtime::mutant!("checkup.long_work_is_slow"))
                && checkups.of_heard().all(|other| other.fitness != Fitness::Slow)
        };
        trip_us
            .into_iter()
            .chain(write_us)
            .any(|(own_us, best_us)| own_us >= SLOW_US && own_us / SLOW_TIMES >= best_us)
            && (self.recovery.fault == Some(Fitness::Slow) || may_begin())
    }

    /// Sends what has changed.
    pub(in crate::shard) fn tell(&mut self, turn: &Turn, peers: &mut Peers) {
        if turn.shard != 0 || turn.settings.supports < CHECKUPS.needs {
            return;
        }
        let (checkups, mut seats) = (turn.directory.checkups(), turn.directory.seats());
        if std::mem::take(&mut seats.has_news) {
            peers.note_to_nodes(&seats.note());
        }
        if self.told != *checkups.own() {
            self.told.clone_from(checkups.own());
            peers.note_to_nodes(&Note::Checkup(self.told.clone()));
        }
    }

    /// Sends all to a node that has connected.
    pub(in crate::shard) fn greet(&self, turn: &Turn, peers: &mut Peers, link: usize) {
        if turn.shard == 0 && peers.peer(link).shard == 0 && turn.settings.supports >= CHECKUPS.needs {
            peers.note(link, turn.directory.seats().note());
            peers.note(link, Note::Checkup(self.told.clone()));
        }
    }

    fn log(&mut self, sick: Vec<(NodeId, Fitness)>, epoch: u64) {
        for (node, fitness) in sick.iter().filter(|sick| !self.logged.0.contains(sick)) {
            tracing::warn!("node {node} {fitness}: leaders and Sentinel clients avoid it");
        }
        if sick.is_empty() && !self.logged.0.is_empty() {
            tracing::info!("no node that this one hears is sick");
        }
        self.logged = (sick, epoch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_relapse_doubles_the_recovery_until_a_long_calm() {
        let mut recovery = Recovery::default();
        let lasts = |calm: u32| {
            recovery.review(Some(Fitness::Slow));
            1 + (0..calm).filter(|_| recovery.review(None).is_some()).count()
        };
        assert_eq!([300, 300, 20_000, 300].map(lasts), [50, 100, 200, 50]);
    }
}

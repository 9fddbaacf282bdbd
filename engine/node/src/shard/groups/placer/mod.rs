//! The placement of leaders: at the node where their requests arrive, else at the one that Sentinel clients are told,
//! else at the preferred one, and never at an unfit or sick one.

pub(super) mod demand;
pub(super) mod preferences;

use std::time::Duration;

use raft::{FollowerState, FollowerStatus, NodeId};

use super::leader::AwaitedSuccessor;
use super::{Groups, Replica};
use crate::base::level::CHECKUPS;
use crate::base::placement::preferred_leader;
use crate::base::wire::Fitness;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;
use preferences::Misplaced;

/// A preferred leader takes over once it has been caught up for this long.
const CAUGHT_UP_FOR: Duration = Duration::from_secs(5);
/// The same for the node of Sentinel clients. A leader that requests have attracted counts them meanwhile.
const SEATED_FOR: Duration = Duration::from_secs(2);
/// A follower counts as caught up within this many entries. Under load it always lags a little.
const LAG_MAX: u64 = 4096;

/// Moves the leaderships of a shard's replicas to other nodes.
pub(crate) struct Placer<'t> {
    pub(crate) turn: &'t Turn,
    pub(crate) peers: &'t Peers,
    pub(crate) groups: &'t mut Groups,
}

impl Placer<'_> {
    /// Checks whether that backlog is still large.
    pub(crate) fn review_backlog(&mut self) {
        let was_large = self.groups.backlog.is_large();
        self.groups.backlog.review(
            |number| {
                let replica = &self.groups.replicas[number];
                let last = replica.raft().last();
                (if replica.has_stopped() { last } else { replica.raft().applied_index() }, last)
            },
            |number, entries| self.groups.replicas[number].commands_in(entries),
        );
        // Only applying shows that the entries are bundles.
        if !was_large && self.groups.backlog.is_large() {
            self.groups
                .replicas
                .iter_mut()
                .filter(|replica| replica.is_replaying() && !replica.raft().is_leader())
                .for_each(|replica| replica.raft_mut().let_others_lead());
        }
        if was_large && !self.groups.backlog.is_large() {
            tracing::info!(
                "what was in the log at the start is applied: this node leads again where it should"
            );
        }
    }

    /// Transfers leaderships to the nodes that should have them. `candidates` gives the nodes that may lead,
    /// and the least number of shards among them.
    pub(crate) fn place_leaders(
        &mut self,
        is_disk_full: bool,
        candidates: impl FnOnce() -> (Vec<NodeId>, u16),
    ) {
        if self.turn.is_stopping || !self.groups.preferences.begin_review(self.turn.now) {
            return;
        }
        if is_disk_full && self.transfer_all("the disk is full here", false) {
            tracing::warn!("the disk is full: what this shard leads goes to others");
        }
        self.groups
            .demand
            .review(self.turn.now)
            .into_iter()
            .for_each(|number| self.groups.preferences.add(number));
        let (epoch, seated) = {
            let (checkups, seats) = (self.turn.directory.checkups(), self.turn.directory.seats());
            (
                checkups.epoch + seats.epoch,
                seats.only_node().filter(|_| !self.groups.table.placing.is_placed()),
            )
        };
        if self.groups.preferences.take_outdated(epoch) {
            let leaders =
                self.groups.numbers().filter(|number| self.groups.replicas[*number].raft().is_leader());
            leaders.for_each(|number| self.groups.preferences.add(number));
        }
        let (nodes, shards_min) = candidates();
        for misplaced in self.groups.preferences.take() {
            self.place(misplaced, (&nodes, shards_min), seated);
        }
    }

    /// Below level 4 all nodes count as well, since an older one would hand a leadership back.
    fn fitness(&self, node: NodeId) -> Fitness {
        let directory = &self.turn.directory;
        match directory.allows(&CHECKUPS).map_or(Fitness::Well, |()| directory.checkups().fitness(node)) {
            // A node that lags in one group may lead the others.
            Fitness::Behind => Fitness::Starting,
            fitness => fitness.grade(),
        }
    }

    /// Transfers a leadership to one of the fittest nodes, if they are fitter than this one.
    fn leave(&mut self, number: usize, nodes: &[NodeId], own: Fitness) {
        let replica = &self.groups.replicas[number];
        let able = nodes.iter().copied().filter(|node| could_lead(replica, self.peers, *node));
        let best = able.clone().map(|node| self.fitness(node)).min().filter(|best| *best < own);
        let fittest = Vec::from_iter(able.filter(|node| Some(self.fitness(*node)) == best));
        if let Some(node) = preferred_leader(replica.group(), 1, &fittest) {
            self.groups.transfer(self.turn.now, number, node, "that node is fitter");
        }
        self.groups.preferences.add(number);
    }

    /// Makes the transfer that an operator has asked for once `node` could lead, unless it has lapsed by then.
    fn await_successor(&mut self, number: usize, AwaitedSuccessor { node, lapses_at }: AwaitedSuccessor) {
        let replica = &mut self.groups.replicas[number];
        if self.turn.now >= lapses_at && !runtime::mutant!("transfer.never_lapses") {
            replica.as_leader().awaited_successor = None;
            tracing::warn!(group = %replica.group(), to = %node, "a transfer has lapsed, since that node is away or has not caught up");
        } else if could_lead(replica, self.peers, node) && !self.peers.would_stall(node, replica.group()) {
            replica.as_leader().awaited_successor = None;
            self.groups.transfer(self.turn.now, number, node, "an operator has asked for it");
        }
        self.groups.preferences.add(number);
    }

    /// Reviews one leadership. `seated` is the node of all Sentinel clients.
    fn place(
        &mut self,
        Misplaced { replica: number, target }: Misplaced,
        (nodes, shards_min): (&[NodeId], u16),
        seated: Option<NodeId>,
    ) {
        let replica = &self.groups.replicas[number];
        if !replica.raft().is_leader() {
            return;
        }
        let holders = self.groups.table.placing.of(replica.group());
        let nodes = Vec::from_iter(
            nodes.iter().copied().filter(|node| holders.is_none_or(|holders| holders.keeps(*node))),
        );
        let own = self.fitness(self.turn.node());
        if own.is_avoided() && !runtime::mutant!("leader.stays_at_sick_node") {
            return self.leave(number, &nodes, own);
        }
        if let Some(successor) = replica.leader().and_then(|leader| leader.awaited_successor) {
            return self.await_successor(number, successor);
        }
        // Another leader would send the new replica its snapshot anew. The leaders are reviewed again when the move ends.
        if holders.is_some_and(|holders| holders.moving().is_some()) {
            return;
        }
        // Another leader would end the extraction, or send the extract anew.
        let table = &self.groups.table;
        if table.order.as_ref().is_some_and(|order| [order.from, order.to].contains(&replica.group()))
            && (table.extractor.is_some() || self.turn.directory.extraction().is_some())
        {
            return self.groups.preferences.add(number);
        }
        let named = holders.and_then(|holders| holders.leader).filter(|node| nodes.contains(node));
        let preferred = || {
            Some((named.or_else(|| preferred_leader(replica.group(), shards_min, &nodes))?, CAUGHT_UP_FOR))
        };
        let is_welcome =
            |(node, _): &(NodeId, Duration)| nodes.contains(node) && !self.fitness(*node).is_avoided();
        let attracted = self.groups.demand.leader_of(number, self.turn.node()).filter(is_welcome);
        let seated = seated.map(|node| (node, SEATED_FOR)).filter(is_welcome);
        let Some((node, delay)) = attracted.or(seated).or_else(|| preferred().filter(is_welcome)) else {
            return;
        };
        let is_undecided = self.groups.demand.is_undecided(number)
            && (seated.is_none() || self.groups.demand.arrives_at(number, self.turn.node()));
        if node == self.turn.node() || is_undecided {
            // The demand may change.
            if attracted.is_some() || is_undecided {
                self.groups.preferences.add(number);
            }
            return;
        }
        let since = target.filter(|(before, _)| *before == node).map_or(self.turn.now, |(_, since)| since);
        let mut target = could_lead(replica, self.peers, node).then_some((node, since));
        // A transfer would waste the script or the transaction that runs.
        let is_working = self
            .groups
            .hosted
            .get(replica.group())
            .is_some_and(|group| group.router.has_seen_work(self.turn.now))
            || replica.leader().is_some_and(|leader| leader.has_long_work());
        if target.is_some() && !is_working && self.turn.now.saturating_sub(since) >= delay {
            target = None;
            if attracted.is_some() {
                self.groups.demand.moved(number, self.turn.now);
            }
            let why = if attracted.is_some() { "its requests arrive there" } else { "it is preferred" };
            self.groups.transfer(self.turn.now, number, node, why);
        }
        self.groups.preferences.keep(Misplaced { replica: number, target });
    }

    /// Transfers all leaderships to fit followers, or to any if `also_to_unfit`. Returns whether fit ones
    /// exist.
    pub(crate) fn transfer_all(&mut self, why: &str, also_to_unfit: bool) -> bool {
        let mut has_fit = false;
        for number in self.groups.numbers() {
            has_fit |= self.groups.transfer_away(self.turn.now, self.peers, number, why, also_to_unfit);
        }
        has_fit
    }
}

/// Whether `node` has nearly all committed entries of a replica's group, and is fit to lead.
fn could_lead(replica: &Replica, peers: &Peers, node: NodeId) -> bool {
    let status = replica.raft().status();
    let keeps_up = |of: &FollowerStatus| {
        let is_replicating = of.node == node && of.state == FollowerState::Replicate;
        is_replicating && !of.learner && of.stands && of.matched.0 + LAG_MAX >= status.committed.0
    };
    let link = peers.for_group(node, replica.group());
    status.followers.iter().any(keeps_up) && link.is_some_and(|link| !peers.is_unfit(link))
}

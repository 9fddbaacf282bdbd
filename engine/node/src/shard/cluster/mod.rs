//! The shard's part in the cluster's membership. The members themselves are the state of group 0
//! ([`crate::members`]).
//!
//! Inputs: forming messages, new versions of the members, time.
//! Outputs: the links that peers keep, the start of the groups, configuration changes, commands to group 0.
//!
//! | file | job |
//! |---|---|
//! | `bootstrap.rs` | the bootstrap of a new cluster, driven by shard 0 |
//! | `trust.rs` | whether a node without peers may serve, and whether a copy may stay |
//! | `links.rs` | which links a version of the members calls for |
//! | `reconfiguring.rs` | each leader brings its group's configuration in line with the members |
//! | `levels.rs` | the feature level |
//! | `level_wait.rs` | how long the clients of a new cluster wait for its level |
//! | `machines.rs` | whether this node runs the cluster's machine |
//! | `reports.rs` | what shard 0 tells group 0 of this node |
//! | `balancing.rs` | the reports of load, and the balancer |
//! | `checkup.rs` | whether this node is sick, and what it tells the others of that |
//! | `missing.rs` | log lines about nodes that are missing |

pub(super) mod balancing;
mod bootstrap;
mod checkup;
mod level_wait;
mod levels;
mod links;
mod machines;
mod missing;
mod reconfiguring;
mod reports;
#[cfg(test)]
mod tests;
mod trust;

use std::sync::Arc;
use std::time::Duration;

use net::forming::{Cluster, Forming};
use net::handshake::{JoinAnswer, JoinRequest};
use raft::{NodeId, Standing, Time};
use runtime::Disk;

use super::groups::Groups;
use super::groups::intake::Intake;
use super::log::ShardLog;
use super::message::ShardMessage;
use super::peers::Peers;
use super::turn::Turn;
use crate::base::level::{Level, PASSWORDS};
use crate::directory::Contact;
use crate::directory::claim::Trust;
use crate::members::{Command, Members, Verdict};
use bootstrap::Bootstrap;
use level_wait::LevelWait;
use levels::Levels;
use links::MemberList;
pub(super) use links::end_membership;
use missing::MissingLog;
use reports::Reports;

/// The time between two reviews while a change is under way. Catching up takes far longer.
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

/// A shard's view of the members.
pub(super) struct ClusterDriver {
    members: Option<Arc<Members>>,
    /// On shard 0: the version that the other shards were sent.
    published: Option<u64>,
    level_wait: LevelWait,
    review_at: Time,
    bootstrap: Bootstrap,
    levels: Levels,
    machines: machines::Comparison,
    reports: Reports,
    missing: MissingLog,
    probation: trust::Probation,
    balancing: balancing::Balancing,
    pub(super) examiner: checkup::Examiner,
}

impl ClusterDriver {
    pub(super) fn new(turn: &Turn) -> ClusterDriver {
        let probation = trust::Probation::new(turn);
        ClusterDriver {
            members: None,
            published: None,
            level_wait: LevelWait::new(probation.ends_at()),
            probation,
            review_at: Time::NEVER,
            bootstrap: Bootstrap::default(),
            levels: Levels::new(turn.settings.prepared),
            machines: machines::Comparison::default(),
            reports: Reports::default(),
            missing: MissingLog::default(),
            balancing: balancing::Balancing::default(),
            examiner: checkup::Examiner::default(),
        }
    }

    /// The members, once group 0 has published them.
    pub(super) fn current(&self) -> Option<&Members> {
        self.members.as_deref()
    }

    /// The answer to a node that wants to join, and the addition that is due. It names this node's present address, which group 0 may still lack.
    pub(super) fn answer_join(&self, turn: &Turn, request: &JoinRequest) -> (JoinAnswer, Option<Command>) {
        let access = &turn.directory.access;
        if !access.admits_node(request.password) {
            access.note_refused_node(turn.now, request);
            let (node, verdict) = (request.node.unwrap_or(NodeId(0)), Verdict::NeedsLogin as u8);
            return (JoinAnswer { node, verdict, is_added: false, others: Vec::new() }, None);
        }
        let mut members = self.current().cloned().unwrap_or_default();
        if let Some(moved) = reports::address(turn, &members) {
            members.carry_out(members.version, moved);
        }
        // The cluster may have got a password while this node was down.
        let knows_rules = access.has_secret() || access.is_settled();
        // A peer would end a claim on this node, and would serve the cluster that was founded by accident.
        let is_meant = request.is_meant && knows_rules && turn.directory.trust() == Trust::Full;
        members.answer_join(&JoinRequest { is_meant, ..request.clone() })
    }

    /// Starts the groups if the cluster has formed in an earlier start. Shard 0 begins the bootstrap in any
    /// case, because nodes that join ask it. A sole founder begins it after its probation.
    pub(super) fn start<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        groups: &mut Groups,
    ) {
        let cluster = turn.settings.data_dir.record().and_then(|bytes| Cluster::decode(&bytes).ok());
        if turn.shard == 0 && (cluster.is_some() || turn.directory.trust() == Trust::Full) {
            self.bootstrap.begin(turn, peers, cluster.clone());
            self.form(turn, log, peers, groups);
        }
        if let Some(cluster) = cluster {
            self.join(turn, log, peers, groups, &cluster);
        }
    }

    /// Catches up on the cluster's record and the members, once the other shards are reachable.
    pub(super) fn sync_shards<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        groups: &mut Groups,
    ) {
        self.published = None;
        if let Some(record) = turn.settings.data_dir.record() {
            self.handle_formed(turn, log, peers, groups, &record);
            if turn.shard == 0 {
                turn.mesh.send_to_others(0, || ShardMessage::Formed(record.clone()));
            }
        }
    }

    /// Carries out the bootstrap's next steps.
    pub(super) fn form<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        groups: &mut Groups,
    ) {
        while let Some(cluster) = self.bootstrap.advance(turn, peers) {
            turn.mesh.send_to_others(turn.shard, || ShardMessage::Formed(cluster.encode()));
            self.join(turn, log, peers, groups, &cluster);
        }
    }

    /// Whether the forming of the cluster has a step to take.
    #[inline]
    pub(super) fn has_output(&self) -> bool {
        self.bootstrap.former.as_ref().is_some_and(|former| former.has_output())
    }

    /// Takes the record of the formed cluster from shard 0.
    pub(super) fn handle_formed<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        groups: &mut Groups,
        record: &[u8],
    ) {
        if let Ok(cluster) = Cluster::decode(record) {
            self.join(turn, log, peers, groups, &cluster);
        }
    }

    /// Makes the links to the members and starts the groups, once.
    fn join<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        groups: &mut Groups,
        cluster: &Cluster,
    ) {
        if groups.have_started() {
            return;
        }
        peers.set_cluster(cluster.record.cluster_id);
        turn.directory.nodes.set_cluster(cluster.record.cluster_id.0);
        MemberList::of_cluster(cluster).adopt(turn, peers, groups, &mut self.bootstrap);
        let me = (turn.node(), turn.settings.incarnation);
        let founded = cluster.record.members.iter().any(|founder| (founder.node, founder.incarnation) == me);
        self.level_wait = LevelWait::formed(turn.now, founded);
        groups.start(turn, cluster);
        Intake { turn, log, peers, groups }.offer_unstarted();
    }

    /// Notes that a node which has not formed yet is connected. `incarnation` identifies its disk.
    pub(super) fn connected(&mut self, now: Time, node: NodeId, incarnation: u64) {
        self.bootstrap.former.iter_mut().for_each(|former| former.connected(now, node, incarnation));
    }

    pub(super) fn disconnected(&mut self, node: NodeId) {
        self.bootstrap.former.iter_mut().for_each(|former| former.disconnected(node));
    }

    pub(super) fn handle_forming(&mut self, now: Time, peers: &Peers, node: NodeId, message: Forming) {
        if let (Some(former), Some(incarnation)) = (&mut self.bootstrap.former, peers.incarnation_of(node)) {
            former.heard(now, node, incarnation, message);
        }
    }

    pub(super) fn tick<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        groups: &mut Groups,
    ) {
        if self.bootstrap.tick(turn) {
            self.form(turn, log, peers, groups);
        }
    }

    pub(super) fn deadline(&self) -> Time {
        self.bootstrap.deadline()
    }

    /// Whether the cluster is new and about to reach its feature level. Clients wait for that, since their
    /// commands may need it.
    fn awaits_level(&self, turn: &Turn) -> bool {
        self.level_wait.holds(turn)
    }

    /// Whether the cluster's feature level is known, and is not about to rise.
    pub(super) fn has_level(&self, turn: &Turn) -> bool {
        self.members.is_some() && !self.awaits_level(turn) && !turn.directory.machine.is_in_doubt()
    }

    /// Prepares the data directory for the data of a peer at `level`. False: that has failed.
    pub(super) fn prepare_for(&mut self, turn: &Turn, level: Level) -> bool {
        self.levels.prepare_for(turn, level)
    }

    /// On shard 0, after applying: a new version of the members. It is sent to the other shards.
    #[inline]
    pub(super) fn publish(&mut self, turn: &mut Turn, groups: &Groups) -> Option<Arc<Members>> {
        let members = groups.members().filter(|members| self.published != Some(members.version))?;
        Some(self.send_members(turn, members))
    }

    #[cold]
    fn send_members(&mut self, turn: &mut Turn, members: &Members) -> Arc<Members> {
        self.published = Some(members.version);
        let members = Arc::new(members.clone());
        turn.mesh.send_to_others(turn.shard, || ShardMessage::Members(Arc::clone(&members)));
        members
    }

    /// Puts a version of the members in force. False: it is impossible, or older than the one that this node
    /// got when it joined.
    pub(super) fn adopt(
        &mut self,
        turn: &mut Turn,
        peers: &mut Peers,
        groups: &mut Groups,
        members: Arc<Members>,
    ) -> bool {
        let roster = members.roster();
        if roster.version < peers.local().directory.version || !roster.is_possible() {
            return false;
        }
        tracing::debug!(version = roster.version, "the node directory has changed");
        turn.directory.set_members(&members);
        members.table.iter().for_each(|table| turn.directory.set_table(table));
        turn.store_setup(&members.valid());
        let has_peers = members.active().iter().any(|node| *node != turn.node());
        if let Err(error) = turn.settings.data_dir.store_peers(roster.version, has_peers) {
            tracing::warn!(%error, "the next start may not know whether peers can replace damaged data");
        }
        if let Err(error) = turn.settings.data_dir.store_table(&turn.directory.table()) {
            tracing::warn!(%error, "the next start learns of the newest groups only from group 0");
        }
        if groups.table().age() != turn.directory.table().age() {
            groups.follow_table(turn, &roster);
            groups.tell_commit_of_table();
        }
        MemberList::of_members(&members, roster).adopt(turn, peers, groups, &mut self.bootstrap);
        self.levels.adopt(turn, peers, &members);
        self.level_wait.adopt(turn, &members);
        peers.note_members();
        self.machines.adopt(turn, groups, &members);
        groups.adopt_skips(turn, &members);
        (self.members, self.review_at) = (Some(members), self.review_at.min(turn.now));
        true
    }

    /// The nodes that may lead, and the least number of shards among them. Nodes that leave do not.
    pub(super) fn leader_candidates(&self, peers: &Peers) -> (Vec<NodeId>, u16) {
        let known = &peers.local().directory.nodes;
        let nodes =
            self.current().map_or_else(|| known.iter().map(|known| known.node).collect(), Members::active);
        let shards = known.iter().filter(|known| nodes.contains(&known.node)).map(|known| known.shard_count);
        let shards_min = shards.min().unwrap_or(1);
        (nodes, shards_min)
    }

    /// With each heartbeat: reviews whether this node is what its peers take it for.
    pub(super) fn review_trust(&mut self, turn: &mut Turn, peers: &mut Peers, groups: &Groups) {
        trust::review_copy(turn, peers, groups, self.current());
        if turn.shard == 0 {
            self.probation.review(turn, groups);
            if self.bootstrap.former.is_none() && turn.directory.trust() == Trust::Full {
                self.bootstrap.begin(turn, peers, None);
            }
        }
    }

    /// Whether the input of clients waits: for the cluster's level, or for the end of a probation.
    #[inline]
    pub(super) fn holds_clients(&self, turn: &Turn) -> bool {
        match turn.directory.trust() {
            Trust::Full => self.awaits_level(turn),
            Trust::OnProbation => true,
            Trust::Claimed => false,
        }
    }

    /// On shard 0, with each heartbeat: reviews this node's fitness, and its contact with the cluster.
    pub(super) fn examine(&mut self, turn: &Turn, peers: &mut Peers) {
        self.examiner.review(turn, peers, peers.has_lost_disk && turn.directory.nodes.cluster() == [0; 16]);
    }

    /// On shard 0: whether this node has every change of the users and settings that was acknowledged before
    /// its start.
    pub(super) fn has_newest_setup<D: Disk>(
        &self,
        turn: &Turn,
        log: &ShardLog<D>,
        peers: &Peers,
        groups: &Groups,
    ) -> bool {
        let (directory, group) = (&turn.directory, raft::GroupId(0));
        let raft = groups.number_of(group).map(|number| groups[number].raft());
        // A new leader knows what earlier ones have committed only after a commit of its own.
        let is_in_term = runtime::mutant!("setup.trusted_before_commit")
            || raft.is_some_and(|raft| raft.term_at(raft.applied_index()) == Some(raft.term()));
        // A log that takes no entries never gets that commit, and goes by the leader's heartbeat alone.
        let is_stuck = log.is_disk_full() || raft.is_some_and(|raft| raft.standing() == Standing::Faulted);
        // A follower knows of commits only as far as its own log goes, so the leader's heartbeat must agree.
        let is_informed = |leader| match leader == turn.node() {
            true => is_in_term,
            false => peers.has_told_setup(leader) && (is_in_term || is_stuck && peers.has_caught_up(leader)),
        };
        let follows_leader = self.members.is_some()
            && directory.knows_members()
            && directory.groups.get(group).and_then(|facts| facts.leader).is_some_and(is_informed);
        // Without a leader of group 0, the peers have the newest setup that there is.
        let lacks_leader = || directory.contact() == Contact::Steady && directory.is_down(turn.now, group);
        (follows_leader || lacks_leader()) && !peers.has_newer_setup(turn)
    }

    /// With each heartbeat: takes the next step of any change, and reports to group 0 and to the log.
    pub(super) fn review<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        groups: &mut Groups,
    ) {
        if groups.take_new_config() {
            self.review_at = self.review_at.min(turn.now);
        }
        if let Some(members) = self.members.clone().filter(|_| !turn.is_stopping) {
            if self.review_at <= turn.now {
                self.review_at = Time::NEVER;
                if !turn.directory.knows_members() || self.follow(turn, log, peers, groups, &members) {
                    groups.take_new_config(); // the next review is scheduled anyway
                    self.review_at = turn.now
                        + if self.awaits_level(turn) { REVIEW_INTERVAL / 10 } else { REVIEW_INTERVAL };
                }
            }
            reconfiguring::report_founded(Intake { turn, log, peers, groups });
            let balancing = if turn.shard == 0 {
                self.balancing.review(turn, peers, groups, &members)
            } else {
                Vec::new()
            };
            let late = self.reports.late_founders(turn, &members, self.bootstrap.former.as_ref());
            for command in self.reports.stops(turn, &members).into_iter().chain(balancing).chain(late) {
                Intake { turn, log, peers, groups }.propose_to_members(&command);
            }
        }
        self.machines.enforce(turn, groups);
        self.bootstrap.resolve_names(turn);
        self.missing.review(turn, self.bootstrap.former.as_ref());
    }

    /// Takes the next steps towards `members`. True: more will be needed.
    fn follow<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        groups: &mut Groups,
        members: &Members,
    ) -> bool {
        let mut is_unsettled = members.is_changing();
        for number in groups.numbers() {
            is_unsettled |= reconfiguring::reconfigure(turn, log, peers, groups, number, members);
        }
        if turn.shard != 0 {
            return is_unsettled;
        }
        is_unsettled |=
            turn.directory.access.has_own_passwords() && turn.directory.allows(&PASSWORDS).is_ok();
        if let Some(command) = self.reports.password(turn) {
            Intake { turn, log, peers, groups }.propose_to_members(&command);
        }
        let settings = reports::placing(turn, members, self.bootstrap.former.as_ref());
        is_unsettled |= !settings.is_empty();
        if !settings.is_empty() && self.reports.may_repeat_placing(turn.now) {
            settings
                .iter()
                .for_each(|command| Intake { turn, log, peers, groups }.propose_to_members(command));
        }
        reconfiguring::transfer_if_leaving(turn, peers, groups, members);
        for command in self.reports.progress(turn, groups, members, self.bootstrap.former.as_ref()) {
            Intake { turn, log, peers, groups }.propose_to_members(&command);
        }
        is_unsettled |= self.levels.follow(turn, log, peers, groups, members);
        // The shards and the address are told together, because group 0 may not reach this node until it has the address.
        let news = [reports::shards(turn, members), reports::address(turn, members)];
        if news.iter().any(Option::is_some) {
            is_unsettled = true;
            if self.reports.may_repeat_news(turn.now) {
                let count = if runtime::mutant!("shards.address_waits") { 1 } else { news.len() };
                for command in news.iter().flatten().take(count) {
                    Intake { turn, log, peers, groups }.propose_to_members(command);
                }
            }
        }
        is_unsettled
    }
}

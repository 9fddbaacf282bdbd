//! Starts groups and their replicas: the recovered ones once the cluster has formed, and those that the table gains.

use std::rc::Rc;

use net::forming::{Cluster, Roster};
use raft::{Config, EntryId, GroupId, HardState, Index, NodeId, Raft, Restored, Standing, Term};
use raftlog::RecoveredGroup;
use snapshot::Manifest;

use super::Groups;
use super::backlog::Backlog;
use super::group::Presence;
use super::replica::Holding;
use super::replica::Replica;
use super::replica::machine::Machine;
use super::replica::skips::Skips;
use crate::base::fatal::Fatal;
use crate::base::placement::preferred_leader;
use crate::members::{Founders, Members};
use crate::request::bulletin::Bulletin;
use crate::shard::turn::Turn;

impl Groups {
    pub(in crate::shard) fn have_started(&self) -> bool {
        self.founders.is_some()
    }

    /// Starts a replica of each group, once the cluster has formed.
    pub(in crate::shard) fn start(&mut self, turn: &mut Turn, cluster: &Cluster) {
        let founders = cluster.record.members.iter().map(|member| (member.node, member.incarnation));
        self.founders = Some(founders.collect());
        self.backlog = Backlog::of(self.recovered.iter().map(|(known, _)| known));
        self.follow_table(turn, &cluster.roster);
        if let Some(number) = self.number_of(GroupId(0))
            && let Machine::Members(members) = self.replicas[number].machine_mut()
            && members.is_unfounded()
        {
            members.nodes = Members::founded(&cluster.record).nodes;
        }
    }

    /// Takes the node's newest table of groups, and starts the replicas that it calls for.
    pub(in crate::shard) fn follow_table(&mut self, turn: &mut Turn, roster: &Roster) {
        self.table = turn.directory.table();
        if turn.has_dataset_limit {
            self.shares_due = turn.now + super::shares::VALID_FOR;
        }
        self.hosts_of_keys = self.table.hosts(self.placement);
        let shards_min = roster.members.iter().map(|member| member.shard_count).min().unwrap_or(1);
        let nodes: Vec<NodeId> = roster.members.iter().map(|member| member.node).collect();
        // A crash may have left data of a retired group, which goes with its replica.
        let has_data =
            |known: &RecoveredGroup| self.table.is_retired(known.group) && known.last > Index::ZERO;
        self.recovered.retain(|(known, _)| has_data(known) || !self.table.is_retired(known.group));
        let left = Vec::from_iter(
            self.recovered.iter().filter(|(known, _)| has_data(known)).map(|(known, _)| known.group),
        );
        for group in self.table.hosted_by(self.placement, self.shard).chain(left) {
            if self.hosted.get(group).is_none() && self.have_started() {
                let voters = self.table.placing.of(group).map_or(&nodes, |holders| &holders.voters);
                self.start_group(
                    turn,
                    group,
                    preferred_leader(group, shards_min, voters) == Some(turn.node()),
                );
            }
        }
        self.list_live();
        self.retire_groups(turn);
        self.hosted.ids().into_iter().for_each(|group| self.follow_holders(turn, group));
    }

    /// Starts a group: with a replica if this node holds it, or still has data of it.
    fn start_group(&mut self, turn: &mut Turn, group: GroupId, is_preferred: bool) {
        let place = self.recovered.iter().position(|(known, _)| known.group == group);
        let (known, machine) = place.map(|place| self.recovered.swap_remove(place)).unzip();
        let known = RecoveredGroup { group, ..known.unwrap_or_default() };
        if known.last == Index::ZERO && !self.table.placing.holds(group, turn.node()) {
            return self.set_absent(turn, group, known.hard_state);
        }
        let machine = machine.unwrap_or_else(|| self.new_machine(group));
        let number = self.start_replica(turn, (known, machine), is_preferred);
        if self.is_rolled_back {
            self.recover_from_rollback(turn, number);
        }
    }

    /// Starts an empty replica of a group that has none, once the last one is destroyed.
    pub(in crate::shard) fn gain_replica(&mut self, turn: &mut Turn, group: GroupId) {
        let Some(Presence::Absent(hard_state)) = self.hosted.get(group).map(|group| group.presence) else {
            return;
        };
        if self.has_retired(group) {
            return;
        }
        let known = RecoveredGroup { group, hard_state, ..RecoveredGroup::default() };
        let number = self.start_replica(turn, (known, self.new_machine(group)), false);
        let replica = &mut self.replicas[number];
        replica.set_holding(Holding::Transient, None);
        // The standing does not tell whether a rollback has caused it.
        if self.is_rolled_back || hard_state.standing == Standing::Recovering {
            replica.raft_mut().recover_from_rollback(turn.now);
        }
        if let Some(members) = &self.members {
            replica.adopt_skips(turn, members, &members.skipped());
        }
        self.absent.remove(&group);
        self.dirty_absent.remove(&group);
        self.list_live();
    }

    /// Leaves a group without a replica, and makes this node its guest.
    pub(super) fn set_absent(&mut self, turn: &Turn, group: GroupId, hard_state: HardState) {
        self.hosted.set(group, Presence::Absent(hard_state));
        self.absent.insert(group);
        self.dirty_absent.insert(group);
        if self.hosted[group].router.guest().is_none() {
            let founders = Vec::from_iter(self.founders_of(group).iter().map(|(node, _)| *node));
            let unknown = Bulletin {
                term: Term(0),
                applied: Index::ZERO,
                config: Config::of_voters(&founders),
                is_config_committed: true,
                bytes: 0,
                dataset: Default::default(),
                counts: Default::default(),
            };
            self.hosted[group].router.become_guest(turn, group, None, unknown);
        }
    }

    fn founders_of(&self, group: GroupId) -> &Founders {
        self.table.founders(group).or(self.founders.as_ref()).expect("the cluster has formed")
    }

    /// Whether this node's disk is one of a group's first voters.
    pub(in crate::shard) fn is_founder(&self, turn: &Turn, group: GroupId) -> bool {
        self.founders_of(group).contains(&(turn.node(), turn.settings.incarnation))
    }

    /// Starts one replica, with the founders of its group as the voters. Its log or checkpoint has the later configurations.
    fn start_replica(
        &mut self,
        turn: &mut Turn,
        (known, machine): (RecoveredGroup, Machine),
        is_preferred: bool,
    ) -> usize {
        let (group, founders) = (known.group, self.founders_of(known.group));
        let founded = self.is_founder(turn, group);
        // An empty replica must not lead a group whose log may begin with an extract.
        let may_lead = founded
            && (self.table.unfounded() != Some(group) || runtime::mutant!("extract.empty_replica_leads"));
        let restored = restored(known, &Vec::from_iter(founders.iter().map(|(node, _)| *node)), may_lead);
        let config = match self.replicas.last().map(Replica::config) {
            Some(shared) if **shared == restored.config => Rc::clone(shared),
            _ => Rc::new(restored.config.clone()),
        };
        let mut raft = Raft::new(&self.raft_settings, group, is_preferred, restored, turn.now);
        // A replica that has lost its checkpoint knows only the founders, and more nodes may have joined.
        if raft.standing() == Standing::Recovering && raft.is_alone() && !turn.settings.data_dir.has_peers() {
            let reason =
                format!("group {group} lost what nobody else has: the start that found it said where");
            turn.fatal = Some(Fatal::Corruption { shard: self.shard, reason });
        }
        self.doubt_copy(turn, &mut raft);
        if self.backlog.is_large() {
            raft.let_others_lead();
        }
        let number = self.vacant.pop().unwrap_or(self.replicas.len());
        self.backlog.add(number, &raft);
        let skips = Skips::at_start(&turn.settings, group, founded);
        let replica = Replica::new(group, raft, machine, config, turn.pulse.clone()).with_skips(skips);
        self.replicas.splice(number..self.replicas.len().min(number + 1), [replica]);
        self.hosted.set(group, Presence::Replica(number));
        self.mark_dirty(number);
        number
    }

    pub(super) fn list_live(&mut self) {
        self.live = (0..self.replicas.len())
            .filter(|number| !self.replicas[*number].holding().is_retired())
            .collect();
    }
}

/// The state that a core starts from. The configurations were checked when the log was opened.
///
/// A replica on a disk that did not found the group starts as joining: it campaigns only after it has caught
/// up. Older configurations may name its id for another disk, perhaps as the only voter.
pub(crate) fn restored(known: RecoveredGroup, founders: &[NodeId], founded: bool) -> Restored {
    const READABLE: &str = "checked when the log was opened";
    let decode = |bytes: &[u8]| Config::decode(bytes).expect(READABLE);
    let config = match &known.snapshot {
        Some(body) => decode(&Manifest::decode(body).expect(READABLE).membership),
        None if known.compacted == EntryId::ZERO => Config::of_voters(founders),
        None => unreachable!("a log is compacted behind a snapshot only: checked when it was opened"),
    };
    runtime::mark!("start.joining", known.hard_state.standing == Standing::Joining);
    runtime::mark!("start.recovering", known.hard_state.standing == Standing::Recovering);
    runtime::mark!("start.faulted", known.hard_state.standing == Standing::Faulted);
    let mut hard_state = known.hard_state;
    if !founded && hard_state.term == Term(0) && hard_state.standing == Standing::Normal {
        runtime::mark!("start.newcomer");
        hard_state.standing = Standing::Joining;
    }
    // A long turn took two batches and the second is missing, so the entries are of a newer term than the
    // hard state. No vote of that term has left this node.
    let last_term = known.runs.last().map_or(known.compacted.term, |run| run.term);
    if last_term > hard_state.term {
        runtime::mark!("start.term_of_entries");
        (hard_state.term, hard_state.vote) = (last_term, None);
    }
    Restored {
        hard_state,
        compacted: known.compacted,
        config,
        runs: known.runs,
        last: known.last,
        configs: known.memberships.iter().map(|(index, bytes)| (*index, decode(bytes))).collect(),
        applied: known.snapshot_id.index, // the checkpoint that the machine was loaded from
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raft::{GroupId, Index};

    use super::*;
    use crate::shard::fixtures::{START, raft_settings};

    fn start(restored: Restored) -> Raft {
        Raft::new(&raft_settings(None), GroupId(1), true, restored, START)
    }

    /// The only node of a cluster was replaced by another disk under the same id. That disk must not lead
    /// with its empty log, although the founders' configuration names it as the only voter.
    #[test]
    fn a_disk_that_did_not_found_the_group_does_not_lead_it_alone() {
        let lead_alone = |founded| {
            let mut raft = start(restored(RecoveredGroup::default(), &[NodeId(1)], founded));
            for second in 0..10 {
                raft.tick(START + Duration::from_secs(second));
                while let Some(write) = raft.take_write() {
                    raft.persisted(write);
                }
            }
            raft.is_leader()
        };
        assert!(lead_alone(true), "the founder does");
        assert!(!lead_alone(false));
    }

    /// The log was cut off between the entries of a new leader and the hard state with its term.
    #[test]
    fn a_replica_is_in_the_term_of_its_newest_entry() {
        let hard_state =
            raft::HardState { term: Term(3), vote: Some(NodeId(2)), ..raft::HardState::default() };
        let runs = vec![raft::TermRun { first: Index(1), term: Term(4) }];
        let known = RecoveredGroup { hard_state, last: Index(1), runs, ..RecoveredGroup::default() };
        let restored = restored(known, &[NodeId(1)], true);
        assert_eq!((restored.hard_state.term, restored.hard_state.vote), (Term(4), None));
        let as_written = Restored { hard_state, ..restored.clone() };
        assert_eq!(start(as_written).standing(), Standing::Faulted, "the core refuses what the log holds");
        assert_eq!(start(restored).standing(), Standing::Normal);
    }

    /// A replica's standing survives a restart.
    #[test]
    fn a_replica_with_a_term_starts_as_it_was() {
        let known = |standing| RecoveredGroup {
            hard_state: raft::HardState { term: Term(3), standing, ..raft::HardState::default() },
            ..RecoveredGroup::default()
        };
        for standing in [Standing::Normal, Standing::Joining, Standing::Recovering, Standing::Faulted] {
            assert_eq!(restored(known(standing), &[NodeId(1)], false).hard_state.standing, standing);
        }
        assert_eq!(
            restored(RecoveredGroup::default(), &[NodeId(1)], false).hard_state.standing,
            Standing::Joining
        );
    }
}

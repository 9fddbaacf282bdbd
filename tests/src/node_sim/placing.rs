//! Moves of replicas in placed lives, and the nodes that hold a group at present.

use raft::{GroupId, NodeId, Raft};

use super::machine::{Machine, Process};
use super::operator::Errand;
use super::world::{Happening, World};

impl Machine {
    /// The replica of a group on its running node.
    pub fn raft(&self, group: GroupId) -> Option<&Raft> {
        let Process::Up(node) = &self.process else { return None };
        (0..node.shards()).find_map(|shard| node.raft(shard, group))
    }
}

impl World {
    /// The voters of a group in the newest table. `None`: all nodes are.
    pub fn holders(&self, group: GroupId) -> Option<Vec<NodeId>> {
        Some(self.table()?.placing.of(group)?.voters.clone())
    }

    /// The groups in which a machine's node is meant to vote.
    pub fn groups_of(&self, machine: usize) -> Vec<GroupId> {
        let votes = |group: &GroupId| {
            self.holders(*group).is_none_or(|voters| voters.contains(&NodeId(self.machines[machine].node)))
        };
        self.groups().into_iter().filter(votes).collect()
    }

    /// Whether a machine's node is meant to have a replica of a group.
    pub fn is_holder(&self, machine: usize, group: GroupId) -> bool {
        self.table().is_none_or(|table| table.placing.holds(group, NodeId(self.machines[machine].node)))
    }

    /// The operator asks for the move of a replica, and plans the next one.
    pub fn move_replica(&mut self) {
        if self.now_us >= self.profile.life_us {
            return;
        }
        let after_us = self.random.u64(20_000..1_000_000);
        self.plan(after_us, Happening::MoveReplica);
        let groups = self.groups();
        let group = groups[self.random.usize(..groups.len())];
        let Some(voters) = self.holders(group).filter(|_| self.operator.is_idle()) else { return };
        let others = self
            .machines
            .iter()
            .filter(|machine| machine.starts > 0 && !voters.contains(&NodeId(machine.node)));
        let others = Vec::from_iter(others.map(|machine| machine.node));
        if let Some((from, to)) = self.random.choice(voters).zip(self.random.choice(others)) {
            self.order([Errand::Tell(format!("RINGRAFT MEMBER MOVE {group} {from} {to}"))]);
        }
    }

    /// Why the placing is not at rest: a replica moves, a group has a wrong number of voters, or two of them share a zone without need.
    pub fn placing_unrest(&self) -> Option<String> {
        let (placement, table) =
            self.profile.placement.zip(self.table().filter(|table| table.placing.is_placed()))?;
        let nodes = Vec::from_iter(
            self.machines.iter().filter(|machine| machine.starts > 0).map(|machine| NodeId(machine.node)),
        );
        let zones = |nodes: &[NodeId]| {
            std::collections::BTreeSet::from_iter(nodes.iter().map(|node| table.placing.zone(*node))).len()
        };
        let wanted = nodes.len().min(placement.replicas as usize);
        table.groups().find_map(|group| {
            let holders = table.placing.of(group)?;
            let is_settled = holders.order.is_none()
                && holders.voters.len() == wanted
                && zones(&holders.voters) == zones(&nodes).min(wanted);
            (!is_settled).then(|| format!("group {group} is not placed as it should be: {:?}", table.placing))
        })
    }
}

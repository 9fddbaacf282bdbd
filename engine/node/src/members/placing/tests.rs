use net::handshake::Address;

use super::*;
use crate::members::{Command, Node};

const GROUP: GroupId = GroupId(1);

fn ids(ids: &[u16]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn address(id: u16) -> Address {
    Address::new("127.0.0.1", 7000 + id).unwrap()
}

/// A cluster whose commands and states pass through their bytes.
struct Cluster(Members);

impl Cluster {
    fn of(nodes: u16) -> Cluster {
        let node = |id| Node {
            node: NodeId(id),
            incarnation: id.into(),
            shards: 1,
            peer: address(id),
            client: None,
            state: MemberState::Active,
        };
        Cluster(Members { nodes: (1..=nodes).map(node).collect(), ..Members::default() })
    }

    fn run(&mut self, command: Command) -> Verdict {
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        let verdict = self.0.carry_out(self.0.version + 1, command);
        assert_eq!(Members::decode(&self.0.encode()).as_ref(), Some(&self.0));
        verdict
    }

    fn place(&mut self, change: PlacingChange) -> Verdict {
        self.run(Command::Placing { founded: 2, change })
    }

    fn replicas(&mut self, count: u8) -> Verdict {
        self.place(PlacingChange::Replicas { count, is_first: false })
    }

    fn add(&mut self, id: u16) -> Verdict {
        self.run(Command::Add { node: NodeId(id), peer: address(id) })
    }

    fn join(&mut self, id: u16) {
        let (node, incarnation) = (NodeId(id), id.into());
        assert_eq!(self.add(id), Verdict::Done);
        self.run(Command::Identify { node, incarnation, shards: 1, client: address(id) });
        self.run(Command::Joined { node, incarnation });
    }

    fn order(&mut self, from: u16, to: u16) -> Verdict {
        let [from, to] = [from, to].map(|id| (id > 0).then_some(NodeId(id)));
        self.place(PlacingChange::Order { group: GROUP, order: ReplicaMove { from, to } })
    }

    fn report(&mut self, voters: &[u16], index: u64, knows_withdrawal: bool) -> Verdict {
        let as_of = EntryId::new(Term(1), Index(index));
        self.place(PlacingChange::Report { group: GROUP, voters: ids(voters), as_of, knows_withdrawal })
    }

    /// The nodes that hold a group.
    fn holding(&self, group: GroupId) -> Vec<u16> {
        let nodes = self.0.nodes.iter().map(|node| node.node);
        nodes
            .filter(|node| self.0.placing().is_none_or(|placing| placing.holds(group, *node)))
            .map(|node| node.0)
            .collect()
    }
}

fn four_with_three_replicas() -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.replicas(3);
    cluster.join(4);
    cluster
}

#[test]
fn every_node_holds_every_group_until_there_are_more_nodes_than_replicas() {
    let mut cluster = Cluster::of(2);
    assert_eq!(cluster.replicas(3), Verdict::Done);
    assert_eq!(
        (cluster.add(3), cluster.add(4)),
        (Verdict::Done, Verdict::Busy),
        "the voters are about to change"
    );
    cluster.join(3);
    assert!(!cluster.0.is_placed());
    cluster.join(4);
    assert_eq!((cluster.holding(GROUP), cluster.holding(GroupId(0))), (vec![1, 2, 3], vec![1, 2, 3, 4]));
    cluster.place(PlacingChange::Replicas { count: 5, is_first: true });
    assert_eq!(cluster.0.placing().unwrap().replicas, Some(3));
}

#[test]
fn only_a_cluster_with_a_number_of_replicas_grows_beyond_seven_nodes() {
    let mut cluster = Cluster::of(7);
    assert_eq!(cluster.add(8), Verdict::TooMany);
    cluster.replicas(7);
    (8..=64).for_each(|id| cluster.join(id));
    assert_eq!((cluster.add(65), cluster.holding(GROUP).len()), (Verdict::TooMany, 7));
}

#[test]
fn a_move_ends_with_the_report_of_other_voters() {
    let mut cluster = four_with_three_replicas();
    assert_eq!([cluster.order(1, 0), cluster.order(1, 2), cluster.order(1, 9)], [Verdict::NoMove; 3]);
    assert_eq!(
        [cluster.order(1, 4), cluster.order(1, 4), cluster.order(2, 4)],
        [Verdict::Done, Verdict::Done, Verdict::Busy]
    );
    cluster.report(&[1, 2, 3], 5, false);
    assert_eq!(cluster.holding(GROUP), [1, 2, 3, 4]);
    cluster.report(&[2, 3, 4], 9, false);
    assert_eq!(
        (cluster.report(&[1, 2, 3], 8, false), cluster.order(1, 4)),
        (Verdict::Outdated, Verdict::Done)
    );
    assert_eq!(cluster.holding(GROUP), [2, 3, 4]);
}

#[test]
fn a_withdrawn_move_keeps_both_nodes_until_the_leader_tells_its_outcome() {
    for (voters, knows_withdrawal) in [([1, 2, 3], true), ([2, 3, 4], false)] {
        let mut cluster = four_with_three_replicas();
        cluster.order(1, 4);
        cluster.place(PlacingChange::Withdraw { group: GROUP });
        cluster.report(&[1, 2, 3], 5, false);
        assert_eq!(cluster.holding(GROUP), [1, 2, 3, 4]);
        cluster.report(&voters, 9, knows_withdrawal);
        assert_eq!(cluster.holding(GROUP), voters);
    }
}

#[test]
fn a_new_group_begins_on_the_nodes_of_the_old_one_or_on_those_that_are_named() {
    let mut cluster = four_with_three_replicas();
    cluster.run(Command::Table(TableChange::Split { founded: 2, at: 100, shards: 1, shard: None }));
    assert_eq!(cluster.holding(GroupId(3)), [1, 2, 3]);
    let mut cluster = four_with_three_replicas();
    cluster.place(PlacingChange::Split { at: 100, voters: ids(&[1, 3, 4]) });
    assert_eq!(cluster.holding(GroupId(3)), [1, 3, 4]);
}

#[test]
fn a_zone_belongs_to_one_disk() {
    let (mut cluster, node) = (four_with_three_replicas(), NodeId(4));
    let zone = |incarnation| PlacingChange::Zone { node, incarnation, name: "east".to_owned() };
    assert_eq!((cluster.place(zone(9)), cluster.place(zone(4))), (Verdict::Outdated, Verdict::Done));
    assert_eq!(cluster.0.placing().unwrap().zone(node), "east");
    cluster.run(Command::Remove { node });
    cluster.run(Command::Left { node, incarnation: 4 });
    assert_eq!(cluster.0.placing().unwrap().zone(node), "");
}

//! Placement in a model of a cluster, whose orders take a random number of rounds.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use fastrand::Rng;

use super::*;

const GIB: u64 = 1 << 30;

struct Model {
    random: Rng,
    replicas: usize,
    nodes: Vec<NodeState>,
    groups: Vec<GroupState>,
    /// The bytes that have come to a node without them, since the last [`Model::settle`] began.
    moved: u64,
    /// The slowest decision.
    slowest: Duration,
}

impl Model {
    /// Nodes in `zones` zones in turn. The groups have 1 to 3 GiB, cannot split, and are on the first nodes.
    fn new(seed: u64, nodes: u16, zones: u16, groups: u32, replicas: usize) -> Model {
        let mut model = Model {
            random: Rng::with_seed(seed),
            replicas,
            nodes: Vec::new(),
            groups: Vec::new(),
            moved: 0,
            slowest: Duration::ZERO,
        };
        model.grow(nodes, zones);
        let voters: Vec<NodeId> = model.nodes.iter().take(replicas).map(|node| node.node).collect();
        for _ in 0..groups {
            let bytes = model.random.u64(GIB..3 * GIB);
            model.add_group(bytes, false, voters.clone());
        }
        model
    }

    fn grow(&mut self, to: u16, zones: u16) {
        let new = |id: u16| NodeState {
            node: NodeId(id),
            zone: id % zones,
            presence: Presence::Up,
            is_leaving: false,
            capacity: u64::MAX,
        };
        self.nodes.extend((0..to).skip(self.nodes.len()).map(new));
    }

    fn add_group(&mut self, bytes: u64, can_split: bool, voters: Vec<NodeId>) {
        let (group, leader) = (GroupId(u32::try_from(self.groups.len()).unwrap()), Some(voters[0]));
        self.groups.push(GroupState { group, bytes, can_split, voters, leader, order: None, left: None });
    }

    /// Puts the groups on runs of neighbouring nodes.
    fn spread(&mut self) {
        let mut ids = self.nodes.iter().map(|node| node.node).cycle();
        for group in &mut self.groups {
            group.voters = ids.by_ref().take(self.replicas).collect();
            group.leader = self.random.choice(group.voters.clone());
        }
    }

    fn node(&self, id: NodeId) -> &NodeState {
        &self.nodes[usize::from(id.0)]
    }

    fn bytes(&self) -> Vec<u64> {
        let mut all = vec![0; self.nodes.len()];
        for group in &self.groups {
            group.voters.iter().for_each(|voter| all[usize::from(voter.0)] += group.bytes);
        }
        all
    }

    fn zones_of(&self, group: &GroupState) -> usize {
        BTreeSet::from_iter(group.voters.iter().map(|voter| self.node(*voter).zone)).len()
    }

    /// Takes one round of decisions and ends some orders. False: the cluster is at rest.
    fn step(&mut self) -> bool {
        let began = Instant::now();
        let decisions = decide(&self.nodes, &self.groups, self.replicas);
        self.slowest = self.slowest.max(began.elapsed());
        assert_eq!(BTreeSet::from_iter(decisions.iter().map(|(group, _)| group)).len(), decisions.len());
        let is_active = !decisions.is_empty() || self.groups.iter().any(|group| group.order.is_some());
        decisions.into_iter().for_each(|(group, decision)| self.begin(group.0 as usize, decision));
        let mut received = vec![0; self.nodes.len()];
        for group in 0..self.groups.len() {
            let Some(order) = self.groups[group].order else { continue };
            order.to.into_iter().for_each(|to| received[usize::from(to.0)] += 1);
            if self.random.bool() {
                self.finish(group, order);
            }
        }
        assert!(received.iter().all(|count| *count <= 2));
        is_active
    }

    fn begin(&mut self, place: usize, decision: Decision) {
        let group = &self.groups[place];
        let takes = |node: NodeId| self.node(node).presence == Presence::Up && !self.node(node).is_leaving;
        assert_eq!(group.order.is_some(), decision == Decision::GiveUp);
        match decision {
            Decision::GiveUp => self.groups[place].order = None,
            Decision::Lead(node) => {
                assert!(takes(node) && group.voters.contains(&node));
                self.groups[place].leader = Some(node);
            }
            Decision::Move(order) => {
                assert!(order.to.is_none_or(|to| takes(to) && !group.voters.contains(&to)));
                assert!(order.from.is_none_or(|from| group.voters.contains(&from)));
                let staying = self.nodes.iter().filter(|node| !node.is_leaving).count();
                assert!(
                    order.to.is_some() || group.voters.len() > self.replicas.min(staying),
                    "too few voters"
                );
                self.groups[place].order = Some(order);
            }
            Decision::Split { bytes, voters } => {
                assert!(group.can_split && bytes < group.bytes && voters.iter().copied().all(takes));
                assert_eq!(BTreeSet::from_iter(&voters).len(), group.voters.len());
                self.moved +=
                    bytes * voters.iter().filter(|voter| !group.voters.contains(voter)).count() as u64;
                self.groups[place].bytes -= bytes;
                self.add_group(bytes, true, voters);
            }
        }
    }

    fn finish(&mut self, place: usize, ReplicaMove { from, to }: ReplicaMove) {
        let group = &mut self.groups[place];
        group.voters.retain(|voter| Some(*voter) != from);
        group.voters.extend(to);
        group.order = None;
        self.moved += to.map_or(0, |_| group.bytes);
        self.elect(place);
    }

    /// Keeps a group's leader if it can, and else elects one if a majority is up.
    fn elect(&mut self, place: usize) {
        let group = &self.groups[place];
        let up = Vec::from_iter(
            group.voters.iter().copied().filter(|voter| self.node(*voter).presence == Presence::Up),
        );
        let leader = group.leader.filter(|leader| up.contains(leader)).or(up.first().copied());
        self.groups[place].leader = leader.filter(|_| 2 * up.len() > group.voters.len());
    }

    fn set_presence(&mut self, nodes: impl IntoIterator<Item = usize>, presence: Presence) {
        nodes.into_iter().for_each(|node| self.nodes[node].presence = presence);
        (0..self.groups.len()).for_each(|group| self.elect(group));
    }

    /// Runs until the cluster is at rest, and returns the bytes that have moved.
    #[track_caller]
    fn settle(&mut self) -> u64 {
        self.moved = 0;
        assert!((0..5000).any(|_| !self.step()), "it does not come to rest");
        self.moved
    }

    /// Settles. Then the nodes that serve are within a tenth of their mean, and at most 1.2 times the necessary bytes have moved.
    #[track_caller]
    fn settle_evenly(&mut self, what: &str) {
        let serves =
            Vec::from_iter(self.nodes.iter().map(|node| node.presence == Presence::Up && !node.is_leaving));
        let before = self.bytes();
        let mean = before.iter().sum::<u64>() / serves.iter().filter(|serves| **serves).count() as u64;
        let band = |node: usize| if serves[node] { (mean - mean / 10, mean + mean / 10) } else { (0, 0) };
        let lacking: u64 =
            before.iter().enumerate().map(|(node, bytes)| band(node).0.saturating_sub(*bytes)).sum();
        let surplus: u64 =
            before.iter().enumerate().map(|(node, bytes)| bytes.saturating_sub(band(node).1)).sum();
        self.slowest = Duration::ZERO;
        let (moved, necessary) = (self.settle(), lacking.max(surplus));
        let percent = 100 * moved / necessary.max(1);
        println!(
            "{what}: {percent} % of the necessary bytes move; the slowest decision takes {:.0?}",
            self.slowest
        );
        // Zones differ a little in their bytes, and so do the shares of their nodes.
        let is_even = |(node, bytes): (usize, &u64)| {
            (band(node).0 * 99 / 100..=band(node).1 * 101 / 100).contains(bytes)
        };
        assert!(self.bytes().iter().enumerate().all(is_even), "{what}: {:?} around {mean}", self.bytes());
        assert!(percent <= 120, "{what}");
    }
}

#[test]
fn a_thousand_nodes_come_to_rest_and_move_little_more_than_they_must() {
    if testkit::needs::is_left_to_long_run() {
        return;
    }
    for zones in [1, 3] {
        let mut model = Model::new(1, 801, zones, 16_384, 3);
        model.spread();
        model.settle();
        model.grow(1002, zones);
        model.settle_evenly("200 nodes join");
        model.set_presence((0..900).step_by(100), Presence::Lost);

        model.settle_evenly("9 nodes are lost");
        model.nodes[399..600].iter_mut().for_each(|node| node.is_leaving = true);
        model.settle_evenly("200 nodes leave");
        assert!(model.groups.iter().all(|group| model.zones_of(group) == usize::from(zones).min(3)));
    }
}

#[test]
fn a_thousand_nodes_that_get_zones_move_only_the_replicas_that_share_one() {
    if testkit::needs::is_left_to_long_run() {
        return;
    }
    let mut model = Model::new(1, 1002, 1, 16_384, 3);
    model.spread();
    model.nodes.iter_mut().for_each(|node| node.zone = node.node.0 / 334);
    let necessary: u64 =
        model.groups.iter().map(|group| group.bytes * (3 - model.zones_of(group)) as u64).sum();
    let percent = 100 * model.settle() / necessary;
    println!(
        "zones are named: {percent} % of the necessary bytes move; the slowest decision takes {:.0?}",
        model.slowest
    );
    assert!(percent <= 120 && model.groups.iter().all(|group| model.zones_of(group) == 3));
}

#[test]
fn one_group_splits_so_that_new_nodes_get_their_share() {
    for (nodes, zones, groups_max) in [(4, 1, 4), (6, 3, 2), (9, 1, 3), (9, 3, 3), (50, 1, 50)] {
        let mut model = Model::new(1, 3, zones, 1, 3);
        model.groups[0].can_split = true;
        model.grow(nodes, zones);
        model.settle_evenly(&format!("3 nodes become {nodes}"));
        assert!(model.groups.len() <= groups_max, "{} groups on {nodes} nodes", model.groups.len());
    }
}

#[test]
fn leaders_and_empty_groups_are_spread() {
    let mut model = Model::new(1, 9, 3, 90, 3);
    model.groups.iter_mut().for_each(|group| (group.bytes, group.can_split) = (0, true));
    model.settle();
    assert_eq!(model.groups.len(), 90);
    for node in model.nodes.iter().map(|node| node.node) {
        let held = model.groups.iter().filter(|group| group.voters.contains(&node)).count();
        let led = model.groups.iter().filter(|group| group.leader == Some(node)).count();
        assert!((27..=33).contains(&held) && (9..=11).contains(&led), "{node} holds {held} and leads {led}");
    }
}

#[test]
fn replicas_wait_for_a_node_that_is_away_and_for_many_that_are_lost() {
    let mut model = Model::new(1, 9, 3, 90, 3);
    model.settle();
    model.set_presence([0], Presence::Away);
    assert_eq!(model.settle(), 0);
    model.set_presence([0, 3, 6], Presence::Lost);
    assert_eq!(model.settle(), 0);
    assert!(model.groups.iter().all(|group| group.leader.is_some()), "the loss of a zone stops a group");
    model.set_presence([3, 6], Presence::Up);
    let lost = model.bytes()[0];
    assert!(model.settle() <= lost * 6 / 5 && model.bytes()[0] == 0);
    model.set_presence([0], Presence::Up);
    model.settle_evenly("it returns");
}

#[test]
fn a_replica_goes_to_another_zone_while_its_own_has_no_room() {
    let mut model = Model::new(1, 6, 3, 20, 3);
    model.nodes[3].capacity = 0;
    model.settle();
    model.set_presence([0], Presence::Lost);
    model.settle();
    assert!(model.bytes()[0] == 0 && model.groups.iter().all(|group| model.zones_of(group) == 2));
    model.nodes[3].capacity = u64::MAX;
    model.settle();
    assert!(model.groups.iter().all(|group| model.zones_of(group) == 3));
}

#[test]
fn a_disk_that_fills_up_gives_replicas_away() {
    let mut model = Model::new(1, 6, 1, 100, 3);
    model.settle();
    model.nodes[2].capacity = model.bytes()[2] / 2;
    model.settle();
    assert!((model.nodes[2].capacity * 8 / 10..=model.nodes[2].capacity).contains(&model.bytes()[2]));
}

#[test]
fn a_cluster_with_a_copy_on_each_node_drops_replicas_and_copies_none() {
    let mut model = Model::new(1, 7, 1, 70, 7);
    model.replicas = 3;
    assert_eq!(model.settle(), 0);
    model.settle_evenly("seven replicas become three");
    assert!(model.groups.iter().all(|group| group.voters.len() == 3));
}

#[test]
fn no_replica_goes_back_to_the_node_that_it_has_just_left() {
    let mut model = Model::new(1, 4, 1, 40, 3);
    model.groups.iter_mut().for_each(|group| group.left = Some(NodeId(3)));
    assert_eq!(model.settle(), 0);
    model.set_presence([0], Presence::Lost);
    assert_eq!(model.settle(), model.bytes()[1], "a repair does not wait");
}

#[test]
fn fewer_pairs_of_nodes_share_a_group_than_by_chance() {
    let mut model = Model::new(1, 50, 1, 256, 3);
    model.settle();
    let mut pairs = BTreeSet::new();
    for voters in model.groups.iter().map(|group| &group.voters) {
        pairs.extend(
            voters
                .iter()
                .flat_map(|one| voters.iter().map(move |other| (one, other)))
                .filter(|(one, other)| one < other),
        );
    }
    // 256 random triples have 570 of the 1,225 pairs.
    assert!(pairs.len() < 480, "{}", pairs.len());
}

#[test]
fn any_cluster_comes_to_rest_with_all_its_replicas_after_its_nodes_stop_changing() {
    for seed in 0..testkit::needs::size(50, 300) {
        let mut random = Rng::with_seed(seed);
        let (zones, replicas) = (random.u16(1..6), [1, 3, 3, 5][random.usize(..4)]);
        let mut model = Model::new(seed, random.u16(5..12), zones, random.u32(1..40), replicas);
        let can_split = random.bool();
        model.groups.iter_mut().for_each(|group| group.can_split = can_split);
        for _ in 0..40 {
            let node = random.usize(..model.nodes.len());
            match random.u8(..8) {
                0 => model.grow(random.u16(5..20), zones),
                1 => model.nodes[node].is_leaving = node >= 5,
                2 => model.set_presence([node], Presence::Away),
                3 => model.set_presence([node], Presence::Lost),
                4 => {
                    model.groups.iter_mut().for_each(|group| group.bytes += random.u64(..group.bytes / 4 + 1))
                }
                _ => model.set_presence([node], Presence::Up),
            }
            model.step();
        }
        model.set_presence(0..model.nodes.len(), Presence::Up);
        model.settle();
        let staying = model.nodes.iter().filter(|node| !node.is_leaving);
        let zones = BTreeSet::from_iter(staying.map(|node| node.zone)).len();
        for group in &model.groups {
            assert_eq!(group.voters.len(), replicas, "seed {seed}");
            assert!(group.voters.iter().all(|voter| !model.node(*voter).is_leaving), "seed {seed}");
            assert!(zones < replicas || model.zones_of(group) == replicas, "seed {seed}");
        }
    }
}

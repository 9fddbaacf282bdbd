use std::collections::BTreeMap;

use net::forming::Record;
use net::handshake::{Address, ClusterId};

use super::*;
use crate::members::command::Verdict;

pub(in crate::members) fn founded(nodes: u16) -> Members {
    let member = |id: u16| {
        let address = Address::new("127.0.0.1", 7000 + id).unwrap();
        let (node, incarnation) = (NodeId(id), u64::from(id) + 100);
        net::forming::Member { node, incarnation, shard_count: 1, peer: address.clone(), client: address }
    };
    Members::founded(&Record {
        cluster_id: ClusterId([7; 16]),
        group_count: 4,
        members: (1..=nodes).map(member).collect(),
    })
}

fn release(id: u16, supports: u16, born: u16) -> Release {
    let (node, incarnation) = (NodeId(id), u64::from(id) + 100);
    Release { node, incarnation, boot: 5, supports: Level(supports), prepared: Level(1), born: Level(born) }
}

/// A cluster whose nodes run different releases. A release that supports only the first level announces nothing.
struct Cluster {
    members: Members,
    releases: Vec<Release>,
    /// The newest start of each node that is connected.
    boots: BTreeMap<NodeId, u64>,
    index: u64,
}

impl Cluster {
    fn new(releases: Vec<Release>) -> Cluster {
        let members = founded(u16::try_from(releases.len()).unwrap());
        let boots = releases.iter().map(|release| (release.node, release.boot)).collect();
        Cluster { members, releases, boots, index: 0 }
    }

    fn run(&mut self, command: Command) {
        self.index += 1;
        assert_eq!(self.members.carry_out(self.index, command), Verdict::Done);
    }

    /// Runs the nodes' announcements and preparations and the leader's steps until nothing changes.
    fn settle(&mut self) {
        for _ in 0..100 {
            let next = self.members.next_level();
            for release in self.releases.iter_mut().filter(|release| release.supports > Level::FIRST) {
                release.prepared = release.prepared.max(next.min(release.supports));
            }
            let speaks = |release: &&Release| {
                release.supports > Level::FIRST && self.boots.get(&release.node) == Some(&release.boot)
            };
            let said =
                self.releases.iter().filter(speaks).find_map(|of| self.members.announcement(*of, None));
            let boots = &self.boots;
            let step = said.or_else(|| self.members.level_step(|node| boots.get(&node).copied()));
            match step {
                Some(command) => self.run(command),
                None => return,
            }
        }
        panic!("it never rests: {:?}", self.members);
    }

    fn raise(&mut self, to: u16) -> Result<(), String> {
        let boots = &self.boots;
        let command = self.members.raise_level(Level(to), |node| boots.get(&node).copied())?;
        command.into_iter().for_each(|command| self.run(command));
        Ok(())
    }

    fn levels(&self) -> (u16, u16) {
        (self.members.level().0, self.members.next_level().0)
    }
}

#[test]
fn a_new_cluster_reaches_its_level_without_an_operator() {
    let mut cluster = Cluster::new(vec![release(1, 2, 2), release(2, 2, 2), release(3, 3, 3)]);
    cluster.settle();
    assert_eq!(cluster.levels(), (2, 2), "the newest level that all support");
    assert_eq!(cluster.members.settings.len(), 5);
}

#[test]
fn a_cluster_that_was_updated_waits_for_its_operator() {
    let mut cluster = Cluster::new(vec![release(1, 2, 1), release(2, 1, 1), release(3, 2, 2)]);
    cluster.settle();
    assert_eq!(cluster.levels(), (1, 1));
    let refused = cluster.raise(2).unwrap_err();
    assert_eq!(refused, "node 2 runs a release that supports level 1: update it first");
    // Node 2 is updated, node 1 is away.
    cluster.releases[1] = Release { boot: 6, ..release(2, 2, 1) };
    cluster.boots.insert(NodeId(2), 6);
    cluster.boots.remove(&NodeId(1));
    cluster.settle();
    assert_eq!(cluster.raise(2), Err("node 1 is not connected: start it, or remove it, first".into()));
    cluster.boots.insert(NodeId(1), 5);
    cluster.settle();
    assert_eq!(cluster.levels(), (1, 1), "not by itself");
    let refused = cluster.raise(3).unwrap_err();
    assert_eq!(refused, "node 1 runs a release that supports level 2: update it first");
    cluster.raise(2).unwrap();
    assert_eq!(cluster.levels(), (1, 2), "first everybody prepares");
    cluster.settle();
    assert_eq!(cluster.levels(), (2, 2));
    cluster.raise(2).unwrap();
}

#[test]
fn a_downgrade_voids_a_node_s_earlier_announcement() {
    let mut cluster = Cluster::new(vec![release(1, 2, 1), release(2, 2, 1)]);
    cluster.settle();
    cluster.boots.insert(NodeId(2), 6); // of the older release, which says nothing
    assert!(cluster.raise(2).unwrap_err().starts_with("node 2 runs a release that supports level 1"));
    let node = cluster.members.node(NodeId(2)).unwrap();
    assert_eq!(cluster.members.release(node, Some(6)), None);
    assert_eq!(cluster.members.release(node, None).map(|release| release.supports), Some(Level(2)));
}

#[test]
fn the_level_rises_only_when_every_directory_is_prepared() {
    let mut cluster = Cluster::new(vec![release(1, 2, 1), release(2, 2, 1)]);
    cluster.settle();
    cluster.raise(2).unwrap();
    cluster.boots.remove(&NodeId(2)); // before it could prepare
    cluster.releases[1].supports = Level(1);
    cluster.settle();
    assert_eq!(cluster.levels(), (1, 2));
    cluster.releases[1] = Release { boot: 7, ..release(2, 2, 1) };
    cluster.boots.insert(NodeId(2), 7);
    cluster.settle();
    assert_eq!(cluster.levels(), (2, 2));
    // No older release can open a prepared directory, so later starts need no announcement.
    let later = Release { boot: 8, prepared: Level(2), ..release(2, 2, 1) };
    assert_eq!(cluster.members.announcement(later, None), None);
}

#[test]
fn places_of_nodes_that_are_gone_are_taken_again() {
    let mut cluster = Cluster::new((1..=7).map(|id| release(id, 2, 2)).collect());
    cluster.settle();
    for id in 8..100 {
        let gone = cluster.releases.remove(0);
        cluster.run(Command::Remove { node: gone.node });
        cluster.run(Command::Left { node: gone.node, incarnation: gone.incarnation });
        let address = |port| Address::new("127.0.0.1", port + id).unwrap();
        let new = release(id, 2, 2);
        cluster.run(Command::Add { node: new.node, peer: address(7000) });
        let (incarnation, client) = (new.incarnation, address(6000));
        cluster.run(Command::Identify { node: new.node, incarnation, shards: 1, client });
        cluster.run(Command::Joined { node: new.node, incarnation });
        cluster.releases.push(new);
        cluster.boots.insert(new.node, new.boot);
        cluster.settle();
        assert_eq!(cluster.members.settings.len(), 9);
        assert!(cluster.releases.iter().all(|of| cluster.members.announcement(*of, None).is_none()));
    }
    assert_eq!(cluster.members.obsolete(), None);
    let gone = cluster.releases.remove(0);
    cluster.run(Command::Remove { node: gone.node });
    cluster.run(Command::Left { node: gone.node, incarnation: gone.incarnation });
    let obsolete = cluster.members.obsolete().expect("what it said");
    cluster.run(obsolete);
    assert_eq!((cluster.members.settings.len(), cluster.members.obsolete()), (8, None));
}

#[test]
fn a_node_that_has_announced_twice_keeps_no_other_from_its_place() {
    let mut cluster = Cluster::new((1..=7).map(|id| release(id, 3, 3)).collect());
    for number in [0, 6] {
        cluster.run(Command::Set { name: place(number), value: cluster.releases[0].value() });
    }
    cluster.settle();
    assert_eq!(cluster.members.level(), Level(3));
}

#[test]
fn extra_fields_and_malformed_announcements_are_ignored() {
    let known = release(3, 2, 1);
    assert_eq!(Release::read(&known.value()), Some(known));
    assert_eq!(Release::read(&format!("{} arm64", known.value())), Some(known));
    for odd in ["", "3", "3 67 5 2 1", "x 67 5 2 1 1", "3 67 5 2 1 x"] {
        assert_eq!(Release::read(odd), None, "{odd}");
    }
}

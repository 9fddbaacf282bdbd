//! The membership without a shard.

use std::sync::Arc;

use net::handshake::{Address, JoinRequest};
use raft::NodeId;

use super::ClusterDriver;
use crate::base::fatal::Fatal;
use crate::directory::claim::Trust;
use crate::members::Members;
use crate::shard::fixtures::{Parts, cluster};

fn start(parts: &mut Parts) -> ClusterDriver {
    let Parts { turn, log, peers, groups, .. } = parts;
    let mut membership = ClusterDriver::new(turn);
    membership.start(turn, log, peers, groups);
    membership
}

#[test]
fn a_node_alone_stores_its_cluster_starts_its_groups_and_publishes_each_version_once() {
    let mut parts = Parts::new(1, 1);
    let mut membership = start(&mut parts);
    let Parts { turn, peers, groups, .. } = &mut parts;
    assert!(turn.settings.data_dir.record().is_some());
    assert_eq!(groups.numbers().count(), 2, "group 1 and group 0");
    let members = membership.publish(turn, groups).expect("the founders");
    assert!(membership.publish(turn, groups).is_none());
    assert!(membership.adopt(turn, peers, groups, members));
    assert_eq!(membership.leader_candidates(peers), (vec![NodeId(1)], 1));
}

#[test]
fn a_node_that_may_have_forgotten_its_peers_adds_no_node() {
    let mut parts = Parts::new(1, 1);
    let mut membership = start(&mut parts);
    let Parts { turn, peers, groups, .. } = &mut parts;
    let members = membership.publish(turn, groups).expect("the founders");
    membership.adopt(turn, peers, groups, members);
    turn.directory.access.settle();
    let peer = Address::new("127.0.0.1", 7201).unwrap();
    let request = JoinRequest { node: None, peer, is_meant: true, password: None };
    let additions = [Trust::Claimed, Trust::OnProbation, Trust::Full].map(|trust| {
        turn.directory.set_trust(trust);
        membership.answer_join(turn, &request).1.is_some()
    });
    assert_eq!(additions, [false, false, true]);
}

#[test]
fn a_node_among_others_makes_links_and_starts_its_groups_only_when_the_cluster_has_formed() {
    let (mut parts, other) = (Parts::new(1, 2), Parts::new(2, 2));
    start(&mut parts);
    assert_eq!((parts.peers.len(), parts.groups.have_started()), (1, false));
    let formed = cluster(&[&parts.turn.settings, &other.turn.settings]);
    parts.turn.settings.data_dir.store_record(formed.record.cluster_id.0, &formed.encode()).unwrap();
    start(&mut parts);
    assert_eq!((parts.peers.len(), parts.groups.have_started()), (1, true));
}

#[test]
fn a_node_ends_when_the_members_name_another_disk_for_it() {
    let (mut parts, other_disk) = (Parts::new(1, 1), Parts::new(1, 1));
    let mut membership = start(&mut parts);
    let Parts { turn, peers, groups, .. } = &mut parts;
    let members = Members::founded(&cluster(&[&other_disk.turn.settings]).record);
    membership.adopt(turn, peers, groups, Arc::new(members));
    assert!(matches!(turn.fatal, Some(Fatal::NoMember(_))));
}

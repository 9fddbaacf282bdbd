//! `ringraft status`: what one node knows about itself and the cluster, and the JSON it travels in.
//!
//! The server answers `RINGRAFT STATUS` with one bulk string: [`Status`] as JSON. `ringraft status --json`
//! prints the same. Fields are only ever added, and readers skip what they do not know.

mod command;
mod machine;
mod placing;
mod question;
mod show;
mod table;

pub use command::{StatusArgs, fetch, run, wait_for_leaders};
pub(crate) use command::{answer, layout, machine, placing, resolve};
pub(crate) use placing::PlacingStatus;
pub(crate) use question::Question;
pub(crate) use show::{levels, members};
pub(crate) use table::{Layout, SlotMove};

use node::base::level::Level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One node's view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The node that answered.
    pub node: u16,
    /// The cluster's id in hex; none while the cluster has not formed.
    pub cluster: Option<String>,
    /// The node's version of ringraft.
    pub version: String,
    /// The node's shards.
    pub shards: u32,
    /// Every group, by id.
    pub groups: Vec<GroupStatus>,
    /// Every member, by id; the answering node too.
    pub nodes: Vec<NodeStatus>,
    /// The node directory, as the answering node has it.
    #[serde(default)]
    pub members: Vec<MemberStatus>,
    /// The feature level of the cluster.
    #[serde(default = "first_level")]
    pub level: u16,
    /// The level that the cluster is moving to, or its current level.
    #[serde(default = "first_level")]
    pub next_level: u16,
    /// The newest level that the release of each member supports.
    #[serde(default)]
    pub supports: Vec<SupportStatus>,
    /// How many groups have the members that the node directory wants; all of them when no change is under way.
    #[serde(default)]
    pub groups_settled: u32,
    /// The snapshots that the node is sending or receiving, as of at most a tenth of a second ago.
    #[serde(default)]
    pub transfers: Vec<TransferStatus>,
    /// The number of Raft messages that the node has sent since its start.
    #[serde(default)]
    pub raft_messages_sent: u64,
    /// The number of heartbeats that the node's shards have sent.
    #[serde(default)]
    pub beats_sent: u64,
    /// The number of peer connections that the node closed because of invalid data.
    #[serde(default)]
    pub links_damaged: u64,
    /// The other nodes that the node cannot reach.
    #[serde(default)]
    pub missing: Vec<MissingStatus>,
    /// A sentence about the missing nodes and their effect.
    #[serde(default)]
    pub waiting: Option<String>,
    /// The node's metrics, by the names of docs/reference/metrics.md.
    #[serde(default)]
    pub metrics: BTreeMap<String, u64>,
}

/// All that a node says. [`Status`] is a released struct, so later fields stand here.
#[derive(Debug, Serialize, Deserialize)]
struct Report {
    #[serde(flatten)]
    status: Status,
    /// A sentence about the data that the node lacks.
    #[serde(default)]
    behind: Option<String>,
    /// A sentence about the sick nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sick: Option<String>,
    /// Which nodes may be stopped now. Releases before 0.3 do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stops: Option<Vec<StopStatus>>,
    /// The machine of a program, if the node serves no Redis.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    machine: Option<machine::MachineStatus>,
    /// The table of groups, once they have split or merged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    table: Option<table::TableStatus>,
    #[serde(default, skip_serializing_if = "table::FirstKeys::is_empty")]
    first_keys: table::FirstKeys,
    /// The replicas of each node, and the losses that the cluster survives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    placing: Option<PlacingStatus>,
}

/// Whether a node may be stopped now.
#[derive(Debug, Serialize, Deserialize)]
struct StopStatus {
    node: u16,
    /// The reason why it must keep running.
    refusal: Option<String>,
}

/// A node that the answering one does not reach.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingStatus {
    /// The node.
    pub id: u16,
    /// The address that was dialed last, if any.
    pub peer: Option<String>,
    /// The reason why the node is missing.
    pub reason: String,
}

/// The first release says nothing of levels.
fn first_level() -> u16 {
    Level::FIRST.0
}

/// What the release of a node supports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupportStatus {
    /// The node.
    pub node: u16,
    /// The newest feature level.
    pub level: u16,
}

/// One group as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// The group.
    pub id: u32,
    /// The hash slots it owns, as inclusive ranges. Those of a range of a map only give its place among the others.
    pub slots: Vec<(u16, u16)>,
    /// The node that leads it, as far as the answering node knows.
    pub leader: Option<u16>,
    /// The answering node's role in the group.
    pub role: Role,
    /// The newest term the answering node saw.
    pub term: u64,
    /// Its log's last index.
    pub last: u64,
    /// The index of the last committed entry.
    pub committed: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The last entry in the answering node's newest snapshot; 0 without one. The log begins after that entry.
    #[serde(default)]
    pub snapshot: u64,
    /// Whether the group is idle and sends no messages.
    #[serde(default)]
    pub quiesced: bool,
    /// The group's configuration, as the answering node knows it.
    #[serde(default)]
    pub config: ConfigStatus,
    /// If the answering node leads it: how far the others are, as of at most a second ago.
    #[serde(default)]
    pub followers: Vec<FollowerStatus>,
    /// Why the group has stopped on the answering node, if it has: at which entry, and what its state machine said.
    #[serde(default)]
    pub stopped: Option<String>,
}

/// A snapshot on its way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferStatus {
    /// The snapshot's group.
    pub group: u32,
    /// The node that it is sent to, if the answering node sends it.
    pub to: Option<u16>,
    /// The node that it comes from, if the answering node receives it; none while its sender is away.
    pub from: Option<u16>,
    /// The last entry that the snapshot covers.
    pub snapshot: u64,
    /// The bytes that have arrived.
    pub bytes_done: u64,
    /// The size of the snapshot in bytes.
    pub bytes: u64,
}

/// A group's configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigStatus {
    /// The voters.
    pub voters: Vec<u16>,
    /// During a change: the previous voters, which vote until the change is complete.
    pub outgoing: Vec<u16>,
    /// The nodes that receive the log and do not vote.
    pub learners: Vec<u16>,
    /// The nodes that become learners when the change is complete.
    pub learners_next: Vec<u16>,
    /// Whether the configuration is known to be committed.
    pub committed: bool,
}

/// A follower, as its leader knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerStatus {
    /// The follower.
    pub node: u16,
    /// The state of its replication: `probe`, `replicate` or `snapshot`.
    pub state: String,
    /// Whether it is a learner, which does not vote.
    pub learner: bool,
    /// The newest index that is durable there.
    pub matched: u64,
    /// The next index to send.
    pub next: u64,
    /// Bytes sent and not acknowledged.
    pub inflight_bytes: u64,
}

/// A node, as the node directory has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Its id.
    pub id: u16,
    /// The id of the node's disk, in hex; zeros until the node has made contact.
    pub incarnation: String,
    /// Where its shard 0 listens for peers.
    pub peer: String,
    /// Where clients reach its shard 0, once known.
    pub client: Option<String>,
    /// Its shards.
    pub shards: u16,
    /// `joining`, `active` or `leaving`.
    pub state: String,
}

/// A node's role in a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The node orders the group's writes.
    Leader,
    /// The node follows a leader, or waits for one.
    Follower,
    /// The node is campaigning to become the leader.
    Candidate,
    /// The node receives the log but has no vote.
    Learner,
    /// The node's acknowledged data was damaged. It heals from its peers and does not vote.
    Recovering,
    /// The node's history contradicts the group's: remove the node and add it again.
    Faulted,
    /// The node has no replica of the group, or has a role of a later version.
    #[serde(other)]
    Other,
}

/// One member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The member.
    pub id: u16,
    /// Where its shard 0 listens for peers.
    pub peer: String,
    /// Where its shard 0 listens for clients, once known.
    pub client: Option<String>,
    /// Whether the answering node has a connection to it (to itself: true).
    pub reachable: bool,
}

impl Status {
    /// Whether every group has a leader; false while there are no groups.
    pub fn all_led(&self) -> bool {
        !self.groups.is_empty() && self.groups.iter().all(|group| group.leader.is_some())
    }

    /// The node that leads most groups; of equals the one with the lowest id.
    pub fn leads_most(&self) -> Option<u16> {
        let mut led: Vec<u16> = self.groups.iter().filter_map(|group| group.leader).collect();
        led.sort_unstable();
        led.chunk_by(|left, right| left == right)
            .rev()
            .max_by_key(|groups| groups.len())
            .and_then(|groups| groups.first().copied())
    }
}

#[cfg(test)]
pub(crate) fn example(leaders: &[Option<u16>]) -> Status {
    let groups = leaders.iter().enumerate().map(|(position, leader)| {
        let id = u32::try_from(position).unwrap();
        let first = u16::try_from(position * 100).unwrap();
        GroupStatus {
            id,
            slots: vec![(first, first + 99)],
            leader: *leader,
            role: if *leader == Some(1) { Role::Leader } else { Role::Follower },
            term: 3,
            last: 120,
            committed: 119,
            applied: 118,
            snapshot: 100,
            quiesced: false,
            config: ConfigStatus { voters: vec![1, 2, 3], committed: true, ..ConfigStatus::default() },
            followers: Vec::new(),
            stopped: None,
        }
    });
    let nodes = (1..=3).map(|id| NodeStatus {
        id,
        peer: format!("127.0.0.1:7{id}01"),
        client: (id != 3).then(|| format!("127.0.0.1:6{id}01")),
        reachable: id != 3,
    });
    Status {
        node: 1,
        cluster: Some("5eed".into()),
        version: "0.1.0".into(),
        shards: 1,
        groups: groups.collect(),
        nodes: nodes.collect(),
        members: Vec::new(),
        level: 2,
        next_level: 2,
        supports: Vec::new(),
        groups_settled: 0,
        transfers: Vec::new(),
        raft_messages_sent: 0,
        beats_sent: 0,
        links_damaged: 0,
        missing: Vec::new(),
        waiting: None,
        metrics: BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_is_what_scripts_rely_on() {
        let mut status = example(&[Some(1)]);
        status.nodes.truncate(1);
        let expected = serde_json::json!({
            "node": 1, "cluster": "5eed", "version": "0.1.0", "shards": 1,
            "groups": [{"id": 0, "slots": [[0, 99]], "leader": 1, "role": "leader", "term": 3, "last": 120,
                        "committed": 119, "applied": 118, "snapshot": 100, "quiesced": false, "followers": [], "stopped": null,
                        "config": {"voters": [1, 2, 3], "outgoing": [], "learners": [], "learners_next": [],
                                   "committed": true}}],
            "nodes": [{"id": 1, "peer": "127.0.0.1:7101", "client": "127.0.0.1:6101", "reachable": true}],
            "members": [], "level": 2, "next_level": 2, "supports": [], "groups_settled": 0, "transfers": [], "raft_messages_sent": 0, "beats_sent": 0, "links_damaged": 0,
            "missing": [], "waiting": null, "metrics": {},
        });
        assert_eq!(serde_json::to_value(&status).unwrap(), expected);
    }

    #[test]
    fn a_report_is_a_status_with_more_fields_that_older_releases_lack() {
        let mut json = serde_json::to_value(example(&[Some(1)])).unwrap();
        let old: Report = serde_json::from_value(json.clone()).unwrap();
        assert!(old.status == example(&[Some(1)]) && old.behind.is_none() && old.stops.is_none());
        json["behind"] = "why".into();
        json["stops"] = serde_json::json!([{"node": 1, "refusal": null}, {"node": 2, "refusal": "why"}]);
        let new: Report = serde_json::from_value(json.clone()).unwrap();
        assert_eq!(serde_json::to_value(&new).unwrap(), json);
    }

    #[test]
    fn later_versions_may_say_more() {
        let text = r#"{"node":1,"cluster":null,"version":"9","shards":2,"nodes":[],"mood":"good",
            "groups":[{"id":0,"slots":[],"leader":null,"role":"witness","term":1,"last":0,"committed":0,"applied":0}]}"#;
        let status: Status = serde_json::from_str(text).unwrap();
        assert_eq!(status.groups[0].role, Role::Other);
        assert!(!status.all_led());
    }

    #[test]
    fn leaders_are_counted() {
        assert_eq!(example(&[Some(2), Some(1), Some(2), None]).leads_most(), Some(2));
        assert_eq!(example(&[Some(2), Some(1)]).leads_most(), Some(1), "of equals the lowest");
        assert_eq!(example(&[None]).leads_most(), None);
        assert!(!example(&[Some(1), None]).all_led());
        assert!(!example(&[]).all_led());
        assert!(example(&[Some(1), Some(3)]).all_led());
    }
}

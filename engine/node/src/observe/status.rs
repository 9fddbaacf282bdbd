//! A node's status, and the JSON behind `RINGRAFT STATUS`.
//!
//! The JSON is written by hand, as this package has no JSON library. `ringraft status` parses it with serde
//! (`engine/cli/src/cluster/status`), where a test pins the fields.

use std::fmt::Write;

use raft::{Config, FollowerState, FollowerStatus, GroupId, Index, NodeId, Role, Standing, Term};

use super::readiness::{self, Quorums};
use crate::base::clock::now;
use crate::base::level::Level;
use crate::directory::Directory;
use crate::directory::missing::{Missing, MissingNode};
use crate::directory::transfers::{Direction, TransferStatus};
use crate::members::{Member, Members, MoveOrder, Table};
use crate::metrics::{Counter, ShardMetrics};

/// What one node knows of itself, its groups and its cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EngineStatus {
    /// The node.
    pub node: NodeId,
    /// The cluster's id; `None` while it has not formed or this node does not belong to it yet.
    pub cluster: Option<[u8; 16]>,
    /// Every group, by id; group 0 is the node directory.
    pub groups: Vec<GroupStatus>,
    /// The nodes of the cluster, as this node's replica of group 0 has them.
    pub members: Vec<Member>,
    /// How many of the groups have, as far as this node knows, the configuration that the node directory wants. All of
    /// them, unless a change of membership is under way.
    pub groups_settled: u32,
    /// The cluster's feature level, which decides the features that its nodes may use.
    pub level: Level,
    /// The level that the cluster is moving to, or its current level.
    pub next_level: Level,
    /// The newest level that the release of each member supports, as far as this node knows.
    pub supports: Vec<(NodeId, Level)>,
    /// Snapshots on their way to and from this node, as of at most a tenth of a second ago.
    pub transfers: Vec<TransferStatus>,
    /// The number of Raft messages that this node has sent since its start. Idle groups send none.
    pub raft_messages_sent: u64,
    /// The number of heartbeats that this node's shards have sent.
    pub beats_sent: u64,
    /// The number of peer connections closed because of invalid data. Either a network or a machine corrupts traffic,
    /// or another program connects to the port.
    pub links_damaged: u64,
    /// The other nodes that this one does not reach, with the reasons.
    pub missing: Vec<MissingNode>,
    /// A sentence for operators about the missing nodes and their effect. `None`: no node is missing.
    pub waiting: Option<String>,
    /// A sentence for operators about the data that this node lacks. `None`: it has caught up in every group.
    pub behind: Option<String>,
    /// A sentence for operators about the nodes that are slow, have a broken link, or have a disk that does not answer.
    pub sick: Option<String>,
    /// The name of this node's machine.
    pub machine: String,
    /// The version of the machine that is in force.
    pub machine_version: u32,
    /// The version of the machine that each member runs, as far as this node knows.
    pub runs: Vec<(NodeId, u32)>,
}

/// One group, as one node's replica knows it. A node without a replica gives what the leader has told it, as a follower.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// This node's role in the group.
    pub role: Role,
    /// Its leader, if known.
    pub leader: Option<NodeId>,
    /// The newest term that this node has seen.
    pub term: Term,
    /// The last entry of this node's log.
    pub last: Index,
    /// The index of the last committed entry.
    pub committed: Index,
    /// The index of the last entry that this node has applied.
    pub applied: Index,
    /// The last entry in this node's newest snapshot; 0 without a snapshot. The log begins after that entry.
    pub snapshot: Index,
    /// Whether this replica takes part as it should.
    pub standing: Standing,
    /// Whether the group is idle and sends no messages.
    pub quiesced: bool,
    /// The newest configuration that this node knows.
    pub config: Config,
    /// Whether `config` is known to be committed.
    pub config_committed: bool,
    /// On the leader: how far each follower is, as of at most a second ago.
    pub followers: Vec<FollowerStatus>,
    /// Why the group has stopped on this node, if it has: at which entry, and what its state machine said.
    pub stopped: Option<String>,
    /// The first entry for which this node's machine wrote something else than its leader's, if it is not deterministic.
    pub differs_at: Option<Index>,
}

impl EngineStatus {
    #[doc(hidden)]
    pub fn of(directory: &Directory) -> EngineStatus {
        EngineStatus::by_table(directory, &directory.table())
    }

    fn by_table(directory: &Directory, table: &Table) -> EngineStatus {
        let cluster = directory.nodes.cluster();
        let missing = Missing::of(directory);
        let groups = table.founded_groups().filter_map(|id| group_status(directory, id));
        let members = directory.members();
        let supports = |node: &crate::members::Node| {
            let release = members.release(node, directory.nodes.boot(node.node));
            (node.node, release.map_or(Level::FIRST, |release| release.supports))
        };
        EngineStatus {
            node: directory.node,
            cluster: (cluster != [0; 16]).then_some(cluster),
            groups: groups.collect(),
            members: members.list(),
            level: directory.level(),
            next_level: members.next_level().max(directory.level()),
            supports: members.nodes.iter().filter(|node| node.is_identified()).map(supports).collect(),
            groups_settled: directory.groups_settled().0,
            transfers: directory.shards.iter().flat_map(|shard| shard.transfers.get()).collect(),
            raft_messages_sent: sum(directory, |metrics| &metrics.raft_messages_total),
            beats_sent: sum(directory, |metrics| &metrics.beats_total),
            links_damaged: sum(directory, |metrics| &metrics.links_damaged_total),
            waiting: missing.sentence(),
            missing: missing.nodes,
            behind: readiness::behind(directory),
            sick: directory
                .sick()
                .iter()
                .map(|(node, fitness)| format!("node {node} {fitness}"))
                .reduce(|one, next| one + "; " + &next),
            machine: directory.machine.name().to_owned(),
            machine_version: directory.machine.of_data().version,
            runs: members
                .nodes
                .iter()
                .filter_map(|node| Some((node.node, members.program(node)?.version)))
                .collect(),
        }
    }
}

fn sum(directory: &Directory, counter: impl Fn(&ShardMetrics) -> &Counter) -> u64 {
    directory.shards.iter().map(|shard| counter(&shard.metrics).get()).sum()
}

fn group_status(directory: &Directory, group: GroupId) -> Option<GroupStatus> {
    let facts = directory.groups.get(group)?;
    let members = directory.groups.members(group);
    Some(GroupStatus {
        group,
        role: facts.role,
        leader: facts.leader,
        term: facts.term,
        last: facts.last,
        committed: facts.committed,
        applied: facts.applied,
        snapshot: facts.snapshot,
        standing: facts.standing,
        quiesced: facts.quiesced,
        config: members.config.clone(),
        config_committed: members.committed,
        followers: members.followers.clone(),
        stopped: members.stopped.clone(),
        differs_at: members.differs_at,
    })
}

/// The status of this node as JSON.
pub fn node_status(directory: &Directory) -> String {
    let mut out = String::new();
    write_status(&mut out, directory, &directory.table()).expect("writing into a string cannot fail");
    out
}

/// Writes the groups and their moves from one `table`, because tools compare them and shard 0 can take a new table at any time.
fn write_status(out: &mut String, directory: &Directory, table: &Table) -> std::fmt::Result {
    let status = &EngineStatus::by_table(directory, table);
    write!(out, "{{\"node\":{},\"cluster\":", status.node)?;
    write_text(out, status.cluster.map(|id| crate::data_dir::ClusterId(id).to_string()).as_deref())?;
    let placement = directory.placement;
    let version = env!("CARGO_PKG_VERSION");
    write!(out, ",\"version\":\"{version}\",\"shards\":{},\"groups\":[", placement.shards)?;
    for (place, group) in status.groups.iter().enumerate() {
        out.push_str(if place > 0 { "," } else { "" });
        let role =
            if table.placing.holds(group.group, status.node) { role(status.node, group) } else { "guest" };
        write_group(out, role, group, table.ranges.slots(group.group))?;
    }
    out.push_str("],\"nodes\":[");
    for (place, node) in directory.nodes.all().iter().enumerate() {
        let comma = if place > 0 { "," } else { "" };
        let reachable = directory.nodes.is_reachable(node.node);
        let (id, host, port) = (node.node, &node.peer_host, node.peer_port);
        write!(out, "{comma}{{\"id\":{id},\"peer\":\"{host}:{port}\",\"client\":")?;
        match node.client_port {
            0 => out.push_str("null"),
            port => write!(out, "\"{}:{port}\"", node.client_host)?,
        }
        write!(out, ",\"reachable\":{reachable}}}")?;
    }
    out.push_str("],\"members\":");
    write_members(out, &directory.members())?;
    write!(out, ",\"level\":{},\"next_level\":{},\"supports\":[", status.level, status.next_level)?;
    for (place, (node, level)) in status.supports.iter().enumerate() {
        write!(out, "{}{{\"node\":{node},\"level\":{level}}}", if place > 0 { "," } else { "" })?;
    }
    write!(out, "],\"groups_settled\":{},\"transfers\":[", status.groups_settled)?;
    for (place, transfer) in status.transfers.iter().enumerate() {
        out.push_str(if place > 0 { "," } else { "" });
        write_transfer(out, transfer)?;
    }
    out.push(']');
    let EngineStatus { raft_messages_sent, beats_sent, links_damaged, .. } = status;
    write!(out, ",\"raft_messages_sent\":{raft_messages_sent},\"beats_sent\":{beats_sent}")?;
    write!(out, ",\"links_damaged\":{links_damaged},\"missing\":[")?;
    for (place, MissingNode { node, address, reason }) in status.missing.iter().enumerate() {
        let comma = if place > 0 { "," } else { "" };
        write!(out, "{comma}{{\"id\":{node},\"peer\":")?;
        write_text(out, address.as_deref())?;
        out.push_str(",\"reason\":");
        write_text(out, Some(reason))?;
        out.push('}');
    }
    out.push_str("],\"waiting\":");
    write_text(out, status.waiting.as_deref())?;
    out.push_str(",\"behind\":");
    write_text(out, status.behind.as_deref())?;
    out.push_str(",\"sick\":");
    write_text(out, status.sick.as_deref())?;
    write_machine(out, directory, status)?;
    write_table(out, table, directory.placement.groups)?;
    let quorums = Quorums::of(directory, now());
    super::placing::write(out, directory, table, &quorums)?;
    out.push_str(",\"stops\":[");
    for (place, node) in directory.nodes.all().iter().enumerate() {
        write!(out, "{}{{\"node\":{},\"refusal\":", if place > 0 { "," } else { "" }, node.node)?;
        write_text(out, quorums.need(node.node).as_deref())?;
        out.push('}');
    }
    out.push_str("],\"metrics\":{");
    for (place, (name, value)) in crate::observe::metrics::all(directory).into_iter().enumerate() {
        write!(out, "{}\"{name}\":{value}", if place > 0 { "," } else { "" })?;
    }
    out.push_str("}}");
    Ok(())
}

/// Writes the field `table` once groups have split or merged, and the `first_keys` of a growing map.
fn write_table(out: &mut String, table: &Table, founded: u32) -> std::fmt::Result {
    if table.version == 0 {
        return Ok(());
    }
    if table.bounds.is_some() {
        out.push_str(",\"first_keys\":{");
        for (place, (group, first)) in table.key_ranges().enumerate() {
            write!(out, "{}\"{group}\":", if place > 0 { "," } else { "" })?;
            write_text(out, Some(&crate::members::key_text(first)))?;
        }
        out.push('}');
    }
    write!(out, ",\"table\":{{\"version\":{},", table.version)?;
    if table.bounds.is_some() {
        write!(out, "\"founded\":{founded},\"last_range\":{},", table.last_group())?;
    }
    out.push_str("\"move\":");
    let Some(MoveOrder { from, to, slots }) = &table.order else { return out.write_str("null}") };
    let (all, left) = (slots.len(), table.left_to_move().len());
    write!(out, "{{\"from\":{from},\"to\":{to},\"slots\":{all},\"slots_left\":{left}}}}}")
}

/// Writes the field `machine`, if the node runs a program's machine.
fn write_machine(out: &mut String, directory: &Directory, status: &EngineStatus) -> std::fmt::Result {
    let Some(machine) = directory.machine.of_data().of_program() else { return Ok(()) };
    out.push_str(",\"machine\":{\"name\":");
    write_text(out, Some(&machine.name))?;
    let first = machine.first.map_or("null".to_owned(), |first| first.to_string());
    let runs = status.runs.iter().map(|(node, version)| format!("{{\"node\":{node},\"version\":{version}}}"));
    let differs = |of: &GroupStatus| {
        Some(format!("{{\"node\":{},\"group\":{},\"entry\":{}}}", status.node, of.group, of.differs_at?))
    };
    let (runs, differs) =
        (Vec::from_iter(runs).join(","), Vec::from_iter(status.groups.iter().filter_map(differs)).join(","));
    write!(
        out,
        ",\"version\":{},\"first\":{first},\"runs\":[{runs}],\"differs\":[{differs}]}}",
        machine.version
    )
}

/// Writes a text as an escaped JSON string, or `null`.
pub(super) fn write_text(out: &mut String, text: Option<&str>) -> std::fmt::Result {
    let Some(text) = text else { return out.write_str("null") };
    out.push('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => write!(out, "\\{letter}")?,
            letter if letter.is_control() => write!(out, "\\u{:04x}", u32::from(letter))?,
            letter => out.push(letter),
        }
    }
    out.push('"');
    Ok(())
}

fn write_group(
    out: &mut String,
    role: &str,
    group: &GroupStatus,
    slots: std::ops::Range<u16>,
) -> std::fmt::Result {
    write!(out, "{{\"id\":{},\"slots\":[", group.group)?;
    if !slots.is_empty() {
        write!(out, "[{},{}]", slots.start, slots.end - 1)?;
    }
    let leader = group.leader.map_or("null".to_owned(), |node| node.to_string());
    write!(out, "],\"leader\":{leader},\"role\":\"{role}\",\"term\":{}", group.term)?;
    write!(out, ",\"last\":{},\"committed\":{},\"applied\":{}", group.last, group.committed, group.applied)?;
    write!(out, ",\"snapshot\":{},\"quiesced\":{},\"config\":{{", group.snapshot, group.quiesced)?;
    let Config { voters, outgoing, learners, learners_next } = &group.config;
    write_ids(out, "voters", voters)?;
    for (name, ids) in [("outgoing", outgoing), ("learners", learners), ("learners_next", learners_next)] {
        out.push(',');
        write_ids(out, name, ids)?;
    }
    write!(out, ",\"committed\":{}}},\"followers\":[", group.config_committed)?;
    for (place, follower) in group.followers.iter().enumerate() {
        let state = match follower.state {
            FollowerState::Probe => "probe",
            FollowerState::Replicate => "replicate",
            FollowerState::Snapshot => "snapshot",
        };
        let FollowerStatus { node, matched, next, inflight_bytes, learner, .. } = follower;
        let comma = if place > 0 { "," } else { "" };
        write!(
            out,
            "{comma}{{\"node\":{node},\"state\":\"{state}\",\"learner\":{learner},\"matched\":{matched}"
        )?;
        write!(out, ",\"next\":{next},\"inflight_bytes\":{inflight_bytes}}}")?;
    }
    out.push_str("],\"stopped\":");
    write_text(out, group.stopped.as_deref())?;
    out.push('}');
    Ok(())
}

fn write_transfer(out: &mut String, transfer: &TransferStatus) -> std::fmt::Result {
    let TransferStatus { group, id, direction, bytes_done, bytes } = transfer;
    let (to, from) = match *direction {
        Direction::To(to) => (Some(to), None),
        Direction::From(from) => (None, from),
    };
    let node = |node: Option<NodeId>| node.map_or("null".to_owned(), |node| node.to_string());
    write!(out, "{{\"group\":{group},\"to\":{},\"from\":{},\"snapshot\":{}", node(to), node(from), id.index)?;
    write!(out, ",\"bytes_done\":{bytes_done},\"bytes\":{bytes}}}")
}

fn role(node: NodeId, group: &GroupStatus) -> &'static str {
    match (group.standing, group.role) {
        (Standing::Joining, _) => "joining",
        (Standing::Recovering, _) => "recovering",
        (Standing::Faulted, _) => "faulted",
        (_, Role::Leader) => "leader",
        (_, Role::Follower) if !group.config.is_voter(node) => "learner",
        (_, Role::Follower) => "follower",
        (_, Role::Candidate | Role::PreCandidate) => "candidate",
    }
}

fn write_ids(out: &mut String, name: &str, ids: &[NodeId]) -> std::fmt::Result {
    write!(out, "\"{name}\":[")?;
    for (place, id) in ids.iter().enumerate() {
        write!(out, "{}{id}", if place > 0 { "," } else { "" })?;
    }
    out.push(']');
    Ok(())
}

/// The node directory as JSON: the answer of `RINGRAFT MEMBER LIST`.
pub fn members_json(members: &Members) -> String {
    let mut out = String::new();
    write_members(&mut out, members).expect("writing into a string cannot fail");
    out
}

fn write_members(out: &mut String, members: &Members) -> std::fmt::Result {
    out.push('[');
    for (place, member) in members.list().iter().enumerate() {
        let comma = if place > 0 { "," } else { "" };
        let Member { node, incarnation, peer, client, shards, state } = member;
        write!(out, "{comma}{{\"id\":{node},\"incarnation\":\"{incarnation:016x}\",\"peer\":\"{peer}\"")?;
        match client {
            None => out.push_str(",\"client\":null"),
            Some(client) => write!(out, ",\"client\":\"{client}\"")?,
        }
        write!(out, ",\"shards\":{shards},\"state\":\"{}\"}}", state.word())?;
    }
    out.push(']');
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::access::Access;
    use crate::address_book::{AddressBook, SystemNames};
    use crate::base::placement::Placement;

    #[test]
    fn a_status_keeps_to_its_table_when_the_node_takes_a_newer_one() {
        let (mut old, mut new) = (Table::founded(2), Table::founded(3));
        (old.version, new.version, new.placing.version) = (1, 2, 1);
        let addresses = AddressBook::new(NodeId(1), Vec::new(), Arc::new(SystemNames));
        let placement = Placement { shards: 2, groups: 2 };
        let directory = Directory::new(NodeId(1), (placement, old.clone()), addresses, Access::default());
        directory.set_table(&Arc::new(new));
        let mut begun_before = String::new();
        write_status(&mut begun_before, &directory, &old).unwrap();
        for news in [r#"{"id":3,"slots""#, r#""table":{"version":2,"#, r#""placing":"#] {
            assert!(!begun_before.contains(news) && node_status(&directory).contains(news), "{news}");
        }
    }
}

//! A [`Status`] for people.

use super::table::FirstKeys;
use super::{FollowerStatus, GroupStatus, Role, Status, TransferStatus};
use tool::terminal::output;
use tool::terminal::quantity::grouped;

/// A heading, the members, the groups. `behind` is the sentence about the data that the node lacks.
pub(super) fn tables(status: &Status, keys: &FirstKeys, notes: Option<&str>) -> String {
    let cluster = status.cluster.as_deref().unwrap_or("not formed");
    let Status { node, version, shards, .. } = status;
    let led = status.groups.iter().filter(|group| group.leader.is_some()).count();
    format!(
        "node {node} of cluster {cluster}, ringraft {version}, {shards} shards, {led} of {} groups led\n{}{}{}{}{}{}{}{}\n{}",
        status.groups.len(),
        levels(status),
        status.waiting.as_ref().map(|waiting| format!("{waiting}\n")).unwrap_or_default(),
        notes.map(|notes| format!("{notes}\n")).unwrap_or_default(),
        stopped(status),
        change(status),
        transfers(status),
        transactions(status),
        nodes(status),
        groups(status, keys),
    )
}

/// A line about the cluster's feature level, and what a higher level still needs.
pub(crate) fn levels(status: &Status) -> String {
    let Status { level, next_level, supports, .. } = status;
    let common = supports.iter().map(|support| support.level).min().unwrap_or(*level);
    let older = supports.iter().filter(|support| support.level == common);
    let older: Vec<String> = older.map(|support| support.node.to_string()).collect();
    let newest = supports.iter().map(|support| support.level).max().unwrap_or(*level);
    if next_level > level {
        format!("feature level {level}, goes to {next_level} once all nodes are prepared\n")
    } else if common > *level {
        format!(
            "feature level {level}; all nodes support {common}: `ringraft upgrade --to {common}` raises it\n"
        )
    } else if newest > *level {
        let nodes = if older.len() == 1 { "node" } else { "nodes" };
        // A node that has just started counts as of the first level until it has told its release.
        match (older.join(", "), common < *level) {
            (older, true) => {
                format!("feature level {level}; the release of {nodes} {older} is not known yet\n")
            }
            (older, false) => {
                format!("feature level {level}; {nodes} {older} must be updated before {newest}\n")
            }
        }
    } else {
        String::new()
    }
}

/// A line for each group that has stopped on the answering node.
fn stopped(status: &Status) -> String {
    let line = |group: &GroupStatus| {
        let reason = group.stopped.as_ref()?;
        Some(format!("group {} has stopped on this node: {reason}\n", group.id))
    };
    status.groups.iter().filter_map(line).collect()
}

/// A line about the change of membership that is under way, if one is.
fn change(status: &Status) -> String {
    let changing = status.members.iter().filter(|member| member.state != "active");
    let changing: Vec<String> =
        changing.map(|member| format!("node {} is {}", member.id, member.state)).collect();
    match changing.is_empty() {
        true => String::new(),
        false => format!(
            "{}: {} of {} groups are done\n",
            changing.join(", "),
            status.groups_settled,
            status.groups.len()
        ),
    }
}

/// A line for each snapshot that is on its way.
fn transfers(status: &Status) -> String {
    let line = |transfer: &TransferStatus| {
        let node = |node: Option<u16>| node.map_or("nobody".to_owned(), |node| format!("node {node}"));
        let way = match transfer.to {
            Some(_) => format!("to {}", node(transfer.to)),
            None => format!("from {}", node(transfer.from)),
        };
        let percent = 100 * transfer.bytes_done / transfer.bytes.max(1);
        let (group, snapshot, bytes) = (transfer.group, grouped(transfer.snapshot), grouped(transfer.bytes));
        format!("group {group}: a snapshot of entry {snapshot}, {bytes} bytes, {way}: {percent} %\n")
    };
    status.transfers.iter().map(line).collect()
}

/// A line about the transactions over groups while there are any, and one about the keys that they hold without an outcome.
fn transactions(status: &Status) -> String {
    let counts = ["open_transactions", "locked_keys", "parked_requests", "stuck_keys"];
    let counts @ [open, locked, waiting, stuck] =
        counts.map(|name| status.metrics.get(&format!("ringraft_{name}")).copied().unwrap_or(0));
    if counts == [0; 4] {
        return String::new();
    }
    let line =
        format!("transactions over groups: {open} open, {locked} keys locked, {waiting} requests waiting\n");
    match stuck {
        0 => line,
        _ => {
            format!("{line}{stuck} keys stay locked until another group of their transaction has a quorum\n")
        }
    }
}

fn nodes(status: &Status) -> comfy_table::Table {
    let mut table = output::table(&["node", "client", "peer", "leads", "reachable"]);
    for node in &status.nodes {
        let leads = status.groups.iter().filter(|group| group.leader == Some(node.id)).count();
        let client = node.client.as_deref().unwrap_or("-");
        let reachable = if node.reachable { "yes" } else { "no" };
        table.add_row([&node.id.to_string(), client, &node.peer, &leads.to_string(), reachable]);
    }
    table
}

fn groups(status: &Status, keys: &FirstKeys) -> comfy_table::Table {
    let mut table = output::table(&[
        "group",
        keys.heading(),
        "leader",
        "here",
        "members",
        "followers",
        "term",
        "last",
        "committed",
        "applied",
        "snapshot",
    ]);
    for group in &status.groups {
        let leader = group.leader.map_or("-".to_owned(), |node| node.to_string());
        let is_guest = group.role == Role::Other && !group.config.voters.contains(&status.node);
        table.add_row([
            group.id.to_string(),
            keys.owned_by(group),
            leader,
            if is_guest { "guest" } else { role(group.role) }.to_owned(),
            members(group),
            followers(group),
            grouped(group.term),
            grouped(group.last),
            grouped(group.committed),
            grouped(group.applied),
            grouped(group.snapshot),
        ]);
    }
    output::align_numbers(&mut table, 6);
    table
}

/// Voters, the voters before them while they change, and learners: `1 2 3 -> 1 2 4 +5`.
pub(crate) fn members(group: &GroupStatus) -> String {
    let words = |ids: &[u16]| ids.iter().map(u16::to_string).collect::<Vec<_>>().join(" ");
    let config = &group.config;
    let mut shown = words(&config.voters);
    if !config.outgoing.is_empty() {
        shown = format!("{} -> {shown}", words(&config.outgoing));
    }
    config.learners.iter().for_each(|learner| shown.push_str(&format!(" +{learner}")));
    shown
}

/// The leader's followers, each with the entries that it lacks, or its state if that is not `replicate`: `2 3(-120)
/// 4(snapshot)`.
fn followers(group: &GroupStatus) -> String {
    // The followers' figures are up to a second older than `committed`. What was committed then had reached a voter.
    let voters = group.followers.iter().filter(|follower| !follower.learner);
    let committed = voters.map(|voter| voter.matched).max().unwrap_or(u64::MAX).min(group.committed);
    let word = |follower: &FollowerStatus| {
        let FollowerStatus { node, state, matched, .. } = follower;
        match committed.saturating_sub(*matched) {
            _ if state != "replicate" => format!("{node}({state})"),
            0 => node.to_string(),
            lacks => format!("{node}(-{})", grouped(lacks)),
        }
    };
    group.followers.iter().map(word).collect::<Vec<_>>().join(" ")
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
        Role::Recovering => "recovering",
        Role::Faulted => "faulted",
        Role::Other => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::super::{MemberStatus, SupportStatus, example};
    use super::*;

    fn tables(status: &Status) -> String {
        super::tables(status, &FirstKeys::default(), None)
    }

    #[test]
    fn a_change_of_members_is_shown_with_its_progress() {
        let mut status = example(&[Some(1), Some(2)]);
        assert!(!tables(&status).contains("are done"));
        status.groups_settled = 1;
        status.members.push(MemberStatus {
            id: 4,
            incarnation: "00000000000000ff".into(),
            peer: "127.0.0.1:7401".into(),
            client: None,
            shards: 1,
            state: "joining".into(),
        });
        let group = &mut status.groups[0];
        group.config.learners = vec![4];
        for (node, state, matched) in [(2, "replicate", 119), (3, "replicate", 19), (4, "snapshot", 0)] {
            let (state, next) = (state.to_string(), matched + 1);
            group.followers.push(FollowerStatus {
                node,
                state,
                learner: node == 4,
                matched,
                next,
                inflight_bytes: 0,
            });
        }
        group.config.outgoing = vec![1, 2];
        let shown = tables(&status);
        assert!(shown.contains("\nnode 4 is joining: 1 of 2 groups are done\n"), "{shown}");
        assert!(shown.contains("1 2 -> 1 2 3 +4"), "{shown}");
        assert!(shown.contains("2 3(-100) 4(snapshot)"), "{shown}");
        status.groups[0].committed += 1000;
        assert!(
            tables(&status).contains("2 3(-100) 4(snapshot)"),
            "entries after the followers' figures are no lag"
        );
    }

    #[test]
    fn locked_keys_are_shown_while_there_are_any() {
        let mut status = example(&[Some(1)]);
        assert!(!tables(&status).contains("locked"));
        status.metrics.extend([("ringraft_locked_keys".into(), 3), ("ringraft_stuck_keys".into(), 2)]);
        assert!(tables(&status).contains("0 open, 3 keys locked, 0 requests waiting\n2 keys stay locked"));
    }

    #[test]
    fn an_update_under_way_is_shown_with_what_is_to_be_done() {
        let shown = |level, next_level, supported: [u16; 3]| {
            let nodes = (1..).zip(supported);
            let supports = nodes.map(|(node, level)| SupportStatus { node, level }).collect();
            levels(&Status { level, next_level, supports, ..example(&[Some(1)]) })
        };
        assert_eq!(shown(2, 2, [2, 2, 2]), "");
        assert_eq!(shown(2, 2, [3, 1, 3]), "feature level 2; the release of node 2 is not known yet\n");
        assert_eq!(shown(1, 1, [1, 2, 1]), "feature level 1; nodes 1, 3 must be updated before 2\n");
        assert_eq!(
            shown(1, 1, [2, 2, 2]),
            "feature level 1; all nodes support 2: `ringraft upgrade --to 2` raises it\n"
        );
        assert_eq!(shown(1, 2, [2, 2, 2]), "feature level 1, goes to 2 once all nodes are prepared\n");
    }

    #[test]
    fn a_group_that_has_stopped_is_shown_with_its_entry() {
        let mut status = example(&[Some(2), Some(2)]);
        status.groups[1].stopped = Some("at entry 7@2: the state machine does not know the command".into());
        let shown = tables(&status);
        assert!(
            shown.contains("\ngroup 1 has stopped on this node: at entry 7@2: the state machine does not"),
            "{shown}"
        );
    }

    #[test]
    fn missing_nodes_are_shown_on_top() {
        let mut status = example(&[None]);
        status.waiting = Some("waiting for node 2 (127.0.0.1:7201: connection refused)".into());
        let shown = tables(&status);
        let second = shown.lines().nth(1);
        assert_eq!(second, status.waiting.as_deref(), "{shown}");
    }

    #[test]
    fn the_tables_show_members_and_groups() {
        let shown = tables(&example(&[Some(2), None, Some(2)]));
        assert!(shown.starts_with("node 1 of cluster 5eed, ringraft 0.1.0, 1 shards, 2 of 3 groups led\n"));
        let words =
            |line: &str| line.split_whitespace().filter(|word| *word != "│").collect::<Vec<_>>().join(" ");
        let rows: Vec<String> = shown.lines().map(words).collect();
        for row in [
            "2 127.0.0.1:6201 127.0.0.1:7201 2 yes",
            "3 - 127.0.0.1:7301 0 no",
            "1 100-199 - follower 1 2 3 3 120 119 118 100",
        ] {
            assert!(rows.iter().any(|shown| shown == row), "{row:?} is not in\n{shown}");
        }
    }
}

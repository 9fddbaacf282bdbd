//! What speaks against a change of the members or the groups, and what such a change waits for.

use std::net::SocketAddr;

use tool::terminal::exit::Failure;

use super::status::{self, Status};

/// Refuses the removal of a voter that answers beside one that does not, unless it `is_forced`. Warns of too few copies.
pub(super) fn check_removal(
    targets: &[SocketAddr],
    status: &Status,
    node: u16,
    is_forced: bool,
) -> Result<(), Failure> {
    let staying = Vec::from_iter(
        status.members.iter().filter(|member| member.state != "leaving").map(|member| member.id),
    );
    if !staying.contains(&node) || staying.len() == 1 {
        return Ok(());
    }
    let is_missing = |id: &u16| status.missing.iter().any(|missing| missing.id == *id);
    let mut beside = status
        .groups
        .iter()
        .map(|group| &group.config.voters)
        .filter(|voters| voters.contains(&node))
        .flatten();
    if let Some(dead) = beside.find(|id| is_missing(id)).filter(|_| !is_forced && !is_missing(&node)) {
        return Err(Failure::usage(format!(
            "node {node} answers, and node {dead} does not: remove node {dead} or bring it back first, or give --force if node {node} is meant"
        )));
    }
    let wanted = status::placing(targets)?
        .and_then(|placing| placing.replicas)
        .unwrap_or(*node::members::REPLICAS.start());
    if staying.len() <= wanted.into() {
        eprintln!(
            "ringraft: warning: without node {node} the data has {} of {wanted} copies, until a node is added",
            staying.len() - 1
        );
    }
    Ok(())
}

/// What holds a change up, as the end of a sentence. It is empty if nothing is known to.
pub(super) fn waits_for(targets: &[SocketAddr]) -> String {
    let Ok(status) = status::fetch(targets) else { return String::new() };
    let is_leaving = |id| status.members.iter().any(|member| member.id == id && member.state == "leaving");
    let leaderless = status.groups.iter().filter(|group| group.leader.is_none());
    let mut reasons = Vec::from_iter(
        leaderless
            .take(8)
            .map(|group| format!("a quorum of group {} (nodes {})", group.id, status::members(group))),
    );
    reasons.extend(
        status
            .missing
            .iter()
            .filter(|node| !is_leaving(node.id))
            .map(|node| format!("node {}, which does not answer", node.id)),
    );
    if let Ok(Some(placing)) = status::placing(targets) {
        reasons.extend(
            placing
                .nodes
                .iter()
                .filter(|holding| holding.is_disk_full)
                .map(|holding| format!("room on node {}", holding.node)),
        );
        let is_idle = placing.moves.is_empty()
            && placing.replicas.is_some_and(|replicas| placing.nodes.len() > replicas.into());
        let stuck = placing
            .nodes
            .iter()
            .filter(|holding| is_idle && holding.replicas > 0 && is_leaving(holding.node));
        reasons.extend(stuck.map(|holding| {
            format!("a node with room, in the right zone, for the replicas of node {}", holding.node)
        }));
    }
    if reasons.is_empty() {
        String::new()
    } else {
        format!("; it may wait for {}", reasons.join(", and for "))
    }
}

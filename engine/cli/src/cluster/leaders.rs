//! Finds each group's leader, in such a way that a backup misses no write that was acknowledged before it began.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::thread;

use crate::arguments::settings::Address;
use crate::cluster::status::{self, GroupStatus, Role, Status};
use tool::terminal::exit::Failure;

/// The statuses of all nodes that answer.
pub struct Look {
    nodes: BTreeMap<u16, (SocketAddr, Status)>,
}

/// A group's leader.
pub struct Leader {
    pub(crate) node: u16,
    /// Its client address. The node passes requests for files on to the shard that has the group.
    pub(crate) address: SocketAddr,
    /// The leader's last index. All writes that were acknowledged before this look are at or below it.
    pub(crate) last: u64,
    pub(crate) slots: Vec<(u16, u16)>,
    /// The group's other voters: they have the same state in files of their own.
    pub(crate) others: Vec<u16>,
}

impl Look {
    /// Asks the targets, then the other nodes they name.
    ///
    /// # Errors
    /// `Unavailable`: no node answers. `Failed`: the targets are not of one cluster.
    pub(crate) fn of(targets: &[SocketAddr]) -> Result<Look, Failure> {
        let mut nodes = BTreeMap::new();
        let mut silent = Vec::new();
        ask_all(targets, &mut nodes, &mut silent);
        let named: Vec<SocketAddr> = nodes
            .values()
            .flat_map(|(_, status)| &status.nodes)
            .filter(|node| !nodes.contains_key(&node.id))
            .filter_map(|node| node.client.as_deref()?.parse::<Address>().ok()?.resolve().ok())
            .collect();
        let mut named: Vec<SocketAddr> = named.into_iter().filter(|named| !targets.contains(named)).collect();
        named.sort_unstable();
        named.dedup();
        ask_all(&named, &mut nodes, &mut Vec::new());
        let clusters = || nodes.values().map(|(_, status)| &status.cluster);
        let Some(first) = clusters().next() else {
            return Err(Failure::unavailable(format!("no status: {}", silent.join("; "))));
        };
        if clusters().any(|cluster| cluster != first) {
            return Err(Failure::failed("the targets are nodes of different clusters"));
        }
        Ok(Look { nodes })
    }

    /// Builds a look from statuses, each with the address that it came from.
    #[cfg(feature = "simulation")]
    pub fn of_statuses(statuses: impl IntoIterator<Item = (SocketAddr, Status)>) -> Look {
        let nodes = statuses.into_iter().map(|(address, status)| (status.node, (address, status)));
        Look { nodes: nodes.collect() }
    }

    /// The cluster's id; none before it has formed.
    pub fn cluster(&self) -> Option<String> {
        self.nodes.values().find_map(|(_, status)| status.cluster.clone())
    }

    /// The addresses of the nodes that have answered.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.values().map(|(address, _)| *address).collect()
    }

    /// Those nodes with their addresses, the one that leads most groups first.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (u16, SocketAddr)> {
        let mut all: Vec<_> = self.nodes.iter().collect();
        all.sort_by_key(|(_, (_, status))| {
            std::cmp::Reverse(status.groups.iter().filter(|group| group.role == Role::Leader).count())
        });
        all.into_iter().map(|(node, (address, _))| (*node, *address))
    }

    /// The groups that hold keys.
    pub fn groups(&self) -> Vec<u32> {
        let all = self.nodes.values().flat_map(|(_, status)| &status.groups).map(|group| group.id);
        let mut all: Vec<u32> = all.filter(|id| *id > 0).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Whether some node that has answered knows a leader of `group`.
    pub(crate) fn hears_of_leader(&self, group: u32) -> bool {
        self.nodes
            .values()
            .flat_map(|(_, status)| &status.groups)
            .any(|known| known.id == group && known.leader.is_some())
    }

    /// The leader of `group` in the newest term that a majority of its voters reports. A leader that was replaced
    /// without knowing it does not count, as it lacks the writes that its successor has acknowledged.
    ///
    /// # Errors
    /// The reason why no leader is known.
    pub fn leader(&self, group: u32) -> Result<Leader, String> {
        let of_group = |status: &Status| status.groups.iter().find(|known| known.id == group).cloned();
        let all = self.nodes.iter().filter_map(|(node, (at, status))| Some((*node, *at, of_group(status)?)));
        let all: Vec<(u16, SocketAddr, GroupStatus)> = all.collect();
        let newest = all.iter().map(|(_, _, known)| known.term).max();
        let leads = |known: &GroupStatus| known.role == Role::Leader && Some(known.term) == newest;
        let Some((node, at, known)) = all.iter().find(|(_, _, known)| leads(known)) else {
            return Err(format!("group {group} has no leader"));
        };
        let asked = |voter: &&u16| all.iter().any(|(node, ..)| node == *voter);
        let is_majority = |voters: &[u16]| voters.iter().filter(asked).count() * 2 > voters.len();
        if !is_majority(&known.config.voters)
            || !(known.config.outgoing.is_empty() || is_majority(&known.config.outgoing))
        {
            return Err(format!(
                "too few of the nodes {:?} answer to know who leads group {group}",
                known.config.voters
            ));
        }
        Ok(Leader {
            node: *node,
            address: *at,
            last: known.last,
            slots: known.slots.clone(),
            others: known.config.voters.iter().copied().filter(|voter| voter != node).collect(),
        })
    }
}

/// Asks all nodes in parallel, so that silent nodes cost only one timeout.
fn ask_all(
    addresses: &[SocketAddr],
    nodes: &mut BTreeMap<u16, (SocketAddr, Status)>,
    silent: &mut Vec<String>,
) {
    let ask = |address: &SocketAddr| (*address, status::fetch(&[*address]));
    let answers: Vec<(SocketAddr, Result<Status, Failure>)> = thread::scope(|scope| {
        let asked: Vec<_> = addresses.iter().map(|address| scope.spawn(move || ask(address))).collect();
        asked.into_iter().filter_map(|thread| thread.join().ok()).collect()
    });
    for (address, answer) in answers {
        match answer {
            Ok(status) => {
                nodes.entry(status.node).or_insert((address, status));
            }
            Err(failure) => silent.push(failure.error.to_string()),
        }
    }
}

/// The targets and, behind them, the other nodes that answer now. A tool goes on at those if its targets fail.
pub(crate) fn with_other_nodes(targets: &[SocketAddr]) -> Result<Vec<SocketAddr>, Failure> {
    let others = Look::of(targets)?.addresses().into_iter().filter(|node| !targets.contains(node));
    Ok(targets.iter().copied().chain(others).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::status::example;

    /// A look at the example's group 0, from each node's term and whether the node leads.
    fn look(said: &[(u16, u64, bool)]) -> Look {
        let nodes = said.iter().map(|(node, term, leads)| {
            let mut status = example(&[Some(1)]);
            (status.node, status.shards) = (*node, 2);
            status.groups[0].id = 4;
            status.groups[0].term = *term;
            status.groups[0].role = if *leads { Role::Leader } else { Role::Follower };
            (*node, (SocketAddr::from(([127, 0, 0, 1], 6001 + node * 100)), status))
        });
        Look { nodes: nodes.collect() }
    }

    #[test]
    fn the_leader_of_the_newest_term_that_a_majority_knows_is_asked() {
        let found = look(&[(1, 3, true), (2, 3, false)]).leader(4).unwrap();
        assert_eq!((found.node, found.address.port(), found.last), (1, 6101, 120));
        assert!(!found.others.is_empty() && !found.others.contains(&1));
        let replaced = look(&[(1, 3, true), (2, 4, true), (3, 4, false)]).leader(4).unwrap();
        assert_eq!(replaced.node, 2);
    }

    #[test]
    fn a_leader_that_may_have_been_replaced_is_none() {
        assert!(look(&[(1, 3, true)]).leader(4).is_err_and(|why| why.contains("too few")));
        assert!(look(&[(1, 3, true), (2, 4, false)]).leader(4).is_err_and(|why| why.contains("no leader")));
        assert!(look(&[(2, 3, false), (3, 3, false)]).leader(4).is_err_and(|why| why.contains("no leader")));
        assert!(look(&[(1, 3, true), (2, 3, false)]).leader(9).is_err());
    }
}

//! A cluster of [`Map`] nodes on loopback, which is loaded through the remote client.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use ringraft::Map;
use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::{GroupStatus, NodeStatus, Process, Spec, free_ports};

use super::map_node::READY;
use super::{ANSWER_TIME_MAX, LEADER_TIME};
use crate::callers::{Callers, Load};
use crate::cell::Target;
use crate::load::{Run, Shape};

/// A running cluster. Dropping it kills it.
pub(super) struct MapCluster {
    /// The client addresses, from node 1 on.
    addresses: Vec<SocketAddr>,
    processes: Vec<Process>,
    callers: Callers,
}

impl MapCluster {
    /// Starts this program once for each node, in a directory that the caller keeps, and waits until all serve.
    pub(super) fn start(dir: &Path, nodes: usize, callers: Callers) -> anyhow::Result<MapCluster> {
        let address = || SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)));
        let peers: Vec<String> = (1..=nodes).map(|node| format!("{node}={}", address())).collect();
        let addresses: Vec<SocketAddr> = (0..nodes).map(|_| address()).collect();
        let mut processes = Vec::new();
        for (node, client) in (1..=nodes).zip(&addresses) {
            let name = format!("map-{node}");
            let args = ["map-node".to_owned(), node.to_string(), peers.join(","), client.to_string()];
            let spec = Spec {
                program: std::env::current_exe()?,
                args: args.into_iter().map(OsString::from).chain([dir.join(&name).into()]).collect(),
                log: dir.join(format!("{name}.log")),
                name,
            };
            processes.push(Process::start(spec).map_err(anyhow::Error::msg)?);
        }
        for process in &mut processes {
            process.wait_line(READY, Instant::now() + LEADER_TIME).map_err(anyhow::Error::msg)?;
        }
        Ok(MapCluster { addresses, processes, callers })
    }

    fn replicas(&self) -> Option<Vec<GroupStatus>> {
        self.addresses.iter().map(|address| replica(*address).ok()).collect()
    }

    /// The address of the leader, once all nodes agree on it.
    fn leader(&self) -> anyhow::Result<SocketAddr> {
        let agreed = || {
            let replicas = self.replicas()?;
            let leader = replicas.first()?.leader?;
            let (_, address) = (1..).zip(&self.addresses).find(|(node, _)| *node == leader)?;
            replicas.iter().all(|replica| replica.leader == Some(leader)).then_some(*address)
        };
        poll::until_some(Instant::now() + LEADER_TIME, agreed)
            .context("the map has no leader that all nodes name")
    }

    /// Writes every key, then reads all of them.
    pub(super) fn fill(&self) -> anyhow::Result<()> {
        let leader = self.leader()?;
        self.callers.fill(async || connect(leader).await)
    }
}

async fn connect(node: SocketAddr) -> anyhow::Result<Map> {
    Ok(ringraft::Client::to([node]).connect().await?.map()?)
}

/// The state of a node's replica of the map.
fn replica(node: SocketAddr) -> anyhow::Result<GroupStatus> {
    let answer = Client::connect(node, ANSWER_TIME_MAX)?.line("RINGRAFT STATUS")?;
    let Value::Bulk(text) = answer else { bail!("{node} answered {answer:?}") };
    let status = NodeStatus::parse(&String::from_utf8_lossy(&text)).map_err(anyhow::Error::msg)?;
    status.groups.into_iter().find(|replica| replica.group == 1).context("it has no replica yet")
}

impl Target for MapCluster {
    fn name(&self) -> &'static str {
        "ringraft map"
    }

    fn processes(&self) -> Vec<u32> {
        self.processes.iter().map(Process::id).collect()
    }

    /// All callers talk to the leader, as those of etcd do.
    fn load(&self, shape: Shape, requests: u64) -> anyhow::Result<Run> {
        let leader = self.leader()?;
        self.callers.run(async || connect(leader).await, Load::random(shape, requests)?)
    }

    fn wait_applied(&self, time: Duration) -> anyhow::Result<()> {
        let applied = || {
            let replicas = self.replicas()?;
            let last = replicas.iter().map(|replica| replica.last).max()?;
            replicas.iter().all(|replica| replica.applied == last).then_some(())
        };
        poll::until_some(Instant::now() + time, applied).context("a node of the map has not applied its log")
    }
}

#[cfg(test)]
mod tests {
    use ringraft::{Engine, LocalCluster};

    use super::*;
    use crate::callers::PER_CONNECTION;

    #[test]
    fn a_map_answers_every_operation_through_the_remote_client() {
        let nodes = LocalCluster::new(3, |node| node, Map::machine).unwrap();
        let addresses = nodes.nodes().iter().filter_map(Engine::client_address).collect();
        let cluster =
            MapCluster { addresses, processes: Vec::new(), callers: Callers::new(PER_CONNECTION).unwrap() };
        let leader = cluster.leader().unwrap();
        cluster.callers.check_operations(async || connect(leader).await);
        cluster.wait_applied(LEADER_TIME).unwrap();
    }
}

//! A cluster of [`Map`] nodes on loopback, which is loaded through the remote client or through its leader's own handle.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ringraft::{Engine, GroupId, Map};
use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::{GroupStatus, NodeStatus, Process, Spec, free_ports};

use super::map_node::{MapNode, READY};
use super::{ANSWER_TIME_MAX, LEADER_TIME};
use crate::callers::{Callers, Load};
use crate::cell::Target;
use crate::host;
use crate::load::{Run, Shape};

/// The way in which callers reach the map.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Through the remote client.
    Remote,
    /// Through the handle of node 1, which runs in this process and leads.
    Embedded,
}

/// A running cluster. Dropping it kills it.
pub(crate) struct MapCluster {
    /// The client addresses, from node 1 on.
    addresses: Vec<SocketAddr>,
    /// Node 1, if it runs in this process.
    embedded: Option<Engine>,
    processes: Vec<Process>,
    callers: Callers,
}

impl MapCluster {
    /// Starts the nodes in a directory that the caller keeps, and waits until all serve.
    pub(crate) fn start(
        dir: &Path,
        nodes: usize,
        callers: Callers,
        access: Access,
    ) -> anyhow::Result<MapCluster> {
        let address = || SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)));
        let peers: Vec<String> = (1..=nodes).map(|node| format!("{node}={}", address())).collect();
        let addresses: Vec<SocketAddr> = (0..nodes).map(|_| address()).collect();
        let (mut embedded, mut processes) = (None, Vec::new());
        for (node, client) in (1..=nodes).zip(&addresses) {
            let name = format!("map-{node}");
            if node == 1 && access == Access::Embedded {
                let node = MapNode { node: 1, peers: peers.join(","), client: *client, dir: dir.join(name) };
                embedded = Some(node.start()?);
                continue;
            }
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
        Ok(MapCluster { addresses, embedded, processes, callers })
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

    /// Runs a load on the handle of node 1, once that node leads.
    fn load_embedded(&self, engine: &Engine, load: Load) -> anyhow::Result<Run> {
        let leads = || {
            engine.transfer_leader_blocking(GroupId(1), 1).is_ok()
                && self.leader().is_ok_and(|leader| leader == self.addresses[0])
        };
        ensure!(
            poll::until(Instant::now() + LEADER_TIME, leads),
            "the embedded node does not become the leader"
        );
        // The callers' own thread counts as the client, because the process also has the node's threads.
        let before = host::ring_thread_cpu_time()?;
        let run = self.callers.run(async || Ok(engine.map()?), load)?;
        Ok(Run { client_cpu: host::ring_thread_cpu_time()?.saturating_sub(before), ..run })
    }

    /// Writes every key, then reads all of them.
    pub(crate) fn fill(&self) -> anyhow::Result<()> {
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
        let own = self.embedded.iter().map(|_| std::process::id());
        own.chain(self.processes.iter().map(Process::id)).collect()
    }

    /// All callers talk to the leader, as those of etcd do.
    fn load(&self, shape: Shape, requests: u64) -> anyhow::Result<Run> {
        let load = Load::random(shape, requests)?;
        if let Some(engine) = &self.embedded {
            return self.load_embedded(engine, load);
        }
        let leader = self.leader()?;
        self.callers.run(async || connect(leader).await, load)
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
    use ringraft::LocalCluster;

    use super::*;
    use crate::callers::PER_CONNECTION;
    use crate::load::Operation;

    #[test]
    fn a_map_answers_through_the_remote_client_and_through_a_handle() {
        let nodes = LocalCluster::new(3, |node| node, Map::machine).unwrap();
        let addresses = nodes.nodes().iter().filter_map(Engine::client_address).collect();
        let cluster = MapCluster {
            addresses,
            embedded: None,
            processes: Vec::new(),
            callers: Callers::new(PER_CONNECTION).unwrap(),
        };
        let leader = cluster.leader().unwrap();
        cluster.callers.check_operations(async || connect(leader).await);
        cluster.wait_applied(LEADER_TIME).unwrap();

        let puts =
            Load::random(Shape { operation: Operation::Set, connections: 4, pipeline: 1 }, 20).unwrap();
        assert_eq!(cluster.load_embedded(&nodes.nodes()[0], puts).unwrap().requests, 20);
    }
}

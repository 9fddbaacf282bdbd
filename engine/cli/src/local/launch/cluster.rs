//! Several nodes that form a cluster.

use super::child::{Child, ChildError, wait_readable};
use super::ports::Ports;
use crate::cluster::status::{self, Status};
use crate::local::certificates::Certificates;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tool::terminal::exit::{Exit, ExitContext, Failure};

/// How long a node may take to bind and recover.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the cluster may take to form and elect.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(30);
/// How long nodes may take to end in order.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// The description of a cluster to start.
#[derive(Debug, Clone)]
pub struct ClusterSpec {
    /// What to run: `executable serve ...`.
    pub executable: PathBuf,
    /// One data directory per node.
    pub data: Vec<PathBuf>,
    /// Shards of each node.
    pub shards: u16,
    /// Groups.
    pub groups: u32,
    /// The certificates that nodes show to TLS clients.
    pub tls: Option<Certificates>,
    /// Pass the nodes' standard error on.
    pub loud: bool,
}

/// A running cluster. Dropping it kills its nodes; [`Cluster::end`] stops them cleanly.
#[derive(Debug)]
pub struct Cluster {
    spec: ClusterSpec,
    ports: Ports,
    nodes: Vec<Option<Child>>,
    /// The number of nodes that found it. The others join when they are spawned.
    founders: u16,
    /// More flags for a node, by its place.
    flags: Vec<Vec<String>>,
}

impl Cluster {
    /// Starts all nodes, and waits until each is ready and every group has a leader.
    ///
    /// # Errors
    /// A failed node's last log lines, or [`Exit::Timeout`] when groups stay without leaders.
    pub fn start(spec: ClusterSpec, stop: &dyn Fn() -> bool) -> Result<Cluster, Failure> {
        let founders = u16::try_from(spec.data.len()).exit(Exit::Usage)?;
        Cluster::start_some(spec, founders, Vec::new(), stop)
    }

    /// The same with only the first `founders` nodes. `flags` has more flags for each node.
    pub(crate) fn start_some(
        spec: ClusterSpec,
        founders: u16,
        flags: Vec<Vec<String>>,
        stop: &dyn Fn() -> bool,
    ) -> Result<Cluster, Failure> {
        let count = u16::try_from(spec.data.len()).exit(Exit::Usage)?;
        let ports = Ports::find(count, spec.shards).exit(Exit::Failed)?;
        let nodes = spec.data.iter().map(|_| None).collect();
        let mut cluster = Cluster { spec, ports, nodes, founders, flags };
        for node in 1..=founders {
            cluster.spawn(node)?;
        }
        for child in cluster.nodes.iter_mut().flatten() {
            child.wait_ready(READY_TIMEOUT, stop).exit(Exit::Failed)?;
        }
        if let Err(failure) = status::wait_for_leaders(&cluster.clients(), LEADERS_TIMEOUT, stop) {
            cluster.check().exit(Exit::Failed)?;
            return Err(failure);
        }
        Ok(cluster)
    }

    /// Client addresses of all nodes.
    pub fn clients(&self) -> Vec<SocketAddr> {
        self.ports.plans().iter().map(|ports| ports.client).collect()
    }

    /// The status from the first node that answers.
    ///
    /// # Errors
    /// [`Exit::Unavailable`]
    pub fn status(&self) -> Result<Status, Failure> {
        status::fetch(&self.clients())
    }

    /// Kills `node` without warning.
    pub fn kill(&mut self, node: u16) {
        if let Some(child) = self.slot(node).and_then(Option::take) {
            child.kill();
        }
    }

    /// Starts `node`, which does not run, with its data and ports. Does not wait until it is ready.
    ///
    /// # Errors
    /// The process cannot be made.
    pub fn spawn(&mut self, node: u16) -> Result<(), Failure> {
        let arguments = self.arguments(node);
        self.ports.release(usize::from(node) - 1);
        let child =
            Child::start(node, &self.spec.executable, &arguments, self.spec.loud).exit(Exit::Failed)?;
        if let Some(slot) = self.slot(node) {
            *slot = Some(child);
        }
        Ok(())
    }

    /// Waits until a node that was spawned again is ready.
    ///
    /// # Errors
    /// The node's failure, with its last log lines.
    pub fn wait_ready(&mut self, node: u16) -> Result<(), ChildError> {
        self.wait_ready_unless(node, &|| false)
    }

    /// [`Cluster::wait_ready`] that gives up once `stop` returns true.
    ///
    /// # Errors
    /// The node's failure, with its last log lines.
    pub fn wait_ready_unless(&mut self, node: u16, stop: &dyn Fn() -> bool) -> Result<(), ChildError> {
        match self.slot(node).and_then(Option::as_mut) {
            Some(child) => child.wait_ready(READY_TIMEOUT, stop).map(drop),
            None => Ok(()),
        }
    }

    /// Checks that all started nodes still run.
    ///
    /// # Errors
    /// The first node that has ended, with its last log lines.
    pub fn check(&mut self) -> Result<(), ChildError> {
        self.nodes.iter_mut().flatten().try_for_each(Child::check)
    }

    /// Waits until `told` is readable.
    ///
    /// # Errors
    /// A node ended first. The error has its last log lines.
    pub fn run_until(&mut self, told: BorrowedFd<'_>) -> Result<(), ChildError> {
        let mut any = vec![told];
        any.extend(self.nodes.iter().flatten().map(Child::end));
        wait_readable(&any, None);
        if wait_readable(&[told], Some(Instant::now())) { Ok(()) } else { self.check() }
    }

    /// Asks all nodes to end and waits for them; those that do not in time are killed.
    pub fn end(mut self) {
        let deadline = Instant::now() + END_TIMEOUT;
        self.nodes.iter_mut().flatten().for_each(Child::ask_to_end);
        for child in self.nodes.drain(..).flatten() {
            let node = child.node();
            if !child.wait_end(deadline) {
                tracing::warn!("node {node} did not end within {END_TIMEOUT:?} and was killed");
            }
        }
    }

    fn slot(&mut self, node: u16) -> Option<&mut Option<Child>> {
        self.nodes.get_mut(usize::from(node).checked_sub(1)?)
    }

    fn arguments(&self, node: u16) -> Vec<OsString> {
        let place = usize::from(node) - 1;
        let members = (1u16..)
            .zip(self.ports.plans())
            .filter(|(id, _)| if node > self.founders { *id == node } else { *id <= self.founders })
            .map(|(id, ports)| format!("{id}={}", ports.peer));
        let members: Vec<String> = members.collect();
        let mut arguments: Vec<OsString> =
            ["serve", "--until-stdin-closes", "--data"].map(Into::into).to_vec();
        arguments.push(self.spec.data[place].clone().into());
        let values = [
            ("--node", node.to_string()),
            ("--cluster", members.join(",")),
            ("--client", self.ports.plans()[place].client.to_string()),
            ("--shards", self.spec.shards.to_string()),
        ];
        // One group of more nodes than replicas is left to the balancer, which splits it for the other nodes.
        let groups = (self.spec.groups > 1 || self.nodes.len() <= 3)
            .then(|| ("--groups", self.spec.groups.to_string()));
        let member = (node > self.founders).then(|| ("--join", self.ports.plans()[0].peer.to_string()));
        arguments.extend(self.flags.get(place).into_iter().flatten().map(Into::into));
        for (flag, value) in values.into_iter().chain(groups).chain(member) {
            arguments.extend([flag.into(), value.into()]);
        }
        if let Some(Certificates { cert, key, .. }) = &self.spec.tls {
            arguments.extend(["--tls-cert".into(), cert.into(), "--tls-key".into(), key.into()]);
        }
        arguments
    }
}

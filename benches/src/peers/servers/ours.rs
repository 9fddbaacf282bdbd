//! Nodes of ringraft, with or without a delay between them.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Error};
use testkit::process::{Cluster, Options, free_ports};

use super::Server;
use super::relay::Relay;
use crate::cell::APPLY_TIME;
use crate::cell::LEADERS_TIME;

/// A cluster whose groups have leaders.
pub(crate) struct Nodes {
    cluster: Cluster,
    _relays: Vec<Relay>,
}

impl Nodes {
    /// Starts the nodes. With a `round_trip`, peers reach each node's only shard through a relay that adds this time.
    pub(crate) fn start(options: &Options, round_trip: Option<Duration>) -> anyhow::Result<Nodes> {
        let mut cluster = Cluster::prepare(options).map_err(Error::msg)?;
        let mut relays = Vec::new();
        for id in cluster.ids() {
            let mut spec = cluster.spec(id);
            if let Some(round_trip) = round_trip {
                let behind = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)));
                relays.push(Relay::start(cluster.peer_address(id), behind, round_trip / 2)?);
                spec.args.push(format!("--peer-listen={behind}").into());
            }
            cluster.launch_as(id, spec).map_err(Error::msg)?;
        }
        cluster.ids().try_for_each(|id| cluster.wait_ready(id).map(drop)).map_err(Error::msg)?;
        cluster.wait_leaders(LEADERS_TIME).map_err(Error::msg)?;
        Ok(Nodes { cluster, _relays: relays })
    }
}

impl Server for Nodes {
    fn leader(&self) -> anyhow::Result<(SocketAddr, Vec<u32>)> {
        self.cluster.wait_leaders(LEADERS_TIME).map_err(Error::msg)?;
        let groups = self.cluster.status(1).map_err(Error::msg)?.groups;
        let leader = groups.iter().find(|group| group.group == 1).and_then(|group| group.leader);
        let leader = u16::try_from(leader.context("group 1 has no leader")?)?;
        let ids = std::iter::once(leader).chain(self.cluster.ids().filter(|id| *id != leader));
        Ok((self.cluster.address(leader), ids.filter_map(|id| self.cluster.process_id(id)).collect()))
    }

    fn wait_applied(&self) -> anyhow::Result<()> {
        self.cluster.wait_applied(APPLY_TIME).map_err(Error::msg)
    }
}

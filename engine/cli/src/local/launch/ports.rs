//! Free ports: every node needs one for clients, and a run of one for each shard for peers.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

/// Where a free run is looked for when the usual ports are taken: below the ports that the kernel gives to
/// outgoing connections.
const RANDOM: std::ops::Range<u16> = 20_000..32_000;
const TRIES: usize = 1000;

/// The first ports of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortPlan {
    /// The client address.
    pub client: SocketAddr,
    /// The peer address of shard 0.
    pub peer: SocketAddr,
}

/// The ports of all nodes, held until their nodes are started.
#[derive(Debug)]
pub struct Ports {
    plans: Vec<PortPlan>,
    held: Vec<Vec<TcpListener>>,
}

impl Ports {
    /// Free loopback ports for `nodes` nodes of `shards` shards: 6101, 6201, ... and from 7101, 7201, ... on
    /// where those are free.
    ///
    /// # Errors
    /// There is no such run, or loopback cannot be bound at all.
    pub fn find(nodes: u16, shards: u16) -> io::Result<Ports> {
        let mut ports = Ports { plans: Vec::new(), held: Vec::new() };
        for node in 0..nodes {
            let mut held = Vec::new();
            let client = find(6101 + 100 * node, 1, &mut held)?;
            let peer = find(7101 + 100 * node, shards, &mut held)?;
            ports.plans.push(PortPlan { client: loopback(client), peer: loopback(peer) });
            ports.held.push(held);
        }
        Ok(ports)
    }

    /// The ports of each node, from node 1 on.
    pub fn plans(&self) -> &[PortPlan] {
        &self.plans
    }

    /// Releases the ports of the node at `place`, so that the node can bind them. If another process takes one first,
    /// the node reports it.
    pub fn release(&mut self, place: usize) {
        self.held[place].clear();
    }
}

fn find(usual: u16, count: u16, held: &mut Vec<TcpListener>) -> io::Result<u16> {
    let random = std::iter::repeat_with(|| fastrand::u16(RANDOM)).take(TRIES);
    let mut last = io::Error::from(io::ErrorKind::AddrInUse);
    for first in std::iter::once(usual).filter(|_| count <= 100).chain(random) {
        match hold(first, count) {
            Ok(listeners) => {
                held.extend(listeners);
                return Ok(first);
            }
            Err(error) => last = error,
        }
    }
    Err(io::Error::new(last.kind(), format!("no {count} free ports in a row: {last}")))
}

fn hold(first: u16, count: u16) -> io::Result<Vec<TcpListener>> {
    let beyond = || io::Error::from(io::ErrorKind::InvalidInput);
    let ports = (0..count).map(|shard| first.checked_add(shard).ok_or_else(beyond));
    ports.map(|port| TcpListener::bind(loopback(port?))).collect()
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn runs_do_not_overlap_and_are_free() {
        let found = Ports::find(3, 4).unwrap();
        let of_node = |plan: &PortPlan| (plan.peer.port()..plan.peer.port() + 4).chain([plan.client.port()]);
        let ports: HashSet<u16> = found.plans().iter().flat_map(of_node).collect();
        assert_eq!(ports.len(), 3 * (4 + 1));
    }

    #[test]
    fn ports_are_held_until_they_are_released() {
        // A concurrent port search or fork may hold a released port for a moment, so the test tries repeatedly.
        let taken = (0..TRIES).any(|_| {
            let mut ports = Ports::find(2, 1).unwrap();
            let [first, second] = [0, 1].map(|place| ports.plans()[place].client);
            ports.release(0);
            assert!(TcpListener::bind(second).is_err());
            TcpListener::bind(first).is_ok()
        });
        assert!(taken);
    }

    #[test]
    fn a_taken_port_is_avoided() {
        let mut held = Vec::new();
        let first = find(6101, 2, &mut held).unwrap();
        let second = find(first + 1, 1, &mut held).unwrap();
        assert_ne!(second, first + 1);
    }
}

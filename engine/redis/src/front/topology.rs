//! The masters and replicas that a Redis Cluster client is told of.
//!
//! Such a client asks every master, and adds up their keys. So no two masters may answer for the same key:
//!
//! - By default every node answers for all keys. The client's [master](Session::master) is the only one, and
//!   the other nodes are its replicas, so that the client keeps their addresses for a failover.
//! - With `--redirect moved` every shard of every node is a master, with the slots that it leads.

use super::session::Session;
use super::view::{ClusterView, Node, Place, Redirect};
use crate::base::slot::SLOT_COUNT;

/// A client port of a node: what clients take for a node of a Redis Cluster.
pub(crate) struct Endpoint {
    pub(crate) place: Place,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) is_reachable: bool,
    /// Its master, if it is a replica.
    pub(crate) master: Option<Place>,
}

impl Endpoint {
    fn new(node: &Node, shard: u16) -> Endpoint {
        Endpoint {
            place: Place { node: node.id, shard },
            host: node.host.clone(),
            port: node.shard_port(shard),
            is_reachable: node.reachable,
            master: None,
        }
    }
}

/// A range of slots, both ends included, and its master.
pub(crate) struct SlotRange {
    pub(crate) first: u16,
    pub(crate) last: u16,
    pub(crate) master: Place,
}

/// The cluster as one client is told of it.
pub(crate) struct Topology {
    /// In the order of their places.
    pub(crate) endpoints: Vec<Endpoint>,
    /// All slots in ascending order, because some clients never ask again after an answer that lacks any.
    /// The answering port stands in for a master that is unknown.
    pub(crate) ranges: Vec<SlotRange>,
}

impl Topology {
    /// Returns `None` for a client that must take this node for a Redis without a cluster.
    pub(crate) fn for_client(session: &Session, view: &dyn ClusterView) -> Option<Topology> {
        let mut topology = match view.redirect() {
            Redirect::Moved => Topology::of_leaders(view),
            // With `--single-master` the roles agree with the topology, and that client needs it to get from
            // a replica to the master.
            Redirect::Proxy if is_stack_exchange(session) && !view.has_single_master() => return None,
            Redirect::Proxy => Topology::of_one_master(session, view),
        };
        // A node that has not joined yet does not know itself.
        topology.ranges.retain(|range| topology.endpoints.iter().any(|known| known.place == range.master));
        Some(topology)
    }

    fn of_one_master(session: &Session, view: &dyn ClusterView) -> Topology {
        let own = view.own().node;
        let master = Place { node: session.master(view).map_or(own, |master| master.id), shard: 0 };
        let endpoint = |node: &Node| Endpoint {
            // Only a node itself can make an address of its wildcard.
            host: if node.id == own { session.host_of(node) } else { node.host.clone() },
            master: (node.id != master.node).then_some(master),
            ..Endpoint::new(node, 0)
        };
        let serving = view.nodes().iter().filter(|node| node.port != 0 || node.id == master.node);
        Topology {
            endpoints: serving.map(endpoint).collect(),
            ranges: vec![SlotRange { first: 0, last: SLOT_COUNT - 1, master }],
        }
    }

    /// Gives each range to its present or last leader, and joins the adjacent ranges of one leader.
    fn of_leaders(view: &dyn ClusterView) -> Topology {
        let (map, mut ranges) = (view.ranges(), Vec::<SlotRange>::new());
        for group in map.all() {
            let is_member = |place: &Place| view.nodes().iter().any(|node| node.id == place.node);
            let leader = view.leader(group).map(|leader| leader.place).filter(is_member);
            let (master, slots) = (leader.unwrap_or(view.own()), map.slots(group));
            match ranges.last_mut() {
                Some(range) if range.master == master && range.last + 1 == slots.start => {
                    range.last = slots.end - 1;
                }
                _ => ranges.push(SlotRange { first: slots.start, last: slots.end - 1, master }),
            }
        }
        let all = view.nodes().iter();
        let endpoints = all.flat_map(|node| (0..node.shards).map(move |shard| Endpoint::new(node, shard)));
        Topology { endpoints: endpoints.collect(), ranges }
    }

    pub(crate) fn masters(&self) -> impl Iterator<Item = Place> {
        self.endpoints.iter().filter(|endpoint| endpoint.master.is_none()).map(|endpoint| endpoint.place)
    }

    /// A master, and then its replicas.
    pub(crate) fn with_replicas(&self, master: Place) -> impl Iterator<Item = &Endpoint> {
        let replicas = self.endpoints.iter().filter(move |endpoint| endpoint.master == Some(master));
        self.endpoints.iter().filter(move |endpoint| endpoint.place == master).chain(replicas)
    }

    pub(crate) fn ranges_of(&self, master: Place) -> impl Iterator<Item = &SlotRange> {
        self.ranges.iter().filter(move |range| range.master == master)
    }
}

/// Whether a client is StackExchange.Redis, which asks every server for a topology. It would connect to all
/// nodes in the answer, hear each call itself a master, and spread its commands over them, out of order.
///
/// Old versions do not name their library, and programs can rename it. But it also probes for a Sentinel
/// first, which no cluster client does.
fn is_stack_exchange(session: &Session) -> bool {
    session.lib_name.starts_with(b"SE.Redis") || session.has_listed_masters
}

//! What a node is to Sentinel clients: perhaps the master, a Sentinel, and the sender of the events of a failover.
//!
//! A connection to the Sentinel port never logs in. It may send only the commands of [`COMMANDS`], and its subscriptions
//! are in no table of channels, so it learns addresses and nothing else.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::channels::message;
use super::session::Session;
use super::view::{ClusterView, Node, Place, node_id};
use crate::base::glob;
use crate::exec::broadcast::Sort;

/// The commands of the Sentinel port, beside the subcommands of SENTINEL.
const COMMANDS: &str = "auth client|getname client|id client|setinfo client|setname hello info ping psubscribe \
punsubscribe quit reset role subscribe unsubscribe";

/// The most subscriptions of a connection to the Sentinel port.
pub(crate) const SUBSCRIPTIONS_MAX: usize = 32;

const SWITCH: &[u8] = b"+switch-master";
const RETURN: &[u8] = b"-sdown";

/// The number of Sentinels that are said to agree on a failover.
pub(crate) fn quorum(view: &dyn ClusterView) -> usize {
    view.nodes().len() / 2 + 1
}

/// The identity of a node as a master and as a Sentinel.
pub(crate) fn run_id(view: &dyn ClusterView, node: raft::NodeId) -> String {
    node_id(view.cluster_id(), Place { node, shard: 0 })
}

fn is_wildcard(node: &Node) -> bool {
    node.host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

/// Whether the Sentinel port has the command of this full name.
pub(crate) fn has_command(name: &str) -> bool {
    name.starts_with("sentinel|") || COMMANDS.split(' ').any(|known| known == name)
}

/// The other nodes that serve clients, from the one after this node on.
pub(crate) fn other_nodes(view: &dyn ClusterView) -> impl Iterator<Item = &Node> + Clone {
    let (nodes, own) = (view.nodes(), view.own().node);
    let (before, after) = nodes.split_at(nodes.partition_point(|node| node.id <= own));
    after.iter().chain(before).filter(move |node| node.id != own && node.port != 0)
}

/// Those that this node reaches, but no more than can confirm a write. Redis's replies list them as its replicas.
pub(crate) fn replicas(view: &dyn ClusterView) -> impl Iterator<Item = &Node> + Clone {
    other_nodes(view).filter(|node| node.reachable).take(view.confirming_replicas())
}

impl Session {
    /// The node that this client is told to use.
    pub(crate) fn master<'v>(&self, view: &'v dyn ClusterView) -> Option<&'v Node> {
        if !view.agrees_on_master() {
            return self.older_master(view);
        }
        let master = view.master_of(self.address.ip())?;
        let master = view.nodes().iter().find(|node| node.id == master)?;
        // Only that node itself can make an address of a wildcard.
        if is_wildcard(master) { self.older_master(view) } else { Some(master) }
    }

    /// The master, if this node calls itself its replica.
    pub(crate) fn followed<'v>(&self, view: &'v dyn ClusterView) -> Option<&'v Node> {
        view.has_single_master().then(|| self.master(view))?.filter(|master| master.id != view.own().node)
    }

    /// The master that release 0.3.0 names: this node, or in a placed cluster the one that the client's address draws.
    fn older_master<'v>(&self, view: &'v dyn ClusterView) -> Option<&'v Node> {
        let is_placed = view.is_placed();
        let may_be = |node: &&Node| {
            node.id == view.own().node || is_placed && node.reachable && node.port != 0 && !is_wildcard(node)
        };
        let address = self.address.ip().to_canonical().to_string();
        view.nodes()
            .iter()
            .filter(may_be)
            .max_by_key(|node| xxh3_64_with_seed(address.as_bytes(), node.id.0.into()))
    }

    /// The host at which this client reaches a node.
    pub(crate) fn host_of(&self, node: &Node) -> String {
        if is_wildcard(node) { self.local_address.ip().to_canonical().to_string() } else { node.host.clone() }
    }

    /// The address of its master.
    pub(crate) fn master_address(&self, view: &dyn ClusterView) -> Option<(String, u16)> {
        self.master(view).map(|master| (self.host_of(master), master.port))
    }

    /// Below feature level 4: writes the events of a failover from this node to the next, if this one is the client's master.
    pub fn switch_master(&self, view: &dyn ClusterView, names: &[Vec<u8>], out: &mut Vec<u8>) {
        let from = self.older_master(view).filter(|master| master.id == view.own().node);
        let to = other_nodes(view).find(|node| node.reachable).or(other_nodes(view).next());
        if let (Some(from), Some(to)) = (from, to) {
            self.fail_over(view, names, (from, to, 0), out);
        }
    }

    /// Writes the events of a failover from the master of level 3 to the agreed one, if it listens as a Sentinel client.
    #[doc(hidden)]
    pub fn switch_to_agreed(&self, view: &dyn ClusterView, names: &[Vec<u8>], out: &mut Vec<u8>) {
        let listens =
            self.is_sentinel || self.subscriptions.names(Sort::Channel).iter().any(|name| name == SWITCH);
        if listens
            && let Some((from, to)) = self.older_master(view).zip(self.master(view))
            && from.id != to.id
        {
            self.fail_over(view, names, (from, to, 0), out);
        }
    }

    /// Writes those events of a failover to which it has subscribed, for each of the master's names. Patterns do not count at the old
    /// master's client port: there they are an application's, which expects only its own messages.
    #[doc(hidden)]
    pub fn fail_over(
        &self,
        view: &dyn ClusterView,
        names: &[Vec<u8>],
        (from, to, epoch): (&Node, &Node, u32),
        out: &mut Vec<u8>,
    ) {
        let [old, new] = [from, to].map(|node| format!(" {} {}", self.host_of(node), node.port));
        let (channels, quorum) = (self.subscriptions.names(Sort::Channel), quorum(view));
        let has_patterns = self.is_sentinel || from.id != view.own().node;
        let patterns = if has_patterns { self.subscriptions.names(Sort::Pattern) } else { Vec::new() };
        for name in names {
            let master = [b"master ", &name[..], old.as_bytes()].concat();
            let events: [(&[u8], Vec<u8>); 5] = [
                (b"+sdown", master.clone()),
                (b"+odown", [&master, format!(" #quorum {quorum}/{quorum}").as_bytes()].concat()),
                (b"+new-epoch", epoch.to_string().into()),
                (b"+failover-end", master),
                (SWITCH, [name, old.as_bytes(), new.as_bytes()].concat()),
            ];
            events
                .iter()
                .for_each(|(channel, text)| self.write_event([&channels, &patterns], channel, text, out));
        }
    }

    /// Writes the event that another Sentinel is back, on which clients put it on their lists again. At a client port only a pattern
    /// that names this event counts.
    #[doc(hidden)]
    pub fn sentinel_returns(
        &self,
        view: &dyn ClusterView,
        names: &[Vec<u8>],
        node: &Node,
        out: &mut Vec<u8>,
    ) {
        let [channels, mut patterns] =
            [Sort::Channel, Sort::Pattern].map(|sort| self.subscriptions.names(sort));
        patterns.retain(|pattern| self.is_sentinel || pattern.ends_with(b"sdown"));
        let listens = !patterns.is_empty() || channels.iter().any(|name| name == RETURN);
        let Some((host, port)) = listens.then(|| self.master_address(view)).flatten() else { return };
        let own_port = view.sentinel_port(node.id).filter(|_| self.is_sentinel).unwrap_or(node.port);
        let sentinel = format!("sentinel {} {} {own_port} @ ", run_id(view, node.id), self.host_of(node));
        for name in names {
            self.write_event(
                [&channels, &patterns],
                RETURN,
                &[sentinel.as_bytes(), name, format!(" {host} {port}").as_bytes()].concat(),
                out,
            );
        }
    }

    /// Writes an event for each of these subscriptions that matches it.
    fn write_event(
        &self,
        [channels, patterns]: [&[Vec<u8>]; 2],
        channel: &[u8],
        text: &[u8],
        out: &mut Vec<u8>,
    ) {
        let direct = channels.iter().any(|name| name == channel).then_some(None);
        let matching = patterns.iter().filter(|pattern| glob::matches(pattern, channel));
        for pattern in direct.into_iter().chain(matching.map(|pattern| Some(&pattern[..]))) {
            message(Sort::Channel, pattern, channel, text, self.proto, out);
        }
    }
}

//! What a node is to Sentinel clients: the master, a Sentinel, and the sender of `+switch-master`.
//!
//! A connection to the Sentinel port never logs in. It may send only the commands of [`COMMANDS`], and its subscriptions
//! are in no table of channels, so it learns addresses and nothing else.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::channels::message;
use super::session::Session;
use super::view::{ClusterView, Node};
use crate::base::glob;
use crate::exec::broadcast::Sort;

/// The commands of the Sentinel port, beside the subcommands of SENTINEL.
const COMMANDS: &str = "auth client|getname client|id client|setinfo client|setname hello info ping psubscribe \
punsubscribe quit reset role subscribe unsubscribe";

/// The most subscriptions of a connection to the Sentinel port.
pub(crate) const SUBSCRIPTIONS_MAX: usize = 32;

const SWITCH: &[u8] = b"+switch-master";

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

/// Those that this node reaches. Redis's replies list them as its replicas.
pub(crate) fn replicas(view: &dyn ClusterView) -> impl Iterator<Item = &Node> + Clone {
    other_nodes(view).filter(|node| node.reachable)
}

impl Session {
    /// The node that this client is told to use: this one, or in a placed cluster the one that its IP address draws. All nodes draw alike,
    /// since some clients drop their connections when the answer changes.
    pub(crate) fn master<'v>(&self, view: &'v dyn ClusterView) -> Option<&'v Node> {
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

    /// The address of that node.
    pub(crate) fn master_address(&self, view: &dyn ClusterView) -> Option<(String, u16)> {
        let master = self.master(view)?;
        Some((
            if is_wildcard(master) {
                self.local_address.ip().to_canonical().to_string()
            } else {
                master.host.clone()
            },
            master.port,
        ))
    }

    /// Writes `+switch-master` from this node to another one for each master's name, if it has subscribed to that. Patterns
    /// count only at the Sentinel port: an application that listens to `*` expects only its own messages.
    pub fn switch_master(&self, view: &dyn ClusterView, names: &[Vec<u8>], out: &mut Vec<u8>) {
        let is_master = self.master(view).is_some_and(|master| master.id == view.own().node);
        let next = replicas(view).chain(other_nodes(view)).next().filter(|_| is_master);
        let (Some((host, port)), Some(next)) = (self.master_address(view), next) else { return };
        let direct =
            self.subscriptions.names(Sort::Channel).iter().any(|name| name == SWITCH).then_some(None);
        let patterns = if self.is_sentinel { self.subscriptions.names(Sort::Pattern) } else { Vec::new() };
        let matching = patterns.iter().filter(|pattern| glob::matches(pattern, SWITCH));
        for pattern in direct.into_iter().chain(matching.map(|pattern| Some(&pattern[..]))) {
            for name in names {
                let text = [name, format!(" {host} {port} {} {}", next.host, next.port).as_bytes()].concat();
                message(Sort::Channel, pattern, SWITCH, &text, self.proto, out);
            }
        }
    }
}

//! The reasons why nodes are unreachable.

use std::net::SocketAddr;

use raft::NodeId;

use super::AddressBook;

/// Why the last attempt to reach a node's shard failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Trouble {
    /// The address that was dialed, if any.
    pub(crate) at: Option<SocketAddr>,
    pub(crate) reason: String,
}

/// A shard of a peer and the shard of this node that calls it.
pub(crate) type Way = (u16, u16);

impl AddressBook {
    /// Records a failed attempt to reach a node.
    pub(crate) fn failed(&self, node: NodeId, way: Way, at: Option<SocketAddr>, reason: String) {
        let mut book = self.book();
        // Without an address, the error of the name's look-up is the more useful reason.
        let reason = if at.is_none() { book.why_no_address(node).unwrap_or(reason) } else { reason };
        if let Some(known) = book.nodes.get_mut(&node) {
            known.troubles.insert(way, Trouble { at, reason });
        }
    }

    /// Clears the failure of a pair of shards, which are connected or need no connection.
    pub(crate) fn is_well(&self, node: NodeId, way: Way) {
        if let Some(known) = self.book().nodes.get_mut(&node) {
            known.troubles.remove(&way);
        }
    }

    /// Records the nodes that answer but cannot form a cluster with this node.
    pub(crate) fn set_notices(&self, notices: Vec<(NodeId, String)>) {
        self.book().notices = notices;
    }

    pub(crate) fn has_troubles(&self) -> bool {
        let book = self.book();
        !book.notices.is_empty() || book.nodes.values().any(|known| !known.troubles.is_empty())
    }

    /// The nodes that some shard cannot reach or that cannot form a cluster with this node, each once.
    pub(crate) fn troubles(&self) -> Vec<(NodeId, Trouble)> {
        let book = self.book();
        let notices =
            book.notices.iter().map(|(node, reason)| (*node, Trouble { at: None, reason: reason.clone() }));
        let unreached = book
            .nodes
            .iter()
            .filter_map(|(node, known)| Some((*node, known.troubles.values().next()?.clone())));
        let mut all: Vec<(NodeId, Trouble)> = notices.chain(unreached).collect();
        all.sort_by_key(|(node, _)| *node);
        all.dedup_by_key(|(node, _)| *node);
        all
    }
}

impl super::Book {
    fn why_no_address(&self, node: NodeId) -> Option<String> {
        let host = self.nodes.get(&node)?.addresses().map(net::handshake::Address::host).next()?;
        let error = self.hosts.get(host)?.error.as_ref()?;
        Some(format!("{host}: {error}"))
    }
}

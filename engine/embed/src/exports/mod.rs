//! The public modules whose items stand in other packages. What is named here is promised; the rest of those packages is not.

#[cfg(feature = "redis")]
pub mod kv;
pub mod ordered;
#[cfg(feature = "redis")]
mod plan;
pub mod state_machine;

/// A node's data directory and identity, and checks of the addresses that it is given.
pub mod node {
    pub use ::node::compat::peer_list::{
        AddressError, Addresses, PortRange, Wishes, parse_address, parse_cluster, parse_member,
    };
    pub use ::node::data_dir::{
        ClusterId, DataDir, DataDirError, FORMAT, GROUPS_MAX, GROUPS_MIN, Identity, Incarnation, NODES_MAX,
        RECORD_BYTES_MAX, Random, SHARDS_MAX, Wanted,
    };
}

/// What a client's command means: everything between a parsed request and the groups it touches, without I/O.
#[cfg(feature = "redis")]
pub mod resp {
    pub use super::plan::{Plan, plan};
    pub use redis::{
        Asked, Broadcast, Channels, ClientFilter, ClientsAsk, ClusterView, FilesAsk, Gather, Leader, Login,
        Node, Place, READ_BYTES_MAX, REDIS_VERSION, Redirect, Request, Session, Statistics, SubscriberCounts,
        Way, moved, node_id, to_proto,
    };
}

/// A whole node without threads, sockets and a clock, for the simulator of `ringraft-tests`.
#[cfg(feature = "simulation")]
pub mod simulation {
    pub use ::node::members::{Command, PlacingChange, ReplicaMove, TableChange};
    pub use ::node::simulation::*;
    pub use client::link::tasks::Tasks;
    pub use server::kv::saved::{each_saved_key, range_tombstones};

    /// Gives group 0 a command at a simulated node, and drops the answer.
    pub fn order<D: runtime::Disk>(node: &Node<D>, command: &Command) {
        let deadline = ::node::options::Options::default().deadline;
        let link = crate::link::NodeLink::new(node.directory().clone(), deadline);
        drop(link.ask(raft::GroupId(0), ::node::request::Kind::Write, command.encode()));
    }

    /// The handle to a group of a simulated node, whose calls [`Node::take_calls`] takes.
    pub fn group<D: runtime::Disk>(node: &Node<D>, id: raft::GroupId, tasks: &Tasks) -> client::Group {
        let (directory, deadline) = (node.directory().clone(), ::node::options::Options::default().deadline);
        client::Group::new(
            id,
            std::sync::Arc::new(crate::link::NodeLink {
                tasks: Some(tasks.clone()),
                ..crate::link::NodeLink::new(directory, deadline)
            })
            .for_handles(),
        )
    }
}

/// Doors to private decoders, for `ringraft-fuzz`.
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing {
    pub use ::node::fuzzing::*;
    pub use server::protocol;
}

//! The ids of connections. An id names its node and its shard, so it is unique in the cluster.

use node::directory::Directory;

/// An id has its node above this many bits. It stays below 2^53, which JavaScript's numbers hold.
const NODE_SHIFT: u32 = 37;

/// The id of a shard's connection number `number`.
pub(crate) fn client_id(directory: &Directory, shard: u16, number: u64) -> u64 {
    let shards = u64::from(directory.placement.shards);
    u64::from(directory.node.0) << NODE_SHIFT
        | (number % ((1 << NODE_SHIFT) / shards) * shards + u64::from(shard))
}

pub(crate) fn node_of(id: u64) -> u64 {
    id >> NODE_SHIFT
}

/// Whether this shard of this node has given out the id.
pub(crate) fn is_of_shard(directory: &Directory, shard: u16, id: u64) -> bool {
    let shards = u64::from(directory.placement.shards);
    node_of(id) == u64::from(directory.node.0) && id % (1 << NODE_SHIFT) % shards == u64::from(shard)
}

//! The servers that speak the protocol of Redis. Each syncs a write before its reply.

pub(super) mod ours;
pub(super) mod programs;
mod relay;
pub(super) mod theirs;

use std::net::SocketAddr;

/// A running server with its replicas. Dropping it kills them.
pub(super) trait Server {
    /// The address of the leader or primary, and all processes with that one's first.
    fn leader(&self) -> anyhow::Result<(SocketAddr, Vec<u32>)>;

    /// Waits until all replicas have applied everything.
    fn wait_applied(&self) -> anyhow::Result<()>;

    /// Starts or ends the server's turn. A server that is busy without load stands still between its turns.
    fn set_turn(&mut self, _has_turn: bool) {}
}

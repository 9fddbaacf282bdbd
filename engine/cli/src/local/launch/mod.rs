//! A real cluster on this machine: processes of this executable on loopback, for `demo` and `dev`.
//!
//! The nodes die with the launcher, however it ends: each holds the read end of a pipe as its standard input
//! (`serve --until-stdin-closes`), and the kernel closes the other end even after SIGKILL. They run in process
//! groups of their own, so that Ctrl-C reaches the launcher alone, which then ends them in order.

mod child;
mod cluster;
mod directory;
mod ports;

#[cfg(test)]
mod tests;

pub(crate) use child::wait_readable;
pub use child::{Child, ChildError};
pub use cluster::{Cluster, ClusterSpec};
pub use directory::{Directory, is_memory};
pub use ports::{PortPlan, Ports};

/// The shards of each node, so that three nodes and a load client share the machine's cores.
pub(crate) fn default_shards() -> u16 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    u16::try_from((cores / 4).clamp(1, snapshot::PARTITIONS)).expect("there are 64 partitions")
}

//! What the integration tests stand on beside [`testkit`]: the simulators, checkers, and faults for real processes.
//! Nothing here is used by the server.
//!
//! - [`history`]: what clients saw, operation by operation.
//! - [`checkers`]: whether what they saw is allowed.
//! - [`core_sim`], [`node_sim`]: the Raft core alone, and whole nodes, in a simulated world.
//! - [`costs`]: the instructions and allocations of a request.
//! - [`failover`]: what the clients of the other nodes see when a real leader goes.
//! - [`probes`]: how long groups of a real cluster are silent.
//! - [`fuse_disk`]: a real file system on a disk that loses power, tears, fails and stalls on demand.
//! - [`power`]: power cuts under load, and what must be there after each.
//! - [`switch`]: a network of namespaces that can be broken in every way.
//! - [`released`]: what earlier releases left behind: servers, data directories, backups.
//! - [`steps`]: what tests of real nodes do again and again.
//! - [`soak`]: long runs of real clusters under random faults.
//! - [`workload`]: clients that write, read and record while a test breaks things.
//! - [`types`]: the same for hashes, sets, lists, sorted sets and streams, with their models.

pub mod checkers;
pub mod core_sim;
pub mod costs;
pub mod failover;
pub mod fuse_disk;
pub mod history;
pub mod node_sim;
pub mod power;
pub mod probes;
pub mod released;
pub mod soak;
pub mod spanning;
pub mod steps;
pub mod switch;
pub mod types;
pub mod workload;

//! A *round* applies consecutive [bundles](super::bundle) on several shards. The replica is busy from its first step to its last:
//!
//! 1. [`App::fork`](super::App::fork) takes partitions out of the state, as one *share* for each worker.
//! 2. Each worker runs the commands of its partitions. At one that needs more than those, it leaves the rest of that partition.
//! 3. [`App::take_back`](super::App::take_back) puts the partitions back.
//! 4. The replica *joins* the round: it applies or asks each bundle in order. The application runs what is left, and gathers the replies.
//!
//! A round without shares applies its bundles in series, and that is the specification.

use std::any::Any;

pub use crate::base::serial::Serial;

/// A bundle in a round. The entries come first, and the reads see all of them.
#[derive(Debug)]
pub struct RoundBundle {
    /// Its encoding.
    pub bytes: Vec<u8>,
    /// Somebody waits for its answer. If not, its reads are left out and the answer is empty.
    pub is_awaited: bool,
}

/// Some partitions of a state, with the commands for them.
pub trait Share: Any + Send {
    /// Runs the commands, as a task on any shard.
    fn run(&mut self);

    /// The number of commands that it has run, and the reason for each one that it has left to the join.
    fn outcome(&self) -> (usize, Vec<Serial>);
}

/// The shares of a round, in the order of their partitions.
pub type Shares = Vec<Box<dyn Share>>;

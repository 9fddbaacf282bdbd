//! A *round* applies consecutive [bundles](super::bundle) on several shards. The replica is busy from its first step to its last:
//!
//! 1. [`App::fork`](super::App::fork) takes partitions out of the state, as one *share* for each worker.
//! 2. Each worker runs the commands of its partitions. At one that needs more than those, it leaves the rest of that partition.
//! 3. [`App::take_back`](super::App::take_back) puts the partitions back.
//! 4. The replica *joins* the round: it applies or asks each bundle in order. The application runs what is left, and gathers the replies.
//!
//! A round without shares applies its bundles in series, and that is the specification.
//!
//! A leader also *decides* bundles of scripts in a round. Its workers then change nothing, and it joins by [`App::decide`](super::App::decide).

use std::any::Any;
use std::cell::Cell;

pub use crate::base::serial::Serial;

/// A bundle in a round. The entries come first, and the reads see all of them.
#[derive(Debug)]
pub struct RoundBundle {
    /// Its encoding.
    pub bytes: Vec<u8>,
    /// What is to be done with it.
    pub handling: Handling,
}

/// What a round does with a bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handling {
    /// It applies the writes. The reads are left out, and the answer is empty.
    Apply,
    /// It runs all commands, since somebody waits for the answer.
    Answer,
    /// It decides the commands, as it does those of all its bundles.
    Decide {
        /// As in [`Matter::Commands`](super::Matter::Commands).
        are_forwarded: bool,
    },
}

/// What shares leave on a shard for later ones, because it cannot change threads.
pub type WorkerCache = Cell<Option<Box<dyn Any>>>;

/// Some partitions of a state, with the commands for them.
pub trait Share: Any + Send {
    /// Runs the commands, as a task on any shard.
    fn run(&mut self, cache: &WorkerCache);

    /// The number of commands that it has run, and the reason for each one that it has left to the join.
    fn outcome(&self) -> (usize, Vec<Serial>);
}

/// The shares of a round, in the order of their partitions.
pub type Shares = Vec<Box<dyn Share>>;

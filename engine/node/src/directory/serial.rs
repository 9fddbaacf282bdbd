//! How many commands of a shard stayed on one core, by reason.

use crate::base::serial::Serial;
use crate::metrics::Counter;

/// The counts of one shard.
#[derive(Default)]
pub struct SerialCounts([Counter; Serial::ALL.len()]);

impl SerialCounts {
    /// Counts commands.
    #[inline]
    pub fn add(&self, reason: Serial, commands: usize) {
        self.0[reason as usize].add(commands as u64);
    }

    pub(crate) fn get(&self, reason: Serial) -> u64 {
        self.0[reason as usize].get()
    }
}

//! The blocks for a leader's choice of keys to evict or to expire. No request waits for them, so nothing else would load them.

use super::{Groups, Output, Replica};
use crate::shard::turn::Turn;

impl Groups {
    /// Runs such a choice, and has the blocks loaded that it misses.
    #[inline]
    pub(super) fn choose_removals<R>(
        &mut self,
        turn: &Turn,
        number: usize,
        choose: impl FnOnce(&mut Replica) -> R,
    ) -> R {
        let replica = &mut self.replicas[number];
        let (chosen, has_missed) = turn.answers.lookups().noting_all(|| choose(replica));
        if has_missed && !runtime::mutant!("removals.blocks_are_not_loaded") {
            replica.postpone_time_entry();
            self.outputs.push_back(Output::NeedsBlocks(number));
        }
        chosen
    }

    /// Has a replica go on whose blocks are loaded, also with its next time entry.
    pub(in crate::shard) fn resume_after_load(&mut self, number: usize) {
        self.replicas[number].blocks_are_loaded();
        self.mark_dirty(number);
        self.overdue.extend(self.replicas[number].resume_time_entry().then_some(number));
    }
}

//! Reads that are bundles. Their connections send nothing until they are answered, so they may see any later state.

use raft::Index;

use super::{Confirmation, ReadQueue};
use crate::app::bundle::Bundle;
use crate::request::ReplyTo;

/// A round takes no further bundle of reads from this number of their commands on. That bounds the memory of its replies.
const COMMANDS_MAX: usize = 8192;

impl ReadQueue {
    /// The last entry that may be applied before any other read is answered.
    pub(crate) fn last_before_singles(&self) -> Index {
        if !self.cold.is_empty() || !self.tentative.is_empty() {
            return Index::ZERO;
        }
        let line = &self.independent;
        let single =
            line.reads.iter().find(|read| Bundle::reading(&line.bytes[read.start..read.end]).is_none());
        let firsts = single.into_iter().chain(self.ordered.reads.front());
        firsts.map(|read| read.position.at.index).fold(Index(u64::MAX), Index::min)
    }

    /// Takes out the proven bundles that the state at `applied` covers.
    pub(crate) fn take_bundles(
        &mut self,
        applied: Index,
        (committed, is_leased): (Index, bool),
        mut take: impl FnMut(ReplyTo, &[u8]),
    ) {
        let (line, mut commands) = (&mut self.independent, 0);
        line.reads.retain(|read| {
            let query = &line.bytes[read.start..read.end];
            let is_proven = match read.confirmation {
                _ if committed > read.position.at.index || runtime::mutant!("round.takes_unproven") => true,
                Confirmation::Round(id) => self.confirmed >= Some(id),
                Confirmation::Lease(id) => self.confirmed >= Some(id) && is_leased,
                Confirmation::Witness => true,
            };
            let is_taken = is_proven
                && read.position.visible <= applied
                && commands < COMMANDS_MAX
                && Bundle::reading(query).inspect(|bundle| commands += bundle.commands).is_some();
            if is_taken {
                self.answered.push(read.head.deadline);
                take(read.head.reply_to, query);
            }
            !is_taken
        });
        self.trim();
    }
}

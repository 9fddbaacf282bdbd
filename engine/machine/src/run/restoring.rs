//! The entry of a restore. The cluster that the data comes from may have gone on after its backup, and
//! programs may remember the revisions of those lost changes. So the restored group counts on from above
//! them, and forgets its history: a watch from any earlier revision learns that it must read anew.

use super::{Effect, Runner, Versions};
use crate::call::request::Logged;
use crate::definition::Machine;

impl<M: Machine> Runner<M> {
    /// The effect of the entry at `index` that raises the revision to at least `revision`.
    #[cold]
    pub(super) fn run_restore<'b>(&self, index: u64, revision: u64, versions: Versions) -> Effect<'b> {
        let mut head = self.head.after(index, &Logged::empty(self.version(versions)));
        head.revision = head.revision.max(revision);
        if head.growth.is_none() {
            head.jump = Some(head.revision - index);
        }
        if let Some(dating) = &mut head.dating {
            dating.last_change = head.revision;
        }
        head.history.forget_up_to(head.revision);
        let mut effect = Effect::new(head);
        effect.head.forget_arrivals(&mut effect.writes);
        effect
    }
}

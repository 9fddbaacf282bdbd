//! The beginning of a save: which group, and at which entry.

use raft::EntryId;
use runtime::Disk;
use snapshot::{BuildSpec, Maintenance};

use super::{Finished, SAVES_RUNNING_MAX, SaveEnd, Shard};
use crate::snapshot_life::Milestone;

impl<D: Disk> Shard<D> {
    pub(super) fn freeze_next(&mut self) {
        while self.saves.running.len() < SAVES_RUNNING_MAX
            && let Some(number) = self.saves.plan.next(self.now)
        {
            let applied = self.replicas[number].raft.applied_index();
            let term = self.replicas[number].raft.term_at(applied);
            let Some(term) = term.filter(|_| self.unsaved(number) > 0) else {
                self.let_go(number);
                self.saves.plan.take_next();
                continue;
            };
            if self.replicas[number].machine.maintenance() == Maintenance::Due {
                runtime::mark!("save.machine_is_busy");
                self.let_go(number);
                self.saves.plan.put_last(); // after a start, with the disk: others need not wait
                return;
            }
            let is_durable = self.replicas[number].raft.persisted_index() >= applied;
            // Frozen early and published as ever it would do no harm: its record stands behind those entries in the log.
            if !is_durable && !runtime::mutant!("save.ahead_of_log") {
                // A replica slower than the quorum has always applied more than it has synced: it waits for its
                // disk, which takes as long as the batches in flight.
                self.saves.holding = Some(number);
                return;
            }
            self.let_go(number);
            if !self.freeze(number, EntryId::new(term, applied)) {
                return;
            }
            self.saves.plan.take_next();
        }
    }

    /// The replica may apply again.
    fn let_go(&mut self, number: usize) {
        if self.saves.holding.take_if(|held| *held == number).is_some() {
            self.mark_dirty(number);
        }
    }

    /// Freezes a replica at `id`, its newest applied and durable entry, and has the image written.
    fn freeze(&mut self, number: usize, id: EntryId) -> bool {
        let replica = &mut self.replicas[number];
        let Ok(slot) = self.saves.folder.begin_build(replica.group, id) else { return false };
        let spec = BuildSpec {
            store: self.settings.store,
            shard: u32::from(self.shard),
            membership: replica.config.encode(),
        };
        let Some(flush) = replica.machine.begin_flush(&self.saves.loader, slot) else {
            self.mark_dirty(number); // the group has stopped
            return true;
        };
        replica.unsaved.is_frozen();
        let rest = self.save_rest();
        self.saves.running.push(number);
        self.reached(Milestone::Frozen, number, id);
        self.background.spawn(async move {
            let result = flush.run(spec, rest).await;
            Finished::Saved(SaveEnd { replica: number, result })
        });
        true
    }
}

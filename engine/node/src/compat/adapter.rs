//! A program's [`StateMachine`] as the application of a replica. The machine keeps its state itself.

use raft::EntryId;
use snapshot::Maintenance;

use super::{Applied, CheckEntry, Frozen, Progress, RestoreError, Saved, StateMachine};
use crate::app::{Ahead, App, Counts, Decided, Intake, Matter, Pass, Ran, Status, Storage, Verdict};

pub(super) struct Adapter<S: ?Sized>(pub(super) Box<S>);

impl<S: StateMachine + ?Sized> App for Adapter<S> {
    fn prepare(&self, command: &[u8], intake: Intake) -> Verdict {
        Verdict::plain(intake, || self.0.knows(command), || self.0.only_removes(command))
    }

    fn stamp(&self, request: &mut [u8], unix_ms: u64) -> bool {
        self.0.stamp(request, unix_ms)
    }

    fn decide(&self, unix_ms: u64, matter: Matter<'_, '_>) -> Vec<Decided> {
        match matter {
            Matter::Commands { commands, .. } => self.0.decide(unix_ms, commands),
            Matter::Due(request) => self.0.timely(unix_ms, request).into_iter().map(Decided::own).collect(),
            Matter::Expiry(_) | Matter::Shift(_) | Matter::Handover => Vec::new(),
        }
    }

    fn look_ahead(&self, ahead: Ahead<'_, '_>) {
        match ahead {
            Ahead::Caches(requests) => self.0.prefetch(requests),
            Ahead::Victims | Ahead::Write(..) | Ahead::Read(_) => {}
            Ahead::Blocks(entry, level, command) => self.0.look_ahead_at(entry, level, command),
        }
    }

    fn apply(&mut self, entry: EntryId, command: &[u8], pass: &mut Pass<'_>, reply: &mut Vec<u8>) -> Ran {
        let level = pass.level;
        if !pass.has_blocks(|| self.0.look_ahead_at(entry, level, command)) {
            return Ran::NeedsBlocks;
        }
        match self.0.apply(entry, command, reply) {
            Applied::Done => Ran::Done,
            Applied::Unknown => Ran::Unknown,
        }
    }

    fn query(&self, query: &[u8], _in_task: bool, reply: &mut Vec<u8>) -> Ran {
        self.0.query(query, reply);
        Ran::Done
    }

    fn status(&self, counts: Option<&mut Counts>) -> Status {
        if let Some(counts) = counts {
            (counts.keys, counts.databases) = (self.0.key_count(), self.0.key_counts());
            counts.expired = self.0.expired_total();
        }
        Status { due_ms: self.0.due_ms(), ..Status::NONE }
    }
}

impl<S: StateMachine + ?Sized> Storage for Adapter<S> {
    fn entry_check(&self) -> Option<CheckEntry> {
        self.0.serves()
    }

    fn use_files(&mut self, files: Saved) -> bool {
        self.0.serve(files)
    }

    fn load_entry(&mut self, key: &[u8], value: &[u8]) -> Result<(), RestoreError> {
        self.0.restore_entry(key, value)
    }

    fn end_load(&mut self) -> Result<(), RestoreError> {
        self.0.restore_end()
    }

    fn begin_flush(&mut self) -> Box<dyn Frozen> {
        self.0.freeze()
    }

    fn end_flush(&mut self, is_kept: bool) {
        self.0.saved(is_kept);
    }

    fn forget_checkpoint(&mut self) {
        self.0.forget_saved();
    }

    fn maintenance(&self) -> Maintenance {
        match self.0.wants_thaw() {
            false => Maintenance::Done,
            true if self.0.thaw_can_wait() => Maintenance::CanWait,
            true => Maintenance::Due,
        }
    }

    fn tidy(&mut self, budget_bytes: usize) -> Progress {
        self.0.thaw(budget_bytes)
    }

    fn memory_bytes(&self) -> u64 {
        self.0.state_bytes()
    }
}

//! The engine's own machines as [`StateMachine`]s, for programs that wrap them or call them by hand. A replica takes them
//! as they are, and calls none of this.

use raft::EntryId;
use snapshot::Maintenance;

use super::{Applied, CheckEntry, Frozen, Progress, RestoreError, Saved, StateMachine};
use crate::app::{Ahead, App, Counts, Decided, Intake, KeyCount, Matter, Pass, Ran, RoomFor, Verdict};
use crate::base::level::Level;

fn counts(app: &dyn App) -> Counts {
    let mut counts = Counts::default();
    app.status(Some(&mut counts));
    counts
}

#[doc(hidden)]
#[diagnostic::do_not_recommend]
impl<A: App> StateMachine for A {
    fn name() -> &'static str {
        A::identity().0
    }

    fn version() -> u32 {
        A::identity().1
    }

    fn knows(&self, command: &[u8]) -> bool {
        self.prepare(command, Intake { is_foreign: true, ..Intake::default() }) != Verdict::Unknown
    }

    fn only_removes(&self, command: &[u8]) -> bool {
        self.prepare(command, Intake { room: RoomFor::Removals, ..Intake::default() }) != Verdict::NoRoom
    }

    fn stamp(&self, command: &mut [u8], unix_ms: u64) -> bool {
        App::stamp(self, command, unix_ms)
    }

    fn due_ms(&self) -> u64 {
        self.status(None).due_ms
    }

    fn timely(&self, unix_ms: u64, request: Option<&[u8]>) -> Option<Vec<u8>> {
        App::decide(self, unix_ms, Matter::Due(request)).pop()?.into_command()
    }

    fn apply(&mut self, entry: EntryId, command: &[u8], reply: &mut Vec<u8>) -> Applied {
        let mut pass = Pass { in_task: true, level: Level::FIRST, blocks: None, writer: None };
        if App::apply(self, entry, command, &mut pass, reply) == Ran::Done {
            Applied::Done
        } else {
            Applied::Unknown
        }
    }

    fn decide(&self, unix_ms: u64, commands: &mut dyn Iterator<Item = &[u8]>) -> Vec<Decided> {
        App::decide(
            self,
            unix_ms,
            Matter::Commands {
                commands,
                are_forwarded: false,
                may_span: false,
                group: raft::GroupId(0),
                term: raft::Term(0),
                proposed: 0,
            },
        )
    }

    fn look_ahead(&self, command: &[u8]) {
        self.look_ahead_at(EntryId::default(), Level::FIRST, command);
    }

    fn look_ahead_at(&self, entry: EntryId, level: Level, command: &[u8]) {
        App::look_ahead(self, Ahead::Blocks(entry, level, command));
    }

    fn prefetch(&self, requests: &mut dyn Iterator<Item = &[u8]>) {
        App::look_ahead(self, Ahead::Caches(requests));
    }

    fn query(&self, query: &[u8], reply: &mut Vec<u8>) {
        App::query(self, query, true, reply);
    }

    fn freeze(&mut self) -> Box<dyn Frozen> {
        self.begin_flush()
    }

    fn saved(&mut self, kept: bool) {
        self.end_flush(kept);
    }

    fn forget_saved(&mut self) {
        self.forget_checkpoint();
    }

    fn serves(&self) -> Option<CheckEntry> {
        self.entry_check()
    }

    fn serve(&mut self, saved: Saved) -> bool {
        self.use_files(saved)
    }

    fn wants_thaw(&self) -> bool {
        <dyn App>::maintenance_left(self) != Maintenance::Done
    }

    fn thaw(&mut self, budget_bytes: usize) -> Progress {
        <dyn App>::maintain_slice(self, budget_bytes)
    }

    fn thaw_can_wait(&self) -> bool {
        <dyn App>::maintenance_left(self) != Maintenance::Due
    }

    fn restore_entry(&mut self, key: &[u8], value: &[u8]) -> Result<(), RestoreError> {
        self.load_entry(key, value)
    }

    fn restore_end(&mut self) -> Result<(), RestoreError> {
        self.end_load()
    }

    fn state_bytes(&self) -> u64 {
        self.memory_bytes()
    }

    fn key_count(&self) -> Option<u64> {
        counts(self).keys
    }

    fn key_counts(&self) -> Vec<KeyCount> {
        counts(self).databases
    }

    fn expired_total(&self) -> u64 {
        counts(self).expired
    }

    fn is_ordered() -> bool {
        A::logs_versions()
    }

    fn into_app(self: Box<Self>) -> Box<dyn App> {
        self
    }
}

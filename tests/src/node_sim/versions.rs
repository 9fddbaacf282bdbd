//! Versions of the state machine that do not take what others wrote. A node runs one for a while, and then the good one again: by then
//! nothing may be lost, and in the end all groups go on everywhere.

use std::panic::resume_unwind;

use ringraft::simulation::app::{self, Ahead, App, Pass, Ran, Storage};
use ringraft::{CheckEntry, EntryId, Frozen, RestoreError, Saved};

use super::witnessed::hash_of;

/// What a node's program does not take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Version {
    /// It takes all.
    #[default]
    Good,
    /// States that were saved before.
    RefusesStates,
    /// Some commands: it does not know them.
    Old(Commands),
    /// Some commands: it panics half way.
    Buggy(Commands),
}

/// Some commands, by their digest: one in `every`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Commands {
    every: u64,
    rest: u64,
}

impl Commands {
    /// One in so many.
    pub fn one_in(every: u64) -> Commands {
        Commands { every, rest: 0 }
    }

    /// This one.
    pub fn only(command: &[u8]) -> Commands {
        Commands { every: u64::MAX, rest: hash_of(command) % u64::MAX }
    }

    fn has(self, command: &[u8]) -> bool {
        hash_of(command) % self.every == self.rest
    }
}

/// A machine of some version.
pub struct Versioned<S> {
    version: Version,
    machine: S,
}

impl<S> Versioned<S> {
    /// The machine, as `version` has it.
    pub fn new(version: Version, machine: S) -> Self {
        Versioned { version, machine }
    }
}

/// The methods of [`App`] that a wrapper passes on to its machine unchanged.
macro_rules! passes_on_app {
    () => {
        fn locks(&self) -> Option<&dyn app::Locks> {
            self.machine.locks()
        }

        fn prepare(&self, command: &[u8], intake: app::Intake) -> app::Verdict {
            self.machine.prepare(command, intake)
        }

        fn stamp(&self, request: &mut [u8], unix_ms: u64) -> bool {
            self.machine.stamp(request, unix_ms)
        }

        fn decide(&self, unix_ms: u64, matter: app::Matter<'_, '_>) -> Vec<app::Decided> {
            self.machine.decide(unix_ms, matter)
        }

        fn has_bundles(&self) -> bool {
            self.machine.has_bundles()
        }

        fn fork(
            &mut self,
            bundles: &std::sync::Arc<[app::rounds::RoundBundle]>,
            ranges: &[std::ops::Range<usize>],
        ) -> Result<app::rounds::Shares, app::rounds::Serial> {
            self.machine.fork(bundles, ranges)
        }

        fn take_back(&mut self, shares: app::rounds::Shares) {
            self.machine.take_back(shares);
        }

        fn rehearses(&self, write: &[u8]) -> bool {
            self.machine.rehearses(write)
        }

        fn tune(&mut self, conditions: &app::Conditions<'_>) {
            self.machine.tune(conditions);
        }

        fn status(&self, counts: Option<&mut app::Counts>) -> app::Status {
            self.machine.status(counts)
        }

        fn take_events(&mut self) -> Option<app::Events> {
            self.machine.take_events()
        }

        fn relay_events(&mut self, put: &mut dyn FnMut(app::Addressee, &[u8])) {
            self.machine.relay_events(put);
        }

        fn relay_state(&self) -> Option<Vec<u8>> {
            self.machine.relay_state()
        }

        fn maintain(&mut self) {
            self.machine.maintain();
        }
    };
}

/// The same for [`Storage`].
macro_rules! passes_on_storage {
    () => {
        fn store(&self) -> Option<&snapshot::Store> {
            self.machine.store()
        }

        fn release_blocks(&mut self) {
            self.machine.release_blocks();
        }

        fn forget_checkpoint(&mut self) {
            self.machine.forget_checkpoint();
        }

        fn maintenance(&self) -> snapshot::Maintenance {
            self.machine.maintenance()
        }

        fn tidy(&mut self, budget_bytes: usize) -> ringraft::Progress {
            self.machine.tidy(budget_bytes)
        }

        fn memory_bytes(&self) -> u64 {
            self.machine.memory_bytes()
        }

        fn memtable_bytes(&self) -> u64 {
            self.machine.memtable_bytes()
        }

        fn hidden_bytes(&self) -> u64 {
            self.machine.hidden_bytes()
        }
    };
}
pub(super) use {passes_on_app, passes_on_storage};

const REFUSED: &str = "a state of another version";

/// Longer requests run as tasks whatever their machine says, so that all kinds of lives have some.
const SHORT_BYTES_MAX: usize = 20;

impl<A: App> App for Versioned<A> {
    passes_on_app!();

    fn sieve(&self, id: net::steps::TransactionId, moving: app::Moving) -> Option<Box<dyn snapshot::Sieve>> {
        self.machine.sieve(id, moving)
    }

    fn look_ahead(&self, ahead: Ahead<'_, '_>) {
        self.machine.look_ahead(ahead);
    }

    fn lets_pass(&self, query: &[u8]) -> bool {
        self.machine.lets_pass(query)
    }

    fn query_passing(&self, query: &[u8], reply: &mut Vec<u8>) -> Ran {
        self.machine.query_passing(query, reply)
    }

    fn apply(&mut self, entry: EntryId, command: &[u8], pass: &mut Pass<'_>, reply: &mut Vec<u8>) -> Ran {
        let ahead = Ahead::Blocks(entry, pass.level, command);
        match self.version {
            _ if !pass.in_task && command.len() > SHORT_BYTES_MAX => Ran::NeedsTask,
            Version::Old(_) if !pass.in_task && redis::codec::may_take_long(command) => Ran::NeedsTask,
            Version::Old(some) if some.has(command) => match pass.has_blocks(|| self.look_ahead(ahead)) {
                true => Ran::Unknown,
                false => Ran::NeedsBlocks,
            },
            Version::Buggy(some) if some.has(command) => {
                match self.machine.apply(entry, command, pass, reply) {
                    // As `panic!` does, without a word on the terminal.
                    Ran::Done | Ran::Unknown => resume_unwind(Box::new("a bug")),
                    waits => waits,
                }
            }
            _ => self.machine.apply(entry, command, pass, reply),
        }
    }

    fn query(&self, query: &[u8], in_task: bool, reply: &mut Vec<u8>) -> Ran {
        if !in_task && query.len() > SHORT_BYTES_MAX {
            Ran::NeedsTask
        } else {
            self.machine.query(query, in_task, reply)
        }
    }
}

impl<A: App> Storage for Versioned<A> {
    passes_on_storage!();

    fn entry_check(&self) -> Option<CheckEntry> {
        match self.version {
            Version::RefusesStates => Some(|_key, _value| Err(RestoreError::new(REFUSED))),
            _ => self.machine.entry_check(),
        }
    }

    fn use_files(&mut self, files: Saved) -> bool {
        self.version != Version::RefusesStates && self.machine.use_files(files)
    }

    fn load_entry(&mut self, key: &[u8], value: &[u8]) -> Result<(), RestoreError> {
        match self.version {
            Version::RefusesStates => Err(RestoreError::new(REFUSED)),
            _ => self.machine.load_entry(key, value),
        }
    }

    fn begin_flush(&mut self) -> Box<dyn Frozen> {
        self.machine.begin_flush()
    }

    fn end_flush(&mut self, is_kept: bool) {
        self.machine.end_flush(is_kept);
    }

    fn follow_compaction(&mut self, files: Saved) {
        self.machine.follow_compaction(files);
    }
}

//! Versions of the state machine that do not take what others wrote. A node runs one for a while, and then the good one again: by then
//! nothing may be lost, and in the end all groups go on everywhere.

use std::panic::resume_unwind;

use ringraft::{Applied, CheckEntry, Decided, EntryId, Frozen, Progress, RestoreError, Saved, StateMachine};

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

/// What a machine that wraps another one passes on to it: how commands are made ready for the log.
macro_rules! passes_on_commands {
    () => {
        fn knows(&self, command: &[u8]) -> bool {
            self.machine.knows(command)
        }

        fn only_removes(&self, command: &[u8]) -> bool {
            self.machine.only_removes(command)
        }

        fn stamp(&self, command: &mut [u8], unix_ms: u64) -> bool {
            self.machine.stamp(command, unix_ms)
        }

        fn look_ahead_at(&self, entry: EntryId, level: ringraft::Level, command: &[u8]) {
            self.machine.look_ahead_at(entry, level, command);
        }

        fn take_notices(&mut self) -> Vec<redis::notice::Notice> {
            self.machine.take_notices()
        }

        fn tune(&mut self, tuning: redis::notice::Tuning) {
            self.machine.tune(tuning);
        }

        fn screen(&self, command: &[u8], pending: u64) -> redis::screen::Verdict {
            self.machine.screen(command, pending)
        }

        fn memtable_bytes(&self) -> u64 {
            self.machine.memtable_bytes()
        }

        fn thaw_can_pause(&self) -> bool {
            self.machine.thaw_can_pause()
        }

        fn is_no_op(&self, command: &[u8]) -> bool {
            self.machine.is_no_op(command)
        }

        fn may_take_long(&self, request: &[u8]) -> bool {
            // Most other requests run as tasks too, so that all kinds of lives have some.
            self.machine.may_take_long(request) || request.len() > 20
        }

        fn dataset(&self) -> ringraft::state_machine::Dataset {
            self.machine.dataset()
        }

        fn logged_time(&self) -> Option<ringraft::state_machine::LoggedTime> {
            self.machine.logged_time()
        }

        fn due_ms(&self) -> u64 {
            self.machine.due_ms()
        }

        fn timely(&self, unix_ms: u64, request: Option<&[u8]>) -> Option<Vec<u8>> {
            self.machine.timely(unix_ms, request)
        }

        fn decide(&self, unix_ms: u64, commands: &mut dyn Iterator<Item = &[u8]>) -> Vec<Decided> {
            self.machine.decide(unix_ms, commands)
        }
    };
}
pub(super) use passes_on_commands;

const REFUSED: &str = "a state of another version";

impl<S: StateMachine> StateMachine for Versioned<S> {
    passes_on_commands!();

    fn apply(&mut self, entry: EntryId, command: &[u8], reply: &mut Vec<u8>) -> Applied {
        match self.version {
            Version::Old(some) if some.has(command) => Applied::Unknown,
            Version::Buggy(some) if some.has(command) => {
                let _half_done = self.machine.apply(entry, command, reply);
                // As `panic!` does, without a word on the terminal.
                resume_unwind(Box::new("a bug"))
            }
            _ => self.machine.apply(entry, command, reply),
        }
    }

    fn prefetch(&self, requests: &mut dyn Iterator<Item = &[u8]>) {
        self.machine.prefetch(requests);
    }

    fn query(&self, query: &[u8], reply: &mut Vec<u8>) {
        self.machine.query(query, reply);
    }

    fn freeze(&mut self) -> Box<dyn Frozen> {
        self.machine.freeze()
    }

    fn saved(&mut self, kept: bool) {
        self.machine.saved(kept);
    }

    fn forget_saved(&mut self) {
        self.machine.forget_saved();
    }

    fn serves(&self) -> Option<CheckEntry> {
        match self.version {
            Version::RefusesStates => Some(|_key, _value| Err(RestoreError::new(REFUSED))),
            _ => self.machine.serves(),
        }
    }

    fn serve(&mut self, saved: Saved) -> bool {
        self.version != Version::RefusesStates && self.machine.serve(saved)
    }

    fn wants_thaw(&self) -> bool {
        self.machine.wants_thaw()
    }

    fn thaw_can_wait(&self) -> bool {
        self.machine.thaw_can_wait()
    }

    fn thaw(&mut self, budget_bytes: usize) -> Progress {
        self.machine.thaw(budget_bytes)
    }

    fn restore_entry(&mut self, key: &[u8], value: &[u8]) -> Result<(), RestoreError> {
        match self.version {
            Version::RefusesStates => Err(RestoreError::new(REFUSED)),
            _ => self.machine.restore_entry(key, value),
        }
    }

    fn restore_end(&mut self) -> Result<(), RestoreError> {
        self.machine.restore_end()
    }

    fn state_bytes(&self) -> u64 {
        self.machine.state_bytes()
    }
}

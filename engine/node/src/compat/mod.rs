//! The released traits for machines that keep their own state, and released helpers that the engine does not use.
//!
//! `adapter.rs` makes a [`StateMachine`] the [application](crate::app) of a replica. Only this folder says *freeze* for the
//! beginning of a flush, and *thaw* for maintenance.

mod adapter;
mod own;
pub mod peer_list;
mod simple;

use std::sync::Arc;

use raft::{EntryId, GroupId};

use crate::app::App;
use crate::base::level::Level;

pub use crate::app::{Decided, KeyCount, PREFETCHED_MAX};
pub use simple::{Simple, SimpleMachine};
pub use snapshot::{CheckEntry, Frozen, IsDeleted, NotYet, Progress, RestoreError, SaveSink, Saved};

/// What [`StateMachine::apply`] did with a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use = "a command this machine does not know stops the group"]
pub enum Applied {
    /// The command took effect, or was refused in its reply; either way alike on every replica.
    Done,
    /// The machine does not know this command from a newer version, and changed nothing. The group stops on this node
    /// until it runs a version that knows the command, as skipping would fork the replicas. Other groups go on. Do not
    /// use this for a caller's mistake: refuse that in the reply, alike on every replica, or in
    /// [`knows`](StateMachine::knows) if no version could read the command.
    Unknown,
}

/// The state of one group: changed only by commands of its log, in their order, alike on every replica.
///
/// Everything here must be deterministic: the same entries give the same state and the same replies on every
/// node. No clock, no randomness, no iteration order of a seeded table may show.
pub trait StateMachine: 'static {
    /// The machine's name in data directories. A start on another machine's directory is refused and changes nothing. A
    /// machine without a name may be given a name later, and must then keep it.
    fn name() -> &'static str
    where
        Self: Sized,
    {
        ""
    }

    /// The version of the machine's commands and saved data. A directory refuses versions below the highest that ran on
    /// it. Raise it only when older releases could not read this one's data, as that rules out a downgrade.
    fn version() -> u32
    where
        Self: Sized,
    {
        0
    }

    /// Whether this version knows a command. The leader asks its machine before it accepts a command. An unknown
    /// command is refused (`ProposeError::NotKnown`) and never reaches a replica.
    fn knows(&self, command: &[u8]) -> bool {
        let _ = command;
        true
    }

    /// Whether a command only takes data away. A full disk takes such commands, and refuses all others.
    fn only_removes(&self, command: &[u8]) -> bool {
        let _ = command;
        false
    }

    /// Writes the time (milliseconds since 1970) into a command as the leader accepts it, and returns whether the
    /// command has a field for the time. The time is then part of the log, so no replica reads a clock.
    fn stamp(&self, command: &mut [u8], unix_ms: u64) -> bool {
        let _ = (command, unix_ms);
        false
    }

    /// The earliest time, in milliseconds since 1970, at which the state changes by itself. Must be cheap.
    fn due_ms(&self) -> u64 {
        u64::MAX
    }

    /// The command that the leader proposes by itself once `due_ms` has passed. The engine asks ahead of a `request`,
    /// whose result may depend on the command, and periodically while there are no requests.
    fn timely(&self, unix_ms: u64, request: Option<&[u8]>) -> Option<Vec<u8>> {
        let _ = (unix_ms, request);
        None
    }

    /// Applies one committed command and appends its reply, which is dropped if no caller waits. Cannot fail: a
    /// caller's mistake is part of the reply. Commands arrive once each and in log order, but an entry may be applied
    /// again after a restart from an older save. A panic stops the group on this node, as [`Applied::Unknown`] does.
    fn apply(&mut self, entry: EntryId, command: &[u8], reply: &mut Vec<u8>) -> Applied;

    /// Not called: a command from before the start is [applied](Self::apply) as any other.
    #[deprecated = "the engine does not call it"]
    fn apply_again(&mut self, entry: EntryId, command: &[u8]) -> bool {
        let _ = (entry, command);
        false
    }

    /// Not called.
    #[deprecated = "the engine does not call it"]
    fn tally(&self) -> Option<Vec<u8>> {
        None
    }

    /// Not called.
    #[deprecated = "the engine does not call it"]
    fn expect_tally(&mut self, tally: &[u8]) -> bool {
        let _ = tally;
        false
    }

    /// Not called.
    #[deprecated = "the engine does not call it"]
    fn reach_tally(&mut self) {}

    /// Runs commands whose effect only the leader can determine, such as scripts, without changing the state. They run
    /// in order, each as if the earlier ones were applied. The whole log is applied, and the results are its next
    /// entries. Returns at least one result, and fewer than the commands if the rest must wait for those entries.
    fn decide(&self, unix_ms: u64, commands: &mut dyn Iterator<Item = &[u8]>) -> Vec<Decided> {
        let _ = (unix_ms, commands);
        Vec::new()
    }

    /// Performs the reads that [`apply`](Self::apply) would perform, for machines that answer from
    /// [files](Self::serve). The engine loads the missing blocks before it applies the command; otherwise `apply`
    /// blocks the whole shard on the disk. A block that is not in memory [reads as absent](Saved::get) here, so the
    /// results and any panic are dropped.
    fn look_ahead(&self, command: &[u8]) {
        let _ = command;
    }

    /// Like `look_ahead`, with the command's entry and the cluster's feature level, for machines whose reads depend on
    /// them. The engine calls this method.
    fn look_ahead_at(&self, entry: EntryId, level: Level, command: &[u8]) {
        let _ = (entry, level);
        self.look_ahead(command);
    }

    /// Shows the next commands or queries, at most [`PREFETCHED_MAX`], before the first runs. A large state can touch
    /// the memory that each will use, so that the processor fetches it in parallel. Must be cheap, and must not read
    /// files.
    fn prefetch(&self, requests: &mut dyn Iterator<Item = &[u8]>) {
        let _ = requests;
    }

    /// Answers a query from the current state. A panic only gives the caller an error. If a block of the
    /// [files](Self::serve) was not in memory and [seemed absent](Saved::get), the answer or panic is dropped and the
    /// query runs again.
    fn query(&self, query: &[u8], reply: &mut Vec<u8>);

    /// Takes a stable image for a save, in constant or very little time: of the state, or of what
    /// [changed](Frozen::changes). The machine goes on applying beside it. One image exists at a time: the engine
    /// drops it, tells the machine what became of it ([`saved`](Self::saved)), and calls [`thaw`](Self::thaw) until
    /// that is done, before it freezes again.
    fn freeze(&mut self) -> Box<dyn Frozen>;

    /// Reports the outcome of the newest image, after it was dropped. `kept` says that the image is permanently part of
    /// the group's snapshot; if not, the next image must include its changes. Only machines whose images are changes
    /// need this.
    fn saved(&mut self, kept: bool) {
        let _ = kept;
    }

    /// Reports that the group's snapshot is unreadable, so the next image must be the whole state. No image exists
    /// during the call. Only machines whose images are changes need this.
    fn forget_saved(&mut self) {}

    /// The check for each entry, if the machine answers from its group's snapshot files ([`serve`](Self::serve))
    /// instead of holding all entries itself. Called on a fresh machine, and after each freeze.
    fn serves(&self) -> Option<CheckEntry> {
        None
    }

    /// Hands over the files of the group's snapshot. All data read from them is checked, and each file's first
    /// kilobytes, where a machine may keep a header, are in memory. A fresh machine gets the files instead of their
    /// entries; once an image was [kept](Self::saved), new files replace the old, and later changes override them.
    /// False: the machine cannot use the files, so a fresh machine is [given](Self::restore_entry) their entries.
    fn serve(&mut self, saved: Saved) -> bool {
        let _ = saved;
        false
    }

    /// Whether [`thaw`](Self::thaw) has something to do. Cheap: the engine asks after every batch and whenever it
    /// drops an image.
    fn wants_thaw(&self) -> bool {
        false
    }

    /// Background work, such as merging what was written beside an image that is now dropped, or freeing memory:
    /// about `budget_bytes` of it per call, which at 64 KiB takes far less than a millisecond.
    fn thaw(&mut self, budget_bytes: usize) -> Progress {
        let _ = budget_bytes;
        Progress::Done
    }

    /// Whether the next work of [`thaw`](Self::thaw) only speeds up later answers, and no request waits for it. Such
    /// work runs at full speed only while no client is served.
    fn thaw_can_wait(&self) -> bool {
        false
    }

    /// Restores one saved entry. Called on a fresh machine with every entry of one save, in the order saved. Where
    /// images are [changes](Frozen::changes), those of several saves follow each other, from the oldest on: a later
    /// entry takes the place of an earlier one with its key. After an error the machine is thrown away.
    ///
    /// # Errors
    /// The entry is not one of this machine's.
    fn restore_entry(&mut self, key: &[u8], value: &[u8]) -> Result<(), RestoreError>;

    /// Ends a restore: no entry follows.
    ///
    /// # Errors
    /// The entries do not make a whole state.
    fn restore_end(&mut self) -> Result<(), RestoreError> {
        Ok(())
    }

    /// About how many bytes of memory the state takes, for budgets and `status`.
    fn state_bytes(&self) -> u64 {
        0
    }

    /// The number of keys, if the machine has keys and counts them. Called ten times a second, for INFO.
    fn key_count(&self) -> Option<u64> {
        None
    }

    /// The number of keys in each database, for INFO.
    fn key_counts(&self) -> Vec<KeyCount> {
        Vec::new()
    }

    /// The number of expired keys that the machine has removed since its start.
    fn expired_total(&self) -> u64 {
        0
    }

    /// Whether it is an `Ordered`.
    #[doc(hidden)]
    fn is_ordered() -> bool
    where
        Self: Sized,
    {
        false
    }

    /// The machine in the form that a replica calls.
    #[doc(hidden)]
    fn into_app(self: Box<Self>) -> Box<dyn App> {
        Box::new(adapter::Adapter(self))
    }
}

/// A machine whose type the engine does not know.
pub type AnyMachine = Box<dyn StateMachine>;

/// Makes each group's machine, on the shard that owns the group.
pub type Factory = Arc<dyn Fn(GroupId) -> AnyMachine + Send + Sync>;

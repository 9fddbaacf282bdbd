//! The released ways to write a machine that keeps its state itself, and released helpers that the engine does not use.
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
    /// The machine does not know this command, which a newer version proposed. Nothing changed. The group stops on this node, for
    /// skipping the command would fork the replicas; all others go on, and so does this one with a version that knows the command.
    /// Not for what a caller did wrong: that is refused in the reply, alike on every replica, and by
    /// [`knows`](StateMachine::knows) where no version could read it.
    Unknown,
}

/// The state of one group: changed only by commands of its log, in their order, alike on every replica.
///
/// Everything here must be deterministic: the same entries give the same state and the same replies on every
/// node. No clock, no randomness, no iteration order of a seeded table may show.
pub trait StateMachine: 'static {
    /// What data directories call this machine: a start on another one's directory is refused, and nothing in it is touched. A machine
    /// without a name may be given one later, and keeps it then.
    fn name() -> &'static str
    where
        Self: Sized,
    {
        ""
    }

    /// The version of what it writes: its commands and what it saves. Where a higher one has run a lower one is refused, so raise it
    /// when older releases could not read what this one writes, and only then: as long as it stays, the way back is open.
    fn version() -> u32
    where
        Self: Sized,
    {
        0
    }

    /// Whether this version knows a command. The group's leader asks its own machine before it takes one in: what that does not know is
    /// refused (`ProposeError::NotKnown`), and no replica ever sees it.
    fn knows(&self, command: &[u8]) -> bool {
        let _ = command;
        true
    }

    /// Whether a command only takes data away. A full disk takes such commands, and refuses all others.
    fn only_removes(&self, command: &[u8]) -> bool {
        let _ = command;
        false
    }

    /// Writes the time into a command that has a place for it, in milliseconds since 1970, as the group's leader takes it in: so time is a
    /// part of the log, and no replica looks at a clock. Answers whether it has one.
    fn stamp(&self, command: &mut [u8], unix_ms: u64) -> bool {
        let _ = (command, unix_ms);
        false
    }

    /// Before this time, in milliseconds since 1970, the state does not change by itself. Cheap.
    fn due_ms(&self) -> u64 {
        u64::MAX
    }

    /// What the leader proposes of its own accord once that time has come: in front of a `request`, if what that comes to depends on it,
    /// and now and then while there are no requests.
    fn timely(&self, unix_ms: u64, request: Option<&[u8]>) -> Option<Vec<u8>> {
        let _ = (unix_ms, request);
        None
    }

    /// Applies one committed command and appends its reply. Cannot fail: what the command's author did wrong is
    /// part of the reply, which is dropped where no caller waits for it. Commands arrive once each and in log order, but an entry may be
    /// applied again after a restart from an older save. A panic stops the group on this node, as [`Applied::Unknown`] does.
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

    /// Carries out commands whose effect only the group's leader can find out, such as scripts, without a change to the state: in their
    /// order, each as if those before it were applied. All that the log has is applied now, and nothing else comes before what this leads to.
    /// Fewer than given, if the others have to wait for that; at least one.
    fn decide(&self, unix_ms: u64, commands: &mut dyn Iterator<Item = &[u8]>) -> Vec<Decided> {
        let _ = (unix_ms, commands);
        Vec::new()
    }

    /// Reads what [`apply`](Self::apply) would read for this command, and forgets it: for machines that answer from
    /// [files](Self::serve). What of those is not in memory is brought there before the command is applied; without this,
    /// `apply` waits for the disk, and all groups of the shard with it. What is not in memory [reads as absent](Saved::get) here; what
    /// the machine makes of that is dropped, a panic too.
    fn look_ahead(&self, command: &[u8]) {
        let _ = command;
    }

    /// The same with the command's entry and the cluster's feature level, for machines whose reads depend on them.
    /// This is what the engine calls.
    fn look_ahead_at(&self, entry: EntryId, level: Level, command: &[u8]) {
        let _ = (entry, level);
        self.look_ahead(command);
    }

    /// The next commands or queries, at most [`PREFETCHED_MAX`], before the first of them is applied or answered. A large state can
    /// read here a little of what each will look at: then the processor fetches from memory for all at once what it would fetch
    /// for one after the other. Must be cheap, and leave alone what is in files.
    fn prefetch(&self, requests: &mut dyn Iterator<Item = &[u8]>) {
        let _ = requests;
    }

    /// Answers a question about the state as it is. A panic is an error for the caller, and nothing else. Asked again where something that
    /// it read of [files](Self::serve) was not in memory and [seemed absent](Saved::get): what it answered then is dropped, and so is a
    /// panic.
    fn query(&self, query: &[u8], reply: &mut Vec<u8>);

    /// Takes a stable image for a save, in constant or very little time: of the state, or of what
    /// [changed](Frozen::changes). The machine goes on applying beside it. One image exists at a time: the engine
    /// drops it, tells the machine what became of it ([`saved`](Self::saved)), and calls [`thaw`](Self::thaw) until
    /// that is done, before it freezes again.
    fn freeze(&mut self) -> Box<dyn Frozen>;

    /// What became of the newest image, which is dropped by now: `kept` says that it is part of the group's snapshot
    /// for good. If not, the next image must have its changes too. For machines whose images are changes; others need
    /// not know.
    fn saved(&mut self, kept: bool) {
        let _ = kept;
    }

    /// The group's snapshot cannot be read, and no image exists: the next one must be the whole state. For machines whose
    /// images are changes.
    fn forget_saved(&mut self) {}

    /// Whether the machine answers from its group's snapshot files ([`serve`](Self::serve)) instead of holding all of their
    /// entries itself, and how an entry is checked before. Asked of a fresh machine, and whenever an image was frozen.
    fn serves(&self) -> Option<CheckEntry> {
        None
    }

    /// The files of the group's snapshot: what is read of them was checked before, and the first kilobytes of each file are in
    /// memory, as a machine may say there how to take the rest. On a fresh machine they come in place of
    /// their entries, later in the place of the files before, once an image was [kept](Self::saved). What the machine
    /// changed since goes above. False: it cannot use them, and a fresh machine is to be [given](Self::restore_entry) their entries.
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

    /// Whether what [`thaw`](Self::thaw) does next only makes later answers faster, and no request waits for it. Then it is called at
    /// full speed only while no client is served.
    fn thaw_can_wait(&self) -> bool {
        false
    }

    /// Takes back one saved entry. Called on a fresh machine with every entry of one save, in the order saved. Where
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

    /// How many keys it has, if it has such and knows: for INFO. Asked ten times a second.
    fn key_count(&self) -> Option<u64> {
        None
    }

    /// The same by database, for INFO.
    fn key_counts(&self) -> Vec<KeyCount> {
        Vec::new()
    }

    /// How many keys it has removed since its start as they had expired.
    fn expired_total(&self) -> u64 {
        0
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

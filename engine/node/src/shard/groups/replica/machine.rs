//! The application of a replica, with its store: a data group's, or the members in group 0.
//!
//! Panics are caught. If one leaves the state unknown, that group stops on this node, and all others go on.

use std::rc::Rc;

use raft::Index;
use raft::{EntryId, GroupId};
use runtime::Disk;
use snapshot::{
    Flush, Loader, Maintenance, Manifest, OpenMode, Progress, RestoreError, SLICE_BYTES, Saved, Slot,
    SnapshotError, caught,
};
use snapshot::{Item, Store};

use crate::app::bundle::Bundle;
use crate::app::traffic::Traffic;
use crate::app::{App, Apps, Intake, Locks, Pass, Ran, SharedSetup, Status, Verdict};
use crate::balance::Profile;
use crate::base::health::Doing;
use crate::members::Members;

/// Makes the empty machines of a node.
#[derive(Clone)]
pub(crate) struct Machines {
    /// Those of the data groups.
    pub(crate) apps: Apps,
    /// The setup of a new cluster, for group 0.
    pub(crate) setup: SharedSetup,
}

impl Machines {
    /// An empty machine for `group`. That of group 0 is filled once the founders are known.
    pub(crate) fn make(&self, group: GroupId) -> Machine {
        match group {
            GroupId(0) => {
                Machine::Members(Box::new(Members { setup: self.setup.clone(), ..Members::default() }))
            }
            _ => Machine::User(Rc::new((self.apps)(group))),
        }
    }
}

/// The longest reason of a stop. A longer one is cut.
const REASON_CHARS_MAX: usize = 400;

/// An application. The box keeps the pointer thin.
type SharedApp = Rc<Box<dyn App>>;

/// The state machine of one replica. Its type is erased, so that the shard is compiled once with this crate
/// and not again for each user's machine.
pub(crate) enum Machine {
    /// A group that holds the user's state. Only a long read shares it.
    User(SharedApp),
    /// Group 0.
    Members(Box<Members>),
    /// The group has stopped on this node. Its state is dropped, and never read, flushed or sent.
    Stopped(Stop),
    /// A [task](super::task) has the machine, and no other call reaches it, unless it is [shared](Machine::shared). The end of a flush waits here.
    Lent(Option<Box<FlushEnd>>, Option<SharedApp>),
}

/// Why a group has stopped on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stop {
    /// The entry that could not be applied, if an entry was the cause.
    pub(crate) entry: Option<EntryId>,
    /// One line for the operator.
    pub(crate) reason: String,
}

impl Machine {
    /// What a worker holds between two tasks.
    pub(super) const ABSENT: Machine = Machine::Lent(None, None);

    /// The user's machine, in all groups but 0.
    #[cfg(feature = "simulation")]
    pub(crate) fn user(&mut self) -> Option<&mut dyn App> {
        match self {
            Machine::User(machine) => Some(&mut **Rc::get_mut(machine)?),
            Machine::Members(_) | Machine::Stopped(_) | Machine::Lent(..) => None,
        }
    }

    /// The members, in group 0.
    pub(crate) fn members(&self) -> Option<&Members> {
        match self {
            Machine::Members(members) => Some(members),
            Machine::User(_) | Machine::Stopped(_) | Machine::Lent(..) => None,
        }
    }

    /// Why the group has stopped here, if it has.
    pub(crate) fn stop(&self) -> Option<&Stop> {
        match self {
            Machine::Stopped(stop) => Some(stop),
            Machine::User(_) | Machine::Members(_) | Machine::Lent(..) => None,
        }
    }

    /// Runs a call that may change the state. A panic stops the group, because the change may be half done.
    /// `None`: the group has stopped, or the machine is lent.
    pub(crate) fn change<R>(&mut self, change: impl FnOnce(&mut dyn App) -> R) -> Option<R> {
        let machine: &mut dyn App = match self {
            Machine::User(machine) => {
                &mut **Rc::get_mut(machine).expect("a task that only reads changes nothing")
            }
            Machine::Members(members) => &mut **members,
            Machine::Stopped(_) | Machine::Lent(..) => return None,
        };
        match caught(|| change(machine)) {
            Ok(result) => Some(result),
            Err(panic) => {
                self.set_stopped(None, &format!("the state machine panicked: {panic}"));
                None
            }
        }
    }

    /// Runs a call that changes nothing. `None`: it panicked, the group has stopped, or the machine is lent.
    #[inline]
    pub(crate) fn inspect<R>(&self, inspect: impl FnOnce(&dyn App) -> R) -> Option<R> {
        let machine: &dyn App = match self {
            Machine::User(machine) => &***machine,
            Machine::Members(members) => &**members,
            Machine::Stopped(_) | Machine::Lent(..) => return None,
        };
        caught(|| inspect(machine)).ok()
    }

    /// Runs a call of its locks. `None`: it has none, or is out of reach.
    pub(crate) fn with_locks<R>(&self, call: impl FnOnce(&dyn Locks) -> R) -> Option<R> {
        self.inspect(|machine| machine.locks().map(call)).flatten()
    }

    /// Looks at its store. `None`: it has none, or is out of reach.
    pub(crate) fn with_store<R>(&self, look: impl FnOnce(&Store) -> R) -> Option<R> {
        self.inspect(|machine| machine.store().map(look)).flatten()
    }

    pub(crate) fn has_store(&self) -> bool {
        self.with_store(|_| ()).is_some()
    }

    /// Gives the machine to a task.
    pub(crate) fn lend(&mut self, doing: Doing) -> Machine {
        let shared = if let (Machine::User(machine), Doing::Reading(_)) = (&*self, doing) {
            Some(Rc::clone(machine))
        } else {
            None
        };
        std::mem::replace(self, Machine::Lent(None, shared))
    }

    /// The application, while it is lent to a task that only reads.
    pub(crate) fn shared(&self) -> Option<&dyn App> {
        if let Machine::Lent(_, Some(machine)) = self { Some(&***machine) } else { None }
    }

    /// Takes the machine back from a task. False: a snapshot or a stop has replaced it meanwhile.
    #[inline]
    pub(crate) fn give_back(&mut self, machine: Machine) -> bool {
        let Machine::Lent(flush_end, _) = self else { return false };
        let flush_end = flush_end.take();
        *self = machine;
        if let Some(end) = flush_end {
            runtime::mark!("task.flush_ended");
            self.end_flush(*end);
        }
        true
    }

    /// The facts of the application. A machine that has stopped or is lent has none.
    #[inline]
    pub(crate) fn status(&self) -> Status {
        self.inspect(|machine| machine.status(None)).unwrap_or(Status::NONE)
    }

    /// The profile of its [slots](App::slot_sizes).
    pub(crate) fn profile(&self) -> Option<Profile> {
        let (slots, by_slot) = self.inspect(|machine| machine.slot_sizes())??;
        Some(Profile::of(slots, &by_slot))
    }

    /// The profile of a range of a growing map, whose slots stand for equal shares of its bytes.
    pub(crate) fn profile_of_keys(&self, slots: std::ops::Range<u16>) -> Option<Profile> {
        let by_slot: &[u64] = if self.inspect(|machine| machine.has_boundary())? { &[] } else { &[1] };
        Some(Profile::of(slots, by_slot))
    }

    /// See [`App::range_bytes`]. `None`: the machine is lent.
    pub(crate) fn range_bytes(&self) -> Option<u64> {
        self.inspect(|machine| machine.range_bytes())
    }

    /// See [`App::take_traffic`].
    pub(crate) fn take_traffic(&self) -> Traffic {
        self.inspect(|machine| machine.take_traffic()).unwrap_or_default()
    }

    /// The bytes of its checkpoint that were deleted or replaced since the last flush began.
    pub(crate) fn hidden_bytes(&self) -> u64 {
        self.inspect(|machine| machine.hidden_bytes()).unwrap_or(0)
    }

    /// The machine's verdict on a write. A machine that panics does not know the write.
    #[inline]
    pub(crate) fn prepare(&self, command: &[u8], intake: Intake) -> Verdict {
        self.inspect(|machine| machine.prepare(command, intake)).unwrap_or(Verdict::Unknown)
    }

    /// Answers a query. `None`: the machine panicked, or the group has stopped.
    #[inline]
    pub(crate) fn query(&self, query: &[u8], in_task: bool, reply: &mut Vec<u8>) -> Option<Ran> {
        self.inspect(|machine| machine.query(query, in_task, reply))
    }

    /// Writes the time into a request, also beside a long read or a round.
    #[inline]
    pub(crate) fn stamp(&self, request: &mut [u8], unix_ms: u64) {
        match self {
            Machine::Lent(_, Some(machine)) => _ = caught(|| machine.stamp(request, unix_ms)),
            Machine::Lent(_, None) => _ = Bundle::stamp(request, unix_ms),
            _ => _ = self.inspect(|machine| machine.stamp(request, unix_ms)),
        }
    }

    pub(crate) fn has_bundles(&self) -> bool {
        self.inspect(|machine| machine.has_bundles()) == Some(true)
    }

    /// Applies a command. After [`Ran::Unknown`] the group has stopped at it.
    #[inline]
    pub(crate) fn apply(
        &mut self,
        entry: EntryId,
        command: &[u8],
        mut pass: Pass<'_>,
        reply: &mut Vec<u8>,
    ) -> Ran {
        match self.change(|machine| machine.apply(entry, command, &mut pass, reply)) {
            Some(Ran::Unknown) if runtime::mutant!("apply.unknown_is_skipped") => return Ran::Done,
            Some(Ran::Unknown) => self.stop_at_unknown(),
            Some(ran) => return ran,
            None => {}
        }
        if let Machine::Stopped(stop) = self {
            stop.entry = Some(entry);
        }
        Ran::Unknown
    }

    #[cold]
    fn stop_at_unknown(&mut self) {
        let reason = self.objection();
        self.set_stopped(None, reason.as_deref().unwrap_or("the state machine does not know the command"));
    }

    /// Why this program cannot go on from the machine's state, if that knows.
    pub(crate) fn objection(&self) -> Option<String> {
        self.inspect(|machine| machine.objection()).flatten()
    }

    /// Stops the group on this node, and drops its state.
    pub(crate) fn set_stopped(&mut self, entry: Option<EntryId>, reason: &str) {
        let plain = |char: char| if char.is_control() { ' ' } else { char };
        let reason = reason.chars().take(REASON_CHARS_MAX).map(plain).collect();
        let before = std::mem::replace(self, Machine::Stopped(Stop { entry, reason }));
        let _panicked = caught(|| drop(before));
    }
}

/// The outcome of a flush or a compaction.
pub(crate) enum FlushEnd {
    /// It is the group's checkpoint. The files are for a machine that reads from them.
    Kept(Option<Saved>),
    /// These files hold the same checkpoint.
    Compacted(Saved),
    /// The next flush must have its changes.
    Failed,
    /// An older file is lost, so the next flush must have the whole state.
    FilesLost,
}

/// The only caller of the storage methods of an application. It keeps their order.
impl Machine {
    /// Gives a fresh machine the state of a checkpoint: its files, or else every entry.
    pub(crate) async fn open<D: Disk>(
        &mut self,
        loader: &Loader<D>,
        manifest: &Manifest,
        mode: OpenMode,
    ) -> Result<(), SnapshotError> {
        if let Some(check) = self.inspect(|machine| machine.entry_check()).flatten() {
            let files = loader.open(manifest, check, mode).await?;
            if self.change(|machine| machine.use_files(files)) == Some(true) {
                runtime::mark!("restore.served");
                return Ok(());
            }
        }
        let has_ranges = self.has_store();
        let mut take = |item: Item<'_>, file: Option<Index>| {
            let is_hidden = file
                .and_then(|file| self.with_store(|store| store.range_tombstones().hide(item.key, file)))
                == Some(true);
            let restored = self
                .change(|machine| if is_hidden { Ok(()) } else { machine.load_entry(item.key, item.value) });
            self.refusal(restored)
        };
        // A half-finished compaction has deleted the heads that say which keys of each file count.
        match has_ranges {
            true => loader.read_merged(manifest, |item, file| take(item, Some(file))).await?,
            false => loader.read_entries(manifest, |item| take(item, None)).await?,
        }
        let restored = self.change(|machine| machine.end_load());
        self.refusal(restored).map_err(|reason| SnapshotError::Item {
            path: loader.folder.path(manifest.runs[0][0].name),
            reason,
        })
    }

    /// Turns the machine's refusal of a state, or its panic, into an error text.
    fn refusal(&self, restored: Option<Result<(), RestoreError>>) -> Result<(), String> {
        let panicked = || self.stop().map(|stop| stop.reason.clone()).unwrap_or_default();
        restored.ok_or_else(panicked)?.map_err(|error| error.to_string())
    }

    /// Makes the memtable immutable, for a flush into `slot`. `None`: the group has stopped.
    pub(crate) fn begin_flush<D: Disk>(&mut self, loader: &Loader<D>, slot: Slot<D>) -> Option<Flush<D>> {
        self.change(|machine| Flush::new(loader, slot, machine.begin_flush(), machine.entry_check()))
    }

    pub(crate) fn end_flush(&mut self, end: FlushEnd) {
        if let Machine::Lent(flush_end, _) = self {
            return *flush_end = Some(Box::new(end));
        }
        self.change(|machine| match end {
            FlushEnd::Kept(files) => {
                machine.end_flush(true);
                files.into_iter().for_each(|files| _ = machine.use_files(files));
            }
            FlushEnd::Compacted(files) => machine.follow_compaction(files),
            FlushEnd::Failed => machine.end_flush(false),
            FlushEnd::FilesLost => {
                machine.end_flush(false);
                machine.forget_checkpoint();
            }
        });
    }

    /// The maintenance that is left. That of a lent machine counts as due, so that no flush begins.
    pub(crate) fn maintenance(&self) -> Maintenance {
        if matches!(self, Machine::Lent(..)) {
            return Maintenance::Due;
        }
        self.inspect(|machine| machine.maintenance_left()).unwrap_or(Maintenance::Done)
    }

    /// The same, but with full memtables only what a flush waits for is due: other maintenance may fill them further.
    pub(crate) fn maintenance_beside(&self, are_memtables_full: bool) -> Maintenance {
        let can_pause = || self.inspect(|machine| machine.maintenance() != Maintenance::Due) == Some(true);
        match self.maintenance() {
            Maintenance::Due if are_memtables_full && can_pause() => Maintenance::CanWait,
            other => other,
        }
    }

    /// One slice of background work. `None`: the group has stopped.
    pub(crate) fn maintain(&mut self) -> Option<Progress> {
        self.change(|machine| {
            let progress = machine.maintain_slice(SLICE_BYTES);
            machine.release_blocks();
            progress
        })
    }
}

#[cfg(test)]
mod tests {
    use raft::{Index, Term};

    use super::*;
    use crate::compat::{RestoreError, Simple, SimpleMachine};

    /// Answers queries with its last command. It panics on "boom".
    #[derive(Default)]
    struct Panicky(Vec<u8>);

    impl SimpleMachine for Panicky {
        fn apply(&mut self, command: &[u8], reply: &mut Vec<u8>) {
            reply.extend(b"half");
            assert!(command != b"boom", "\"boom\"\nis too much");
            self.0 = command.to_vec();
        }
        fn query(&self, query: &[u8], reply: &mut Vec<u8>) {
            assert!(query != b"boom", "that is no question");
            reply.extend(&self.0);
        }
        fn save(&self, _out: &mut Vec<u8>) {}
        fn restore(&mut self, _bytes: &[u8]) -> Result<(), RestoreError> {
            Ok(())
        }
    }

    #[test]
    fn a_panic_stops_the_machine_if_it_may_have_changed() {
        let mut machine = Machine::User(Rc::new(crate::compat::StateMachine::into_app(Box::new(
            Simple::from(Panicky::default()),
        ))));
        let pass =
            || Pass { in_task: false, level: crate::base::level::Level::FIRST, blocks: None, writer: None };
        let id = |index| EntryId::new(Term(1), Index(index));
        let mut reply = Vec::new();
        assert_eq!(machine.apply(id(1), b"calm", pass(), &mut reply), Ran::Done);
        assert_eq!(machine.query(b"boom", false, &mut reply), None);
        assert!(machine.query(b"", false, &mut reply).is_some(), "only that query fails");
        assert!(reply.ends_with(b"calm"));
        assert_eq!(machine.apply(id(2), b"boom", pass(), &mut reply), Ran::Unknown);
        let reason = "the state machine panicked: \"boom\" is too much".to_owned();
        assert_eq!(machine.stop(), Some(&Stop { entry: Some(id(2)), reason }));
        assert!(machine.inspect(|_| ()).is_none() && machine.change(|_| ()).is_none());
    }
}

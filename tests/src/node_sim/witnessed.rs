//! The production state machine with a witness beside it, who writes down what is applied, saved and restored, and
//! sees at once when two replicas differ. Neither the machine nor the engine notices. `by_index` judges the clients by
//! what stands in the ledger.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use net::steps::{Claim, Step, StepAction};
use redis::pack::Pack;
use ringraft::{
    CheckEntry, EntryId, Frozen, GroupId, Index, IsDeleted, Progress, RestoreError, SaveSink, Saved, Term,
};

use ringraft::kv::Command;
use ringraft::kv::entry::Entry as SavedEntry;
use ringraft::simulation::app::{self, Ahead, App, Pass, Ran, Storage};
use ringraft::simulation::{each_saved_key, range_tombstones};

use super::checks::{Owners, Ownership};
use super::told;
use super::versions::{passes_on_app, passes_on_storage};
use crate::core_sim::violation::{require, violated};

const CHECK: &str = "state_machine_safety";

/// What all replicas of a life did, by group.
#[derive(Default)]
pub struct Ledger {
    /// What was applied at each index.
    pub applied: BTreeMap<(GroupId, Index), Entry>,
    /// The reads that were answered, by whichever replica.
    pub answers: Vec<Answer>,
    /// The lock numbers of the keys that transactions over groups have borrowed.
    pub borrowed: BTreeSet<u64>,
    /// Some entry was a step of a slot move.
    pub has_moves: bool,
    /// Some requests travelled in bundles.
    pub has_bundles: bool,
    owners: Owners,
    /// The states that were saved, by the last command in them.
    saved: BTreeMap<(GroupId, Index), u64>,
    /// All digests of saved states, with the last command that may be in them.
    digests: BTreeMap<(GroupId, u64), Span>,
}

/// A command as it was applied first.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    /// The term of its entry.
    term: Term,
    /// Its [digest](hash_of).
    command: u64,
    /// The digest of [what was asked](asked).
    pub asked: u64,
    /// It tells the time, or writes a key that expires: what those answer is judged [elsewhere](super::expiring).
    pub hangs_on_time: bool,
    /// It is a step of a transaction.
    pub is_step: bool,
    /// The keys that a removal by range within a step has taken. Without a step its reply has that number.
    removed: Option<u64>,
    /// What was answered.
    pub reply: Vec<u8>,
}

/// A read as a machine answered it.
pub struct Answer {
    /// The group.
    pub group: GroupId,
    /// The last command in the state.
    pub state: Span,
    /// When, by the world's clock.
    pub at_us: u64,
    /// The digest of what was asked.
    pub query: u64,
    /// What was answered.
    pub reply: Vec<u8>,
}

/// The last command in a state: one of these, as different commands may leave the same state behind.
pub type Span = (Index, Index);

thread_local! {
    /// Machines are made by a function that any thread may call, so they find their ledger here; a life stays on its thread.
    static LEDGER: RefCell<Ledger> = RefCell::default();
}

/// A new life begins.
pub fn forget() {
    LEDGER.take();
}

/// Lives another life; then this one goes on.
pub fn aside<T>(live: impl FnOnce() -> T) -> T {
    let ledger = LEDGER.take();
    let result = live();
    LEDGER.set(ledger);
    result
}

/// What was written down in this life.
pub fn ledger<T>(look: impl FnOnce(&Ledger) -> T) -> T {
    LEDGER.with_borrow(look)
}

/// The digest of a command.
pub fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// What a client asked that became this command: a batch of one call without the time that its leader wrote down.
pub fn asked(command: &[u8]) -> Vec<u8> {
    match Command::decode(command) {
        Ok(Command::Batch(batch)) if batch.len() == 1 => {
            ringraft::kv::codec::encode_batch(batch.calls().collect::<Vec<_>>().into_iter())
        }
        Ok(Command::Call(call)) if is_append(&call) => {
            ringraft::kv::codec::encode_batch(std::iter::once(call))
        }
        _ => command.to_vec(),
    }
}

/// Whether a call is an APPEND. Of the writes to keys without a deadline, it alone becomes a call at feature level 3.
fn is_append(call: &redis::Call<'_>) -> bool {
    redis::table::by_number(call.number).is_some_and(|row| row.name == "append")
}

fn note_bundle(request: &[u8]) {
    LEDGER.with_borrow_mut(|ledger| {
        ledger.has_bundles |= app::bundle::Bundle::decode(request).is_some_and(|bundle| bundle.commands > 0)
    });
}

fn removes_by_range(step: &Step<'_>) -> bool {
    let StepAction::Bounded { command, .. } = step.action else { return false };
    matches!(Command::decode(command), Ok(Command::Expire { .. }))
}

/// The keys that a machine has removed as expired.
fn expired(machine: &impl App) -> u64 {
    let mut counts = app::Counts::default();
    machine.status(Some(&mut counts));
    counts.expired
}

fn ownership(machine: &impl App) -> Ownership {
    machine.locks().map_or((0..ringraft::kv::SLOT_COUNT, false), app::Locks::ownership)
}

/// A machine with its witness.
pub struct Witnessed<S> {
    group: GroupId,
    machine: S,
    /// The last command in the state.
    last: Span,
    /// What the group's snapshot holds: what was restored, and then what each save that was kept made of it. None: some of it is
    /// damaged on disk, and the machine has not come by that yet.
    snapshot: Option<Items>,
    /// Says whether what it looked for in files last was not all in memory.
    has_missed: Option<Box<dyn Fn() -> bool>>,
    /// What the newest image makes of it, once that is written.
    image: Rc<RefCell<Option<Items>>>,
    was_frozen: bool,
}

/// A whole state, as saved.
type Items = BTreeMap<Vec<u8>, Vec<u8>>;

/// A digest over the keys that a state has, in any order.
fn digest_of(items: &Items) -> u64 {
    let mut digest = 0_u64;
    let entries = items.iter().map(|(key, value)| (&key[..], &value[..]));
    let read = each_saved_key(entries, |db, key, entry| {
        digest = digest.wrapping_add(hash_of((db, key, entry)));
    });
    read.unwrap_or_else(|error| violated(CHECK, format!("an entry is saved that none can restore: {error}")));
    digest
}

/// Saved entries of the production machine that stand for deleted keys.
fn is_deleted(value: &[u8]) -> bool {
    SavedEntry::restore(value).is_ok_and(|entry| !entry.is_live())
}

/// Lays an entry of a newer file over a state. A head deletes the ranges that the head before it has not named.
fn lay(items: &mut Items, key: Vec<u8>, value: Vec<u8>) {
    if key == app::HEAD_KEY {
        let known = items.get(&key).map(|head| range_tombstones(head).newest()).unwrap_or_default();
        let deleted = range_tombstones(&value);
        items.retain(|key, _| !deleted.hide(key, known));
    }
    if is_deleted(&value) {
        items.remove(&key)
    } else {
        items.insert(key, value)
    };
}

/// The state in some files. `None`: they are damaged.
fn items_of(files: &Saved) -> Option<Items> {
    Some(files.peek(range_tombstones)?.into_iter().filter(|(_, value)| !is_deleted(value)).collect())
}

impl<S: App> Witnessed<S> {
    /// The machine of `group`, which begins empty.
    pub fn new(group: GroupId, machine: S) -> Self {
        let image = Rc::default();
        LEDGER.with_borrow_mut(|ledger| ledger.owners.begin(group, ownership(&machine)));
        let (last, snapshot) = ((Index(0), Index(0)), Some(Items::new()));
        Witnessed { group, machine, last, snapshot, has_missed: None, image, was_frozen: false }
    }

    /// The last command in the state that was restored.
    fn restored(&self, id: Option<EntryId>) -> Span {
        let Some(items) = &self.snapshot else { return self.last_before(id) };
        let digest = digest_of(items);
        let known = LEDGER.with_borrow(|ledger| ledger.digests.get(&(self.group, digest)).copied());
        known.unwrap_or_else(|| {
            violated(CHECK, format!("group {}: a state is restored that nobody saved", self.group))
        })
    }
}

impl<S: App> Witnessed<S> {
    /// The last command up to an entry.
    fn last_before(&self, id: Option<EntryId>) -> Span {
        let index = id.map_or(Index(0), |id| id.index);
        let before = (self.group, Index(0))..=(self.group, index);
        let last = LEDGER.with_borrow(|ledger| ledger.applied.range(before).next_back().map(|(at, _)| at.1));
        let last = last.unwrap_or(Index(0));
        (last, last)
    }
}

impl<S> Witnessed<S> {
    fn note_answer(&self, ran: Ran, query: &[u8], reply: &[u8]) -> Ran {
        if ran != Ran::Done || self.has_missed.as_ref().is_some_and(|has_missed| has_missed()) {
            return ran; // the engine repeats the query
        }
        let (group, state, at_us, query) = (self.group, self.last, told::now_us(), hash_of(query));
        let answer = Answer { group, state, at_us, query, reply: reply.to_vec() };
        LEDGER.with_borrow_mut(|ledger| ledger.answers.push(answer));
        ran
    }
}

impl<S: App> App for Witnessed<S> {
    passes_on_app!();

    fn sieve(&self, id: net::steps::TransactionId, moving: app::Moving) -> Option<Box<dyn snapshot::Sieve>> {
        // All keys of an extract are hidden, so it restores as an empty state.
        LEDGER.with_borrow_mut(|ledger| ledger.digests.insert((self.group, 0), self.last));
        self.machine.sieve(id, moving)
    }

    fn look_ahead(&self, ahead: Ahead<'_, '_>) {
        if !matches!(ahead, Ahead::Caches(_)) {
            self.machine.look_ahead(ahead);
        }
    }

    fn lets_pass(&self, query: &[u8]) -> bool {
        self.machine.lets_pass(query)
    }

    fn query_passing(&self, query: &[u8], reply: &mut Vec<u8>) -> Ran {
        let (start, ran) = (reply.len(), self.machine.query_passing(query, reply));
        self.note_answer(ran, query, &reply[start..])
    }

    fn apply(&mut self, entry: EntryId, command: &[u8], pass: &mut Pass<'_>, reply: &mut Vec<u8>) -> Ran {
        require!(
            self.last.0 < entry.index,
            CHECK,
            "group {}: {entry} is applied after {:?}",
            self.group,
            self.last
        );
        let (start, step) = (reply.len(), Step::decode(command));
        let expired_before = step.as_ref().is_some_and(removes_by_range).then(|| expired(&self.machine));
        let applied = self.machine.apply(entry, command, pass, reply);
        if matches!(applied, Ran::Done | Ran::Unknown) {
            self.last = (entry.index, entry.index);
        }
        if applied != Ran::Done {
            return applied; // the engine repeats the entry, or drops this machine
        }
        note_bundle(command);
        let is_bundle = app::bundle::Bundle::logged(command).is_some();
        let hangs_on_time = match Command::decode(command) {
            Ok(Command::Call(call)) => !is_append(&call),
            other => {
                is_bundle
                    || matches!(
                        other,
                        Ok(Command::Time { .. } | Command::Expire { .. } | Command::Shift { .. })
                    )
            }
        };
        let (is_step, removed) =
            (step.is_some(), expired_before.map(|before| expired(&self.machine) - before));
        LEDGER.with_borrow_mut(|ledger| match is_step {
            _ if ledger.applied.contains_key(&(self.group, entry.index)) => {}
            true => ledger.owners.after_step(self.group, ownership(&self.machine)),
            false => ledger.owners.after_command(self.group, command),
        });
        let (asked, command, reply) = (hash_of(asked(command)), hash_of(command), &reply[start..]);
        LEDGER.with_borrow_mut(|ledger| {
            ledger.has_moves |= matches!(step, Some(Step { action: StepAction::Move { .. }, .. }));
            // A transaction that only writes a key asks no query about it.
            if let Some(Step { action: StepAction::Prepare { body, .. }, .. }) = step {
                ledger.borrowed.extend(Claim::take(&mut Pack(body)).unwrap_or_default().numbers);
            }
            let first = ledger.applied.entry((self.group, entry.index)).or_insert_with(|| Entry {
                term: entry.term,
                command,
                asked,
                hangs_on_time,
                is_step,
                removed,
                reply: reply.to_vec(),
            });
            // A replica gives no answer to a bundle that nobody awaits.
            if is_bundle && first.reply.is_empty() {
                first.reply = reply.to_vec();
            }
            let reply = if is_bundle && reply.is_empty() { &first.reply } else { reply };
            require!(
                (first.term, first.command, &*first.reply, first.removed) == (entry.term, command, reply, removed),
                CHECK,
                "group {}: two replicas apply {entry} in two ways: {first:?}, {command} {reply:?} {removed:?}",
                self.group
            );
        });
        applied
    }

    fn query(&self, query: &[u8], in_task: bool, reply: &mut Vec<u8>) -> Ran {
        let start = reply.len();
        if let Some(Step { action: StepAction::Lock { claim, .. }, .. }) = Step::decode(query) {
            LEDGER.with_borrow_mut(|ledger| ledger.borrowed.extend(claim.numbers));
        }
        note_bundle(query);
        let ran = self.machine.query(query, in_task, reply);
        self.note_answer(ran, query, &reply[start..])
    }
}

impl<S: App> Storage for Witnessed<S> {
    passes_on_storage!();

    fn begin_flush(&mut self) -> Box<dyn Frozen> {
        self.was_frozen = true;
        let image = self.machine.begin_flush();
        let items = if image.changes().is_some() { self.snapshot.clone() } else { Some(Items::new()) };
        self.image = Rc::new(RefCell::new(items));
        let (group, last, items) = (self.group, self.last, Rc::clone(&self.image));
        Box::new(Image { group, last, image, items, open: None })
    }

    fn end_flush(&mut self, kept: bool) {
        if kept {
            self.snapshot = self.image.take();
        }
        self.machine.end_flush(kept);
    }

    fn follow_compaction(&mut self, files: Saved) {
        let is_same = items_of(&files).zip(self.snapshot.as_ref()).is_none_or(|(new, old)| new == *old);
        require!(is_same, "replicas_equal", "group {}: a compaction has changed the checkpoint", self.group);
        self.machine.follow_compaction(files);
    }

    fn entry_check(&self) -> Option<CheckEntry> {
        self.machine.entry_check()
    }

    fn use_files(&mut self, saved: Saved) -> bool {
        let items = items_of(&saved);
        self.has_missed = Some(Box::new(saved.has_missed()));
        let id = saved.id();
        if self.was_frozen {
            let same = items == self.snapshot || items.is_none() || self.snapshot.is_none();
            require!(same, "replicas_equal", "group {}: what is served is not what was saved", self.group);
            self.snapshot = items;
            return self.machine.use_files(saved);
        }
        let served = self.machine.use_files(saved);
        if served {
            self.snapshot = items;
            self.last = self.restored(id);
        }
        served
    }

    fn load_entry(&mut self, key: &[u8], value: &[u8]) -> Result<(), RestoreError> {
        lay(self.snapshot.as_mut().expect("nothing is served"), key.to_vec(), value.to_vec());
        self.machine.load_entry(key, value)
    }

    fn end_load(&mut self) -> Result<(), RestoreError> {
        self.last = self.restored(None);
        self.machine.end_load()
    }
}

/// An image whose content is looked at while it is written.
struct Image {
    group: GroupId,
    last: Span,
    image: Box<dyn Frozen>,
    /// The state as far as it is written: what lies below the image, and what that has handed out so far.
    items: Rc<RefCell<Option<Items>>>,
    /// A key whose value is being handed out, and how much of it has been.
    open: Option<(Vec<u8>, Vec<u8>)>,
}

struct Copying<'a> {
    sink: &'a mut dyn SaveSink,
    image: &'a RefCell<Option<Items>>,
    open: &'a mut Option<(Vec<u8>, Vec<u8>)>,
}

impl Copying<'_> {
    fn close(&mut self) {
        if let (Some((key, value)), Some(items)) = (self.open.take(), self.image.borrow_mut().as_mut()) {
            lay(items, key, value);
        }
    }
}

impl SaveSink for Copying<'_> {
    fn begin(&mut self, key: &[u8], value_bytes: usize) {
        self.close();
        *self.open = Some((key.to_vec(), Vec::new()));
        self.sink.begin(key, value_bytes);
    }

    fn part(&mut self, bytes: &[u8]) {
        if let Some((_, value)) = self.open.as_mut() {
            value.extend_from_slice(bytes);
        }
        self.sink.part(bytes);
    }
}

impl Frozen for Image {
    fn write(&mut self, sink: &mut dyn SaveSink, budget_bytes: usize) -> Progress {
        let mut copying = Copying { sink, image: &self.items, open: &mut self.open };
        let progress = self.image.write(&mut copying, budget_bytes);
        if progress == Progress::Done {
            copying.close();
            let Some(digest) = self.items.borrow().as_ref().map(digest_of) else { return progress };
            LEDGER.with_borrow_mut(|ledger| {
                let (earliest, last) = self.last;
                let span = ledger.digests.entry((self.group, digest)).or_insert(self.last);
                *span = (span.0.min(earliest), span.1.max(last));
                if earliest < last {
                    return;
                }
                let first = *ledger.saved.entry((self.group, last)).or_insert(digest);
                require!(
                    first == digest,
                    "replicas_equal",
                    "group {}: two states after {last} differ",
                    self.group
                );
            });
        }
        progress
    }
    fn changes(&self) -> Option<IsDeleted> {
        self.image.changes()
    }

    fn bytes(&self) -> u64 {
        self.image.bytes()
    }

    fn hides(&self, key: &[u8], file: Index) -> bool {
        self.image.hides(key, file)
    }
}

//! A program's [`Machine`] as the [application](crate::app) of a replica: its [`Runner`] over the store.

mod boundaries;
mod export;
mod moving;
mod participating;
mod sieve;
mod snapshots;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use machine::call::changes::News;
use machine::call::reading::{front, split};
use machine::call::{put_sized, request, take, take_sized};
use machine::run::growing::saved_version;
use machine::run::{Effect, Halt, Runner, Versions};
use machine::{Ends, Inflow, Keys, MISSING, Machine, NotYet, Revisions, Walk, Writes};
use net::ranges::RangeVersion;
use net::steps::{STEP, Step, TransactionId};
use raft::EntryId;
use smallvec::SmallVec;
use snapshot::{Changes, CheckEntry, RangeTombstones, RestoreError, Sieve, Store};

use self::boundaries::Samples;
use self::export::Export;
pub use self::participating::{Chores, Prepared, claim_of};
use self::sieve::RangeSieve;
use self::snapshots::Offers;
use crate::app::{
    Addressee, Ahead, App, Conditions, Counts, Decided, Events, HEAD_KEY, Head, Intake, Locks, Matter,
    Moving, Pass, Ran, ReadSnapshots, SharedVersions, Status, Stored, Verdict, traffic::Traffic,
};
use crate::transactions::{Ledger, Participant};

/// The byte in front of each undated value in the store, and of a head that has only the time.
const VALUE: u8 = 1;
/// The first byte of a head that has the state of the runner.
const RUNNER_HEAD: u8 = 2;
/// That of a head that has the ledger of a range, too.
const RANGE_HEAD: u8 = 3;

/// The size of the row cache: none, as ranges are read from the files.
const ROWS_BYTES_MAX: u64 = 0;

/// A smaller memtable stays in the processor's caches without prefetching.
const CACHED_BYTES: u64 = 4 << 20;

/// A call of the machine does not pause in its first steps, so other groups see a short call as a whole.
const UNPAUSED_STEPS: u32 = 20_000;
/// The [units of work](runtime::pulse::UNIT) of each further step.
const UNITS_PER_STEP: u64 = 4;
/// A call of fewer steps counts no work, since a turn has a bounded number of calls.
const COUNTED_STEPS_MIN: u32 = 64;

const _: () = assert!(
    machine::KEY_BYTES_MAX == snapshot::KEY_BYTES_MAX
        && machine::VALUE_BYTES_MAX + 16 < snapshot::VALUE_BYTES_MAX
);

/// Wraps a [`Machine`] so that the engine can replicate it: `Ordered::from(MyMachine)`.
pub struct Ordered<M> {
    runner: Runner<M>,
    store: Values,
    /// `None`: a program calls it by hand, and takes no news.
    versions: Option<Arc<SharedVersions>>,
    news: News,
    /// The number of entries of `news` that guests have been given. `None`: none wants any.
    relayed: Option<usize>,
    /// `None`: it gives no read snapshots.
    offers: Option<Offers>,
    /// Why the last entry was not applied.
    refusal: Option<String>,
    /// `None`: the group is no range of a growing map. The runner has the rest of a range's state.
    range: Option<Box<Range>>,
    samples: Samples,
}

/// What a range of a growing map has for transactions and moves. Only the ledger is replicated.
#[derive(Default)]
struct Range {
    ledger: Ledger,
    participant: RefCell<Participant>,
    export: RefCell<Option<Export>>,
    /// An entry has left [work for other ranges](Machine::CHORES) since the last events.
    has_chores: bool,
    /// The step that is being applied.
    entry: EntryId,
}

/// How the store deletes the ranges of an entry. Most entries have none.
type Deletions = Option<Box<Changes>>;

/// A store without the bytes in front of its values, and the steps that the present call has taken.
struct Values(Store, Cell<u32>);

impl Values {
    /// Gives a key a value behind `front`, or deletes it.
    fn write(&mut self, key: &[u8], front: &[u8], value: Option<&[u8]>) {
        self.count_step();
        self.0.tidy_sealed(1, key.len() + value.map_or(0, <[u8]>::len));
        match value {
            Some(value) => self.0.put(key, (front, value), |_| ()),
            None => self.0.delete(key),
        }
    }

    /// Counts the unpaused steps of a call that has ended, so that many short calls pause as one long call does.
    #[inline]
    fn end_call(&self) {
        if let steps @ COUNTED_STEPS_MIN.. = self.1.take()
            && !runtime::mutant!("task.short_calls_not_counted")
        {
            runtime::pulse::work(u64::from(steps) * UNITS_PER_STEP);
        }
    }
}

impl Keys for Values {
    fn value(&self, key: &[u8]) -> Result<Option<&[u8]>, NotYet> {
        Ok(self.0.get(key)?.map(|value| split(value).1))
    }

    fn walk(&self, ends: Ends<'_>, descending: bool) -> Walk<'_> {
        let items = self.0.range(ends, descending).inspect(|_| self.count_step());
        Box::new(items.map(|item| item.map(|(key, value)| (key, split(value).1))))
    }

    fn revision(&self, key: &[u8]) -> Result<u64, NotYet> {
        self.count_step();
        Ok(self.0.get(key)?.map_or(MISSING, |value| split(value).0))
    }

    fn revisions(&self, ends: Ends<'_>) -> Revisions<'_> {
        Box::new(
            self.0
                .briefs(ends)
                .inspect(|_| self.count_step())
                .map(|item| item.map(|(key, brief)| (key, split(brief.front).0))),
        )
    }

    #[inline]
    fn count_step(&self) {
        match self.1.get() {
            UNPAUSED_STEPS => runtime::pulse::work(UNITS_PER_STEP),
            steps => self.1.set(steps + 1),
        }
    }
}

impl<M: Machine> From<M> for Ordered<M> {
    fn from(machine: M) -> Ordered<M> {
        let (store, news) =
            (Values(Store::new(ROWS_BYTES_MAX), Cell::new(0)), News { has_gap: true, entries: Vec::new() });
        Ordered {
            runner: Runner::new(machine),
            store,
            versions: None,
            news,
            relayed: None,
            offers: None,
            refusal: None,
            range: None,
            samples: Samples::default(),
        }
    }
}

impl<M: Machine> std::fmt::Debug for Ordered<M> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_tuple("Ordered").field(&M::NAME).finish()
    }
}

/// The time, the state of the runner, the ledger of a range, and the range tombstones.
type HeadParts<'h> = (u64, &'h [u8], Option<Ledger>, RangeTombstones);

fn encode_head(unix_ms: u64, saved: &[u8], ledger: Option<&Ledger>, tombstones: &RangeTombstones) -> Vec<u8> {
    let mut head = [&[VALUE][..], &unix_ms.to_le_bytes()].concat();
    if !saved.is_empty() {
        head[0] = RUNNER_HEAD;
        put_sized(&mut head, saved);
    }
    if let Some(ledger) = ledger {
        head[0] = RANGE_HEAD;
        put_sized(&mut head, &ledger.encode());
    }
    tombstones.encode(&mut head);
    head
}

fn decode_head(mut head: &[u8]) -> Result<HeadParts<'_>, RestoreError> {
    let mut decode = || {
        let (kind, unix_ms) = (take(&mut head)?, u64::from_le_bytes(take(&mut head)?));
        let saved = if matches!(kind, [RUNNER_HEAD | RANGE_HEAD]) {
            take_sized(&mut head)?
        } else {
            (kind == [VALUE]).then_some(&[][..])?
        };
        let ledger = if kind == [RANGE_HEAD] { Some(Ledger::decode(take_sized(&mut head)?)?) } else { None };
        Some((unix_ms, saved, ledger, RangeTombstones::decode(head)?))
    };
    decode().ok_or_else(|| RestoreError::new("the map's head is of an unknown form"))
}

/// The ledger and the version of the range in the head of a checkpoint.
pub(crate) fn saved_range(head: &[u8]) -> Result<(Ledger, RangeVersion), RestoreError> {
    let (_, saved, ledger, _) = decode_head(head)?;
    let version = ledger.as_ref().map_or(Ok(0), |_| saved_version(saved));
    let version = version.map_err(|cause| RestoreError::new(format!("the map's head: {cause}")))?;
    Ok((ledger.unwrap_or_default(), RangeVersion(version)))
}

impl<M: Machine> Ordered<M> {
    fn versions(&self) -> Versions {
        let shared = self.versions.as_ref().filter(|_| !runtime::mutant!("machine.own_version_in_force"));
        shared.map_or(Versions::only(M::VERSION), |versions| versions.get())
    }

    /// The keys, for a new call of the machine.
    fn keys(&self) -> &Values {
        self.store.1.set(0);
        &self.store
    }

    /// Runs an entry, and finds how the store deletes its ranges. Nothing changes.
    #[inline]
    fn run<'b>(&self, id: EntryId, command: &'b [u8]) -> Result<(Effect<'b>, Deletions), Halt> {
        self.run_as((id, None), command)
    }

    /// The same for a command that may have a revision in common with other ranges.
    #[inline]
    fn run_as<'b>(
        &self,
        id: (EntryId, Option<u64>),
        command: &'b [u8],
    ) -> Result<(Effect<'b>, Deletions), Halt> {
        let effect = self.runner.run_as(self.keys(), id, command, self.versions())?;
        if effect.writes.cleared.is_empty() {
            return Ok((effect, None));
        }
        let cleared = self.deleted_ranges(&effect.writes)?;
        Ok((effect, Some(Box::new(cleared))))
    }

    fn deleted_ranges(&self, writes: &Writes) -> Result<Changes, NotYet> {
        let mut cleared = Changes::default();
        for (start, end) in &writes.cleared {
            let ends =
                (Bound::Included(&start[..]), end.as_deref().map_or(Bound::Unbounded, Bound::Excluded));
            cleared.delete_range(&self.store.0, ends)?;
        }
        Ok(cleared)
    }

    /// Takes the read snapshots that cannot wait for the next entry.
    #[inline]
    fn before_change(&mut self) {
        if let Some(offers) = &mut self.offers {
            offers.before_entry(&mut self.store.0, &self.runner, self.range.as_deref());
        }
    }

    /// Makes the changes of an entry that has run.
    #[inline]
    fn make(&mut self, id: EntryId, (mut effect, cleared): (Effect<'_>, Deletions)) {
        self.sample_changes(&effect);
        if self.range.is_some() {
            self.note_for_range(&effect);
        }
        if let Some(cleared) = cleared {
            cleared.commit(&mut self.store.0, id.index);
        }
        while let Some((key, value)) = effect.writes.keys.pop_first() {
            self.store.write(&key, &[VALUE], value.as_deref());
        }
        let revision = effect.revision();
        let front = front(revision);
        effect.dated().for_each(|(key, value)| self.store.write(key, &front[..front[0].into()], value));
        if let Some(name) = effect.dropped_timer {
            tracing::warn!(timer = %name.escape_ascii(), entry = %id, "drops a timer of a skipped entry, as it panics");
        }
        let changes = self.runner.commit_whole(effect);
        if self.versions.is_some() && !changes.is_empty() {
            self.news.entries.push((revision, changes));
        }
    }

    /// Appends the answer to a query that is no step, unless blocks are missing.
    fn answer(&self, query: &[u8], reply: &mut Vec<u8>) {
        if let Some(offers) = &self.offers
            && let Some(query) = request::as_snapshot::<M>(query)
        {
            return offers.answer(&self.store.0, self.runner.revisions(), query, reply);
        }
        // A missing block has been requested: the engine drops this answer, and asks again.
        let _not_yet = self.runner.query(self.keys(), query, self.versions(), reply);
    }
}

/// Whether some bytes have the form of a stored value.
fn is_value(stored: &[u8]) -> bool {
    matches!(stored, [front @ VALUE..=9, ..] if usize::from(*front) <= stored.len())
}

/// The step of a transaction or a move in a request. Only a map takes such.
#[inline]
fn step_in<M: Machine>(request: &[u8]) -> Option<Step<'_>> {
    (M::IS_DATED && request.first() == Some(&STEP)).then(|| Step::decode(request)).flatten()
}

impl<M: Machine> App for Ordered<M> {
    fn share_versions(&mut self, versions: &Arc<SharedVersions>) {
        self.versions = Some(Arc::clone(versions));
    }

    fn share_snapshots(&mut self, snapshots: &Arc<ReadSnapshots>) {
        if M::IS_DATED {
            self.store.0.allow_snapshots();
            self.offers = Some(Offers::new(Arc::clone(snapshots)));
        }
    }

    fn objection(&self) -> Option<String> {
        self.refusal.clone().or_else(|| self.runner.objection(self.versions()))
    }

    fn hashes(&self, applied: u64) -> Vec<(u64, u32)> {
        self.runner.hashes(applied)
    }

    fn forget_difference(&mut self) {
        self.runner.forget_difference();
    }

    fn locks(&self) -> Option<&dyn Locks> {
        self.range.as_ref().map(|_| self as _)
    }

    fn prepare(&self, command: &[u8], intake: Intake) -> Verdict {
        if let Some(step) = step_in::<M>(command) {
            return Verdict::plain(intake, || step.is_write(), || crate::moves::steps::only_removes(&step));
        }
        let is_own = runtime::mutant!("machine.checked_as_own_version");
        let check =
            || self.runner.check(command, if is_own { Versions::only(M::VERSION) } else { self.versions() });
        let is_known = || check().inspect_err(|cause| tracing::debug!(%cause, "refuses a command")).is_ok();
        Verdict::plain(intake, is_known, || check() == Ok(true))
    }

    fn stamp(&self, request: &mut [u8], unix_ms: u64) -> bool {
        if M::IS_DATED && self.versions.as_ref().is_some_and(|versions| versions.may_date.load(Relaxed)) {
            request::date(request);
        }
        request::stamp(request, unix_ms, self.runner.in_force(self.versions()))
            || M::IS_DATED && Step::stamp(request, unix_ms)
    }

    fn decide(&self, unix_ms: u64, matter: Matter<'_, '_>) -> Vec<Decided> {
        let is_due = matches!(matter, Matter::Due(_)) && self.runner.due_ms(self.versions()) <= unix_ms;
        is_due
            .then(|| Decided::own(self.runner.tick(self.keys(), unix_ms, self.versions())))
            .into_iter()
            .collect()
    }

    fn look_ahead(&self, ahead: Ahead<'_, '_>) {
        let store = &self.store.0;
        match ahead {
            // A numbered command would be early on this state, and so read nothing.
            Ahead::Blocks(id, _, command) if !store.is_resident() && request::is_numbered(command) => {
                let mut command = command.to_vec();
                request::set_place(&mut command, None);
                drop(self.run(id, &command));
            }
            Ahead::Blocks(id, _, command) if !store.is_resident() => drop(self.run(id, command)),
            Ahead::Write(id, _, write) if self.runner.check(write, self.versions()).is_ok() => {
                let mut command = write.to_vec();
                request::set_place(&mut command, None);
                self.stamp(&mut command, self.runner.unix_ms());
                drop(self.run(id, &command));
            }
            Ahead::Read(query) => _ = self.runner.query(self.keys(), query, self.versions(), &mut Vec::new()),
            Ahead::Caches(requests) if M::IS_DATED && store.memtable_bytes() >= CACHED_BYTES => {
                let prefix = M::WATCHED.unwrap_or_default();
                let mut stored = SmallVec::<u8, 64>::from(prefix);
                let spots = requests.filter_map(request::first_key::<M>).map(|key| {
                    stored.truncate(prefix.len());
                    stored.extend_from_slice_copy(key);
                    store.spot(&stored)
                });
                store.touch(spots.collect());
            }
            _ => {}
        }
    }

    fn apply(&mut self, id: EntryId, command: &[u8], pass: &mut Pass<'_>, reply: &mut Vec<u8>) -> Ran {
        if !pass.in_task {
            return Ran::NeedsTask; // only the machine knows how long it takes
        }
        if let Some(step) = step_in::<M>(command) {
            let ran = self.apply_step(id, &step, pass, reply);
            self.store.end_call();
            return ran;
        }
        let mut restamped = runtime::mutant!("machine.read_as_own_version").then(|| command.to_vec());
        restamped.iter_mut().for_each(|command| _ = request::stamp(command, 0, M::VERSION));
        let command = restamped.as_deref().unwrap_or(command);
        // A run that has missed no block is the command's only one.
        let mut ran = None;
        if !pass.has_blocks(|| ran = self.run(id, command).ok()) {
            return Ran::NeedsBlocks;
        }
        let ran = match ran.map_or_else(|| self.run(id, command), Ok) {
            Ok(ran) => ran,
            Err(Halt::NotYet(_)) => panic!("all that a command reads is in memory by now, or is waited for"),
            Err(halt) => {
                self.refusal = Some(halt.to_string());
                return Ran::Unknown;
            }
        };
        reply.extend_from_slice(&ran.0.reply);
        self.before_change();
        self.make(id, ran);
        self.store.end_call();
        Ran::Done
    }

    fn note_skip(&mut self, id: EntryId, command: &[u8]) {
        self.runner.note_skip(id, command);
    }

    fn query(&self, query: &[u8], in_task: bool, reply: &mut Vec<u8>) -> Ran {
        if !in_task {
            return Ran::NeedsTask;
        }
        self.store.1.set(0);
        if let Some(step) = step_in::<M>(query) {
            self.answer_step(&step, reply);
        } else {
            self.sample_query(query);
            self.answer(query, reply);
        }
        self.store.end_call();
        Ran::Done
    }

    fn status(&self, counts: Option<&mut Counts>) -> Status {
        if let Some(counts) = counts.filter(|_| !runtime::mutant!("machine.difference_unnamed")) {
            counts.differs_at = self.runner.differs_at().map(raft::Index);
        }
        let has_locks = M::IS_DATED.then_some(self.range.is_some());
        Status { due_ms: self.runner.due_ms(self.versions()), has_locks, ..Status::NONE }
    }

    fn sieve(&self, id: TransactionId, moving: Moving) -> Option<Box<dyn Sieve>> {
        let Moving::Keys(keys) = moving else { return None };
        let inflow = Inflow { attempt: (id.age_ms, id.nonce), keys: keys.clone(), round: 0 };
        let saved = self.runner.saved_with(inflow, self.versions());
        let head = encode_head(0, &saved, Some(&Ledger::default()), &RangeTombstones::default());
        Some(Box::new(RangeSieve::<M>::new(keys, head)))
    }

    fn take_traffic(&self) -> Traffic {
        self.samples.take_traffic()
    }

    fn range_bytes(&self) -> u64 {
        self.size().bytes
    }

    fn has_boundary(&self) -> bool {
        self.size().has_boundary
    }

    fn tune(&mut self, conditions: &Conditions<'_>) {
        self.relayed = conditions.tells_changes.then(|| self.relayed.unwrap_or(self.news.entries.len()));
    }

    fn relay_events(&mut self, put: &mut dyn FnMut(Addressee, &[u8])) {
        if let Some(relayed) = &mut self.relayed {
            for entry in self.news.entries.iter().skip(std::mem::replace(relayed, self.news.entries.len())) {
                put(Addressee::Caches, &News::encode_entry(entry));
            }
        }
    }

    fn take_events(&mut self) -> Option<Events> {
        if let Some(offers) = &mut self.offers {
            offers.end_turn(&mut self.store.0, &self.runner, self.range.as_deref());
        }
        self.relayed = self.relayed.and(Some(0));
        self.news.has_gap &= !runtime::mutant!("machine.gap_untold");
        let has_news = self.versions.is_some() && (self.news.has_gap || !self.news.entries.is_empty());
        let news = has_news.then(|| std::mem::take(&mut self.news));
        match self.range.as_deref_mut().and_then(Range::take_chores) {
            Some(chores) => Some(Box::new((news.unwrap_or_default(), chores))),
            None => news.map(|news| Box::new(news) as Events),
        }
    }
}

impl<M: Machine> Stored for Ordered<M> {
    const IDENTITY: (&'static str, u32) = (M::NAME, M::VERSION);
    const HAS_VERSIONS: bool = true;
    const CHECK: CheckEntry = |key, value| match (key, value) {
        (HEAD_KEY, head) => decode_head(head).map(|_| ()),
        (_, value) if is_value(value) || snapshot::is_deleted(value) => Ok(()),
        _ => Err(RestoreError::new("a value of the map begins with its revision")),
    };

    fn save_head(&self) -> Vec<u8> {
        let ledger = self.range.as_ref().map(|range| &range.ledger);
        encode_head(self.runner.unix_ms(), &self.runner.save(), ledger, self.store.0.range_tombstones())
    }

    fn restore_head(&mut self, head: Head<'_>) -> Result<RangeTombstones, RestoreError> {
        let Head::InFiles(head) = head else { return Err(RestoreError::new("the map's head is missing")) };
        let (unix_ms, saved, ledger, tombstones) = decode_head(head)?;
        self.runner
            .restore(unix_ms, saved)
            .map_err(|cause| RestoreError::new(format!("the map's head: {cause}")))?;
        self.range = ledger.map(|ledger| Box::new(Range { ledger, has_chores: true, ..Range::default() }));
        Ok(tombstones)
    }
}

#[doc(hidden)]
impl<M> AsRef<Store> for Ordered<M> {
    fn as_ref(&self) -> &Store {
        &self.store.0
    }
}

#[doc(hidden)]
impl<M> AsMut<Store> for Ordered<M> {
    fn as_mut(&mut self) -> &mut Store {
        &mut self.store.0
    }
}

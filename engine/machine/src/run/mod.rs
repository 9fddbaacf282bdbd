//! The work around a machine's functions. A replica and a test without a cluster do it with the same code.
//!
//! | file | job |
//! |---|---|
//! | `versions.rs` | which type an entry is read as |
//! | `ids.rs` | a command with an id is applied once |
//! | `lanes.rs` | the writes of a client are applied in their order |
//! | `timers.rs` | the timers that a tick fires |
//! | `history.rs` | the last changes, for watches that catch up |
//! | `stored_history.rs` | the form of those in the store |
//! | `restoring.rs` | the jump of the revisions at a restore |
//! | `audit.rs` | the running hash of all writes, which replicas compare |
//! | `growing.rs` | the cutovers and the history of a range of a growing map |
//! | `departure.rs` | the history that the keys of such a range take along |
//!
//! A *tick* is the entry that a leader writes of its own accord. It carries the leader's time, version and hashes.

mod audit;
#[doc(hidden)]
pub mod departure;
#[doc(hidden)]
pub mod growing;
mod history;
mod ids;
mod lanes;
mod restoring;
mod stored_history;
mod timers;
mod versions;

use std::sync::Arc;

use raft::EntryId;
use serde::{Deserialize, Serialize};

use crate::call::changes::{Past, Written, encode_under};
use crate::call::reply::{self, NoValue};
use crate::call::request::{self, Logged, Place, Query};
use crate::call::{put_sized, take_sized};
use crate::definition::{Entry, Machine};
use crate::format::{Format, FormatError, read_whole};
use crate::state::reserved::Reserved;
use crate::state::{Cursors, DatedWrites, Dating, Growth, Keys, NotYet, Tx, View, Writes, next_revision};
use audit::Audit;
use history::{History, Tail};
use lanes::Lanes;
pub use versions::Versions;

/// A machine with the state of its group that is not in the keys.
pub struct Runner<M> {
    machine: M,
    head: Head,
    audit: Audit,
    /// The newest entries of the history.
    tail: Vec<u8>,
    lanes: Lanes,
}

/// The part of that state which follows from the log alone. A clone allocates nothing.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Head {
    /// The time of the last entry.
    unix_ms: u64,
    /// The highest version of an entry. `None`: all entries so far are postcard, and nothing below is in use.
    version: Option<u32>,
    /// The index of the last entry plus `jump`. A range of a growing map has [the revision](next_revision) of
    /// its last command instead.
    revision: u64,
    /// The distance by which [restores](restoring) have moved the revisions ahead of the indexes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    jump: Option<u64>,
    /// No timer has a smaller key. `None`: no timer is set.
    next_timer: Option<Arc<[u8]>>,
    /// A tick of this time was skipped, and its timers have not all fired since. They fire only in a tick that its leader has tried.
    skipped_ms: Option<u64>,
    history: History,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dating: Option<Dating>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    growth: Option<Arc<Growth>>,
}

/// What a checkpoint has of a runner. The third part is the tail. Parts that a group does not use are left
/// out at the end.
#[derive(Default, Deserialize)]
struct SavedRunner(Head, Audit, #[serde(default, with = "serde_bytes")] Vec<u8>, #[serde(default)] Lanes);

/// What an entry does. Nothing has changed until its writes are stored, and [`Runner::commit`] has the rest.
pub struct Effect<'b> {
    /// All writes, the engine's included.
    pub writes: Writes,
    /// The encoded changes that watches see.
    pub changes: Vec<u8>,
    /// The reply for the caller.
    pub reply: Vec<u8>,
    /// The name of the timer that a tick drops.
    pub dropped_timer: Option<&'b [u8]>,
    head: Head,
    /// The index of the entry and the running hash after it, if the machine was called.
    hash: Option<(u64, u32)>,
    /// The hashes in a tick.
    hashes: &'b [u8],
    /// From this byte on, `changes` are not in `writes`.
    dated_at: usize,
    tail: Tail,
    /// The place to which the command moves its lane.
    place: Option<Place>,
}

impl Effect<'_> {
    /// An effect that changes nothing but the head.
    #[inline]
    fn new(head: Head) -> Self {
        Effect {
            writes: Writes::default(),
            changes: Vec::new(),
            reply: Vec::new(),
            dropped_timer: None,
            head,
            hash: None,
            hashes: &[],
            dated_at: 0,
            tail: Tail::Stays,
            place: None,
        }
    }

    /// The keys that are written behind `writes`, and stored with the entry's revision.
    #[doc(hidden)]
    pub fn dated(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        Written::decode_all(&self.changes[self.dated_at..]).filter_map(|change| match change {
            Written::Key(key, value) => Some((key, value)),
            Written::Cleared(..) => None,
        })
    }

    /// The revision of its changes.
    #[doc(hidden)]
    pub fn revision(&self) -> u64 {
        self.head.revision
    }

    /// Takes over the machine's writes, and adds the engine's. `runner` is still before the entry, and `ran` has the entry's index if
    /// the machine was called.
    fn complete<M: Machine>(
        &mut self,
        runner: &Runner<M>,
        tx: Tx<'_>,
        logged: &Logged<'_>,
        ran: Option<u64>,
    ) {
        let Effect { writes, changes, head, .. } = self;
        *writes = tx.writes;
        *changes = M::WATCHED.map(|prefix| encode_under(prefix, Written::all_of(writes))).unwrap_or_default();
        self.dated_at = changes.len();
        let (before, mut id) = (head.dating, logged.id);
        if let Some(DatedWrites { mut dating, changes: dated, spares_id, refusal }) = tx.dated {
            if changes.is_empty() {
                *changes = dated
            } else {
                changes.extend(dated)
            }
            if !changes.is_empty() {
                dating.last_change = head.revision;
            }
            if let Some(refusal) = refusal {
                self.reply.clear();
                reply::begin(head.revision, &mut self.reply);
                self.reply.extend(refusal);
            }
            (head.dating, id) = (Some(dating), id.filter(|_| !spares_id));
        }
        if head.version.is_none() {
            return;
        }
        if let Some(index) = ran {
            self.hash = Some((index, runner.audit.hash_with(writes, &changes[self.dated_at..])));
            timers::note(writes, &mut head.next_timer);
            match before.zip(head.dating) {
                Some(states) => {
                    self.tail = head.history.add_dated(states.into(), &runner.tail, changes, writes)
                }
                None => head.history.add(head.revision, changes, writes),
            }
            head.forget_arrivals(writes);
            ids::remember(head.unix_ms, id, &self.reply, writes);
        }
        ids::forget(runner.head.unix_ms, head.unix_ms, writes);
    }
}

/// Why an entry has no effect yet.
#[derive(Debug, thiserror::Error)]
pub enum Halt {
    /// It needs blocks that are not in memory.
    #[error(transparent)]
    NotYet(#[from] NotYet),
    /// This program cannot read it.
    #[error("the state machine does not know the command: {0}")]
    Unknown(#[from] FormatError),
    /// The machine has panicked at a timer.
    #[error("the state machine panicked at the timer \"{}\": {message}", name[..name.len().min(64)].escape_ascii())]
    Timer {
        /// The timer's time.
        unix_ms: u64,
        /// Its name.
        name: Vec<u8>,
        /// The text of the panic.
        message: String,
    },
}

fn foreign<M: Machine>() -> FormatError {
    FormatError::new(format_args!("it is not for the machine {:?}, or is of a later release", M::NAME))
}

impl<M: Machine> Runner<M> {
    /// The machine of an empty group.
    pub fn new(machine: M) -> Runner<M> {
        Runner {
            machine,
            head: Head::default(),
            audit: Audit::default(),
            tail: Vec::new(),
            lanes: Lanes::default(),
        }
    }

    /// The time of the last entry.
    pub fn unix_ms(&self) -> u64 {
        self.head.unix_ms
    }

    /// The revisions at which the watched keys were as they are now. The last is that of the last entry.
    #[doc(hidden)]
    pub fn revisions(&self) -> std::ops::RangeInclusive<u64> {
        self.head.dating.map_or(self.head.revision, |dating| dating.last_change)..=self.head.revision
    }

    /// The version of the group's state.
    pub fn version(&self, versions: Versions) -> u32 {
        self.head.version.unwrap_or(versions.first)
    }

    /// The version that a leader gives new entries.
    pub fn in_force(&self, versions: Versions) -> u32 {
        self.version(versions).max(versions.current)
    }

    /// The first entry whose writes differ from those of its leader.
    pub fn differs_at(&self) -> Option<u64> {
        self.audit.differs_at
    }

    /// The running hash of its writes behind some entries, by their indexes. `applied` is the last entry that
    /// was applied.
    #[doc(hidden)]
    pub fn hashes(&self, applied: u64) -> Vec<(u64, u32)> {
        self.audit.hashes(applied)
    }

    /// Forgets a difference, because a quorum has the same hash as this replica: it was the leader that
    /// differed.
    #[doc(hidden)]
    pub fn forget_difference(&mut self) {
        self.audit.differs_at = None;
    }

    /// Why this program cannot go on from this state, if it cannot.
    pub fn objection(&self, versions: Versions) -> Option<String> {
        versions::objection::<M>(self.version(versions), self.in_force(versions))
    }

    /// Checks on a leader that every replica will be able to read a write whole. Returns whether it only
    /// takes data away.
    ///
    /// # Errors
    /// The reason why the write is refused.
    pub fn check(&self, command: &[u8], versions: Versions) -> Result<bool, FormatError> {
        let logged = Logged::decode::<M>(command).ok_or_else(foreign::<M>)?;
        if logged.is_tick {
            return Ok(true);
        }
        let version = logged.version.map_or(versions.first, |_| self.in_force(versions));
        if version != M::VERSION && logged.format == Format::Named {
            versions::read::<M>(M::VERSION, &logged)?; // the version may rise before the entry is stamped
        }
        let command = versions::read_whole::<M>(version, &logged)?;
        if M::needs_dating(&command) && !logged.is_dated {
            Err(foreign::<M>())
        } else {
            Ok(M::only_removes(&command))
        }
    }

    /// The time at which a tick is due, in milliseconds since 1970.
    pub fn due_ms(&self, versions: Versions) -> u64 {
        let has_only_postcard = self.head.version.is_none() && self.head.unix_ms > 0;
        if versions.are_logged && (has_only_postcard || self.version(versions) < versions.current) {
            return 0;
        }
        timers::due_ms(self.head.next_timer.as_deref()).min(self.audit.due_ms())
    }

    /// Encodes a tick for this time. It drops the first timer of a skipped tick that still panics. The log says so, and therefore
    /// a mended program does the same in a replay.
    pub fn tick(&self, keys: &dyn Keys, unix_ms: u64, versions: Versions) -> Vec<u8> {
        let tried_from = self.head.skipped_ms.and(self.head.next_timer.as_deref()).unwrap_or_default();
        let encode = |dropped: &[u8]| {
            let mut tick = request::tick::<M>();
            request::stamp(&mut tick, unix_ms, self.in_force(versions));
            put_sized(&mut tick, tried_from);
            put_sized(&mut tick, dropped);
            self.audit.encode_hashes(&mut tick);
            tick
        };
        let index = raft::Index(self.head.revision - self.head.jump.unwrap_or(0) + 1);
        let (tick, next) = (encode(b""), EntryId { index, ..EntryId::default() });
        let Some(skipped_ms) = self.head.skipped_ms else { return tick };
        match self.run(keys, next, &tick, versions) {
            Err(Halt::Timer { unix_ms, name, .. }) if unix_ms <= skipped_ms => {
                encode(&Reserved::Due.key(unix_ms, &name))
            }
            _ => tick,
        }
    }

    /// Notes an entry that all replicas skip.
    pub fn note_skip(&mut self, id: EntryId, bytes: &[u8]) {
        if let Some(tick) = Logged::decode::<M>(bytes).filter(|logged| logged.is_tick) {
            self.head = self.head.after(id.index.0, &tick);
            self.head.skipped_ms = Some(self.head.unix_ms);
        }
    }

    /// Works out the effect of an entry.
    ///
    /// # Errors
    /// [`Halt`].
    pub fn run<'b>(
        &self,
        keys: &dyn Keys,
        id: EntryId,
        bytes: &'b [u8],
        versions: Versions,
    ) -> Result<Effect<'b>, Halt> {
        self.run_as(keys, (id, None), bytes, versions)
    }

    /// The same for a command that may have a revision in common with other ranges.
    #[doc(hidden)]
    pub fn run_as<'b>(
        &self,
        keys: &dyn Keys,
        (id, common): (EntryId, Option<u64>),
        bytes: &'b [u8],
        versions: Versions,
    ) -> Result<Effect<'b>, Halt> {
        let Some(logged) = Logged::decode::<M>(bytes) else {
            let revision = request::as_restore::<M>(bytes).ok_or_else(foreign::<M>)?;
            return Ok(self.run_restore(id.index.0, revision, versions));
        };
        let written_as = logged.version.unwrap_or(versions.first);
        let mut head = self.head.after(id.index.0, &logged);
        head.revision = common.filter(|common| *common > self.head.revision).unwrap_or(head.revision);
        let entry = Entry { id: EntryId { index: raft::Index(head.revision), ..id }, unix_ms: head.unix_ms };
        let cursors = Cursors::new(keys);
        let mut tx = Tx::new(&cursors, head.version.unwrap_or(written_as), entry.unix_ms);
        (tx.has_revisions, tx.dated) = (head.version.is_some(), head.dating.map(DatedWrites::from));
        tx.growth = self.head.growth.as_deref().filter(|growth| !growth.is_blank());
        let (mut reply, mut dropped, mut hashes) = (Vec::new(), &[][..], &[][..]);
        let misplaced =
            logged.place.as_ref().map_or(Ok(None), |place| self.lanes.check(keys, entry.unix_ms, place))?;
        let has_run = if logged.is_tick {
            versions::reader::<M>(written_as)?;
            hashes = logged.body;
            let (tried_from, to_drop) =
                take_sized(&mut hashes).zip(take_sized(&mut hashes)).ok_or_else(foreign::<M>)?;
            let is_tried = head.next_timer.as_deref() == Some(tried_from);
            dropped = if is_tried { to_drop } else { &[] };
            let has_fired = (is_tried || head.skipped_ms.is_none() && tried_from.is_empty())
                && timers::fire(&self.machine, keys, &entry, &mut head.next_timer, dropped, &mut tx)?;
            head.skipped_ms.take_if(|skipped_ms| *skipped_ms < timers::due_ms(head.next_timer.as_deref()));
            has_fired
        } else if ids::recall(keys, entry.unix_ms, logged.id, &mut reply)? {
            false
        } else if let Some(misplaced) = misplaced {
            reply.push(misplaced as u8);
            false
        } else {
            let said = self.machine.apply(&entry, versions::read::<M>(written_as, &logged)?, &mut tx)?;
            reply.reserve(32);
            reply::encode(logged.format, head.revision, &said, &mut reply);
            true
        };
        let dropped_timer = (!dropped.is_empty()).then(|| Reserved::parts(dropped).1);
        let mut effect = Effect { reply, dropped_timer, hashes, ..Effect::new(head) };
        effect.complete(self, tx, &logged, has_run.then_some(id.index.0));
        if let (Some(place), None) = (&logged.place, misplaced) {
            self.lanes.make_room(entry.unix_ms, place, &mut effect.writes);
            effect.place = Some(*place);
        }
        Ok(effect)
    }

    /// Takes over the state behind an entry.
    pub fn commit(&mut self, effect: Effect<'_>) {
        self.commit_whole(effect);
    }

    /// The same for an effect that still has its changes, which the history of dated keys needs. Returns them.
    #[doc(hidden)]
    pub fn commit_whole(&mut self, effect: Effect<'_>) -> Vec<u8> {
        self.head = effect.head;
        effect.tail.commit(&mut self.tail, self.head.revision, &effect.changes);
        if let Some(place) = &effect.place {
            self.lanes.advance(place);
        }
        self.audit.compare(effect.hashes, self.head.unix_ms);
        if let Some((index, hash)) = effect.hash {
            self.audit.add(index, hash, self.head.unix_ms);
        }
        effect.changes
    }

    /// Appends the answer to a query.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn query(
        &self,
        keys: &dyn Keys,
        query: &[u8],
        versions: Versions,
        out: &mut Vec<u8>,
    ) -> Result<(), NotYet> {
        let page = |prefix: &[u8], after| {
            self.head.history.page(keys, &self.tail, prefix, after, self.head.revision)
        };
        match Query::decode::<M>(query) {
            Some(Query::Own(format, bytes)) => match read_whole(bytes, |sent| format.read(sent)) {
                Ok(query) => {
                    let cursors = Cursors::new(keys);
                    let view = View::new(&cursors, self.version(versions));
                    let answer = match self.head.dating {
                        Some(dating) => {
                            let past = Past { dating, is_range: self.head.growth.is_some(), page: &page };
                            self.machine.query_dated(query, &view, &past)?
                        }
                        None => self.machine.query(query, &view)?,
                    };
                    reply::encode(format, self.head.revision, &answer, out);
                }
                Err(cause) if format == Format::Named => NoValue::NotKnown(cause).encode(out),
                Err(_) => {} // postcard has no way to say so, and its handle cannot read an empty answer
            },
            Some(Query::History { after, prefix }) => {
                let page = page(prefix, after)?;
                reply::begin(self.head.revision, out);
                page.encode(out);
            }
            Some(Query::RangeHistory(span, seen)) => {
                let page = self.history_of(keys, &span, &seen)?;
                reply::begin(self.head.revision, out);
                page.encode(out);
            }
            Some(Query::Recall { unix_ms, id }) => {
                let mut kept = Vec::new();
                let is_used = ids::recall(keys, self.head.unix_ms.max(unix_ms), Some(id), &mut kept)?;
                let kept = is_used.then(|| serde_bytes::ByteBuf::from(kept));
                reply::encode(Format::Named, self.head.revision, &kept, out);
            }
            None => NoValue::NotKnown(foreign::<M>()).encode(out),
        }
        Ok(())
    }

    /// Encodes the state for a checkpoint. It is empty while the time is all of it, as in release 0.2.0.
    pub fn save(&self) -> Vec<u8> {
        self.save_as(&self.head)
    }

    fn save_as(&self, head: &Head) -> Vec<u8> {
        let (Runner { audit, tail, lanes, .. }, mut bytes) = (self, Vec::new());
        let tail = serde_bytes::Bytes::new(tail);
        let written = match (head.version, head.dating) {
            (None, _) => Ok(()),
            _ if !lanes.is_empty() => Format::Named.encode(&(head, audit, tail, lanes), &mut bytes),
            (_, None) => Format::Named.encode(&(head, audit), &mut bytes),
            (_, Some(_)) => Format::Named.encode(&(head, audit, tail), &mut bytes),
        };
        written.map(|()| bytes).expect("numbers and lists can be written")
    }

    /// Takes the state of a checkpoint.
    ///
    /// # Errors
    /// The bytes are not from [`Runner::save`]. Nothing has changed.
    pub fn restore(&mut self, unix_ms: u64, saved: &[u8]) -> Result<(), FormatError> {
        SavedRunner(self.head, self.audit, self.tail, self.lanes) =
            if saved.is_empty() { Default::default() } else { Format::Named.decode(saved)? };
        self.head.unix_ms = unix_ms;
        Ok(())
    }
}

impl Head {
    /// The head at the start of an entry.
    fn after(&self, index: u64, logged: &Logged<'_>) -> Head {
        let (unix_ms, version) = (self.unix_ms.max(logged.unix_ms), self.version.max(logged.version));
        let revision = match self.growth {
            None => index.saturating_add(self.jump.unwrap_or(0)),
            Some(_) if logged.is_tick => self.revision,
            Some(_) => next_revision(self.revision, unix_ms),
        };
        let mut head = Head { unix_ms, version, revision, ..self.clone() };
        // Postcard entries have left no history, and may have set timers.
        if self.version.is_none() && version.is_some() && self.unix_ms > 0 {
            (head.history, head.next_timer) = (History::behind(index - 1), Some(timers::first_key()));
        }
        if logged.is_dated && self.dating.is_none() {
            // A checkpoint of postcard entries has no revision.
            let since = if self.version.is_none() && self.unix_ms > 0 { index - 1 } else { self.revision };
            head.dating = Some(Dating { since, last_change: since, history_bytes: None });
        }
        head
    }
}

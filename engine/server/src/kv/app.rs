//! [`Kv`] as the application of a replica: from the bytes of requests to commands, and its head in checkpoints.

use std::ops::Range;
use std::sync::Arc;

use net::steps::{Spared, Step, StepAction};
use node::app::bundle::Bundle;
use node::app::rounds::{RoundBundle, Shares};
use node::app::traffic::Traffic;
use node::base::serial::Serial;
use raft::EntryId;
use redis::codec::staged_id;
use redis::cross_group::{Reach, look_at_loans};
use redis::notice::{Notice, Tuning};
use redis::screen::{self, Screen, Size};
use redis::{Command, Limits};
use smallvec::SmallVec;
use snapshot::{CheckEntry, Maintenance, RangeTombstones, RestoreError, Spots, Store};

use super::counting::Sizes;
use super::databases::{
    range_tombstones, restore_head, save_head, save_range_tombstones, sizes, sizes_section,
};
use super::drawing::Drawing;
use super::entry::{self, map_key, restore_key};
use super::expiring_pieces::is_expiry;
use super::expiry::ColdBlocks;
use super::machine::{Kv, TOUCHED_MAX, refuse};
use super::parts::{Sweep, is_of_parts};
use super::removals::{command_fits, step_fits};
use super::round::pieces;
use crate::audience::Audience;
use crate::relayed;
use crate::setup::RedisSetup;
use node::app::{
    Addressee, Ahead, App, Conditions, Cost, Counts, Dataset, Decided, Events, GROWTH_PER_BYTE, HEAD_KEY,
    Head, Intake, Locks, LoggedTime, Matter, PREFETCHED_MAX, Pass, Pending, Ran, Removals, RoomFor, Status,
    Stored, Verdict,
};
use node::base::level::{BUNDLES, ESTIMATES, Level, SAVED_SIZES};
use node::moves::Move;
use node::transactions::{Guarded, Stale, ledger};

/// This number of keys stays in the processor's caches, and is not fetched ahead.
const CACHED_KEYS: usize = 2048;

/// A probe ends soon after this much work: about 20 ms. A longer command holds up its group by its own work.
const PROBE_UNITS_MAX: u64 = 400_000;

const _: () = assert!(screen::GROWTH_PER_BYTE <= GROWTH_PER_BYTE);

impl App for Kv {
    fn locks(&self) -> Option<&dyn Locks> {
        self.has_neighbours().then_some(self)
    }

    fn prepare(&self, bytes: &[u8], intake: Intake) -> Verdict {
        let pending = match intake.cost {
            Cost::Accepted => None,
            _ if screen::looks_light(bytes) => None,
            Cost::ByLength => return Verdict::NeedsScreening,
            Cost::ByState(pending) => Some(pending),
        };
        let may_be_no_op = intake.allows_no_op && redis::may_be_no_op(bytes);
        if !(intake.is_foreign || intake.room != RoomFor::All || may_be_no_op || pending.is_some()) {
            return Verdict::APPEND;
        }
        let Ok(command) = Command::decode(bytes) else {
            if let Some(bundle) = Bundle::logged(bytes) {
                return Verdict::plain(
                    intake,
                    || true,
                    || pieces(bundle, &(0..snapshot::PARTITIONS)).all(is_expiry),
                );
            }
            let step = Step::decode(bytes).filter(Step::is_write);
            return Verdict::plain(
                intake,
                || step.is_some(),
                || step.as_ref().is_some_and(|step| step_fits(intake.room, step)),
            );
        };
        let is_no_op =
            |call| self.store.resident_only(|| redis::no_op_reply(self, call).is_some()) == Ok(true);
        match (&command, pending) {
            _ if intake.is_foreign && !redis::knows(&command) => Verdict::Unknown,
            _ if !command_fits(intake.room, &command) => Verdict::NoRoom,
            (Command::Call(call), _) if may_be_no_op && is_no_op(call) => Verdict::NoOp,
            (_, Some(pending)) => self.screen(&command, pending),
            (_, None) => Verdict::APPEND,
        }
    }

    fn stamp(&self, request: &mut [u8], unix_ms: u64) -> bool {
        redis::codec::stamp(request, unix_ms) || Bundle::stamp(request, unix_ms)
    }

    fn decide(&self, unix_ms: u64, matter: Matter<'_, '_>) -> Vec<Decided> {
        match matter {
            Matter::Commands { commands, are_forwarded, may_span, group, term, proposed } => {
                self.group.may_span.set(may_span);
                self.group.decider.borrow_mut().begin_round(group, term, proposed, are_forwarded);
                let samples = &self.group.script_samples;
                let commands = &mut commands.inspect(|command| samples.begin(command));
                let decided = self.decide_commands((unix_ms, are_forwarded), commands);
                samples.end();
                decided
            }
            Matter::Due(request) => self
                .due_before(unix_ms, request)
                .into_iter()
                .map(|due| Decided::own(self.sparing_locked(due)))
                .collect(),
            Matter::Expiry(request) => {
                let time = || Decided::own(self.sparing_locked(self.time_entry(unix_ms)));
                (self.holds_until_ms(request, unix_ms) <= unix_ms).then(time).into_iter().collect()
            }
            Matter::Handover => {
                let as_read = |query| Decided::Read { query, published: Vec::new() };
                self.group
                    .watches
                    .borrow()
                    .as_queries()
                    .into_iter()
                    .chain(self.usages_as_query())
                    .map(as_read)
                    .collect()
            }
            Matter::Shift(ahead_ms) => vec![Decided::own(Command::Shift { ms: unix_ms, ahead_ms }.to_vec())],
        }
    }

    fn rehearses(&self, write: &[u8]) -> bool {
        // A rehearsal reads what a write replaces, and would wait for blocks that the write itself does not need.
        redis::codec::can_be_rehearsed(write) && self.store.is_resident()
    }

    fn tune(&mut self, conditions: &Conditions<'_>) {
        let &Conditions { now, level, setup, dataset_bytes, some_can_spare, tells_changes, .. } = conditions;
        if let (receivers @ None, Some(facts)) =
            (&mut self.group.decider.get_mut().receivers, conditions.front)
        {
            *receivers = Arc::clone(facts).downcast::<Audience>().ok().map(|audience| audience as _);
        }
        if let Some(bytes) = self.memory_share(conditions.founded_groups) {
            self.store.set_rows_bytes_max(bytes);
        }
        self.group.expects_rounds = conditions.shards > 1 && level >= BUNDLES.needs;
        self.retune(Tuning {
            settings: RedisSetup::of(setup).map(|setup| setup.settings).unwrap_or_default(),
            dataset_bytes,
            some_can_spare,
            eviction_bar: conditions.eviction_bar,
            now_ms: now.0 / 1000,
            tells_changes,
            level,
            limits: Limits::of_node(conditions.reply_bytes, conditions.memory_bytes, conditions.shards),
        });
    }

    fn look_ahead(&self, ahead: Ahead<'_, '_>) {
        match ahead {
            Ahead::Caches(requests) => self.prefetch_for(requests),
            Ahead::Write(_, _, write) if runtime::mutant!("locks.cold_prepare_waits") => {
                if let Some(StepAction::Prepare { body, .. }) = Step::decode(write).map(|step| step.action) {
                    self.look_at_changes(body, Level::FIRST);
                }
            }
            Ahead::Write(_, level, write) => self.probe(write, |write| self.look_at_written(write, level)),
            Ahead::Read(query) => match Step::decode(query).map(|step| step.action) {
                Some(StepAction::Move { bytes, .. }) if Move::decode(bytes) == Some(Move::Look) => {
                    self.count_before_step()
                }
                Some(StepAction::Lock { needs, .. }) => {
                    look_at_loans(self, needs, PROBE_UNITS_MAX, |query| self.probe_read(query))
                }
                _ => self.probe_read(query),
            },
            Ahead::Victims => self.review_victims(),
            Ahead::Blocks(_, level, command) => {
                Command::decode(command).iter().for_each(|command| self.look_at(command, level))
            }
        }
    }

    fn apply(&mut self, entry: EntryId, command: &[u8], pass: &mut Pass<'_>, reply: &mut Vec<u8>) -> Ran {
        if !pass.in_task && redis::codec::may_take_long(command) {
            return Ran::NeedsTask;
        }
        let level = pass.level;
        (self.writer, self.entry, self.drawing) = (pass.writer, entry, Drawing::default());
        match &Command::decode(command) {
            Ok(command) if !pass.has_blocks(|| self.look_at(command, level)) => Ran::NeedsBlocks,
            Ok(command) => {
                // Only commands that run as tasks have many keys.
                if pass.in_task {
                    self.prefetch_keys(command);
                }
                if self.run(command, reply) { Ran::Done } else { Ran::Unknown }
            }
            Err(error) => {
                if let Some(bundle) = Bundle::logged(command) {
                    return self.apply_bundle((command, bundle), pass, reply);
                }
                match Step::decode(command) {
                    Some(step) if !pass.has_blocks(|| self.look_at_step(&step, level)) => {
                        return Ran::NeedsBlocks;
                    }
                    Some(step) if self.run_step(&step, reply) => return Ran::Done,
                    _ => refuse(*error, reply),
                }
                Ran::Unknown
            }
        }
    }

    fn has_bundles(&self) -> bool {
        true
    }

    fn fork(&mut self, bundles: &Arc<[RoundBundle]>, ranges: &[Range<usize>]) -> Result<Shares, Serial> {
        self.lend_shares(bundles, ranges)
    }

    fn take_back(&mut self, shares: Shares) {
        self.merge_shares(shares);
    }

    fn note_skip(&mut self, _entry: EntryId, command: &[u8]) {
        // Else the recovery would commit it again.
        if let Some(Step { id, action: StepAction::Commit { .. }, .. }) = Step::decode(command) {
            ledger::abort(self, id);
        }
    }

    fn query(&self, query: &[u8], in_task: bool, reply: &mut Vec<u8>) -> Ran {
        if !in_task && redis::codec::may_take_long(query) && !self.makes_brief(query) {
            return Ran::NeedsTask;
        }
        let decoded = Command::decode(query);
        if let (true, Ok(command)) = (in_task, &decoded) {
            self.prefetch_keys(command);
        }
        match &decoded {
            // The client's node counts these by their replies.
            Ok(command @ Command::Get { .. }) if !in_task => return self.get_briefly(command, reply),
            Ok(command @ Command::MGet { .. }) if !in_task => {
                self.prefetch_keys(command);
                return self.get_briefly(command, reply);
            }
            Ok(command @ (Command::Get { .. } | Command::MGet { .. })) => self.read(command, reply),
            Ok(command @ Command::GetRange { .. }) if !in_task => {
                if self.get_briefly(command, reply) == Ran::NeedsTask {
                    return Ran::NeedsTask;
                }
                self.count_lookup();
            }
            Ok(Command::DbSize | Command::SlotLen { .. }) if !in_task && !self.has_exact_counts() => {
                return Ran::NeedsTask;
            }
            Ok(command) => self.read_and_count(command, reply),
            Err(error) => match (Step::decode(query), Bundle::reading(query)) {
                (Some(step), _) => self.answer_step(&step, reply),
                (_, Some(bundle)) => self.answer_bundle((query, bundle), reply),
                (None, None) => refuse(*error, reply),
            },
        }
        Ran::Done
    }

    fn lets_pass(&self, query: &[u8]) -> bool {
        !self.has_neighbours() && !redis::codec::may_take_long(query)
    }

    fn query_passing(&self, query: &[u8], reply: &mut Vec<u8>) -> Ran {
        let (limits, last_found) = (self.limits.get(), self.last_found.get());
        let ran = App::query(self, query, false, reply);
        self.limits.set(limits);
        self.last_found.set(last_found);
        ran
    }

    fn status(&self, counts: Option<&mut Counts>) -> Status {
        if let Some(counts) = counts {
            *counts = Counts {
                keys: Some(self.len() as u64),
                databases: self.counts.by_database().collect(),
                expired: self.statistics.expired_total,
                functions: self.group.function_counts.of(&self.databases.libraries),
                differs_at: None,
            };
        }
        let due_ms = self.due_ms();
        Status {
            due_ms,
            removals: self.removals(due_ms),
            time: Some(LoggedTime { now_ms: self.databases.now_ms, ahead_ms: self.databases.ahead_ms }),
            dataset: Dataset {
                bytes: self.counts.bytes(),
                is_weighed: self.counting.unweighed == 0 && self.is_counted(),
                expiring: self.counts.expiring(),
                evicted: self.eviction.total,
                awaited: self.databases.queues.awaited(),
                expired_fields: self.statistics.expired_fields,
                hits: self.statistics.hits.get(),
                misses: self.statistics.misses.get(),
                can_spare: self.can_spare(),
                slots: self.slots().end - self.slots().start,
                eviction_bar: self.eviction.victims.get().bar,
            },
            maintenance: match self.databases.dropped() {
                Some(_) => Maintenance::Due,
                None if self.has_leftovers() || self.group.sweep.is_some() || self.wants_counting() => {
                    Maintenance::CanWait
                }
                None => Maintenance::Done,
            },
            awaited_slices: self.counting.awaited_slices.get(),
            has_locks: Some(self.has_neighbours()),
        }
    }

    fn slot_sizes(&self) -> Option<(std::ops::Range<u16>, Vec<u64>)> {
        Some((self.counts.slots(), self.counts.bytes_by_slot()))
    }

    fn sieve(
        &self,
        id: net::steps::TransactionId,
        moving: node::app::Moving,
    ) -> Option<Box<dyn snapshot::Sieve>> {
        let node::app::Moving::Slots(slots) = moving else { return None };
        Some(Box::new(super::moving::SlotSieve::new(id, slots)))
    }

    fn take_traffic(&self) -> Traffic {
        self.group.script_samples.review()
    }

    fn relay_events(&mut self, put: &mut dyn FnMut(Addressee, &[u8])) {
        let mut bytes = Vec::new();
        for notice in self.notices.iter().skip(std::mem::replace(&mut self.group.relayed, self.notices.len()))
        {
            bytes.clear();
            relayed::encode(notice, self.tuning.level, &mut bytes)
                .into_iter()
                .for_each(|addressee| put(addressee, &bytes));
        }
    }

    fn relay_state(&self) -> Option<Vec<u8>> {
        let scripts = &self.databases.scripts;
        (!scripts.is_unused()).then(|| relayed::encode_scripts(scripts))
    }

    fn take_events(&mut self) -> Option<Events> {
        self.group.relayed = 0;
        while let Some(Stale { id, groups, is_committed }) = self.group.participant.get_mut().stale.pop() {
            self.notices.push(Notice::Stale { id, groups, is_committed });
        }
        self.notices.extend(self.group.decider.get_mut().take_calls().map(Notice::Calls));
        (!self.notices.is_empty()).then(|| Box::new(std::mem::take(&mut self.notices)) as Events)
    }

    fn maintain(&mut self) {
        match self.group.sweep {
            _ if self.databases.dropped().is_some() => self.free_space(),
            _ if self.has_leftovers() => self.free_leftovers(ColdBlocks::Request),
            Some(sweep) => self.sweep_some(sweep),
            None => self.count_some(),
        }
    }
}

impl Stored for Kv {
    const IDENTITY: (&'static str, u32) = ("ringraft.kv", 1);
    const CHECK: CheckEntry = check_entry;

    fn save_head(&self) -> Vec<u8> {
        let mut head = save_range_tombstones(self.store.range_tombstones());
        if self.tuning.level >= SAVED_SIZES.needs && !runtime::mutant!("kv.sizes_not_saved") {
            head.extend(sizes_section(&self.sizes()));
        }
        head.extend(save_head(&self.counts, &self.databases));
        head
    }

    fn restore_head(&mut self, head: Head<'_>) -> Result<RangeTombstones, RestoreError> {
        let mut tombstones = RangeTombstones::default();
        if let Head::InFiles(bytes) | Head::Loaded(bytes) = head {
            let (counts, databases) = restore_head(bytes)?;
            if matches!(head, Head::InFiles(_)) && databases.moves.is_none() && counts.slots() != self.slots()
            {
                return Err(RestoreError::new("the files are those of other slots"));
            }
            tombstones = range_tombstones(bytes);
            self.group.sweep = (databases.drawn > 0).then(Sweep::default);
            (self.counts, self.databases) = (counts, databases);
            // A group that has never had a slot, as one on an extract, has had no event that a client could miss.
            let is_new = self.slots().is_empty() && self.range_version() == net::ranges::RangeVersion::FIRST;
            self.notices = Vec::from_iter((!is_new).then_some(Notice::Restored));
            self.restore_sizes(sizes(bytes).unwrap_or(Sizes::UNKNOWN));
            let scripts = &self.databases.scripts;
            self.notices.extend((!scripts.is_unused()).then(|| Notice::Scripts(scripts.clone())));
        } else {
            self.doubt_counts();
        }
        self.counting.is_estimate = true; // a checkpoint lacks the sizes of the slots
        Ok(tombstones)
    }
}

#[doc(hidden)]
impl AsRef<Store> for Kv {
    fn as_ref(&self) -> &Store {
        &self.store
    }
}

#[doc(hidden)]
impl AsMut<Store> for Kv {
    fn as_mut(&mut self) -> &mut Store {
        &mut self.store
    }
}

impl Kv {
    pub(crate) fn retune(&mut self, tuning: Tuning) {
        self.eviction.tune(&tuning);
        self.tuning = tuning;
        self.follow_ceiling();
    }

    /// Whether there are other groups, or have been.
    fn has_neighbours(&self) -> bool {
        self.slots() != (0..redis::SLOT_COUNT) || self.databases.moves.is_some()
    }

    /// What its scripts may reach.
    pub(super) fn reach(&self) -> Option<&dyn Reach> {
        let samples = &self.group.script_samples;
        if self.has_neighbours() { Some(self) } else { samples.is_looking().then_some(samples) }
    }

    /// When the next stage or turn of a waiter lapses.
    fn lapse_ms(&self) -> u64 {
        self.databases.queues.due_ms().min(self.databases.stages.due_ms())
    }

    /// The same, or when the next key expires.
    fn deadline_ms(&self) -> u64 {
        self.databases.first_due.deadline_ms().min(self.lapse_ms())
    }

    /// Whether its leader is to append an empty bundle, so that the large values to come [keep their parts](super::drawing) in their partitions.
    fn lacks_counters(&self) -> bool {
        self.group.expects_rounds
            && self.databases.counters.is_none()
            && !self.has_neighbours()
            && !self.is_empty()
    }

    fn due_ms(&self) -> u64 {
        self.databases.first_due.deadline_ms().min(self.due_ms_without_keys())
    }

    /// How pressing the entry is that is due at `due_ms`.
    #[inline]
    fn removals(&self, due_ms: u64) -> Removals {
        let evicts = due_ms == 0 && self.tuning.excess_bytes() > 0;
        if self.is_far_above_limit() && (evicts || self.awaits_sample()) || self.is_expiry_behind() {
            // A lock may keep the removals from their keys, and only a write ends it.
            let blocks = self.has_cold_blocks()
                && (self.has_outgrown_evictions() || self.is_expiry_far_behind())
                && !Locks::is_any_held(self)
                && !runtime::mutant!("removals.cold_ones_are_outrun");
            if blocks { Removals::Blocking } else { Removals::Behind }
        } else if evicts {
            Removals::Urgent
        } else {
            Removals::Routine
        }
    }

    /// When an entry is due for another reason than the index of deadlines.
    fn due_ms_without_keys(&self) -> u64 {
        if self.due_eviction().is_some() || self.lacks_counters() {
            0
        } else {
            self.lapse_ms().min(self.databases.first_field.ms).min(self.group.strays.due_ms())
        }
    }

    /// The eviction, the pruning or the time entry that is due before `request`, if one is.
    fn due_before(&self, unix_ms: u64, request: Option<&[u8]>) -> Option<Vec<u8>> {
        let time = || self.time_entry(unix_ms);
        // What an idle leader proposes comes here again as a request, and gets the eviction or pruning in front of it.
        let Some(request) = request else {
            if self.due_ms() > unix_ms || self.holds_removals_back(self.due_ms(), unix_ms) {
                return None;
            }
            let others = || (self.due_ms_without_keys() <= unix_ms).then(time);
            return self.choose_removal(unix_ms).or_else(others);
        };
        // The queries of a transaction that only reads may meet any key, as a time entry does.
        let request = match Step::decode(request).map(|step| step.action) {
            Some(StepAction::Bounded { command, .. }) => command,
            Some(StepAction::Lock { needs: [_, ..], .. }) => &Command::Time { ms: unix_ms }.to_vec(),
            _ => request,
        };
        self.choose_stray_removal(unix_ms)
            .or_else(|| self.choose_deferred_removal(request, unix_ms))
            .or_else(|| self.choose_eviction(unix_ms))
            .or_else(|| self.choose_pruning(request, unix_ms))
            .or_else(|| self.choose_overdue_removal(request, unix_ms))
            .or_else(|| {
                (self.deadline_ms() <= unix_ms && self.expires_for(request, unix_ms)).then(|| {
                    let removal = match Command::decode(request) {
                        Ok(Command::Expire { .. }) => self.choose_expiries(unix_ms),
                        _ if runtime::mutant!("expiry.yields_to_requests") => None,
                        // Under steady requests a group is never idle.
                        _ => self.choose_removal(unix_ms),
                    };
                    removal.unwrap_or_else(time)
                })
            })
            .or_else(|| {
                let bundle = Bundle::logged(request).filter(|_| self.databases.first_field.ms <= unix_ms)?;
                pieces(bundle, &(0..snapshot::PARTITIONS))
                    .find_map(|(_, piece)| self.choose_pruning(piece, unix_ms))
            })
            .or_else(|| self.lacks_counters().then(|| Bundle::into_logged(Bundle::encode(0, &[]))))
    }

    /// Bounds the cost of a write.
    fn screen(&self, command: &Command<'_>, pending: Pending<'_>) -> Verdict {
        let size_of = |db, key: &[u8]| {
            let position = self.databases.position(db, key);
            let look = || self.stored(position, key).map(Size::of).unwrap_or_default();
            // Results go by their names alone, since a key may change its database.
            Size {
                result: pending.result_of(position.in_order().cursor()),
                ..self.store.resident_only(look).unwrap_or(Size::UNKNOWN)
            }
        };
        let screen = Screen {
            size_of: &size_of,
            pending: pending.growth,
            limits: self.tuning.limits,
            level: self.tuning.level,
        };
        match screen.verdict(command.clone()) {
            screen::Verdict::Append { entry, growth } => Verdict::Append { entry, growth },
            screen::Verdict::Stores { key, bytes } => Verdict::Stores { key: key.cursor(), bytes },
            screen::Verdict::Decide(command) => Verdict::Decide(command),
        }
    }

    fn decide_commands(
        &self,
        (unix_ms, are_forwarded): (u64, bool),
        commands: &mut dyn Iterator<Item = &[u8]>,
    ) -> Vec<Decided> {
        let mut decider = std::mem::take(&mut *self.group.decider.borrow_mut());
        decider.tuning = self.tuning;
        self.limits.set(self.tuning.limits);
        let first = commands.next();
        if first.and_then(Bundle::logged).is_some() {
            let bundles = Vec::from_iter(first.into_iter().chain(commands).map_while(Bundle::logged));
            let decided = self.decide_bundles(&mut decider, (unix_ms, are_forwarded), &bundles);
            *self.group.decider.borrow_mut() = decider;
            return decided;
        }
        let counted = self.store.may_miss().then(|| decider.take_calls());
        let decided = match first.and_then(staged_id) {
            Some(id) => self.decide_staged(&mut decider, unix_ms, id),
            // An earlier command of its round could close a request's stage.
            None => decider.decide_within(
                (self, self.reach()),
                unix_ms,
                &mut first.into_iter().chain(
                    commands.take_while(|next| staged_id(next).is_none() && Bundle::logged(next).is_none()),
                ),
            ),
        };
        if let Some(counted) = counted {
            // Decisions that have missed a block are made and counted again.
            if self.store.drops_result() {
                decider.take_calls();
            }
            decider.put_back_calls(counted);
        }
        *self.group.decider.borrow_mut() = decider;
        let to_command = |redis::Decided { reply, entry, published }| match entry
            .map(|entry| self.without_removals(entry))
        {
            Some(command) if self.has_neighbours() => {
                Decided::Write { command: self.sparing_locked(command), reply, published }
            }
            Some(command) => Decided::Write { command, reply, published },
            None => Decided::Read { query: Command::Answer { reply: &reply }.to_vec(), published },
        };
        decided.into_iter().map(to_command).collect()
    }

    /// Reads what a request will read. `look_at_keys` returns whether its keys may have parts.
    fn probe(&self, request: &[u8], look_at_keys: impl FnOnce(&Command<'_>) -> bool) {
        let Ok(command) = &Command::decode(request) else { return };
        if command.counts_keys() {
            self.count_for_request();
        }
        if look_at_keys(command) {
            self.limits.set(self.tuning.limits);
            redis::rehearse_within(self, command, PROBE_UNITS_MAX);
        }
    }

    fn probe_read(&self, query: &[u8]) {
        self.probe(query, |query| self.look_at_read(query));
    }

    /// Reads a key, and returns whether it may have parts.
    pub(super) fn look_at_key(&self, db: u8, key: &[u8]) -> bool {
        self.stored(self.databases.position(db, key), key)
            .is_some_and(|value| value.kind != redis::Type::String)
    }

    /// The same for the keys of a query. Which parts a script reads, only its decision tells.
    fn look_at_read(&self, query: &Command<'_>) -> bool {
        let mut may_have_parts = false;
        query.for_each_key(|db, key| may_have_parts |= self.look_at_key(db, key));
        may_have_parts && !matches!(query, Command::Run(_) | Command::Exec { .. })
    }

    /// Reads what applying a command will read.
    pub(super) fn look_at(&self, command: &Command<'_>, level: Level) {
        self.look_at_sparing(command, level, None);
    }

    /// The same for a command that leaves some expired keys.
    pub(super) fn look_at_sparing(&self, command: &Command<'_>, level: Level, spared: Option<&Spared>) {
        match command {
            Command::Time { ms } => self.look_at_due(*ms, spared, None),
            Command::Expire { ms, range } => self.look_at_due(*ms, spared, Some(range)),
            Command::Prune { ms, .. } => {
                self.look_at_due(*ms, spared, None);
                self.find_first_field();
                self.limits.set(Limits::RELEASED);
                redis::rehearse(self, command);
            }
            Command::Evict { ms, keys, .. } => {
                self.look_at_due(*ms, spared, None);
                for (db, key) in keys.in_databases() {
                    self.stored(self.databases.position(db, key), key);
                }
            }
            command => {
                if self.look_at_written(command, level) {
                    self.limits.set(command.with_limits().1);
                    redis::rehearse(self, command);
                }
            }
        }
    }

    /// Reads the keys of a write as far as it will, and returns whether they may have parts.
    pub(super) fn look_at_written(&self, command: &Command<'_>, level: Level) -> bool {
        let mut may_have_parts = false;
        command.for_each_written(|db, key, is_read| {
            may_have_parts |=
                if is_read { self.look_at_key(db, key) } else { self.look_at_replaced(db, key, level) }
        });
        may_have_parts
    }

    /// Reads what a blind write needs of its key, and returns whether that may have parts.
    pub(super) fn look_at_replaced(&self, db: u8, key: &[u8], level: Level) -> bool {
        if level < ESTIMATES.needs || self.reads_replaced_values() {
            return self.look_at_key(db, key);
        }
        runtime::pulse::work(super::keys::STEP_UNITS);
        self.owned(&map_key(self.databases.position(db, key), key));
        false
    }

    /// Whether keys are worth prefetching. Where there are many groups, they push each other out of the processor's caches.
    fn has_many_keys(&self) -> bool {
        self.len() * usize::from(redis::SLOT_COUNT) >= CACHED_KEYS * self.slots().len()
    }

    /// Prefetches the first key of each request, and then the fields that they look up.
    pub(super) fn prefetch_for(&self, requests: &mut dyn Iterator<Item = &[u8]>) {
        let (has_many_keys, has_many_parts) = (self.has_many_keys(), self.may_have_many_parts());
        if !has_many_keys && !has_many_parts {
            return;
        }
        let (mut recent, mut on_fields) =
            (self.recent_keys.borrow_mut(), SmallVec::<_, PREFETCHED_MAX>::new());
        recent.clear();
        for request in requests {
            let Some(first) = redis::codec::first_key(request) else { continue };
            recent.expect(self.databases.space(first.db), first.key);
            if has_many_parts && first.field.is_some() {
                on_fields.push(first);
            }
        }
        if has_many_keys {
            self.store.touch(recent.expected().map(|key| self.store.spot(key)).collect());
        }
        drop(recent);
        if !on_fields.is_empty() {
            self.store.touch(self.spots_of_fields(&on_fields));
            self.recent_keys.borrow_mut().rewind();
        }
    }

    /// Prefetches all keys of a command that may have many.
    fn prefetch_keys(&self, command: &Command<'_>) {
        if command.has_several_keys() {
            self.prefetch_named(|name| command.for_each_key(name));
        }
    }

    /// Prefetches the keys that `for_each` names.
    pub(super) fn prefetch_named(&self, for_each: impl FnOnce(&mut dyn FnMut(u8, &[u8]))) {
        if self.has_many_keys() {
            let mut spots = Spots::new();
            for_each(&mut |db, key| {
                runtime::pulse::work(1);
                spots.extend((spots.len() < TOUCHED_MAX).then(|| self.spot_of_key(db, key)))
            });
            self.store.touch(spots);
        }
    }
}

/// Says what is wrong with a saved entry.
pub(super) fn check_entry(key: &[u8], value: &[u8]) -> Result<(), RestoreError> {
    if key == HEAD_KEY {
        return restore_head(value).map(|_| ());
    }
    if is_of_parts(key) {
        return Ok(());
    }
    restore_key(key)?;
    entry::checked_value(value).map(|_| ())
}

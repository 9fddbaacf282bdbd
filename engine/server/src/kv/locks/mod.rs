//! What the locks of a leader mean for each request: steps, plain requests, the calls of scripts, and the leader's own removals.

mod table;

use std::collections::BTreeMap;

use net::ranges::RangeVersion;
use node::app::bundle::{Bundle, BundleAnswer};
use node::base::serial::Serial;
use raft::Term;
use redis::cross_group::answers::NEVER;
use redis::cross_group::{
    Claim, Grant, Need, Reach, SPARED_KEYS, Spared, Step, StepAction, TransactionId, decode_groups,
    lock_number,
};
use redis::notice::Notice;
use redis::pack::Pack;
use redis::{Call, Command, List, key_slot};

use super::ledger::State;
use super::machine::Kv;
use node::app::{Arrival, LedStep, LockCounts, Locks, Obstacle, Passage};
use table::{Claimant, Holder, Table};

/// A plain request wounds younger holders after this time. Before that a small error of the clocks must not end a grant.
const WOUNDS_AFTER_MS: u64 = 100;

/// When a grant lapses, the Locks that have waited this long are refused. Those of a dead coordinator would lapse one after the other.
const DOUBTED_AFTER_MS: u64 = 500;

/// The reviews after which a leader recovers a prepared transaction, and again; and the same for a committed one.
const PREPARED_REVIEWS: u32 = 3;
const COMMITTED_REVIEWS: u32 = 20;

/// While a lock that is this old holds removals back, an idle group gets a time entry only this often.
const HELD_BACK_MS: u64 = 500;
/// Beside a lock of this age, removals name the locked keys and go on, unless those are more than this many.
const SPARED_AFTER_REVIEWS: u32 = 5;
const SPARED_KEYS_MAX: usize = 16_384;

/// What a leader has in its memory about transactions.
#[derive(Debug, Default)]
pub(super) struct Locking {
    table: Table,
    last_grant: u64,
    /// The reviews that have found each open transaction.
    ages: BTreeMap<TransactionId, u32>,
    pub(super) obstacle: Option<Obstacle>,
    /// The scripts that are being decided may become transactions.
    pub(super) may_span: bool,
    pub(super) notices: Vec<Notice>,
}

impl Locks for Kv {
    fn open(&self, term: Term) -> RangeVersion {
        let mut locking = Locking { last_grant: term.0 << 36, ..Locking::default() };
        for (id, record) in
            self.databases.ledger.records.iter().filter(|(_, record)| record.state == State::Prepared)
        {
            runtime::mark!("locks.rebuilt");
            let prepared = Some((record.groups.clone(), u64::MAX));
            let mut holder = Holder { since_ms: record.time_ms, prepared, ..Holder::default() };
            holder.claim.add(&self.claim_of(record));
            locking.table.holders.insert(*id, holder);
        }
        self.group.locking.replace(locking);
        self.range_version()
    }

    fn ownership(&self) -> (std::ops::Range<u16>, bool) {
        (self.slots(), self.databases.ledger.records.values().any(|record| record.state == State::Prepared))
    }

    fn is_any_held(&self) -> bool {
        !self.group.locking.borrow().table.holders.is_empty()
    }

    fn admit(&self, request: &[u8], arrival: Arrival) -> Passage {
        if let Some(step) = Step::decode(request) {
            return self.admit_step(step, arrival);
        }
        if Bundle::decode(request).is_some() && !runtime::mutant!("bundle.passes_locks") {
            return Passage::Answered(BundleAnswer::Returned(Serial::Locks).to_vec());
        }
        let Some(command) = Command::unwrapped(request) else { return Passage::Free };
        if matches!(
            command,
            Command::Time { .. } | Command::Expire { .. } | Command::Evict { .. } | Command::Prune { .. }
        ) {
            return Passage::Replaced(self.bounded(request.to_vec()));
        }
        let passes = |claim: &Claim| claim.is_shared && runtime::mutant!("locks.read_passes");
        // A new group gets its scripts with its first slots, and must miss none.
        let is_on_scripts = self.databases.moves.is_some()
            && matches!(&command, Command::Run(call) if call.is_named("script"));
        let of_scripts = is_on_scripts.then(|| Claim { is_shared: true, is_whole: true, ..Claim::default() });
        let Some(mut claim) = Claim::of(&command).or(of_scripts).filter(|claim| !passes(claim)) else {
            return Passage::Free;
        };
        if let Command::Exec { watch, .. } = command {
            self.claim_watched(watch, &mut claim);
        }
        let age_ms = arrival.unix_ms.saturating_sub(arrival.ahead_ms + arrival.waited_ms);
        let claimant = Claimant::Plain { wounds: arrival.waited_ms >= WOUNDS_AFTER_MS };
        let cleared = self.group.locking.borrow_mut().table.clear_way(
            TransactionId { age_ms, nonce: u64::MAX },
            &claim,
            claimant,
        );
        cleared.err().unwrap_or(Passage::Free)
    }

    fn note_led(&self, step: &[u8]) -> LedStep {
        let Some(Step { id, action, .. }) = Step::decode(step) else { return LedStep::default() };
        let table = &mut self.group.locking.borrow_mut().table;
        match action {
            StepAction::Inquire if runtime::mutant!("locks.inquire_keeps_grant") => {}
            StepAction::Release { .. } | StepAction::Inquire => table.release(id),
            StepAction::Prepare { growth, groups, .. } => {
                table.holders.entry(id).or_default().prepared = Some((groups.to_vec(), growth));
            }
            StepAction::Commit { .. } | StepAction::Abort => {
                if let Some(Holder { claim, prepared: Some((_, growth)), .. }) = table.remove(id) {
                    return LedStep {
                        growth,
                        changes_range: claim.is_whole && self.databases.moves.is_some(),
                    };
                }
            }
            _ => {}
        }
        LedStep::default()
    }

    fn take_wake(&self) -> bool {
        std::mem::take(&mut self.group.locking.borrow_mut().table.wakes)
    }

    fn forget_waiting(&self) {
        self.group.locking.borrow_mut().table.waiting.clear();
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.group.locking.borrow().obstacle
    }

    fn review(&self, leads: bool) -> LockCounts {
        if !leads {
            self.group.locking.take();
            return LockCounts::default();
        }
        self.forget_waiting();
        let Locking { table, ages, notices, .. } = &mut *self.group.locking.borrow_mut();
        let (counts, records, before) =
            (table.review(), &self.databases.ledger.records, std::mem::take(ages));
        let unheld = records.iter().filter(|(id, _)| !table.holders.contains_key(id));
        let transactions = (table.holders.len() + unheld.clone().count()) as u64;
        let prepared =
            table.holders.iter().filter_map(|(id, holder)| Some((id, &holder.prepared.as_ref()?.0, false)));
        for (&id, groups, is_committed) in
            prepared.chain(unheld.map(|(id, record)| (id, &record.groups, record.state == State::Committed)))
        {
            let age = *ages.entry(id).or_insert(before.get(&id).map_or(1, |age| age + 1));
            if age % if is_committed { COMMITTED_REVIEWS } else { PREPARED_REVIEWS } == 0 {
                notices.push(Notice::Stale { id, groups: decode_groups(groups), is_committed });
            }
        }
        LockCounts { transactions, has_events: !notices.is_empty(), ..counts }
    }
}

impl Kv {
    fn admit_step(&self, Step { id, action, .. }: Step<'_>, arrival: Arrival) -> Passage {
        let is_granted = |grant| self.group.locking.borrow_mut().table.granted(id, grant).is_some();
        match action {
            StepAction::Prepare { .. } if runtime::mutant!("locks.prepare_without_grant") => Passage::Free,
            StepAction::Lock { grant: grant @ 1.., .. }
            | StepAction::Release { grant: grant @ 1.. }
            | StepAction::Piece { grant, .. }
            | StepAction::Prepare { grant, .. }
                if !is_granted(grant) =>
            {
                Passage::Answered(NEVER.into())
            }
            StepAction::Lock { grant: 0, .. }
                if arrival.waited_ms >= DOUBTED_AFTER_MS && self.group.locking.borrow().table.has_lapsed =>
            {
                Passage::Answered(NEVER.into())
            }
            StepAction::Lock { grant, claim, needs } => self.lock(id, (grant, claim, needs), arrival),
            StepAction::Bounded { command, .. } => Passage::Replaced(self.bounded(command.to_vec())),
            _ => Passage::Free,
        }
    }

    /// Grants a claim. The read that is led names the grant, so that another leader refuses it.
    fn lock(
        &self,
        id: TransactionId,
        (grant, mut claim, needs): (u64, Claim, &[u8]),
        Arrival { unix_ms, ahead_ms, .. }: Arrival,
    ) -> Passage {
        let mut rest = Pack(if self.group.watches.borrow().is_empty() { &[] } else { needs });
        while let Some(need) = Need::take(&mut rest) {
            if let Need::Watch { token } = need {
                self.claim_watched(token, &mut claim);
            }
        }
        let Locking { table, last_grant, .. } = &mut *self.group.locking.borrow_mut();
        if grant == 0 {
            table.release(id); // a link may have repeated the step
            if table.holders.contains_key(&id) {
                return Passage::Answered(NEVER.into());
            }
        } else if claim.is_empty() {
            return Passage::Free;
        }
        if let Err(waits) = table.clear_way(id, &claim, Claimant::Transaction) {
            return waits;
        }
        let holder = table.holders.entry(id).or_insert_with(|| {
            *last_grant += 1;
            let claim = Claim { is_shared: claim.is_shared, ..Claim::default() };
            let worked_ms = unix_ms.saturating_sub(ahead_ms).saturating_sub(id.age_ms);
            Holder { grant: *last_grant, claim, since_ms: unix_ms, worked_ms, ..Holder::default() }
        });
        holder.claim.add(&claim);
        // Blind writes read nothing, and their Prepare proves the grant.
        if needs.is_empty() && !claim.is_shared && !claim.is_whole && ahead_ms == self.databases.ahead_ms {
            let (time_ms, mut answer) = (unix_ms.max(self.databases.now_ms), Vec::with_capacity(64));
            Grant { id, number: holder.grant, time_ms, ahead_ms, until_ms: u64::MAX }.put(&mut answer);
            return Passage::Answered(answer);
        }
        Passage::Replaced(
            Step::new(id, StepAction::Lock { grant: holder.grant, claim: Claim::default(), needs }).to_vec(),
        )
    }

    fn claim_watched(&self, token: u64, claim: &mut Claim) {
        let watched =
            self.group.watches.borrow().get(token).filter(|_| !runtime::mutant!("locks.watched_not_locked"));
        claim.numbers.extend(watched.iter().flatten().map(|watched| lock_number(watched.db, &watched.key)));
    }

    /// The time of the oldest lock of a transaction that writes. One of the whole group holds all removals back, because a slot move
    /// takes expired keys along, and their new group tells of them.
    fn locked_since_ms(&self) -> Option<u64> {
        let locking = self.group.locking.borrow();
        let writers = locking.table.holders.values().filter(|holder| !holder.claim.is_shared);
        writers
            .map(|holder| if holder.claim.is_whole { 0 } else { holder.since_ms })
            .min()
            .filter(|_| !runtime::mutant!("locks.locked_key_is_removed"))
    }

    /// The locked keys, once a lock has lasted. `None`: removals wait for the locks instead.
    pub(super) fn spared_keys(&self) -> Option<Claim> {
        let locking = self.group.locking.borrow();
        let writers = locking.table.holders.values().filter(|holder| !holder.claim.is_shared);
        let can_name = writers.clone().any(|holder| holder.reviews >= SPARED_AFTER_REVIEWS)
            && writers.clone().all(|holder| !holder.claim.is_whole)
            && writers.clone().map(|holder| holder.claim.numbers.len()).sum::<usize>() <= SPARED_KEYS_MAX
            && SPARED_KEYS.allowed_at(self.tuning.level).is_ok();
        can_name.then(|| {
            let mut claim = Claim {
                numbers: writers.flat_map(|holder| holder.claim.numbers.iter().copied()).collect(),
                ..Claim::default()
            };
            claim.numbers.sort_unstable();
            claim
        })
    }

    /// Whether an idle group goes without the time entry that is due, because a lock would keep it from its work.
    pub(super) fn holds_removals_back(&self, due_ms: u64, unix_ms: u64) -> bool {
        self.locked_since_ms().is_some_and(|since_ms| since_ms < due_ms || since_ms + HELD_BACK_MS < unix_ms)
            && unix_ms < self.databases.now_ms + HELD_BACK_MS
            && (self.group.last_removal.has_only_spared || self.spared_keys().is_none())
    }

    /// An entry of the leader, in a form that removes no locked key, and from level 4 on no expired key outside a range.
    pub(super) fn bounded(&self, entry: Vec<u8>) -> Vec<u8> {
        let beside_locks = |since_ms| self.spared_keys().map_or(Spared::After(since_ms), Spared::Keys);
        let (since_ms, defers) = (self.locked_since_ms(), self.defers_expiry(&entry));
        let Some(spared) = defers.then_some(Spared::ALL).or_else(|| since_ms.map(beside_locks)) else {
            return entry;
        };
        let holders = &self.group.locking.borrow().table.holders;
        let is_free = |named: &&[u8]| {
            let numbers = named.split_first().map(|(db, key)| lock_number(*db, key)).into_iter().collect();
            let claim = Claim { numbers, ..Claim::default() };
            since_ms.is_none() || !holders.values().any(|holder| holder.claim.excludes(&claim))
        };
        let free: Vec<&[u8]>;
        let Ok(mut command) = Command::decode(&entry) else { return entry };
        match &mut command {
            Command::Time { .. } | Command::Expire { .. } => {}
            Command::Evict { keys, .. } | Command::Prune { keys, .. } => {
                free = keys.iter().filter(is_free).collect();
                *keys = List::slice(&free);
            }
            _ => return entry.clone(),
        }
        runtime::mark!("locks.removal_bounded", since_ms.is_some());
        Step::new(TransactionId::default(), StepAction::Bounded { spared, command: &command.to_vec() })
            .to_vec()
    }
}

impl Reach for Kv {
    fn admits(&self, call: &Call<'_>, is_scripted: bool) -> bool {
        if !is_scripted {
            return true;
        }
        let Locking { table, obstacle, may_span, .. } = &mut *self.group.locking.borrow_mut();
        let mut claim = Claim { is_whole: call.reaches_all(), ..Claim::default() };
        let (slots, mut is_foreign) = (self.slots(), claim.is_whole);
        call.for_each_key(|db, key| {
            is_foreign |= !slots.contains(&key_slot(key));
            claim.numbers.extend((!table.holders.is_empty()).then(|| lock_number(db, key)));
        });
        let youngest = TransactionId { age_ms: u64::MAX, nonce: 0 };
        let mut is_locked = || table.clear_way(youngest, &claim, Claimant::Plain { wounds: false }).is_err();
        *obstacle = match is_foreign && *may_span {
            true => Some(Obstacle::Foreign),
            false => (is_locked() && !runtime::mutant!("locks.script_passes")).then_some(Obstacle::Locked),
        };
        obstacle.is_none()
    }
}

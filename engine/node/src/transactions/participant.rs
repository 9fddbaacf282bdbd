//! A leader as a *participant*: what its locks mean for steps, for plain requests, and for its own removals of keys.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use net::ranges::RangeVersion;
use net::steps::answers::NEVER;
use net::steps::{Claim, Grant, Step, StepAction, TransactionId, decode_groups};
use raft::{GroupId, Term};

use super::ledger::{Resource, State};
use super::locks::{Claimant, Holder, Table};
use crate::app::{Arrival, LedStep, LockCounts, Locks, Obstacle, Passage};

/// A plain request wounds younger holders after this time. Before that a small error of the clocks must not end a grant.
const WOUNDS_AFTER_MS: u64 = 100;

/// When a grant lapses, the Locks that have waited this long are refused. Those of a dead coordinator would lapse one after the other.
const DOUBTED_AFTER_MS: u64 = 500;

/// The reviews after which a leader recovers a prepared transaction, and again; and the same for a committed one.
const PREPARED_REVIEWS: u32 = 3;
const COMMITTED_REVIEWS: u32 = 20;

/// Beside a lock of this age, removals name the locked keys and go on, unless those are more than this many.
const SPARED_AFTER_REVIEWS: u32 = 5;
const SPARED_KEYS_MAX: usize = 16_384;

/// An application whose leader guards its keys by a [`Participant`]. That gives it its [`Locks`].
pub trait Guarded: Resource {
    /// What its leader has in memory.
    fn participant(&self) -> &RefCell<Participant>;

    /// Its slots, and the version of that range.
    fn range(&self) -> (Range<u16>, RangeVersion);

    /// Whether a transaction that has locked the whole group may change that range.
    fn may_change_range(&self) -> bool;

    /// The time of its state, and how far that is ahead of the wall clock.
    fn logged_time_ms(&self) -> (u64, u64);

    /// What a request that is no step needs of the locks.
    fn intent(&self, request: &[u8]) -> Intent;

    /// Adds to a Lock's claim the keys of its needs that only the leader knows.
    fn complete_claim(&self, _needs: &[u8], _claim: &mut Claim) {}

    /// A leader's own command, in a form that removes no locked key.
    fn sparing_locked(&self, command: Vec<u8>) -> Vec<u8> {
        command
    }
}

/// What a plain request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Intent {
    /// No transaction may hold this.
    Claims(Claim),
    /// It needs no lock, and this becomes of it.
    Passes(Passage),
}

/// A transaction of whose coordinator a leader has heard nothing for long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stale {
    /// The transaction.
    pub id: TransactionId,
    /// All of its groups. It has none if it is not prepared here.
    pub groups: Vec<GroupId>,
    /// This group has committed it.
    pub is_committed: bool,
}

/// What a leader has in its memory about transactions.
#[derive(Debug, Default)]
pub struct Participant {
    table: Table,
    last_grant: u64,
    /// The reviews that have found each open transaction.
    ages: BTreeMap<TransactionId, u32>,
    /// What the last decision has met.
    pub obstacle: Option<Obstacle>,
    /// The transactions that are to be [recovered](super::Transactions::recover).
    pub stale: Vec<Stale>,
}

impl Participant {
    /// Whether any lock is held.
    pub fn has_holders(&self) -> bool {
        !self.table.holders.is_empty()
    }

    /// Whether a claim meets a lock.
    pub fn is_locked(&self, claim: &Claim) -> bool {
        self.table.holders.values().any(|holder| holder.claim.excludes(claim))
    }

    /// The same for a request that then waits. It wounds nobody, and is woken when the lock ends.
    pub fn holds_back(&mut self, claim: &Claim) -> bool {
        let youngest = TransactionId { age_ms: u64::MAX, nonce: 0 };
        self.table.clear_way(youngest, claim, Claimant::Plain { wounds: false }).is_err()
    }

    fn writers(&self) -> impl Iterator<Item = &Holder> + Clone {
        self.table.holders.values().filter(|holder| !holder.claim.is_shared)
    }

    /// The time of the oldest lock of a transaction that writes. One of the whole group holds all removals back, because a move
    /// takes expired keys along, and their new group tells of them.
    pub fn locked_since_ms(&self) -> Option<u64> {
        let since_ms = self.writers().map(|holder| if holder.claim.is_whole { 0 } else { holder.since_ms });
        since_ms.min().filter(|_| !runtime::mutant!("locks.locked_key_is_removed"))
    }

    /// The keys that such transactions have locked, once a lock has lasted. `None`: removals wait for the locks instead.
    pub fn long_locked_keys(&self) -> Option<Claim> {
        let can_name = self.writers().any(|holder| holder.reviews >= SPARED_AFTER_REVIEWS)
            && self.writers().all(|holder| !holder.claim.is_whole)
            && self.writers().map(|holder| holder.claim.count()).sum::<usize>() <= SPARED_KEYS_MAX;
        can_name.then(|| {
            let mut all = Claim::default();
            self.writers().for_each(|holder| all.append(&holder.claim));
            all.sorted()
        })
    }
}

impl<G: Guarded> Locks for G {
    fn open(&self, term: Term) -> RangeVersion {
        let mut participant = Participant { last_grant: term.0 << 36, ..Participant::default() };
        for (id, record) in self.ledger().prepared() {
            runtime::mark!("locks.rebuilt");
            let (claim, prepared) = (record.claim(self).sorted(), Some((record.groups.clone(), u64::MAX)));
            let holder = Holder { claim, since_ms: record.time_ms, prepared, ..Holder::default() };
            participant.table.holders.insert(*id, holder);
        }
        self.participant().replace(participant);
        self.range().1
    }

    fn ownership(&self) -> (Range<u16>, bool) {
        (self.range().0, self.ledger().prepared().next().is_some())
    }

    fn is_any_held(&self) -> bool {
        self.participant().borrow().has_holders()
    }

    fn newest_prepared(&self, grant_max: u64) -> Option<u64> {
        self.participant().borrow().table.newest_prepared(grant_max)
    }

    fn admit(&self, request: &[u8], arrival: Arrival) -> Passage {
        if let Some(step) = Step::decode(request) {
            return admit_step(self, step, arrival);
        }
        let claim = match self.intent(request) {
            Intent::Claims(claim) if claim.is_shared && runtime::mutant!("locks.read_passes") => {
                return Passage::Free;
            }
            Intent::Claims(claim) => claim,
            Intent::Passes(passage) => return passage,
        };
        let age_ms = arrival.unix_ms.saturating_sub(arrival.ahead_ms + arrival.waited_ms);
        let claimant = Claimant::Plain { wounds: arrival.waited_ms >= WOUNDS_AFTER_MS };
        let table = &mut self.participant().borrow_mut().table;
        table
            .clear_way(TransactionId { age_ms, nonce: u64::MAX }, &claim, claimant)
            .err()
            .unwrap_or(Passage::Free)
    }

    fn note_led(&self, step: &[u8]) -> LedStep {
        let Some(Step { id, action, .. }) = Step::decode(step) else { return LedStep::default() };
        let table = &mut self.participant().borrow_mut().table;
        match action {
            StepAction::Inquire if runtime::mutant!("locks.inquire_keeps_grant") => {}
            StepAction::Release { .. } | StepAction::Inquire => table.release(id),
            StepAction::Prepare { growth, groups, .. } => {
                table.holders.entry(id).or_default().prepared = Some((groups.to_vec(), growth));
            }
            StepAction::Commit { .. } | StepAction::Abort => {
                if let Some(Holder { claim, prepared: Some((_, growth)), is_blind, .. }) = table.remove(id) {
                    let changes_range = claim.is_whole && self.may_change_range();
                    return LedStep { growth, changes_range, can_wait: is_blind && !claim.is_whole };
                }
            }
            _ => {}
        }
        LedStep::default()
    }

    fn take_wake(&self) -> bool {
        std::mem::take(&mut self.participant().borrow_mut().table.wakes)
    }

    fn forget_waiting(&self) {
        self.participant().borrow_mut().table.waiting.clear();
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.participant().borrow().obstacle
    }

    fn review(&self, leads: bool) -> LockCounts {
        if !leads {
            self.participant().take();
            return LockCounts::default();
        }
        self.forget_waiting();
        let Participant { table, ages, stale, .. } = &mut *self.participant().borrow_mut();
        let (counts, before) = (table.review(), std::mem::take(ages));
        let unheld = self.ledger().records().iter().filter(|(id, _)| !table.holders.contains_key(id));
        let transactions = (table.holders.len() + unheld.clone().count()) as u64;
        let prepared =
            table.holders.iter().filter_map(|(id, holder)| Some((id, &holder.prepared.as_ref()?.0, false)));
        for (&id, groups, is_committed) in
            prepared.chain(unheld.map(|(id, record)| (id, &record.groups, record.state == State::Committed)))
        {
            let age = *ages.entry(id).or_insert(before.get(&id).map_or(1, |age| age + 1));
            if age % if is_committed { COMMITTED_REVIEWS } else { PREPARED_REVIEWS } == 0 {
                stale.push(Stale { id, groups: decode_groups(groups), is_committed });
            }
        }
        LockCounts { transactions, has_events: !stale.is_empty(), ..counts }
    }

    fn check(&self) {
        self.ledger().check();
        self.participant().borrow().table.check();
    }
}

fn admit_step(app: &impl Guarded, Step { id, action, .. }: Step<'_>, arrival: Arrival) -> Passage {
    let is_granted = |grant| app.participant().borrow_mut().table.granted(id, grant).is_some();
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
            if arrival.waited_ms >= DOUBTED_AFTER_MS && app.participant().borrow().table.has_lapsed =>
        {
            Passage::Answered(NEVER.into())
        }
        StepAction::Lock { grant, claim, needs } => lock(app, id, (grant, claim, needs), arrival),
        StepAction::Bounded { command, .. } => Passage::Replaced(app.sparing_locked(command.to_vec())),
        _ => Passage::Free,
    }
}

/// Grants a claim. The read that is led names the grant, so that another leader refuses it.
fn lock(
    app: &impl Guarded,
    id: TransactionId,
    (grant, mut claim, needs): (u64, Claim, &[u8]),
    Arrival { unix_ms, ahead_ms, .. }: Arrival,
) -> Passage {
    app.complete_claim(needs, &mut claim);
    let Participant { table, last_grant, .. } = &mut *app.participant().borrow_mut();
    if grant == 0 {
        table.release(id); // a link may have repeated the step
        if table.holders.contains_key(&id) {
            return Passage::Answered(NEVER.into());
        }
    } else if claim.is_empty() {
        table.granted(id, grant).into_iter().for_each(|holder| holder.is_blind &= needs.is_empty());
        return Passage::Free;
    }
    if let Err(waits) = table.clear_way(id, &claim, Claimant::Transaction) {
        return waits;
    }
    let holder = table.holders.entry(id).or_insert_with(|| {
        *last_grant += 1;
        let claim = Claim { is_shared: claim.is_shared, ..Claim::default() };
        let worked_ms = unix_ms.saturating_sub(ahead_ms).saturating_sub(id.age_ms);
        Holder {
            grant: *last_grant,
            claim,
            since_ms: unix_ms,
            worked_ms,
            is_blind: true,
            ..Holder::default()
        }
    });
    holder.claim.add(&claim);
    holder.is_blind &= needs.is_empty();
    // Blind writes read nothing, and their Prepare proves the grant.
    let (logged_ms, logged_ahead_ms) = app.logged_time_ms();
    if needs.is_empty() && !claim.is_shared && !claim.is_whole && ahead_ms == logged_ahead_ms {
        let (time_ms, mut answer) = (unix_ms.max(logged_ms), Vec::with_capacity(64));
        Grant { id, number: holder.grant, time_ms, ahead_ms, until_ms: u64::MAX }.put(&mut answer);
        return Passage::Answered(answer);
    }
    let claim = Claim { is_shared: claim.is_shared, ..Claim::default() };
    Passage::Replaced(Step::new(id, StepAction::Lock { grant: holder.grant, claim, needs }).to_vec())
}

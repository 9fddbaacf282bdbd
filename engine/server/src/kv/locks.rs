//! What Redis's requests claim of a leader's [locks](node::transactions), and how its own removals keep clear of them.

use std::cell::RefCell;
use std::ops::Range;

use net::pack::Pack;
use net::ranges::RangeVersion;
use net::steps::{Claim, SPARED_KEYS, Spared, Step, StepAction, TransactionId};
use node::app::bundle::{Bundle, BundleAnswer};
use node::app::{Obstacle, Passage};
use node::base::serial::Serial;
use node::transactions::{Guarded, Intent, Participant};
use redis::cross_group::{Need, Reach, lock_number};
use redis::{Call, Command, Keyspace, List, key_slot};

use super::machine::Kv;

/// While a lock that is this old holds removals back, an idle group gets a time entry only this often.
const HELD_BACK_MS: u64 = 500;

impl Guarded for Kv {
    fn participant(&self) -> &RefCell<Participant> {
        &self.group.participant
    }

    fn range(&self) -> (Range<u16>, RangeVersion) {
        (Keyspace::slots(self), self.range_version())
    }

    fn may_change_range(&self) -> bool {
        self.databases.moves.is_some()
    }

    fn logged_time_ms(&self) -> (u64, u64) {
        (self.databases.now_ms, self.databases.ahead_ms)
    }

    fn intent(&self, request: &[u8]) -> Intent {
        if Bundle::decode(request).is_some() && !runtime::mutant!("bundle.passes_locks") {
            return Intent::Passes(Passage::Answered(BundleAnswer::Returned(Serial::Locks).to_vec()));
        }
        let Some(command) = Command::unwrapped(request) else { return Intent::Passes(Passage::Free) };
        if matches!(
            command,
            Command::Time { .. } | Command::Expire { .. } | Command::Evict { .. } | Command::Prune { .. }
        ) {
            return Intent::Passes(Passage::Replaced(self.sparing_locked(request.to_vec())));
        }
        // A new group gets its scripts with its first slots, and must miss none.
        let is_on_scripts = self.databases.moves.is_some()
            && matches!(&command, Command::Run(call) if call.is_named("script"));
        let of_scripts = is_on_scripts.then(|| Claim { is_shared: true, ..Claim::whole() });
        let Some(mut claim) = command.claim().or(of_scripts) else { return Intent::Passes(Passage::Free) };
        if let Command::Exec { watch, .. } = command {
            self.claim_watched(watch, &mut claim);
        }
        Intent::Claims(claim)
    }

    fn complete_claim(&self, needs: &[u8], claim: &mut Claim) {
        let mut rest = Pack(if self.group.watches.borrow().is_empty() { &[] } else { needs });
        while let Some(need) = Need::take(&mut rest) {
            if let Need::Watch { token } = need {
                self.claim_watched(token, claim);
            }
        }
    }

    /// From level 4 on it also removes no expired key outside a range.
    fn sparing_locked(&self, entry: Vec<u8>) -> Vec<u8> {
        let participant = self.group.participant.borrow();
        let beside_locks = |since_ms| self.spared_keys().map_or(Spared::After(since_ms), Spared::Keys);
        let (since_ms, defers) = (participant.locked_since_ms(), self.defers_expiry(&entry));
        let Some(spared) = defers.then_some(Spared::ALL).or_else(|| since_ms.map(beside_locks)) else {
            return entry;
        };
        let is_free = |named: &&[u8]| {
            let numbers = named.split_first().map(|(db, key)| lock_number(*db, key)).into_iter().collect();
            since_ms.is_none() || !participant.is_locked(&Claim { numbers, ..Claim::default() })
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

impl Kv {
    fn claim_watched(&self, token: u64, claim: &mut Claim) {
        let watched =
            self.group.watches.borrow().get(token).filter(|_| !runtime::mutant!("locks.watched_not_locked"));
        claim.numbers.extend(watched.iter().flatten().map(|watched| lock_number(watched.db, &watched.key)));
    }

    /// The locked keys, once a lock has lasted. `None`: removals wait for the locks instead.
    pub(super) fn spared_keys(&self) -> Option<Claim> {
        SPARED_KEYS.allowed_at(self.tuning.level).ok()?;
        self.group.participant.borrow().long_locked_keys()
    }

    /// Whether an idle group goes without the time entry that is due, because a lock would keep it from its work.
    pub(super) fn holds_removals_back(&self, due_ms: u64, unix_ms: u64) -> bool {
        let since_ms = self.group.participant.borrow().locked_since_ms();
        since_ms.is_some_and(|since_ms| since_ms < due_ms || since_ms + HELD_BACK_MS < unix_ms)
            && unix_ms < self.databases.now_ms + HELD_BACK_MS
            && (self.group.last_removal.has_only_spared || self.spared_keys().is_none())
    }
}

impl Reach for Kv {
    fn admits(&self, call: &Call<'_>, is_scripted: bool) -> bool {
        if !is_scripted {
            return true;
        }
        self.group.script_samples.note(call);
        let participant = &mut *self.group.participant.borrow_mut();
        let mut claim = Claim { is_whole: call.reaches_all(), ..Claim::default() };
        let (slots, mut is_foreign) = (self.slots(), claim.is_whole);
        call.for_each_key(|db, key| {
            is_foreign |= !slots.contains(&key_slot(key));
            claim.numbers.extend(participant.has_holders().then(|| lock_number(db, key)));
        });
        participant.obstacle = match is_foreign && self.group.may_span.get() {
            true => Some(Obstacle::Foreign),
            false => (participant.holds_back(&claim) && !runtime::mutant!("locks.script_passes"))
                .then_some(Obstacle::Locked),
        };
        participant.obstacle.is_none()
    }
}

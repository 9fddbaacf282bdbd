//! A group's answers to the steps that only read.

use net::steps::{Grant, Step, StepAction};
use redis::codec::first_key;
use redis::cross_group::{Lender, Need, lend};
use redis::pack::Pack;
use redis::waiting::Queues;
use smallvec::SmallVec;

use super::machine::{Kv, TOUCHED_MAX};
use node::app::App;

/// The other groups of a transaction rarely answer later than this.
const HORIZON_MS: u64 = 100;

impl Kv {
    /// Answers a step that the leader's locks have let pass.
    pub(super) fn answer_step(&self, step: &Step<'_>, out: &mut Vec<u8>) {
        match step.action {
            StepAction::Lock { grant: number @ 1.., needs, .. } => {
                let time_ms = step.time_ms.max(self.databases.now_ms);
                let (mut rest, mut until_ms) = (Pack(needs), u64::MAX);
                while let Some(Need::Answer { query, .. }) = Need::take(&mut rest) {
                    until_ms = until_ms.min(self.holds_until_ms(query, time_ms.saturating_add(HORIZON_MS)));
                }
                Grant { id: step.id, number, time_ms, ahead_ms: self.databases.ahead_ms, until_ms }.put(out);
                self.eviction.usages(|usages| usages.last = None);
                self.limits.set(self.tuning.limits);
                self.prefetch_named(|name| for_each_needed_key(needs, name));
                lend(self, needs, time_ms, out);
            }
            StepAction::Move { bytes, .. } => self.answer_move(step.id, step.time_ms, bytes, out),
            _ => out.extend_from_slice(self.databases.ledger.answer(step)),
        }
    }
}

/// Names the keys that some needs will look up first, as many as are prefetched at once.
fn for_each_needed_key(needs: &[u8], name: &mut dyn FnMut(u8, &[u8])) {
    let mut rest = Pack(needs);
    for need in std::iter::from_fn(|| Need::take(&mut rest)).take(TOUCHED_MAX) {
        match need {
            Need::Key { db, key, .. } => name(db, key),
            Need::Answer { query, .. } => {
                first_key(query).into_iter().for_each(|first| name(first.db, first.key))
            }
            Need::Run { commands, .. } => Pack(commands)
                .take(TOUCHED_MAX)
                .filter_map(first_key)
                .for_each(|first| name(first.db, first.key)),
            _ => {}
        }
    }
}

impl Lender for Kv {
    fn queues(&self) -> &Queues {
        &self.databases.queues
    }

    fn libraries_digest(&self) -> u64 {
        self.group.function_counts.digest(&self.databases.libraries)
    }

    fn locked_bytes(&self, db: u8, key: &[u8]) -> Option<&[u8]> {
        let stored = self.stored(self.databases.position(db, key), key)?;
        let is_hidden =
            !self.databases.is_alive(stored.expires) && runtime::mutant!("borrowing.patch_skips_expired");
        (!is_hidden).then_some(stored.bytes)
    }

    fn answer(&self, query: &[u8], time_ms: u64, out: &mut Vec<u8>) {
        if Step::decode(query).is_none() {
            let mut query = SmallVec::<u8, 128>::from(query);
            redis::codec::stamp(&mut query, time_ms);
            App::query(self, &query, true, out);
        }
    }
}

//! The locks in a leader's memory, and the rule by which a request gets past them.
//!
//! A younger request waits for an older holder. An older one *wounds* a younger holder: it ends that grant, and the holder begins
//! anew with its age. Every request waits for a prepared holder, which waits for nothing. So there is no cycle, and the oldest ends.

use std::collections::BTreeMap;

use net::steps::{Claim, TransactionId};

use crate::app::{LockCounts, Passage};

/// A grant lapses after this many reviews without a step of its coordinator.
const SILENT_REVIEWS_MAX: u32 = 10;

/// A lock whose coordinator is silent for this many reviews is stuck.
const STUCK_REVIEWS: u32 = 15;

/// The time between two reviews.
const REVIEW_MS: u64 = 100;

/// A transaction of this age has work that a move of the leader should not waste.
const LONG_WORK_MS: u64 = 200;

/// One transaction's locks.
#[derive(Debug, Default)]
pub(super) struct Holder {
    pub(super) grant: u64,
    pub(super) claim: Claim,
    /// The group's time at the grant. The transaction's time is not earlier.
    pub(super) since_ms: u64,
    /// The time from the transaction's first attempt to the grant.
    pub(super) worked_ms: u64,
    /// Once it is prepared: all of its groups, encoded, and the growth of its changes.
    pub(super) prepared: Option<(Vec<u8>, u64)>,
    pub(super) reviews: u32,
    pub(super) silent_reviews: u32,
    /// Its transaction has read nothing in this group.
    pub(super) is_blind: bool,
    /// A request waits for it.
    pub(super) is_wanted: bool,
}

/// The kind of a request that meets the locks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Claimant {
    Transaction,
    /// A plain request. It holds nothing, and so passes those that wait.
    Plain {
        wounds: bool,
    },
}

/// The locks of one group.
#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) holders: BTreeMap<TransactionId, Holder>,
    /// The claims of the waiting requests, which no younger transaction passes.
    pub(super) waiting: Vec<(TransactionId, Claim)>,
    /// A holder has gone for which a request waits.
    pub(super) wakes: bool,
    /// A grant has lapsed in the last review.
    pub(super) has_lapsed: bool,
}

impl Table {
    /// Clears the way for a claim.
    ///
    /// # Errors
    /// The request must wait.
    pub(super) fn clear_way(
        &mut self,
        id: TransactionId,
        claim: &Claim,
        claimant: Claimant,
    ) -> Result<(), Passage> {
        let wounds = claimant != Claimant::Plain { wounds: false } && !runtime::mutant!("locks.all_wait");
        let (mut wounded, mut waits, mut is_stuck) = (Vec::new(), false, false);
        for (other, holder) in &mut self.holders {
            if *other == id || !holder.claim.excludes(claim) {
                continue;
            }
            if wounds && id < *other && holder.prepared.is_none() {
                wounded.push(*other);
            } else {
                (holder.is_wanted, waits) = (true, true);
                is_stuck |= STUCK_REVIEWS
                    <= if runtime::mutant!("locks.stuck_by_age") {
                        holder.reviews
                    } else {
                        holder.silent_reviews
                    };
            }
        }
        // An older request that waits for this very transaction can only go on behind it.
        let own = self.holders.get(&id).map(|holder| &holder.claim);
        let is_ahead = |(other, wanted): &(TransactionId, Claim)| {
            *other < id && wanted.excludes(claim) && !own.is_some_and(|own| own.excludes(wanted))
        };
        if waits || claimant == Claimant::Transaction && self.waiting.iter().any(is_ahead) {
            if !is_stuck {
                self.waiting.push((id, claim.clone().sorted()));
            }
            return Err(Passage::Waits { age_ms: id.age_ms, is_stuck });
        }
        runtime::mark!("locks.wounded", !wounded.is_empty());
        wounded.into_iter().for_each(|other| _ = self.remove(other));
        Ok(())
    }

    /// Renews a grant. Returns its holder, unless that is prepared.
    pub(super) fn granted(&mut self, id: TransactionId, grant: u64) -> Option<&mut Holder> {
        let holder = self.holders.get_mut(&id).filter(|holder| holder.grant == grant)?;
        holder.silent_reviews = 0;
        holder.prepared.is_none().then_some(holder)
    }

    /// The newest grant up to `grant_max` of a prepared holder that is not stuck.
    pub(super) fn newest_prepared(&self, grant_max: u64) -> Option<u64> {
        let is_open = |holder: &&Holder| holder.prepared.is_some() && holder.silent_reviews < STUCK_REVIEWS;
        let grants = self.holders.values().filter(is_open).map(|holder| holder.grant);
        grants.filter(|grant| *grant <= grant_max).max()
    }

    pub(super) fn remove(&mut self, id: TransactionId) -> Option<Holder> {
        self.holders.remove(&id).inspect(|holder| self.wakes |= holder.is_wanted)
    }

    /// Ends a grant that is not used.
    pub(super) fn release(&mut self, id: TransactionId) {
        if self.holders.get(&id).is_some_and(|holder| holder.prepared.is_none()) {
            self.remove(id);
        }
    }

    /// Asserts what holds between two requests.
    pub(super) fn check(&self) {
        for (id, holder) in &self.holders {
            let mut earlier = self.holders.range(..id).map(|(_, other)| other);
            assert!(
                !earlier.clone().any(|other| other.claim.excludes(&holder.claim)),
                "no key has two holders"
            );
            assert!(
                holder.grant == 0 || earlier.all(|other| other.grant != holder.grant),
                "a grant names one holder"
            );
            assert!(
                holder.grant > 0 || holder.prepared.is_some(),
                "only a prepared holder outlives its leader"
            );
            assert!(!holder.claim.is_shared || holder.prepared.is_none(), "a reader prepares nothing");
        }
    }

    /// Lets the grants of silent coordinators lapse, and counts the locked keys.
    pub(super) fn review(&mut self) -> LockCounts {
        let before = self.holders.len();
        self.holders
            .retain(|_, holder| holder.prepared.is_some() || holder.silent_reviews < SILENT_REVIEWS_MAX);
        self.has_lapsed = self.holders.len() < before;
        let mut counts = LockCounts::default();
        for holder in self.holders.values_mut() {
            (holder.reviews, holder.silent_reviews) = (holder.reviews + 1, holder.silent_reviews + 1);
            let keys = holder.claim.count() as u64;
            counts.keys += keys;
            counts.stuck_keys += if holder.silent_reviews >= STUCK_REVIEWS { keys } else { 0 };
            let worked_ms = holder.worked_ms.saturating_add(u64::from(holder.reviews) * REVIEW_MS);
            counts.has_long_work |= holder.prepared.is_none() && worked_ms >= LONG_WORK_MS;
        }
        counts
    }
}

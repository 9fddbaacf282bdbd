//! *Strays*: keys with an expiry that have no item in the index of deadlines.
//!
//! An item names a deadline and a position, so two keys with the same slot, hash and expiry share one, and
//! the first of them that changes deletes it. A write that finds its item there already therefore adds a
//! *guard*, an item that stays until it is due. A pass over all keys finds the strays that older releases
//! have left without one.
//!
//! Replicas differ in their guards and their passes, so neither removes a key. A replica notes the strays
//! that it finds, and as a leader it names their positions in a [`Command::Expire`].

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;

use net::level::{Feature, Level};
use redis::Command;

use super::counting::Weight;
use super::entry::{MapKey, map_key};
use super::hash::Position;
use super::machine::Kv;

/// Older releases refuse a file that has a guard.
pub(super) const GUARDS: Feature = Feature { what: "a guard of a shared expiry", needs: Level(5) };

/// What follows the position in the key of a guard.
pub(super) const GUARD_MARK: &[u8] = &[0];

/// A stray that a transaction has locked is named again after this time.
const RETRY_MS: u64 = 1000;

/// The key of the guard for a deadline of the keys at `of`. It directly follows the key of their item.
pub(super) fn guard_key(deadline: Position, of: Position) -> MapKey {
    map_key(deadline, &[&of.to_saved(), GUARD_MARK].concat())
}

/// The positions that may have strays, by the time at which those expire.
#[derive(Debug, Default)]
pub(super) struct Strays(RefCell<BTreeSet<(u64, Position)>>);

impl Strays {
    /// When the first one expires.
    #[inline]
    pub(super) fn due_ms(&self) -> u64 {
        self.0.borrow().first().map_or(u64::MAX, |(at_ms, _)| *at_ms)
    }
}

impl Kv {
    pub(super) fn note_stray(&self, at_ms: u64, position: Position) {
        if self.names_ranges() && !runtime::mutant!("expiry.strays_stay") {
            self.group.strays.0.borrow_mut().insert((at_ms, position));
        }
    }

    /// Notes which of some neighbouring keys have lost their item, or share it. It reads no cold block for
    /// that.
    pub(super) fn find_strays(&self, keys: &[(Position, &[u8], Weight)]) {
        let is_resident = !self.has_cold_blocks();
        for neighbours in keys.chunk_by(|one, next| one.0 == next.0) {
            for (position, at) in neighbours.iter().filter_map(|key| Some((key.0, key.2.expires?))) {
                let deadline = Position::deadline(at.get(), position);
                let is_lost = deadline < self.databases.first_due
                    || is_resident && self.store.get(&map_key(deadline, &position.to_saved())) == Ok(None);
                if (is_lost || neighbours.len() > 1) && self.databases.of(position).is_some() {
                    self.note_stray(at.get(), position);
                }
            }
        }
    }

    /// The entry that removes the first strays, if they have expired.
    pub(super) fn choose_stray_removal(&self, ms: u64) -> Option<Vec<u8>> {
        let mut strays = self.group.strays.0.borrow_mut();
        loop {
            let &(_, position) = strays.first().filter(|(at_ms, _)| *at_ms <= ms)?;
            if let Some(db) = self.database_to_expire(position) {
                let start = position.in_order().within(db.into());
                return Some(Command::Expire { ms, range: start..start.next() }.to_vec());
            }
            strays.pop_first();
        }
    }

    /// Forgets the strays that an entry with a range of keys has removed.
    pub(super) fn settle_strays(&self, keys: &Range<Position>) {
        let (Some(stored), now_ms) = (self.stored_range(keys), self.databases.now_ms) else { return };
        let is_named = |(_, position): &(u64, Position)| stored.contains(position);
        let due = ..=(now_ms, Position::END);
        let named = Vec::from_iter(self.group.strays.0.borrow_mut().extract_if(due, is_named));
        for (_, position) in named {
            if self.group.spared.is_some() && !self.expired_at(position, now_ms).is_empty() {
                self.note_stray(now_ms + RETRY_MS, position);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use node::app::{App, Matter};
    use redis::notice::Notice;

    use super::*;
    use crate::kv::tests::fixture::FakeCluster;

    /// Two keys with one position.
    const TWINS: [&str; 2] = ["{t}28064", "{t}47144"];
    const AT_MS: u64 = 4_000_000_000_000;

    fn with_twins(level: u16) -> FakeCluster {
        assert_eq!(Position::of(TWINS[0].as_bytes()), Position::of(TWINS[1].as_bytes()));
        let mut cluster = FakeCluster::new(1, redis::Redirect::Proxy).at_level(level);
        cluster.line("SWAPDB 0 1");
        TWINS.iter().for_each(|key| drop(cluster.line(&format!("SET {key} v PXAT {AT_MS}"))));
        cluster
    }

    fn due(kv: &Kv, request: Option<&[u8]>) -> Option<Vec<u8>> {
        kv.decide(AT_MS, Matter::Due(request)).pop()?.into_command()
    }

    /// Has some replicas apply what the first proposes as an idle leader. Returns the keys of its `expired`
    /// events.
    fn expire(replicas: &mut [&mut Kv]) -> Vec<String> {
        let mut expired = Vec::new();
        for _ in 0..10 {
            let Some(entry) = due(replicas[0], None) else { return expired };
            for entry in [due(replicas[0], Some(&entry[..])), Some(entry)].into_iter().flatten() {
                for (place, kv) in replicas.iter_mut().enumerate() {
                    kv.tuning.tells_changes = true;
                    let notices = kv.replay(raft::Index(1), &entry).unwrap();
                    expired.extend(notices.into_iter().filter_map(|notice| match notice {
                        Notice::Changed(key, None) if place == 0 => String::from_utf8(key).ok(),
                        _ => None,
                    }));
                }
                assert!(replicas.iter().all(|kv| kv.len() == replicas[0].len()), "replicas differ");
            }
        }
        panic!("the removals do not end");
    }

    #[test]
    fn a_key_expires_whatever_becomes_of_the_one_that_shares_its_item() {
        for (change, left) in [("DEL #", 0), ("PERSIST #", 1), ("SET # w", 1), ("RENAME # other", 0)] {
            for [changed, stray] in [TWINS, [TWINS[1], TWINS[0]]] {
                // The follower has written no guard.
                let [mut leader, mut follower] = [5, 4].map(with_twins);
                for cluster in [&mut leader, &mut follower] {
                    cluster.line(&change.replace('#', changed));
                }
                let expired = expire(&mut [&mut leader.groups[0], &mut follower.groups[0]]);
                assert_eq!(expired.iter().filter(|key| *key == stray).count(), 1, "{change}");
                let kv = &leader.groups[0];
                assert_eq!((kv.len(), kv.all_from(Position::DEADLINES).count()), (left, 0), "{change}");
            }
        }
    }

    #[test]
    fn a_pass_finds_the_strays_of_an_older_release() {
        for pass_before in 0..3 {
            let mut cluster = with_twins(4);
            for step in 0..3 {
                if step == pass_before {
                    cluster.groups[0].doubt_counts();
                    cluster.groups[0].count_some();
                }
                match step {
                    0 => drop(cluster.line(&format!("DEL {}", TWINS[0]))),
                    _ => drop(expire(&mut [&mut cluster.groups[0]])),
                }
            }
            assert_eq!((cluster.groups[0].len(), cluster.groups[0].counts.bytes()), (0, 0), "{pass_before}");
        }
    }

    #[test]
    fn a_guard_is_a_valid_item_and_outlasts_a_lock() {
        let mut cluster = with_twins(5);
        cluster.line(&format!("DEL {}", TWINS[0]));
        let kv = &mut cluster.groups[0];
        kv.store.for_each(crate::kv::app::check_entry).unwrap();
        kv.replay(raft::Index(1), &kv.choose_removal(AT_MS).unwrap()).unwrap();
        let entry = kv.choose_stray_removal(AT_MS).unwrap();
        kv.group.spared = Some(net::steps::Spared::After(AT_MS - 1));
        kv.replay(raft::Index(2), &entry).unwrap();
        assert_eq!((kv.len(), kv.group.strays.due_ms()), (1, AT_MS + RETRY_MS));
    }
}

//! The walk over a database's keys, in steps whose work is bounded however many keys were deleted.

use redis::{KeysAt, Limits};
use runtime::pulse;

use super::hash::Position;
use super::keys::STEP_UNITS;
use super::machine::Kv;

/// After this many deleted keys in a row a walk names a position without keys, at which a SCAN can end.
const DELETED_MAX: usize = 32;

impl Kv {
    /// See [`Keyspace::walk`](redis::Keyspace::walk).
    pub(super) fn walk_database(
        &self,
        db: u8,
        from: Position,
    ) -> Box<dyn Iterator<Item = (Position, KeysAt<'_>)> + '_> {
        let (slots, space) = (self.visible_slots(), self.databases.space(db));
        let (from, end) = (from.max(Position::slot_start(slots.start)), Position::slot_start(slots.end));
        if from >= end {
            return Box::new(std::iter::empty());
        }
        // Replicas differ in their tombstones, and the calls of an entry without limits share the room for their replies.
        let deleted_max = if self.limits.get() == Limits::RELEASED { usize::MAX } else { DELETED_MAX };
        let mut found = self.briefs_and_tombstones(from.within(space)..end.within(space)).peekable();
        Box::new(std::iter::from_fn(move || {
            for deleted in 1.. {
                let (position, mut keys, mut is_stored) = (found.peek()?.0, KeysAt::new(), false);
                while let Some((_, key, brief)) = found.next_if(|next| next.0 == position) {
                    pulse::work(STEP_UNITS);
                    is_stored |= brief.is_some();
                    keys.extend(
                        brief.filter(|brief| self.databases.is_alive(brief.front.expires)).map(|_| key),
                    );
                }
                if is_stored || deleted == deleted_max {
                    return Some((position.in_order(), keys));
                }
            }
            None
        }))
    }
}

#[cfg(test)]
mod tests {
    use redis::{Command, Keyspace};

    use super::*;
    use crate::kv::tests::fixture::FakeCluster;

    #[test]
    fn a_scan_among_deleted_keys_is_short_and_finds_the_others() {
        let mut cluster = FakeCluster::new(1, redis::Redirect::Proxy);
        (0..50_000).for_each(|key| drop(cluster.line(&format!("SET {key} v"))));
        let store = &mut cluster.groups[0].store;
        drop(store.begin_flush());
        store.flushed(true);
        (3..50_000).for_each(|key| drop(cluster.line(&format!("DEL {key}"))));
        for (count, calls) in [(10, 140..=160), (100_000, 2..=2)] {
            let (mut cursor, mut keys) = ("0".to_owned(), Vec::new());
            let is_last = |_: &usize| {
                let reply = cluster.line(&format!("SCAN {cursor} COUNT {count}"));
                let lines = Vec::from_iter(reply.lines());
                cursor = lines[2].to_owned();
                keys.extend(lines.iter().skip(5).step_by(2).map(|key| (*key).to_owned()));
                cursor == "0"
            };
            let made = (1..1000).find(is_last).unwrap();
            keys.sort();
            assert!(calls.contains(&made) && keys == ["0", "1", "2"], "{made} calls have found {keys:?}");
        }
        let kv = &mut cluster.groups[0];
        kv.execute(&Command::Time { ms: 0 }, &mut Vec::new());
        assert_eq!(
            kv.walk(0, Position::slot_start(0)).count(),
            3,
            "an entry without limits meets no tombstone"
        );
    }
}

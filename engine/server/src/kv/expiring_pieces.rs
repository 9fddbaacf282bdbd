//! Expiry by the workers of a round. While a group applies bundles, its leader reads the due deadlines and logs them as the pieces of a
//! bundle of its own. The time entry behind that bundle then finds little left.
//!
//! Such a piece is the byte 21, a database, a deadline in eight bytes, and the position of its keys in space 0.

use node::app::Pass;
use node::app::bundle::Bundle;
use redis::{DATABASES, Position, pack};
use snapshot::{NotYet, PARTITIONS};

use super::entry::map_key;
use super::machine::Kv;
use super::partitions::partition_of;

const EXPIRY: u8 = 21;
/// The most deadlines in one bundle. Reading them takes a few milliseconds.
const DEADLINES_MAX: usize = 32 << 10;
/// Keys expire in bundles for this long after the last bundle.
const BUNDLES_LAST_MS: u64 = 1000;

/// A piece that removes a deadline, and the keys at its position that have expired.
pub(super) struct Expiry {
    db: u8,
    at_ms: u64,
    pub(super) position: Position,
}

pub(super) fn is_expiry((_, piece): (usize, &[u8])) -> bool {
    piece.starts_with(&[EXPIRY])
}

impl Kv {
    /// The bundle that removes the keys which have expired by `unix_ms`, unless time entries are to do that.
    pub(super) fn choose_expiries(&self, unix_ms: u64) -> Option<Vec<u8>> {
        self.group.bundled_at_ms.filter(|ms| self.tuning.now_ms <= ms + BUNDLES_LAST_MS)?;
        (self.slots() == (0..redis::SLOT_COUNT)
            && !node::app::Locks::is_any_held(self)
            && !self.has_cold_expiry()
            && self.tuning.settings.events == Default::default())
        .then_some(())?;
        let (mut sections, mut count) = (vec![Vec::new(); PARTITIONS], 0);
        let _resident = self.store.resident_only(|| {
            let due = self
                .all_from(self.databases.first_due)
                .take_while(|(deadline, ..)| deadline.deadline_ms() <= unix_ms);
            for (deadline, of, _) in due.take(DEADLINES_MAX) {
                let Some((position, db)) = Position::from_saved(of)
                    .and_then(|(position, _)| Some((position, self.databases.of(position)?)))
                else {
                    continue;
                };
                let mut piece = [EXPIRY; 16];
                piece[1] = db;
                piece[2..10].copy_from_slice(&deadline.deadline_ms().to_le_bytes());
                piece[10..].copy_from_slice(&position.in_order().to_sort_bytes());
                pack::put(&mut sections[partition_of(position.slot())], &piece);
                count += 1;
            }
        });
        (count > 0).then(|| Bundle::into_logged(Bundle::encode(count, &sections)))
    }

    /// Decodes such a piece, if its deadline has come.
    pub(super) fn expiry(&self, (partition, bytes): (usize, &[u8])) -> Option<Expiry> {
        let [EXPIRY, db @ ..DATABASES, ref rest @ ..] = *bytes else { return None };
        let (at_ms, position) = rest.split_first_chunk()?;
        let (at_ms, position) = (
            u64::from_le_bytes(*at_ms),
            Position::from_sort_bytes(position.try_into().ok()?).in_order().within(self.databases.space(db)),
        );
        (partition_of(position.slot()) == partition
            && at_ms <= self.databases.now_ms
            && !self.is_hidden(position))
        .then_some(Expiry { db, at_ms, position })
    }

    /// Runs it.
    ///
    /// # Errors
    /// Nothing has changed.
    pub(super) fn run_expiry(
        &mut self,
        &Expiry { db, at_ms, position }: &Expiry,
        pass: &mut Pass<'_>,
    ) -> Result<(), NotYet> {
        let (now_ms, mut found) = (self.databases.now_ms, None);
        pass.has_blocks(|| found = Some(self.expired_at(position, now_ms))).then_some(()).ok_or(NotYet)?;
        runtime::mark!("bundle.expires");
        let mut is_deadline_left = true;
        for (key, (weight, owned)) in found.unwrap_or_else(|| self.expired_at(position, now_ms)) {
            is_deadline_left &= weight.expires.map(u64::from) != Some(at_ms);
            self.unlink_weighed(db, position, &key, (weight, owned));
            // Another worker may have the parts.
            if owned.id != 0 {
                self.discard_later(owned.id);
            }
            self.has_expired(db, &key);
        }
        if is_deadline_left {
            self.store.delete(&map_key(Position::deadline(at_ms, position), &position.to_saved()));
        }
        Ok(())
    }
}

//! The move of a range of a map's keys. All keys of an order move in one step, since each step takes their history along.

use std::ops::Range;

use machine::format::Format;
use machine::{Cutover, Inflow, Span, Standing, next_revision};
use net::steps::answers::YES;
use raft::GroupId;

use super::mover::{Cargo, Copying, Mover};
use super::steps::{Holdings, Measure, Move};
use crate::members::{Command, MoveOrder, TableChange};
use crate::transactions::{MALFORMED, Trouble};

/// The first byte of the changes of a cutover. Those of any other transaction begin with another.
pub(crate) const CUTOVER: u8 = 0;

/// The most records of a round. It holds all that a saturated shard usually changes meanwhile, once as keys and once as their history.
const ROUND_BYTES_MAX: usize = 8 << 20;

/// The keys of a map, as cargo. Its groups keep no time of their own, so nothing shifts.
pub struct MapKeys {
    /// The size of the longest entry.
    pub entry_bytes_max: usize,
}

pub(super) fn standing_of(holdings: &Holdings) -> Result<Standing, Trouble> {
    Format::Named.decode(&holdings.own).map_err(|_| MALFORMED)
}

/// A cutover as the changes of a Prepare.
pub(super) fn change_of(cutover: &Cutover) -> Vec<u8> {
    let mut change = vec![CUTOVER];
    Format::Named.encode(cutover, &mut change).expect("numbers and bytes can be written");
    change
}

impl Cargo for MapKeys {
    const UNSHIFTABLE: &str = "";

    fn round_bytes_max(&self, _piece_bytes: usize) -> usize {
        ROUND_BYTES_MAX.min(self.entry_bytes_max / 2)
    }

    fn shift_command(&self, _source: &Holdings) -> Vec<u8> {
        Vec::new()
    }

    fn can_shift(&self, _records: &[u8]) -> bool {
        true
    }

    async fn cut_over(
        &self,
        mover: &Mover<'_>,
        slots: Range<u16>,
        [source, target]: [&Holdings; 2],
    ) -> Result<Vec<u8>, Trouble> {
        let (source, target, id) = (standing_of(source)?, standing_of(target)?, mover.id);
        let keys = mover.table.moving_keys().filter(|_| !slots.is_empty()).unwrap_or(Span::NONE);
        Ok(change_of(&Cutover {
            inflow: Inflow { attempt: (id.age_ms, id.nonce), keys, round: mover.rounds[1] },
            revision: next_revision(source.revision.max(target.revision), id.age_ms),
            source,
            adopted: None,
        }))
    }
}

impl Mover<'_> {
    /// The step of an order of a growing map.
    pub(super) async fn move_keys(&mut self, cargo: &impl Cargo) -> Result<(), Trouble> {
        let (&MoveOrder { from, to, ref slots }, table) = (self.order, self.table);
        let ([source, target], keys) = (self.look().await?, table.moving_keys());
        if source.version == table.ranges.version(from).next() {
            runtime::mark!("growing.reported_late");
            let left = standing_of(&source)?.keys;
            let has_moved = keys.is_some_and(|keys| !left.contains(&keys.start));
            return self.report(if has_moved { slots.clone() } else { 0..0 }).await;
        }
        if [source.version, target.version] != [from, to].map(|group| table.ranges.version(group)) {
            return Err(Trouble::Lost);
        }
        if table.ranges.slots(from).is_empty() {
            return if source.has_records { Ok(()) } else { self.retire().await };
        }
        let Some(keys) = (if table.is_cancelled { Some(Span::NONE) } else { keys }) else {
            return self.choose_bound().await;
        };
        let give = Move::GiveKeys { version: source.version, keys: keys.clone() };
        self.ask([(from, give), (to, Move::TakeKeys { version: target.version, keys })]).await?;
        if table.is_cancelled {
            self.lock().await?;
            return self.cut_over(cargo, 0..0).await;
        }
        self.hand_over(cargo, slots.clone(), Copying::All).await
    }

    /// Has the source group name the key that divides its work or its size as the order divides its slots. If it has none, the split is cancelled.
    pub(super) async fn choose_bound(&self) -> Result<(), Trouble> {
        let (&MoveOrder { from, to, ref slots }, all) =
            (self.order, self.table.ranges.slots(self.order.from));
        let share = (u32::from(slots.start - all.start) << u16::BITS) / u32::from(all.end - all.start);
        // Only the split of a busy group has a trial.
        let measure = if self.directory.members().trial().is_some() { Measure::Work } else { Measure::Size };
        let [answer] = self
            .ask([(from, Move::Boundary { measure, share: share.try_into().unwrap_or(u16::MAX) })])
            .await?;
        let change = match answer.strip_prefix(YES).unwrap_or_default() {
            [] => TableChange::Cancel { from },
            key => TableChange::Bound { group: to, key: key.to_vec() },
        };
        self.write(GroupId(0), Command::Table(change).encode()).await
    }
}

//! A split whose keys travel as files. Its new group is founded on an **extract** of the source group's checkpoint.
//!
//! ```text
//! the extractor's node                                          the other founders
//!     Give, Survey: the source's leader notes all changes           wait, and cannot campaign
//!     the source group takes a checkpoint
//!     the target's shard writes the extract, and installs it
//!     its replica campaigns                                     --> vote, and get the extract as a snapshot
//!     Founded: a quorum and all fit followers have caught up
//!     Export and Fill of the changes, then the cutover
//! ```
//!
//! Only the extractor can begin the group's log, so the replicas cannot disagree on its first state. If the extraction fails, that replica
//! begins empty, and the slots move by steps. If the group gets no leader or the split is cancelled, an empty group takes its place.

use std::sync::Arc;
use std::time::Duration;

use net::slot::SLOT_COUNT;
use raft::{GroupId, NodeId};

use super::mover::{Cargo, Copying, Mover};
use super::steps::{Left, Move};
use crate::app::Moving;
use crate::base::level::EXTRACTS;
use crate::directory::Directory;
use crate::directory::extraction::{Extraction, Stage};
use crate::members::{Command, MoveOrder, TableChange};
use crate::transactions::{MALFORMED, Trouble};

/// An extract of hash slots reads the whole checkpoint, so it is to have one part in this many of the slots at least.
const SLOT_PARTS_MAX: usize = 4;
/// The time between two looks at the new group.
const LOOK_GAP: Duration = Duration::from_millis(100);
/// A new group that has no leader for this long is replaced.
const LEADERLESS_MAX: Duration = Duration::from_secs(10);

/// The node that is to extract the slots of a split at `at`. `None`: they move by steps.
pub(crate) fn extractor_for(directory: &Directory, at: u16, bytes_min: u64) -> Option<NodeId> {
    let ranges = &directory.table().ranges;
    let group = (at < SLOT_COUNT && directory.allows(&EXTRACTS).is_ok()).then(|| ranges.group(at))?;
    let (own, moving) = (ranges.slots(group).len(), usize::from(ranges.slots(group).end - at));
    let pays = moving * SLOT_PARTS_MAX >= own && moving_bytes(directory, at) >= bytes_min;
    directory.groups.get(group).filter(|_| pays)?.leader
}

/// An estimate of the bytes that a split at `at` moves.
pub(crate) fn moving_bytes(directory: &Directory, at: u16) -> u64 {
    if at >= SLOT_COUNT {
        return 0;
    }
    let ranges = &directory.table().ranges;
    let (group, slots) = (ranges.group(at), ranges.slots(ranges.group(at)));
    directory.groups.bytes(group).saturating_mul(u64::from(slots.end - at)) / slots.len() as u64
}

impl Mover<'_> {
    /// The step of an order whose target group is not founded yet.
    pub(super) async fn found_target(
        &mut self,
        cargo: &impl Cargo,
        extractor: NodeId,
    ) -> Result<(), Trouble> {
        let MoveOrder { from, to, ref slots } = *self.order;
        if self.table.is_cancelled {
            return self.refound().await;
        }
        let Some(moving) = self.table.moving() else { return self.choose_bound().await };
        if extractor != self.directory.node || self.shared.extracted_for.replace(Some(to)) == Some(to) {
            return self.await_founding(None).await;
        }
        let extraction = Arc::new(Extraction::new(self.order.clone(), moving.clone(), self.id));
        self.directory.set_extraction(&extraction);
        let version = self.table.ranges.version(from);
        let give = match moving {
            Moving::Slots(slots) => Move::Give { version, slots, with_keyless: true },
            Moving::Keys(keys) => Move::GiveKeys { version, keys },
        };
        self.ask([(from, give)]).await?;
        while self.survey().await? == Left::Unsent {}
        *extraction.stage() = Stage::Surveyed;
        self.await_founding(Some(&extraction)).await?;

        let [source, target] = self.look().await?;
        // The deadlines in the extract cannot be shifted.
        if !matches!(*extraction.stage(), Stage::Installed) || source.ahead_ms != target.ahead_ms {
            return Err(Trouble::Lost);
        }
        runtime::mark!("extract.catches_up");
        self.hand_over(cargo, slots.clone(), Copying::Changes).await
    }

    /// Has an empty group take the place of the target group.
    async fn refound(&self) -> Result<(), Trouble> {
        runtime::mark!("extract.refounded");
        let change = TableChange::Refound { group: self.order.to, shards: self.directory.placement.shards };
        self.write(GroupId(0), Command::Table(change).encode()).await
    }

    async fn survey(&mut self) -> Result<Left, Trouble> {
        self.rounds[0] += 1;
        let [answer] = self.ask([(self.order.from, Move::Survey { round: self.rounds[0] })]).await?;
        Ok(Left::split(&answer).ok_or(MALFORMED)?.0)
    }

    /// Waits until the table has the target group as founded. It fails as soon as an extract would be of no use.
    async fn await_founding(&mut self, extraction: Option<&Extraction>) -> Result<(), Trouble> {
        let (to, mut led_at) = (self.order.to, self.link.now());
        while self.present_table()?.extractor.is_some() {
            let is_extracting = match extraction.map(|own| own.stage()).as_deref() {
                Some(Stage::Failed) => return Err(Trouble::Lost),
                None | Some(Stage::Flushed { .. } | Stage::Installed) => false,
                Some(_) => true,
            };
            if is_extracting || self.directory.groups.get(to).is_some_and(|facts| facts.leader.is_some()) {
                led_at = self.link.now();
            } else if self.link.now() >= led_at + LEADERLESS_MAX
                && !runtime::mutant!("extract.awaited_for_ever")
            {
                return self.refound().await.and(Err(Trouble::Lost));
            }
            if extraction.is_some() {
                self.survey().await?;
            }
            self.link.sleep(LOOK_GAP).await;
        }
        Ok(())
    }
}

//! The end of a cancelled split whose new group cannot take part, as when its shard has no room for a log.
//!
//! Such a group has no slots, so nothing of it is needed. But a step of an earlier leader may still be on its
//! way to give it some. The source group therefore changes the version of its range alone, under a lock of
//! all of it, which ends every such step. Only then does the table retire the new group.

use machine::Span;
use net::level::{Feature, Level};

use super::key_ranges::standing_of;
use super::mover::{Cargo, Mover, body_of};
use super::steps::{Holdings, Move};
use crate::members::{Command, MoveOrder, TableChange};
use crate::transactions::commit::{self, Verdict, Writes};
use crate::transactions::{MALFORMED, Trouble};

/// The table is then one version ahead of the new group. An older leader of that group would never retire it.
const ABANDONING: Feature = Feature { what: "a cancellation without the new group", needs: Level(5) };

impl Mover<'_> {
    /// Whether the order is a cancelled split of which the table knows no moved slot.
    pub(super) fn may_abandon(&self) -> bool {
        self.table.is_cancelled
            && self.table.extractor.is_none()
            && self.table.ranges.slots(self.order.to).is_empty()
            && self.allows(&ABANDONING)
            && !runtime::mutant!("moving.cancel_needs_target")
    }

    /// Ends that split without its new group.
    pub(super) async fn abandon(&self, cargo: &impl Cargo) -> Result<(), Trouble> {
        let (&MoveOrder { from, to, .. }, mut source) = (self.order, self.look_at_source().await?);
        let version = self.table.ranges.version(from);
        if source.version == version {
            self.end_steps(cargo, &source).await?;
            source = self.look_at_source().await?;
        }
        // Slots may have moved without the table's knowing. They then need their group.
        if source.version != version.next() || !self.has_kept_all(&source)? {
            return Err(Trouble::Lost);
        }
        tracing::info!(%from, %to, "ends a cancelled split without its new group, which does not answer");
        self.report(0..0).await?;
        self.write(raft::GroupId(0), Command::Table(TableChange::Retire { group: to }).encode()).await
    }

    /// The step of the new group of a cancelled split, which the table has ordered to go.
    pub(super) async fn retire_unused(&self) -> Result<(), Trouble> {
        if self.look_at_source().await?.has_records { Ok(()) } else { self.retire().await }
    }

    async fn look_at_source(&self) -> Result<Holdings, Trouble> {
        let [answer] = self.ask([(self.order.from, Move::Look)]).await?;
        Holdings::decode(&answer).ok_or(MALFORMED)
    }

    /// Whether the source group still has what the order was to move.
    fn has_kept_all(&self, source: &Holdings) -> Result<bool, Trouble> {
        if self.table.bounds.is_none() {
            return Ok(source.slots == self.table.ranges.slots(self.order.from));
        }
        let kept = standing_of(source)?.keys;
        Ok(self.table.moving_keys().is_none_or(|keys| kept.contains(&keys.start)))
    }

    /// Commits a cutover without slots in the source group alone.
    async fn end_steps(&self, cargo: &impl Cargo, source: &Holdings) -> Result<(), Trouble> {
        let (from, version) = (self.order.from, source.version);
        let nothing = match self.table.bounds {
            Some(_) => Move::GiveKeys { version, keys: Span::NONE },
            None => Move::Take { version, slots: 0..0, outlives_flush: false },
        };
        self.ask([(from, nothing)]).await?;
        self.lock_whole([from]).await?;
        let locked = self.look_at_source().await?;
        let body = body_of(cargo.cut_over(self, 0..0, [&locked, &locked]).await?);
        let (bodies, writes) =
            (vec![(from, locked.time_ms, body)], Writes { only_removes: true, ..Writes::default() });
        if let Verdict::Committed(groups) = commit::prepare_bodies(self.link, bodies, &writes).await? {
            commit::send_commits(self.link, &groups);
            commit::await_commits(self.link).await;
        }
        Ok(())
    }
}

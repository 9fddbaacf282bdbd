//! One step of a slot move, driven by the shard that leads the giving group. docs/internals/groups.md draws the protocol.
//!
//! Nothing here outlives the step. After any failure the next one finds out from the two groups how they stand.

use std::ops::Range;
use std::time::Duration;

use net::ranges::{RangeVersion, without};
use node::members::{Command, MoveOrder, Table, TableChange};
use node::request::Kind;
use raft::GroupId;
use redis::cross_group::answers::YES;
use redis::cross_group::{Change, Claim, Needs, StepAction, TransactionId, encode_groups};
use redis::pack;

use super::Output;
use super::commit::{self, Verdict};
use super::link::{Link, MALFORMED, Trouble};
use crate::kv::moving::steps::{
    FINER_STEPS, Handing, Holdings, Left, Move, SAME_TIME_MS, have_field_deadlines,
};

/// A step takes the slots that have about this many times the bytes of a piece.
const STEP_PIECES: u64 = 32;
/// The records of a round. The clients of the taking group wait for one round at most.
const ROUND_BYTES: usize = 64 << 10;
/// The rounds that send again what has changed, before the groups are locked for the rest. Each is twice as large, up to half a
/// piece.
const CATCHING_ROUNDS: u32 = 24;
/// How long the step waits for its locks, and how often it asks for them.
const PATIENCE: Duration = Duration::from_millis(200);
const LOCK_ATTEMPTS: u32 = 16;
/// How often a step looks whether hidden keys are freed, and the time between two looks.
const FREEING_LOOKS_MAX: u32 = 50;
const FREEING_LOOK_GAP: Duration = Duration::from_millis(100);
/// The time for which an empty group stays, so that the requests on their way to it are given back by its leader.
const EMPTY_FOR: Duration = Duration::from_millis(500);

/// Takes the next step of the table's order.
pub(super) async fn advance(link: &Link, table: &Table) {
    let Some(order) = &table.order else { return };
    link.begin_anew();
    let mut mover = Mover { link, table, order, id: link.id.get(), rounds: [0; 2], shift_ms: 0 };
    if let Err(trouble) = mover.step().await {
        tracing::debug!(?order, ?trouble, "a step of a slot move has failed");
        link.begin_anew();
    }
}

struct Mover<'m> {
    link: &'m Link,
    table: &'m Table,
    order: &'m MoveOrder,
    id: TransactionId,
    /// The last round of the export, and the last one that had records.
    rounds: [u64; 2],
    /// How much later the time of the taking group is.
    shift_ms: i64,
}

impl Mover<'_> {
    async fn step(&mut self) -> Result<(), Trouble> {
        let (&MoveOrder { from, to, .. }, ranges) = (self.order, &self.table.ranges);
        let [giver, taker] = self.look().await?;
        if giver.version == ranges.version(from).next() {
            runtime::mark!("moving.reported_late");
            let before = ranges.slots(from);
            let slots = if giver.slots.is_empty() {
                Some(before)
            } else if giver.slots == before {
                Some(0..0)
            } else {
                without(&before, &giver.slots)
            };
            return self.report(slots.ok_or(MALFORMED)?).await;
        }
        if [giver.version, taker.version] != [from, to].map(|group| ranges.version(group)) {
            return Err(Trouble::Lost);
        }
        if giver.slots.is_empty() {
            return if giver.has_records { Ok(()) } else { self.retire().await };
        }
        self.shift_ms = taker.ahead_ms.wrapping_sub(giver.ahead_ms).cast_signed();
        if self.table.is_cancelled {
            runtime::mark!("moving.cancelled");
            self.ask(
                [(from, giver.version), (to, taker.version)]
                    .map(|(group, version)| (group, Move::Take { version, slots: 0..0 })),
            )
            .await?;
            self.lock().await?;
            return self.hand_over(0..0).await;
        }
        if taker.has_hidden_keys {
            // It frees them in the background, and would have to do so at once for keys of the same slots.
            self.ask([(to, Move::Take { version: taker.version, slots: 0..0 })]).await?;
            return self.await_freeing().await;
        }
        if taker.slots.is_empty() && giver.ahead_ms > taker.ahead_ms + SAME_TIME_MS {
            let shift = redis::Command::Shift { ms: giver.time_ms, ahead_ms: giver.ahead_ms };
            return self.write(to, shift.to_vec()).await;
        }

        self.move_some(&giver, &taker).await
    }

    /// Waits a while for the taking group to free its hidden keys. It only reads, since each write may cause a flush, which holds that work up.
    async fn await_freeing(&self) -> Result<(), Trouble> {
        for _ in 0..FREEING_LOOKS_MAX {
            let [_, taker] = self.look().await?;
            if !taker.has_hidden_keys || runtime::mutant!("moving.writes_while_it_waits") {
                break;
            }
            self.link.sleep(FREEING_LOOK_GAP).await;
        }
        Ok(())
    }

    /// Copies the next slots, and hands them over.
    async fn move_some(&mut self, giver: &Holdings, taker: &Holdings) -> Result<(), Trouble> {
        let &MoveOrder { from, to, .. } = self.order;
        let (slots, with_code) = (self.next_slots(giver, taker), taker.slots.is_empty());
        let take = match self.link.shard.tuning.get().level >= FINER_STEPS.needs {
            true => Move::TakeByDatabase { version: taker.version, slots: slots.clone() },
            false => Move::Take { version: taker.version, slots: slots.clone() },
        };
        self.ask([
            (from, Move::Give { version: giver.version, slots: slots.clone(), with_code }),
            (to, take),
        ])
        .await?;
        let can_move = self.copy(CATCHING_ROUNDS).await?;
        self.lock().await?;
        if can_move && self.copy(u32::MAX).await? {
            return self.hand_over(slots).await;
        }
        runtime::mark!("moving.given_up");
        tracing::warn!(
            %from,
            %to,
            apart_ms = self.shift_ms,
            "gives the slot move up: the times of the groups differ since the clocks were set back, and deadlines of hash fields \
             would change"
        );
        self.hand_over(0..0).await
    }

    /// The slots of this step: some at that end of the range which the taking group has.
    fn next_slots(&self, giver: &Holdings, taker: &Holdings) -> Range<u16> {
        let (left, step_bytes) =
            (self.table.left_to_move(), STEP_PIECES * self.link.shard.piece_bytes as u64);
        let count = giver.slots.len() as u64 * step_bytes / giver.bytes.max(1);
        let count = u16::try_from(count).unwrap_or(u16::MAX).clamp(1, (left.end - left.start).max(1));
        let is_below = !taker.slots.is_empty() && taker.slots.end == left.start;
        if is_below { left.start..left.start + count } else { left.end.saturating_sub(count)..left.end }
    }

    /// Sends each group its step, and returns the answers if all are a yes.
    async fn ask<const N: usize>(&self, steps: [(GroupId, Move<'_>); N]) -> Result<[Vec<u8>; N], Trouble> {
        let link = self.link;
        (link.shard.moves_for.get() == Some(self.table.version)).then_some(()).ok_or(Trouble::Lost)?;
        for (group, step) in &steps {
            step.as_step(self.id, |step| link.shard.send(link.ticket(*group), step, RangeVersion::ANY));
        }
        let mut answers = link.consent().await?;
        Ok(steps.map(|(group, _)| answers.remove(&group).and_then(Result::ok).unwrap_or_default()))
    }

    /// Proposes a command that is no step. Its effect shows in the next step.
    async fn write(&self, group: GroupId, command: Vec<u8>) -> Result<(), Trouble> {
        self.link.shard.put(Output::Step(self.link.ticket(group), Kind::Write, RangeVersion::ANY, command));
        self.link.answers(|_| true).await;
        Ok(())
    }

    async fn look(&self) -> Result<[Holdings; 2], Trouble> {
        let [giver, taker] = self.ask([(self.order.from, Move::Look), (self.order.to, Move::Look)]).await?;
        Ok([Holdings::decode(&giver).ok_or(MALFORMED)?, Holdings::decode(&taker).ok_or(MALFORMED)?])
    }

    /// Copies until nothing is left, or for `catching_max` rounds once all keys have been sent. False: some keys cannot move.
    async fn copy(&mut self, catching_max: u32) -> Result<bool, Trouble> {
        let (bytes_max, is_locked) = (self.link.shard.piece_bytes / 2, catching_max == u32::MAX);
        let (mut bytes, mut catching) = (if is_locked { bytes_max } else { ROUND_BYTES.min(bytes_max) }, 0);
        while catching < catching_max {
            self.rounds[0] += 1;
            let [answer] =
                self.ask([(self.order.from, Move::Export { round: self.rounds[0], bytes })]).await?;
            let (left, records) = Left::split(&answer).ok_or(MALFORMED)?;
            if self.shift_ms.unsigned_abs() > SAME_TIME_MS && have_field_deadlines(records) {
                return Ok(false);
            }
            if !records.is_empty() {
                self.rounds[1] += 1;
                self.ask([(
                    self.order.to,
                    Move::Fill { round: self.rounds[1], shift_ms: self.shift_ms, records },
                )])
                .await?;
            }
            match left {
                Left::Nothing => break,
                Left::Unsent if catching == 0 && !is_locked => self.link.keep_pace(records.len()).await,
                Left::Unsent | Left::Changed => (bytes, catching) = (bytes_max.min(2 * bytes), catching + 1),
            }
        }
        Ok(true)
    }

    /// Locks both groups as a whole.
    async fn lock(&self) -> Result<(), Trouble> {
        let mut attempt = 0;
        loop {
            let mut needs = Needs::default();
            [self.order.from, self.order.to].into_iter().for_each(|group| needs.claim(group).is_whole = true);
            self.link.begin_anew();
            self.link.ranges.replace(self.table.ranges.clone());
            let trouble = match self.link.lock(&mut needs, false, PATIENCE).await {
                Ok(_) => return Ok(()),
                Err(Trouble::Slow) => self.link.wait_without_locks().await,
                Err(trouble) => trouble,
            };
            attempt += 1;
            (trouble == Trouble::Lost && attempt < LOCK_ATTEMPTS).then_some(()).ok_or(trouble)?;
        }
    }

    /// Changes both ranges in one transaction. It ends without an error once that may be committed.
    async fn hand_over(&self, slots: Range<u16>) -> Result<(), Trouble> {
        let (link, &MoveOrder { from, to, .. }) = (self.link, self.order);
        let [giver, taker] = self.look().await?;
        if taker.ahead_ms.wrapping_sub(giver.ahead_ms).cast_signed() != self.shift_ms {
            return Err(Trouble::Lost);
        }
        if !giver.watches.is_empty() {
            runtime::mark!("moving.watches");
            self.ask([(to, Move::Watch { shift_ms: self.shift_ms, watches: &giver.watches })]).await?;
        }
        if link.shard.tuning.get().level >= FINER_STEPS.needs
            && let [answer] = self.ask([(from, Move::LastRanks)]).await?
            && let Some(ends @ [_, ..]) = answer.strip_prefix(YES)
        {
            self.ask([(to, Move::AwaitRanks(ends))]).await?;
        }
        let handing = Handing { id: self.id, slots: slots.clone(), drawn: giver.drawn, sums: taker.arrived };
        let mut body = Vec::new();
        Claim { is_whole: true, ..Claim::default() }.put(&mut body);
        pack::put_number(&mut body, 0);
        Change::Slots(&handing.encode()).put(&mut body);
        // A key that has expired in one group has done so in the other.
        let later_ms = giver.time_ms.saturating_add_signed(self.shift_ms).max(taker.time_ms);
        let groups = vec![from.min(to), from.max(to)];
        for (group, time_ms) in [(from, giver.time_ms), (to, later_ms)] {
            let (grant, groups) = (link.grant(group), &encode_groups(&groups));
            link.ask_at(
                time_ms,
                group,
                StepAction::Prepare { grant, growth: 0, only_removes: true, groups, body: &body },
            );
        }
        if let Verdict::Committed(groups) = commit::await_prepared(link, groups).await? {
            if runtime::mutant!("moving.aborted_and_committed") {
                link.tell(to, StepAction::Abort);
            }
            commit::send_commits(link, &groups);
            self.tell_table(self.moved(slots));
            commit::await_commits(link).await;
        }
        Ok(())
    }

    fn moved(&self, slots: Range<u16>) -> TableChange {
        TableChange::Moved {
            from: self.order.from,
            before: self.table.ranges.version(self.order.from),
            slots,
        }
    }

    fn tell_table(&self, change: TableChange) {
        let command = Command::Table(change).encode();
        self.link.shard.put(Output::Step(
            super::StepId::dropped(GroupId(0)),
            Kind::Write,
            RangeVersion::ANY,
            command,
        ));
    }

    /// Tells the table of slots that have moved without its knowing.
    async fn report(&self, slots: Range<u16>) -> Result<(), Trouble> {
        self.write(GroupId(0), Command::Table(self.moved(slots)).encode()).await
    }

    async fn retire(&self) -> Result<(), Trouble> {
        self.link.sleep(EMPTY_FOR).await;
        self.write(GroupId(0), Command::Table(TableChange::Retire { group: self.order.from }).encode()).await
    }
}

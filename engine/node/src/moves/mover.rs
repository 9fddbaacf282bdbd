//! One step of a move, as the shard takes it that leads the source group.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use net::level::{Feature, Level};
use net::pack;
use net::ranges::{RangeVersion, without};
use net::steps::{Claim, StepAction, TransactionId};
use raft::GroupId;

use super::steps::{FINER_STEPS, Holdings, Left, Move, SAME_TIME_MS};
use crate::directory::Directory;
use crate::members::{Command, MoveOrder, Table, TableChange};
use crate::request::Kind;
use crate::transactions::commit::{self, Verdict, Writes};
use crate::transactions::{Link, MALFORMED, StepId, Trouble};

/// A step takes the slots that have about this many times the bytes of a piece.
const STEP_PIECES: u64 = 32;
/// The records of a round on quiet shards. The clients of the target group wait for one round at most.
const ROUND_BYTES: usize = 64 << 10;
/// Behind a queue such a round grows to this many times that, since the writers of the source group wait for it.
const ROUND_TIMES_MAX: u8 = 24;
/// The time of such a round at the least pace.
const ROUND_TIME: Duration = Duration::from_millis(8);
/// The rounds that send again what has changed, before the groups are locked for the rest. Each is twice as large, up to
/// [a bound](Cargo::round_bytes_max).
const CATCHING_ROUNDS: u32 = 24;
/// The writers have outrun a move once this many rounds of the largest size have not gained on them.
const LOST_ROUNDS_MAX: u32 = 24;
/// Such writers wait for at least this time and this many rounds at once. Each lock takes one round more, so the move ends whatever they write in between.
const BRAKING_TIME: Duration = Duration::from_millis(500);
const BRAKING_ROUNDS: u64 = 8;
/// The time between two such locks, in which the waiting transactions end. The mover is older, and would wound them.
const BRAKING_GAP: Duration = Duration::from_millis(100);
/// How often the step asks for its locks.
const LOCK_ATTEMPTS: u32 = 16;
/// How often a step looks whether hidden keys are freed, and the time between two looks.
const FREEING_LOOKS_MAX: u32 = 50;
const FREEING_LOOK_GAP: Duration = Duration::from_millis(100);
/// The time for which an empty group stays, so that the requests on their way to it are given back by its leader.
const EMPTY_FOR: Duration = Duration::from_millis(500);

/// A step takes a round at least this often, and so finds out when it is to end.
const PACED_WAIT_MAX: Duration = Duration::from_secs(1);

/// What a move needs of the application whose keys it carries.
pub trait Cargo: 'static {
    /// Why some records [cannot shift](Cargo::can_shift), for a warning.
    const UNSHIFTABLE: &str;

    /// The most records of a round, if a longer body of a Prepare than `piece_bytes` travels in pieces.
    fn round_bytes_max(&self, piece_bytes: usize) -> usize {
        piece_bytes / 2
    }

    /// The command that gives a new group the time of the source group.
    fn shift_command(&self, source: &Holdings) -> Vec<u8>;

    /// Whether some records can go to a group that has another time.
    fn can_shift(&self, records: &[u8]) -> bool;

    /// Takes along what only the source's leader has in its memory, and returns the change that gives `slots` to the target. Both groups
    /// are locked. Without slots the change only ends all steps that are under way.
    fn cut_over(
        &self,
        mover: &Mover<'_>,
        slots: Range<u16>,
        source_and_target: [&Holdings; 2],
    ) -> impl Future<Output = Result<Vec<u8>, Trouble>>;
}

/// What a step and its shard share.
#[derive(Default)]
pub(super) struct Shared {
    /// The cluster's feature level.
    pub(super) level: Cell<Option<Level>>,
    /// The shard's table, while it leads the source group.
    pub(super) table: RefCell<Option<Arc<Table>>>,
    /// The last group for which an extraction has begun. None gets a second.
    pub(super) extracted_for: Cell<Option<GroupId>>,
    /// The bytes of the last round, until the pace allows them.
    pub(super) unpaced_bytes: Cell<u64>,
}

/// When rounds are copied, which says how many.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Copying {
    /// Before the lock: all keys of a step, and then [`CATCHING_ROUNDS`] at most.
    Step,
    /// Before the lock: all, until a round leaves nothing or the writers have outrun the rounds.
    All,
    /// The same for the changes since an extract. A group of hash slots gives up if they are too many.
    Changes,
    /// Under a lock that holds such writers back: this many, or as many as fit [`BRAKING_TIME`].
    Braking(u64),
    /// Under the lock: all that is left.
    Locked,
}

/// How some rounds have ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copied {
    /// They have copied what they were to.
    Enough,
    /// More is left than one lock should wait for.
    Outrun,
    /// Some keys cannot move.
    Unshiftable,
}

/// The size of the next round, if the last one has taken `elapsed`. Small rounds would never end a move behind the queue of a busy shard.
fn round_bytes_after(elapsed: Duration) -> usize {
    let count = u8::try_from(elapsed.as_millis() / ROUND_TIME.as_millis()).unwrap_or(u8::MAX);
    ROUND_BYTES * usize::from(count.clamp(1, ROUND_TIMES_MAX))
}

/// Whether a round that has left nothing is followed by another before the lock. What has changed during it would be copied under the lock,
/// so long rounds go on while they get shorter.
fn shortens_lock(bytes: usize, bytes_before: usize, bytes_max: usize) -> bool {
    bytes > ROUND_BYTES.min(bytes_max) / 8 && bytes < bytes_before / 4 * 3
}

/// Takes the next step of the table's order.
pub(super) async fn advance(
    link: &Link,
    shared: &Shared,
    (directory, table): (&Directory, &Table),
    cargo: &impl Cargo,
) {
    let Some(order) = &table.order else { return };
    link.begin_anew();
    let mut mover =
        Mover { link, shared, directory, table, order, id: link.id.get(), rounds: [0; 2], shift_ms: 0 };
    if let Err(trouble) = mover.step(cargo).await {
        tracing::debug!(?order, ?trouble, "a step of a slot move has failed");
        link.begin_anew();
    }
}

/// One step under way.
pub struct Mover<'m> {
    pub(super) link: &'m Link,
    pub(super) shared: &'m Shared,
    pub(super) directory: &'m Directory,
    /// The table with which it began.
    pub(super) table: &'m Table,
    /// The move that it belongs to.
    pub order: &'m MoveOrder,
    /// The id of its messages.
    pub id: TransactionId,
    /// The last round of the export, and the last one that had records.
    pub(super) rounds: [u64; 2],
    /// How much later the time of the target group is.
    pub shift_ms: i64,
}

impl Mover<'_> {
    /// Whether the cluster's level has a feature.
    pub fn allows(&self, feature: &Feature) -> bool {
        self.shared.level.get() >= Some(feature.needs)
    }

    /// Sends a group a [read of the application](Move::Own), and returns its answer.
    ///
    /// # Errors
    /// That is no yes.
    pub async fn ask_own(&self, group: GroupId, bytes: &[u8]) -> Result<Vec<u8>, Trouble> {
        self.ask([(group, Move::Own(bytes))]).await.map(|[answer]| answer)
    }

    async fn step(&mut self, cargo: &impl Cargo) -> Result<(), Trouble> {
        if let Some(extractor) = self.table.extractor {
            return self.found_target(cargo, extractor).await;
        }
        if self.table.bounds.is_some() {
            return self.move_keys(cargo).await;
        }
        let (&MoveOrder { from, to, .. }, ranges) = (self.order, &self.table.ranges);
        let [source, target] = self.look().await?;
        if source.version == ranges.version(from).next() {
            runtime::mark!("moving.reported_late");
            let before = ranges.slots(from);
            let slots = if source.slots.is_empty() {
                Some(before)
            } else if source.slots == before {
                Some(0..0)
            } else {
                without(&before, &source.slots)
            };
            return self.report(slots.ok_or(MALFORMED)?).await;
        }
        if [source.version, target.version] != [from, to].map(|group| ranges.version(group)) {
            return Err(Trouble::Lost);
        }
        if source.slots.is_empty() {
            return if source.has_records { Ok(()) } else { self.retire().await };
        }
        self.shift_ms = target.ahead_ms.wrapping_sub(source.ahead_ms).cast_signed();
        if self.table.is_cancelled {
            runtime::mark!("moving.cancelled");
            self.ask(
                [(from, source.version), (to, target.version)].map(|(group, version)| {
                    (group, Move::Take { version, slots: 0..0, outlives_flush: false })
                }),
            )
            .await?;
            self.lock().await?;
            return self.cut_over(cargo, 0..0).await;
        }
        if target.has_hidden_keys {
            // It frees them in the background, and would have to do so at once for keys of the same slots.
            self.ask([(to, Move::Take { version: target.version, slots: 0..0, outlives_flush: false })])
                .await?;
            return self.await_freeing().await;
        }
        if target.slots.is_empty() && source.ahead_ms > target.ahead_ms + SAME_TIME_MS {
            return self.write(to, cargo.shift_command(&source)).await;
        }

        self.move_some(cargo, &source, &target).await
    }

    /// Waits a while for the target group to free its hidden keys. It only reads, since each write may cause a flush, which holds that work up.
    async fn await_freeing(&self) -> Result<(), Trouble> {
        for _ in 0..FREEING_LOOKS_MAX {
            let [_, target] = self.look().await?;
            if !target.has_hidden_keys || runtime::mutant!("moving.writes_while_it_waits") {
                break;
            }
            self.link.sleep(FREEING_LOOK_GAP).await;
        }
        Ok(())
    }

    /// Copies the next slots, and hands them over.
    async fn move_some(
        &mut self,
        cargo: &impl Cargo,
        source: &Holdings,
        target: &Holdings,
    ) -> Result<(), Trouble> {
        let &MoveOrder { from, to, .. } = self.order;
        runtime::mark!("moving.step");
        let (slots, with_keyless) = (self.next_slots(source, target), target.slots.is_empty());
        let take = Move::Take {
            version: target.version,
            slots: slots.clone(),
            outlives_flush: self.allows(&FINER_STEPS),
        };
        self.ask([
            (from, Move::Give { version: source.version, slots: slots.clone(), with_keyless }),
            (to, take),
        ])
        .await?;
        self.hand_over(cargo, slots, Copying::Step).await
    }

    /// Copies what the target group lacks of `slots`, and gives them to it.
    pub(super) async fn hand_over<C: Cargo>(
        &mut self,
        cargo: &C,
        slots: Range<u16>,
        ahead: Copying,
    ) -> Result<(), Trouble> {
        let &MoveOrder { from, to, .. } = self.order;
        let mut copied = self.copy(cargo, ahead).await?;
        if copied == Copied::Outrun {
            tracing::info!(%from, %to, "holds the writers back, since they change keys faster than those move");
        }
        for rounds in BRAKING_ROUNDS.. {
            self.lock().await?;
            copied = match copied {
                Copied::Enough => self.copy(cargo, Copying::Locked).await?,
                Copied::Outrun => self.copy(cargo, Copying::Braking(rounds)).await?,
                Copied::Unshiftable => Copied::Unshiftable,
            };
            if copied != Copied::Outrun {
                break;
            }
            self.link.begin_anew();
            self.link.sleep(BRAKING_GAP).await;
        }
        if copied == Copied::Enough {
            return self.cut_over(cargo, slots).await;
        }
        runtime::mark!("moving.given_up");
        tracing::warn!(
            %from,
            %to,
            apart_ms = self.shift_ms,
            "gives the slot move up: the times of the groups differ since the clocks were set back, and {}",
            C::UNSHIFTABLE
        );
        self.cut_over(cargo, 0..0).await
    }

    /// The slots of this step: some at that end of the range which the target group has.
    fn next_slots(&self, source: &Holdings, target: &Holdings) -> Range<u16> {
        let (left, step_bytes) =
            (self.table.left_to_move(), STEP_PIECES * self.link.coordinator.piece_bytes as u64);
        let count = source.slots.len() as u64 * step_bytes / source.bytes.max(1);
        let count = u16::try_from(count).unwrap_or(u16::MAX).clamp(1, (left.end - left.start).max(1));
        let is_below = !target.slots.is_empty() && target.slots.end == left.start;
        if is_below { left.start..left.start + count } else { left.end.saturating_sub(count)..left.end }
    }

    /// The shard's table. A step fails once that has changed by more than the founding of its target group.
    pub(super) fn present_table(&self) -> Result<Arc<Table>, Trouble> {
        let is_same = |present: &Arc<Table>| {
            let is_founded = self.table.extractor.is_some()
                && present.order == self.table.order
                && present.extractor.is_none();
            present.version == self.table.version + u64::from(is_founded)
        };
        self.shared.table.borrow().clone().filter(is_same).ok_or(Trouble::Lost)
    }

    /// Sends each group its step, and returns the answers if all are a yes.
    pub(super) async fn ask<const N: usize>(
        &self,
        steps: [(GroupId, Move<'_>); N],
    ) -> Result<[Vec<u8>; N], Trouble> {
        let link = self.link;
        self.present_table()?;
        for (group, step) in &steps {
            step.as_step(self.id, |step| link.coordinator.send(link.ticket(*group), step, RangeVersion::ANY));
        }
        let mut answers = link.consent().await?;
        Ok(steps.map(|(group, _)| answers.remove(&group).and_then(Result::ok).unwrap_or_default()))
    }

    /// Proposes a command that is no step. Its effect shows in the next step.
    pub(super) async fn write(&self, group: GroupId, command: Vec<u8>) -> Result<(), Trouble> {
        self.link.coordinator.request(self.link.ticket(group), Kind::Write, RangeVersion::ANY, command);
        self.link.answers(|_| true).await;
        Ok(())
    }

    pub(super) async fn look(&self) -> Result<[Holdings; 2], Trouble> {
        let [source, target] = self.ask([(self.order.from, Move::Look), (self.order.to, Move::Look)]).await?;
        Ok([Holdings::decode(&source).ok_or(MALFORMED)?, Holdings::decode(&target).ok_or(MALFORMED)?])
    }

    /// Copies rounds of records.
    async fn copy(&mut self, cargo: &impl Cargo, copying: Copying) -> Result<Copied, Trouble> {
        let bytes_max = cargo.round_bytes_max(self.link.coordinator.piece_bytes);
        let is_locked = matches!(copying, Copying::Locked | Copying::Braking(_));
        let (mut bytes, mut catching) = (if is_locked { bytes_max } else { ROUND_BYTES.min(bytes_max) }, 0);
        let (mut last_bytes, mut lost_rounds) = (usize::MAX, 0);
        let (first_round, until) = (self.rounds[0], self.link.now() + BRAKING_TIME);
        loop {
            let began = self.link.now();
            match copying {
                Copying::Step if catching == CATCHING_ROUNDS => return Ok(Copied::Enough),
                Copying::All | Copying::Changes if lost_rounds == LOST_ROUNDS_MAX => {
                    return Ok(Copied::Outrun);
                }
                Copying::Braking(rounds) if self.rounds[0] - first_round >= rounds && began >= until => {
                    return Ok(Copied::Outrun);
                }
                _ => self.rounds[0] += 1,
            }
            let [answer] =
                self.ask([(self.order.from, Move::Export { round: self.rounds[0], bytes })]).await?;
            let (left, records) = Left::split(&answer).ok_or(MALFORMED)?;
            let exported = self.link.now().saturating_sub(began);
            if self.shift_ms.unsigned_abs() > SAME_TIME_MS && !cargo.can_shift(records) {
                return Ok(Copied::Unshiftable);
            }
            if !records.is_empty() {
                self.rounds[1] += 1;
                self.ask([(
                    self.order.to,
                    Move::Fill { round: self.rounds[1], shift_ms: self.shift_ms, records },
                )])
                .await?;
            }
            let elapsed = self.link.now().saturating_sub(began);
            tracing::debug!(bytes = records.len(), ?left, ?elapsed, "a round of a move");
            lost_rounds += u32::from(left == Left::Changed && bytes == bytes_max);
            match left {
                Left::Nothing if is_locked || !shortens_lock(records.len(), last_bytes, bytes_max) => {
                    return Ok(Copied::Enough);
                }
                Left::Nothing => last_bytes = records.len(),
                Left::Unsent if catching == 0 && !is_locked => {
                    // A group on an extract has no queue. Its time goes into cold keys, and so grows with the round.
                    let queued = if copying == Copying::Changes { exported } else { elapsed };
                    bytes = round_bytes_after(queued).min(bytes_max);
                    self.keep_pace(records.len()).await
                }
                // Rounds of this size gain on the writers.
                Left::Unsent if copying == Copying::Changes => {}
                Left::Unsent | Left::Changed => (bytes, catching) = (bytes_max.min(2 * bytes), catching + 1),
            }
        }
    }

    /// Waits until the shard's pace allows for the `bytes` of a round. Replicas go first, but only for a while.
    async fn keep_pace(&self, bytes: usize) {
        let (until, unpaced) = (self.link.now() + PACED_WAIT_MAX, &self.shared.unpaced_bytes);
        unpaced.set(bytes as u64);
        let is_over = || unpaced.get() == 0 || self.link.now() >= until;
        std::future::poll_fn(|_| if is_over() { Poll::Ready(()) } else { Poll::Pending }).await;
        unpaced.set(0);
    }

    /// The two groups, ascending.
    fn groups(&self) -> [GroupId; 2] {
        [self.order.from.min(self.order.to), self.order.from.max(self.order.to)]
    }

    /// Locks both groups as a whole.
    pub(super) async fn lock(&self) -> Result<(), Trouble> {
        let mut attempt = 0;
        loop {
            let round = self.groups().map(|group| (group, Claim::whole(), Vec::new()));
            self.link.begin_anew();
            self.link.ranges.replace(self.table.ranges.clone());
            let trouble = match self.link.lock(round.into(), false, self.link.patience()).await {
                Ok(_) => return Ok(()),
                Err(Trouble::Slow) => self.link.wait_without_locks().await,
                Err(trouble) => trouble,
            };
            attempt += 1;
            (trouble == Trouble::Lost && attempt < LOCK_ATTEMPTS).then_some(()).ok_or(trouble)?;
        }
    }

    /// Changes both ranges in one transaction. It ends without an error once that may be committed.
    pub(super) async fn cut_over(&self, cargo: &impl Cargo, slots: Range<u16>) -> Result<(), Trouble> {
        let (link, &MoveOrder { from, to, .. }) = (self.link, self.order);
        let [source, target] = self.look().await?;
        if target.ahead_ms.wrapping_sub(source.ahead_ms).cast_signed() != self.shift_ms {
            return Err(Trouble::Lost);
        }
        let mut body = Vec::new();
        Claim::whole().put(&mut body);
        pack::put_number(&mut body, 0);
        body.extend(cargo.cut_over(self, slots.clone(), [&source, &target]).await?);
        // A key that has expired in one group has done so in the other.
        let later_ms = source.time_ms.saturating_add_signed(self.shift_ms).max(target.time_ms);
        let bodies = self
            .groups()
            .map(|group| (group, if group == from { source.time_ms } else { later_ms }, body.clone()));
        let writes = Writes { only_removes: true, ..Writes::default() };
        if let Verdict::Committed(groups) = commit::prepare_bodies(link, bodies.into(), &writes).await? {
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
        self.link.coordinator.request(StepId::dropped(GroupId(0)), Kind::Write, RangeVersion::ANY, command);
    }

    /// Tells the table of slots that have moved without its knowing.
    pub(super) async fn report(&self, slots: Range<u16>) -> Result<(), Trouble> {
        self.write(GroupId(0), Command::Table(self.moved(slots)).encode()).await
    }

    pub(super) async fn retire(&self) -> Result<(), Trouble> {
        self.link.sleep(EMPTY_FOR).await;
        self.write(GroupId(0), Command::Table(TableChange::Retire { group: self.order.from }).encode()).await
    }
}

//! What a transaction and its shard share: its grants, and the answers to its present *round* of steps.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use net::ranges::{RangeVersion, Ranges};
use net::steps::answers::{NEVER, YES};
use net::steps::{Claim, Grant, Step, StepAction, TransactionId};
use raft::{GroupId, Time};
use runtime::SocketId;

use super::coordinator::Coordinator;
use crate::request::{Outcome, Purpose, ReplyTo, Sponsor, Ticket};

/// The first [`Link::patience`].
const PATIENCE_MIN: Duration = Duration::from_millis(200);
/// A slow round raises it to this at most, or else doubles it. So one outage does not make the next wait as long.
const PATIENCE_LEAP_MAX: Duration = Duration::from_secs(1);

/// A transaction renews its grants this often, so that they do not lapse.
const RENEWAL: Duration = Duration::from_millis(250);

/// Names a step for its answer.
#[derive(Clone, Copy, Debug)]
pub struct StepId {
    /// The transaction's number on its coordinator. 0: the answer is dropped.
    pub number: u32,
    pub(super) round: u16,
    /// The group that is asked.
    pub group: GroupId,
    /// The connection that counts as the writer of the step's changes.
    pub(super) writer: SocketId,
    sponsor: Sponsor,
}

impl StepId {
    /// That of a step whose answer is dropped.
    pub(crate) fn dropped(group: GroupId) -> StepId {
        StepId { number: 0, round: 0, group, writer: SocketId::NONE, sponsor: Sponsor::Cluster }
    }

    /// Where the answer goes.
    pub fn reply_to(self) -> ReplyTo {
        ReplyTo::Client(Ticket::new(
            self.writer,
            self.number.into(),
            Purpose::Step { round: self.round, group: self.group, sponsor: self.sponsor },
        ))
    }

    /// The step that an answer is for, if it is for one.
    pub fn of(ticket: Ticket) -> Option<StepId> {
        let Purpose::Step { round, group, sponsor } = ticket.purpose else { return None };
        Some(StepId { number: ticket.reply.try_into().ok()?, round, group, writer: ticket.socket, sponsor })
    }
}

/// Why an attempt has ended without effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// A grant has ended, or what it has brought does not hold any more.
    Lost,
    /// A lock was not granted in time.
    Slow,
    /// Its work is too much to share a transaction.
    Heavy,
    /// A step has failed.
    Failed(Outcome),
}

/// A step's answer, or its failure.
pub type Answer = Result<Vec<u8>, Outcome>;
/// Those of a round.
pub type Answers = BTreeMap<GroupId, Answer>;

/// What an answer means, if it is not a yes.
pub(super) fn trouble_of(answer: &Answer) -> Option<Trouble> {
    match answer {
        Ok(bytes) if bytes.starts_with(YES) => None,
        Ok(bytes) if bytes == NEVER => Some(Trouble::Lost),
        Ok(_) => Some(Trouble::Failed(Outcome::NotKnown)),
        Err(outcome) => Some(Trouble::Failed(*outcome)),
    }
}

#[derive(Default)]
struct Round {
    number: u16,
    missing: usize,
    answers: Answers,
}

/// The state of one transaction.
pub struct Link {
    /// That of its shard.
    pub coordinator: Rc<Coordinator>,
    number: u32,
    /// For whom it works.
    pub sponsor: Sponsor,
    /// That of the present attempt.
    pub id: Cell<TransactionId>,
    round: RefCell<Round>,
    /// The ranges that the present attempt goes by.
    pub ranges: RefCell<Ranges>,
    /// What it has claimed of each group.
    pub claims: RefCell<BTreeMap<GroupId, Claim>>,
    /// The grants that it has not used.
    pub(super) grants: RefCell<BTreeMap<GroupId, u64>>,
    renewed_at: Cell<Time>,
    /// The groups at which this attempt has failed, or has waited too long for a lock.
    pub hindering: RefCell<Vec<GroupId>>,
    /// When its last round of Locks began.
    locked_at: Cell<Time>,
    patience: Cell<Duration>,
    /// An entry of this attempt may be in a log.
    has_written: Cell<bool>,
    /// From its Commits on: its only connection, if that may not want to hear of its own changes.
    pub writer: Cell<SocketId>,
    /// Its requests have their answers.
    pub has_answered: Cell<bool>,
    /// It may be able to go on.
    pub(super) is_due: Cell<bool>,
    /// Its task has paused in [`Link::block_on`], and need not go on before it is due.
    pub(super) is_blocked: Cell<bool>,
}

impl Link {
    pub(super) fn new(
        coordinator: &Rc<Coordinator>,
        number: u32,
        id: TransactionId,
        sponsor: Sponsor,
    ) -> Rc<Link> {
        Rc::new(Link {
            coordinator: Rc::clone(coordinator),
            number,
            sponsor,
            id: Cell::new(id),
            round: RefCell::default(),
            ranges: coordinator.ranges.clone(),
            claims: RefCell::default(),
            grants: RefCell::default(),
            renewed_at: coordinator.now.clone(),
            hindering: RefCell::default(),
            locked_at: Cell::default(),
            patience: Cell::new(PATIENCE_MIN),
            has_written: Cell::new(false),
            writer: Cell::new(SocketId::NONE),
            has_answered: Cell::new(false),
            is_due: Cell::new(true),
            is_blocked: Cell::new(false),
        })
    }

    /// Takes the answer to a step.
    pub(super) fn hear(&self, ticket: StepId, outcome: Outcome, bytes: Vec<u8>) {
        let round = &mut *self.round.borrow_mut();
        if ticket.round != round.number || round.missing == 0 {
            return self.coordinator.hear_late(ticket, &bytes);
        }
        let granted = Grant::split(&bytes).filter(|(grant, _)| grant.id == self.id.get());
        self.grants.borrow_mut().extend(granted.map(|(grant, _)| (ticket.group, grant.number)));
        let answer = if outcome == Outcome::Done { Ok(bytes) } else { Err(outcome) };
        self.hindering.borrow_mut().extend(answer.is_err().then_some(ticket.group));
        round.missing -= 1;
        self.is_due.set(self.is_due.get() || round.missing == 0 || trouble_of(&answer).is_some());
        round.answers.insert(ticket.group, answer);
    }

    /// Renews the grants if that is due, and lets the transaction look at the time.
    pub(super) fn tick(&self) {
        self.is_due.set(true);
        if self.now() >= self.renewed_at.get() + RENEWAL {
            self.renewed_at.set(self.now());
            for (&group, &grant) in &*self.grants.borrow() {
                self.tell(group, StepAction::Lock { grant, claim: Claim::default(), needs: &[] });
            }
        }
    }

    /// The time of this turn.
    pub fn now(&self) -> Time {
        self.coordinator.now.get()
    }

    /// Sends a step whose answer is dropped.
    pub fn tell(&self, group: GroupId, action: StepAction<'_>) {
        self.coordinator.tell(group, self.id.get(), action);
    }

    /// The number of its grant in a group, or 0.
    pub fn grant(&self, group: GroupId) -> u64 {
        self.grants.borrow().get(&group).copied().unwrap_or(0)
    }

    /// Adds a step to the round. A round has one for each group at most.
    pub fn ask(&self, group: GroupId, action: StepAction<'_>) {
        self.ask_at(0, group, action);
    }

    /// The same for a step with a time.
    pub fn ask_at(&self, time_ms: u64, group: GroupId, action: StepAction<'_>) {
        let step = Step { time_ms, id: self.id.get(), action };
        self.has_written.set(self.has_written.get() || step.is_write());
        // A range does not change under a grant.
        let is_first = matches!(step.action, StepAction::Lock { grant: 0, .. });
        let version = if is_first { self.ranges.borrow().version(group) } else { RangeVersion::ANY };
        self.coordinator.send(self.ticket(group), &step, version);
    }

    /// Has the round wait for one more answer.
    pub fn ticket(&self, group: GroupId) -> StepId {
        let round = &mut *self.round.borrow_mut();
        round.missing += 1;
        StepId {
            number: self.number,
            round: round.number,
            group,
            writer: self.writer.get(),
            sponsor: self.sponsor,
        }
    }

    /// Waits until all steps of the round are answered, or one of them so that it `ends` the round. False: `until` came first.
    async fn wait(&self, until: Time, ends: impl Fn(&Answer) -> bool) -> bool {
        std::future::poll_fn(|_| {
            let round = self.round.borrow();
            let is_over = round.missing == 0 || round.answers.values().any(&ends);
            if is_over || self.now() >= until { Poll::Ready(is_over) } else { Poll::Pending }
        })
        .await
    }

    fn end_round(&self) -> Answers {
        let next = Round { number: self.round.borrow().number.wrapping_add(1), ..Round::default() };
        self.round.replace(next).answers
    }

    /// The answers of the round, up to one that `ends` it.
    pub async fn answers(&self, ends: impl Fn(&Answer) -> bool) -> Answers {
        self.wait(Time::NEVER, ends).await;
        self.end_round()
    }

    /// The answers of the round, if each is a yes.
    pub async fn consent(&self) -> Result<Answers, Trouble> {
        let answers = self.answers(|answer| trouble_of(answer).is_some()).await;
        answers.values().find_map(trouble_of).map_or(Ok(answers), Err)
    }

    /// The same, unless some of the `asked` groups have not answered by a time. Those then count as hindering.
    async fn consent_by(
        &self,
        until: Time,
        asked: impl Iterator<Item = GroupId>,
    ) -> Result<Answers, Trouble> {
        if !self.wait(until, |answer| trouble_of(answer).is_some()).await {
            self.hindering
                .replace(asked.filter(|group| !self.round.borrow().answers.contains_key(group)).collect());
            return Err(Trouble::Slow);
        }
        self.consent().await
    }

    /// Awaits something from within a call that cannot return meanwhile, by pausing the task. `None`: the task is being dropped.
    pub fn block_on<R>(&self, future: impl Future<Output = R>) -> Option<R> {
        let mut future = std::pin::pin!(future);
        loop {
            if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return Some(result);
            }
            self.is_blocked.set(true);
            let goes_on = runtime::pulse::suspend();
            self.is_blocked.set(false);
            goes_on.then_some(())?;
        }
    }

    /// Has its shard run it again.
    pub fn wake(&self) {
        self.is_due.set(true);
    }

    /// Sleeps until the first tick after a time.
    pub async fn sleep(&self, time: Duration) {
        let until = self.now() + time;
        std::future::poll_fn(|_| if self.now() >= until { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Sleeps between two attempts, unless slots move meanwhile. The next attempt goes by the newest ranges.
    pub async fn pause(&self, time: Duration) {
        let until = self.now() + time;
        let is_over = || self.now() >= until || self.ranges != self.coordinator.ranges;
        std::future::poll_fn(|_| if is_over() { Poll::Ready(()) } else { Poll::Pending }).await;
        self.ranges.replace(self.coordinator.ranges.borrow().clone());
    }

    /// Sends one round of Locks, each with a claim and the application's needs. It returns each group's needs and answer. After [`Trouble::Slow`] the round goes on.
    pub async fn lock(
        &self,
        round: Vec<(GroupId, Claim, Vec<u8>)>,
        is_shared: bool,
        patience: Duration,
    ) -> Result<Vec<Granted>, Trouble> {
        let (mut asked, mut until) = (Vec::new(), Time::NEVER);
        self.locked_at.set(self.now());
        for (group, claim, needs) in round {
            let grant = self.grant(group);
            if grant == 0 || !claim.is_empty() {
                until = self.now() + patience;
            }
            self.claims.borrow_mut().entry(group).or_default().append(&claim);
            self.ask(group, StepAction::Lock { grant, claim: Claim { is_shared, ..claim }, needs: &needs });
            asked.push((group, needs));
        }
        let answers =
            self.consent_by(until, asked.iter().map(|(group, _)| *group)).await?.into_iter().zip(asked);
        Ok(answers
            .map(|((group, answer), (_, needs))| Granted { group, needs, answer: answer.unwrap_or_default() })
            .collect())
    }

    /// How long to wait for the next locks while others are held. It grows after a slow round, since a group with a longer queue
    /// could never be locked beside another.
    pub fn patience(&self) -> Duration {
        if runtime::mutant!("locks.patience_stays") { PATIENCE_MIN } else { self.patience.get() }
    }

    /// Gives the grants back, and so proves that all have held until now.
    pub async fn release(&self) -> Result<(), Trouble> {
        self.release_by(Time::NEVER).await
    }

    /// The same with a time limit. After [`Trouble::Slow`] the round goes on.
    pub async fn release_by(&self, until: Time) -> Result<(), Trouble> {
        let grants = self.grants.take();
        grants.iter().for_each(|(&group, &grant)| self.ask(group, StepAction::Release { grant }));
        self.consent_by(until, grants.into_keys())
            .await
            .map(drop)
            .or_else(|trouble| if runtime::mutant!("locks.reads_unproven") { Ok(()) } else { Err(trouble) })
    }

    /// Waits for the rest of a slow round, and keeps no lock meanwhile.
    pub async fn wait_without_locks(&self) -> Trouble {
        loop {
            self.grants
                .take()
                .into_keys()
                .for_each(|group| self.tell(group, StepAction::Release { grant: 0 }));
            if self.wait(self.now() + Duration::from_millis(1), |answer| answer.is_err()).await {
                if let Err(trouble) = self.consent().await {
                    return trouble;
                }
                let needed = 2 * self.now().saturating_sub(self.locked_at.get());
                self.patience.update(|last| needed.clamp(last, PATIENCE_LEAP_MAX.max(2 * last)));
                return Trouble::Lost;
            }
        }
    }

    /// Ends the present attempt in all of its groups, and takes the id of a new one.
    pub fn begin_anew(&self) {
        let end = if self.has_written.take() { StepAction::Abort } else { StepAction::Release { grant: 0 } };
        self.claims.take().into_keys().for_each(|group| self.tell(group, end.clone()));
        self.grants.take();
        self.hindering.take();
        self.end_round();
        self.ranges.replace(self.coordinator.ranges.borrow().clone());
        self.id.set(TransactionId { nonce: self.coordinator.draw_nonce(), ..self.id.get() });
    }
}

/// A group's answer to a Lock.
#[derive(Debug)]
pub struct Granted {
    /// The group.
    pub group: GroupId,
    /// What the Lock has asked for.
    pub needs: Vec<u8>,
    /// The [`Grant`], and behind it what the group has lent.
    pub answer: Vec<u8>,
}

/// An answer is malformed.
pub const MALFORMED: Trouble = Trouble::Failed(Outcome::NotKnown);

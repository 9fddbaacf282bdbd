//! The transactions over ranges that a node coordinates, by the engine's [two-phase commit](node::transactions): their attempts,
//! and those that take a snapshot or end leases.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use machine::Span;
use machine::call::reading::{Hold, SnapshotQuery};
use machine::call::{Outcome, reply, request};
use machine::format::Format::Named;
use net::pack::{self, Pack};
use net::ranges::RangeVersion;
use net::steps::{Claim, Grant};
use node::request::files::FilesRequest;
use node::request::{Kind, ReplyTo};
use node::transactions::{Granted, Link, MALFORMED, Trouble};
use raft::Time;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::parts::{self, Part, Parts};
use super::routes::{Held, Route, Routes};
use crate::map::command::{Checked, Clause, Commit, Priority, Reads, Refusal};
use crate::map::machine::{Found, MapMachine, Question};

/// The pause after a range has not served, unless the ranges change.
const PAUSE: Duration = Duration::from_millis(20);

/// An answer, or why there is none.
pub(super) type Reply = Result<Vec<u8>, Outcome>;

/// What the transactions of a shard share.
#[derive(Default)]
pub(super) struct Context {
    /// Those that the coordinator goes by. `None`: the map does not grow.
    pub(super) routes: RefCell<Option<Rc<Routes>>>,
    pub(super) wall_ms: Cell<u64>,
    pub(super) replies: RefCell<Vec<(ReplyTo, Reply)>>,
    /// What a backup asks of this node's store.
    pub(super) for_store: RefCell<VecDeque<FilesRequest>>,
}

/// One transaction, over all its attempts.
pub(super) struct Attempts {
    pub(super) link: Rc<Link>,
    pub(super) context: Rc<Context>,
    /// No further attempt begins from then on.
    pub(super) until: Time,
}

pub(super) fn encoded(revision: u64, value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    reply::encode(Named, revision, value, &mut bytes);
    bytes
}

pub(super) fn value_of<T: DeserializeOwned>(answer: Option<&[u8]>) -> Result<(u64, T), Trouble> {
    reply::decode(Named, answer.ok_or(MALFORMED)?).map_err(|_| MALFORMED)
}

pub(super) fn loans_of(granted: &Granted) -> Result<Pack<'_>, Trouble> {
    Grant::split(&granted.answer).map(|(_, loans)| loans).ok_or(MALFORMED)
}

fn query(question: &Question) -> Vec<u8> {
    request::query::<MapMachine>(Named, question).expect("numbers and bytes can be written")
}

pub(super) fn command(commit: &Commit) -> Vec<u8> {
    request::command::<MapMachine>(Named, commit).expect("numbers and bytes can be written")
}

/// What all ranges have found of their parts, and the highest of their revisions. A conflict goes before any other refusal.
pub(super) fn judge<'a>(
    reads: Option<&Reads>,
    parts: &Parts,
    answers: impl Iterator<Item = Option<&'a [u8]>>,
) -> Result<(u64, Checked), Trouble> {
    let (mut revision, mut counts, mut refusals) = (0, Vec::new(), Vec::new());
    for answer in answers {
        let (own, Found::Checked(checked)) = value_of(answer)? else {
            return Err(MALFORMED);
        };
        revision = revision.max(own);
        match checked {
            Checked::Holds(found) => counts.push(found),
            other => refusals.push(other),
        }
    }
    let shrunk =
        reads.filter(|_| refusals.is_empty()).and_then(|reads| parts::first_shrunk(reads, parts, &counts));
    refusals.extend(shrunk.map(|span| Checked::Refused(Refusal::Conflict(span.start.clone().into()))));
    let rank = |checked: &Checked| match checked {
        Checked::Fails => 0,
        Checked::Refused(Refusal::Conflict(_)) => 1,
        _ => 2,
    };
    Ok((revision, refusals.into_iter().min_by_key(rank).unwrap_or(Checked::Holds(Vec::new()))))
}

impl Attempts {
    /// Repeats an attempt, each by the newest routes, until it has a result, a step fails, or the time is up.
    pub(super) async fn persist<T>(
        &self,
        attempt: impl AsyncFn(&Routes) -> Result<T, Trouble>,
    ) -> Result<T, Trouble> {
        let link = &self.link;
        link.begin_anew();
        loop {
            let routes = self.context.routes.borrow().clone().ok_or(Trouble::Failed(Outcome::Outdated))?;
            let trouble = match attempt(&routes).await {
                Ok(result) => return Ok(result),
                Err(Trouble::Slow) => link.wait_without_locks().await,
                Err(trouble) => trouble,
            };
            let ranges = link.ranges.borrow().clone();
            link.begin_anew();
            let has_failed = match trouble {
                Trouble::Failed(Outcome::Outdated) => *link.ranges.borrow() == ranges,
                other => matches!(other, Trouble::Failed(_)),
            };
            if has_failed || link.now() >= self.until {
                return Err(trouble);
            }
        }
    }

    /// The same, and also after the failure of a step that may pass.
    pub(super) async fn repeat<T>(
        &self,
        attempt: impl AsyncFn(&Routes) -> Result<T, Trouble>,
    ) -> Result<T, Outcome> {
        loop {
            let trouble = match self.persist(&attempt).await {
                Ok(result) => return Ok(result),
                Err(trouble) => trouble,
            };
            let is_late = self.link.now() >= self.until;
            match trouble {
                Trouble::Failed(
                    outcome @ (Outcome::NoSpace | Outcome::NotKnown | Outcome::Stopped | Outcome::Stopping),
                ) => {
                    return Err(outcome);
                }
                Trouble::Failed(Outcome::Busy) if is_late => return Err(Outcome::Busy),
                _ if is_late => return Err(Outcome::Refused),
                _ => self.link.pause(PAUSE).await,
            }
        }
    }

    /// The query with which a range checks its part.
    pub(super) fn check(&self, part: Commit) -> Vec<u8> {
        query(&Question::Check(Box::new(part), self.context.wall_ms.get()))
    }

    pub(super) fn reply(&self, to: ReplyTo, reply: Reply) {
        self.link.has_answered.set(reply.is_ok());
        self.context.replies.borrow_mut().push((to, reply));
    }

    /// Has the ranges of some spans hold snapshots of one moment, if some reads still have their results then.
    pub(super) async fn cut(self, spans: Vec<Span>, reads: Option<Box<Reads>>, to: ReplyTo) {
        let reply = self.repeat(async |routes| self.try_cut(routes, &spans, reads.as_deref()).await).await;
        self.reply(to, reply);
    }

    async fn try_cut(
        &self,
        routes: &Routes,
        spans: &[Span],
        reads: Option<&Reads>,
    ) -> Result<Vec<u8>, Trouble> {
        let all = spans.iter().flat_map(|span| routes.pieces(span));
        let mut parts = Parts::from_iter(all.map(|(_, route)| (route, Part::default())));
        reads.into_iter().for_each(|reads| parts::add_reads(&mut parts, reads, Priority::New, routes));
        let open = request::snapshot::<MapMachine>(&SnapshotQuery::Open);
        let round = parts.iter().map(|(route, part)| {
            (route.group(), Claim::whole(), pack::of([&open, &self.check(part.check.clone())]))
        });
        let granted = self.link.lock(round.collect(), true, self.link.patience()).await?;
        let mut loans = Result::<Vec<_>, Trouble>::from_iter(granted.iter().map(loans_of))?;
        let hold = |(route, loans): (&Route, &mut Pack<'_>)| Ok((*route, value_of::<Hold>(loans.next())?.1));
        let holds = Result::<Vec<_>, Trouble>::from_iter(parts.keys().zip(&mut loans).map(hold))?;
        let checks = loans.iter_mut().map(Pack::next);
        let verdict = self.link.release().await.and_then(|()| judge(reads, &parts, checks));
        if let Ok((_, Checked::Holds(_))) = verdict {
            let held = routes.pieces(&Span::ALL).into_iter().filter_map(|(keys, route)| {
                Some(Held { keys, route, hold: holds.iter().find(|(own, _)| *own == route)?.1 })
            });
            return Ok(encoded(0, &Some(Vec::from_iter(held))));
        }
        let close = |(route, hold): (Route, Hold)| {
            (route.at_any_version(), request::snapshot::<MapMachine>(&SnapshotQuery::Close(hold)))
        };
        let _closed_by_their_time = self.ask(Kind::Read, holds.into_iter().map(close)).await;
        verdict.map(|_| encoded(0, &None::<Vec<Held>>))
    }

    /// Sends each of some ranges a plain request, and returns the answers in the order of their groups.
    async fn ask(
        &self,
        kind: Kind,
        requests: impl Iterator<Item = (Route, Vec<u8>)>,
    ) -> Result<Vec<Vec<u8>>, Trouble> {
        for (route, bytes) in requests {
            self.link.coordinator.request(
                self.link.ticket(route.group()),
                kind,
                RangeVersion(route.version),
                bytes,
            );
        }
        self.link.answers(|_| false).await.into_values().collect::<Result<_, _>>().map_err(Trouble::Failed)
    }

    /// Deletes the keys of the leases that have ended, in all ranges. True: none is left.
    pub(super) async fn sweep(self) -> bool {
        self.repeat(async |routes| self.try_sweep(routes).await).await.is_ok()
    }

    async fn try_sweep(&self, routes: &Routes) -> Result<(), Trouble> {
        loop {
            let answers =
                self.ask(Kind::Read, [(routes.home, query(&Question::Ended(0)))].into_iter()).await?;
            let (_, Found::Ended(leases)) = value_of(answers.first().map(Vec::as_slice))? else {
                return Err(MALFORMED);
            };
            if leases.is_empty() {
                return Ok(());
            }
            let all = |clause: fn(u64) -> Clause| {
                command(&Commit {
                    clauses: leases.iter().copied().map(clause).collect(),
                    ..Commit::default()
                })
            };
            // Once the home has swept, no transaction can tie a further key to these leases.
            let abroad = routes.all().skip(1).filter(|_| !machine::mutant!("growing.lease_ends_at_home"));
            for (ranges, clause) in [
                (vec![routes.home], Clause::Sweep as fn(u64) -> Clause),
                (abroad.collect(), Clause::Sweep),
                (vec![routes.home], Clause::Swept),
            ] {
                for answer in
                    self.ask(Kind::Write, ranges.into_iter().map(|route| (route, all(clause)))).await?
                {
                    value_of::<bool>(Some(&answer))?.1.then_some(()).ok_or(Trouble::Failed(Outcome::Busy))?;
                }
            }
        }
    }
}

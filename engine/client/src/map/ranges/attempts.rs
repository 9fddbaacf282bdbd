//! The transactions over ranges that a node coordinates, by the engine's [two-phase commit](node::transactions).

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use machine::call::reading::{Hold, SnapshotQuery};
use machine::call::request::{self, Id};
use machine::call::{Outcome, reply};
use machine::format::Format::Named;
use machine::{Machine, Span, next_revision};
use net::pack::{self, Pack};
use net::ranges::RangeVersion;
use net::steps::{Claim, Grant};
use node::ordered::{Prepared, claim_of};
use node::request::files::FilesRequest;
use node::request::{Kind, ReplyTo};
use node::transactions::commit::{self, Verdict, Writes};
use node::transactions::{Granted, Link, MALFORMED, Trouble};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_bytes::ByteBuf;

use super::parts::{self, Part, Parts};
use super::routes::{Held, Route, Routes};
use crate::map::command::{Checked, Clause, Commit, Priority, Reads, Refusal};
use crate::map::machine::{Found, MapMachine, Question, spans_of};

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

/// One caller's request, over all its attempts.
pub(super) struct Attempts {
    pub(super) link: Rc<Link>,
    pub(super) context: Rc<Context>,
    pub(super) timeout: Duration,
}

pub(super) fn encoded(revision: u64, value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    reply::encode(Named, revision, value, &mut bytes);
    bytes
}

fn value_of<T: DeserializeOwned>(answer: Option<&[u8]>) -> Result<(u64, T), Trouble> {
    reply::decode(Named, answer.ok_or(MALFORMED)?).map_err(|_| MALFORMED)
}

fn loans_of(granted: &Granted) -> Result<Pack<'_>, Trouble> {
    Grant::split(&granted.answer).map(|(_, loans)| loans).ok_or(MALFORMED)
}

fn query(question: &Question) -> Vec<u8> {
    request::query::<MapMachine>(Named, question).expect("numbers and bytes can be written")
}

fn command(commit: &Commit) -> Vec<u8> {
    request::command::<MapMachine>(Named, commit).expect("numbers and bytes can be written")
}

/// What all ranges have found of their parts, and the highest of their revisions. A conflict goes before any other refusal.
fn judge(reads: Option<&Reads>, parts: &Parts, granted: &[Granted]) -> Result<(u64, Checked), Trouble> {
    let (mut revision, mut counts, mut refusals) = (0, Vec::new(), Vec::new());
    for granted in granted {
        let (own, Found::Checked(checked)) = value_of(loans_of(granted)?.next())? else {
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
    /// Repeats an attempt until it has an answer, or the time is up.
    async fn repeat(&self, attempt: impl AsyncFn(&Routes) -> Result<Reply, Trouble>) -> Reply {
        let (link, until) = (&self.link, self.link.now() + self.timeout);
        loop {
            link.begin_anew();
            let routes = self.context.routes.borrow().clone();
            let result = match routes {
                Some(routes) => attempt(&routes).await,
                None => Err(Trouble::Failed(Outcome::Outdated)),
            };
            let trouble = match result {
                Ok(reply) => return reply,
                Err(Trouble::Slow) => link.wait_without_locks().await,
                Err(trouble) => trouble,
            };
            let ranges = link.ranges.borrow().clone();
            link.begin_anew();
            match trouble {
                Trouble::Failed(
                    outcome @ (Outcome::NoSpace | Outcome::NotKnown | Outcome::Stopped | Outcome::Stopping),
                ) => {
                    return Err(outcome);
                }
                Trouble::Failed(Outcome::Busy) if link.now() >= until => return Err(Outcome::Busy),
                _ if link.now() >= until => return Err(Outcome::Refused),
                Trouble::Failed(_) if *link.ranges.borrow() == ranges => link.pause(PAUSE).await,
                _ => {}
            }
        }
    }

    fn reply(&self, to: ReplyTo, reply: Reply) {
        self.link.has_answered.set(reply.is_ok());
        self.context.replies.borrow_mut().push((to, reply));
    }

    /// Locks the ranges of some parts, and has each check its part. `more` gives the claim of a range and one further query.
    async fn lock(
        &self,
        parts: &Parts,
        is_shared: bool,
        more: impl Fn(Route, &Part) -> (Claim, Option<Vec<u8>>),
    ) -> Result<Vec<Granted>, Trouble> {
        let round = parts.iter().map(|(route, part)| {
            let (claim, own) = more(*route, part);
            let check = query(&Question::Check(Box::new(part.check.clone()), self.context.wall_ms.get()));
            (route.group(), claim, pack::of([check].into_iter().chain(own)))
        });
        self.link.lock(round.collect(), is_shared, self.link.patience()).await
    }

    /// Applies a command in all of its ranges or in none, and answers as one range would.
    pub(super) async fn commit(self, commit: Commit, id: Option<(Vec<u8>, u64)>, to: ReplyTo) {
        let (id, committed) = (id.as_ref().map(|(id, sequence)| (&id[..], *sequence)), Cell::new(false));
        let reply = self.repeat(async |routes| self.try_commit(routes, &commit, id, &committed).await).await;
        self.reply(to, reply);
        if committed.get() {
            commit::await_commits(&self.link).await;
        }
    }

    async fn try_commit(
        &self,
        routes: &Routes,
        whole: &Commit,
        id: Option<Id<'_>>,
        committed: &Cell<bool>,
    ) -> Result<Reply, Trouble> {
        let id_route = parts::id_route(whole, id, routes);
        let parts = parts::split(whole, id_route, routes);
        // No other command may get a revision between the locks and a revision that all parts have in common.
        let is_dated = whole.clauses.contains(&Clause::Dated);
        let claim = |route, part: &Part| {
            let own =
                || claim_of(request::footprint::<MapMachine>(&part.check, id.filter(|_| route == id_route)));
            (
                if is_dated { Claim::whole() } else { own() },
                // A spread map has kept a program's id with the keys of its command.
                id.filter(|(_, sequence)| route == id_route || *sequence == 0)
                    .map(|id| request::recall::<MapMachine>(id, self.context.wall_ms.get())),
            )
        };
        let granted = self.lock(&parts, false, claim).await?;
        for own in granted.iter().filter(|_| id.is_some() && !machine::mutant!("growing.id_not_recalled")) {
            if let Some(recalled) = loans_of(own)?.nth(1)
                && let (_, Some::<ByteBuf>(kept)) = value_of(Some(recalled))?
            {
                return self.link.release().await.map(|()| Ok(kept.into_vec()));
            }
        }
        let (last, checked) = judge(whole.reads().map(|(reads, _)| reads), &parts, &granted)?;
        let wall_ms = self.context.wall_ms.get();
        // Tickets are revisions, so those of one millisecond must differ.
        let revision = next_revision(last, wall_ms) + self.link.id.get().nonce % 1000;
        let reply = match &checked {
            Checked::Holds(_) => encoded(revision, &true),
            Checked::Fails => encoded(revision, &false),
            Checked::Refused(refusal) => encoded(revision, refusal),
        };
        let mut writes = Writes { only_removes: MapMachine::only_removes(whole), ..Writes::default() };
        for (route, part) in parts {
            let id = id.filter(|_| route == id_route);
            let Some(own) = applied_part(whole, part, &checked, id.is_some()) else { continue };
            let mut bytes = command(&own);
            id.into_iter().for_each(|(id, sequence)| request::add_id(&mut bytes, id, sequence));
            request::stamp(&mut bytes, wall_ms, MapMachine::VERSION);
            writes.by_group.insert(
                route.group(),
                Prepared { revision: is_dated.then_some(revision), command: &bytes }.encode(),
            );
        }
        if writes.by_group.is_empty() {
            return self.link.release().await.map(|()| Ok(reply));
        }
        let Verdict::Committed(groups) = commit::prepare(&self.link, writes, |_| (wall_ms, 0)).await? else {
            return Ok(Err(Outcome::Unknown));
        };
        commit::send_commits(&self.link, &groups);
        committed.set(true);
        Ok(Ok(reply))
    }

    /// Has the ranges of some spans hold snapshots of one moment, if some reads still have their results then.
    pub(super) async fn cut(self, spans: Vec<Span>, reads: Option<Box<Reads>>, to: ReplyTo) {
        let reply =
            self.repeat(async |routes| self.try_cut(routes, &spans, reads.as_deref()).await.map(Ok)).await;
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
        let granted = self.lock(&parts, true, |_, _| (Claim::whole(), Some(open.clone()))).await?;
        let hold = |(route, granted): (&Route, &Granted)| {
            Ok((*route, value_of::<Hold>(loans_of(granted)?.nth(1))?.1))
        };
        let holds = Result::<Vec<_>, Trouble>::from_iter(parts.keys().zip(&granted).map(hold))?;
        let verdict = self.link.release().await.and_then(|()| judge(reads, &parts, &granted));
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
        self.repeat(async |routes| self.try_sweep(routes).await.map(|()| Ok(Vec::new()))).await.is_ok()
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

/// What a range applies after the checks of all, if anything. A refused command still uses its id, and may reserve its reads.
fn applied_part(
    whole: &Commit,
    Part { check, changes, .. }: Part,
    checked: &Checked,
    has_id: bool,
) -> Option<Commit> {
    let (reads, priority) = check.reads().unzip();
    let mut own = match checked {
        Checked::Holds(_) => changes,
        _ => Commit::default(),
    };
    let ticket = priority.and_then(Priority::ticket);
    match (checked, priority) {
        (Checked::Holds(_), _) => own.clauses.extend(ticket.map(Clause::Release)),
        (Checked::Refused(_), Some(Priority::Reserving(ticket, millis))) => {
            own.clauses.extend(reads.map(|reads| Clause::Reserve(ticket, millis, spans_of(reads))));
        }
        _ => {}
    }
    if own == Commit::default() && !has_id {
        return None;
    }
    match checked {
        Checked::Holds(_) => {}
        Checked::Fails => own.clauses.push(Clause::Refused(None)),
        Checked::Refused(refusal) => own.clauses.push(Clause::Refused(Some(refusal.clone()))),
    }
    own.clauses.extend(whole.clauses.iter().find(|clause| **clause == Clause::SparesId).cloned());
    Some(own)
}

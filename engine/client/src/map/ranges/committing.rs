//! The transaction that applies [some commands](super::gathering), each in all of its ranges or in none.

use std::cell::RefCell;
use std::collections::BTreeMap;

use machine::call::{Outcome, request};
use machine::{Machine, next_revision};
use net::pack::{self, Pack};
use net::steps::{Claim, Grant};
use node::ordered::{Prepared, claim_of};
use node::transactions::commit::{self, Verdict, Writes};
use node::transactions::{Granted, Trouble};
use raft::GroupId;
use serde_bytes::ByteBuf;

use super::attempts::{Attempts, command, encoded, judge, loans_of, value_of};
use super::gathering::{Batch, Call};
use super::parts::{self, Part, Parts};
use super::routes::{Route, Routes};
use crate::map::command::{Checked, Clause, Commit, Priority};
use crate::map::machine::{MapMachine, spans_of};

/// A call, as some routes divide it.
struct Plan<'c> {
    call: &'c Call,
    /// The range that remembers its id.
    id_route: Route,
    parts: Parts,
}

impl Plan<'_> {
    /// Its id, if a range may have used that before. A spread map has kept a program's id with the keys of its command.
    fn id_to_recall(&self, route: Route) -> Option<request::Id<'_>> {
        self.call.id().filter(|(_, sequence)| route == self.id_route || *sequence == 0)
    }
}

/// How an attempt has ended, unless it has failed.
enum Ending {
    /// It has changed nothing, and has these replies.
    Released(Vec<Vec<u8>>),
    /// Its Commits are on their way.
    Committed(Vec<Vec<u8>>),
    Unknown,
}

impl Attempts {
    /// Answers each call as one range would. After a failed step each goes into `retries` alone, since the failure may be that of one.
    pub(super) async fn commit(self, Batch { calls, turn }: Batch, retries: &RefCell<Vec<Batch>>) {
        let turn = RefCell::new(Some(turn));
        let attempt = async |routes: &Routes| {
            let ending = self.try_commit(routes, &calls).await;
            turn.take();
            ending
        };
        let ending = if calls.len() == 1 {
            self.repeat(attempt).await
        } else if let Ok(ending) = self.persist(attempt).await {
            Ok(ending)
        } else if machine::mutant!("growing.failed_share_holds") {
            Ok(Ending::Released(vec![encoded(0, &true); calls.len()]))
        } else {
            return retries.borrow_mut().extend(calls.into_iter().map(|call| vec![call].into()));
        };
        let is_committed = matches!(ending, Ok(Ending::Committed(_)));
        let fail = |outcome| calls.iter().for_each(|call| self.reply(call.to, Err(outcome)));
        match ending {
            Ok(Ending::Released(replies) | Ending::Committed(replies)) => {
                calls.iter().zip(replies).for_each(|(call, reply)| self.reply(call.to, Ok(reply)))
            }
            Ok(Ending::Unknown) => fail(Outcome::Unknown),
            Err(outcome) => fail(outcome),
        }
        if is_committed {
            commit::await_commits(&self.link).await;
        }
    }

    async fn try_commit(&self, routes: &Routes, calls: &[Call]) -> Result<Ending, Trouble> {
        let plans = Vec::from_iter(calls.iter().map(|call| {
            let id_route = parts::id_route(&call.commit, call.id(), routes);
            Plan { call, id_route, parts: parts::split(&call.commit, id_route, routes) }
        }));
        let granted = self.link.lock(self.locks_of(&plans), false, self.link.patience()).await?;
        let loans = granted.iter().map(|own| Ok((own.group, loans_of(own)?)));
        let mut loans = Result::<BTreeMap<_, _>, Trouble>::from_iter(loans)?;

        let only_removes = calls.iter().all(|call| MapMachine::only_removes(&call.commit));
        let (mut writes, wall_ms) = (Writes { only_removes, ..Writes::default() }, self.time_of(&granted));
        let decide = |(plan, place)| self.decide(plan, (place, wall_ms), &mut loans, &mut writes);
        let replies = Result::<Vec<_>, Trouble>::from_iter(plans.into_iter().zip(0..).map(decide))?;
        if writes.by_group.is_empty() {
            return self.link.release().await.map(|()| Ending::Released(replies));
        }
        let Verdict::Committed(groups) = commit::prepare(&self.link, writes, |_| (wall_ms, 0)).await? else {
            return Ok(Ending::Unknown);
        };
        commit::send_commits(&self.link, &groups);
        Ok(Ending::Committed(replies))
    }

    /// The time of the commands: the latest of this node and of the leaders that have granted their locks. A range files ids by
    /// their day, and a node that has just started may be days behind.
    fn time_of(&self, granted: &[Granted]) -> u64 {
        let grants = granted.iter().filter_map(|own| Grant::split(&own.answer));
        let grants = grants.filter(|_| !machine::mutant!("growing.coordinator_stamps_alone"));
        grants.map(|(grant, _)| grant.time_ms).fold(self.context.wall_ms.get(), u64::max)
    }

    /// The claim and the needs for each range. It checks its part of each call, and then recalls that call's id.
    fn locks_of(&self, plans: &[Plan<'_>]) -> Vec<(GroupId, Claim, Vec<u8>)> {
        let mut all = BTreeMap::<GroupId, (Claim, Vec<u8>)>::new();
        for plan in plans {
            for (&route, part) in &plan.parts {
                let (claim, needs) = all.entry(route.group()).or_default();
                let id = plan.call.id().filter(|_| route == plan.id_route);
                claim.append(&match plan.call.is_dated() {
                    true => Claim::whole(),
                    false => claim_of(request::footprint::<MapMachine>(&part.check, id)),
                });
                pack::put(needs, &self.check(part.check.clone()));
                if let Some(id) = plan.id_to_recall(route) {
                    pack::put(needs, &request::recall::<MapMachine>(id, self.context.wall_ms.get()));
                }
            }
        }
        all.into_iter().map(|(group, (claim, needs))| (group, claim, needs)).collect()
    }

    /// Takes the loans for the call at some `place` of the batch, adds its writes, and returns its reply.
    fn decide(
        &self,
        plan: Plan<'_>,
        (place, wall_ms): (u64, u64),
        loans: &mut BTreeMap<GroupId, Pack<'_>>,
        writes: &mut Writes,
    ) -> Result<Vec<u8>, Trouble> {
        let (mut checks, mut kept) = (Vec::new(), None);
        for &route in plan.parts.keys() {
            let mut next = || loans.get_mut(&route.group())?.next();
            checks.push(next());
            if plan.id_to_recall(route).is_some() {
                kept = kept.or(value_of::<Option<ByteBuf>>(next())?.1);
            }
        }
        if let Some(reply) = kept.filter(|_| !machine::mutant!("growing.id_not_recalled")) {
            return Ok(reply.into_vec());
        }
        let Plan { call: call @ Call { commit: whole, .. }, id_route, parts } = plan;
        let (last, checked) = judge(whole.reads().map(|(reads, _)| reads), &parts, checks.into_iter())?;
        // Tickets are revisions, so those of one millisecond must differ.
        let revision = next_revision(last, wall_ms) + self.link.id.get().nonce.wrapping_add(place) % 1000;
        for (route, part) in parts {
            let id = call.id().filter(|_| route == id_route);
            let Some(own) = applied_part(whole, part, &checked, id.is_some()) else { continue };
            let mut bytes = command(&own);
            id.into_iter().for_each(|(id, sequence)| request::add_id(&mut bytes, id, sequence));
            request::stamp(&mut bytes, wall_ms, MapMachine::VERSION);
            let prepared = Prepared { revision: call.is_dated().then_some(revision), command: &bytes };
            prepared.put(writes.by_group.entry(route.group()).or_default());
        }
        Ok(match &checked {
            Checked::Holds(_) => encoded(revision, &true),
            Checked::Fails => encoded(revision, &false),
            Checked::Refused(refusal) => encoded(revision, refusal),
        })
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

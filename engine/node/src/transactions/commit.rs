//! All or nothing. A transaction is committed once each of its groups has committed its Prepare, and aborted once one of them
//! never will. Commit and Abort only tell the groups so, and any node can send them.

use std::collections::BTreeMap;

use net::pack;
use net::steps::answers::{COMMITTED, FORGOTTEN, NEVER, YES};
use net::steps::{StepAction, encode_groups};
use raft::GroupId;

use super::ledger::BODY;
use super::link::{Answer, Link, Trouble, trouble_of};
use crate::request::Outcome;

/// What a transaction changes.
#[derive(Debug, Default)]
pub struct Writes {
    /// The application's bytes for each group in which something changes.
    pub by_group: BTreeMap<GroupId, Vec<u8>>,
    /// The most that they add to the size of a key.
    pub growth: u64,
    /// A full disk takes them.
    pub only_removes: bool,
}

/// What is known of a transaction that has not surely failed.
#[derive(Debug)]
pub enum Verdict {
    /// It is committed, in these groups.
    Committed(Vec<GroupId>),
    /// No group is prepared for long any more, and they do not remember how it ended.
    Forgotten,
    /// A group does not answer.
    Open,
}

/// Has each group that the transaction has locked prepare its changes. `time_in` gives the transaction's time in the terms of a group,
/// and how far that is ahead of the wall clock.
///
/// # Errors
/// The transaction is surely not committed.
pub async fn prepare(
    link: &Link,
    mut writes: Writes,
    time_in: impl Fn(GroupId) -> (u64, u64),
) -> Result<Verdict, Trouble> {
    let (mut claims, piece_bytes) = (link.claims.borrow().clone(), link.coordinator.piece_bytes);
    runtime::mutant!("borrowing.lender_does_not_prepare" => claims.retain(|group, _| writes.by_group.contains_key(group)));
    let mut bodies = Vec::new();
    for (group, claim) in claims {
        let (own, (time_ms, ahead_ms)) = (writes.by_group.remove(&group).unwrap_or_default(), time_in(group));
        let mut body = Vec::with_capacity(32 + 8 * claim.numbers.len() + own.len().min(piece_bytes));
        claim.put(&mut body);
        pack::put_number(&mut body, ahead_ms);
        if body.len() + own.len() <= piece_bytes {
            body.extend_from_slice(&own);
        } else {
            send_ahead(link, group, [&std::mem::take(&mut body), &own]).await?;
        }
        bodies.push((group, time_ms, body));
    }
    runtime::mutant!("borrowing.undeclared_not_locked" => writes.by_group.clear());
    assert!(writes.by_group.is_empty(), "a changed key is locked");
    prepare_bodies(link, bodies, &writes).await
}

/// Sends each of some ascending groups its Prepare, with its time and the end of its body, and waits for the votes.
pub(crate) async fn prepare_bodies(
    link: &Link,
    bodies: Vec<(GroupId, u64, Vec<u8>)>,
    &Writes { growth, only_removes, .. }: &Writes,
) -> Result<Verdict, Trouble> {
    let groups = Vec::from_iter(bodies.iter().map(|(group, ..)| *group));
    assert!(groups.is_sorted(), "a Prepare names its groups by their runs");
    let named = &encode_groups(&groups);
    for (group, time_ms, body) in bodies {
        let step = StepAction::Prepare {
            grant: link.grant(group),
            growth,
            only_removes,
            groups: named,
            body: &body,
        };
        link.ask_at(time_ms, group, step);
    }
    let is_in_doubt =
        |answer: &Answer| *answer == Err(Outcome::Unknown) && !runtime::mutant!("commit.aborts_on_time_out");
    let refusal = |answer: &Answer| trouble_of(answer).filter(|_| !is_in_doubt(answer));
    let answers = link.answers(|answer| refusal(answer).is_some()).await;
    link.grants.take(); // their renewals have shown the prepared groups that the others make progress
    match answers.values().find_map(refusal) {
        Some(trouble) => Err(trouble),
        None if answers.values().any(is_in_doubt) => inquire(link, groups).await,
        None => Ok(Verdict::Committed(groups)),
    }
}

/// Sends numbered parts of a value ahead of the Prepare. The application's values count from 1.
///
/// # Errors
/// The group has not taken them.
pub async fn send_piece(link: &Link, group: GroupId, value: u32, parts: &[u8]) -> Result<(), Trouble> {
    runtime::mark!("commit.piece");
    link.ask(group, StepAction::Piece { grant: link.grant(group), value, parts });
    link.consent().await.map(drop)
}

/// Sends a long body in pieces.
async fn send_ahead(link: &Link, group: GroupId, body: [&[u8]; 2]) -> Result<(), Trouble> {
    for (number, piece) in (0..).zip(body.iter().flat_map(|bytes| bytes.chunks(link.coordinator.piece_bytes)))
    {
        let mut parts = Vec::new();
        pack::put_number(&mut parts, number);
        pack::put(&mut parts, piece);
        send_piece(link, group, BODY, &parts).await?;
    }
    Ok(())
}

/// Asks the groups how the transaction stands.
async fn inquire(link: &Link, groups: Vec<GroupId>) -> Result<Verdict, Trouble> {
    groups.iter().for_each(|group| link.ask(*group, StepAction::Inquire));
    let answers = link.answers(|answer| matches!(answer.as_deref(), Ok(NEVER | COMMITTED))).await;
    let count = |word: &[u8]| answers.values().filter(|answer| answer.as_deref() == Ok(word)).count();
    match () {
        () if count(NEVER) > 0 => Err(Trouble::Lost),
        () if count(COMMITTED) > 0 || count(YES) == groups.len() => Ok(Verdict::Committed(groups)),
        // A group is retired only once it remembers no transaction.
        () if count(FORGOTTEN) > 0 || answers.values().any(|answer| *answer == Err(Outcome::Outdated)) => {
            Ok(Verdict::Forgotten)
        }
        () => Ok(Verdict::Open),
    }
}

/// Tells the groups of a committed transaction to make its changes.
pub fn send_commits(link: &Link, groups: &[GroupId]) {
    for group in groups {
        let forgotten = link.coordinator.forgettable.borrow_mut().remove(group).unwrap_or_default();
        link.ask(*group, StepAction::Commit { forgotten: &forgotten });
    }
}

/// Keeps the Commits from waiting for the next write of their logs, by an entry without effect behind each.
pub fn hasten_commits(link: &Link, groups: &[GroupId]) {
    runtime::mutant!("commit.not_hastened" => return);
    groups
        .iter()
        .for_each(|group| link.tell(*group, StepAction::Forget { is_recovery: false, forgotten: &[] }));
}

/// Has the commit forgotten once all groups have it. If one fails, its leader recovers the transaction.
pub async fn await_commits(link: &Link) {
    for group in link.consent().await.unwrap_or_default().into_keys() {
        link.id.get().put(link.coordinator.forgettable.borrow_mut().entry(group).or_default());
    }
}

/// Ends a transaction in the place of its coordinator. Only a later recovery forgets its commit, because that coordinator may
/// live and ask.
pub(super) async fn recover(link: &Link, groups: &[GroupId], is_committed: bool) {
    let verdict =
        if is_committed { Ok(Verdict::Committed(Vec::new())) } else { inquire(link, groups.to_vec()).await };
    match verdict {
        Ok(Verdict::Open) => return,
        Ok(Verdict::Committed(_)) => {
            runtime::mark!("commit.recovered");
            send_commits(link, groups);
        }
        Ok(Verdict::Forgotten) | Err(_) => {
            runtime::mark!("commit.aborted_by_recovery");
            groups.iter().for_each(|group| link.ask(*group, StepAction::Abort));
        }
    }
    link.has_answered.set(!is_committed);
    if link.consent().await.is_ok() && is_committed {
        let mut id = Vec::new();
        link.id.get().put(&mut id);
        groups
            .iter()
            .for_each(|group| link.tell(*group, StepAction::Forget { is_recovery: true, forgotten: &id }));
    }
}

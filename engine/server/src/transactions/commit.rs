//! All or nothing. A transaction is committed once each of its groups has committed its Prepare, and aborted once one of them
//! never will. Commit and Abort only tell the groups so, and any node can send them.

use std::time::Duration;

use raft::GroupId;
use redis::cross_group::answers::{COMMITTED, FORGOTTEN, NEVER, YES};
use redis::cross_group::{Changes, Clocks, Copied, Need, Needs, StepAction, Window, encode_groups};
use redis::pack;

use super::link::{Answer, Link, MALFORMED, Trouble, trouble_of};
use node::request::Outcome;

/// What is known of a transaction that has not surely failed.
pub(super) enum Verdict {
    /// It is committed, in these groups.
    Committed(Vec<GroupId>),
    /// No group is prepared for long any more, and they do not remember how it ended.
    Forgotten,
    /// A group does not answer.
    Open,
}

/// Has each group that the transaction has locked prepare its changes.
pub(super) async fn prepare(
    link: &Link,
    clocks: &Clocks,
    mut changes: Changes,
    only_removes: bool,
) -> Result<Verdict, Trouble> {
    for copied in &changes.copied {
        copy(link, *copied).await?;
    }
    let mut claims = link.claims.borrow().clone();
    runtime::mutant!("borrowing.lender_does_not_prepare" => claims.retain(|group, _| changes.by_group.contains_key(group)));
    let (groups, mut bodies) = (claims.keys().copied().collect::<Vec<_>>(), Vec::new());
    for (group, claim) in claims {
        let own = changes.by_group.remove(&group).unwrap_or_default();
        let mut body =
            Vec::with_capacity(32 + 8 * claim.numbers.len() + own.len().min(link.shard.piece_bytes));
        claim.put(&mut body);
        pack::put_number(&mut body, clocks.ahead_of(group));
        if body.len() + own.len() <= link.shard.piece_bytes {
            body.extend_from_slice(&own);
        } else {
            send_ahead(link, group, [&std::mem::take(&mut body), &own]).await?;
        }
        bodies.push(body);
    }
    runtime::mutant!("borrowing.undeclared_not_locked" => changes.by_group.clear());
    assert!(changes.by_group.is_empty(), "a changed key is locked");
    let (named, growth) = (&encode_groups(&groups), changes.growth);
    for (&group, body) in groups.iter().zip(&bodies) {
        let step =
            StepAction::Prepare { grant: link.grant(group), growth, only_removes, groups: named, body };
        link.ask_at(clocks.time_ms(group), group, step);
    }
    drop(bodies);
    await_prepared(link, groups).await
}

/// Waits for the answers to the Prepares of all groups.
pub(super) async fn await_prepared(link: &Link, groups: Vec<GroupId>) -> Result<Verdict, Trouble> {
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

async fn send_piece(link: &Link, group: GroupId, value: u32, parts: &[u8]) -> Result<(), Trouble> {
    runtime::mark!("commit.piece");
    link.ask(group, StepAction::Piece { grant: link.grant(group), value, parts });
    link.consent().await.map(drop)
}

/// Sends a long body in pieces.
async fn send_ahead(link: &Link, group: GroupId, body: [&[u8]; 2]) -> Result<(), Trouble> {
    for (number, piece) in (0..).zip(body.iter().flat_map(|bytes| bytes.chunks(link.shard.piece_bytes))) {
        let mut parts = Vec::new();
        pack::put_number(&mut parts, number);
        pack::put(&mut parts, piece);
        send_piece(link, group, 0, &parts).await?;
    }
    Ok(())
}

/// Copies the parts of a value, one window at a time.
async fn copy(link: &Link, Copied { from: source, id, to, value }: Copied) -> Result<(), Trouble> {
    let (mut next, mut needs) = (Some(0), Needs::default());
    while let Some(from) = next {
        needs.add(source, Need::Parts { id, from, bytes: link.shard.piece_bytes / 4 });
        let (lent, mut loan) = (link.lock(&mut needs, false, Duration::ZERO).await?, Vec::new());
        lent.first().ok_or(MALFORMED)?.loans(|_, bytes| {
            bytes.clone_into(&mut loan);
            Some(())
        })?;
        let window = Window::decode(&loan).ok_or(MALFORMED)?;
        next = window.last.checked_add(1);
        send_piece(link, to, value, window.items).await?;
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

pub(super) fn send_commits(link: &Link, groups: &[GroupId]) {
    for group in groups {
        let forgotten = link.shard.forgettable.borrow_mut().remove(group).unwrap_or_default();
        link.ask(*group, StepAction::Commit { forgotten: &forgotten });
    }
}

/// Has the commit forgotten once all groups have it. If one fails, its leader recovers the transaction.
pub(super) async fn await_commits(link: &Link) {
    for group in link.consent().await.unwrap_or_default().into_keys() {
        link.id.get().put(link.shard.forgettable.borrow_mut().entry(group).or_default());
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

//! The **adoption** of a spread map: its groups become the ranges that its program has stated. No key moves.
//!
//! ```text
//! adopter                       each group
//!     TakeKeys(none)         -> gets locks and a ledger, and serves as before
//!     Lock it whole          -> says whether all that it has fits its range
//!     Prepare, Commit        -> has that range, under a new version
//!     Adopted                -> (the table of groups)
//! ```
//!
//! The table keeps the statement until then, so the leader of group 1 goes on after any failure.

use std::time::Duration;

use machine::{Cutover, Inflow, Span, Standing, next_revision};
use net::pack;
use net::ranges::RangeVersion;
use net::steps::{Claim, Grant};
use raft::GroupId;

use super::key_ranges::{change_of, standing_of};
use super::steps::{Holdings, Move};
use crate::members::{Bounds, Command, TableChange, spans_of};
use crate::request::Kind;
use crate::transactions::commit::{self, Verdict, Writes};
use crate::transactions::{Link, MALFORMED, Trouble};

/// The pause after an attempt that has failed, and after one in which a group did not fit.
const PAUSE: Duration = Duration::from_millis(50);
const UNFIT_PAUSE: Duration = Duration::from_secs(1);

/// How the application asks whether all that a group has fits a range.
#[derive(Clone, Copy)]
pub struct Fitting {
    /// The query for a range.
    pub query: fn(&Span) -> Vec<u8>,
    /// Whether its answer is a yes.
    pub fits: fn(&[u8]) -> bool,
}

/// Makes one attempt, or more while a group is too slow for its locks.
pub async fn adopt(link: &Link, stated: &Bounds, fitting: Fitting) {
    link.begin_anew();
    while let Err(trouble) = attempt(link, stated, fitting).await {
        tracing::debug!(?trouble, "an attempt to adopt a spread map has failed");
        let may_go_on = trouble == Trouble::Slow && link.wait_without_locks().await == Trouble::Lost;
        link.begin_anew();
        if !may_go_on {
            break;
        }
    }
    link.sleep(PAUSE).await;
}

async fn attempt(link: &Link, stated: &Bounds, fitting: Fitting) -> Result<(), Trouble> {
    let all = look(link, stated).await?;
    if all.iter().all(|(_, version, _)| *version != RangeVersion::FIRST) {
        // The groups may have taken an earlier statement.
        let bounds = all.into_iter().map(|(group, _, standing)| (group, standing.keys.start)).collect();
        let command = Command::Table(TableChange::Adopted(bounds)).encode();
        link.coordinator.request(link.ticket(GroupId(0)), Kind::Write, RangeVersion::ANY, command);
        link.answers(|_| true).await;
        return Ok(());
    }
    let plain = all.iter().filter(|(.., standing)| !standing.keys.is_empty()).map(|(group, ..)| *group);
    ask(link, plain, &Move::TakeKeys { version: RangeVersion::FIRST, keys: Span::NONE }).await?;

    let spans = spans_of(stated);
    let round = spans.iter().map(|(group, keys)| (*group, Claim::whole(), pack::of([(fitting.query)(keys)])));
    for granted in link.lock(round.collect(), false, link.patience()).await? {
        let answer =
            Grant::split(&granted.answer).and_then(|(_, mut loans)| loans.next()).ok_or(MALFORMED)?;
        if !(fitting.fits)(answer) && !runtime::mutant!("growing.adopts_unfit_group") {
            runtime::mark!("growing.unfit");
            tracing::warn!(
                group = %granted.group,
                "the spread map cannot begin to grow until this group has no lease and no key of another range"
            );
            link.begin_anew();
            link.sleep(UNFIT_PAUSE).await;
            return Ok(());
        }
    }
    let (all, id) = (look(link, stated).await?, link.id.get());
    let last = all.iter().map(|(.., standing)| standing.revision).max().unwrap_or(0);
    let change = |(group, _, source): (GroupId, RangeVersion, Standing)| {
        let inflow = Inflow { attempt: (id.age_ms, id.nonce), keys: Span::NONE, round: 0 };
        let (revision, adopted) = (next_revision(last, id.age_ms), spans.get(&group).cloned());
        (group, change_of(&Cutover { inflow, revision, source, adopted }))
    };
    let writes = Writes { by_group: all.into_iter().map(change).collect(), growth: 0, only_removes: true };
    if let Verdict::Committed(groups) = commit::prepare(link, writes, |_| (id.age_ms, 0)).await? {
        commit::send_commits(link, &groups);
        commit::hasten_commits(link, &groups);
        commit::await_commits(link).await;
    }
    Ok(())
}

/// Sends some groups a step, and returns their answers if all are a yes.
async fn ask(
    link: &Link,
    groups: impl Iterator<Item = GroupId>,
    step: &Move<'_>,
) -> Result<Vec<(GroupId, Vec<u8>)>, Trouble> {
    for group in groups {
        step.as_step(link.id.get(), |step| {
            link.coordinator.send(link.ticket(group), step, RangeVersion::ANY)
        });
    }
    Ok(link.consent().await?.into_iter().map(|(group, answer)| (group, answer.unwrap_or_default())).collect())
}

async fn look(link: &Link, stated: &Bounds) -> Result<Vec<(GroupId, RangeVersion, Standing)>, Trouble> {
    let read = |(group, answer): (GroupId, Vec<u8>)| {
        let holdings = Holdings::decode(&answer).ok_or(MALFORMED)?;
        Ok((group, holdings.version, standing_of(&holdings)?))
    };
    ask(link, stated.keys().copied(), &Move::Look).await?.into_iter().map(read).collect()
}

//! The moment of a backup: under shared locks on all groups, each replica of this node begins a flush.
//!
//! Writers wait only until the memtables are immutable. No transaction is prepared then, so the files hold none in part.

use std::collections::BTreeMap;
use std::time::Duration;

use net::ranges::RangeVersion;
use net::resp::reply;
use net::steps::Claim;
use raft::{GroupId, Index, Time};
use snapshot::transfer::FilesAsk;

use super::{Link, MALFORMED, Trouble};
use crate::request::control::{Control, fence_in_answer};
use crate::request::files::{ClientId, FilesAnswer, FilesRequest, GroupMoment, MomentStep};
use crate::request::{Kind, Outcome};

/// A moment that is not taken within this time is refused.
const PATIENCE: Duration = Duration::from_secs(5);

/// The longest time for which writers wait for the locks, and then for the flushes to begin.
const HELD_MAX: Duration = Duration::from_millis(500);

/// The pause between two looks at the flushes that are under way, and between two attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// The transaction, the client and the store of a moment.
pub struct Taker<'t> {
    /// Its transaction.
    pub link: &'t Link,
    /// The client, for which the files are kept.
    pub client: ClientId,
    /// Sends a request to this node's store, whose answer is that of a step.
    pub to_store: &'t dyn Fn(FilesRequest),
    /// A read that confirms the only group, if such a group has no locks.
    pub lone_read: Option<Vec<u8>>,
}

/// Takes a moment, and returns the reply with the range and the entry of each group.
pub async fn take(taker: &Taker<'_>) -> Vec<u8> {
    let link = taker.link;
    let (until, mut answer) = (link.now() + PATIENCE, Vec::new());
    link.begin_anew();
    let ended = loop {
        let ended = attempt(taker, until).await;
        link.begin_anew();
        if ended.is_ok() || link.now() >= until {
            break ended;
        }
        link.pause(PAUSE).await;
    };
    match ended {
        Ok(groups) => {
            let numbers = Vec::from_iter(groups.iter().flat_map(GroupMoment::to_numbers));
            reply::array_header(&mut answer, numbers.len());
            numbers.iter().for_each(|number| reply::integer(&mut answer, number.cast_signed()));
        }
        Err(Trouble::Failed(_)) => {
            reply::error(
                &mut answer,
                format_args!("CLUSTERDOWN a group has no leader, or has stopped on this node"),
            );
        }
        Err(_) => {
            reply::error(&mut answer, format_args!("TRYAGAIN this node is behind, or busy with saving"))
        }
    }
    answer
}

async fn attempt(taker: &Taker<'_>, until: Time) -> Result<Vec<GroupMoment>, Trouble> {
    let (link, ranges) = (taker.link, taker.link.ranges.borrow().clone());
    let lone_read = taker.lone_read.as_ref().filter(|_| !ranges.has_several());
    let all = || ranges.all();
    while ask_store(taker, all().map(|group| (group, MomentStep::Pause))).await?.len() < all().count() {
        (link.now() < until).then_some(()).ok_or(Trouble::Slow)?;
        link.sleep(PAUSE).await;
    }
    if let Some(read) = lone_read {
        confirm(link, read).await?;
    }
    let round = all().filter(|_| lone_read.is_none()).map(|group| (group, Claim::whole(), Vec::new()));
    match link.lock(round.collect(), true, HELD_MAX).await {
        Err(Trouble::Slow) => return Err(link.wait_without_locks().await),
        locked => locked?,
    };
    let (until, mut open, mut frozen) = (link.now() + HELD_MAX, BTreeMap::new(), BTreeMap::new());
    all().for_each(|group| {
        link.coordinator.request(
            link.ticket(group),
            Kind::Control,
            RangeVersion::ANY,
            Control::Fence.encode(),
        )
    });
    for (group, answer) in link.answers(Result::is_err).await {
        open.insert(
            group,
            MomentStep::Freeze(fence_in_answer(&answer.map_err(Trouble::Failed)?).ok_or(MALFORMED)?),
        );
    }
    while !open.is_empty() {
        (link.now() < until).then_some(()).ok_or(Trouble::Slow)?;
        frozen.extend(ask_store(taker, open.clone().into_iter()).await?);
        open.retain(|group, _| !frozen.contains_key(group));
    }
    match lone_read {
        Some(read) => confirm(link, read).await?,
        None => link.release().await?,
    }
    Ok(ranges
        .by_id()
        .filter_map(|range| Some(GroupMoment { index: *frozen.get(&range.group)?, range }))
        .collect())
}

/// Reads from the only group, which has no locks. That confirms its leader, and that it still has all slots.
async fn confirm(link: &Link, read: &[u8]) -> Result<(), Trouble> {
    let group = link.ranges.borrow().group(0);
    let version = link.ranges.borrow().version(group);
    link.coordinator.request(link.ticket(group), Kind::Read, version, read.to_vec());
    link.answers(Result::is_err)
        .await
        .into_values()
        .try_for_each(|answer| answer.map(drop).map_err(Trouble::Failed))
}

/// Asks this node's store for steps. It returns the groups that have done theirs, each with its applied entry.
async fn ask_store(
    &Taker { link, client, to_store, .. }: &Taker<'_>,
    steps: impl Iterator<Item = (GroupId, MomentStep)>,
) -> Result<Vec<(GroupId, Index)>, Trouble> {
    for (group, step) in steps {
        let request = FilesRequest::of_library(FilesAsk::Save(group), link.ticket(group).reply_to());
        to_store(FilesRequest { moment: Some(step), client, ..request });
    }
    let mut done = Vec::new();
    for (group, answer) in link.answers(Result::is_err).await {
        let bytes = FilesAnswer::decode(answer.map_err(Trouble::Failed)?)
            .map_err(|_| Trouble::Failed(Outcome::Stopped))?;
        done.extend(bytes.and_then(|bytes| Some((group, Index(u64::from_le_bytes(bytes.try_into().ok()?))))));
    }
    Ok(done)
}

//! The moment of a backup: under shared locks on all groups, each replica of this node begins a flush.
//!
//! Writers wait only until the memtables are immutable. No transaction is prepared then, so the files hold none in part.

use std::collections::BTreeMap;
use std::time::Duration;

use net::ranges::RangeVersion;
use net::resp::reply;
use net::steps::Claim;
use raft::{GroupId, Index, Time};
use redis::FilesAsk;

use super::{Carrier, Output};
use node::request::control::{Control, fence_in_answer};
use node::request::files::{ClientId, FilesAnswer, FilesRequest, GroupMoment, MomentStep};
use node::request::{Kind, Outcome, ReplyTo};
use node::transactions::{MALFORMED, Trouble};

/// A moment that is not taken within this time is refused.
const PATIENCE: Duration = Duration::from_secs(5);

/// The longest time for which writers wait for the locks, and then for the flushes to begin.
const HELD_MAX: Duration = Duration::from_millis(500);

/// The pause between two looks at the flushes that are under way, and between two attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// Takes a moment for a client, and answers the range and the entry of each group.
pub(super) async fn take(link: &Carrier, client: ClientId, to: ReplyTo) {
    let (until, mut answer) = (link.now() + PATIENCE, Vec::new());
    link.begin_anew();
    let ended = loop {
        let ended = attempt(link, client, until).await;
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
    link.shard.put(Output::Reply(to, answer));
}

async fn attempt(link: &Carrier, client: ClientId, until: Time) -> Result<Vec<GroupMoment>, Trouble> {
    let ranges = link.ranges.borrow().clone();
    let all = || ranges.all();
    while ask_store(link, client, all().map(|group| (group, MomentStep::Pause))).await?.len() < all().count()
    {
        (link.now() < until).then_some(()).ok_or(Trouble::Slow)?;
        link.sleep(PAUSE).await;
    }
    if !ranges.has_several() {
        confirm(link).await?;
    }
    let round = all().filter(|_| ranges.has_several()).map(|group| (group, Claim::whole(), Vec::new()));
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
        frozen.extend(ask_store(link, client, open.clone().into_iter()).await?);
        open.retain(|group, _| !frozen.contains_key(group));
    }
    if ranges.has_several() {
        link.release().await?
    } else {
        confirm(link).await?
    }
    Ok(ranges
        .by_id()
        .filter_map(|range| Some(GroupMoment { index: *frozen.get(&range.group)?, range }))
        .collect())
}

/// Reads from the only group, which has no locks. That confirms its leader, and that it still has all slots.
async fn confirm(link: &Carrier) -> Result<(), Trouble> {
    let group = link.ranges.borrow().group(0);
    let (version, read) = (link.ranges.borrow().version(group), redis::Command::Get { key: b"" }.to_vec());
    link.coordinator.request(link.ticket(group), Kind::Read, version, read);
    link.answers(Result::is_err)
        .await
        .into_values()
        .try_for_each(|answer| answer.map(drop).map_err(Trouble::Failed))
}

/// Asks this node's store for steps. It returns the groups that have done theirs, each with its applied entry.
async fn ask_store(
    link: &Carrier,
    client: ClientId,
    steps: impl Iterator<Item = (GroupId, MomentStep)>,
) -> Result<Vec<(GroupId, Index)>, Trouble> {
    for (group, step) in steps {
        let request = FilesRequest::of_library(FilesAsk::Save(group), link.ticket(group).reply_to());
        link.shard.put(Output::Store(FilesRequest { moment: Some(step), client, ..request }));
    }
    let mut done = Vec::new();
    for (group, answer) in link.answers(Result::is_err).await {
        let bytes = FilesAnswer::decode(answer.map_err(Trouble::Failed)?)
            .map_err(|_| Trouble::Failed(Outcome::Stopped))?;
        done.extend(bytes.and_then(|bytes| Some((group, Index(u64::from_le_bytes(bytes.try_into().ok()?))))));
    }
    Ok(done)
}

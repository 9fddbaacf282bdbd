//! A backup of one moment across groups. One node saves all its replicas at once, and keeps their files for one connection.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use super::fetch::{self, ANSWER_TIMEOUT, FetchError};
use super::{ATTEMPTS_MAX, remove_begun};
use crate::cluster::leaders::{Leader, Look};
use crate::cluster::status::{self, Layout};
use crate::process::progress::Amount;
use net::ranges::GroupRange;
use node::backup::SLOTS_HAVE_MOVED;
use node::backup::catalog::{Group, MapRanges};
use node::request::files::GroupMoment;
use tool::connection::client::{Client, ClientError};
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;

/// A larger group is verified when all are copied, because the node drops the files of a backup that is silent for long.
const VERIFIED_AT_ONCE_BYTES: u64 = 64 << 20;

/// The groups of a backup, and their ranges if they are those of a growing map.
pub(super) type Copied = (Vec<Group>, Option<MapRanges>);

/// The ranges of a growing map that were saved, with the first keys that a node knows.
pub(super) fn map_ranges(layout: &Layout, saved: &[GroupRange]) -> Result<Option<MapRanges>, Failure> {
    let first_key = |group: raft::GroupId| layout.first_keys.0.get(&group.0).cloned();
    let of = |ids| MapRanges::of(saved, ids, first_key).ok_or_else(|| Failure::unavailable(SLOTS_HAVE_MOVED));
    layout.table.founded.zip(layout.table.last_range).map(of).transpose()
}

/// Copies all groups from one node after the other, until one gives them all. `None`: no transactions span these groups.
pub(super) fn back_up(
    (look, needs_moment): (&Look, bool),
    out: &Path,
    wait: Duration,
    amount: &Amount,
) -> Result<Option<Copied>, Failure> {
    // The only group comes from its leader, unless the nodes that could confirm that one are out of this tool's reach.
    let is_direct = !needs_moment
        && matches!(look.groups()[..], [only] if look.leader(only).is_ok() || !look.hears_of_leader(only));
    let nodes = look.nodes().filter(|_| !is_direct);
    for (attempt, node) in (1..).zip(nodes.collect::<Vec<_>>().into_iter().cycle()) {
        let (before, mut begun) = (amount.mark(), Vec::new());
        match copy_all(node, out, wait, (amount, &mut begun)) {
            Ok(groups) => return Ok(groups),
            Err(FetchError::Again(failure)) if attempt < ATTEMPTS_MAX => {
                amount.say(&format!("the backup is begun again: {:#}", failure.error));
                amount.back_to(before);
                begun.into_iter().try_for_each(|group| remove_begun(group, out))?;
            }
            Err(FetchError::Again(failure) | FetchError::Failed(failure)) => return Err(failure),
        }
    }
    Ok(None)
}

/// Copies from one node, and lists in `begun` the groups that have files in `out`.
fn copy_all(
    (node, address): (u16, SocketAddr),
    out: &Path,
    wait: Duration,
    (amount, begun): (&Amount, &mut Vec<u32>),
) -> Result<Option<Copied>, FetchError> {
    let mut client = Client::connect(address, ANSWER_TIMEOUT)?;
    let (moment, mut groups, mut unverified) = (take_moment(&mut client, wait)?, Vec::new(), Vec::new());
    if moment.is_empty() {
        return Ok(None);
    }
    let saved = Vec::from_iter(moment.iter().map(|own| own.range.clone()));
    let map = status::layout(&[address])
        .and_then(|layout| map_ranges(&layout, &saved))
        .map_err(FetchError::Again)?;
    for GroupMoment { range: GroupRange { group: id, slots, .. }, index } in moment {
        begun.push(id.0);
        let (slots, last) = (vec![(slots.start, slots.end - 1)], index.0);
        let holder = Leader { node, address, last, slots, others: Vec::new() };
        let (group, arriving) = fetch::copy(&mut client, id.0, &holder, out, (wait, &|| Ok(())), amount)?;
        if group.index != last {
            return Err(FetchError::Again(Failure::unavailable(format!(
                "node {node} has not kept group {id}"
            ))));
        }
        match arriving {
            Some(files)
                if group.files.iter().map(|file| file.bytes).sum::<u64>() <= VERIFIED_AT_ONCE_BYTES =>
            {
                files.keep(&group, node)?
            }
            files => unverified.extend(files.map(|files| (groups.len(), files))),
        }
        groups.push(group);
    }
    drop(client);
    unverified.into_iter().try_for_each(|(at, files)| files.keep(&groups[at], node))?;
    Ok(Some((groups, map)))
}

/// Each group with the entry at which the node has saved it.
fn take_moment(client: &mut Client, wait: Duration) -> Result<Vec<GroupMoment>, FetchError> {
    let began = Instant::now();
    let read = |reply: Reply<'_>| {
        let numbers: Option<Vec<u64>> =
            if let Reply::Array(all) = reply { all.map(super::copying::number).collect() } else { None };
        numbers
            .and_then(|numbers| GroupMoment::all_of(&numbers))
            .ok_or_else(|| "five numbers for each group were expected".to_owned())
    };
    loop {
        match client.ask(&[b"RINGRAFT", b"MOMENT"], read) {
            Err(ClientError::Refused(text)) if text.starts_with("ERR unknown") => return Ok(Vec::new()),
            Err(ClientError::Refused(text)) if text.starts_with("TRYAGAIN") => {
                if began.elapsed() >= wait / u32::try_from(ATTEMPTS_MAX).unwrap_or(1) {
                    return Err(FetchError::Again(Failure::timeout(text)));
                }
            }
            answer => return Ok(answer?),
        }
    }
}

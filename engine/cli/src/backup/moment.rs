//! A backup of one moment across groups. One node saves all its replicas at once, and keeps their files for one connection.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use super::fetch::{self, ANSWER_TIMEOUT, FetchError};
use super::leaders::{Leader, Look};
use super::{ATTEMPTS_MAX, remove_begun};
use crate::process::progress::Amount;
use net::slot::SlotMap;
use node::backup::catalog::Group;
use tool::connection::client::{Client, ClientError};
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;

/// A larger group is verified when all are copied, because the node drops the files of a backup that is silent for long.
const VERIFIED_AT_ONCE_BYTES: u64 = 64 << 20;

/// Copies all groups from one node after the other, until one gives them all. `None`: no transactions span these groups.
pub(super) fn back_up(
    look: &Look,
    out: &Path,
    wait: Duration,
    amount: &Amount,
) -> Result<Option<Vec<Group>>, Failure> {
    let nodes = look.nodes().filter(|_| look.groups().len() > 1);
    for (attempt, node) in (1..).zip(nodes.collect::<Vec<_>>().into_iter().cycle()) {
        let before = amount.mark();
        match copy_all(node, out, wait, amount) {
            Ok(groups) => return Ok(groups),
            Err(FetchError::Again(failure)) if attempt < ATTEMPTS_MAX => {
                amount.say(&format!("the backup is begun again: {:#}", failure.error));
                amount.back_to(before);
                look.groups().into_iter().try_for_each(|group| remove_begun(group, out))?;
            }
            Err(FetchError::Again(failure) | FetchError::Failed(failure)) => return Err(failure),
        }
    }
    Ok(None)
}

fn copy_all(
    (node, address): (u16, SocketAddr),
    out: &Path,
    wait: Duration,
    amount: &Amount,
) -> Result<Option<Vec<Group>>, FetchError> {
    let mut client = Client::connect(address, ANSWER_TIMEOUT)?;
    let indexes = take_moment(&mut client, wait)?;
    let Ok(count @ 1..=net::slot::SLOT_COUNT) = u16::try_from(indexes.len()) else { return Ok(None) };
    let (map, mut groups, mut unverified) = (SlotMap::new(count), Vec::new(), Vec::new());
    for (id, last) in map.all().zip(indexes) {
        let slots = vec![(map.slots(id).start, map.slots(id).end - 1)];
        let holder = Leader { node, node_address: address, address, last, slots, others: Vec::new() };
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
    Ok(Some(groups))
}

/// The entry at which the node has saved each group.
fn take_moment(client: &mut Client, wait: Duration) -> Result<Vec<u64>, FetchError> {
    let began = Instant::now();
    let read = |reply: Reply<'_>| {
        let indexes =
            if let Reply::Array(all) = reply { all.map(super::copying::number).collect() } else { None };
        indexes.ok_or_else(|| "numbers were expected".to_owned())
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

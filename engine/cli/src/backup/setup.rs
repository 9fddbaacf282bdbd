//! The users and settings of a cluster, on their way into a backup and back.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use net::level::Level;
use redis::transfer::{ADDING, LAST_BACKUP, items};
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;

use crate::cluster::member;

/// The stored form of the users and settings in which a cluster differs from a new one.
pub(crate) fn fetch(targets: &[SocketAddr]) -> Result<Vec<u8>, Failure> {
    member::ask_any(targets, &[b"RINGRAFT", b"GETSETUP"], |reply| match reply {
        Reply::Bulk(setup) => Ok(setup.to_vec()),
        other => Err(format!("users and settings were expected, not {other:?}")),
    })
}

/// The stored users and settings of a backup or a stopped node, if it has them.
pub(crate) fn read(dir: &Path) -> Result<Option<Vec<u8>>, Failure> {
    let Some(stored) = node::backup::setup::read(dir)? else { return Ok(None) };
    let unknown =
        || Failure::failed("the users and settings are of a newer release: use that, or `--only data`");
    Ok(Some(redis::transfer::of(&redis::Setup::decode(&stored).ok_or_else(unknown)?)))
}

/// The part of a saved setup that the target lacks. Users and settings that the target has set itself stay, and are named.
pub(crate) fn missing(saved: &[u8], targets: &[SocketAddr], level: Level) -> Result<Vec<u8>, Failure> {
    if saved.is_empty() {
        return Ok(Vec::new());
    }
    ADDING.allowed_at(level).map_err(Failure::failed)?;
    let own = fetch(targets).map_err(|Failure { exit, error }| {
        Failure::new(
            exit,
            error.context("the users and settings cannot be restored, and `--only data` goes without"),
        )
    })?;
    let (own, mut missing) =
        (items(&own).map(|item| (item.to_string(), item.words)).collect::<BTreeMap<_, _>>(), Vec::new());
    for item in items(saved) {
        match own.get(&item.to_string()) {
            None => missing.extend_from_slice(item.line),
            Some(words) if *words == item.words => {}
            Some(_) => eprintln!("ringraft: the target keeps its own {item}"),
        }
    }
    Ok(missing)
}

/// Gives the target these users and settings, all or none.
pub(crate) fn add(setup: &[u8], targets: &[SocketAddr]) -> Result<(), Failure> {
    if !setup.is_empty() {
        member::command(targets, &[b"RINGRAFT", b"ADDSETUP", setup]).map_err(|Failure { exit, error }| {
            Failure {
                exit,
                error: error.context("users and settings may be missing, which `--only setup` restores"),
            }
        })?;
        items(setup).for_each(|item| eprintln!("ringraft: restored: {item}"));
    }
    Ok(())
}

/// Tells the cluster when its newest backup began. The backup is sound even if this fails.
pub(super) fn note_backup(targets: &[SocketAddr], began_unix_s: u64) {
    let time = began_unix_s.to_string();
    if let Err(failure) =
        member::command(targets, &[b"CONFIG", b"SET", LAST_BACKUP.as_bytes(), time.as_bytes()])
    {
        eprintln!("ringraft: warning: the cluster's metrics do not show this backup: {:#}", failure.error);
    }
}

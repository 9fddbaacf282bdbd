//! Point reads through a handle of the library: a node of one group in this process, asked from one thread, linearizably; beside
//! redb and fjall, which that thread calls directly. Half of the keys are overwritten, on all sides, after the rest was saved.
//!
//! A linearizable read answers with all that was written before it was asked. For redb that is a transaction for each read; what
//! reads cost within one transaction, which see nothing that is written after its begin, stands beside it. So does what they cost
//! where a program knows several keys at once, and asks for all of them in one query, or one transaction.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use raft::GroupId;
use ringraft::kv::{Command, List};
use ringraft::{Engine, Group, wait};
use testkit::poll;
use testkit::process::free_ports;

use super::Settings;
use super::data::{key, overwrites, overwritten, stamp_of, value};
use super::reads::{self, check, measure};
use super::theirs::{Fjall, Redb};
use crate::summary::ratio_line;

/// Queries under way at a time: what one thread asks for before it looks at the first answer.
const IN_FLIGHT: usize = 1024;
/// Keys that are asked for at once, in the rows that say so.
const KEYS_PER_QUERY: usize = 64;
/// Keys written by one command.
const KEYS_PER_COMMAND: usize = 200;
/// Commands under way at a time.
const COMMANDS_IN_FLIGHT: usize = 32;
/// A group of one elects at once; a save of all keys takes seconds.
const WAIT: Duration = Duration::from_secs(120);

/// The one node.
struct Ours {
    engine: Engine,
    group: Group,
}

impl Ours {
    /// A node with all keys, half of them overwritten after they were saved.
    fn start(dir: &Path, keys: u32) -> anyhow::Result<Ours> {
        let peer = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)));
        let engine = Engine::builder(1, dir.join("node")).peer(1, peer).shards(1).groups(1).start_kv()?;
        let group = engine.group(GroupId(1)).context("there is one group")?;
        let deadline = Instant::now() + WAIT;
        ensure!(poll::until(deadline, || engine.leader(GroupId(1)).is_some()), "the group has no leader");
        let ours = Ours { engine, group };
        ours.put_all(0..keys, 0)?;
        ours.save()?;
        ours.put_all(overwritten(keys), 1)?;
        ours.save()?;
        Ok(ours)
    }

    fn put_all(&self, numbers: impl Iterator<Item = u32>, overwrites: u8) -> anyhow::Result<()> {
        let (numbers, mut commands) = (numbers.collect::<Vec<u32>>(), VecDeque::new());
        for numbers in numbers.chunks(KEYS_PER_COMMAND) {
            let pairs: Vec<_> =
                numbers.iter().map(|number| (key(*number), value(*number, overwrites))).collect();
            let args: Vec<&[u8]> = pairs.iter().flat_map(|(key, value)| [&key[..], &value[..]]).collect();
            if commands.len() == COMMANDS_IN_FLIGHT {
                commands.pop_front().map_or(Ok(Vec::new()), wait)?;
            }
            commands.push_back(self.group.propose(Command::MSet { pairs: List::slice(&args) }.to_vec()));
        }
        commands.into_iter().try_for_each(|command| wait(command).map(drop))?;
        Ok(())
    }

    /// Has all that is applied saved.
    fn save(&self) -> anyhow::Result<()> {
        let goal = self.engine.applied(GroupId(1)).context("there is one group")?;
        let is_saved = || {
            // Again and again: while a save is under way, what came since its begin is not saved by asking once.
            self.engine.take_snapshots();
            let groups = self.engine.status().groups;
            groups.iter().any(|group| group.group == GroupId(1) && group.snapshot >= goal)
        };
        ensure!(poll::until(Instant::now() + WAIT, is_saved), "no snapshot after {WAIT:?}");
        Ok(())
    }

    /// Reads per second, one query after the other.
    fn one_by_one(&self, settings: &Settings, seed: u64) -> anyhow::Result<f64> {
        measure(settings, seed, &(0..settings.keys), |number, key| {
            let answer = self.group.query_blocking(Command::Get { key }.to_vec())?;
            check(number, overwrites(number), bulk(&answer).map(stamp_of))
        })
    }

    /// Reads per second, as many keys in each query as it takes, and as many keys under way as with one in each.
    fn together(&self, settings: &Settings, seed: u64) -> anyhow::Result<f64> {
        let mut together = Together::default();
        let mut queries: VecDeque<(Vec<_>, _)> = VecDeque::new();
        let rate = measure(settings, seed, &(0..settings.keys), |number, key| {
            let Some(keys) = together.add(number, *key) else { return Ok(()) };
            if queries.len() == IN_FLIGHT / KEYS_PER_QUERY
                && let Some((keys, query)) = queries.pop_front()
            {
                take_all(&keys, query)?;
            }
            let args: Vec<&[u8]> = keys.iter().map(|(_, key)| &key[..]).collect();
            let query = self.group.query(Command::MGet { keys: List::slice(&args) }.to_vec());
            queries.push_back((keys, query));
            Ok(())
        })?;
        queries.into_iter().try_for_each(|(keys, query)| take_all(&keys, query))?;
        Ok(rate)
    }

    /// Reads per second, many queries under way.
    fn many_at_once(&self, settings: &Settings, seed: u64) -> anyhow::Result<f64> {
        let mut queries = VecDeque::with_capacity(IN_FLIGHT);
        let rate = measure(settings, seed, &(0..settings.keys), |number, key| {
            if queries.len() == IN_FLIGHT
                && let Some((number, query)) = queries.pop_front()
            {
                take(number, query)?;
            }
            queries.push_back((number, self.group.query(Command::Get { key }.to_vec())));
            Ok(())
        })?;
        queries.into_iter().try_for_each(|(number, query)| take(number, query))?;
        Ok(rate)
    }
}

/// Keys that are read at once, when there are enough of them.
#[derive(Default)]
struct Together(Vec<(u32, [u8; 16])>);

impl Together {
    /// Adds a key; all of them, once they are as many as one query asks for.
    fn add(&mut self, number: u32, key: [u8; 16]) -> Option<Vec<(u32, [u8; 16])>> {
        self.0.push((number, key));
        (self.0.len() == KEYS_PER_QUERY).then(|| std::mem::take(&mut self.0))
    }
}

/// Whether these are the newest values of these keys.
fn check_all(
    keys: &[(u32, [u8; 16])],
    mut values: impl Iterator<Item = Option<(u32, u8)>>,
) -> anyhow::Result<()> {
    keys.iter().try_for_each(|(number, _)| check(*number, overwrites(*number), values.next().flatten()))
}

/// Waits for the answer to a query and looks whether it is the newest value.
fn take<E>(number: u32, query: impl Future<Output = Result<Vec<u8>, E>>) -> anyhow::Result<()>
where
    E: std::error::Error + Send + Sync + 'static,
{
    let answer = wait(query)?;
    check(number, overwrites(number), bulk(&answer).map(stamp_of))
}

/// The same for a query of several keys.
fn take_all<E>(
    keys: &[(u32, [u8; 16])],
    query: impl Future<Output = Result<Vec<u8>, E>>,
) -> anyhow::Result<()>
where
    E: std::error::Error + Send + Sync + 'static,
{
    let answer = wait(query)?;
    check_all(keys, values(&answer).map(|value| Some(stamp_of(value))))
}

/// The values in a reply to a query of several keys, all of which are there: `*` and their number, then one bulk reply after the other.
fn values(reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (_, mut rest) = split_line(reply).unwrap_or_default();
    std::iter::from_fn(move || {
        let (value, behind) = split_bulk(rest)?;
        rest = behind;
        Some(value)
    })
}

/// A line without its end, and what follows.
fn split_line(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = reply.iter().position(|byte| *byte == b'\n')?;
    Some((reply[..end].strip_suffix(b"\r")?, &reply[end + 1..]))
}

/// The bytes of a bulk reply, and what follows. Nothing is copied, as that would count.
fn split_bulk(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let (head, body) = split_line(reply)?;
    let len = std::str::from_utf8(head.strip_prefix(b"$")?).ok()?.parse().ok()?;
    let (value, behind) = body.split_at_checked(len)?;
    Some((value, behind.strip_prefix(b"\r\n")?))
}

/// The bytes of a bulk reply.
fn bulk(reply: &[u8]) -> Option<&[u8]> {
    split_bulk(reply).map(|(value, _)| value)
}

pub(super) fn run(dir: &Path, settings: &Settings) -> anyhow::Result<Vec<String>> {
    let keys = settings.keys;
    let ours = Ours::start(dir, keys)?;
    let (mut redb, fjall) = (Redb::build(dir, keys)?, Fjall::build(dir, keys)?);
    redb.overwrite_half(keys)?;
    fjall.overwrite_half(keys)?;
    let (mut rates, mut single, mut within_one) = ([const { Vec::new() }; 3], Vec::new(), Vec::new());
    let mut together = [const { Vec::new() }; 2];
    // The first round fills the caches.
    for round in 0..=settings.rounds {
        let (seed, all) = (u64::from(round), 0..keys);
        let of_round = [
            ours.many_at_once(settings, seed)?,
            measure(settings, seed, &all, |number, key| {
                check(number, overwrites(number), redb.get_newest(key, stamp_of)?)
            })?,
            measure(settings, seed, &all, |number, key| {
                check(number, overwrites(number), fjall.get(key)?.map(|value| stamp_of(&value)))
            })?,
        ];
        let one = ours.one_by_one(settings, seed)?;
        let frozen = measure(settings, seed, &all, |number, key| {
            check(number, overwrites(number), redb.get(key, stamp_of)?)
        })?;
        let of_several = [ours.together(settings, seed)?, redb_together(&redb, settings, seed)?];
        if round > 0 {
            together.iter_mut().zip(of_several).for_each(|(all, rate)| all.push(rate));
            rates.iter_mut().zip(of_round).for_each(|(all, rate)| all.push(rate));
            single.push(one);
            within_one.push(frozen);
        }
    }
    ours.engine.shutdown()?;
    let title = format!("{keys} keys, through a handle");
    let mut lines = reads::report(&title, "snapshot_reads_handle", &rates);
    reads::row("redb, all in one transaction", &within_one, reads::ratio(&rates[0], &within_one));
    reads::row("ringraft, one query after the other", &single, reads::ratio(&rates[0], &single));
    let [ours, theirs] = &together;
    let ratio = reads::ratio(ours, theirs);
    reads::row(&format!("ringraft, {KEYS_PER_QUERY} keys in a query"), ours, 1.0);
    reads::row(&format!("redb, {KEYS_PER_QUERY} keys in a transaction"), theirs, ratio);
    lines.push(ratio_line("snapshot_reads_handle_together_vs_redb", ratio, reads::GOAL));
    Ok(lines)
}

/// Reads per second of redb, with a transaction for as many keys as we ask for in one query.
fn redb_together(redb: &Redb, settings: &Settings, seed: u64) -> anyhow::Result<f64> {
    let mut together = Together::default();
    measure(settings, seed, &(0..settings.keys), |number, key| {
        let Some(keys) = together.add(number, *key) else { return Ok(()) };
        let found = redb.get_all_newest(keys.iter().map(|(_, key)| &key[..]), stamp_of)?;
        check_all(&keys, found.into_iter())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bulk_reply_is_its_bytes() {
        assert_eq!(bulk(b"$3\r\nabc\r\n"), Some(&b"abc"[..]));
        assert_eq!(bulk(b"$-1\r\n"), None);
        assert_eq!(bulk(b"-ERR no\r\n"), None);
    }

    #[test]
    fn an_array_is_its_values() {
        assert!(values(b"*3\r\n$3\r\na\r\n\r\n$0\r\n\r\n$1\r\nb\r\n").eq([&b"a\r\n"[..], b"", b"b"]));
        assert_eq!(values(b"-ERR no\r\n").count(), 0);
    }
}

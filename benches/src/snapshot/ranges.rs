//! Pages of 100 keys through a handle of the library: a replicated map in this process, asked from one thread, linearizably; beside redb, which
//! that thread calls directly, with a transaction for each page.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use raft::GroupId;
use ringraft::map::Answer;
use ringraft::{Batch, Engine, Map};
use testkit::poll;
use testkit::process::free_ports;

use super::Settings;
use super::data::{key, value};
use super::reads::{ratio, row};
use super::theirs::Redb;
use crate::summary::ratio_line;

/// Keys of a page.
const PAGE: usize = 100;
/// Pages under way at a time.
const IN_FLIGHT: usize = 256;
const KEYS_PER_BATCH: usize = 200;
const BATCHES_IN_FLIGHT: usize = 32;
const WAIT: Duration = Duration::from_secs(120);

type Page = Vec<(Vec<u8>, Vec<u8>)>;

/// A map of one node, all of it in files.
fn start(dir: &Path, keys: u32) -> anyhow::Result<(Engine, Map)> {
    let peer = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)));
    let engine =
        Engine::builder(1, dir.join("node")).peer(1, peer).shards(1).groups(1).start(Map::machine)?;
    let map = Map::new(engine.group(GroupId(1)).context("there is one group")?);
    ensure!(
        poll::until(Instant::now() + WAIT, || engine.leader(GroupId(1)).is_some()),
        "the group has no leader"
    );
    let (numbers, mut batches) = ((0..keys).collect::<Vec<u32>>(), VecDeque::new());
    for numbers in numbers.chunks(KEYS_PER_BATCH) {
        let put = |batch: Batch, number: &u32| batch.put(key(*number), value(*number, 0));
        if batches.len() == BATCHES_IN_FLIGHT {
            batches.pop_front().map(Answer::wait).transpose()?;
        }
        batches.push_back(map.commit(numbers.iter().fold(Batch::new(), put)));
    }
    batches.into_iter().try_for_each(|batch| batch.wait().map(drop))?;
    let goal = engine.applied(GroupId(1)).context("there is one group")?;
    let is_saved = || {
        engine.take_snapshots();
        engine.status().groups.iter().any(|group| group.group == GroupId(1) && group.snapshot >= goal)
    };
    ensure!(poll::until(Instant::now() + WAIT, is_saved), "no snapshot after {WAIT:?}");
    Ok((engine, map))
}

/// Pages per second, each from a random key on.
#[expect(clippy::cast_precision_loss, reason = "a count")]
fn measure(
    settings: &Settings,
    seed: u64,
    mut page: impl FnMut([u8; 16]) -> anyhow::Result<()>,
) -> anyhow::Result<f64> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let (began, mut pages) = (Instant::now(), 0u64);
    while began.elapsed() < settings.seconds {
        for _ in 0..100 {
            page(key(rng.u32(0..settings.keys)))?;
        }
        pages += 100;
    }
    Ok(pages as f64 / began.elapsed().as_secs_f64())
}

fn check(page: &Page) -> anyhow::Result<()> {
    ensure!((1..=PAGE).contains(&page.len()), "a page has {} keys", page.len());
    Ok(())
}

pub(super) fn run(dir: &Path, settings: &Settings) -> anyhow::Result<Vec<String>> {
    let (engine, map) = start(dir, settings.keys)?;
    let redb = Redb::build(dir, settings.keys)?;
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for round in 0..=settings.rounds {
        let mut pages = VecDeque::new();
        let rate = measure(settings, u64::from(round), |from| {
            if pages.len() == IN_FLIGHT
                && let Some(page) = pages.pop_front()
            {
                check(&Answer::wait(page)?)?;
            }
            pages.push_back(map.page(from.., PAGE));
            Ok(())
        })?;
        pages.into_iter().try_for_each(|page| check(&page.wait()?))?;
        let beside = measure(settings, u64::from(round), |from| check(&redb.page(&from, PAGE)?))?;
        // The first round fills the caches.
        if round > 0 {
            ours.push(rate);
            theirs.push(beside);
        }
    }
    engine.shutdown()?;
    println!(
        "{:<44} {:>12} {:>9} {:>7}",
        format!("{} keys, pages of {PAGE}", settings.keys),
        "pages/s",
        "ns/page",
        "ratio"
    );
    row("ringraft", &ours, 1.0);
    row("redb", &theirs, ratio(&ours, &theirs));
    Ok(vec![ratio_line("map_ranges_vs_redb", ratio(&ours, &theirs), 1.0)])
}

//! The store with eight times as much data as memory. Every write is synced.

mod writer;

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Error, Result, ensure};
use fastrand::Rng;
use testkit::process::{Options, Place};

use self::writer::{Target, Writes};
use super::control_group::ControlGroup;
use super::figures::Figures;
use super::lab::Lab;
use super::site::{Site, options, wait};
use crate::host;
use crate::peers::servers::Server;
use crate::peers::servers::programs::KVROCKS;
use crate::peers::servers::theirs::Single;

const DATA_BYTES: u64 = 2 << 30;
const MEMORY_MIB_MIN: u64 = 256;
/// The bytes of all different values. No compression looks that far.
const POOL_BYTES: usize = 20_000_000;
const OVERWRITE_BYTES_PER_SECOND: f64 = (20 << 20) as f64;

/// Values of 1 KB with events in JSON.
pub(super) fn events() -> Vec<Vec<u8>> {
    let mut random = Rng::with_seed(0);
    let mut event = || {
        let (time, trace) = (1_700_000_000_000 + random.u64(..1_000_000_000), random.u64(..));
        let (kind, id) = (["users", "carts", "search", "images"][random.usize(..4)], random.u32(..1_000_000));
        let status = [200, 200, 404][random.usize(..3)];
        format!(
            r#"{{"time": {time}, "trace": "{trace:016x}", "path": "/api/{kind}/{id}", "status": {status}}}, "#
        )
    };
    let value = |_| std::iter::repeat_with(&mut event).flat_map(String::into_bytes).take(1000).collect();
    (0..POOL_BYTES / 1000).map(value).collect()
}

/// Values of random bytes.
pub(super) fn noise(value_bytes: usize) -> Vec<Vec<u8>> {
    let mut all = vec![0; POOL_BYTES];
    Rng::with_seed(0).fill(&mut all);
    all.chunks_exact(value_bytes).map(<[u8]>::to_vec).collect()
}

fn key_count(lab: &Lab<'_>, values: &[Vec<u8>]) -> u64 {
    lab.scaled(DATA_BYTES) / values[0].len() as u64
}

fn memory_mib(lab: &Lab<'_>) -> u64 {
    (lab.scaled(DATA_BYTES / 8) >> 20).max(MEMORY_MIB_MIN)
}

fn disk_per_byte(lab: &Lab<'_>, target: &Target) -> f64 {
    target.disk_bytes("") / lab.scaled(DATA_BYTES) as f64
}

/// Each number below `count` once, in a scattered order.
fn scattered(count: u64) -> impl Iterator<Item = u64> {
    const PRIME: u64 = (1 << 31) - 1;
    (0..count).map(move |number| number * PRIME % count)
}

fn drawn(count: u64) -> impl Iterator<Item = u64> {
    let mut random = Rng::with_seed(1);
    std::iter::repeat_with(move || random.u64(..count))
}

/// Starts nodes that each have a limit of their own.
fn start(lab: &Lab<'_>, nodes: u16) -> Result<Site> {
    let limits = (0..nodes).map(|_| ControlGroup::of_memory(memory_mib(lab))).collect::<Result<Vec<_>>>()?;
    let places = limits.iter().map(|limit| Place { address: None, before: limit.launcher() }).collect();
    let shards = u16::try_from(std::thread::available_parallelism()?.get())?;
    let mut site = Site::start(lab, Options { places, ..options(nodes, shards, "") })?;
    site.limits = limits;
    Ok(site)
}

fn first_node(site: &Site) -> Target {
    Target {
        name: "ringraft",
        address: site.cluster.address(1),
        process: site.processes()[0],
        dir: site.cluster.data(1),
    }
}

/// Starts Kvrocks with compression on all levels, no archive of its log, and caches that fit the memory.
fn start_kvrocks(lab: &Lab<'_>, limit: &ControlGroup, dir: &Path) -> Result<(Single, Target)> {
    let (cache_mib, buffer_mib) = (memory_mib(lab) / 6, (memory_mib(lab) / 16).min(64));
    let flags = format!(
        "--rocksdb.block_cache_size {cache_mib} --rocksdb.write_buffer_size {buffer_mib} --rocksdb.max_write_buffer_number 3 \
        --rocksdb.compression lz4 --rocksdb.compression_start_level 0 --rocksdb.wal_ttl_seconds 0 --rocksdb.wal_size_limit_mb 0"
    );
    let program = lab.programs.path(KVROCKS).context("Kvrocks is not installed")?;
    let server = Single::kvrocks(limit.launcher(), program, dir, &flags)?;
    let (address, processes) = server.leader()?;
    Ok((server, Target { name: KVROCKS.name, address, process: processes[0], dir: dir.into() }))
}

/// Each server in turn is loaded, read, overwritten and killed.
pub(super) fn beside_kvrocks(lab: &Lab<'_>, values: &[Vec<u8>]) -> Result<Figures> {
    let mut figures = Figures::default();
    for _ in 0..lab.scope.rounds {
        exercise_node(lab, "ringraft", values, &mut figures)?;
        let (dir, limit) = (tempfile::tempdir_in(lab.dir)?, ControlGroup::of_memory(memory_mib(lab))?);
        let (server, target) = start_kvrocks(lab, &limit, dir.path())?;
        exercise(lab, &target, values, &mut figures)?;
        drop(server);
        let (killed, (_server, target)) = (Instant::now(), start_kvrocks(lab, &limit, dir.path())?);
        target.note_first_read(killed, &mut figures)?;
    }
    Ok(figures)
}

/// The same for ringraft alone, also with ten times the data and the memory.
pub(super) fn tenfold(lab: &Lab<'_>) -> Result<Figures> {
    let (mut figures, values, scope) = (Figures::default(), events(), lab.scope.times(10.0));
    for _ in 0..lab.scope.rounds {
        exercise_node(lab, "as in `store`", &values, &mut figures)?;
        exercise_node(&Lab { scope: &scope, ..*lab }, "ten times that", &values, &mut figures)?;
    }
    Ok(figures)
}

fn exercise_node(lab: &Lab<'_>, name: &'static str, values: &[Vec<u8>], figures: &mut Figures) -> Result<()> {
    let mut site = start(lab, 1)?;
    exercise(lab, &Target { name, ..first_node(&site) }, values, figures)?;
    site.cluster.kill(1);
    let killed = Instant::now();
    site.launch(1, &[])?;
    Target { name, ..first_node(&site) }.note_first_read(killed, figures)
}

fn exercise(lab: &Lab<'_>, target: &Target, values: &[Vec<u8>], figures: &mut Figures) -> Result<()> {
    let (keys, load) = (key_count(lab, values), Writes::load(values));
    target.write(&load, scattered(keys), figures)?;
    figures.add("load: disk per byte afterwards", target.name, disk_per_byte(lab, target));

    let (reads, before) = (keys.min(50_000), host::cpu_time(target.process)?);
    let rate = lab.benchmark(target.address, reads, &format!("-r {keys} GET key:#"))?;
    let cpu = host::cpu_time(target.process)? - before;
    figures.add("random GETs a second", target.name, rate);
    figures.add("µs of CPU for each", target.name, 1e6 * cpu.as_secs_f64() / reads as f64);

    let overwrite = Writes { name: "overwrite", bytes_per_second: OVERWRITE_BYTES_PER_SECOND, ..load };
    target.write(&overwrite, drawn(keys).take(usize::try_from(keys / 3)?), figures)?;
    figures.add("overwrite: disk per byte afterwards", target.name, disk_per_byte(lab, target));
    Ok(())
}

/// Each server in turn is loaded, and then takes as many overwrites as it has keys, as fast as it can. That spans several compactions
/// of all data, so the rate depends little on the moment at which the writes end.
pub(super) fn rewrite(lab: &Lab<'_>) -> Result<Figures> {
    let (mut figures, values) = (Figures::default(), events());
    let (keys, load) = (key_count(lab, &values), Writes::load(&values));
    let mut exercise = |target: &Target| -> Result<()> {
        target.write(&load, scattered(keys), &mut Figures::default())?;
        let numbers = drawn(keys).take(usize::try_from(keys)?);
        target.write(&Writes { name: "overwrite", ..load }, numbers, &mut figures)?;
        figures.add("overwrite: disk per byte afterwards", target.name, disk_per_byte(lab, target));
        Ok(())
    };
    for _ in 0..lab.scope.rounds {
        exercise(&first_node(&start(lab, 1)?))?;
        let (dir, limit) = (tempfile::tempdir_in(lab.dir)?, ControlGroup::of_memory(memory_mib(lab))?);
        let (_server, target) = start_kvrocks(lab, &limit, dir.path())?;
        exercise(&target)?;
    }
    Ok(figures)
}

/// A quarter of the data expires in the same millisecond.
pub(super) fn expiry(lab: &Lab<'_>) -> Result<Figures> {
    let (mut figures, values, bytes) = (Figures::default(), events(), lab.scaled(DATA_BYTES / 4) as f64);
    for _ in 0..lab.scope.rounds {
        let site = start(lab, 1)?;
        let deadline =
            SystemTime::now() + Duration::from_secs_f64(20.0 + 2.0 * bytes / OVERWRITE_BYTES_PER_SECOND);
        let (target, expires_ms) =
            (first_node(&site), Some(deadline.duration_since(UNIX_EPOCH)?.as_millis()));
        let load = Writes { expires_ms, ..Writes::load(&values) };
        target.write(&load, scattered(key_count(lab, &values) / 4), &mut Figures::default())?;
        site.tool("snapshot take --wait 1h")?;
        let held = target.disk_bytes(".run");
        std::thread::sleep(
            deadline.duration_since(SystemTime::now()).context("the keys have expired during their load")?,
        );
        let before = host::read_bytes(target.process)?;
        let shrink = || wait("the files to shrink", || Ok(target.disk_bytes(".run") < held / 20.0));
        let (seconds, waits) = target.beside_reader(shrink)?;
        figures.note("seconds until the room is back", seconds);
        figures.note("bytes read per byte", (host::read_bytes(target.process)? - before) as f64 / bytes);
        waits.rows().into_iter().for_each(|(row, figure)| figures.note(row, figure));
    }
    Ok(figures)
}

/// One of three nodes loses its disk, and gets all data back while the others take writes.
pub(super) fn replace(lab: &Lab<'_>) -> Result<Figures> {
    let (mut figures, values) = (Figures::default(), events());
    for _ in 0..lab.scope.rounds {
        let (mut site, keys, load) = (start(lab, 3)?, key_count(lab, &values), Writes::load(&values));
        first_node(&site).write(&load, scattered(keys), &mut Figures::default())?;
        site.cluster.stop(3).and_then(|_| site.cluster.wipe(3)).map_err(Error::msg)?;
        site.tool("member remove 3 --force --wait 1h")?;
        site.launch(3, &[])?;
        let mut add =
            site.command(&format!("member add 3={} --wait 10h", site.cluster.peer_address(3)), &[1]);
        let (mut adding, began, mut took) =
            (add.stdout(Stdio::null()).spawn()?, Instant::now(), Duration::ZERO);
        // The three nodes share one machine.
        let writes = Writes { name: "meanwhile", bytes_per_second: OVERWRITE_BYTES_PER_SECOND / 4.0, ..load };
        let numbers = drawn(keys).take_while(|_| matches!(adding.try_wait(), Ok(None)));
        let written =
            first_node(&site).write(&writes, numbers.inspect(|_| took = began.elapsed()), &mut figures);
        let status = adding.kill().and_then(|()| adding.wait())?;
        written?;
        ensure!(status.success(), "member add: {status}");
        figures.note("seconds until the new node votes", took.as_secs_f64());
    }
    Ok(figures)
}

//! `maxmemory` on a cluster, and the room of deleted values.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use ringraft_tests::steps::{PATIENCE, assert_error, connect, group, lines, start};
use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::Options;

fn info_number(client: &mut Client, name: &str) -> Option<u64> {
    let info = lines(client, "INFO").text().unwrap_or_default();
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok())
}

#[track_caller]
fn await_info(client: &mut Client, name: &str, wanted: impl std::ops::RangeBounds<u64>) {
    let mut last = None;
    let is_so = poll::until(Instant::now() + Duration::from_secs(60), || {
        last = info_number(client, name);
        last.is_some_and(|last| wanted.contains(&last))
    });
    assert!(is_so, "{name}: {last:?}");
}

#[test]
fn a_full_cluster_refuses_to_grow_until_a_policy_evicts() {
    let cluster = start(Options { groups: Some(4), shards: 2, ..Options::default() });
    let (client, value) = (&mut connect(cluster.address(2)), "v".repeat(1000));
    lines(client, &(0..1000).map(|key| format!("SET {key} {value};")).collect::<String>());
    await_info(client, "used_memory_dataset", 1_000_000..);
    for policy in ["noeviction", "volatile-lru"] {
        lines(client, &format!("CONFIG SET maxmemory 500k maxmemory-policy {policy}; GET 1; DEL 1"));
        assert_error(client, "SET k v", "OOM");
        assert_error(client, "EVAL redis.call('set','k',1) 1 k", "OOM");
    }
    lines(client, "CONFIG SET maxmemory-policy allkeys-lru; SET k v");
    for node in 1..=3 {
        let client = &mut connect(cluster.address(node));
        await_info(client, "used_memory_dataset", 400_000..=500_000);
        await_info(client, "evicted_keys", 500..);
    }
}

/// Eight connections write new keys, 64,000 at a time. After 1.6 million they go on until the data is small beside that load.
/// Returns its largest size.
fn await_removals(shards: u16, settings: &str, deadline: &[&str]) -> u64 {
    let cluster = start(Options { nodes: 1, shards, groups: Some(1), ..Options::default() });
    let address = cluster.address(1);
    lines(&mut connect(address), &format!("CONFIG SET {settings}"));
    let write = |writer: u32| {
        let (client, mut bytes, mut peak) = (&mut connect(address), 0, 0);
        let keeps_up = (0..150).any(|round| {
            let keys = Vec::from_iter((0..8000).map(|key| format!("{writer}.{round}.{key}")));
            let set = |key| {
                Vec::from_iter(["SET", key, "value"].iter().chain(deadline).copied().map(str::as_bytes))
            };
            let replies = client
                .pipeline(&Vec::from_iter(keys.iter().map(String::as_str).map(set)))
                .expect("the node lives");
            assert_eq!(replies.iter().find(|reply| reply.error_code().is_some()), None);
            bytes = info_number(client, "used_memory_dataset").expect("INFO has it");
            peak = peak.max(bytes);
            round >= 25 && bytes < 10_000_000
        });
        assert!(keeps_up, "{bytes} bytes on {shards} shards, with {settings} {deadline:?}");
        peak
    };
    std::thread::scope(|scope| {
        let writers = Vec::from_iter((0..8).map(|writer| scope.spawn(move || write(writer))));
        writers.into_iter().map(|writer| writer.join().expect("removals keep up")).fold(0, u64::max)
    })
}

#[test]
fn deep_pipelines_outrun_neither_evictions_nor_expiry() {
    for shards in [1, 2] {
        let peak = await_removals(shards, "maxmemory 2mb maxmemory-policy allkeys-lru", &[]);
        assert!(peak < 10_000_000, "{peak} bytes are more than the limit and twice the writes in flight");
        await_removals(shards, "maxmemory 0", &["PX", "1"]);
    }
}

#[test]
fn a_split_ends_beside_deep_pipelines_that_evict() {
    let cluster = start(Options { nodes: 1, shards: 2, groups: Some(1), ..Options::default() });
    let (address, is_over) = (cluster.address(1), AtomicBool::new(false));
    let client = &mut connect(address);
    lines(client, "CONFIG SET maxmemory 20mb maxmemory-policy allkeys-lru");
    let write = |writer: u32| {
        let (client, until) = (&mut connect(address), Instant::now() + 2 * PATIENCE);
        for round in (0..).take_while(|_| !is_over.load(Relaxed) && Instant::now() < until) {
            let keys = Vec::from_iter((0..1600).map(|key| format!("{writer}.{round}.{key}")));
            let sets = Vec::from_iter(keys.iter().map(|key| vec![b"SET", key.as_bytes(), &[7; 100]]));
            let replies = client.pipeline(&sets).expect("the node lives");
            assert_eq!(replies.iter().find(|reply| reply.error_code().is_some()), None);
        }
    };
    std::thread::scope(|scope| {
        (0..8).for_each(|writer| drop(scope.spawn(move || write(writer))));
        await_info(client, "evicted_keys", 1..);
        let split = group(&cluster, "split 1 --wait 1m");
        is_over.store(true, Relaxed);
        assert!(split.status.success(), "{split:?}");
    });
}

fn snapshot_bytes(path: &std::path::Path) -> u64 {
    match path.read_dir() {
        Ok(entries) => entries.flatten().map(|entry| snapshot_bytes(&entry.path())).sum(),
        Err(_) if path.extension().is_some_and(|end| end == "run") => {
            path.metadata().map_or(0, |file| file.len())
        }
        Err(_) => 0,
    }
}

#[test]
fn a_refusal_within_a_script_is_counted_once() {
    let cluster = start(Options { nodes: 1, groups: Some(1), ..Options::default() });
    let client = &mut connect(cluster.address(1));
    lines(client, "CONFIG SET maxmemory 1; EVAL redis.pcall('set','k',1) 0");
    assert_error(client, "EVAL redis.call('set','k',1) 0", "OOM");
    let info = lines(client, "CONFIG SET maxmemory 0; INFO all").text().unwrap_or_default();
    assert!(info.contains("errorstat_OOM:count=2") && info.contains("rejected_calls=2"), "{info}");
}

#[test]
fn the_room_of_a_large_value_comes_back_without_another_write() {
    let cluster = start(Options { nodes: 1, groups: Some(1), ..Options::default() });
    let client = &mut connect(cluster.address(1));
    let members: String = (0..60_000).map(|member| format!(" {member}")).collect();
    assert_eq!(lines(client, &format!("SADD s{members}")), Value::Integer(60_000));
    lines(client, "RINGRAFT SNAPSHOT");
    let deadline = Instant::now() + Duration::from_secs(60);
    assert!(poll::until(deadline, || snapshot_bytes(&cluster.data(1)) > 1_000_000));
    lines(client, "DEL s");
    assert!(poll::until(deadline, || snapshot_bytes(&cluster.data(1)) < 200_000));
    await_info(client, "ringraft_states_bytes", ..200_000);
}

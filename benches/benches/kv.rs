//! The key-value machine as a replica calls it: what a command costs when a million keys do not fit into the processor's caches, and what fetching
//! ahead, as shards do, takes off it. The same for rounds on one core and on two.

use std::hint::black_box;
use std::sync::{Arc, mpsc};

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use node::app::bundle::Bundle;
use node::app::rounds::{Handling, RoundBundle, Share};
use node::app::{Ahead, App, Cost, Intake, PREFETCHED_MAX, Pass};
use raft::{EntryId, Index, Term};
use ringraft::Level;
use ringraft::kv::{Command, Condition, Kv, SLOT_COUNT, key_slot};
use snapshot::PARTITIONS;

/// As in the server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const KEYS: u32 = 1_000_000;
const VALUE: [u8; 128] = [7; 128];
/// Requests that are there at once.
const BATCH: u64 = 64;
/// The commands of a round: those of 256 connections with pipelines of 16.
const ROUND: usize = 4096;

fn key(number: u32) -> [u8; 16] {
    let mut key = *b"key:000000000000";
    key[8..].copy_from_slice(format!("{number:08}").as_bytes());
    key
}

fn set(key: &[u8]) -> Vec<u8> {
    Command::Set { key, value: &VALUE, condition: Condition::Always, get: false }.to_vec()
}

fn apply(machine: &mut dyn App, command: &[u8], reply: &mut Vec<u8>) {
    reply.clear();
    let mut pass =
        Pass { in_task: Bundle::logged(command).is_some(), level: Level::NEWEST, blocks: None, writer: None };
    black_box(machine.apply(EntryId::new(Term(1), Index(1)), command, &mut pass, reply));
}

/// One at a time, or with as many fetched ahead as shards do.
fn run(machine: &mut dyn App, requests: &[Vec<u8>], ahead: bool, mut each: impl FnMut(&mut dyn App, &[u8])) {
    for some in requests.chunks(PREFETCHED_MAX) {
        if ahead {
            machine.look_ahead(Ahead::Caches(&mut some.iter().map(Vec::as_slice)));
        }
        some.iter().for_each(|request| each(machine, request));
    }
}

fn kv(criterion: &mut Criterion) {
    let mut machine = Kv::new(0..SLOT_COUNT);
    let mut reply = Vec::new();
    for number in 0..KEYS {
        apply(&mut machine, &set(&key(number)), &mut reply);
    }
    let mut random = fastrand::Rng::with_seed(1);
    let mut requests = |make: fn(&[u8]) -> Vec<u8>| -> Vec<Vec<u8>> {
        (0..BATCH).map(|_| make(&key(random.u32(..KEYS)))).collect()
    };
    let mut group = criterion.benchmark_group("kv");
    group.throughput(Throughput::Elements(BATCH));
    let (writes, intake) =
        (requests(set), Intake { is_foreign: true, cost: Cost::ByLength, ..Intake::default() });
    group.bench_function("prepare a set of another node", |bencher| {
        bencher.iter(|| {
            run(&mut machine, &writes, false, |machine, write| {
                drop(black_box(machine.prepare(write, intake)))
            })
        });
    });
    for (name, ahead) in [("one by one", false), ("fetched ahead", true)] {
        group.bench_function(format!("get, {name}"), |bencher| {
            let get = |key: &[u8]| Command::Get { key }.to_vec();
            bencher.iter_batched_ref(
                || requests(get),
                |requests| {
                    run(&mut machine, requests, ahead, |machine, query| {
                        reply.clear();
                        machine.query(query, false, &mut reply);
                        black_box(&reply);
                    });
                },
                criterion::BatchSize::PerIteration,
            );
        });
        group.bench_function(format!("set, {name}"), |bencher| {
            bencher.iter_batched_ref(
                || requests(set),
                |requests| {
                    run(&mut machine, requests, ahead, |machine, command| {
                        apply(machine, command, &mut reply)
                    });
                },
                criterion::BatchSize::PerIteration,
            );
        });
    }
}

/// A round with one bundle of SETs.
fn round_of(numbers: impl Iterator<Item = u32>) -> Arc<[RoundBundle]> {
    let mut sections = vec![Vec::new(); PARTITIONS];
    for key in numbers.take(ROUND).map(key) {
        redis::pack::put(
            &mut sections[usize::from(key_slot(&key)) * PARTITIONS / usize::from(SLOT_COUNT)],
            &set(&key),
        );
    }
    Arc::from([RoundBundle {
        bytes: Bundle::into_logged(Bundle::encode(ROUND, &sections)),
        handling: Handling::Answer,
    }])
}

fn rounds(criterion: &mut Criterion) {
    let (mut machine, mut reply, mut random) =
        (Kv::new(0..SLOT_COUNT), Vec::new(), fastrand::Rng::with_seed(1));
    (0..KEYS).for_each(|number| apply(&mut machine, &set(&key(number)), &mut reply));
    let all = Vec::from_iter((0..256).map(|_| round_of(std::iter::repeat_with(|| random.u32(..KEYS)))));
    let [(to_worker, shares), (to_owner, results)] = [(); 2].map(|()| mpsc::channel::<Box<dyn Share>>());
    std::thread::spawn(move || {
        shares.iter().try_for_each(|mut share| {
            share.run(&Default::default());
            to_owner.send(share)
        })
    });
    let (mut group, mut next) = (criterion.benchmark_group("round"), all.iter().cycle());
    group.throughput(Throughput::Elements(ROUND as u64));
    for (name, ranges) in
        [("in series", &[][..]), ("on two cores", &[0..PARTITIONS / 2, PARTITIONS / 2..PARTITIONS])]
    {
        group.bench_function(name, |bencher| {
            bencher.iter(|| {
                let round = next.next().expect("a cycle has no end");
                let mut shares = machine.fork(round, ranges).expect("nothing is locked");
                if let Some(second) = shares.pop() {
                    to_worker.send(second).expect("the worker runs");
                    shares[0].run(&Default::default());
                    shares.extend(results.recv());
                }
                machine.take_back(shares);
                apply(&mut machine, &round[0].bytes, &mut reply);
                assert!(reply.ends_with(b"+OK\r\n"));
            });
        });
    }
}

criterion_group!(benches, kv, rounds);
criterion_main!(benches);

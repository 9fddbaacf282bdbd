//! The sorted files of the store, on a simulated disk: what the processor spends to write one, to find a key and to walk.

use std::hint::black_box;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use testkit::shelf::{Entries, Shelf, shelve};

const KEYS: u32 = 100_000;
/// The entries of one walk.
const WALK: usize = 100;

/// Even numbers are in the file, and odd ones lie between them.
fn key(number: u32) -> Vec<u8> {
    format!("key:{number:012}").into_bytes()
}

/// One file, all of which may be in memory.
fn file_of(entries: &Entries) -> Shelf {
    shelve(std::slice::from_ref(entries), u64::MAX, |_key, _value| Ok(()))
}

fn files(criterion: &mut Criterion) {
    let entries: Entries = (0..KEYS).map(|number| (key(2 * number), vec![7; 128])).collect();
    let mut group = criterion.benchmark_group("files");
    group.throughput(Throughput::Elements(KEYS.into()));
    group.sample_size(10).bench_function("write and open", |bencher| bencher.iter(|| file_of(&entries)));

    let shelf = file_of(&entries);
    let saved = shelf.saved();
    assert_eq!(saved.entries_from(b"").count(), entries.len());
    let mut random = fastrand::Rng::with_seed(1);
    let mut keys =
        |odd: u32| -> Vec<Vec<u8>> { (0..4096).map(|_| key(2 * random.u32(..KEYS) + odd)).collect() };
    let (present, absent) = (keys(0), keys(1));
    group.sample_size(100).throughput(Throughput::Elements(1));
    for (name, keys, is_there) in [("get", &present, true), ("get an absent key", &absent, false)] {
        let mut keys = keys.iter().cycle();
        group.bench_function(name, |bencher| {
            bencher.iter(|| assert_eq!(keys.next().and_then(|key| saved.get(key)).is_some(), is_there));
        });
    }
    let mut starts = present.iter().cycle();
    group.throughput(Throughput::Elements(WALK as u64)).bench_function("walk", |bencher| {
        bencher
            .iter(|| starts.next().map(|start| saved.entries_from(start).take(WALK).map(black_box).count()));
    });
}

criterion_group!(benches, files);
criterion_main!(benches);

//! Entries on their way into the log, checksums and all, until the disk has them: one entry for each of many groups.
//!
//! The disk is in memory and takes one copy of a batch. So the processor's caches are warm; behind a real one they are not, see `compare
//! log append`. What valgrind's callgrind counts here is the same on every machine.

use std::path::Path;
use std::time::{Duration, Instant};

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use raft::{EntryId, EntryKind, EntrySpec, GroupId, Index, Term, encode_unsummed, entry_bytes};
use raftlog::{Log, Options};
use testkit::disk::{SimDisk, block_on};

/// As in the server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const COMMAND_BYTES: usize = 256;
const SEGMENT_BYTES: u64 = 8 << 20;
/// A group lets go of its entries after so many.
const COMPACT_EVERY: u64 = 32;
/// So many groups are announced at once, as shards do.
const PREFETCHED_GROUPS: u32 = 16;

struct Adding {
    disk: SimDisk,
    log: Log<SimDisk>,
    groups: u32,
    /// Of every group.
    last: Index,
}

impl Adding {
    fn new(groups: u32) -> Adding {
        let disk = SimDisk::new();
        let options = Options {
            segment_bytes: SEGMENT_BYTES,
            cap_bytes: 16 * SEGMENT_BYTES,
            ..Options::new([1; 16], 0, 1)
        };
        let (log, _) = block_on(Log::open(disk.clone(), Path::new("/log"), options)).expect("an empty disk");
        Adding { disk, log, groups, last: Index(0) }
    }

    /// Adds one entry to each group.
    fn add(&mut self) {
        self.last = self.last.next();
        let id = EntryId::new(Term(1), self.last);
        for number in 1..=self.groups {
            if number % PREFETCHED_GROUPS == 1 {
                let end = (number + PREFETCHED_GROUPS).min(self.groups + 1);
                self.log.prefetch((number..end).map(GroupId));
            }
            let group = GroupId(number);
            let place = self.log.entries_space(group, 1, id, 1, entry_bytes(COMMAND_BYTES));
            let spec = EntrySpec { group, incarnation: 1, id, kind: EntryKind::Command };
            encode_unsummed(place, spec, COMMAND_BYTES, |command| command.fill(7));
            self.log.applied(group, self.last, self.last);
            if (self.last.0 + u64::from(number)).is_multiple_of(COMPACT_EVERY) {
                let visible = self.log.visible(group);
                self.log.compact(group, EntryId::new(Term(1), visible));
            }
        }
    }

    /// Makes them durable, and segments ready for the next.
    fn write(&mut self) {
        self.disk.hold(false);
        self.disk.release_all();
        block_on(self.log.drain()).expect("no disk fails");
        while let Some(job) = self.log.wanted() {
            self.log.prepared(block_on(job.run(&self.disk)));
        }
    }
}

fn log(criterion: &mut Criterion) {
    let mut benches = criterion.benchmark_group("log");
    for groups in [64, 1024] {
        let mut adding = Adding::new(groups);
        benches.throughput(Throughput::Elements(u64::from(groups)));
        benches.bench_function(format!("add to {groups} groups"), |bencher| {
            bencher.iter_custom(|batches| {
                let mut time = Duration::ZERO;
                for _ in 0..batches {
                    adding.disk.hold(true); // it does no more than take the bytes while time is measured
                    let began = Instant::now();
                    adding.add();
                    adding.log.submit();
                    time += began.elapsed();
                    adding.write();
                }
                time
            });
        });
    }
    benches.finish();
}

criterion_group!(benches, log);
criterion_main!(benches);

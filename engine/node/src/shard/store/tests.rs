//! The store without a shard: the tests run its jobs.

use std::time::Duration;

use raft::{GroupId, Index};
use runtime::Disk;
use snapshot::Pager;
use testkit::disk::{SimDisk, block_on};

use super::{ServingLimits, Store, StoreJob, open_snapshots};
use crate::request::Kind;
use crate::shard::fixtures::{Jobs, Parts};

/// A store over a group that leads.
struct Fixture {
    parts: Parts,
    store: Store<SimDisk>,
    jobs: Jobs<StoreJob<SimDisk>>,
}

impl Fixture {
    fn new() -> Fixture {
        let (parts, jobs) = (Parts::leading(), Jobs::new());
        // The files have a disk of their own, so that the log's can be held alone.
        let (disk, dir) = (SimDisk::new(), &parts.turn.settings.snapshots_dir);
        block_on(disk.create_dir(dir)).unwrap();
        let access =
            (Pager::Simulated, ServingLimits { mapped_bytes_max: u64::MAX, checked_at_start_bytes: 0 });
        let machine = |group| parts.groups.new_machine(group);
        let (loader, _) = block_on(open_snapshots(&disk, dir, Vec::new(), &machine, access, true)).unwrap();
        let store = Store::new(&parts.turn, &parts.log, (disk, loader), jobs.background.spawner());
        Fixture { parts, store, jobs }
    }

    fn run(&mut self) {
        for _ in 0..20 {
            self.parts.pass(Duration::from_millis(10));
            let Parts { turn, log, peers, groups, .. } = &mut self.parts;
            self.store.handle_durable(turn, log, groups);
            self.jobs.run().into_iter().for_each(|job| self.store.finish_job(turn, log, peers, groups, job));
            self.store.advance(turn, log, peers, groups, false, |_| false);
        }
    }

    /// Applies a write, and asks for a checkpoint. Returns the write's index.
    fn write_and_ask(&mut self) -> Index {
        self.parts.request(Kind::Write, 1);
        self.run();
        self.store.checkpoint_all(&self.parts.turn, &self.parts.log, &self.parts.groups);
        self.parts.groups[0].raft().applied_index()
    }

    /// Where the log of group 1 is cut, and the entries of its files.
    fn state(&self) -> (Index, Vec<Index>) {
        let files = self.store.checkpoints.files().folder().status();
        let of_group = files.iter().filter(|file| file.name.group == GroupId(1));
        (self.parts.groups[0].raft().compacted().index, of_group.map(|file| file.name.id.index).collect())
    }
}

#[test]
fn the_log_is_cut_and_the_old_file_deleted_only_when_the_new_record_is_durable() {
    let mut fixture = Fixture::new();
    let first = fixture.write_and_ask();
    fixture.run();
    assert_eq!(fixture.state(), (first, vec![first]));

    let second = fixture.write_and_ask();
    fixture.parts.disk.hold(true);
    fixture.run();
    assert_eq!(fixture.state(), (first, vec![first, second]));
    fixture.parts.disk.hold(false);
    fixture.parts.disk.release_all();
    fixture.run();
    assert_eq!(fixture.state(), (second, vec![second]));
}

#[test]
fn no_flush_begins_during_a_stop() {
    let mut fixture = Fixture::new();
    fixture.write_and_ask();
    fixture.parts.turn.is_stopping = true;
    fixture.run();
    assert_eq!(fixture.state(), (Index::ZERO, vec![]));
}

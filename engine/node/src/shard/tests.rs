//! A whole shard, the only one of a cluster of one, on a simulated disk and in simulated time.

use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::Duration;

use raft::{GroupId, Time};
use runtime::Disk;
use snapshot::{Pager, Pause};
use testkit::disk::{SimDisk, block_on};

use super::Shard;
use super::background::Job;
use super::fixtures::{empty_log, machines, settings};
use super::message::ShardMessage;
use super::opening::Opened;
use super::store::{ServingLimits, open_snapshots};
use crate::request::CallAnswer;
use crate::request::{Kind, Outcome};
use machine::call::completion::{Completion, completion};

/// A turn at least this often, as a shard that is awake has.
const STEP: Duration = Duration::from_millis(10);
/// The default of the option.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

struct Alone {
    now: Time,
    disk: SimDisk,
    shard: Shard<SimDisk>,
    background: Vec<Job>,
    /// Whether work beside the turns stands still.
    is_background_held: bool,
    _dir: tempfile::TempDir,
}

impl Alone {
    fn start(groups: u32) -> Alone {
        Alone::start_saving_after(groups, 256 << 20)
    }

    fn start_saving_after(groups: u32, snapshot_after_bytes: u64) -> Alone {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path(), groups, snapshot_after_bytes);
        let disk = SimDisk::new();
        let (log, recovered) = empty_log(&disk, &dir.path().join("log"));
        block_on(disk.create_dir(&settings.snapshots_dir)).unwrap();
        let pause: Pause = Rc::new(|_rest| Box::pin(std::future::ready(())));
        let machine = |group| machines().make(group);
        let serving = ServingLimits { mapped_bytes_max: u64::MAX, checked_at_start_bytes: 0 };
        let access = (Pager::Simulated, serving);
        let opened = open_snapshots(&disk, &settings.snapshots_dir, recovered, &machine, access, true);
        let (loader, groups) = block_on(opened).unwrap();
        let opened = Opened {
            watch: super::log::Watch::default(),
            log,
            disk: disk.clone(),
            loader,
            groups,
            #[cfg(feature = "simulation")]
            losses: Vec::new(),
        };
        let now = Time(1_000_000);
        let clock = Rc::new(move || now);
        let fronts = (super::front::Protocol::default().fronts)(&settings.directory);
        let shard = Shard::new(
            now,
            settings,
            (machines(), &fronts),
            opened,
            Rc::new(|| {}),
            pause,
            (clock, Rc::new(Default::default)),
        );
        let mut alone =
            Alone { now, disk, shard, background: Vec::new(), is_background_held: false, _dir: dir };
        alone.pass(Duration::from_secs(2));
        alone
    }

    fn turn(&mut self, messages: Vec<ShardMessage>) {
        self.shard.turn(self.now, &mut Vec::new(), &mut { messages }).expect("no write fails");
        self.background.extend(self.shard.take_background());
        if self.is_background_held {
            return;
        }
        let mut context = Context::from_waker(Waker::noop());
        self.background.retain_mut(|work| work.as_mut().poll(&mut context).is_pending());
    }

    fn pass(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.now = (self.now + STEP).min(until);
            self.turn(Vec::new());
        }
    }

    fn increment(&mut self) -> Completion<CallAnswer> {
        self.write(b"+".to_vec())
    }

    fn write(&mut self, bytes: Vec<u8>) -> Completion<CallAnswer> {
        let (completer, completion) = completion();
        let deadline = self.now + Duration::from_secs(2);
        let (group, kind) = (GroupId(1), Kind::Write);
        self.turn(vec![ShardMessage::Call(crate::request::calls::Call {
            version: net::ranges::RangeVersion::FIRST,
            group,
            kind,
            deadline,
            bytes,
            completer,
            fallback: None,
            files: None,
            is_urgent: false,
            timeout: Default::default(),
        })]);
        completion
    }

    fn checkpoint_all(&mut self) {
        let Shard { turn, log, groups, store, .. } = &mut self.shard;
        store.checkpoint_all(turn, log, groups);
    }

    fn leads(&self) -> bool {
        self.shard.groups[0].raft().is_leader()
    }

    fn is_healthy(&self) -> bool {
        self.shard.log.is_healthy(self.now, ELECTION_TIMEOUT)
    }
}

#[test]
fn a_leader_whose_disk_hangs_steps_down_and_its_shard_is_unhealthy() {
    let mut alone = Alone::start(2);
    assert!(alone.leads());
    let first = alone.increment();
    alone.pass(STEP * 2);
    assert_eq!(first.wait(), Some((Outcome::Done, 1_u64.to_le_bytes().to_vec())));

    alone.disk.hold(true);
    let second = alone.increment();
    alone.pass(ELECTION_TIMEOUT / 2 - STEP * 2);
    assert!(alone.leads() && alone.is_healthy(), "a slow write is no hung disk");
    alone.pass(STEP * 3);
    assert!(alone.leads() && !alone.is_healthy());
    // The core looks at each of its beats.
    alone.pass(ELECTION_TIMEOUT / 2 + Duration::from_millis(200));
    assert!(!alone.leads(), "who cannot write makes room for another");
    alone.pass(Duration::from_secs(2));
    assert!(!alone.leads() && !alone.is_healthy());
    assert_eq!(second.wait().map(|(outcome, _)| outcome), Some(Outcome::Unknown));

    alone.disk.hold(false);
    alone.disk.release_all();
    alone.pass(Duration::from_secs(3));
    assert!(alone.leads() && alone.is_healthy(), "it was a hiccup of the disk");
    let third = alone.increment();
    alone.pass(STEP * 2);
    assert_eq!(third.wait(), Some((Outcome::Done, 3_u64.to_le_bytes().to_vec())), "the second was kept");
}

#[test]
fn ten_thousand_groups_at_rest_leave_a_shard_one_timer() {
    let mut alone = Alone::start(10_000);
    alone.pass(Duration::from_secs(6));
    let shard = &alone.shard;
    assert_eq!(shard.groups.iter().count(), 10_001, "and the directory");
    assert!(shard.groups.iter().all(|replica| replica.raft().is_leader() && replica.raft().is_quiesced()));
    assert_eq!(shard.groups.deadline(), Time::NEVER, "no group has a deadline");
    assert_eq!(shard.deadline(), shard.next_heartbeat);
    for _ in 0..30 {
        alone.pass(STEP);
        let shard = &alone.shard;
        assert!(shard.groups.are_at_rest());
    }
    let one = alone.increment();
    alone.pass(STEP * 2);
    assert!(one.wait().is_some_and(|(outcome, _)| outcome == Outcome::Done), "and wakes for a request");
    let awake = alone.shard.groups.iter().filter(|replica| !replica.raft().is_quiesced()).count();
    assert_eq!(awake, 1);
}

#[test]
fn what_is_to_be_saved_while_a_save_is_under_way_is_saved_after_it() {
    let mut alone = Alone::start(1);
    let number = alone.shard.groups.number_of(GroupId(1)).expect("its only group");
    let saved = |alone: &Alone| alone.shard.groups[number].raft().compacted().index;
    let applied = |alone: &Alone| alone.shard.groups[number].raft().applied_index();
    let one = alone.increment();
    alone.pass(STEP * 2);
    assert!(one.wait().is_some_and(|(outcome, _)| outcome == Outcome::Done));
    let first = applied(&alone);
    alone.checkpoint_all();
    alone.is_background_held = true;
    alone.pass(STEP * 2);
    drop(alone.increment());
    alone.pass(STEP * 2);
    alone.checkpoint_all();
    assert!(
        saved(&alone) < first && first < applied(&alone),
        "its image is frozen, and another entry applied"
    );
    alone.is_background_held = false;
    alone.pass(STEP * 20);
    assert_eq!(saved(&alone), applied(&alone));
}

#[test]
fn after_a_save_by_hand_the_next_is_due_a_whole_stretch_of_log_later() {
    const COMMAND_BYTES: usize = 16 << 10;
    let mut alone = Alone::start_saving_after(1, 64 * COMMAND_BYTES as u64);
    let number = alone.shard.groups.number_of(GroupId(1)).expect("its only group");
    let mut unsaved_after = |writes: u32, saves: bool| {
        for _ in 0..writes {
            let written = alone.write(vec![0; COMMAND_BYTES]);
            alone.pass(STEP * 2);
            assert!(written.wait().is_some_and(|(outcome, _)| outcome == Outcome::Done));
        }
        if saves {
            alone.checkpoint_all();
            assert_eq!(
                alone.shard.store.lag(&alone.shard.log).slices_per_turn(),
                None,
                "the next round is far"
            );
        }
        alone.pass(Duration::from_secs(2));
        let raft = alone.shard.groups[number].raft();
        raft.applied_index().0 - raft.compacted().index.0
    };
    // With what is written around each, 40 to 50 make a round.
    assert_eq!(unsaved_after(32, true), 0);
    assert_eq!(unsaved_after(32, false), 32, "none is due");
    assert!(unsaved_after(32, false) < 32, "it came by itself");
}

#[test]
fn writes_of_other_threads_are_slowed_as_those_of_clients_are() {
    let mut alone = Alone::start(1);
    let number = alone.shard.groups.number_of(GroupId(1)).expect("its only group");
    let last = alone.shard.groups[number].raft().last();
    alone.shard.turn.pacer.throttle.set_pressure(alone.now, 500);
    alone.shard.turn.pacer.throttle.charge(number, 256 << 10);
    let written = alone.increment();
    assert_eq!(alone.shard.groups[number].raft().last(), last);
    assert!(alone.shard.deadline() <= alone.now + Duration::from_millis(4));
    alone.pass(STEP * 3);
    assert!(written.wait().is_some_and(|(outcome, _)| outcome == Outcome::Done));
}

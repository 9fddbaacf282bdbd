//! Under load a new segment file is filled in pieces.

use raft::{GroupId, HardState, Term, Time};
use raftlog::{DiskSpace, Log, Options, SegmentJob};
use runtime::Disk;
use testkit::disk::{SimDisk, block_on};

use super::harness::{dir, options};

const FILE_BYTES: u64 = 1 << 20;

/// A log whose every batch raises a term.
struct Loaded {
    disk: SimDisk,
    log: Log<SimDisk>,
    term: u64,
}

impl Loaded {
    fn open(disk: SimDisk) -> Loaded {
        let options = Options {
            segment_bytes: FILE_BYTES,
            cap_bytes: 64 * FILE_BYTES,
            segments_ready: 2,
            ..options(1)
        };
        let (log, recovered) = block_on(Log::open(disk.clone(), dir(), options)).expect("it is sound");
        Loaded { disk, log, term: recovered.groups.first().map_or(0, |group| group.hard_state.term.0) }
    }

    /// A new log that has filled half of its third file.
    fn half_way() -> Loaded {
        let mut loaded = Loaded::open(SimDisk::new());
        assert!((0..200).any(|_| loaded.turn() >= FILE_BYTES / 2));
        loaded
    }

    /// Writes a batch, and returns the job that is due.
    fn write(&mut self) -> Option<SegmentJob<<SimDisk as Disk>::File>> {
        self.term += 1;
        self.log.hard_state(GroupId(0), HardState { term: Term(self.term), ..HardState::default() });
        self.log.submit();
        block_on(self.log.drain()).expect("no batch waits for a file");
        self.log.wanted_under_load()
    }

    /// Writes a batch and runs the job that is due. Returns the size of the unfinished file.
    fn turn(&mut self) -> u64 {
        if let Some(job) = self.write() {
            self.log.prepared(block_on(job.run(&self.disk)));
        }
        self.unfinished_bytes()
    }

    fn unfinished_bytes(&self) -> u64 {
        let paths =
            self.disk.paths().into_iter().filter(|path| path.extension().is_some_and(|end| end == "tmp"));
        paths.filter_map(|path| self.disk.bytes(&path)).map(|bytes| bytes.len() as u64).sum()
    }
}

#[test]
fn a_file_grows_in_step_with_the_log() {
    let mut loaded = Loaded::open(SimDisk::new());
    let sizes = Vec::from_iter((0..250).map(|_| loaded.turn() >> 10));
    let steps = Vec::from_iter(sizes.chunk_by(PartialEq::eq));
    assert_eq!(Vec::from_iter(steps.iter().map(|step| step[0])), [0, 128, 256, 384, 512, 640, 768, 896, 0]);
    assert!(
        steps[1..8].iter().all(|step| step.len() >= 30),
        "a piece stands for 32 blocks of the log: {sizes:?}"
    );
    assert_eq!(loaded.log.stats().file_bytes, 3 * FILE_BYTES);
}

#[test]
fn a_file_is_completed_at_once_when_the_load_ends_or_the_disk_gets_tight() {
    let (mut idle, mut tight) = (Loaded::half_way(), Loaded::half_way());
    let job = idle.log.wanted().expect("the rest is due");
    idle.log.prepared(block_on(job.run(&idle.disk)));
    tight.log.set_disk_space(DiskSpace::Tight);
    tight.turn();
    for loaded in [idle, tight] {
        assert_eq!((loaded.unfinished_bytes(), loaded.log.stats().file_bytes), (0, 3 * FILE_BYTES));
    }
}

#[test]
fn half_a_file_counts_as_half_while_its_next_piece_is_written() {
    let mut loaded = Loaded::half_way();
    let before = loaded.log.surplus_bytes();
    let _running = (0..40).find_map(|_| loaded.write()).expect("a piece is due");
    assert_eq!(loaded.log.surplus_bytes() - before, 128 << 10);
}

#[test]
fn half_a_file_outlasts_neither_a_full_disk_nor_a_crash() {
    let mut full = Loaded::half_way();
    full.disk.set_capacity(Some(full.disk.used_bytes()));
    assert!((0..40).any(|_| full.turn() == 0));
    assert_eq!((full.log.stats().segments_failed, full.log.stats().file_bytes), (1, 2 * FILE_BYTES));

    for seed in 0..8 {
        let Loaded { disk, term, .. } = Loaded::half_way();
        disk.crash(seed);
        let again = Loaded::open(disk);
        assert_eq!((again.term, again.unfinished_bytes()), (term, 0));
    }
}

#[test]
fn a_full_disk_gets_a_small_file_if_no_whole_one_fits() {
    let mut full = Loaded::open(SimDisk::new());
    let mut seconds = 0..;
    let mut file_bytes_after = |space, free_bytes: u64, turns| {
        full.disk.set_capacity(Some(FILE_BYTES + free_bytes));
        full.log.set_disk_space(space);
        for second in seconds.by_ref().take(turns) {
            full.log.note_time(Time(second * 1_000_000));
            full.turn();
        }
        full.log.stats().file_bytes - FILE_BYTES
    };
    assert_eq!(file_bytes_after(DiskSpace::Exhausted, 80 << 10, 150), 0, "the last room is spared");
    assert_eq!(file_bytes_after(DiskSpace::Low, FILE_BYTES / 2, 10), 64 << 10);
    assert_eq!(file_bytes_after(DiskSpace::Exhausted, FILE_BYTES / 2, 10), 64 << 10);
    assert_eq!(full.log.stats().segments_ready, 1, "the active segment is used to its end first");
    assert!(full.log.has_room_for_removals(6000));
}

#[test]
fn a_start_on_a_full_disk_takes_a_third_of_the_free_space() {
    let Loaded { disk, .. } = Loaded::open(SimDisk::new());
    let before = disk.used_bytes();
    disk.set_capacity(Some(before + (1200 << 10)));
    assert_eq!(
        Loaded::open(disk).disk.used_bytes() - before,
        400 << 10,
        "a whole file would leave too little"
    );
}

//! The branches of the recovery tables of log, snapshots and groups, and whether the simulation must reach them.

/// Who reaches a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reached {
    /// Some seed of a CI run of the node simulator.
    BySeeds,
    /// Some typed life of such a run.
    ByTypedSeeds,
    /// Some spanning life of such a run.
    BySpanningSeeds,
    /// Some moving life of such a run.
    ByMovingSeeds,
    /// Not by it, and why not; by which test instead.
    Elsewhere(&'static str),
}

use Reached::{BySeeds, Elsewhere};

/// Needs several segments in flight at one crash.
const CRASHES: &str = "tests/it/raftlog/marks.rs: crashes of logs alone reach it";
/// Needs rot that nothing newer replaced: a few seeds in thousands have that.
const HEADERS: &str = "tests/it/raftlog/marks.rs: blocks that are gone reach it";

/// Needs rot in entries that are read after it: a few seeds in thousands have that.
const ENTRIES: &str = "tests/it/rotten.rs: clusters of real processes do that";

/// Needs a change of leader within milliseconds of a rare request.
const FAILOVERS: &str = "tests/it/scripted_sim.rs plays the scripts of failover_scripts.rs";

/// Every mark, where it stands, and who reaches it.
pub const MARKS: &[(&str, Reached)] = &[
    ("log.case1.end", BySeeds),
    ("log.case1.closed", BySeeds),
    ("log.close.listed", BySeeds),
    ("log.close.short", Elsewhere("tests/it/raftlog/marks.rs: logs are closed that are short of segments")),
    ("log.case2.torn", Elsewhere(CRASHES)),
    ("log.case3.torn", Elsewhere(CRASHES)),
    ("log.case3.hole", Elsewhere(HEADERS)),
    ("log.late_hole", BySeeds),
    ("log.case4.torn", Elsewhere(CRASHES)),
    ("log.case4.rot", Elsewhere(HEADERS)),
    ("log.case5.new", BySeeds),
    ("log.case5.rot", Elsewhere(HEADERS)),
    ("log.case6.torn", Elsewhere(CRASHES)),
    ("log.case6.hole", Elsewhere(HEADERS)),
    ("log.case8.loss", Elsewhere(HEADERS)),
    ("log.group_lost", BySeeds),
    ("log.indexed", BySeeds),
    ("log.group_whole", Elsewhere(HEADERS)),
    ("log.put_back", BySeeds),
    ("log.relocated", BySeeds),
    ("log.seam", Elsewhere(HEADERS)),
    ("log.relocated.early", BySeeds),
    ("log.written_early", BySeeds),
    ("log.term_first", BySeeds),
    ("log.stop.rot", BySeeds),
    ("log.torn.again", Elsewhere(CRASHES)),
    ("snapshot.open.live", BySeeds),
    ("snapshot.open.partial", BySeeds),
    ("snapshot.open.unnamed", BySeeds),
    ("backup.reads_superseded", BySeeds),
    ("backup.let_go", BySeeds),
    ("backup.cannot_read", Elsewhere("tests/it/rotten.rs: a leader has lost a file")),
    ("snapshot.receive.resumed", BySeeds),
    ("snapshot.send.several_under_way", BySeeds),
    (
        "snapshot.send.sent_back",
        Elsewhere("snapshot/src/tests/window.rs: frames have checksums, so no link damages a chunk unseen"),
    ),
    ("save.below_lost", BySeeds),
    ("save.overtaken", BySeeds),
    ("save.replaced", Elsewhere("tests/it/scripted_sim.rs plays it: one seed in thousands reaches it")),
    ("save.merges", BySeeds),
    ("save.waits_for_followers", BySeeds),
    ("install.one_of_several_files", BySeeds),
    ("transfer.waits_for_place", BySeeds),
    ("restore.served", BySeeds),
    ("store.reads_files", BySeeds),
    ("store.range_passed", BySeeds),
    ("cache.missed", BySeeds),
    ("read.cold", BySeeds),
    ("apply.cold", BySeeds),
    ("load.hurried", BySeeds),
    ("cache.evicted", BySeeds),
    ("cache.only_verified", BySeeds),
    ("blocks.damaged", BySeeds),
    ("blocks.unreadable", BySeeds),
    ("store.rows_evicted", BySeeds),
    ("store.rows_complete", BySeeds),
    ("store.fill_given_up", BySeeds),
    ("maintenance.waits", BySeeds),
    ("transfer.beside_load", BySeeds),
    ("kv.counts_again", BySeeds),
    ("no_op.read", Reached::ByTypedSeeds),
    ("task.paused", Reached::ByTypedSeeds),
    ("task.answered", Reached::ByTypedSeeds),
    ("decide.plain_write_between", BySeeds),
    ("task.decided", Elsewhere("tests/it/long_work.rs: a long script")),
    ("task.flush_ended", Reached::ByTypedSeeds),
    ("task.replaced", Elsewhere("a snapshot must arrive during long work: few seeds have that")),
    ("locks.parked", Reached::BySpanningSeeds),
    ("locks.wounded", Reached::BySpanningSeeds),
    ("locks.rebuilt", Reached::BySpanningSeeds),
    ("locks.removal_bounded", Reached::BySpanningSeeds),
    ("spans.taken_back", Reached::BySpanningSeeds),
    ("commit.piece", Reached::BySpanningSeeds),
    ("commit.recovered", Reached::BySpanningSeeds),
    ("commit.aborted_by_recovery", Reached::BySpanningSeeds),
    ("range.outdated", Reached::ByMovingSeeds),
    ("range.planned_anew", Reached::ByMovingSeeds),
    ("range.unordered_comes_back", Reached::ByMovingSeeds),
    ("table.retired", Reached::ByMovingSeeds),
    ("table.destroyed", Reached::ByMovingSeeds),
    ("moving.committed", Reached::ByMovingSeeds),
    ("moving.wiped", Reached::ByMovingSeeds),
    ("moving.reported_late", Reached::ByMovingSeeds),
    ("moving.rests", Reached::ByMovingSeeds),
    ("moving.watches", Reached::ByMovingSeeds),
    (
        "moving.given_up",
        Elsewhere("needs groups whose times differ: deadlines_move_between_groups_whose_times_differ"),
    ),
    ("balance.split", Reached::ByMovingSeeds),
    ("balance.merge", Reached::ByMovingSeeds),
    (
        "balance.undone",
        Elsewhere("needs a load that outlasts the trial: a_split_that_lowers_the_rate_is_undone_once"),
    ),
    ("resettling.left", Reached::ByMovingSeeds),
    ("shards.of_peer", Reached::ByMovingSeeds),
    ("waiting.enqueued", Reached::ByTypedSeeds),
    ("waiting.turn_lapsed", Reached::ByTypedSeeds),
    ("cache.filters_loaded", BySeeds),
    ("cache.index_loaded", BySeeds),
    ("save.machine_is_busy", BySeeds),
    ("install.log_restarts", BySeeds),
    ("install.log_kept", BySeeds),
    (
        "install.overtaken",
        Elsewhere("needs an install and the log to meet within a turn: a few seeds in thousands do"),
    ),
    ("read.left_behind", BySeeds),
    ("write.lost_and_retried", BySeeds),
    ("request.claimed", BySeeds),
    ("request.claimed_read", BySeeds),
    ("request.claimed_decided_read", Elsewhere(FAILOVERS)),
    ("request.sent_again", BySeeds),
    ("request.fenced", BySeeds),
    ("watch.inherited", Elsewhere(FAILOVERS)),
    ("setup.awaited_by_leader", Elsewhere(FAILOVERS)),
    ("save.holds_applying", BySeeds),
    ("group.stopped", BySeeds),
    (
        "read.panicked",
        Elsewhere("engine/tests/library/machines.rs: the simulator's machines answer all reads"),
    ),
    ("skip.taken_back", BySeeds),
    ("skip.over", Elsewhere("tests/it/scripted_sim.rs plays it: somebody must decide it")),
    ("stop.cut_short", BySeeds),
    ("stop.log_left", BySeeds),
    ("start.from_snapshot", BySeeds),
    ("start.newcomer", BySeeds),
    (
        "start.term_of_entries",
        Elsewhere(
            "engine/node/src/shard/groups/starting.rs has a test: the power must go in a long turn that installs",
        ),
    ),
    ("start.joining", BySeeds),
    ("start.recovering", BySeeds),
    ("start.snapshot_lost", BySeeds),
    ("start.snapshot_unreadable", BySeeds),
    ("heal.by_peers", Elsewhere(ENTRIES)),
    ("heal.by_snapshot", Elsewhere(ENTRIES)),
    ("heal.scrub_finds", Elsewhere(ENTRIES)),
    ("heal.relocation_finds", Elsewhere("tests/it/raftlog/found.rs: a log moves entries that went bad")),
    ("start.faulted", Elsewhere("no replica of a sound node is faulted: tests of the core")),
];

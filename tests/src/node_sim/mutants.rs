//! Known bugs of nodes, to be injected on purpose (`runtime::mutant!`): the simulation is worth what it catches. The
//! binary `mutants` lives lives with each until one goes wrong.
//!
//! Two bugs are left out. Starting a checkpoint before its last entries are durable does no harm: its record
//! follows those entries in the same log, and a start removes a file without a record (publishing it at once
//! does harm: `save.ahead_of_log`). A backup that trusts a replaced leader is too rare for random runs;
//! `cli/backup/leaders.rs` has tests for it.

use super::{clock_scripts, full_disks, limit_scripts, long_work, redis_scripts, scripts, storage_scripts};
use crate::core_sim::trace::Trace;

/// One bug: its name where it bites, and what it does.
pub const MUTANTS: &[(&str, &str)] = &[
    ("log.acked_before_sync", "a batch counts as durable when its write begins"),
    ("log.durable_out_of_order", "a batch counts as durable before those in front of it"),
    ("log.failed_write_ignored", "a failed write or sync counts as done"),
    ("log.bodies_unverified", "a recovery does not look at checksums of bodies"),
    ("log.stale_batches_accepted", "a recovery takes batches of an earlier use of a segment, or after a gap"),
    ("log.seam_ignored", "entries that were replaced in batches that cannot be read count as the group's"),
    ("log.loss_forgotten", "a replica that lost entries votes as if it had them"),
    (
        "log.relocation_truncates",
        "a recovery takes relocated entries for new ones: what follows them is dropped",
    ),
    ("log.last_batch_dropped", "a recovery forgets the last batch"),
    ("log.damage_taken_for_torn", "a recovery drops what was acknowledged as if it were a torn tail"),
    ("log.torn_taken_for_damage", "a recovery takes a torn tail for damage"),
    ("log.hard_states_not_replayed", "a recovery forgets terms and votes since the checkpoint"),
    (
        "log.segment_reused_early",
        "a segment in which nothing lives is used again before a checkpoint without it is durable",
    ),
    ("log.header_not_read_back", "nobody looks whether a new segment's header is where it was written"),
    ("log.full_for_ever", "after a file could not be made the log stays full"),
    ("snapshot.file_not_synced", "a snapshot gets its name before its bytes are durable"),
    ("snapshot.directory_not_synced", "a snapshot is recorded before its name is durable"),
    ("snapshot.used_files_removed", "an old snapshot goes while it is sent to a peer"),
    ("backup.held_files_removed", "an old snapshot goes while it is read for a backup"),
    ("backup.reads_newest_file", "a backup gets pieces of a newer snapshot than it began to read"),
    ("backup.before_its_begin", "a backup takes whatever snapshot there is, however old"),
    ("restore.deleted_keys_come_back", "a restore takes marks of deleted keys for keys"),
    ("save.published_before_record", "the old snapshot goes before the record of the new one is durable"),
    (
        "save.ahead_of_log",
        "a state is saved, and published at once, with entries that are not yet durable in the own log",
    ),
    ("save.compacts_beyond_snapshot", "the log lets go of more than the snapshot holds"),
    ("install.not_recorded", "an installed snapshot has no record in the log"),
    ("install.keeps_old_state", "an installed snapshot does not replace the state"),
    ("save.merge_forgets_deletes", "merging files drops the marks of keys that a file below still has"),
    ("restore.newest_file_only", "of a snapshot of several files only the newest is loaded"),
    (
        "save.replaced_machine_serves",
        "a machine that came from a peer's snapshot serves the files of an older save",
    ),
    (
        "store.reads_oldest_file",
        "a key that was put out of memory is read from the oldest file, not the newest",
    ),
    ("store.fill_ends_at_a_gap", "a table counts as complete where a block of the files was not in memory"),
    ("read.answers_what_it_missed", "a read is answered though a block it looked for was not in memory"),
    (
        "blocks.unreadable_is_empty",
        "keys in a block of a snapshot that the disk cannot read are answered as if they were not there",
    ),
    (
        "start.unreadable_is_empty",
        "a group whose snapshot cannot be read at a start begins empty, and votes as if it lacked nothing",
    ),
    ("store.evicted_rows_are_lost", "a table counts as complete although keys were put out of it"),
    ("store.flushed_items_dropped", "what a save has written is lost to reads after it"),
    ("types.old_score_stays", "a member that gets a new score keeps its old one, too"),
    ("no_op.before_all_is_applied", "a write is taken for a no-op by a state that lacks writes before it"),
    ("waiting.last_is_first", "blocked clients are served against their order"),
    ("watch.begins_anew", "a later WATCH of a transaction forgets the earlier ones"),
    ("setup.answered_early", "a change of users is answered before all nodes have it"),
    ("evict.takes_lasting_key", "a volatile policy evicts keys without a deadline"),
    ("store.delete_leaves_no_tombstone", "what is deleted after a save comes back at once"),
    ("store.flush_forgets_tombstones", "what is deleted between two saves comes back at a restart"),
    ("store.compaction_keeps_deleted_range", "keys of a deleted range come back when their file is merged"),
    ("store.range_tombstone_dropped_early", "a range tombstone goes while an older file still has its keys"),
    ("store.open_forgets_deleted_ranges", "keys of a deleted range come back at a restart or an install"),
    ("start.refused_is_lost", "a snapshot that the state machine refuses counts as lost, though it is whole"),
    ("apply.unknown_is_skipped", "a replica goes on behind a command that its machine does not know"),
    (
        "skip.promise_forgotten",
        "a node applies an entry at which it had stopped without asking whether all step over it",
    ),
    ("address.first_only", "a node is called at the first address that is known of it, and nowhere else"),
    ("clock.believes_itself", "a leader tells its log what its own clock shows"),
    ("time.stands_still", "a group's time waits for clocks that were set back"),
    ("time.jumps_with_clocks", "a group's time jumps ahead when clocks that were behind are put right"),
    ("decide.before_all_is_applied", "a script runs on a state that lacks writes before it"),
    ("write.wrong_entry_answers", "a writer whose entry was replaced is told that it was applied"),
    ("write.hard_state_forgotten", "terms and votes are not written"),
    ("snapshot.block_unverified", "a block of a snapshot is taken without a look at its checksum"),
    ("write.vote_forgotten", "terms are written without the votes in them"),
    ("read.behind_later_writes", "a read in front of writes is asked elsewhere when the leader steps down"),
    ("read.without_round", "a read is answered without proof that its leader still leads"),
    (
        "level.raised_unprepared",
        "the cluster's feature level rises before all data directories refuse older releases",
    ),
    ("level.not_awaited", "the first clients of a slow cluster are served before it has its feature level"),
    ("request.write_repeated", "a write whose outcome is unknown is asked again"),
    ("request.keeps_its_place", "an answered request stays in the list of those that wait for answers"),
    ("request.return_forgotten", "a way to a leader never becomes free again"),
    ("scripts.text_stays_behind", "a node does not give the text of a script to a new leader"),
    ("scripts.load_stays_with_leader", "SCRIPT LOAD is not replicated"),
    ("stop.leaves_unanswered", "a planned stop does not wait until what was applied is answered"),
    ("task.counts_against_deadline", "requests fail while their group does long work"),
    ("flush.counts_against_deadline", "writes fail while they wait for a flush"),
    ("task.not_told", "a leader does not tell other nodes of its long work"),
    ("screen.forgets_unapplied", "a write is screened as if the entries before it added nothing to its keys"),
    ("speculative.write_passes", "a write goes ahead of the reads before it that may be repeated"),
    (
        "maintenance.fills_memtable",
        "the tombstones of a deleted value or database take memory without a bound",
    ),
    ("room.refuses_removals", "a full disk refuses commands that delete"),
    ("room.no_reserve", "a disk takes writes until no room is left for a flush or a compaction"),
];

/// Scripts that meet bugs which random lives hardly ever do. Without the bug they pass: `tests/it/scripted_sim.rs` plays them, too.
pub const PLAYED: &[(&str, Play)] = &[
    ("save.replaced_machine_serves", scripts::install_before_a_save_is_recorded),
    ("level.raised_unprepared", scripts::a_level_is_raised_while_a_node_sleeps),
    ("level.not_awaited", scripts::the_first_client_of_a_slow_cluster_has_all_commands),
    ("stop.leaves_unanswered", scripts::planned_stops_under_load),
    ("skip.promise_forgotten", scripts::an_entry_is_stepped_over),
    ("read.behind_later_writes", scripts::leaders_step_down_amid_pipelines),
    ("read.without_round", scripts::deposed_leaders_are_read),
    ("waiting.last_is_first", redis_scripts::waiters_keep_their_order),
    ("scripts.text_stays_behind", redis_scripts::scripts_are_not_forgotten),
    ("scripts.load_stays_with_leader", redis_scripts::scripts_are_not_forgotten),
    ("setup.answered_early", redis_scripts::users_hold_on_all_nodes),
    ("evict.takes_lasting_key", redis_scripts::all_replicas_evict_the_same_keys),
    ("task.counts_against_deadline", long_work::long_work_keeps_the_leader),
    ("flush.counts_against_deadline", long_work::writes_wait_for_a_slow_flush),
    ("task.not_told", long_work::long_work_keeps_the_leader),
    ("screen.forgets_unapplied", limit_scripts::a_drain_is_whole_or_nothing),
    ("speculative.write_passes", limit_scripts::long_reads_keep_their_places_in_a_pipeline),
    ("room.refuses_removals", full_disks::full_disks_are_emptied),
    ("room.no_reserve", full_disks::full_disks_are_emptied),
    ("time.stands_still", clock_scripts::time_runs_on_when_all_clocks_step),
    ("time.jumps_with_clocks", clock_scripts::time_runs_on_when_all_clocks_step),
    ("maintenance.fills_memtable", storage_scripts::deleting_takes_bounded_memory),
    ("store.evicted_rows_are_lost", storage_scripts::keys_outgrow_their_memory),
    ("blocks.unreadable_is_empty", storage_scripts::a_block_cannot_be_read),
    ("snapshot.block_unverified", storage_scripts::a_block_rots),
    ("save.ahead_of_log", storage_scripts::saves_overtake_the_log),
    ("log.full_for_ever", storage_scripts::a_segment_cannot_be_made),
    ("write.wrong_entry_answers", storage_scripts::entries_are_replaced_while_their_writers_wait),
    ("address.first_only", scripts::snapshot_for_a_node_that_moved),
];

/// A script.
pub type Play = fn(fastrand::Rng, Trace);

/// Seeds that caught bugs which most lives survive: they are lived first, which saves thousands of lives. Once a change of the nodes'
/// timing has made one useless, its bug is looked for from seed 0 on, and the seed that catches it then belongs here.
/// A bug with the seed of a typed life is looked for among those.
pub const MET_BY: &[(&str, u64)] = &[
    ("types.old_score_stays", 1_000_000_006),
    ("no_op.before_all_is_applied", 1_000_000_021),
    ("log.failed_write_ignored", 74),
    ("log.bodies_unverified", 429),
    ("log.seam_ignored", 237),
    ("log.loss_forgotten", 43),
    ("log.relocation_truncates", 60),
    ("log.damage_taken_for_torn", 43),
    ("log.segment_reused_early", 37),
    ("log.header_not_read_back", 152),
    ("save.merge_forgets_deletes", 92),
    ("store.fill_ends_at_a_gap", 12),
    ("apply.unknown_is_skipped", 25),
    ("decide.before_all_is_applied", 16),
    ("write.vote_forgotten", 37),
    ("watch.begins_anew", 26),
];

//! The scripted tests in the simulation of whole nodes, on many seeds.

use fastrand::Rng;
use ringraft_tests::core_sim::trace::Trace;
use ringraft_tests::node_sim::founding::ROWS;
use ringraft_tests::node_sim::library::{
    cold_keys, growing, lease_times, locks, map_transactions, sharing, updates, watches,
};
use ringraft_tests::node_sim::run;
use ringraft_tests::node_sim::script::Script;
use ringraft_tests::node_sim::{
    balancing_scripts, bundle_scripts, clock_scripts, cold_scripts, compaction_scripts, counting_scripts,
    deadline_scripts, extract_scripts, failover_scripts, full_disks, grey_scripts, group_state_scripts,
    limit_scripts, listener_scripts, message_scripts, moving_scripts, placing_scripts, race_scripts,
    read_scripts, redis_scripts, scripts, spanning_scripts, stage_scripts, storage_scripts, transfer_scripts,
    wrong_disk_scripts,
};
use testkit::needs::{script_seeds, size};

/// The last lines of its trace that a failed script shows.
const TRACED_LINES: usize = 300;

/// Plays a script on some seeds.
fn on_many_seeds(play: impl Fn(Rng, Trace)) {
    for seed in script_seeds(size(3, 15)) {
        if let Err(failure) = run::script(seed, &Trace::silent(), &play) {
            let trace = Trace::aloud(TRACED_LINES);
            let again = run::script(seed, &trace, &play);
            panic!(
                "{}\n{failure:?}, and traced: {}",
                trace.text(),
                if again.is_err() { "the same" } else { "no failure" }
            );
        }
    }
}

fn five(random: Rng, trace: Trace) -> Script {
    Script::begin(random, trace, 5, |_| {})
}

/// What a majority committed is in the next majority, though only one of its nodes has it; the rest catches up.
#[test]
fn one_partition_2b() {
    on_many_seeds(|random, trace| {
        let mut script = five(random, trace);
        let leader = script.leader().unwrap();
        let others: Vec<usize> = (0..5).filter(|machine| *machine != leader).collect();
        let [stays, goes, apart, far] = others[..] else { unreachable!("five nodes") };
        script.cut(&[apart, far]);
        script.put(leader, "k1", "v1");
        assert_eq!(script.get(stays, "k1"), Some(Some("v1".into())));
        script.wait_holds(goes, "k1", Some("v1"));
        for machine in [apart, far] {
            let held = script.holds(machine, "k1");
            script.claim(held.is_none(), "who is apart has heard of a write");
        }
        script.heal();
        script.cut(&[leader, stays]);
        let answered = script.get(leader, "k1");
        script.claim(answered.is_none(), "who lost the majority answers a read");
        let deadline = "the new majority to answer";
        script.wait(deadline, |script| script.get(goes, "k1") == Some(Some("v1".into())));
        script.put(goes, "k1", "changed");
        for machine in [leader, stays] {
            let held = script.holds(machine, "k1");
            script.claim(held.as_deref() == Some("v1"), "the old side has heard of a write");
        }
        script.heal();
        script.put(goes, "k2", "v2");
        for machine in 0..5 {
            script.wait_holds(machine, "k2", Some("v2"));
            script.wait_holds(machine, "k1", Some("changed"));
        }
        script.end();
    });
}

/// A node that was away gets what the others have compacted as a snapshot, with what was deleted gone, and keeps it over a
/// restart; logs stay short.
#[test]
fn one_snapshot_2c() {
    on_many_seeds(|random, trace| {
        let mut script = Script::begin(random, trace, 3, |profile| profile.snapshot_after_bytes = 4 << 10);
        script.put(0, "k1", "v1");
        script.put(0, "k2", "v2");
        for machine in 0..3 {
            script.wait_holds(machine, "k2", Some("v2"));
        }
        let leader = script.leader().unwrap();
        let away = (leader + 1) % 3;
        script.cut(&[away]);
        let (_, had) = script.log(away);
        let value = "x".repeat(500);
        for number in 100..115 {
            script.put(leader, &format!("k{number}"), &value);
        }
        script.delete(leader, "k2");
        let held = script.holds(away, "k100");
        script.claim(held.is_none(), "who is away has heard of a write");
        script.wait("the leader to compact what the other lacks", |script| {
            script.leader().is_some_and(|leader| script.log(leader).0 > had)
        });
        script.heal();
        script.wait_holds(away, "k100", Some(&value));
        script.wait_holds(away, "k114", Some(&value));
        script.wait_holds(away, "k2", None);
        script.wait_holds(away, "k1", Some("v1"));
        let (begins, _) = script.log(away);
        script.claim(begins > had, "it got entries that were compacted: where from?");
        script.restart(away);
        script.wait_holds(away, "k1", Some("v1"));
        script.wait_holds(away, "k114", Some(&value));
        for machine in 0..3 {
            script.wait("short logs", |script| {
                let (begins, applied) = script.log(machine);
                applied.0 - begins.0 <= 20
            });
        }
        script.end();
    });
}

#[test]
fn a_snapshot_is_installed_before_a_save_is_recorded() {
    on_many_seeds(|random, trace| {
        runtime::probe::take_marks();
        scripts::install_before_a_save_is_recorded(random, trace);
        assert!(runtime::probe::take_marks().contains_key("save.replaced"), "it did not come to that");
    });
}

#[test]
fn pipelines_keep_their_order_when_leaders_step_down() {
    on_many_seeds(scripts::leaders_step_down_amid_pipelines);
}

#[test]
fn deposed_leaders_answer_no_stale_reads() {
    on_many_seeds(scripts::deposed_leaders_are_read);
    on_many_seeds(failover_scripts::a_replaced_leader_is_read);
}

#[test]
fn a_planned_stop_under_load_leaves_nobody_unanswered_who_was_applied() {
    on_many_seeds(scripts::planned_stops_under_load);
}

#[test]
fn all_replicas_step_over_the_same_entry() {
    on_many_seeds(scripts::an_entry_is_stepped_over);
}

#[test]
fn a_node_that_moved_gets_a_snapshot() {
    on_many_seeds(scripts::snapshot_for_a_node_that_moved);
}

/// Snapshots of many groups come one after the other. Each second here was a pause of those that found no place, and were asked for again.
#[test]
fn a_node_that_returns_to_many_groups_is_not_kept_waiting() {
    on_many_seeds(|random, trace| {
        let mut script = Script::begin(random, trace, 3, |profile| profile.groups = 40);
        script.put(0, "k", "v");
        let leader = script.leader().unwrap();
        let away = (leader + 1) % 3;
        script.cut(&[away]);
        (0..200).for_each(|number| script.put(leader, &format!("k{number}"), "v"));
        (0..3).filter(|machine| *machine != away).for_each(|machine| script.save(machine));
        script.pass(5_000_000);
        script.heal();
        let took_us = script.wait_has_all(away);
        println!("it had all after {} ms", took_us / 1000);
        script.claim(took_us < 4_000_000, &format!("it took {took_us} us"));
        script.end();
    });
}

#[test]
fn transfer_leader_3b() {
    on_many_seeds(|random, trace| {
        let mut script = five(random, trace);
        for machine in [0, 1, 2, 3, 4, 2, 0] {
            script.lead(machine);
        }
        script.put(3, "k", "v");
        script.end();
    });
}

/// Nodes leave one after the other, come back as others, and have what they must have and nothing more.
#[test]
fn basic_conf_change_3b() {
    on_many_seeds(|random, trace| {
        let mut script = five(random, trace);
        script.lead(0);
        for machine in 1..5 {
            script.remove(machine);
        }
        assert_eq!(script.voters(), 1);
        script.put(0, "k1", "v1");
        script.add(1);
        script.put(0, "k2", "v2");
        script.wait_holds(1, "k1", Some("v1"));
        script.wait_holds(1, "k2", Some("v2"));
        script.add(2);
        script.remove(1);
        script.put(0, "k3", "v3");
        for (key, value) in [("k1", "v1"), ("k2", "v2"), ("k3", "v3")] {
            script.wait_holds(2, key, Some(value));
        }
        script.add(1);
        script.wait_holds(1, "k3", Some("v3"));
        script.remove(1);
        script.add(1);
        script.remove(2);
        script.put(0, "k4", "v4");
        script.wait_holds(1, "k1", Some("v1"));
        script.wait_holds(1, "k4", Some("v4"));
        assert_eq!(script.voters(), 2);
        script.end();
    });
}

/// The leader removes itself; also out of two, where the other must learn that it is alone before the leader is gone.
#[test]
fn conf_change_remove_leader_3b() {
    on_many_seeds(|random, trace| {
        let mut script = five(random, trace);
        script.lead(0);
        script.remove(0);
        script.put(1, "k0", "v0");
        script.add(0);
        script.lead(0);
        script.put(0, "k1", "v1");
        script.wait_holds(0, "k0", Some("v0"));
        for machine in [1, 2, 3] {
            script.remove(machine);
        }
        script.lead(0);
        script.remove(0);
        script.put(4, "k2", "v2");
        script.add(0);
        script.put(0, "k3", "v3");
        for (key, value) in [("k0", "v0"), ("k1", "v1"), ("k2", "v2"), ("k3", "v3")] {
            script.wait_holds(0, key, Some(value));
        }
        script.end();
    });
}

#[test]
fn leadership_follows_the_load() {
    on_many_seeds(scripts::leadership_follows_the_load);
}

/// What a new release adds is in no directory that an older one opens.
#[test]
fn a_level_is_raised_while_a_node_sleeps() {
    on_many_seeds(scripts::a_level_is_raised_while_a_node_sleeps);
}

#[test]
fn the_first_client_of_a_slow_cluster_has_all_commands() {
    on_many_seeds(scripts::the_first_client_of_a_slow_cluster_has_all_commands);
}

#[test]
fn users_hold_on_all_nodes() {
    on_many_seeds(redis_scripts::users_hold_on_all_nodes);
}

#[test]
fn a_returning_node_awaits_the_newest_users() {
    on_many_seeds(redis_scripts::a_returning_node_awaits_the_newest_users);
}

#[test]
fn a_restarted_quorum_awaits_the_users_in_its_log() {
    on_many_seeds(redis_scripts::a_restarted_quorum_awaits_the_users_in_its_log);
}

#[test]
fn writers_wait_for_evictions() {
    on_many_seeds(redis_scripts::writers_wait_for_evictions);
}

#[test]
fn all_replicas_evict_the_same_keys() {
    on_many_seeds(redis_scripts::all_replicas_evict_the_same_keys);
}

#[test]
fn waiters_keep_their_order() {
    on_many_seeds(redis_scripts::waiters_keep_their_order);
}

#[test]
fn scripts_are_not_forgotten() {
    on_many_seeds(redis_scripts::scripts_are_not_forgotten);
}

#[test]
fn a_drain_is_whole_or_nothing() {
    on_many_seeds(limit_scripts::a_drain_is_whole_or_nothing);
}

#[test]
fn long_reads_keep_their_places_in_a_pipeline() {
    on_many_seeds(limit_scripts::long_reads_keep_their_places_in_a_pipeline);
}

#[test]
fn time_runs_on_when_all_clocks_step() {
    on_many_seeds(clock_scripts::time_runs_on_when_all_clocks_step);
}

#[test]
fn keys_outgrow_their_memory() {
    on_many_seeds(storage_scripts::keys_outgrow_their_memory);
}

#[test]
fn a_block_cannot_be_read() {
    on_many_seeds(storage_scripts::a_block_cannot_be_read);
}

#[test]
fn a_block_rots() {
    on_many_seeds(storage_scripts::a_block_rots);
}

#[test]
fn saves_overtake_the_log() {
    on_many_seeds(storage_scripts::saves_overtake_the_log);
}

#[test]
fn the_last_entry_of_a_group_is_lost() {
    on_many_seeds(storage_scripts::the_last_entry_of_a_group_is_lost);
}

#[test]
fn batches_overtake_a_slow_one() {
    on_many_seeds(storage_scripts::batches_overtake_a_slow_one);
}

#[test]
fn the_header_of_a_segment_is_lost() {
    on_many_seeds(storage_scripts::the_header_of_a_segment_is_lost);
}

#[test]
fn entries_are_relocated_before_a_start() {
    on_many_seeds(storage_scripts::entries_are_relocated_before_a_start);
}

#[test]
fn delays_do_not_move_the_time() {
    on_many_seeds(clock_scripts::delays_do_not_move_the_time);
}

#[test]
fn a_key_outlives_its_last_millisecond() {
    on_many_seeds(clock_scripts::a_key_outlives_its_last_millisecond);
}

#[test]
fn a_lease_ends_on_time() {
    on_many_seeds(lease_times::a_lease_ends_on_time);
}

#[test]
fn a_bare_quorum_has_a_clock_that_is_days_behind() {
    on_many_seeds(clock_scripts::a_bare_quorum_has_a_clock_that_is_days_behind);
}

#[test]
fn a_leader_has_a_wrong_clock() {
    on_many_seeds(clock_scripts::a_leader_has_a_wrong_clock);
}

#[test]
fn long_batches_are_torn() {
    on_many_seeds(storage_scripts::long_batches_are_torn);
}

#[test]
fn a_segment_cannot_be_made() {
    on_many_seeds(storage_scripts::a_segment_cannot_be_made);
}

#[test]
fn messages_keep_their_order() {
    on_many_seeds(message_scripts::messages_keep_their_order);
}

#[test]
fn scripts_and_plain_commands_share_a_round() {
    on_many_seeds(failover_scripts::scripts_and_plain_commands_share_a_round);
}

#[test]
fn a_change_of_leader_is_no_event() {
    on_many_seeds(failover_scripts::a_change_of_leader_is_no_event);
}

#[test]
fn a_dead_leader_is_replaced_at_once() {
    on_many_seeds(failover_scripts::a_dead_leader_is_replaced_at_once);
}

#[test]
fn lost_entries_are_proposed_again() {
    on_many_seeds(failover_scripts::lost_entries_are_proposed_again);
}

#[test]
fn clients_of_followers_hear_at_once() {
    on_many_seeds(message_scripts::clients_of_followers_hear_at_once);
}

#[test]
fn unwritten_entries_are_proposed_again() {
    on_many_seeds(failover_scripts::unwritten_entries_are_proposed_again);
}

#[test]
fn listeners_outlive_other_nodes() {
    on_many_seeds(listener_scripts::listeners_outlive_other_nodes);
}

#[test]
fn a_node_that_lags_closes_its_listeners() {
    on_many_seeds(listener_scripts::a_node_that_lags_closes_its_listeners);
}

#[test]
fn a_broken_link_silences_no_listener() {
    on_many_seeds(listener_scripts::a_broken_link_silences_no_listener);
}

#[test]
fn no_side_of_a_partition_silences_a_listener() {
    on_many_seeds(listener_scripts::no_side_of_a_partition_silences_a_listener);
}

#[test]
fn a_node_that_hears_no_leader_closes_its_listeners() {
    on_many_seeds(listener_scripts::a_node_that_hears_no_leader_closes_its_listeners);
}

#[test]
fn a_pong_follows_the_invalidation_of_a_transaction() {
    on_many_seeds(race_scripts::a_pong_follows_the_invalidation_of_a_transaction);
}

#[test]
fn a_new_listener_hears_nothing_old() {
    on_many_seeds(listener_scripts::a_new_listener_hears_nothing_old);
}

#[test]
fn invalidations_keep_up_with_replies() {
    on_many_seeds(listener_scripts::invalidations_keep_up_with_replies);
}

#[test]
fn a_watch_passes_a_replica_that_lags() {
    on_many_seeds(watches::a_watch_passes_a_replica_that_lags);
}

#[test]
fn sentinel_clients_leave_a_node_that_lags() {
    on_many_seeds(listener_scripts::sentinel_clients_leave_a_node_that_lags);
}

#[test]
fn a_gap_outlives_its_sender() {
    on_many_seeds(message_scripts::a_gap_outlives_its_sender);
}

#[test]
fn a_message_needs_a_quorum() {
    on_many_seeds(message_scripts::a_message_needs_a_quorum);
}

#[test]
fn scripts_of_all_nodes_publish_in_the_order_of_their_writes() {
    on_many_seeds(message_scripts::scripts_of_all_nodes_publish_in_the_order_of_their_writes);
}

#[test]
fn a_late_write_is_not_taken() {
    on_many_seeds(failover_scripts::a_late_write_is_not_taken);
}

#[test]
fn a_long_queue_outlasts_its_deadline() {
    on_many_seeds(failover_scripts::a_long_queue_outlasts_its_deadline);
}

#[test]
fn a_read_is_not_repeated_behind_its_write() {
    on_many_seeds(failover_scripts::a_read_is_not_repeated_behind_its_write);
}

#[test]
fn a_read_is_not_repeated_behind_a_given_up_write() {
    on_many_seeds(failover_scripts::a_read_is_not_repeated_behind_a_given_up_write);
}

#[test]
fn a_write_behind_a_snapshot_is_not_repeated() {
    on_many_seeds(failover_scripts::a_write_behind_a_snapshot_is_not_repeated);
}

#[test]
fn a_new_leader_has_the_newest_settings() {
    on_many_seeds(failover_scripts::a_new_leader_has_the_newest_settings);
}

#[test]
fn watches_move_with_the_leadership() {
    on_many_seeds(failover_scripts::watches_move_with_the_leadership);
}

#[test]
fn deleting_takes_bounded_memory() {
    on_many_seeds(storage_scripts::deleting_takes_bounded_memory);
}

#[test]
fn a_version_counts_once_it_is_raised() {
    on_many_seeds(updates::a_version_counts_once_it_is_raised);
}

#[test]
fn an_old_program_joins() {
    on_many_seeds(updates::an_old_program_joins);
}

#[test]
fn a_replica_differs() {
    on_many_seeds(updates::a_replica_differs);
}

#[test]
fn holders_never_overlap() {
    on_many_seeds(locks::holders_never_overlap);
}

#[test]
fn transactions_of_a_map_are_serializable() {
    on_many_seeds(map_transactions::transactions_are_serializable);
}

#[test]
fn a_slow_transaction_of_a_map_gets_its_turn() {
    on_many_seeds(map_transactions::a_slow_transaction_gets_its_turn);
}

#[test]
fn plain_writes_starve_no_transaction() {
    on_many_seeds(map_transactions::plain_writes_starve_no_transaction);
}

#[test]
fn an_expired_reservation_brakes_nobody() {
    on_many_seeds(map_transactions::an_expired_reservation_brakes_nobody);
}

#[test]
fn expired_fields_go_on_all_replicas() {
    on_many_seeds(deadline_scripts::expired_fields_go_on_all_replicas);
}

#[test]
fn a_blocked_reader_claims_an_idle_entry() {
    on_many_seeds(deadline_scripts::a_blocked_reader_claims_an_idle_entry);
}

#[test]
fn a_large_request_outlasts_its_leader() {
    on_many_seeds(stage_scripts::a_large_request_outlasts_its_leader);
}

#[test]
fn a_large_request_outlasts_a_flush() {
    on_many_seeds(stage_scripts::a_large_request_outlasts_a_flush);
}

#[test]
fn a_leader_that_dies_amid_pipelines_is_no_event() {
    on_many_seeds(spanning_scripts::a_leader_that_dies_amid_pipelines_is_no_event);
}

#[test]
fn a_dead_coordinator_leaves_all_or_nothing() {
    on_many_seeds(spanning_scripts::a_dead_coordinator_leaves_all_or_nothing);
}

#[test]
fn keys_come_through_an_extract() {
    on_many_seeds(extract_scripts::keys_come_through_an_extract);
}

#[test]
fn parts_change_beside_an_extract() {
    on_many_seeds(extract_scripts::parts_change_beside_an_extract);
}

#[test]
fn an_extract_has_no_deleted_range() {
    on_many_seeds(extract_scripts::an_extract_has_no_deleted_range);
}

#[test]
fn a_split_outlives_its_extractor() {
    on_many_seeds(extract_scripts::a_split_outlives_its_extractor);
}

#[test]
fn an_extract_is_given_up() {
    on_many_seeds(extract_scripts::an_extract_is_given_up);
}

#[test]
fn caches_outlive_an_extract() {
    on_many_seeds(extract_scripts::caches_outlive_an_extract);
}

#[test]
fn a_split_does_not_await_a_small_disk() {
    on_many_seeds(extract_scripts::a_split_does_not_await_a_small_disk);
}

#[test]
fn keys_come_through_moves() {
    on_many_seeds(moving_scripts::keys_come_through_moves);
}

#[test]
fn waiters_watches_and_code_come_through_moves() {
    on_many_seeds(moving_scripts::waiters_watches_and_code_come_through_moves);
}

#[test]
fn the_commands_on_a_key_keep_their_order_through_a_move() {
    on_many_seeds(moving_scripts::the_commands_on_a_key_keep_their_order_through_a_move);
}

#[test]
fn a_start_writes_no_key_into_the_group_that_it_has_left() {
    on_many_seeds(moving_scripts::a_start_writes_no_key_into_the_group_that_it_has_left);
}

#[test]
fn keys_expire_once_during_moves() {
    on_many_seeds(moving_scripts::keys_expire_once_during_moves);
    // Here keys expire while the last rounds hold the lock.
    run::script(10, &Trace::silent(), moving_scripts::keys_expire_once_during_moves).unwrap();
}

#[test]
fn watches_follow_their_keys() {
    on_many_seeds(moving_scripts::watches_follow_their_keys);
}

#[test]
fn deadlines_move_between_groups_whose_times_differ() {
    on_many_seeds(moving_scripts::deadlines_move_between_groups_whose_times_differ);
}

#[test]
fn a_group_splits_where_that_pays_and_merges_after_its_load() {
    on_many_seeds(balancing_scripts::a_group_splits_where_that_pays_and_merges_after_its_load);
}

#[test]
fn a_split_that_lowers_the_rate_is_undone_once() {
    on_many_seeds(balancing_scripts::a_split_that_lowers_the_rate_is_undone_once);
}

#[test]
fn deleted_keys_stay_away_through_saves_and_starts() {
    on_many_seeds(moving_scripts::deleted_keys_stay_away_through_saves_and_starts);
}

#[test]
fn a_connection_follows_its_keys_to_another_shard() {
    on_many_seeds(balancing_scripts::a_connection_follows_its_keys_to_another_shard);
}

#[test]
fn keys_outlast_changes_of_shards() {
    on_many_seeds(balancing_scripts::keys_outlast_changes_of_shards);
}

#[test]
fn a_node_changes_its_shards_and_its_address_at_once() {
    on_many_seeds(balancing_scripts::a_node_changes_its_shards_and_its_address_at_once);
}

#[test]
fn an_answered_transaction_is_seen() {
    on_many_seeds(race_scripts::an_answered_transaction_is_seen);
}

#[test]
fn a_lost_lock_voids_its_reads() {
    on_many_seeds(race_scripts::a_lost_lock_voids_its_reads);
}

#[test]
fn a_recovery_agrees_with_the_coordinator() {
    on_many_seeds(race_scripts::a_recovery_agrees_with_the_coordinator);
}

#[test]
fn a_new_leader_keeps_what_is_prepared() {
    on_many_seeds(race_scripts::a_new_leader_keeps_what_is_prepared);
}

#[test]
fn a_parked_write_is_not_doubled() {
    on_many_seeds(race_scripts::a_parked_write_is_not_doubled);
}

#[test]
fn crossed_transactions_end_at_once() {
    on_many_seeds(race_scripts::crossed_transactions_end_at_once);
}

#[test]
fn a_lock_waits_for_room_beside_a_parked_request() {
    on_many_seeds(race_scripts::a_lock_waits_for_room_beside_a_parked_request);
}

#[test]
fn a_locked_key_does_not_expire() {
    on_many_seeds(race_scripts::a_locked_key_does_not_expire);
}

#[test]
fn leaders_stay_for_a_long_transaction() {
    on_many_seeds(race_scripts::leaders_stay_for_a_long_transaction);
}

#[test]
fn a_leader_without_a_quorum_proves_no_read() {
    on_many_seeds(race_scripts::a_leader_without_a_quorum_proves_no_read);
}

#[test]
fn a_late_release_holds_up_no_other_connection() {
    on_many_seeds(race_scripts::a_late_release_holds_up_no_other_connection);
}

#[test]
fn a_cache_delays_no_blind_write() {
    on_many_seeds(race_scripts::a_cache_delays_no_blind_write);
}

#[test]
fn a_flush_empties_no_later_cache() {
    on_many_seeds(race_scripts::a_flush_empties_no_later_cache);
}

#[test]
fn time_never_goes_back_between_groups() {
    on_many_seeds(race_scripts::time_never_goes_back_between_groups);
}

#[test]
fn a_backup_ends_with_its_node() {
    on_many_seeds(placing_scripts::a_backup_ends_with_its_node);
}

#[test]
fn a_guest_writes_exactly_once() {
    on_many_seeds(placing_scripts::a_guest_writes_exactly_once);
}

#[test]
fn events_reach_a_node_whatever_it_holds() {
    on_many_seeds(placing_scripts::events_reach_a_node_whatever_it_holds);
}

#[test]
fn a_waiter_at_a_guest_gets_its_element() {
    on_many_seeds(placing_scripts::a_waiter_at_a_guest_gets_its_element);
}

#[test]
fn a_cache_at_a_guest_is_invalidated() {
    on_many_seeds(placing_scripts::a_cache_at_a_guest_is_invalidated);
}

#[test]
fn a_move_to_a_silent_node_takes_no_voter() {
    on_many_seeds(placing_scripts::a_move_to_a_silent_node_takes_no_voter);
}

#[test]
fn a_lost_zone_is_replaced_and_comes_back() {
    on_many_seeds(placing_scripts::a_lost_zone_is_replaced_and_comes_back);
}

#[test]
fn a_replica_that_returns_elects_no_stale_voter() {
    on_many_seeds(placing_scripts::a_replica_that_returns_elects_no_stale_voter);
}

#[test]
fn wait_counts_replicas_and_maxmemory_all_groups() {
    on_many_seeds(placing_scripts::wait_counts_replicas_and_maxmemory_all_groups);
}

#[test]
fn a_transfer_ends_with_its_move() {
    on_many_seeds(transfer_scripts::a_transfer_ends_with_its_move);
}

#[test]
fn a_transfer_ends_with_its_member() {
    on_many_seeds(transfer_scripts::a_transfer_ends_with_its_member);
}

#[test]
fn a_transfer_ends_with_its_group() {
    on_many_seeds(transfer_scripts::a_transfer_ends_with_its_group);
}

#[test]
fn a_transfer_ends_with_its_leadership() {
    on_many_seeds(transfer_scripts::a_transfer_ends_with_its_leadership);
}

#[test]
fn a_transfer_follows_its_replica_to_another_shard() {
    on_many_seeds(transfer_scripts::a_transfer_follows_its_replica_to_another_shard);
}

#[test]
fn an_answer_reaches_no_later_start() {
    on_many_seeds(failover_scripts::an_answer_reaches_no_later_start);
}

#[test]
fn a_turn_outgrows_a_segment() {
    on_many_seeds(storage_scripts::a_turn_outgrows_a_segment);
}

#[test]
fn an_entry_rots_before_it_is_sent() {
    on_many_seeds(storage_scripts::an_entry_rots_before_it_is_sent);
}

#[test]
fn a_long_read_outlasts_its_lease() {
    on_many_seeds(ringraft_tests::node_sim::long_work::a_long_read_outlasts_its_lease);
}

#[test]
fn scripts_keep_their_order_at_a_stopped_replica() {
    on_many_seeds(moving_scripts::scripts_keep_their_order_at_a_stopped_replica);
}

#[test]
fn a_node_follows_a_member_that_it_still_awaits() {
    on_many_seeds(scripts::a_node_follows_a_member_that_it_still_awaits);
}

#[test]
fn a_replica_returns_before_its_predecessor_is_destroyed() {
    on_many_seeds(placing_scripts::a_replica_returns_before_its_predecessor_is_destroyed);
}

#[test]
fn a_write_behind_an_unapplied_one_is_no_no_op() {
    on_many_seeds(failover_scripts::a_write_behind_an_unapplied_one_is_no_no_op);
}

#[test]
fn a_second_watch_keeps_the_first() {
    on_many_seeds(failover_scripts::a_second_watch_keeps_the_first);
}

#[test]
fn a_replica_stops_at_an_unknown_command() {
    on_many_seeds(scripts::a_replica_stops_at_an_unknown_command);
}

#[test]
fn a_tombstone_outlasts_merges_above_its_key() {
    on_many_seeds(storage_scripts::a_tombstone_outlasts_merges_above_its_key);
}

#[test]
fn a_file_cannot_be_read_at_a_start() {
    on_many_seeds(storage_scripts::a_file_cannot_be_read_at_a_start);
}

/// Seeds of each row of the founding notes' table in a test run; `RINGRAFT_FOUNDING_SEEDS` for more.
const SEEDS_PER_ROW: u64 = 2;

#[test]
fn the_cluster_test_of_the_founding_notes_passes() {
    let seeds = std::env::var("RINGRAFT_FOUNDING_SEEDS").map_or(SEEDS_PER_ROW, |text| text.parse().unwrap());
    for row in ROWS {
        let live = |seed| {
            let counts = run::seed_as(seed, &row.profile(), &Trace::silent());
            counts.unwrap_or_else(|failure| panic!("{}: {failure:?}", row.name)).answered
        };
        // A single client may spend most of one life waiting for machines that have lost their power.
        let answered: Vec<u64> = (0..seeds).map(live).collect();
        println!("{}: {answered:?} requests were answered", row.name);
        assert!(answered.iter().sum::<u64>() > 50 * seeds, "{}: too little was done", row.name);
    }
}

#[test]
fn an_older_log_does_not_vote() {
    on_many_seeds(wrong_disk_scripts::an_older_log_does_not_vote);
}

#[test]
fn an_older_directory_does_not_vote() {
    on_many_seeds(wrong_disk_scripts::an_older_directory_does_not_vote);
}

#[test]
fn an_older_log_confirms_no_deposed_leader() {
    on_many_seeds(wrong_disk_scripts::an_older_log_confirms_no_deposed_leader);
}

#[test]
fn an_emptied_folder_loses_nothing() {
    on_many_seeds(wrong_disk_scripts::an_emptied_folder_loses_nothing);
}

#[test]
fn deleted_segments_are_put_back() {
    on_many_seeds(wrong_disk_scripts::deleted_segments_are_put_back);
}

#[test]
fn the_scrub_finds_rot_in_sorted_files() {
    on_many_seeds(wrong_disk_scripts::the_scrub_finds_rot_in_sorted_files);
}

#[test]
fn an_older_volume_does_not_vote() {
    on_many_seeds(wrong_disk_scripts::an_older_volume_does_not_vote);
}

#[test]
fn an_older_copy_does_not_vote() {
    on_many_seeds(wrong_disk_scripts::an_older_copy_does_not_vote);
}

#[test]
fn a_copied_cluster_starts_once_all_have_met() {
    on_many_seeds(wrong_disk_scripts::a_copied_cluster_starts_once_all_have_met);
}

#[test]
fn a_copy_displaces_no_paused_node() {
    on_many_seeds(wrong_disk_scripts::a_copy_displaces_no_paused_node);
}

#[test]
fn a_founder_that_forgot_its_peers_serves_nobody() {
    on_many_seeds(wrong_disk_scripts::a_founder_that_forgot_its_peers_serves_nobody);
}

#[test]
fn a_copy_displaces_no_running_node() {
    on_many_seeds(wrong_disk_scripts::a_copy_displaces_no_running_node);
}

#[test]
fn moves_evict_nothing() {
    on_many_seeds(group_state_scripts::moves_evict_nothing);
}

#[test]
fn the_coldest_keys_of_all_groups_go_first() {
    on_many_seeds(group_state_scripts::the_coldest_keys_of_all_groups_go_first);
}

#[test]
fn all_state_comes_through_each_change() {
    on_many_seeds(group_state_scripts::all_state_comes_through_each_change);
}

#[test]
fn scripts_keep_their_order_when_a_split_parts_their_keys() {
    on_many_seeds(group_state_scripts::scripts_keep_their_order_when_a_split_parts_their_keys);
}

#[test]
fn a_write_at_a_healthy_node_outlasts_the_election_after_a_frozen_disk() {
    on_many_seeds(grey_scripts::a_write_at_a_healthy_node_outlasts_the_election_after_a_frozen_disk);
}

#[test]
fn scripts_keep_their_names_and_their_order() {
    on_many_seeds(group_state_scripts::scripts_keep_their_names_and_their_order);
}

#[test]
fn a_watch_is_parted_with_its_keys() {
    on_many_seeds(group_state_scripts::a_watch_is_parted_with_its_keys);
}

#[test]
fn a_move_outlives_the_flushes_of_one_database() {
    on_many_seeds(group_state_scripts::a_move_outlives_the_flushes_of_one_database);
}

#[test]
fn changes_are_cancelled() {
    on_many_seeds(group_state_scripts::changes_are_cancelled);
}

#[test]
fn all_nodes_name_one_master() {
    on_many_seeds(grey_scripts::all_nodes_name_one_master);
}

#[test]
fn a_slow_disk_or_process_is_avoided() {
    on_many_seeds(grey_scripts::a_slow_disk_or_process_is_avoided);
}

#[test]
fn a_pipeline_waits_once_and_never_passes_a_write_in_doubt() {
    on_many_seeds(grey_scripts::a_pipeline_waits_once_and_never_passes_a_write_in_doubt);
}

#[test]
fn a_return_is_announced_and_settings_are_no_fault() {
    on_many_seeds(grey_scripts::a_return_is_announced_and_settings_are_no_fault);
}

#[test]
fn a_waiting_transfer_lapses() {
    on_many_seeds(grey_scripts::a_waiting_transfer_lapses);
}

#[test]
fn a_sick_node_is_avoided() {
    on_many_seeds(grey_scripts::a_sick_node_is_avoided);
}

#[test]
fn a_snapshot_passes_a_frozen_follower() {
    on_many_seeds(grey_scripts::a_snapshot_passes_a_frozen_follower);
}

#[test]
fn what_has_a_quorum_serves() {
    on_many_seeds(grey_scripts::what_has_a_quorum_serves);
}

#[test]
fn keys_expire_beside_a_stuck_lock() {
    on_many_seeds(grey_scripts::keys_expire_beside_a_stuck_lock);
}

#[test]
fn requests_wait_for_a_holder_that_works() {
    on_many_seeds(grey_scripts::requests_wait_for_a_holder_that_works);
}

#[test]
fn a_followers_read_takes_one_round_trip() {
    on_many_seeds(read_scripts::a_followers_read_takes_one_round_trip);
}

#[test]
fn a_read_waits_for_no_write_of_another_client() {
    on_many_seeds(read_scripts::a_read_waits_for_no_write_of_another_client);
}

#[test]
fn a_read_waits_for_the_commit_of_a_transaction() {
    on_many_seeds(read_scripts::a_read_waits_for_the_commit_of_a_transaction);
}

#[test]
fn a_leader_takes_no_proof_from_before_a_read() {
    on_many_seeds(read_scripts::a_leader_takes_no_proof_from_before_a_read);
}

#[test]
fn one_witness_of_five_is_no_quorum() {
    on_many_seeds(read_scripts::one_witness_of_five_is_no_quorum);
}

#[test]
fn connections_spread_under_load_and_return() {
    on_many_seeds(balancing_scripts::connections_spread_under_load_and_return);
}

#[test]
fn long_work_makes_no_node_slow() {
    on_many_seeds(grey_scripts::long_work_makes_no_node_slow);
}

#[test]
fn pipelines_keep_the_order_of_their_messages() {
    on_many_seeds(group_state_scripts::pipelines_keep_the_order_of_their_messages);
}

#[test]
fn a_confirmed_script_outlives_its_node() {
    on_many_seeds(redis_scripts::a_confirmed_script_outlives_its_node);
}

#[test]
fn an_older_log_of_a_guest_does_not_vote() {
    on_many_seeds(wrong_disk_scripts::an_older_log_of_a_guest_does_not_vote);
}

#[test]
fn an_old_program_joins_as_a_guest() {
    on_many_seeds(updates::an_old_program_joins_as_a_guest);
}

#[test]
fn compactions_outlast_power_cuts() {
    on_many_seeds(compaction_scripts::compactions_outlast_power_cuts);
}

#[test]
fn a_cold_read_holds_up_only_its_connection() {
    on_many_seeds(cold_scripts::a_cold_read_holds_up_only_its_connection);
}

#[test]
fn reads_pass_slowed_writers() {
    on_many_seeds(compaction_scripts::reads_pass_slowed_writers);
}

#[test]
fn writes_load_their_blocks_before_they_commit() {
    on_many_seeds(cold_scripts::writes_load_their_blocks_before_they_commit);
}

#[test]
fn a_transfer_waits_for_a_cold_replay() {
    on_many_seeds(cold_scripts::a_transfer_waits_for_a_cold_replay);
}

#[test]
fn warm_and_cold_writes_outlast_their_leader() {
    on_many_seeds(cold_scripts::warm_and_cold_writes_outlast_their_leader);
}

#[test]
fn reads_do_not_starve_without_a_cache() {
    on_many_seeds(cold_scripts::reads_do_not_starve_without_a_cache);
}

#[test]
fn a_scan_finds_the_keys_of_all_partitions() {
    on_many_seeds(compaction_scripts::a_scan_finds_the_keys_of_all_partitions);
}

#[test]
fn the_first_time_comes_with_the_members() {
    on_many_seeds(clock_scripts::the_first_time_comes_with_the_members);
}

#[test]
fn a_transfer_outlasts_its_receivers_restart() {
    on_many_seeds(compaction_scripts::a_transfer_outlasts_its_receivers_restart);
}

#[test]
fn short_reads_pass_a_long_one() {
    on_many_seeds(compaction_scripts::short_reads_pass_a_long_one);
}

#[test]
fn a_round_tells_waiters_and_watchers() {
    on_many_seeds(bundle_scripts::a_round_tells_waiters_and_watchers);
}

#[test]
fn bundles_keep_their_times() {
    on_many_seeds(bundle_scripts::bundles_keep_their_times);
}

#[test]
fn partitions_draw_alike_on_all_replicas() {
    on_many_seeds(bundle_scripts::partitions_draw_alike_on_all_replicas);
}

#[test]
fn a_connection_has_one_bundle_under_way() {
    on_many_seeds(bundle_scripts::a_connection_has_one_bundle_under_way);
}

#[test]
fn a_round_takes_no_read_without_proof() {
    on_many_seeds(bundle_scripts::a_round_takes_no_read_without_proof);
}

#[test]
fn a_split_loses_no_write_of_a_bundle() {
    on_many_seeds(bundle_scripts::a_split_loses_no_write_of_a_bundle);
}

#[test]
fn writes_load_the_parts_of_large_values() {
    on_many_seeds(cold_scripts::writes_load_the_parts_of_large_values);
}

#[test]
fn impatient_writers_starve_no_transaction() {
    on_many_seeds(map_transactions::impatient_writers_starve_no_transaction);
}

#[test]
fn a_starved_transaction_names_its_key() {
    on_many_seeds(map_transactions::a_starved_transaction_names_its_key);
}

#[test]
fn unfit_scripts_leave_their_bundles() {
    on_many_seeds(bundle_scripts::unfit_scripts_leave_their_bundles);
}

#[test]
fn bundled_scripts_outlast_their_leader() {
    on_many_seeds(bundle_scripts::bundled_scripts_outlast_their_leader);
}

#[test]
fn stores_share_their_commits() {
    on_many_seeds(limit_scripts::stores_share_their_commits);
}

#[test]
fn every_cold_request_holds_up_only_its_connection() {
    on_many_seeds(cold_scripts::every_cold_request_holds_up_only_its_connection);
}

#[test]
fn cold_requests_are_not_doubled() {
    on_many_seeds(cold_scripts::cold_requests_are_not_doubled);
}

#[test]
fn a_killed_cold_script_does_not_run_again() {
    on_many_seeds(cold_scripts::a_killed_cold_script_does_not_run_again);
}

#[test]
fn a_script_in_a_bundle_can_be_killed() {
    on_many_seeds(bundle_scripts::a_script_in_a_bundle_can_be_killed);
}

#[test]
fn bundles_of_scripts_starve_no_request() {
    on_many_seeds(bundle_scripts::bundles_of_scripts_starve_no_request);
}

#[test]
fn requests_wait_for_a_long_round() {
    on_many_seeds(bundle_scripts::requests_wait_for_a_long_round);
}

#[test]
fn a_long_round_outlasts_a_short_deadline() {
    on_many_seeds(bundle_scripts::a_long_round_outlasts_a_short_deadline);
}

#[test]
fn a_long_round_is_logged() {
    let trace = Trace::aloud(usize::MAX);
    run::script(0, &trace, bundle_scripts::a_worker_applies_a_long_write).unwrap();
    let text = trace.text();
    let warnings = Vec::from_iter(text.lines().filter(|line| line.contains("machine 0: WARN")));
    let is_expected = |line: &str| line.contains("applying the log of group 1") && line.contains("took long");
    assert!(matches!(warnings[..], [line] if is_expected(line)), "{warnings:#?}");
}

#[test]
fn cold_calls_hold_up_only_their_program() {
    on_many_seeds(cold_keys::cold_calls_hold_up_only_their_program);
}

#[test]
fn a_kill_ends_no_equal_script() {
    on_many_seeds(cold_scripts::a_kill_ends_no_equal_script);
}

#[test]
fn a_cold_transaction_holds_up_no_group() {
    on_many_seeds(cold_scripts::a_cold_transaction_holds_up_no_group);
}

#[test]
fn a_kill_outlasts_the_attempts_of_its_script() {
    on_many_seeds(spanning_scripts::a_kill_outlasts_the_attempts_of_its_script);
}

#[test]
fn a_merge_waits_without_writing() {
    on_many_seeds(moving_scripts::a_merge_waits_without_writing);
}

#[test]
fn a_slow_disk_aborts_no_transaction() {
    on_many_seeds(cold_scripts::a_slow_disk_aborts_no_transaction);
}

#[test]
fn cold_values_are_freed_in_a_small_cache() {
    on_many_seeds(cold_scripts::cold_values_are_freed_in_a_small_cache);
}

#[test]
fn a_weighed_transaction_holds_up_no_group() {
    on_many_seeds(cold_scripts::a_weighed_transaction_holds_up_no_group);
}

#[test]
fn a_pause_of_the_writes_shortens_the_next_start() {
    on_many_seeds(compaction_scripts::a_pause_of_the_writes_shortens_the_next_start);
}

#[test]
fn cold_keys_are_counted_exactly() {
    on_many_seeds(counting_scripts::cold_keys_are_counted_exactly);
}

#[test]
fn a_count_ends_beside_writers() {
    on_many_seeds(counting_scripts::a_count_ends_beside_writers);
}

#[test]
fn a_long_count_holds_up_only_its_connection() {
    on_many_seeds(counting_scripts::a_long_count_holds_up_only_its_connection);
}

#[test]
fn keys_that_share_a_deadline_expire() {
    on_many_seeds(counting_scripts::keys_that_share_a_deadline_expire);
}

#[test]
fn maxmemory_holds_at_a_node_that_lacks_data() {
    on_many_seeds(counting_scripts::maxmemory_holds_at_a_node_that_lacks_data);
}

#[test]
fn maxmemory_holds_while_slots_move() {
    on_many_seeds(counting_scripts::maxmemory_holds_while_slots_move);
}

#[test]
fn writers_wait_for_cold_evictions() {
    on_many_seeds(counting_scripts::writers_wait_for_cold_evictions);
}

#[test]
fn a_split_onto_full_disks_is_cancelled() {
    on_many_seeds(full_disks::a_split_onto_full_disks_is_cancelled);
}

#[test]
fn a_split_meets_full_disks() {
    on_many_seeds(full_disks::a_split_meets_full_disks);
}

#[test]
fn a_large_transaction_is_weighed_by_all_replicas() {
    on_many_seeds(cold_scripts::a_large_transaction_is_weighed_by_all_replicas);
}

#[test]
fn busy_groups_of_one_shard_take_turns() {
    on_many_seeds(sharing::busy_groups_take_turns);
}

#[test]
fn cold_keys_are_evicted() {
    on_many_seeds(cold_scripts::cold_keys_are_evicted);
}

#[test]
fn passing_reads_starve_no_request() {
    on_many_seeds(cold_scripts::passing_reads_starve_no_request);
}

#[test]
fn maxmemory_holds_after_a_start() {
    on_many_seeds(cold_scripts::maxmemory_holds_after_a_start);
}

#[test]
fn a_blind_transaction_waits_for_no_disk() {
    on_many_seeds(cold_scripts::a_blind_transaction_waits_for_no_disk);
}

#[test]
fn a_kill_between_two_scripts_ends_neither() {
    on_many_seeds(spanning_scripts::a_kill_between_two_scripts_ends_neither);
}

#[test]
fn nothing_is_logged_after_a_damaged_block() {
    on_many_seeds(storage_scripts::nothing_is_logged_after_a_damaged_block);
}

#[test]
fn pages_that_the_system_takes_back_are_loaded_aside() {
    on_many_seeds(cold_scripts::pages_that_the_system_takes_back_are_loaded_aside);
}

#[test]
fn cold_keys_expire_beside_other_requests() {
    on_many_seeds(cold_scripts::cold_keys_expire_beside_other_requests);
}

#[test]
fn a_mass_expiry_reads_each_block_about_once() {
    on_many_seeds(cold_scripts::a_mass_expiry_reads_each_block_about_once);
}

#[test]
fn a_mass_expiry_goes_on_under_steady_requests() {
    on_many_seeds(cold_scripts::a_mass_expiry_goes_on_under_steady_requests);
}

#[test]
fn evictions_pass_left_over_deadlines() {
    on_many_seeds(cold_scripts::evictions_pass_left_over_deadlines);
}

#[test]
fn left_over_deadlines_delay_no_removal() {
    on_many_seeds(cold_scripts::left_over_deadlines_delay_no_removal);
}

#[test]
fn a_mass_expiry_outlasts_its_leader() {
    on_many_seeds(cold_scripts::a_mass_expiry_outlasts_its_leader);
}

#[test]
fn evictions_wait_for_no_expired_key() {
    on_many_seeds(cold_scripts::evictions_wait_for_no_expired_key);
}

#[test]
fn a_mass_expiry_goes_on_under_steady_evictions() {
    on_many_seeds(cold_scripts::a_mass_expiry_goes_on_under_steady_evictions);
}

#[test]
fn a_compaction_of_deleted_keys_is_cancelled() {
    on_many_seeds(compaction_scripts::a_compaction_of_deleted_keys_is_cancelled);
}

#[test]
fn commands_with_many_keys_do_not_load_too_far_ahead() {
    on_many_seeds(cold_scripts::commands_with_many_keys_do_not_load_too_far_ahead);
}

#[test]
fn transactions_of_a_growing_map_span_its_ranges() {
    on_many_seeds(growing::transactions_span_ranges);
}

#[test]
fn a_split_of_a_growing_map_is_cancelled_on_full_disks() {
    on_many_seeds(growing::a_split_is_cancelled_on_full_disks);
}

#[test]
fn locks_of_a_growing_map_guard_other_ranges() {
    on_many_seeds(growing::locks_guard_other_ranges);
}

#[test]
fn watches_ids_and_leases_of_a_growing_map_follow_their_keys() {
    on_many_seeds(growing::watches_ids_and_leases_follow_their_keys);
}

#[test]
fn a_spread_map_becomes_a_growing_map() {
    on_many_seeds(growing::a_spread_map_begins_to_grow);
}

#[test]
fn an_id_of_a_starting_node_stays_used() {
    on_many_seeds(growing::an_id_of_a_starting_node_stays_used);
}

#[test]
fn slow_ranges_of_a_growing_map_are_locked() {
    on_many_seeds(growing::slow_ranges_are_locked);
}

#[test]
fn writes_to_a_growing_map_keep_their_order() {
    on_many_seeds(growing::writes_keep_their_order);
}

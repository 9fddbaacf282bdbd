//! Every metric of a shard, declared once: its field, its kind and its help. See [`super`] for how to add one.

use raftlog::Stats;

use super::{Counter, Gauge, Greatest, Measure, Names, Row, Section, Times};

/// `field: Kind, "help"` is counted where the event happens: `directory.metrics(shard).field.add(1)`. A row with `from`
/// is read from the log's statistics.
macro_rules! metrics {
    ($( $title:literal $about:literal {
        $( $field:ident: $kind:ident $(from |$stats:ident| $read:expr)?, $help:literal; )*
    } )*) => {
        /// What one shard counts and measures.
        #[derive(Default)]
        pub struct ShardMetrics {
            $($( #[doc = $help] pub $field: $kind, )*)*
            /// What `expired_keys` was at the last CONFIG RESETSTAT.
            pub(super) expired_before_reset: Gauge,
        }

        impl ShardMetrics {
            /// Copies the statistics of the shard's log.
            pub(crate) fn record_log(&self, stats: &Stats) {
                $($( $( {
                    let read = |$stats: &Stats| -> <$kind as Measure>::Reading { $read };
                    self.$field.record(read(stats));
                } )? )*)*
            }

            /// The current values of all metrics.
            pub(crate) fn sections(&self) -> Vec<Section> {
                vec![ $( Section { title: $title, about: $about, rows: vec![ $( Row {
                    names: const { &Names {
                        plain: concat!("ringraft_", stringify!($field)),
                        count: concat!("ringraft_", stringify!($field), "_total"),
                        total_us: concat!("ringraft_", stringify!($field), "_us_total"),
                        half_us: concat!("ringraft_", stringify!($field), "_us_p50"),
                        most_us: concat!("ringraft_", stringify!($field), "_us_p99"),
                        seconds: concat!("ringraft_", stringify!($field), "_seconds"),
                    } },
                    help: $help,
                    value: self.$field.value(),
                }, )* ] }, )* ]
            }
        }
    };
}

metrics! {
    "Clients"
    "" {
        clients: Gauge, "connections of clients that are open";
        blocking_commands: Gauge, "blocking commands that are under way";
        blocked_clients: Gauge, "blocking commands that have found nothing and wait";
        tracking_clients: Gauge, "connections with CLIENT TRACKING on";
        tracked_keys: Gauge, "keys that those connections have read and may cache";
        tracked_reads: Gauge, "pairs of such a key and its connection";
        tracked_prefixes: Gauge, "prefixes that connections track";
        paused_clients: Gauge, "connections whose next command waits for the end of CLIENT PAUSE";
        monitors: Gauge, "connections in MONITOR";
        connections_total: Counter, "connections of clients that were accepted";
        rejected_total: Counter, "connections that were turned away: there were too many, or the node was stopping";
        resettled_total: Counter, "connections that went to another shard of this node";
        serving_shards: Gauge, "shards that get the connections of the client port; 0 with one shard or with `--redirect moved`";
        bundles_total: Counter, "requests that carried the commands of several connections";
        rounds_total: Counter, "rounds in which several shards applied bundles";
        round_commands_total: Counter, "commands that the workers of those rounds applied; each key of an MSET counts";
        commands_total: Counter, "commands that were answered, or will be";
        commands_per_second: Gauge, "commands in the last second";
        library_writes_total: Counter, "writes that came through the library's handles, and not as Redis commands";
        error_replies_total: Counter, "error replies of any kind";
        unavailable_replies_total: Counter, "error replies that blame the cluster and not the command: CLUSTERDOWN, TRYAGAIN, TIMEOUT and NOSPACE";
        received_bytes_total: Counter, "bytes received from clients";
        sent_bytes_total: Counter, "bytes sent to clients";
        received_bytes_per_second: Gauge, "bytes received from clients in the last second";
        sent_bytes_per_second: Gauge, "bytes sent to clients in the last second";
        channels: Gauge, "channels that clients have subscribed to, counted once on each shard that has a subscriber";
        patterns: Gauge, "patterns that clients have subscribed to, counted like channels";
        shard_channels: Gauge, "channels of SSUBSCRIBE, counted like channels";
        hits_total: Counter, "keys that reads have found. GET and MGET count at the client's node, and other reads at the leader";
        misses_total: Counter, "keys that reads did not find";
        keys: Gauge, "keys in all groups, as far as this node knows. A program's own state machine has none";
        keys_led: Gauge, "keys in the groups that this node leads";
        expired_keys: Gauge, "keys that have expired since the node's start";
        evicted_keys: Gauge, "keys that were evicted since the start";
        expired_fields: Gauge, "fields of hashes that have expired since the start";
        expiring_keys: Gauge, "keys that have a deadline";
        awaited_keys: Gauge, "keys on which blocked clients of any node wait";
        awaited_streams: Gauge, "streams on which an XREADGROUP waits";
        time_ahead_ms_max: Greatest, "how far a group's time is ahead of the clocks, after those were set back";
        libraries: Greatest, "libraries of functions";
        functions: Greatest, "functions in those libraries";
        groups_over_share: Gauge, "groups that are above their even share of `maxmemory` and have keys to evict";
        dataset_bytes: Gauge, "the size that all keys would have in memory, which `maxmemory` limits";
    }
    "Transactions over groups"
    "A node coordinates the transactions of its own clients, and has the locks of the groups that it leads." {
        transactions_total: Counter, "transactions that this node has coordinated to their end. One transaction carries many requests";
        transaction_requests_total: Counter, "requests that those transactions have carried";
        transaction_retries_total: Counter, "transactions that began anew, because an older one or a new leader had ended their locks";
        transactions_recovered_total: Counter, "transactions that this node has ended in the place of their coordinator";
        open_transactions: Gauge, "transactions that this node coordinates or recovers now";
        transaction_parts: Gauge, "transactions that hold locks or are remembered, once for each group";
        locked_keys: Gauge, "keys that are locked; the lock of a whole group counts as one";
        stuck_keys: Gauge, "locked keys that have waited 1.5 s for the outcome of their transaction, because another of its groups has no quorum";
        parked_requests: Gauge, "requests that wait for a lock";
        lock_waits_total: Counter, "times that a request has waited for a lock";
    }
    "Times"
    "Each of these has a count, a sum in microseconds, a median and a 99th percentile. The last two are rounded up to a power of two. `/metrics` has them as histograms." {
        commit: Times, "a write, from when its leader's node received it until it was committed and applied there: the latency that its client sees, without the network";
        read: Times, "a read, from when it was received until it was answered";
        sync: Times from |stats| (stats.write_spread, stats.written.total_us), "a write of the log, from issue to durable: the disk";
        apply: Times, "what a turn of a shard spends on applying entries and answering reads";
    }
    "Other nodes"
    "" {
        raft_messages_total: Counter, "Raft messages sent to other nodes. Idle groups send none";
        beats_total: Counter, "heartbeats sent to other nodes";
        links_damaged_total: Counter, "connections of peers that were closed for invalid data. Either the network damages packets, or another program connects to the peer port";
    }
    "Batches"
    "A batch is one write with the entries of all groups of a turn. More records in a batch mean fewer syncs for each request." {
        log_batches_total: Counter from |stats| stats.batches, "batches handed to the disk";
        log_records_total: Counter from |stats| stats.records, "records in those batches";
        log_written_bytes_total: Counter from |stats| stats.bytes, "bytes in those batches, with headers and padding";
        log_in_flight: Gauge from |stats| stats.in_flight as u64, "batches on their way to the disk now, at most 4 for each shard";
        log_unsynced_bytes: Gauge from |stats| stats.unsynced_bytes, "bytes that are not durable yet. At 8 MiB a shard takes no more requests";
        log_wait_us_total: Counter from |stats| stats.waited.total_us, "time from the first record of each batch until its write began. If the mean is much longer than a turn, the disk is the limit";
        log_wait_us_max: Greatest from |stats| stats.waited.longest_us, "the longest wait of a batch before it was issued";
        log_writes_total: Counter from |stats| stats.written.count, "writes that have ended";
        log_write_us_total: Counter from |stats| stats.written.total_us, "time from the beginning of each write until it was durable. If the mean rises, another program uses the disk, or the disk is failing";
        log_write_us_max: Greatest from |stats| stats.written.longest_us, "the longest write";
        log_write_us_le_32_total: Counter from |stats| stats.write_spread.within(0), "writes that took at most 32 microseconds";
        log_write_us_le_128_total: Counter from |stats| stats.write_spread.within(2), "writes that took at most 128 microseconds";
        log_write_us_le_512_total: Counter from |stats| stats.write_spread.within(4), "writes that took at most 512 microseconds";
        log_write_us_le_2048_total: Counter from |stats| stats.write_spread.within(6), "writes that took at most 2 ms";
        log_write_us_le_8192_total: Counter from |stats| stats.write_spread.within(8), "writes that took at most 8 ms";
        log_write_us_le_32768_total: Counter from |stats| stats.write_spread.within(10), "writes that took at most 33 ms";
        log_write_us_le_131072_total: Counter from |stats| stats.write_spread.within(12), "writes that took at most 131 ms";
        log_write_us_le_524288_total: Counter from |stats| stats.write_spread.within(14), "writes that took at most half a second. A longer write can make other nodes elect a new leader";
        log_ack_us_total: Counter from |stats| stats.acked.total_us, "time from the beginning of each write until it and all earlier ones were durable. If that is far above `log_write_us_total`, single slow writes hold up the others";
        log_ack_us_max: Greatest from |stats| stats.acked.longest_us, "the longest time until a batch and all before it were durable";
        log_fdatasync: Gauge, "shards that sync by fdatasync, and not by O_DSYNC. Each start measures which way is faster";
    }
    "Segments and room"
    "" {
        disk_free_bytes: Greatest, "free space on the disk of the data directory, as of at most 10 seconds ago";
        log_rolls_total: Counter from |stats| stats.rolls, "segments that the log has begun";
        log_stalls_total: Counter from |stats| stats.stalled.count, "batches that had to wait for a segment. If this grows, the log is full, or the disk makes segments more slowly than they are filled";
        log_stall_us_total: Counter from |stats| stats.stalled.total_us, "time that batches have waited for a segment, including a wait that still lasts";
        log_stall_us_max: Greatest from |stats| stats.stalled.longest_us, "the longest wait for a segment";
        log_segments_failed_total: Counter from |stats| stats.segments_failed, "segments that could not be made, for example on a full disk. The node logs the reason, and tries again after a second";
        log_segments_live: Gauge from |stats| stats.segments_live as u64, "segments with entries that may still be needed";
        log_segments_ready: Gauge from |stats| stats.segments_ready as u64, "empty segments that are ready for use";
        log_segments_freed_total: Counter from |stats| stats.segments_freed, "segments that became free";
        log_file_bytes: Gauge from |stats| stats.file_bytes, "the size of all segment files";
        log_live_bytes: Gauge from |stats| stats.live_bytes, "the size of the entries that are still needed. A few old entries can keep many segments, and are moved once the log is half full";
        log_full: Gauge from |stats| u64::from(stats.is_full), "shards whose log takes no entries, because it is at its cap or the disk is full";
        log_relocations_total: Counter from |stats| stats.relocations, "reads of entries that were moved out of old segments";
        log_relocated_bytes_total: Counter from |stats| stats.relocated_bytes, "bytes of those entries. If they are near half of all written bytes, the log's cap is too small";
        log_checkpoints_total: Counter from |stats| stats.checkpoints, "checkpoints of the log that have begun";
        log_checkpoint_bytes_total: Counter from |stats| stats.checkpoint_bytes, "bytes of those checkpoints, with their lists of needed entries";
        log_checkpoint_us_total: Counter from |stats| stats.checkpointed.total_us, "time from the beginning of each checkpoint until it was durable. Segments become free only then";
        log_checkpoint_us_max: Greatest from |stats| stats.checkpointed.longest_us, "the longest checkpoint";
    }
    "Reads of the log"
    "" {
        log_cache_hits_total: Counter from |stats| stats.cache_hits, "times that entries for a peer or for the state machine were in memory";
        log_cache_misses_total: Counter from |stats| stats.cache_misses, "times that entries were read from the disk, because a follower lags or the node has just started";
        log_read_bytes_total: Counter from |stats| stats.read_bytes, "bytes read from segments, for any reason";
        log_cache_bytes: Gauge from |stats| stats.cache_bytes, "the size of the cache of entries";
        log_damaged_reads_total: Counter from |stats| stats.damaged_reads, "reads that gave other bytes than were written. The node heals from its peers, but replace the disk";
        log_failed_reads_total: Counter from |stats| stats.failed_reads, "reads that the disk has refused, and that were tried again";
        log_group_losses_total: Counter from |stats| stats.group_losses, "times that a group gave up entries that cannot be read, and began to heal";
        log_damages_total: Counter from |stats| stats.damages, "damaged pieces that the scrub has found. Replace the disk if there is one";
        log_scrubbed_bytes_total: Counter from |stats| stats.scrubbed_bytes, "bytes that the scrub read";
        log_scrub_passes_total: Counter from |stats| stats.scrub_passes, "complete passes of the scrub";
        log_scrub_pass_bytes: Gauge from |stats| stats.scrub_pass_bytes, "the part of `log_live_bytes` that the present pass has read";
        log_scrub_age_us_max: Greatest from |stats| stats.scrub_age_us, "time since the end of the last pass, or since the start. At twice `--scrub-every` the disk is too busy for the scrub";
    }
    "The last start"
    "" {
        log_recovery_read_bytes: Gauge from |stats| stats.recovery.bytes_read, "bytes of the log that the start has read. It reads far more after a crash than after a planned stop";
        log_recovery_torn_bytes: Gauge from |stats| stats.recovery.torn_tail_bytes, "bytes of batches behind a torn one, never acknowledged, and dropped";
        log_recovery_losses: Gauge from |stats| stats.recovery.losses as u64, "pieces that were durable and could not be read. Replace the disk if there is one";
        log_recovery_groups_lost: Gauge from |stats| stats.recovery.groups_lost as u64, "groups that had entries in those pieces, and heal from their peers";
        log_recovery_survey_us_max: Greatest from |stats| stats.recovery.phases.survey_us, "time to open and sync all files";
        log_recovery_read_us_max: Greatest from |stats| stats.recovery.phases.read_us, "time to read the log";
        log_recovery_replay_us_max: Greatest from |stats| stats.recovery.phases.replay_us, "time to rebuild the groups' logs from it";
        log_recovery_write_us_max: Greatest from |stats| stats.recovery.phases.write_us, "time to write the first segment of this start";
    }
    "Snapshots"
    "These count the steps of a snapshot's life, in their order. `RINGRAFT_LOG=info,ringraft::snapshots=debug` leaves a line for each, with group and entry. If snapshots get stuck, look for the first count that falls behind." {
        snapshots_due_total: Counter, "1: a group was due to be saved, because its log had grown or was damaged, or by request";
        snapshots_frozen_total: Counter, "2: its state was frozen, at an entry that is applied and durable";
        snapshots_written_total: Counter, "3: its file was complete. If this falls behind step 2, saves fail, and the node logs why";
        snapshots_published_total: Counter, "4: the log's record of that file was durable. This waits while followers still need the entries";
        snapshots_shortened_total: Counter, "5: the entries that the snapshot replaces were dropped";
        snapshots_offered_total: Counter, "6: a leader offered a snapshot to a follower that was too far behind for its log";
        snapshots_sending_total: Counter, "7: its file was opened to be sent";
        snapshots_receiving_total: Counter, "8: a follower began to receive one";
        snapshots_loaded_total: Counter, "9: all of it had arrived and was verified. If this falls behind step 8, transfers break or bring damaged data";
        snapshots_installed_total: Counter, "10: it had become the follower's state, and the record of that was durable";
        snapshots_collected_total: Counter, "11: files that were no longer needed were deleted";
        last_backup_timestamp_seconds: Greatest, "when the newest complete `ringraft backup` began, in seconds since 1970; 0: there was none";
    }
    "States"
    "Keys that are not saved yet are in memory. Where more is saved than `--state-memory-mib` holds, reads look into the files, block by block." {
        states_bytes: Gauge, "memory of the groups' states: the keys that are not saved yet, and up to `--state-memory-mib` of the others";
        blocks_bytes: Gauge, "the parts of snapshot files that are in memory, up to about `--mapped-memory-mib`";
        files_scrubbed_bytes_total: Counter, "bytes of sorted files that the regular scrub has verified";
        files_damaged_total: Counter, "sorted files that it has found damaged or missing";
        blocks_brought_total: Counter, "blocks of about 16 KiB that were read and verified";
        blocks_hits_total: Counter, "lookups of a key in sorted files that needed no block loaded, approximately";
        blocks_misses_total: Counter, "lookups that did; a GET counts once for each file from which it loads a block";
        blocks_reclaimed_total: Counter, "blocks whose pages the system was found to have taken back. It grows while memory is short";
        blocks_waits_total: Counter, "loads of blocks that requests or entries of a group have waited for. If this grows while `blocks_bytes` is at its limit, give the node more memory";
    }
    "Read snapshots"
    "These are the snapshots and transactions of a program's `Map`." {
        read_snapshots: Gauge, "the revisions that are open on this node";
        read_snapshot_oldest_seconds: Greatest, "the age of the oldest. If this keeps growing, the program has forgotten one";
        read_snapshots_memory_bytes: Gauge, "memory that only they keep";
        read_snapshots_disk_bytes: Gauge, "files that only they keep";
        read_snapshots_revoked_total: Counter, "revisions that the node has revoked, because they kept too much";
    }
    "Compactions"
    "Flushes write sorted files, and compactions merge them. The bytes of both over `log_written_bytes_total` tell how much they write for each byte of the log, which compression can bring below 1." {
        files_bytes: Gauge, "the size of the sorted files that hold the groups' keys";
        files_plain_bytes: Gauge, "about the size that they would have without compression";
        flushed_bytes_total: Counter, "bytes of the files that flushes have written";
        compacted_bytes_total: Counter, "bytes of the files that compactions have written";
        extracted_bytes_total: Counter, "bytes of the files on which splits have founded their new groups";
        compaction_debt_bytes: Gauge, "bytes that running and due compactions have still to read, before compression";
        sorted_runs_max: Greatest, "the most runs of sorted files that a group has. Above 20 writers are slowed";
        writes_slowed_us_total: Counter, "time for which leaders took no writes, so that flushes and compactions keep up. If this grows steadily, the disk or the cores are the limit";
    }
}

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
        blocked_clients: Gauge, "those of them that have found nothing and wait";
        tracking_clients: Gauge, "connections with CLIENT TRACKING on";
        tracked_keys: Gauge, "keys that those connections have read and may cache";
        tracked_reads: Gauge, "pairs of such a key and its connection";
        tracked_prefixes: Gauge, "prefixes that connections track";
        paused_clients: Gauge, "connections whose next command waits for the end of CLIENT PAUSE";
        monitors: Gauge, "connections in MONITOR";
        connections_total: Counter, "connections of clients that were accepted";
        rejected_total: Counter, "connections that were turned away: there were too many, or the node was stopping";
        resettled_total: Counter, "connections that went to another shard of this node, after groups had split or merged";
        commands_total: Counter, "commands that were answered, or will be";
        commands_per_second: Gauge, "the same in the last second";
        received_bytes_total: Counter, "bytes received from clients";
        sent_bytes_total: Counter, "bytes sent to clients";
        received_bytes_per_second: Gauge, "bytes received from clients in the last second";
        sent_bytes_per_second: Gauge, "bytes sent to clients in the last second";
        channels: Gauge, "channels that clients have subscribed to; a channel counts once on each shard that has a subscriber";
        patterns: Gauge, "the same of patterns";
        shard_channels: Gauge, "the same of the channels of SSUBSCRIBE";
        hits_total: Counter, "keys that reads found; GET and MGET count at the client's node, other reads once each at the leader";
        misses_total: Counter, "keys that they did not find";
        keys: Gauge, "keys in the states of this node: of all groups, as far as they are applied here; none of a state machine that is not ours";
        keys_led: Gauge, "the same of the groups that it leads";
        expired_keys: Gauge, "keys that the states of this node have removed since its start as they had expired";
        evicted_keys: Gauge, "the same of keys that were evicted";
        expired_fields: Gauge, "the same of fields of hashes that had expired";
        expiring_keys: Gauge, "keys that have a deadline";
        awaited_keys: Gauge, "keys on which blocked clients of any node wait";
        awaited_streams: Gauge, "those of them on which an XREADGROUP waits";
        time_ahead_ms_max: Greatest, "how far a group's time is ahead of the clocks, since those were set back; below feature level 3 no key expires meanwhile";
        libraries: Greatest, "libraries of functions";
        functions: Greatest, "functions in them";
        groups_over_share: Gauge, "groups that are above their even share of `maxmemory` and have keys to evict";
        dataset_bytes: Gauge, "what all keys would take in memory: what `maxmemory` limits";
    }
    "Transactions over groups"
    "A node coordinates the transactions of its own clients, and has the locks of the groups that it leads." {
        transactions_total: Counter, "transactions that this node has coordinated to their end; one carries many requests";
        transaction_requests_total: Counter, "the requests that they carried";
        transaction_retries_total: Counter, "transactions that began anew, because an older one or a new leader had ended their locks";
        transactions_recovered_total: Counter, "transactions that this node has ended in the place of their coordinator";
        open_transactions: Gauge, "transactions that it coordinates or recovers now";
        transaction_parts: Gauge, "transactions that hold locks or are remembered, once for each group";
        locked_keys: Gauge, "keys that are locked; the lock of a whole group counts as one";
        stuck_keys: Gauge, "those of them that have waited 1.5 s for the outcome of their transaction: another of its groups has no quorum";
        parked_requests: Gauge, "requests that wait for a lock";
        lock_waits_total: Counter, "how often a request has had to wait for one";
    }
    "Times"
    "Each with a count, the sum of all in microseconds, and the times that half of them and 99 of 100 were within, up to the next power of two. `/metrics` has them as histograms." {
        commit: Times, "a write, from when its leader's node received it until it was committed and applied there: what its client waits for, less the way";
        read: Times, "a read, from when it was received until it was answered";
        sync: Times from |stats| (stats.write_spread, stats.written.total_us), "a write of the log, from issue to durable: the disk";
        apply: Times, "what a turn of a shard spends on applying entries and answering reads";
    }
    "Other nodes"
    "" {
        raft_messages_total: Counter, "messages of groups sent to other nodes: none while all groups rest";
        beats_total: Counter, "signs of life sent to other nodes";
        links_damaged_total: Counter, "connections with peers that were closed because something came that no sound node sends: a network or a machine damages what passes, or a stranger has found the port";
    }
    "Batches"
    "One batch is one write, for all groups of a turn. `records / batches` and `written_bytes / batches` say how well that works." {
        log_batches_total: Counter from |stats| stats.batches, "batches handed to the disk";
        log_records_total: Counter from |stats| stats.records, "records in them";
        log_written_bytes_total: Counter from |stats| stats.bytes, "bytes in them, headers and padding included";
        log_in_flight: Gauge from |stats| stats.in_flight as u64, "batches on their way to the disk now, at most 4 for each shard";
        log_unsynced_bytes: Gauge from |stats| stats.unsynced_bytes, "bytes not durable yet; at 8 MiB a shard takes nothing more";
        log_wait_us_total: Counter from |stats| stats.waited.total_us, "time from a batch's first record to its being issued, over `batches_total`; much more than a turn: the disk keeps 4 batches under way and is the limit";
        log_wait_us_max: Greatest from |stats| stats.waited.longest_us, "the longest";
        log_writes_total: Counter from |stats| stats.written.count, "writes that have ended";
        log_write_us_total: Counter from |stats| stats.written.total_us, "time from issue to durable, over `writes_total`: the disk, as the log meets it; higher than it was: another one is at the disk, or it ages";
        log_write_us_max: Greatest from |stats| stats.written.longest_us, "the longest";
        log_write_us_le_32_total: Counter from |stats| stats.write_spread.within(0), "writes that took at most 32 microseconds";
        log_write_us_le_128_total: Counter from |stats| stats.write_spread.within(2), "at most 128, those above included";
        log_write_us_le_512_total: Counter from |stats| stats.write_spread.within(4), "at most 512";
        log_write_us_le_2048_total: Counter from |stats| stats.write_spread.within(6), "at most 2 ms";
        log_write_us_le_8192_total: Counter from |stats| stats.write_spread.within(8), "at most 8 ms";
        log_write_us_le_32768_total: Counter from |stats| stats.write_spread.within(10), "at most 33 ms";
        log_write_us_le_131072_total: Counter from |stats| stats.write_spread.within(12), "at most 131 ms";
        log_write_us_le_524288_total: Counter from |stats| stats.write_spread.within(14), "at most half a second; what is missing to `writes_total` took longer, as long as makes others campaign";
        log_ack_us_total: Counter from |stats| stats.acked.total_us, "time from issue until the batch and all before it are durable, over `batches_total`; much more than `write_us_total`: single writes hold up those behind them";
        log_ack_us_max: Greatest from |stats| stats.acked.longest_us, "the longest";
        log_fdatasync: Gauge, "shards that write and then call fdatasync; the others write with O_DSYNC. Each start measures which is faster";
    }
    "Segments and room"
    "" {
        log_rolls_total: Counter from |stats| stats.rolls, "segments begun";
        log_stalls_total: Counter from |stats| stats.stalled.count, "batches that had to wait because no segment was ready; more than none: the log is full, or the disk makes segments more slowly than they are written: a larger cap, or a faster disk";
        log_stall_us_total: Counter from |stats| stats.stalled.total_us, "how long; the wait that lasts is counted as it goes";
        log_stall_us_max: Greatest from |stats| stats.stalled.longest_us, "the longest";
        log_segments_failed_total: Counter from |stats| stats.segments_failed, "segments that could not be made: the disk is full, or refuses; the node's log says why. Each is tried again after a second";
        log_segments_live: Gauge from |stats| stats.segments_live as u64, "segments that hold what may be needed";
        log_segments_ready: Gauge from |stats| stats.segments_ready as u64, "segments ready to be begun";
        log_segments_freed_total: Counter from |stats| stats.segments_freed, "segments that became free";
        log_file_bytes: Gauge from |stats| stats.file_bytes, "what all segment files take";
        log_live_bytes: Gauge from |stats| stats.live_bytes, "what the entries take that are needed; far below `segments_live`: a few old entries hold them, and are moved once the log is half full";
        log_full: Gauge from |stats| u64::from(stats.is_full), "shards whose log takes no entries: at its cap, or the disk is full";
        log_relocations_total: Counter from |stats| stats.relocations, "reads of entries to be moved out of old segments";
        log_relocated_bytes_total: Counter from |stats| stats.relocated_bytes, "what was moved; as much as `written_bytes_total` less this: half of what is written is for room, give the log a larger cap";
        log_checkpoints_total: Counter from |stats| stats.checkpoints, "checkpoints begun";
        log_checkpoint_bytes_total: Counter from |stats| stats.checkpoint_bytes, "what they took, with the lists of what lives";
        log_checkpoint_us_total: Counter from |stats| stats.checkpointed.total_us, "time from beginning to durable, over `checkpoints_total`; segments become free only then";
        log_checkpoint_us_max: Greatest from |stats| stats.checkpointed.longest_us, "the longest";
    }
    "Reads of the log"
    "" {
        log_cache_hits_total: Counter from |stats| stats.cache_hits, "times that entries for a peer or for the state machine were in memory";
        log_cache_misses_total: Counter from |stats| stats.cache_misses, "times that they were read from the disk: a follower lags, or a node started";
        log_read_bytes_total: Counter from |stats| stats.read_bytes, "bytes read from segments since the start, for whatever reason";
        log_cache_bytes: Gauge from |stats| stats.cache_bytes, "what the cache takes";
        log_damaged_reads_total: Counter from |stats| stats.damaged_reads, "reads that met what is not what was written, each time they met it; more than none: what was lost is healed, replace the disk";
        log_failed_reads_total: Counter from |stats| stats.failed_reads, "reads that the disk refused; tried again";
        log_group_losses_total: Counter from |stats| stats.group_losses, "times that a group gave up entries that cannot be read, and began to heal";
        log_damages_total: Counter from |stats| stats.damages, "pieces that the scrub found damaged; more than none: replace the disk";
        log_scrubbed_bytes_total: Counter from |stats| stats.scrubbed_bytes, "bytes that the scrub read";
        log_scrub_passes_total: Counter from |stats| stats.scrub_passes, "times that it read all there is";
        log_scrub_pass_bytes: Gauge from |stats| stats.scrub_pass_bytes, "how far the pass under way is, of `live_bytes`";
        log_scrub_age_us_max: Greatest from |stats| stats.scrub_age_us, "time since the last pass ended, or since the start; twice `--scrub-every`: the disk leaves it no time";
    }
    "The last start"
    "" {
        log_recovery_read_bytes: Gauge from |stats| stats.recovery.bytes_read, "bytes it read of the log; far more than after a clean end: the node did not end cleanly, or lists were damaged";
        log_recovery_torn_bytes: Gauge from |stats| stats.recovery.torn_tail_bytes, "bytes of batches behind a torn one, never acknowledged, and dropped";
        log_recovery_losses: Gauge from |stats| stats.recovery.losses as u64, "pieces that were durable and cannot be read; more than none: replace the disk";
        log_recovery_groups_lost: Gauge from |stats| stats.recovery.groups_lost as u64, "groups that miss what was in them, and heal";
        log_recovery_survey_us_max: Greatest from |stats| stats.recovery.phases.survey_us, "time to open and sync all files";
        log_recovery_read_us_max: Greatest from |stats| stats.recovery.phases.read_us, "time to read what counts";
        log_recovery_replay_us_max: Greatest from |stats| stats.recovery.phases.replay_us, "time to make the groups' state of it";
        log_recovery_write_us_max: Greatest from |stats| stats.recovery.phases.write_us, "time to write the first segment of this start";
    }
    "Snapshots"
    "The steps of a snapshot's life, in their order, each with how often it was taken. `RINGRAFT_LOG=info,ringraft::snapshots=debug` leaves a line for each, with group and entry. A step that falls behind the one before it is where to look." {
        snapshots_due_total: Counter, "1: a group was to be saved: its log has grown, somebody asked for it, or something in its log is damaged; again where it waited and was asked for again";
        snapshots_frozen_total: Counter, "2: its state was frozen, at an entry that is applied and durable";
        snapshots_written_total: Counter, "3: the file was whole; behind `frozen`: saves fail, the node's log says why";
        snapshots_published_total: Counter, "4: the log's record that names the file was durable; behind `written`: followers still need the entries, or a peer's snapshot came first";
        snapshots_shortened_total: Counter, "5: the entries that it stands for were dropped";
        snapshots_offered_total: Counter, "6: a leader offered one to a follower that is too far behind for its log; often: followers fall behind, give the log a larger cap";
        snapshots_sending_total: Counter, "7: its file was opened to be sent";
        snapshots_receiving_total: Counter, "8: a follower began to receive one";
        snapshots_loaded_total: Counter, "9: all of it had come and was verified; behind `receiving`: transfers break, or bring garbage";
        snapshots_installed_total: Counter, "10: it was the follower's state, and the record of that durable";
        snapshots_collected_total: Counter, "11: files that nobody needed any more were deleted";
        last_backup_timestamp_seconds: Greatest, "when the newest complete `ringraft backup` began, in seconds since 1970; 0: there was none";
    }
    "States"
    "Keys that are not saved yet are in memory. Where more is saved than `--state-memory-mib` holds, reads look into the files, block by block." {
        states_bytes: Gauge, "memory that the states take: keys that are not saved yet, and of the others at most `--state-memory-mib`";
        blocks_bytes: Gauge, "what of the files is in memory: at most `--mapped-memory-mib`, and what one round brings";
        blocks_brought_total: Counter, "blocks of about 16 KiB that were read and verified, asked for or, after a start, in advance";
        blocks_waits_total: Counter, "how often a group waited for some; growing while `bytes` stands at its most: what is asked for does not fit, give it more memory";
    }
}

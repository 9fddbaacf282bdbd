//! The reasons for which commands are applied by their group's shard alone.

macro_rules! reasons {
    ($($reason:ident = $code:literal, $label:literal, $sentence:literal;)*) => {
        /// Why commands take no [round](crate::app::rounds) on several shards. Nodes send each other the codes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Serial {
            $(#[doc = $sentence] $reason = $code,)*
        }

        impl Serial {
            /// All reasons, in the order of their codes.
            pub const ALL: &[Serial] = &[$(Serial::$reason),*];

            /// The name of the metric that counts such commands.
            pub const fn metric(self) -> &'static str {
                match self { $(Serial::$reason => concat!("ringraft_serial_", $label, "_total"),)* }
            }

            /// The reason in words.
            pub fn sentence(self) -> &'static str {
                match self { $(Serial::$reason => $sentence,)* }
            }
        }
    };
}

reasons! {
    OneShard = 0, "one_shard", "the node has one shard (`--shards`)";
    Setting = 1, "setting", "the node runs with `--rounds never`, `--redirect moved` or a program's own machine";
    Level = 2, "level", "the cluster's feature level is too low (see `ringraft upgrade`)";
    SeveralGroups = 3, "several_groups", "the keys are in several groups, each of which has one core";
    Guest = 4, "no_replica", "the clients are at a node without a replica";
    Events = 5, "keyspace_events", "keyspace events are on, and keep the order of their commands";
    FewConnections = 6, "few_connections", "fewer than 8 connections are busy";
    LightLoad = 7, "light_load", "one core keeps up with the load";
    NoCores = 8, "no_free_core", "no other core has room, for example because the clients run on this machine";
    Commands = 9, "commands", "the connections send functions, scripts that are slow or go beyond one hash tag, blocking commands, commands such as `RENAME` with several keys, or writes such as `GETDEL` and `LTRIM` whose cost depends on the value";
    LargeValues = 10, "large_values", "commands or replies exceed 16 KiB";
    ColdData = 11, "cold_data", "the keys are read from the disk";
    Locks = 12, "slot_move", "slots are moving";
    FullDisk = 13, "full_disk", "the disk is full";
    HotKeys = 14, "hot_keys", "the commands are for one key or hash tag";
    Waiters = 15, "awaited_keys", "many keys are watched, or awaited by blocked clients";
    ShortRounds = 16, "few_requests", "too few commands are under way at a time: use more connections or deeper pipelines";
    ForeignParts = 17, "older_values", "large values were renamed, or written before an upgrade or while their leader had one shard";
}

//! A node's data directory and identity.
//!
//! ```text
//! DIR/node.toml                    the node's identity; written last when the directory is created
//! DIR/LOCK                         locked while a process works here; holds its pid
//! DIR/boot                         number of the newest start
//! DIR/provenance                   when the file `boot` was made, or that the directory is a copy
//! DIR/confirmed-N                  only in a copy that an operator has confirmed
//! DIR/claimed                      only while a node without peers is called as a member by others
//! DIR/cluster                      the forming record, once formed
//! DIR/removed                      only if the cluster has removed the node: why no start uses the directory again
//! DIR/lease                        there while leases may be promised (lease_reads)
//! DIR/machine                      the state machine whose data are here, and its version
//! DIR/held                         entries that groups have stopped at, or step over (members::skips)
//! DIR/restored                     only if it is made from a backup: whether that has ended
//! DIR/peers                        whether other nodes have the data, once that has changed
//! DIR/passwords                    the cluster's users and settings, for the next start
//! DIR/given-passwords              the digests of the passwords that the node was last started with
//! DIR/seen                         the newest start of each peer
//! DIR/groups                       the table of groups, from the first split or merge on
//! DIR/shards-N                     only while the node changes to N shards: the new ones
//! DIR/resharded                    the boot number before the last such change
//! DIR/dump.rdb                     only after SAVE or BGSAVE: all keys, for other servers
//! DIR/dump.tmp                     only while that file is made
//! DIR/log-end-000                  how far the shard's log has been durable
//! DIR/shard-000/log                the shard's log
//! DIR/shard-000/snapshots          the shard's snapshot files
//! ```

mod claimed;
pub mod dump;
mod durable;
mod error;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
pub(crate) mod given;
pub(crate) mod held;
mod identity;
mod lease;
pub(crate) mod log_end;
mod machine;
mod opening;
mod peers;
mod provenance;
mod record;
mod resharding;
mod restoring;
mod seen;
mod table;
#[cfg(test)]
mod tests;

pub use error::DataDirError;
pub use identity::{ClusterId, FORMAT, Identity, Incarnation};
pub use machine::MachineId;
pub(crate) use opening::read_passwords;
pub use opening::{DataDir, GROUPS_MAX, GROUPS_MIN, NODES_MAX, Random, SHARDS_MAX, Wanted};
pub use opening::{check_files, is_new, shards_of, system_random};
pub use peers::has_peers;
pub(crate) use provenance::Provenance;
pub use provenance::confirm_copy;
pub use record::RECORD_BYTES_MAX;
pub(crate) use resharding::{change_shards, is_half_changed, resharded_after};
pub(crate) use restoring::Restoring;
pub(crate) use table::read_table;

/// With this much free space for a shard, a start leaves the files that a crash has left behind to the background.
pub(crate) const START_ROOM_BYTES: u64 = 1 << 30;

/// Where shard `shard` of the directory `dir` keeps its log.
pub fn log_dir(dir: &std::path::Path, shard: u32) -> std::path::PathBuf {
    dir.join(opening::shard_name(shard)).join("log")
}

/// Where shard `shard` of the directory `dir` keeps its snapshot files.
pub fn snapshots_dir(dir: &std::path::Path, shard: u32) -> std::path::PathBuf {
    dir.join(opening::shard_name(shard)).join("snapshots")
}

/// Whether shard `shard` of the directory `dir` has had a log.
///
/// Shard 0 opens its log before it forms a cluster. The file `machine` is written once all shards have opened theirs.
pub(crate) fn past_of(dir: &std::path::Path, identity: &Identity, shard: u32) -> raftlog::Past {
    let has_files = || opening::names(&snapshots_dir(dir, shard)).is_ok_and(|names| !names.is_empty());
    match identity.cluster.is_some() && (shard == 0 || dir.join(machine::FILE_NAME).exists() || has_files()) {
        true => raftlog::Past::HadLog,
        false => raftlog::Past::Unknown,
    }
}

/// What an operator can do about a directory that has lost data, and does not start.
pub(crate) fn remedy(has_peers: bool) -> &'static str {
    match has_peers {
        true => {
            "Put missing files back, or run `ringraft member remove` for this node and add it again with an empty directory. If no other node has the data, `ringraft restore --from DIR --salvage` saves what is left"
        }
        false => {
            "Put missing files back, or restore a backup into a new directory. `ringraft restore --from DIR --salvage` saves what is left here"
        }
    }
}

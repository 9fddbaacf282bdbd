//! What a backup asks a shard for.

use raft::GroupId;

use crate::format::name::SnapshotName;

/// The most that one RINGRAFT READ answers: large enough that a backup is as fast as the disk, small enough that the
/// answer is copied within a turn.
pub const READ_BYTES_MAX: u32 = 1 << 20;

/// What a shard is asked about its snapshot files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FilesAsk {
    /// RINGRAFT SNAPSHOT GROUP: the group is to be saved soon; the reply, `OK`, does not wait for that.
    Save(GroupId),
    /// RINGRAFT FILES GROUP: which files are its state; they are kept for this connection.
    List(GroupId),
    /// RINGRAFT READ FILE OFFSET BYTES: bytes of a file that is kept for this connection, fewer at its end.
    Read {
        /// The file.
        name: SnapshotName,
        /// Where.
        offset: u64,
        /// How many, 1 to [`READ_BYTES_MAX`].
        bytes: u32,
    },
}

impl FilesAsk {
    /// The group that is asked about.
    #[must_use]
    pub fn group(&self) -> GroupId {
        match self {
            FilesAsk::Save(group) | FilesAsk::List(group) => *group,
            FilesAsk::Read { name, .. } => name.group,
        }
    }
}

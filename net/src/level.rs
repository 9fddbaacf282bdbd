//! Feature levels: how a cluster goes from one release to the next while it serves.
//!
//! During an update nodes of two releases work in one cluster. The older one refuses, or ends at, what it does not know. So
//! every cluster has a **level**: what its nodes may write into logs, snapshots and frames. A release supports all levels up to
//! [`Level::NEWEST`]. The level of a cluster is supported by all of its members and never falls. Group 0 keeps it
//! (`members` of the engine); a cluster that was founded by nodes of one release has that release's level at once, one that was
//! updated when an operator says so (`ringraft upgrade`). Until then every node can go back to the release before.
//!
//! # To add what older releases do not know
//!
//! That is a command of a machine, an entry, a message to peers, a field of a snapshot, or a setting of group 0 that all nodes must
//! act on.
//!
//! 1. Add a [`Feature`] where it is used, with the level of the release in work. If the last release supports [`Level::NEWEST`], raise that by one
//!    (`net::handshake::FORMAT_VERSION_NEWEST`), and add a row to the guide's table of levels.
//! 2. Where the new thing is **written** or proposed, first ask `directory.allows(&level::MY_FEATURE)?`: a shard's `self.directory` answers
//!    from memory. The error is what the client gets; it names the level, and what to do.
//!    A command of Redis names its level in its row (`Row::level`), and an option in its function (`Job::needs`).
//! 3. Where it is **read**, ask nothing: a node may get it before it knows the new level.
//!
//! Take the condition out once no supported update begins below that level.

use std::fmt;

use crate::handshake::{FORMAT_VERSION, FORMAT_VERSION_NEWEST};

/// What the nodes of a cluster may write: every release supports all levels up to its newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(pub u16);

impl Level {
    /// The level of the first release.
    pub const FIRST: Level = Level(FORMAT_VERSION);
    /// The newest level that this program supports.
    pub const NEWEST: Level = Level(FORMAT_VERSION_NEWEST);
}

impl Default for Level {
    fn default() -> Level {
        Level::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Something that may be written from a level on.
#[derive(Debug)]
pub struct Feature {
    /// What it is, as the subject of a sentence.
    pub what: &'static str,
    /// The first level that has it.
    pub needs: Level,
}

/// The cluster's level is too low for a feature.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{what} needs feature level {needs}, and this cluster is at level {level}: once every node runs a release that supports \
     level {needs}, run `ringraft upgrade --to {needs}`"
)]
pub struct TooLow {
    what: &'static str,
    needs: Level,
    level: Level,
}

impl Feature {
    /// Whether a cluster at `level` may use it.
    ///
    /// # Errors
    /// [`TooLow`], as a sentence for clients.
    pub fn allowed_at(&self, level: Level) -> Result<(), TooLow> {
        let Feature { what, needs } = *self;
        if needs <= level { Ok(()) } else { Err(TooLow { what, needs, level }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_too_new_is_refused_with_the_remedy() {
        const UNSET: Feature = Feature { what: "removing a setting of the cluster", needs: Level(2) };
        assert_eq!(UNSET.allowed_at(Level(2)), Ok(()));
        assert_eq!(
            UNSET.allowed_at(Level::FIRST).unwrap_err().to_string(),
            "removing a setting of the cluster needs feature level 2, and this cluster is at level 1: once every node runs a \
             release that supports level 2, run `ringraft upgrade --to 2`"
        );
    }
}

//! Entries that a replica applies or skips as group 0 decides. [`crate::members`] has the protocol.

use raft::{EntryId, GroupId};

use crate::base::level::{Level, SKIP};
use crate::shard::settings::ShardSettings;

/// A replica's view of the entries that its group skips.
#[derive(Debug, Default)]
pub(crate) struct Skips {
    /// Entries that are not applied without group 0's permission. The data directory stores them too.
    pub(crate) held: Vec<EntryId>,
    /// Entries that all replicas skip.
    pub(crate) skipped: Vec<EntryId>,
    /// The next entry, if it is held and group 0 has not answered yet.
    pub(crate) requested: Option<EntryId>,
    /// This node has joined and lacks the version of the members that added it, with the earlier skips.
    pub(crate) is_new: bool,
}

/// The action for the next entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryFate {
    Apply,
    Skip,
    /// Group 0 has not answered yet.
    Wait,
}

impl Skips {
    /// A replica's view at its start. `founded`: this disk is one of the cluster's founders.
    pub(crate) fn at_start(settings: &ShardSettings, group: GroupId, founded: bool) -> Skips {
        if group == GroupId(0) || settings.supports == Level::FIRST {
            return Skips::default();
        }
        // No entry is skipped before all nodes are prepared for that.
        let held =
            if settings.prepared >= SKIP.needs { settings.data_dir.held_of(group) } else { Vec::new() };
        Skips { held, is_new: !founded, ..Skips::default() }
    }

    /// Whether each entry must be checked by [`Skips::fate`].
    pub(crate) fn needs_checks(&self) -> bool {
        self.is_new || !self.held.is_empty() || !self.skipped.is_empty()
    }

    /// Whether an entry may have another fate than to be applied.
    pub(crate) fn concerns(&self, entry: EntryId) -> bool {
        self.is_waiting() || self.held.contains(&entry) || self.skipped.contains(&entry)
    }

    pub(crate) fn fate(&mut self, next: EntryId) -> EntryFate {
        if self.is_new {
            return EntryFate::Wait;
        }
        if self.skipped.contains(&next) {
            return EntryFate::Skip;
        }
        if self.held.contains(&next) && !runtime::mutant!("skip.promise_forgotten") {
            self.requested = Some(next);
            return EntryFate::Wait;
        }
        EntryFate::Apply
    }

    /// Whether the replica waits for group 0.
    pub(crate) fn is_waiting(&self) -> bool {
        self.is_new || self.requested.is_some()
    }
}

//! Keeps a replica's [skips](super::skips) in step with the data directory and with group 0.

use raft::{EntryId, GroupId};

use super::Replica;
use crate::members::{GroupEntry, Members, Stop};
use crate::shard::turn::Turn;

impl Replica {
    /// Stores that the replica has stopped at `entry`, and only then publishes it for group 0.
    pub(crate) fn hold_entry(&mut self, turn: &Turn, entry: EntryId) {
        let mut held = self.skips.held.clone();
        // A restart replays only the entries after the checkpoint.
        held.retain(|held| held.index > self.raft.compacted().index && *held != entry);
        held.push(entry);
        if self.store_held(turn, held) {
            turn.directory.stops.set(self.group, Some(self.stop_at(entry, 0)));
        }
    }

    fn stop_at(&self, entry: EntryId, taken_back: u64) -> Stop {
        Stop { at: GroupEntry { group: self.group, entry }, taken_back }
    }

    fn store_held(&mut self, turn: &Turn, held: Vec<EntryId>) -> bool {
        let stored = turn.settings.data_dir.hold(self.group, &held);
        match &stored {
            Ok(()) => self.skips.held = held,
            Err(error) => {
                tracing::warn!(group = %self.group, %error, "cannot write down where the group has stopped")
            }
        }
        stored.is_ok()
    }

    /// If the replica has reached a held entry, asks group 0 for permission to apply it.
    #[inline]
    pub(crate) fn request_held_entry(&self, turn: &Turn) {
        if let Some(entry) = self.skips.requested {
            turn.directory.stops.set(self.group, Some(self.stop_at(entry, turn.settings.boot)));
        }
    }

    /// Takes from a new version of the members which entries are skipped, and which held ones may be applied. `all`
    /// are the skipped entries of all groups. True: the replica has waited, and can go on.
    pub(crate) fn adopt_skips(&mut self, turn: &Turn, members: &Members, all: &[GroupEntry]) -> bool {
        if self.group == GroupId(0) || !self.skips.needs_checks() && all.is_empty() {
            return false;
        }
        let skipped: Vec<EntryId> =
            all.iter().filter(|at| at.group == self.group).map(|at| at.entry).collect();
        if skipped != self.skips.skipped {
            // They are stored first: a restart may reach them before it has this version of the members.
            let mut held = self.skips.held.clone();
            held.retain(|entry| !skipped.contains(entry));
            held.extend(skipped.iter().filter(|entry| entry.index > self.raft.compacted().index));
            if !self.store_held(turn, held) {
                return false;
            }
            self.skips.skipped = skipped;
        }
        let was_waiting = self.skips.is_waiting();
        let is_member =
            members.node(turn.node()).is_some_and(|node| node.incarnation == turn.settings.incarnation);
        self.skips.is_new &= !is_member;
        if let Some(entry) = self.skips.requested {
            if self.skips.skipped.contains(&entry) {
                self.skips.requested = None;
                turn.directory.stops.set(self.group, None);
            } else if members.stop_of(turn.node(), self.group)
                == Some(self.stop_at(entry, turn.settings.boot))
            {
                // Group 0 can no longer decide to skip the entry, unless the replica stops there again.
                let held = self.skips.held.iter().copied().filter(|held| *held != entry).collect();
                if self.store_held(turn, held) {
                    runtime::mark!("skip.taken_back");
                    self.skips.requested = None;
                }
            }
        }
        was_waiting && !self.skips.is_waiting()
    }

    pub(crate) fn with_skips(self, skips: super::Skips) -> Replica {
        Replica { skips, ..self }
    }
}

//! Keeps the replicas' [skips](super::skips) in step with the data directory and with group 0.

use raft::{EntryId, GroupId};

use super::Groups;
use crate::members::{GroupEntry, Members, Stop};
use crate::shard::turn::Turn;

impl Groups {
    /// Stores that the replica has stopped at `entry`, and only then publishes it for group 0.
    pub(super) fn hold_entry(&mut self, turn: &Turn, number: usize, entry: EntryId) {
        let replica = &self.replicas[number];
        let mut held = replica.skips.held.clone();
        // A restart replays only the entries after the checkpoint.
        held.retain(|held| held.index > replica.raft.compacted().index && *held != entry);
        held.push(entry);
        if self.store_held(turn, number, held) {
            self.publish_stop_of(turn, number, entry, 0);
        }
    }

    fn publish_stop_of(&self, turn: &Turn, number: usize, entry: EntryId, taken_back: u64) {
        let group = self.replicas[number].group;
        let stop = Stop { at: GroupEntry { group, entry }, taken_back };
        turn.directory.publish_told_stop(group, Some(stop));
    }

    fn store_held(&mut self, turn: &Turn, number: usize, held: Vec<EntryId>) -> bool {
        let group = self.replicas[number].group;
        match turn.settings.data_dir.hold(group, &held) {
            Ok(()) => {
                self.replicas[number].skips.held = held;
                true
            }
            Err(error) => {
                tracing::warn!(%group, %error, "cannot write down where the group has stopped");
                false
            }
        }
    }

    /// If a replica has reached a held entry, asks group 0 for permission to apply it.
    pub(super) fn request_held_entry(&mut self, turn: &Turn, number: usize) {
        if let Some(entry) = self.replicas[number].skips.requested {
            self.publish_stop_of(turn, number, entry, turn.settings.boot);
        }
    }

    /// Takes from a new version of the members which entries are skipped, and which held ones may be applied.
    pub(in crate::shard) fn adopt_skips(&mut self, turn: &Turn, members: &Members) {
        let is_member =
            members.node(turn.node()).is_some_and(|node| node.incarnation == turn.settings.incarnation);
        let all = members.skipped();
        for number in self.numbers() {
            let replica = &self.replicas[number];
            if replica.group == GroupId(0) || !replica.skips.needs_checks() && all.is_empty() {
                continue;
            }
            let group = replica.group;
            let skipped: Vec<EntryId> =
                all.iter().filter(|at| at.group == group).map(|at| at.entry).collect();
            if skipped != replica.skips.skipped {
                // They are stored first: a restart may reach them before it has this version of the members.
                let compacted = replica.raft.compacted().index;
                let mut held = replica.skips.held.clone();
                held.retain(|entry| !skipped.contains(entry));
                held.extend(skipped.iter().filter(|entry| entry.index > compacted));
                if !self.store_held(turn, number, held) {
                    continue;
                }
                self.replicas[number].skips.skipped = skipped;
            }
            self.settle_skips(turn, number, members, is_member);
        }
    }

    fn settle_skips(&mut self, turn: &Turn, number: usize, members: &Members, is_member: bool) {
        let (group, boot) = (self.replicas[number].group, turn.settings.boot);
        let skips = &mut self.replicas[number].skips;
        let was_waiting = skips.is_waiting();
        skips.is_new &= !is_member;
        if let Some(entry) = skips.requested {
            let own = Stop { at: GroupEntry { group, entry }, taken_back: boot };
            if skips.skipped.contains(&entry) {
                skips.requested = None;
                turn.directory.publish_told_stop(group, None);
            } else if members.stop_of(turn.node(), group) == Some(own) {
                // Group 0 can no longer decide to skip the entry, unless the replica stops there again.
                let held = skips.held.iter().copied().filter(|held| *held != entry).collect();
                if self.store_held(turn, number, held) {
                    runtime::mark!("skip.taken_back");
                    self.replicas[number].skips.requested = None;
                }
            }
        }
        if was_waiting && !self.replicas[number].skips.is_waiting() {
            self.mark_dirty(number);
        }
    }
}

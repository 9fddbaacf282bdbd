//! A shard whose disk has gone back. It has forgotten entries and votes, and perhaps whole groups.
//!
//! Each replica recovers from a leader that was confirmed without it. That holds for the replicas that start meanwhile too, since the
//! shard's table of groups may be old.
//!
//! A copy of a disk may have gone back, and is treated alike. But its replicas may also elect a leader once
//! they have met the other voters ([`Raft::recover_from_copy`]), so that a cluster that was copied whole
//! starts.

use raft::{HardState, Raft, Standing};
use runtime::Disk;

use super::Groups;
use super::group::Presence;
use crate::base::fatal::Fatal;
use crate::data_dir::Provenance;
use crate::directory::claim::Trust;
use crate::shard::log::ShardLog;
use crate::shard::turn::Turn;

impl Groups {
    /// Has all replicas recover. The next review marks the groups without one.
    pub(in crate::shard) fn roll_back<D: Disk>(&mut self, turn: &mut Turn, log: &mut ShardLog<D>) {
        runtime::mark!("rollback.found");
        (self.is_rolled_back, log.watch.is_rolled_back) = (true, true);
        log.look_at_files(turn.now);
        for number in self.numbers() {
            self.recover_from_rollback(turn, number);
            self.follow_core(log, number);
        }
    }

    pub(super) fn recover_from_rollback(&mut self, turn: &mut Turn, number: usize) {
        let replica = &mut self.replicas[number];
        if replica.raft().is_alone() && replica.raft().stored_standing() == Standing::Normal {
            let remedy = "Restore a backup, or all nodes with `ringraft restore --from DIR --salvage`";
            let reason = format!(
                "its disk has gone back, and knows no other replica of group {}. {remedy}",
                replica.group()
            );
            turn.fatal = Some(Fatal::Corruption { shard: self.shard, reason });
        } else if runtime::mutant!("rollback.confirms_old_leader") {
            replica.raft_mut().recover(turn.now);
        } else {
            replica.raft_mut().recover_from_rollback(turn.now);
        }
        self.mark_dirty(number);
    }

    /// Starts the recovery of a copy in all replicas.
    pub(in crate::shard) fn become_copy<D: Disk>(&mut self, turn: &mut Turn, log: &mut ShardLog<D>) {
        if self.is_copy() {
            return;
        }
        self.provenance = Provenance::Copy;
        if let Err(error) = turn.settings.data_dir.note_copied_shard() {
            tracing::warn!(%error, "the next start may not know that the data directory is a copy");
        }
        for number in self.numbers() {
            self.replicas[number].raft_mut().recover_from_copy(turn.now);
            self.mark_dirty(number);
            self.follow_core(log, number);
        }
    }

    /// Starts a new replica's recovery, if the shard runs on a copy. A node without peers has nobody to
    /// recover from. While it may have forgotten some, it begins no term that they may have used.
    pub(super) fn doubt_copy(&self, turn: &Turn, raft: &mut Raft) {
        if !self.is_copy() || runtime::mutant!("copy.votes_at_once") {
            return;
        }
        if turn.settings.data_dir.has_peers() {
            raft.recover_from_copy(turn.now);
        } else if turn.directory.trust() != Trust::Full {
            raft.hold_election();
        }
    }

    /// Lets the replicas of a copy without peers lead, once nobody claims its node.
    fn release_elections(&mut self, turn: &Turn) {
        if !self.is_copy() || turn.directory.trust() != Trust::Full {
            return;
        }
        for number in self.numbers() {
            let raft = self.replicas[number].raft_mut();
            if raft.is_alone() && !raft.is_leader() {
                raft.campaign(turn.now);
                self.mark_dirty(number);
            }
        }
    }

    /// Whether the shard runs on a copy, and has not recovered yet.
    pub(in crate::shard) fn is_copy(&self) -> bool {
        self.provenance != Provenance::Original
    }

    /// Whether the shard runs on a copy that no operator has confirmed.
    pub(in crate::shard) fn is_unconfirmed_copy(&self) -> bool {
        self.provenance == Provenance::Copy
    }

    /// Passes an operator's confirmation on to the replicas.
    fn follow_confirmation(&mut self, turn: &Turn) {
        if self.is_unconfirmed_copy() {
            self.provenance = turn.settings.data_dir.provenance();
        }
        if self.provenance == Provenance::ConfirmedCopy {
            self.replicas.iter_mut().for_each(|replica| replica.raft_mut().confirm_copy());
        }
    }

    /// Records for each group without a replica that a later one must recover.
    fn doubt_absent<D: Disk>(&mut self, log: &mut ShardLog<D>) {
        for group in self.absent.iter().copied() {
            if let Presence::Absent(known) = self.hosted[group].presence
                && matches!(known.standing, Standing::Normal | Standing::Joining)
                && !runtime::mutant!("rollback.guest_trusts_term")
            {
                let recovering = HardState { standing: Standing::Recovering, ..known };
                log.hard_state(group, recovering);
                self.hosted[group].presence = Presence::Absent(recovering);
                self.doubts_in = Some(log.building());
            }
        }
    }

    /// Ends the recovery once the node knows all groups, and this shard's replicas have caught up.
    pub(in crate::shard) fn review_rollback<D: Disk>(&mut self, turn: &Turn, log: &mut ShardLog<D>) {
        if !self.is_rolled_back && !self.is_copy() {
            return;
        }
        self.follow_confirmation(turn);
        self.release_elections(turn);
        self.doubt_absent(log);
        if self.doubts_in.is_none_or(|batch| batch <= log.durable())
            && turn.directory.groups.are_current()
            && turn.directory.trust() == Trust::Full
            && self.table.age() == turn.directory.table().age()
            && self.iter().all(|replica| replica.raft().standing() == Standing::Normal)
        {
            tracing::info!(shard = self.shard, "has all that its disk may have lacked");
            if self.is_copy() {
                self.provenance = Provenance::Original;
                turn.settings.data_dir.note_recovered_shard();
            }
            (self.is_rolled_back, log.watch.is_rolled_back) = (false, false);
        }
    }
}

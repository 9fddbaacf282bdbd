//! A shard whose disk has gone back. It has forgotten entries and votes, and perhaps whole groups.
//!
//! Each replica recovers from a leader that was confirmed without it. That holds for the replicas that start meanwhile too, since the
//! shard's table of groups may be old.

use raft::{HardState, Standing};
use runtime::Disk;

use super::Groups;
use super::group::Presence;
use crate::base::fatal::Fatal;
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
        if replica.raft().is_alone() && replica.raft().standing() == Standing::Normal {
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
        if !self.is_rolled_back {
            return;
        }
        self.doubt_absent(log);
        if self.doubts_in.is_none_or(|batch| batch <= log.durable())
            && turn.directory.groups.are_current()
            && self.table.age() == turn.directory.table().age()
            && self.iter().all(|replica| replica.raft().standing() == Standing::Normal)
        {
            tracing::info!(shard = self.shard, "has recovered what its disk had lost");
            (self.is_rolled_back, log.watch.is_rolled_back) = (false, false);
        }
    }
}

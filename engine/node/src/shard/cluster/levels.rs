//! The cluster's [feature level](crate::base::level). Each shard 0 announces what its node supports and prepares
//! the data directory. The leader of group 0 takes the next step.

use raft::{GroupId, Time};
use runtime::Disk;

use super::reconfiguring::REPEAT_AFTER;
use crate::base::fatal::Fatal;
use crate::base::level::{Level, UNSET};
use crate::members::{Command, Members, Release};
use crate::shard::groups::Groups;
use crate::shard::groups::intake::Intake;
use crate::shard::log::ShardLog;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// A shard's progress towards the cluster's level.
pub(super) struct Levels {
    /// The data directory refuses programs below this level.
    prepared: Level,
    /// The last command to group 0, and when it was sent.
    sent: Option<(Command, Time)>,
}

impl Levels {
    pub(super) fn new(prepared: Level) -> Levels {
        Levels { prepared, sent: None }
    }

    /// Demands the next level of peers that greet. Shard 0 stores it by a blocking write: nothing of a level
    /// is written before the directories of all members refuse older programs.
    pub(super) fn adopt(&mut self, turn: &mut Turn, peers: &mut Peers, members: &Members) {
        if turn.settings.supports == Level::FIRST {
            return; // the first release knows no levels
        }
        let (level, next) = (members.level(), members.next_level().min(turn.settings.supports));
        peers.raise_format(next);
        if turn.shard != 0 || self.prepared >= next && turn.directory.level() >= level {
            return;
        }
        match turn.settings.data_dir.store_level(next, level) {
            Ok(()) => {
                tracing::info!(%level, prepared = %next, "the feature level of the cluster");
                self.prepared = next;
                turn.directory.raise_level(level);
            }
            Err(error) if error.is_passing() => {
                tracing::error!(%error, "cannot write the cluster's feature level down; tries again");
            }
            Err(error) => turn.fatal = Some(Fatal::DataDir { reason: error.to_string() }),
        }
    }

    /// Has the data directory refuse programs below the `level` of a peer, before that peer's data reaches
    /// it.
    pub(super) fn prepare_for(&mut self, turn: &Turn, level: Level) -> bool {
        if level <= self.prepared {
            return true;
        }
        let stored = turn.settings.data_dir.store_level(level, Level::FIRST);
        match &stored {
            Ok(()) => self.prepared = level,
            Err(error) => {
                tracing::error!(%error, "cannot write the cluster's feature level down; tries again")
            }
        }
        stored.is_ok()
    }

    /// Sends group 0 the next command about the level. True: the level has not settled.
    pub(super) fn follow<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        groups: &mut Groups,
        members: &Members,
    ) -> bool {
        if turn.settings.supports == Level::FIRST {
            return false;
        }
        self.adopt(turn, peers, members);
        let release = Release {
            node: turn.node(),
            incarnation: turn.settings.incarnation,
            boot: turn.settings.boot,
            supports: turn.settings.supports,
            prepared: self.prepared,
            born: turn.settings.born,
        };
        let machine = &turn.directory.machine;
        let own = members.announcement(release, machine.is_announced().then_some(&machine.program));
        let leads = groups.leads(GroupId(0));
        let fixing = || members.lineage_step().filter(|_| machine.has_versions);
        let step = || fixing().or_else(|| members.level_step(|node| peers.boot_of(node)));
        let obsolete = || members.obsolete().filter(|_| turn.directory.allows(&UNSET).is_ok());
        let Some(command) = own.or_else(|| leads.then(|| step().or_else(obsolete)).flatten()) else {
            // The leader keeps reviewing while a member that has announced its release is not connected.
            let awaited = || members.level_step(|node| members.last_boot(node)).is_some();
            return turn.directory.level() < members.level() || leads && awaited();
        };
        let is_sent =
            |(sent, at): &(Command, Time)| *sent == command && turn.now.saturating_sub(*at) < REPEAT_AFTER;
        if !self.sent.as_ref().is_some_and(is_sent) {
            Intake { turn, log, peers, groups }.propose_to_members(&command);
            self.sent = Some((command, turn.now));
        }
        true
    }
}

//! Entries that were read back from the log, and damaged ones.
//!
//! A checkpoint replaces damaged entries that are applied. The others come from the leader again.

use raft::Standing;
use raftlog::ReadError;
use runtime::Disk;

use super::{Groups, Output};
use crate::base::fatal::Fatal;
use crate::shard::log::{Damage, Load, Loaded, Purpose, ShardLog};
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

impl Groups {
    /// Takes entries that were read back, to apply them or to send them.
    pub(in crate::shard) fn handle_loaded<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        (load, entries): Loaded,
    ) {
        self.mark_dirty(load.replica);
        let replica = &mut self.replicas[load.replica];
        let is_to_apply = matches!(load.purpose, Purpose::Apply { .. });
        match (load.purpose, entries) {
            (Purpose::Apply { .. }, Ok(buffers)) => replica.end_loading(buffers),
            (Purpose::Send { link, .. }, Ok(buffers)) => peers.queue_loaded(link, load.replica, buffers),
            // The entries before the damage are sound.
            (_, Err(ReadError::Damaged { index, .. })) if index > load.first => {
                log.load(Load { last: index.previous(), ..load })
            }
            (_, Err(error @ ReadError::Damaged { index, .. })) => {
                if is_to_apply {
                    replica.end_loading([]);
                }
                self.heal(turn, log, Damage { group: load.group, index, error });
            }
            (purpose, Err(error)) => {
                if is_to_apply {
                    replica.end_loading([]);
                }
                tracing::warn!(group = %replica.group(), ?purpose, %error, "cannot read entries back");
            }
        }
    }

    /// Has a damaged entry replaced. It is fatal if no other copy exists.
    pub(in crate::shard) fn heal<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        Damage { group, index, error }: Damage,
    ) {
        runtime::mutant!("heal.damage_ignored" => return);
        let Some(number) = self.number_of(group) else { return };
        let replica = &mut self.replicas[number];
        log.damaged(replica.group(), index);
        let raft = replica.raft_mut();
        if index <= raft.compacted().index || index > raft.last() || raft.standing() == Standing::Faulted {
            return; // the entry is not needed
        }
        if index <= raft.applied_index() {
            if replica.note_damage(index) {
                runtime::mark!("heal.by_snapshot");
                tracing::error!(%group, %index, %error, "damaged; a snapshot takes the place of the log up to there");
            }
            self.outputs.push_back(Output::NeedsCheckpoint(number));
        } else if raft.is_alone() {
            let (shard, reason) = (self.shard, error.to_string());
            turn.fatal = Some(Fatal::Corruption { shard, reason });
        } else {
            runtime::mark!("heal.by_peers");
            tracing::error!(%group, %index, %error, "damaged; what the log holds from there on must come from its leader again");
            raft.lose_from(turn.now, index);
            log.lose(group, index);
            self.mark_dirty(number);
        }
    }
}

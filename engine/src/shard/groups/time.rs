//! Time entries. A leader writes the agreed time into its log when keys are due to expire or to be evicted.

use std::iter;
use std::time::Duration;

use raft::Index;
use runtime::Disk;

use super::Groups;
use crate::shard::log::ShardLog;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// An idle group gets a time entry at most this often. Expired keys are invisible already: only memory waits.
const TIME_ENTRY_INTERVAL: Duration = Duration::from_secs(1);

impl Groups {
    /// Proposes a time entry in each idle group that has keys due.
    pub(in crate::shard) fn propose_times<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
    ) {
        for number in self.numbers() {
            let replica = &self.replicas[number];
            if replica.due_ms < u64::MAX && turn.now >= replica.time.proposed_at + TIME_ENTRY_INTERVAL {
                self.propose_time(turn, log, peers, number);
            }
        }
    }

    /// Proposes the next time entry where the last one left keys due.
    pub(in crate::shard) fn propose_overdue_times<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
    ) {
        for number in std::mem::take(&mut self.overdue) {
            self.propose_time(turn, log, peers, number);
        }
    }

    fn propose_time<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        number: usize,
    ) {
        let replica = &self.replicas[number];
        let is_idle = replica.raft.is_leader() && !replica.route.has_held();
        let unix_ms = peers.unix_ms(turn.now).filter(|_| is_idle);
        if let Some(command) = unix_ms.and_then(|unix_ms| replica.time_command(unix_ms, iter::once(None))) {
            self.offer_one(turn, log, peers, replica.time_head(turn.now), &command);
        }
    }

    /// After applying: notes when the next time entry is due.
    pub(super) fn follow_time(&mut self, turn: &mut Turn, peers: &Peers, number: usize) {
        let replica = &mut self.replicas[number];
        replica.due_ms = replica.machine.inspect(|machine| machine.due_ms()).unwrap_or(u64::MAX);
        let is_applied =
            replica.time.index > Index::ZERO && replica.raft.applied_index() >= replica.time.index;
        if is_applied && replica.raft.is_leader() {
            replica.time.index = Index::ZERO;
            if peers.unix_ms(turn.now).is_some_and(|now| replica.due_ms <= now) {
                self.overdue.push(number);
                turn.has_more = true;
            }
        }
    }
}

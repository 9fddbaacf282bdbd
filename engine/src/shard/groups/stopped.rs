//! Replicas that have stopped: their state machine met an unknown command, or panicked.
//!
//! A stopped replica still holds the log, votes and acknowledges, so that its group goes on. It lets others
//! lead. It applies again after the next start, or from a newer snapshot of its leader.

use raft::Index;
use runtime::Disk;

use super::Groups;
use crate::shard::log::ShardLog;
use crate::shard::peers::Peers;
use crate::shard::request::{Encode, Kind, Outcome, RequestHead};
use crate::shard::turn::Turn;

impl Groups {
    /// After applying: reports that a replica has stopped or goes on, and moves a stopped leader away.
    pub(super) fn follow_stop(&mut self, turn: &mut Turn, peers: &Peers, number: usize) {
        let has_stopped = self.replicas[number].has_stopped();
        if has_stopped != self.replicas[number].is_stop_reported {
            self.report_stop(turn, number);
        }
        if has_stopped {
            self.transfer_away(turn.now, peers, number, "the group has stopped here", false);
        }
    }

    fn report_stop(&mut self, turn: &mut Turn, number: usize) {
        let replica = &mut self.replicas[number];
        let stop = replica.machine.stop();
        let (group, entry) = (replica.group, stop.and_then(|stop| stop.entry));
        let description = stop.map(|stop| {
            let at = stop.entry.map(|entry| format!("at entry {entry}: ")).unwrap_or_default();
            format!("{at}{}", stop.reason)
        });
        match &description {
            Some(reason) => {
                runtime::mark!("group.stopped");
                tracing::error!(
                    %group, %reason,
                    "the group has stopped on this node, and all others go on; start a version that applies the entry"
                );
            }
            None => tracing::info!(%group, "goes on, from a snapshot of its leader"),
        }
        replica.is_stop_reported = description.is_some();
        replica.raft.set_aside(turn.now, description.is_some());
        replica.needs_blocks = false;
        replica.loaded.clear();
        // Their entries are in the log, and others may apply them.
        let answers = &mut turn.answers;
        replica.waiters.drop_to(Index(u64::MAX), |waiter| answers.fail(waiter, Outcome::Unknown));
        match entry {
            Some(entry) => self.hold_entry(turn, number, entry),
            None => turn.directory.take_stop_back(group, turn.settings.boot),
        }
        turn.directory.publish_stop(group, description);
    }

    /// Takes requests at a stopped leader, and returns how many. They wait if another node may serve them.
    pub(super) fn lead_stopped<'a, D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
        number: usize,
        requests: impl Iterator<Item = (RequestHead, &'a dyn Encode)>,
    ) -> usize {
        let replica = &self.replicas[number];
        let may_serve = |of: &raft::FollowerStatus| {
            // A follower that has not answered in this term may still be able to serve.
            let may = of.stands || of.state == raft::FollowerState::Probe;
            !of.learner && may && peers.reaches(of.node, replica.group)
        };
        let another_may = replica.raft.status().followers.iter().any(may_serve);
        let mut count = 0;
        for (head, body) in requests {
            match head.kind {
                Kind::Control => self.control(turn, log, peers, number, head, body),
                _ if another_may => return count,
                _ => turn.answers.fail(head.reply_to, Outcome::Stopped),
            }
            count += 1;
        }
        count
    }
}

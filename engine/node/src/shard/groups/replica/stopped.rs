//! Replicas that have stopped: their state machine met an unknown command, panicked, or wrote something else
//! than a quorum.
//!
//! A stopped replica still holds the log, votes and acknowledges, so that its group goes on. It lets others
//! lead. It applies again after the next start, or from a newer snapshot of its leader.

use raft::Index;

use super::Replica;
use super::states::Readiness;
use crate::request::Outcome;
use crate::shard::turn::Turn;

impl Replica {
    /// After applying: reports that it has stopped or goes on. Returns whether it has stopped.
    #[inline]
    pub(crate) fn follow_stop(&mut self, turn: &mut Turn) -> bool {
        let has_stopped = self.has_stopped();
        if has_stopped != (self.readiness == Readiness::Stopped) {
            self.report_stop(turn);
        }
        if has_stopped {
            self.deferred_reads.drop_before(Index(u64::MAX), |to| turn.answers.retry_or_refuse(to));
        }
        has_stopped
    }

    #[cold]
    fn report_stop(&mut self, turn: &mut Turn) {
        let stop = self.machine.stop();
        let (group, entry) = (self.group, stop.and_then(|stop| stop.entry));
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
            None => {
                tracing::info!(%group, "goes on, from a snapshot of its leader");
                turn.directory.groups.publish_difference(group, None);
            }
        }
        self.readiness = if description.is_some() { Readiness::Stopped } else { Readiness::Ready };
        self.raft.set_aside(turn.now, description.is_some());
        self.entries.drop_loaded();
        // Their entries are in the log, and others may apply them.
        let answers = &mut turn.answers;
        self.waiters.drop_to(Index(u64::MAX), |waiter| answers.fail(waiter, Outcome::Unknown));
        match entry {
            Some(entry) => self.hold_entry(turn, entry),
            None => turn.directory.stops.withdraw(group, turn.settings.boot),
        }
        turn.directory.groups.publish_stop(group, description);
    }
}

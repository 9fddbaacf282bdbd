//! Replicas that have stopped: their state machine met an unknown command, or panicked.
//!
//! A stopped replica still holds the log, votes and acknowledges, so that its group goes on. It lets others
//! lead. It applies again after the next start, or from a newer snapshot of its leader.

use raft::Index;
use runtime::Disk;

use super::Applier;
use crate::request::Outcome;

impl<D: Disk> Applier<'_, D> {
    /// After applying: reports that a replica has stopped or goes on, and moves a stopped leader away.
    pub(crate) fn follow_stop(&mut self, number: usize) {
        let has_stopped = self.groups.replicas[number].has_stopped();
        if has_stopped != self.groups.replicas[number].is_stop_reported {
            self.report_stop(number);
        }
        if has_stopped {
            let (deferred, answers) =
                (&mut self.groups.replicas[number].deferred_reads, &mut self.turn.answers);
            deferred.drop_before(Index(u64::MAX), |to| answers.fail(to, to.unapplied(Outcome::Refused)));
            self.groups.transfer_away(self.turn.now, self.peers, number, "the group has stopped here", false);
        }
    }

    fn report_stop(&mut self, number: usize) {
        let replica = &mut self.groups.replicas[number];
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
        replica.raft.set_aside(self.turn.now, description.is_some());
        replica.needs_blocks = false;
        replica.loaded.clear();
        // Their entries are in the log, and others may apply them.
        let answers = &mut self.turn.answers;
        replica.waiters.drop_to(Index(u64::MAX), |waiter| answers.fail(waiter, Outcome::Unknown));
        match entry {
            Some(entry) => replica.hold_entry(self.turn, entry),
            None => self.turn.directory.stops.withdraw(group, self.turn.settings.boot),
        }
        self.turn.directory.groups.publish_stop(group, description);
    }
}

//! Commands whose effect the leader [decides](crate::app::App::decide): scripts and
//! transactions with watched keys.
//!
//! They wait until the whole log is applied, and so do later requests. Then the state machine runs several of
//! them without changing its state, in a task. Their writes are proposed in one piece. If the task
//! pauses, its requests stay held, and meet the decision when they are offered again.
//!
//! Plain requests between them share their *round*. The machine rehearses those that write, and all are led as they are.

use std::iter;

use runtime::Disk;

use super::Intake;
use crate::app::Decided;
use crate::request::{Offer, Outcome};
use crate::shard::groups::Output;
use crate::shard::groups::replica::task::Decision;
use crate::shard::groups::router::Cause;

impl<D: Disk> Intake<'_, D> {
    /// Decides on the requests at the front, and returns how many were taken. `is_plain` tells the places of the plain ones.
    pub(crate) fn decide(
        &mut self,
        number: usize,
        requests: &[Offer<'_>],
        is_plain: &dyn Fn(usize) -> bool,
    ) -> usize {
        let replica = &mut self.groups.replicas[number];
        if !replica.has_applied_all() && !runtime::mutant!("decide.before_all_is_applied") {
            replica.await_log();
            return 0;
        }
        // A decision makes its answers at once.
        if self.turn.pauses(replica.group()) {
            self.groups.lacked_room = true;
            return 0;
        }
        let is_disk_full = replica.is_out_of_room(self.log);
        let has_room = is_disk_full || self.log.takes_entries();
        let Some(unix_ms) =
            replica.unix_ms(self.peers, self.turn.now).filter(|_| has_room && !replica.needs_blocks())
        else {
            self.groups.lacked_room = true;
            self.groups.hosted[replica.group()].router.set_cause(if has_room {
                Cause::NoLeader
            } else {
                Cause::NoRoom
            });
            return 0;
        };
        let (head, first) = &requests[0];
        if !replica.knows(*first) {
            self.turn.answers.fail(head.reply_to, Outcome::NotKnown);
            return 1;
        }
        // A full disk refuses most writes, so commands are decided singly: none may see a refused write.
        let some = &requests[..if is_disk_full { 1 } else { requests.len() }];
        let Some(Decision { unix_ms, commands, decided, .. }) =
            replica.decision(self.turn, number, unix_ms, some)
        else {
            self.groups.note_busy(number);
            return 0;
        };
        let decided = match decided {
            Ok(decided) => decided,
            Err(void) => {
                replica.note_cold_decision(some, void);
                self.groups.outputs.push_back(Output::NeedsBlocks(number));
                self.groups.lacked_room = true;
                return 0;
            }
        };
        if decided.as_ref().is_some_and(Vec::is_empty) && replica.note_obstacle() {
            return 0;
        }
        let decided = decided.filter(|decided| !decided.is_empty() && decided.len() <= commands.len());
        let Some(decided) = decided else {
            self.turn.answers.fail(head.reply_to, Outcome::Failed);
            return 1;
        };
        if is_disk_full
            && matches!(&decided[0], Decided::Write { command, .. } if !replica.takes_removal(self.log, command, &mut 0))
        {
            self.turn.answers.fail(head.reply_to, Outcome::NoSpace);
            return 1;
        }
        let last = replica.raft().last();
        let count = replica.propose_decided(
            (self.turn.now, unix_ms),
            self.log,
            (some, is_plain),
            iter::zip(commands, decided),
        );
        let Some(count) = count else { return self.no_room(number).into() };
        // A group that only runs scripts is never idle, and must free keys all the same.
        let has_written = self.groups[number].raft().last() > last;
        if has_written && let Some(time) = self.choose_time(number, unix_ms, iter::once(None)) {
            self.lead_plain(number, &[(&self.groups[number].time_head(self.turn.now), &time)]);
        }
        count
    }
}

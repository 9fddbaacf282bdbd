//! Time entries. A leader writes the agreed time into its log when keys are due to expire or to be evicted, and the
//! distance of the group's time from the wall clock when that has stepped.

use std::iter;

use runtime::Disk;

use super::Intake;
use crate::app::Matter;
use crate::metrics::Measure;
use crate::shard::groups::replica::leading::{Led, Writes};
use crate::shard::groups::replica::time::Review;

/// More than the entry with a distance takes.
const SHIFT_BYTES: usize = 128;

impl<D: Disk> Intake<'_, D> {
    /// Appends the distance that a leader's log lacks, in front of the requests that depend on it. False: the time is unknown
    /// until the log is applied.
    pub(crate) fn keep_time(&mut self, number: usize) -> bool {
        let review = self.groups.replicas[number].review_clock(self.turn, self.peers);
        // A full disk takes EXPIREAT, whose time is converted by the distance.
        let has_room = || match self.log.is_disk_full() {
            true => self.log.has_room() && self.log.has_room_for_removals(SHIFT_BYTES),
            false => self.log.takes_entries(),
        };
        if let Review::Shift { ms, ahead_ms } = review
            && has_room()
            && let Some(command) = self.groups[number].own_command(ms, Matter::Shift(ahead_ms))
        {
            self.groups.mark_dirty(number);
            self.groups.follow_core(self.log, number);
            let replica = &mut self.groups.replicas[number];
            let head = replica.time_head(self.turn.now);
            if replica.lead(self.turn.now, None, self.log, Writes::Logged, &[(&head, &command)]) == Led::All {
                replica.note_shift(ahead_ms);
                tracing::warn!(
                    group = %replica.group(),
                    ahead_ms,
                    "the clocks have stepped: the group's time runs on, this far ahead of them, and absolute times are converted"
                );
            }
        }
        review != Review::TooEarly
    }

    /// Keeps the time of all groups, and proposes a time entry in each idle one that has keys due.
    pub(crate) fn propose_times(&mut self) {
        self.peers.notice_clock_step(self.turn);
        let mut distance_ms = 0;
        for number in self.groups.numbers() {
            self.keep_time(number);
            let replica = &self.groups.replicas[number];
            distance_ms = distance_ms.max(replica.clock().distance_ms());
            if replica.may_need_time(self.turn) {
                self.propose_time(number);
            }
        }
        self.turn.metrics().time_ahead_ms_max.record(distance_ms);
    }

    /// Proposes the next time entry where the last one left keys due.
    pub(crate) fn propose_overdue_times(&mut self) {
        for number in std::mem::take(&mut self.groups.overdue) {
            if !self.groups[number].is_time_entry_postponed() {
                self.propose_time(number);
            }
        }
    }

    fn propose_time(&mut self, number: usize) {
        // A load or a task can end after its replica has retired.
        if self.groups[number].holding().is_retired() {
            return;
        }
        // Under load a round always leaves held requests, and no bundle brings a time entry.
        if self.groups[number].commands_in(1) > 1 {
            self.retry_held(self.groups[number].group());
        }
        let is_known = self.keep_time(number);
        let replica = &self.groups.replicas[number];
        let is_idle = replica.raft().is_leader() && !self.groups.hosted[replica.group()].router.has_held();
        let unix_ms = replica.unix_ms(self.peers, self.turn.now).filter(|_| is_idle && is_known);
        let Some(unix_ms) = unix_ms else { return };
        if let Some(command) = self.choose_time(number, unix_ms, iter::once(None)) {
            self.offer_one((&self.groups[number].time_head(self.turn.now), &command));
        }
    }

    /// The time entry that is due before these requests, if one is. The blocks that its choice has missed are loaded for the next.
    #[inline]
    pub(super) fn choose_time(
        &mut self,
        number: usize,
        unix_ms: u64,
        requests: impl Iterator<Item = Option<Vec<u8>>>,
    ) -> Option<Vec<u8>> {
        self.groups.choose_removals(self.turn, number, |replica| replica.time_command(unix_ms, requests))
    }
}

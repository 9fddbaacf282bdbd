//! Time entries. A leader writes the agreed time into its log when keys are due to expire or to be evicted, and the
//! distance of the group's time from the wall clock when that has stepped.

use std::iter;
use std::time::Duration;

use raft::{EntryId, Time};
use runtime::Disk;

use super::Intake;
use crate::app::Matter;
use crate::base::level::SHIFTS;
use crate::metrics::Measure;
use crate::shard::groups::Replica;
use crate::shard::groups::replica::leading::{Led, Writes};
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// An idle group gets a time entry at most this often. Expired keys are invisible already: only memory waits.
/// The timers of a program's machine do not wait for it.
const TIME_ENTRY_INTERVAL: Duration = Duration::from_secs(1);

/// More than the entry with a distance takes.
const SHIFT_BYTES: usize = 128;

impl Replica {
    /// The group's time in milliseconds since 1970. `None`: no quorum's clocks are known yet.
    pub(crate) fn unix_ms(&self, peers: &Peers, now: Time) -> Option<u64> {
        peers.wall_time(now).map(|wall| self.clock.time_ms(wall.ms))
    }

    /// Compares the group's time with the wall clock.
    fn review_clock(&mut self, turn: &Turn, peers: &Peers) -> Review {
        let logged = self.logged_time.filter(|_| !self.is_busy() && !self.has_stopped());
        let (Some(wall), Some(logged)) = (peers.wall_time(turn.now), logged) else { return Review::Right };
        let (raft, clock) = (&self.raft, &mut self.clock);
        let (applied, leads) = (raft.applied_index(), raft.is_leader());
        let follows = !leads && raft.leader().is_some();
        let is_current = || {
            (leads || follows) && applied >= raft.committed() && raft.term_at(applied) == Some(raft.term())
        };
        if !clock.is_set() && !is_current() {
            return Review::TooEarly;
        }
        clock.proposed.take_if(|(entry, _)| !leads || entry.term != raft.term() || entry.index <= applied);
        let stood = clock.stands_ms > 0;
        let lacking = clock.review(turn.now, wall, logged, SHIFTS.needs <= turn.directory.level(), follows);
        if clock.stands_ms > 0 && !stood {
            tracing::warn!(
                group = %self.group,
                ahead_ms = clock.stands_ms,
                "the clocks were set back: no key of this group expires until they have caught up, or until `ringraft upgrade --to {}`",
                SHIFTS.needs
            );
        }
        match lacking.filter(|_| leads) {
            Some(ahead_ms) => Review::Shift { ms: clock.time_ms(wall.ms), ahead_ms },
            None => Review::Right,
        }
    }
}

/// What a replica finds when it compares its group's time with the wall clock.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Review {
    Right,
    /// It has not applied its log since the start, and so does not know the distance.
    TooEarly,
    /// It leads, and the log lacks this distance.
    Shift {
        ms: u64,
        ahead_ms: u64,
    },
}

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
                replica.clock.proposed =
                    Some((EntryId::new(replica.raft.term(), replica.raft.last()), ahead_ms));
                tracing::warn!(
                    group = %replica.group,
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
            distance_ms = distance_ms.max(replica.clock.distance_ms());
            let has_rested = self.turn.now >= replica.time.proposed_at + TIME_ENTRY_INTERVAL;
            if replica.due_ms < u64::MAX && (has_rested || self.turn.directory.machine.has_versions) {
                self.propose_time(number);
            }
        }
        self.turn.metrics().time_ahead_ms_max.record(distance_ms);
    }

    /// Proposes the next time entry where the last one left keys due.
    pub(crate) fn propose_overdue_times(&mut self) {
        for number in std::mem::take(&mut self.groups.overdue) {
            self.propose_time(number);
        }
    }

    fn propose_time(&mut self, number: usize) {
        let is_known = self.keep_time(number);
        let replica = &self.groups.replicas[number];
        let is_idle = replica.raft.is_leader() && !replica.router.has_held();
        let unix_ms = replica.unix_ms(self.peers, self.turn.now).filter(|_| is_idle && is_known);
        if let Some(command) = unix_ms.and_then(|unix_ms| replica.time_command(unix_ms, iter::once(None))) {
            self.offer_one((&replica.time_head(self.turn.now), &command));
        }
    }
}

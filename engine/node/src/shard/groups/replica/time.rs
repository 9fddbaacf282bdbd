//! The time of a replica's group, and the entries that tell it.

use std::time::Duration;

use raft::{EntryId, Index, Time};
use raftlog::Log;
use runtime::Disk;

use super::Replica;
use super::group_clock::GroupClock;
use super::leading::{Led, Writes};
use super::timekeeping::TimeEntry;
use crate::app::{Removals, Status};
use crate::base::level::SHIFTS;
use crate::request::{Encode, Offer, Offers};
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// An idle group gets a time entry at most this often. Expired keys are invisible already: only memory waits.
/// The timers of a program's machine do not wait for it.
const TIME_ENTRY_INTERVAL: Duration = Duration::from_secs(1);

/// What a replica finds when it compares its group's time with the wall clock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Review {
    Right,
    /// It has not applied its log since the start, and so does not know the distance.
    TooEarly,
    /// It leads, and the log lacks this distance.
    Shift {
        ms: u64,
        ahead_ms: u64,
    },
}

impl Replica {
    /// The group's time in milliseconds since 1970. `None`: no quorum's clocks are known yet.
    pub(crate) fn unix_ms(&self, peers: &Peers, now: Time) -> Option<u64> {
        peers.wall_time(now).map(|wall| self.time.clock.time_ms(wall.ms))
    }

    /// Compares the group's time with the wall clock.
    #[inline]
    pub(crate) fn review_clock(&mut self, turn: &Turn, peers: &Peers) -> Review {
        let logged = self.time.logged.filter(|_| !self.is_busy() && !self.has_stopped());
        let (Some(wall), Some(logged)) = (peers.wall_time(turn.now), logged) else { return Review::Right };
        let (raft, clock) = (&self.raft, &mut self.time.clock);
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

    pub(crate) fn clock(&self) -> &GroupClock {
        &self.time.clock
    }

    /// Notes that its last entry has the distance `ahead_ms`.
    pub(crate) fn note_shift(&mut self, ahead_ms: u64) {
        self.time.clock.proposed = Some((EntryId::new(self.raft.term(), self.raft.last()), ahead_ms));
    }

    /// Notes the time of its log after applying. True: its time entry has left keys due.
    #[inline]
    pub(crate) fn follow_time(&mut self, status: &Status, peers: &Peers, now: Time) -> bool {
        (self.time.due_ms, self.time.removals, self.time.logged) =
            (status.due_ms, status.removals, status.time);
        let index = self.time.entry.index;
        if index == Index::ZERO || self.raft.applied_index() < index || !self.raft.is_leader() {
            return false;
        }
        self.time.entry.index = Index::ZERO;
        self.unix_ms(peers, now).is_some_and(|unix_ms| status.due_ms <= unix_ms)
    }

    /// Has its next time entry wait for a load of blocks.
    pub(crate) fn postpone_time_entry(&mut self) {
        self.time.is_postponed = true;
    }

    pub(crate) fn is_time_entry_postponed(&self) -> bool {
        self.time.is_postponed
    }

    /// Ends that wait. False: there was none.
    pub(crate) fn resume_time_entry(&mut self) -> bool {
        std::mem::take(&mut self.time.is_postponed)
    }

    /// Whether it leads, and needs a time entry at once to evict keys.
    pub(crate) fn must_evict(&mut self) -> bool {
        let Status { due_ms, removals, .. } = self.machine.status();
        (self.time.due_ms, self.time.removals) = (due_ms, removals);
        removals >= Removals::Urgent
            && self.raft.is_leader()
            && self.time.entry.index == Index::ZERO
            && !self.time.is_postponed
    }

    /// Whether writers have got ahead of its evictions, or of its removals of expired keys.
    #[inline]
    pub(crate) fn are_removals_behind(&self) -> bool {
        self.time.removals >= Removals::Behind && !runtime::mutant!("removals.slow_no_writer")
    }

    /// Whether it takes no write until its removals have come further.
    pub(crate) fn do_removals_block(&self) -> bool {
        self.time.removals == Removals::Blocking
    }

    /// Whether it may need a time entry that no request has caused.
    pub(crate) fn may_need_time(&self, turn: &Turn) -> bool {
        let has_rested = turn.now >= self.time.entry.proposed_at + TIME_ENTRY_INTERVAL;
        self.time.due_ms < u64::MAX && (has_rested || turn.directory.machine.has_versions)
    }

    /// Leads requests behind a time entry with the command `time`.
    pub(crate) fn lead_behind_time<D: Disk>(
        &mut self,
        now: Time,
        unix_ms: Option<u64>,
        log: &mut Log<D>,
        time: &dyn Encode,
        requests: &[Offer<'_>],
    ) -> Led {
        let unapplied = Some(self.time.entry.index).filter(|index| *index > Index::ZERO);
        let (index, head) = (unapplied.unwrap_or(self.raft.last().next()), self.time_head(now));
        let mut all = Offers::from(requests);
        all.insert(0, (&head, time));
        let led = self.lead(now, unix_ms, log, Writes::Logged, &all);
        if led == Led::All {
            self.time.entry = TimeEntry { index, proposed_at: now, unix_ms: unix_ms.unwrap_or(0) };
        }
        led
    }
}

//! Machines have work left when the image of a save is gone: what was saved moves to its place, and leaves the memory. After a start,
//! and when they were given new files, they take some of those into memory: that only makes later answers faster, so it can wait.

use std::collections::VecDeque;
use std::time::Duration;

use raft::Time;
use runtime::Disk;
use snapshot::Maintenance;

use super::{Saves, Shard};
use crate::state_machine::Progress;

/// Slices of maintenance in one turn: well under a millisecond together.
const SLICES_PER_TURN: u32 = 4;

/// As many as a save takes if that has no time, but not more than this, some milliseconds: what is saved leaves the memory as fast as
/// more comes.
const SLICES_PER_TURN_MAX: u32 = 128;

/// Between two slices of what can wait while others are served: 8 MiB a second, a thirtieth of a core.
const REST: Duration = Duration::from_millis(8);

/// So long after a start nothing begins that can wait: a node that was away is sent other files first.
const AFTER_START: Duration = Duration::from_millis(200);

/// Replicas whose machines have work left from an image that is gone.
pub(super) struct MaintenanceQueue {
    replicas: VecDeque<usize>,
    /// What can wait goes on then.
    at: Time,
}

impl MaintenanceQueue {
    pub(super) fn new(now: Time) -> MaintenanceQueue {
        MaintenanceQueue { replicas: VecDeque::new(), at: now + AFTER_START }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.replicas.is_empty()
    }

    /// What can wait does, for now.
    fn put_off(&mut self, now: Time) {
        self.at = self.at.max(now + REST);
    }

    /// Takes out the next whose turn it is: those that cannot wait, then the others, with a `rest` after each.
    fn next(&mut self, now: Time, can_wait: impl Fn(usize) -> bool, rest: Duration) -> Option<usize> {
        if let Some(at) = self.replicas.iter().position(|replica| !can_wait(*replica)) {
            return self.replicas.remove(at);
        }
        if now < self.at {
            runtime::mark!("maintenance.waits");
            return None;
        }
        self.at = now + rest;
        self.replicas.pop_front()
    }
}

impl<D: Disk> Saves<D> {
    /// The machine has work left. While its image is read there is nothing it can do; the end of the save asks again.
    pub(in crate::shard) fn maintain_later(&mut self, replica: usize) {
        let lists = [&self.running, &self.missing];
        let maintenance = &mut self.maintenance.replicas;
        if !lists.iter().any(|list| list.contains(&replica)) && !maintenance.contains(&replica) {
            maintenance.push_back(replica);
        }
    }

    /// When a turn is due for what can wait.
    pub(in crate::shard) fn maintains_at(&self) -> Time {
        if self.maintenance.is_empty() || !self.missing.is_empty() {
            Time::NEVER
        } else {
            self.maintenance.at
        }
    }
}

impl<D: Disk> Shard<D> {
    /// One machine at a time misses something: what nobody waits for does not fill the disk's queue.
    pub(super) fn maintain_some(&mut self) {
        let hurry = self.saves.rate.hurry().unwrap_or(0);
        for _ in 0..hurry.clamp(SLICES_PER_TURN, SLICES_PER_TURN_MAX) {
            if !self.saves.missing.is_empty() {
                return;
            }
            let Some(number) = self.next_to_maintain() else { return };
            let machine = &mut self.replicas[number].machine;
            // While an image exists there is nothing to merge; its end asks again.
            if self.saves.running.contains(&number) {
                continue;
            }
            let lookups = self.saves.loader.cache.lookups();
            let (progress, has_missed) = lookups.noting(|| machine.maintain());
            if has_missed {
                self.saves.missing.push(number);
                self.blocks.wait(number);
                continue;
            }
            match progress {
                Some(Progress::More) => self.saves.maintenance.replicas.push_back(number),
                Some(Progress::Done) => {}
                None => self.mark_dirty(number), // the group has stopped
            }
        }
        self.more |= !self.saves.maintenance.is_empty();
    }

    fn next_to_maintain(&mut self) -> Option<usize> {
        let saves = &mut self.saves;
        let rest = match saves.rate.load() {
            Some(_) => REST,
            None => Duration::ZERO,
        };
        // What comes takes the place of the files that would be read.
        if !self.transfers.receives.is_empty() {
            saves.maintenance.put_off(self.now);
        }
        let can_wait = |number: usize| self.replicas[number].machine.maintenance() == Maintenance::CanWait;
        saves.maintenance.next(self.now, can_wait, rest)
    }

    pub(in crate::shard) fn maintain_if_wanted(&mut self, replica: usize) {
        if self.replicas[replica].machine.maintenance() != Maintenance::Done {
            self.saves.maintain_later(replica);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_can_wait_comes_after_the_rest_and_rests() {
        let start = Time(1_000_000);
        let mut maintenance = MaintenanceQueue::new(start);
        maintenance.replicas.extend([2, 3, 5, 4]);
        let can_wait = |number: usize| number.is_multiple_of(2);
        let mut next = |now: Time, rest| maintenance.next(now, can_wait, rest);
        assert_eq!([next(start, REST), next(start, REST), next(start, REST)], [Some(3), Some(5), None]);
        let later = start + AFTER_START;
        assert_eq!([next(later, REST), next(later, REST)], [Some(2), None], "one, and a rest");
        assert_eq!(next(later + REST, REST), Some(4));
        let later = later + REST;

        maintenance.replicas.extend([2, 4, 6]);
        maintenance.put_off(later + REST);
        let [early, due] = [later + REST, later + REST * 2];
        let mut next = |now: Time| maintenance.next(now, can_wait, Duration::ZERO);
        assert_eq!([next(early), next(due), next(due)], [None, Some(2), Some(4)], "nobody is served");
    }
}

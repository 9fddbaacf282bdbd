//! The maintenance of state machines, a few slices in each turn.
//!
//! After a flush the immutable memtable is freed or cached: that is due. After a start, or with new files,
//! keys are read into memory: that only makes later answers faster, so it can wait. Freeing deleted
//! values and databases writes into the memtable, so it pauses while the memtables are full.

use std::collections::VecDeque;

use raft::Time;
use snapshot::Maintenance;

use super::blocks::Blocks;
use super::plan::REVIEWS_PER_ROUND;
use crate::compat::Progress;
use crate::shard::groups::Groups;
use crate::shard::pacer::{Chore, Pacer};
use crate::shard::turn::Turn;

/// The replicas that have maintenance to do.
#[derive(Default)]
pub(super) struct MaintenanceQueue {
    replicas: VecDeque<usize>,
    /// The replica that waits for blocks. All others wait too, so that maintenance does not fill the disk's
    /// queue.
    blocked: Option<usize>,
}

impl MaintenanceQueue {
    pub(super) fn add(&mut self, replica: usize) {
        if self.blocked != Some(replica) && !self.replicas.contains(&replica) {
            self.replicas.push_back(replica);
        }
    }

    /// A replica's blocks are loaded.
    pub(super) fn resume(&mut self, replica: usize) {
        self.blocked.take_if(|blocked| *blocked == replica);
    }

    /// Runs as many slices as the pacer allows. Returns the bytes that they have added to memtables.
    pub(super) fn run(
        &mut self,
        turn: &mut Turn,
        groups: &mut Groups,
        blocks: &mut Blocks,
        flushing: &VecDeque<usize>,
        is_receiving: bool,
        are_memtables_full: bool,
    ) -> u64 {
        let mut grown_bytes = 0;
        if self.replicas.is_empty() {
            return grown_bytes;
        }
        for _ in 0..turn.pacer.maintenance_slices() {
            if self.blocked.is_some() {
                return grown_bytes;
            }
            // A snapshot that comes in replaces the files that would be read.
            if is_receiving || are_memtables_full {
                turn.pacer.postpone_maintenance(turn.now);
            }
            let can_wait = |replica: usize| {
                groups[replica].machine().maintenance_beside(are_memtables_full) == Maintenance::CanWait
            };
            let Some(replica) = self.next(turn.now, &mut turn.pacer, can_wait) else { return grown_bytes };
            if flushing.contains(&replica) {
                continue;
            }
            let ((progress, bytes), has_missed) =
                turn.answers.lookups().noting(|| groups[replica].maintain());
            grown_bytes += bytes;
            match (progress, has_missed) {
                (_, true) => {
                    self.blocked = Some(replica);
                    blocks.wait(replica);
                }
                (Some(Progress::More), _) => self.replicas.push_back(replica),
                (Some(Progress::Done), _) => {}
                (None, _) => groups.mark_dirty(replica), // the replica has stopped
            }
            if grown_bytes >= turn.settings.unsaved_bytes_max / REVIEWS_PER_ROUND {
                break; // the memtables are measured first
            }
        }
        turn.has_more |= !self.replicas.is_empty();
        grown_bytes
    }

    /// Takes out the next replica: first those that are due, then the others as the pacer allows.
    fn next(&mut self, now: Time, pacer: &mut Pacer, can_wait: impl Fn(usize) -> bool) -> Option<usize> {
        if let Some(place) = self.replicas.iter().position(|replica| !can_wait(*replica)) {
            return self.replicas.remove(place);
        }
        if now < pacer.ready_at(Chore::Maintain) {
            runtime::mark!("maintenance.waits");
            return None;
        }
        pacer.maintained(now);
        self.replicas.pop_front()
    }

    pub(super) fn deadline(&self, pacer: &Pacer) -> Time {
        if self.replicas.is_empty() || self.blocked.is_some() {
            Time::NEVER
        } else {
            pacer.ready_at(Chore::Maintain)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;
    use std::time::Duration;

    use super::*;
    use crate::options::Options;
    use crate::shard::pacer::Activity;

    #[test]
    fn maintenance_that_can_wait_comes_last_and_is_paced() {
        const REST: Duration = Duration::from_millis(8);
        let start = Time(1_000_000);
        let (mut queue, mut pacer) =
            (MaintenanceQueue::default(), Pacer::new(start, &Options::default(), Rc::default()));
        queue.replicas.extend([2, 3, 5, 4]);
        let can_wait = |number: usize| number.is_multiple_of(2);
        let mut next = |now: Time| {
            pacer.observe(now, Activity { has_requests: true, ..Activity::default() }, || None);
            queue.next(now, &mut pacer, can_wait)
        };
        assert_eq!([next(start), next(start), next(start)], [Some(3), Some(5), None]);
        let later = start + Duration::from_millis(200);
        assert_eq!([next(later), next(later)], [Some(2), None], "one, and a rest");
        assert_eq!(next(later + REST), Some(4));

        let idle = later + Duration::from_secs(1);
        queue.replicas.extend([2, 4, 6]);
        pacer.observe(idle, Activity::default(), || None);
        pacer.postpone_maintenance(idle);
        let mut next = |now: Time| queue.next(now, &mut pacer, can_wait);
        assert_eq!([next(idle), next(idle + REST), next(idle + REST)], [None, Some(2), Some(4)], "no load");
    }
}

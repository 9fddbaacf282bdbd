//! Whether a cluster client may be in a scan that goes from node to node.
//!
//! Such a scan would miss a group that moves to a node which it has finished, so the former leader lists that group too. Those keys
//! come twice. A move needs none of this if no node has been scanned lately, which the checkups tell.

use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use raft::{GroupId, Time};

use super::Directory;

/// The longest time that a scan of all keys may take.
const SCAN_TIME_MAX: Duration = Duration::from_secs(3600);
/// The time in which a checkup reaches the other nodes.
const NEWS_TIME: Duration = Duration::from_secs(1);

/// What a node knows of scans.
#[derive(Default)]
pub(crate) struct Scans {
    /// The latest ends of the scans at this node, and of those at any node.
    own_end: Time,
    any_end: Time,
    /// The last review at which no scan was under way.
    idle_at: Time,
}

impl Scans {
    /// Takes one review, and returns whether this node is scanned. `elsewhere` says so of the others, if all of them have told.
    pub(crate) fn review(&mut self, now: Time, elsewhere: Option<bool>) -> bool {
        match elsewhere {
            // That node would forget it at a restart.
            Some(true) => self.any_end = now + SCAN_TIME_MAX,
            Some(false) if self.own_end.max(self.any_end) <= now => self.idle_at = now,
            _ => {}
        }
        now < self.own_end
    }

    fn covers(&mut self, now: Time, led_until: Option<Time>) -> bool {
        self.own_end = now + SCAN_TIME_MAX;
        led_until.is_some_and(|until| now < until + SCAN_TIME_MAX && self.idle_at < until + NEWS_TIME)
    }
}

impl Directory {
    pub(crate) fn scans(&self) -> MutexGuard<'_, Scans> {
        self.scans.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a scan has come to a group which this port does not lead. True: this node must list it all the same.
    pub fn scan_meets(&self, now: Time, group: GroupId) -> bool {
        self.scans().covers(now, self.groups.led_until(group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_leader_lists_its_group_unless_all_nodes_deny_a_scan() {
        let covers = |told: [Option<bool>; 2]| {
            let mut scans = Scans::default();
            told.into_iter().for_each(|elsewhere| assert!(!scans.review(Time(5_000_000), elsewhere)));
            scans.covers(Time(6_000_000), Some(Time(1)))
        };
        assert_eq!(
            [[None, Some(false)], [None; 2], [Some(true), Some(false)]].map(covers),
            [false, true, true]
        );
    }
}

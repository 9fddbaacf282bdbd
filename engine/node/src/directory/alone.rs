//! This node's contact with the quorum of some group. Shard 0 reviews it ten times a second, and all threads read it.

use std::sync::atomic::{AtomicI32, Ordering};

use raft::GroupId;

use super::Directory;

/// A node is alone after this many reviews without contact. Reviews are counted in place of time, so that a process
/// that was paused first hears its peers again.
const ALONE_AFTER: i32 = 30;
/// Contact is steady after this many reviews with it. The groups have elected their leaders by then.
const STEADY_AFTER: i32 = 50;

/// Whether this node hears a quorum or the leader of some group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Contact {
    /// The node belongs to no cluster yet.
    #[default]
    Unformed,
    /// It has had no contact for three seconds, or it is [claimed](super::claim).
    Alone,
    /// It has had no contact for a shorter time.
    Lost,
    /// It has had contact for less than five seconds.
    Regained,
    /// It has had contact for longer.
    Steady,
}

/// The number of the last reviews with the same result: positive with contact, negative without.
#[derive(Default)]
pub(super) struct Streak(AtomicI32);

impl Streak {
    fn add(&self, has_contact: bool) {
        let streak = self.0.load(Ordering::Relaxed);
        let streak = if has_contact { streak.max(0) + 1 } else { streak.min(0) - 1 };
        self.0.store(streak.clamp(-ALONE_AFTER, STEADY_AFTER), Ordering::Relaxed);
    }

    fn contact(&self) -> Contact {
        match self.0.load(Ordering::Relaxed) {
            0 => Contact::Unformed,
            STEADY_AFTER => Contact::Steady,
            1.. => Contact::Regained,
            streak if streak > -ALONE_AFTER => Contact::Lost,
            _ => Contact::Alone,
        }
    }
}

impl Directory {
    /// This node's contact with its cluster.
    pub fn contact(&self) -> Contact {
        if self.is_claimed() { Contact::Alone } else { self.streak.contact() }
    }

    /// Whether this node has reached no quorum for three seconds.
    pub fn is_alone(&self) -> bool {
        self.contact() == Contact::Alone
    }

    /// Records one review. A node that `is_out` counts as having no contact, so that its clients leave.
    pub(crate) fn review_contact(&self, is_out: bool) {
        let reaches_keys = || {
            self.table().groups().any(|group| self.reaches(group))
                && !runtime::mutant!("contact.only_group_0")
        };
        if is_out || self.nodes.cluster() != [0; 16] {
            self.streak.add(!is_out && (self.reaches(GroupId(0)) || reaches_keys()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Contact::*;
    use super::*;

    #[test]
    fn only_an_unbroken_streak_makes_a_node_alone_or_steady() {
        let streak = Streak::default();
        let after = |(has_contact, reviews)| {
            (0..reviews).for_each(|_| streak.add(has_contact));
            streak.contact()
        };
        let steps =
            [(true, 0), (false, 29), (true, 1), (false, 29), (false, 1), (false, 999), (true, 49), (true, 1)];
        assert_eq!(steps.map(after), [Unformed, Lost, Regained, Lost, Alone, Alone, Regained, Steady]);
    }
}

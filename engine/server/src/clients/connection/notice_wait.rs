//! A connection's wait for the notices of some groups. `messaging/catching_up.rs` begins and ends it.

use std::ops::Range;

use raft::GroupId;

use super::WrittenGroups;
use node::directory::Lapse;

/// What waits, and for how many groups. A command has the gravest lapse among the groups that have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// The next command waits.
    Command(usize, Option<Lapse>),
    /// The next command has waited, and may run.
    Passed(Option<Lapse>),
    /// The replies that are ready wait, and so does the next command.
    Replies(usize),
}

/// The end of a command's wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pass {
    /// The reason why some notices have not come.
    pub(crate) lapse: Option<Lapse>,
}

/// The state of one connection's wait.
#[derive(Default)]
pub(crate) struct NoticeWait {
    stage: Stage,
    /// The replies to a tracking client's requests that have not waited yet, from the first to the last.
    replies: Range<u64>,
    /// The groups whose keys a tracking client may have cached, and the version of the table of groups by
    /// which the first was chosen.
    cached: Option<(WrittenGroups, u64)>,
}

impl NoticeWait {
    /// Whether the connection's next command waits.
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        matches!(self.stage, Stage::Command(..) | Stage::Replies(_))
    }

    /// Whether the replies that are ready wait too.
    #[inline]
    pub(crate) fn holds_replies(&self) -> bool {
        matches!(self.stage, Stage::Replies(_))
    }

    /// Whether the connection has requests whose replies are still to wait.
    #[inline]
    pub(crate) fn has_requests(&self) -> bool {
        self.replies.end > 0
    }

    /// Records a request that has the reply of this number.
    pub(crate) fn add_request(&mut self, reply: u64) {
        let start = if self.has_requests() { self.replies.start.min(reply) } else { reply };
        self.replies = start..self.replies.end.max(reply + 1);
    }

    /// Records a group whose keys the client may cache.
    pub(crate) fn add_cached(&mut self, group: GroupId, table_version: u64) {
        self.cached.get_or_insert((WrittenGroups::default(), table_version)).0.note_group(group);
    }

    /// The groups whose keys the client may have cached. After a change of the table the keys may be in any.
    pub(crate) fn cached(&self, table_version: u64) -> WrittenGroups {
        let (mut groups, first_version) = self.cached.unwrap_or_default();
        if first_version != table_version {
            groups.note_group(net::steps::ACROSS);
        }
        groups
    }

    /// Takes the requests whose replies come before `first_open`, unless a wait is on. Returns whether there
    /// are any.
    pub(crate) fn take_answered(&mut self, first_open: u64) -> bool {
        let has_answered = self.has_requests() && !self.is_on() && self.replies.start < first_open;
        if has_answered {
            self.replies = if first_open < self.replies.end { first_open..self.replies.end } else { 0..0 };
        }
        has_answered
    }

    /// Holds the next command until a number of groups have delivered their notices.
    pub(crate) fn hold_command(&mut self, groups: usize, lapse: Option<Lapse>) {
        self.stage = if groups > 0 { Stage::Command(groups, lapse) } else { Stage::Passed(lapse) };
    }

    /// Holds the replies until a number of groups have delivered their notices.
    pub(crate) fn hold_replies(&mut self, groups: usize) {
        self.stage = if groups > 0 { Stage::Replies(groups) } else { Stage::Idle };
    }

    /// Counts a group whose notices have come, or cannot come because of a lapse.
    pub(crate) fn end_group(&mut self, lapse: Option<Lapse>) {
        match self.stage {
            Stage::Command(groups, earlier) => {
                self.hold_command(groups - 1, earlier.into_iter().chain(lapse).min())
            }
            Stage::Replies(groups) => self.hold_replies(groups - 1),
            Stage::Idle | Stage::Passed(_) => {}
        }
    }

    /// The pass of a next command that has waited already. It counts for one command.
    pub(crate) fn take_pass(&mut self) -> Option<Pass> {
        let Stage::Passed(lapse) = self.stage else { return None };
        self.stage = Stage::Idle;
        Some(Pass { lapse })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_is_answered_during_a_wait_gets_the_next_one() {
        let mut wait = NoticeWait::default();
        [4, 6].into_iter().for_each(|reply| wait.add_request(reply));
        assert_eq!([4, 5].map(|first_open| wait.take_answered(first_open)), [false, true]);
        wait.hold_replies(1);
        assert!(!wait.take_answered(7));
        wait.end_group(None);
        assert!(wait.take_answered(7) && !wait.has_requests());
    }

    #[test]
    fn a_cache_has_the_groups_that_it_has_asked_until_the_table_changes() {
        let mut wait = NoticeWait::default();
        [1, 3].into_iter().for_each(|group| wait.add_cached(GroupId(group), 7));
        let count = |version| wait.cached(version).groups((1..=3).map(GroupId)).count();
        assert_eq!([7, 8].map(count), [2, 3]);
    }

    #[test]
    fn one_command_passes_after_the_last_group_with_the_gravest_lapse() {
        let mut wait = NoticeWait::default();
        wait.hold_command(3, None);
        [Lapse::Behind, Lapse::NoQuorum].into_iter().for_each(|lapse| wait.end_group(Some(lapse)));
        assert!(wait.is_on() && !wait.holds_replies() && wait.take_pass().is_none());
        wait.end_group(None);
        let pass = Pass { lapse: Some(Lapse::Behind) };
        assert_eq!((wait.is_on(), wait.take_pass(), wait.take_pass()), (false, Some(pass), None));
    }
}

//! A connection's wait for the notices of some groups. `messaging/catching_up.rs` begins and ends it.

use std::ops::Range;

use raft::GroupId;

use super::WrittenGroups;

/// What waits, and for how many groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// The next command waits.
    Command(usize),
    /// The next command has waited, and may run.
    Passed,
    /// The replies that are ready wait, and so does the next command.
    Replies(usize),
}

/// The writes of a tracking client whose invalidations may still be on their way.
struct Writes {
    /// The numbers of their replies, from the first to the last.
    replies: Range<u64>,
    groups: WrittenGroups,
    /// The version of the table of groups by which the first one was planned.
    table_version: u64,
}

/// The state of one connection's wait.
#[derive(Default)]
pub(crate) struct NoticeWait {
    stage: Stage,
    writes: Option<Box<Writes>>,
}

impl NoticeWait {
    /// Whether the connection's next command waits.
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        matches!(self.stage, Stage::Command(_) | Stage::Replies(_))
    }

    /// Whether the replies that are ready wait too.
    #[inline]
    pub(crate) fn holds_replies(&self) -> bool {
        matches!(self.stage, Stage::Replies(_))
    }

    /// Whether the connection has writes whose replies are still to wait.
    #[inline]
    pub(crate) fn has_writes(&self) -> bool {
        self.writes.is_some()
    }

    /// Records a write to `group` that has the reply of this number.
    pub(crate) fn add_write(&mut self, reply: u64, group: GroupId, table_version: u64) {
        let first = || Box::new(Writes { replies: reply..reply, groups: Default::default(), table_version });
        let writes = self.writes.get_or_insert_with(first);
        writes.replies.end = reply + 1;
        writes.groups.note_group(group);
    }

    /// Notes that the recorded writes may reach any group.
    pub(crate) fn add_all_groups(&mut self) {
        if let Some(writes) = &mut self.writes {
            writes.groups.note_group(net::steps::ACROSS);
        }
    }

    /// Takes the writes whose replies come before `first_open`, unless a wait is on. Returns their groups.
    pub(crate) fn take_answered(&mut self, first_open: u64, table_version: u64) -> Option<WrittenGroups> {
        let is_on = self.is_on();
        let writes = self.writes.as_mut().filter(|writes| !is_on && writes.replies.start < first_open)?;
        if writes.table_version != table_version {
            writes.groups.note_group(net::steps::ACROSS); // their keys may have moved
        }
        writes.replies.start = first_open;
        let groups = writes.groups;
        self.writes.take_if(|writes| writes.replies.is_empty());
        Some(groups)
    }

    /// Holds the next command until a number of groups have delivered their notices.
    pub(crate) fn hold_command(&mut self, groups: usize) {
        self.stage = if groups > 0 { Stage::Command(groups) } else { Stage::Passed };
    }

    /// Holds the replies until a number of groups have delivered their notices.
    pub(crate) fn hold_replies(&mut self, groups: usize) {
        self.stage = if groups > 0 { Stage::Replies(groups) } else { Stage::Idle };
    }

    /// Counts a group whose notices have come.
    pub(crate) fn end_group(&mut self) {
        match self.stage {
            Stage::Command(groups) => self.hold_command(groups - 1),
            Stage::Replies(groups) => self.hold_replies(groups - 1),
            Stage::Idle | Stage::Passed => {}
        }
    }

    /// Whether the next command has waited already. That counts for one command.
    pub(crate) fn take_pass(&mut self) -> bool {
        let has_passed = self.stage == Stage::Passed;
        if has_passed {
            self.stage = Stage::Idle;
        }
        has_passed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(wait: &mut NoticeWait, first_open: u64, table_version: u64) -> Option<Vec<u32>> {
        let groups = wait.take_answered(first_open, table_version)?;
        Some(groups.groups((1..=3).map(GroupId)).map(|group| group.0).collect())
    }

    #[test]
    fn a_write_that_is_answered_during_a_wait_gets_the_next_one() {
        let mut wait = NoticeWait::default();
        [4, 6].into_iter().for_each(|reply| wait.add_write(reply, GroupId(2), 0));
        assert_eq!([4, 5].map(|first_open| answered(&mut wait, first_open, 0)), [None, Some(vec![2])]);
        wait.hold_replies(1);
        assert_eq!(answered(&mut wait, 7, 0), None);
        wait.end_group();
        assert_eq!(answered(&mut wait, 7, 1), Some(vec![1, 2, 3]), "the table of groups has changed");
        assert!(!wait.has_writes());
    }

    #[test]
    fn one_command_passes_after_the_last_group() {
        let mut wait = NoticeWait::default();
        wait.hold_command(2);
        wait.end_group();
        assert!(wait.is_on() && !wait.holds_replies() && !wait.take_pass());
        wait.end_group();
        assert_eq!((wait.is_on(), wait.take_pass(), wait.take_pass()), (false, true, false));
    }
}

//! The entries that a shard has to replay after its start.
//!
//! A new leader answers nothing until it has applied all earlier entries. So a shard with a large backlog
//! lets others lead: it campaigns late, and its heartbeats ask leaders not to transfer to it. They also ask that
//! while a replica is behind, since few entries take long if their keys are on the disk.

use raft::{Index, Raft};
use raftlog::RecoveredGroup;

/// A shard with more commands than this to apply lets others lead. They take about as long as a failover: a
/// core replays a million small entries a second, or a tenth of that if it is shared by many.
const BACKLOG_COMMANDS_MAX: u64 = 100_000;

/// The backlog of one shard.
#[derive(Default)]
pub(super) struct Backlog {
    /// The replicas with entries to apply, each with its last index at the start.
    groups: Vec<(usize, Index)>,
    /// More than [`BACKLOG_COMMANDS_MAX`] are left.
    is_large: bool,
}

impl Backlog {
    /// The backlog of the recovered groups. Each replica is added when it starts.
    pub(super) fn of<'a>(recovered: impl Iterator<Item = &'a RecoveredGroup>) -> Backlog {
        let to_apply = |known: &RecoveredGroup| known.last.0.saturating_sub(known.snapshot_id.index.0);
        Backlog { groups: Vec::new(), is_large: recovered.map(to_apply).sum::<u64>() > BACKLOG_COMMANDS_MAX }
    }

    pub(super) fn add(&mut self, number: usize, raft: &Raft) {
        if raft.last() > raft.applied_index() {
            self.groups.push((number, raft.last()));
        }
    }

    /// Whether others should lead.
    pub(super) fn is_large(&self) -> bool {
        self.is_large
    }

    /// Counts the commands that are left. `cursors` gives a replica's applied and last index. Entries that a
    /// leader has truncated do not count.
    pub(super) fn review(
        &mut self,
        cursors: impl Fn(usize) -> (Index, Index),
        commands_in: impl Fn(usize, u64) -> u64,
    ) {
        let mut left = 0;
        self.groups.retain(|(number, end)| {
            let (applied, last) = cursors(*number);
            let missing = end.0.min(last.0).saturating_sub(applied.0);
            left += commands_in(*number, missing);
            missing > 0
        });
        self.is_large = left > BACKLOG_COMMANDS_MAX;
    }
}

#[cfg(test)]
mod tests {
    use raft::{EntryId, Term};

    use super::*;

    const MAX: u64 = BACKLOG_COMMANDS_MAX;

    #[test]
    fn a_backlog_is_large_until_little_is_left() {
        let id = |index| EntryId { term: Term(1), index: Index(index) };
        let known = |snapshot, last| RecoveredGroup {
            snapshot_id: id(snapshot),
            last: Index(last),
            ..RecoveredGroup::default()
        };
        assert!(!Backlog::of([known(7, MAX), known(0, 7)].iter()).is_large());
        let mut backlog = Backlog::of([known(0, MAX), known(100, 101)].iter());
        assert!(backlog.is_large());
        backlog.groups = vec![(0, Index(MAX)), (3, Index(50))];
        let review = |backlog: &mut Backlog, applied: [u64; 2], last: u64| {
            backlog.review(
                |number| {
                    if number == 0 {
                        (Index(applied[0]), Index(last))
                    } else {
                        (Index(applied[1]), Index(50))
                    }
                },
                |_, entries| entries,
            );
            backlog.is_large()
        };
        assert!(review(&mut backlog, [10, 0], MAX));
        assert!(review(&mut backlog, [10, 0], 2 * MAX), "what comes later is no backlog");
        assert!(!review(&mut backlog, [50, 0], MAX));
        backlog.review(|_| (Index(MAX - 200), Index(MAX)), |_, entries| 1000 * entries);
        assert!(backlog.is_large(), "the rest turns out to be bundles");
        let mut backlog = Backlog { groups: vec![(0, Index(2 * MAX))], is_large: true };
        assert!(!review(&mut backlog, [0, 0], MAX), "the rest was taken away");
    }
}

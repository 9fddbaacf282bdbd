//! What a log must hold: one map of entries for each group.

use std::collections::BTreeMap;

use raft::{EntryId, EntryKind, HardState, Index, Term, TermRun};

/// One group as the log must show it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct GroupModel {
    /// Which of the groups of this number; 0 before it has entries.
    pub(super) incarnation: u32,
    pub(super) hard_state: HardState,
    pub(super) compacted: EntryId,
    pub(super) snapshot: Option<(EntryId, Vec<u8>)>,
    /// By index, from `compacted.index + 1` on without holes.
    pub(super) entries: BTreeMap<u64, (Term, Vec<u8>)>,
}

impl GroupModel {
    pub(super) fn last(&self) -> EntryId {
        self.entries
            .last_key_value()
            .map_or(self.compacted, |(index, (term, _))| EntryId::new(*term, Index(*index)))
    }

    pub(super) fn term_at(&self, index: u64) -> Term {
        self.entries.get(&index).map_or(self.compacted.term, |(term, _)| *term)
    }

    pub(super) fn compact(&mut self, id: EntryId) {
        if id.index > self.compacted.index {
            self.entries = self.entries.split_off(&(id.index.0 + 1));
            self.compacted = id;
        }
    }

    pub(super) fn memberships(&self) -> Vec<(Index, Vec<u8>)> {
        let entries =
            self.entries.iter().map(|(index, (term, command))| (EntryId::new(*term, Index(*index)), command));
        let memberships = entries.filter(|(id, _)| kind(*id) == EntryKind::Membership);
        memberships.map(|(id, command)| (id.index, command.clone())).collect()
    }

    pub(super) fn runs(&self) -> Vec<TermRun> {
        let mut runs: Vec<TermRun> = Vec::new();
        for (index, (term, _)) in &self.entries {
            if runs.last().is_none_or(|run| run.term != *term) {
                runs.push(TermRun { first: Index(*index), term: *term });
            }
        }
        runs
    }
}

pub(super) type Model = BTreeMap<u32, GroupModel>;

/// Some entries are configurations; which, tells their id.
pub(super) fn kind(id: EntryId) -> EntryKind {
    if (id.index.0 + id.term.0).is_multiple_of(5) { EntryKind::Membership } else { EntryKind::Command }
}

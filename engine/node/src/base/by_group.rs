//! Something that the threads of a node share for each group.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use raft::GroupId;

/// A handle for each group. Those of the groups that the cluster began with need no lock, and any other is made at its first use.
#[derive(Default)]
pub struct ByGroup<T> {
    founded: Vec<T>,
    later: Mutex<BTreeMap<GroupId, T>>,
}

impl<T: Clone + Default> ByGroup<T> {
    /// Those of a cluster that began with this many groups beside group 0.
    pub fn new(groups: u32) -> ByGroup<T> {
        ByGroup { founded: (0..=groups).map(|_| T::default()).collect(), later: Mutex::default() }
    }

    /// That of a group.
    pub fn get(&self, group: GroupId) -> T {
        let later =
            || self.later.lock().unwrap_or_else(PoisonError::into_inner).entry(group).or_default().clone();
        self.founded.get(group.0 as usize).cloned().unwrap_or_else(later)
    }

    /// That of a retired group. It is taken out, if a split has made the group.
    pub fn remove(&self, group: GroupId) -> Option<T> {
        let later = || self.later.lock().unwrap_or_else(PoisonError::into_inner).remove(&group);
        self.founded.get(group.0 as usize).cloned().or_else(later)
    }
}

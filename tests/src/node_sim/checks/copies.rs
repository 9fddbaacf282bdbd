//! No change leaves a placed group with fewer voters than it should have, and no node drops a replica that the newest committed
//! configuration names as a voter.

use std::collections::BTreeMap;

use raft::{Config, GroupId, Index};

use super::Look;
use crate::core_sim::violation::require;

/// The newest committed configuration of each group, with the index of its entry.
#[derive(Default)]
pub struct Copies(BTreeMap<GroupId, (Index, Config)>);

impl Copies {
    /// A replica after a turn. Its group should have `wanted` voters.
    pub fn check(&mut self, look: &Look, wanted: usize) {
        let known = self.0.get(&look.group);
        if look.role != raft::Role::Leader
            || look.committed < look.config_index
            || known.is_some_and(|(index, _)| *index >= look.config_index)
        {
            return;
        }
        let before = known.map_or(0, |(_, config)| config.voters.len());
        require!(
            look.config.voters.len() >= before.min(wanted),
            "copies",
            "group {}: {:?} follows {known:?}",
            look.group,
            look.config
        );
        self.0.insert(look.group, (look.config_index, look.config.clone()));
    }

    /// A replica is gone, of which this was the last look.
    pub fn check_dropped(&self, look: &Look) {
        let naming = self.0.get(&look.group).filter(|(_, config)| config.is_voter(look.node));
        require!(
            look.last.index == Index::ZERO || naming.is_none(),
            "copies",
            "group {}: {} drops its replica, a voter of {naming:?}",
            look.group,
            look.node
        );
    }
}

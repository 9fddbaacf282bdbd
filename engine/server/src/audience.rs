//! The number of subscribers of each channel and pattern, on all nodes. A script needs it at once, as the reply to its PUBLISH.
//!
//! The clients of a node keep it (`clients/messaging/subscriptions.rs`), and the groups that the node leads read it. No message depends on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use raft::NodeId;
use redis::channels::{Change, Receivers, Sort};

/// A channel or a pattern.
pub(crate) type Name = (Sort, Vec<u8>);

/// The subscribers of one node. No count is zero.
#[derive(Debug, Default)]
pub(crate) struct Counts(pub(crate) BTreeMap<Name, u64>);

impl Counts {
    pub(crate) fn of(&self, name: &Name) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    pub(crate) fn set(&mut self, name: Name, count: u64) {
        if count == 0 {
            self.0.remove(&name)
        } else {
            self.0.insert(name, count)
        };
    }

    fn receivers(&self, name: &Name) -> u64 {
        let patterns = self.0.range((Sort::Pattern, Vec::new())..(Sort::Shard, Vec::new()));
        let patterns = patterns.take_while(|_| name.0 == Sort::Channel);
        let matching = patterns.filter(|((_, pattern), _)| redis::glob::matches(pattern, &name.1));
        matching.fold(self.of(name), |sum, (_, count)| sum.saturating_add(*count))
    }
}

/// What another node has told of its subscribers.
#[derive(Debug, Default)]
pub(crate) struct Remote {
    pub(crate) counts: Counts,
    /// The start of that node in which it has told them.
    pub(crate) boot: Option<u64>,
    /// No message reaches that node, so its subscribers do not count.
    pub(crate) is_away: bool,
    /// Some of its clients track keys.
    pub(crate) is_tracking: bool,
}

/// The subscribers of all nodes.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    pub(crate) own: Counts,
    /// The own names whose counts have changed since the other nodes were told.
    pub(crate) untold: BTreeSet<Name>,
    pub(crate) others: BTreeMap<NodeId, Remote>,
    /// This node is on the side of a partition that exchanges no messages.
    pub(crate) is_in_minority: bool,
}

impl Tables {
    /// A subscription of this node begins or ends.
    pub(crate) fn change(&mut self, Change { sort, name, is_on }: Change) {
        let name = (sort, name);
        let count = self.own.of(&name).saturating_add_signed(if is_on { 1 } else { -1 });
        self.own.set(name.clone(), count);
        self.untold.insert(name);
    }
}

/// The tables that the shards of a node share.
#[derive(Debug, Default)]
pub(crate) struct Audience(Mutex<Tables>);

impl Audience {
    /// Whether another node has subscribers.
    pub(crate) fn has_any_at(&self, node: NodeId) -> bool {
        self.lock().others.get(&node).is_some_and(|remote| !remote.counts.0.is_empty())
    }

    /// How many subscribers of another node get a message.
    pub(crate) fn count_at(&self, node: NodeId, channel: &Name) -> u64 {
        self.lock()
            .others
            .get(&node)
            .filter(|remote| !remote.is_away)
            .map_or(0, |remote| remote.counts.receivers(channel))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Tables> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Receivers for Audience {
    fn count(&self, sort: Sort, channel: &[u8]) -> Option<u64> {
        let (tables, name) = (self.lock(), (sort, channel.to_vec()));
        if tables.is_in_minority && !runtime::mutant!("messages.minority_script_publishes") {
            return None;
        }
        let others = tables.others.values().filter(|remote| !remote.is_away);
        let counts = others.map(|remote| remote.counts.receivers(&name));
        Some(counts.fold(tables.own.receivers(&name), u64::saturating_add))
    }
}

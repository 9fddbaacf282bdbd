//! A group on its shard: a router, and perhaps a replica.

use std::ops::{Index, IndexMut};

use raft::{GroupId, HardState};

use super::delivery::Delivery;
use super::router::Router;
use crate::app::Dataset;

/// One group of the table.
pub(super) struct Group {
    pub(super) router: Router,
    pub(super) presence: Presence,
    /// Its part of the node's sums.
    pub(super) share: Dataset,
    pub(super) delivery: Delivery,
}

/// What this node has of a group's data.
#[derive(Clone, Copy, Debug)]
pub(super) enum Presence {
    /// The replica of this number.
    Replica(usize),
    /// No replica. A later one starts with this term, vote and standing.
    Absent(HardState),
}

impl Group {
    #[inline]
    pub(super) fn replica(&self) -> Option<usize> {
        if let Presence::Replica(number) = self.presence { Some(number) } else { None }
    }
}

/// The groups of a shard that have started and are not retired, by id.
#[derive(Default)]
pub(super) struct Hosted {
    by_id: Vec<Option<Box<Group>>>,
    /// Ascending.
    ids: Vec<GroupId>,
}

impl Hosted {
    #[inline]
    pub(super) fn get(&self, id: GroupId) -> Option<&Group> {
        self.by_id.get(id.0 as usize)?.as_deref()
    }

    #[inline]
    pub(super) fn get_mut(&mut self, id: GroupId) -> Option<&mut Group> {
        self.by_id.get_mut(id.0 as usize)?.as_deref_mut()
    }

    /// Sets the presence of a group, and adds the group if it is new.
    pub(super) fn set(&mut self, id: GroupId, presence: Presence) {
        match self.ids.binary_search(&id) {
            Ok(_) => self[id].presence = presence,
            Err(place) => {
                self.ids.insert(place, id);
                self.by_id.resize_with(self.by_id.len().max(id.0 as usize + 1), || None);
                self.by_id[id.0 as usize] = Some(Box::new(Group {
                    router: Router::default(),
                    presence,
                    share: Dataset::default(),
                    delivery: Delivery::default(),
                }));
            }
        }
    }

    pub(super) fn remove(&mut self, id: GroupId) {
        self.ids.retain(|other| *other != id);
        self.by_id[id.0 as usize] = None;
    }

    pub(super) fn ids(&self) -> Vec<GroupId> {
        self.ids.clone()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (GroupId, &Group)> {
        self.ids.iter().map(|id| (*id, &self[*id]))
    }
}

impl Index<GroupId> for Hosted {
    type Output = Group;

    #[inline]
    fn index(&self, id: GroupId) -> &Group {
        self.get(id).expect("the group is hosted")
    }
}

impl IndexMut<GroupId> for Hosted {
    #[inline]
    fn index_mut(&mut self, id: GroupId) -> &mut Group {
        self.get_mut(id).expect("the group is hosted")
    }
}

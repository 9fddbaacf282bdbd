//! The order of one link's writes to each key. A write may follow the one before it at once only on the same way, which keeps their order.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use super::routes::Route;

/// For the number of each key: its open writes by their numbers, each with its way while it is on that.
#[derive(Default)]
pub(super) struct Order(HashMap<u64, VecDeque<(u64, Option<Route>)>>);

fn place_of(writes: &VecDeque<(u64, Option<Route>)>, write: u64) -> usize {
    writes.partition_point(|(other, _)| *other < write)
}

impl Order {
    /// Adds the newest write. It names each key once.
    pub(super) fn add(&mut self, write: u64, keys: &[u64]) {
        keys.iter().for_each(|key| self.0.entry(*key).or_default().push_back((write, None)));
    }

    /// Whether a write may be sent on a way. `None` is that through a coordinator, which keeps no order.
    pub(super) fn allows(&self, write: u64, keys: &[u64], way: Option<Route>) -> bool {
        keys.iter().filter_map(|key| self.0.get(key)).all(|writes| {
            let before = place_of(writes, write).checked_sub(1).map(|place| writes[place].1);
            before.is_none_or(|before| way.is_some() && before == way)
                || machine::mutant!("growing.write_overtakes")
        })
    }

    pub(super) fn set_way(&mut self, write: u64, keys: &[u64], way: Option<Route>) {
        for key in keys {
            if let Some(writes) = self.0.get_mut(key) {
                let place = place_of(writes, write);
                writes[place].1 = way;
            }
        }
    }

    pub(super) fn remove(&mut self, write: u64, keys: &[u64]) {
        for key in keys {
            if let Entry::Occupied(mut writes) = self.0.entry(*key) {
                let place = place_of(writes.get(), write);
                writes.get_mut().remove(place);
                if writes.get().is_empty() {
                    writes.remove();
                }
            }
        }
    }
}

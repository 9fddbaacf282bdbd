//! Sorts a turn's requests by their groups.

use raft::GroupId;

/// The requests of a turn, by the id of the group that they are for. The memory is reused.
#[derive(Default)]
pub(crate) struct Buckets {
    pub(crate) by_group: Vec<Vec<u32>>,
    pub(crate) touched: Vec<GroupId>,
}

impl Buckets {
    pub(crate) fn add(&mut self, group: GroupId, request: usize) {
        let place = group.0 as usize;
        if self.by_group.len() <= place {
            self.by_group.resize_with(place + 1, Vec::new);
        }
        if self.by_group[place].is_empty() {
            self.touched.push(group);
        }
        self.by_group[place].push(u32::try_from(request).expect("one turn's requests are bounded"));
    }
}

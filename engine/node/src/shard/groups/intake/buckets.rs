//! Sorts a turn's requests by their groups.

/// The requests of a turn, by the replica that they are for. The memory is reused.
#[derive(Default)]
pub(crate) struct Buckets {
    pub(crate) by_replica: Vec<Vec<u32>>,
    pub(crate) touched: Vec<usize>,
}

impl Buckets {
    pub(crate) fn add(&mut self, replica: usize, request: usize) {
        if self.by_replica.len() <= replica {
            self.by_replica.resize_with(replica + 1, Vec::new);
        }
        if self.by_replica[replica].is_empty() {
            self.touched.push(replica);
        }
        self.by_replica[replica].push(u32::try_from(request).expect("one turn's requests are bounded"));
    }
}

//! Seeded bugs of the writer that take more than a line. Only the mutant runner reaches them.

use super::{
    pipeline::Pipeline,
    segments::{Segment, Segments},
};

impl Pipeline {
    /// Takes the newest completed write for durable, though earlier ones are still in flight.
    pub(super) fn advance_out_of_order(&mut self) {
        if let Some(done) = self.writes.iter().rfind(|write| write.future.is_none()) {
            self.durable = self.durable.max(done.batch);
        }
    }
}

impl<F: runtime::File> Segments<F> {
    /// Also frees segments without live records that no durable checkpoint has left out.
    pub(super) fn free_early(&mut self, is_left_out: impl Fn(&Segment<F>) -> bool) {
        let active = self.live().next_back().map_or(0, |segment| segment.seq);
        self.free_where(|segment| is_left_out(segment) || segment.live_records == 0 && segment.seq < active);
    }
}

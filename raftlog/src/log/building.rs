//! Opens the batch that records are added to, and closes it when it is full.

use std::task::{Context, Waker};

use runtime::Disk;

use super::Log;
use crate::{BatchSeq, format::BLOCK, writer::batch::BatchBuilder};

impl<D: Disk> Log<D> {
    /// Makes sure that a batch is open and has room for a record with a body of `body_bytes`.
    #[inline]
    pub(super) fn open_batch(&mut self, body_bytes: usize) {
        let bytes_max = self.batch_bytes_max();
        let is_early =
            self.building.as_ref().is_some_and(|builder| builder.bytes() >= self.options.early_bytes)
                && self.is_idle()
                && !self.segments.are_short(); // more batches take more blocks
        match &mut self.building {
            Some(builder) if builder.fits(body_bytes, bytes_max) && !is_early => builder.submitted = false,
            _ => self.open_next_batch(body_bytes, bytes_max),
        }
    }

    /// Whether no batch is in flight or queued.
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.pipeline.len() == 0 && self.queue.is_empty()
    }

    #[cold]
    fn open_next_batch(&mut self, body_bytes: usize, bytes_max: usize) {
        runtime::mark!("log.written_early", self.building.iter().any(|it| it.fits(body_bytes, bytes_max)));
        // At most two rounds: if repeated hard states fill the batch, the next one has none to repeat.
        loop {
            self.close_building();
            self.issue(&mut Context::from_waker(Waker::noop()));
            self.building_since = self.now;
            let begun_idle = self.is_idle();
            let size_hint = self.size_hints[usize::from(begun_idle)];
            let mut builder = BatchBuilder::new(self.next_seq, size_hint, &mut self.pool);
            builder.begun_idle = begun_idle;
            // A record that exceeds a segment gets a file of its own size, since a leader may have larger segments.
            let bytes_max = if builder.fits(body_bytes, bytes_max) { bytes_max } else { usize::MAX };
            self.next_seq = BatchSeq(self.next_seq.0 + 1);
            self.repeat_hard_states(&mut builder);
            let has_room = builder.fits(body_bytes, bytes_max);
            self.building = Some(builder);
            if has_room {
                return;
            }
        }
    }

    /// The largest batch of several records: a segment without its header.
    pub(super) fn batch_bytes_max(&self) -> usize {
        usize::try_from(self.options.segment_bytes).expect("checked by Options") - BLOCK
    }

    pub(super) fn close_building(&mut self) {
        if let Some(builder) = self.building.take() {
            self.enqueue(builder);
        }
    }
}

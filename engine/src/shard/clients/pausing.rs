//! CLIENT PAUSE: commands wait in their connections' input.

use raft::Time;

use super::Clients;

#[derive(Clone, Copy)]
pub(super) struct Pause {
    until: Time,
    pub(super) holds_reads: bool,
}

impl Clients {
    /// Begins a pause, or makes it longer or stricter. One of no time ends it.
    pub(super) fn pause(&mut self, ms: u64, holds_reads: bool) {
        let new = Pause { until: Time(self.now.0.saturating_add(ms.saturating_mul(1000))), holds_reads };
        let old = self.pause.filter(|_| ms > 0).unwrap_or(new);
        self.pause =
            Some(Pause { until: new.until.max(old.until), holds_reads: holds_reads || old.holds_reads });
        self.end_pause_if_due();
    }

    pub(super) fn end_pause_if_due(&mut self) {
        let Some(pause) = self.pause else { return };
        let paused_clients = &self.directory.metrics(self.shard).paused_clients;
        if self.now < pause.until && !self.is_stopping {
            return paused_clients
                .set(self.table.iter().flatten().filter(|client| client.is_paused).count() as u64);
        }
        paused_clients.set(0);
        self.pause = None;
        for slot in 0..self.table.len() {
            if self.table[slot].as_mut().is_some_and(|client| std::mem::take(&mut client.is_paused)) {
                self.touch(slot);
            }
        }
    }
}

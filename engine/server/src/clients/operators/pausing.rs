//! CLIENT PAUSE: commands wait in their connections' input.

use raft::Time;

use crate::clients::connection::table::Connections;
use crate::clients::view::View;
use redis::Session;

/// The pause of a shard, if one is in force.
#[derive(Default)]
pub(crate) struct Pause(Option<Terms>);

#[derive(Clone, Copy)]
struct Terms {
    until: Time,
    holds_reads: bool,
}

impl Pause {
    /// Begins a pause, or makes it longer or stricter. A pause of 0 ms ends it.
    pub(crate) fn begin(&mut self, connections: &mut Connections, ms: u64, holds_reads: bool) {
        let new =
            Terms { until: Time(connections.now.0.saturating_add(ms.saturating_mul(1000))), holds_reads };
        let old = self.0.filter(|_| ms > 0).unwrap_or(new);
        self.0 = Some(Terms { until: new.until.max(old.until), holds_reads: holds_reads || old.holds_reads });
        self.end_if_due(connections);
    }

    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Whether the command of these words must wait.
    pub(crate) fn holds(&self, session: &Session, words: &[&[u8]], view: &View) -> bool {
        self.0.is_some_and(|terms| redis::is_paused(session, words, view, terms.holds_reads))
    }

    /// Ends the pause if its time is up or the node is stopping, and updates the metric of paused clients.
    pub(crate) fn end_if_due(&mut self, connections: &mut Connections) {
        let Some(terms) = self.0 else { return };
        let paused_clients = &connections.metrics().paused_clients;
        if connections.now < terms.until && !connections.service.is_draining {
            return paused_clients.set(connections.iter().filter(|client| client.is_paused).count() as u64);
        }
        paused_clients.set(0);
        self.0 = None;
        for index in connections.indexes() {
            if connections.get_mut(index).is_some_and(|client| std::mem::take(&mut client.is_paused)) {
                connections.touch(index);
            }
        }
    }
}

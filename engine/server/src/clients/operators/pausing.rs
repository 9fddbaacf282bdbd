//! Commands that wait in their connections' input: during CLIENT PAUSE, and under `maxmemory` until the node
//! knows the size of all keys.

use raft::Time;

use crate::clients::connection::Awaited;
use crate::clients::connection::table::Connections;
use crate::clients::view::View;
use redis::Session;

/// The pauses of a shard.
#[derive(Default)]
pub(crate) struct Pause {
    /// The terms of CLIENT PAUSE, while it is in force.
    terms: Option<Terms>,
    /// Some command waits for the size of all keys.
    awaits_size: bool,
}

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
        let old = self.terms.filter(|_| ms > 0).unwrap_or(new);
        self.terms =
            Some(Terms { until: new.until.max(old.until), holds_reads: holds_reads || old.holds_reads });
        self.end_if_due(connections);
    }

    pub(crate) fn is_on(&self) -> bool {
        self.terms.is_some()
    }

    /// What the command of these words must wait for, if anything.
    #[inline]
    pub(crate) fn holds(&mut self, session: &Session, words: &[&[u8]], view: &View) -> Option<Awaited> {
        if self.terms.is_some_and(|terms| redis::is_paused(session, words, view, terms.holds_reads)) {
            Some(Awaited::EndOfPause)
        } else if view.awaits_size() && redis::may_grow(session, words, view) {
            self.awaits_size = true;
            Some(Awaited::DatasetSize)
        } else {
            None
        }
    }

    /// Lets the commands go on that have waited for the size of all keys, if that wait is over.
    pub(crate) fn review_size(&mut self, connections: &mut Connections, view: &mut View) {
        view.review_size(connections.now);
        if self.awaits_size && !view.awaits_size() {
            self.awaits_size = false;
            resume_all(connections);
        }
    }

    /// Ends the pause if its time is up or the node is stopping, and updates the metric of paused clients.
    pub(crate) fn end_if_due(&mut self, connections: &mut Connections) {
        let Some(terms) = self.terms else { return };
        let paused_clients = &connections.metrics().paused_clients;
        if connections.now < terms.until && !connections.service.is_draining {
            return paused_clients
                .set(connections.iter().filter(|client| client.paused_for.is_some()).count() as u64);
        }
        paused_clients.set(0);
        self.terms = None;
        resume_all(connections);
    }
}

/// Lets all waiting commands be planned again.
fn resume_all(connections: &mut Connections) {
    for index in connections.indexes() {
        if connections.get_mut(index).is_some_and(|client| client.paused_for.take().is_some()) {
            connections.touch(index);
        }
    }
}

//! MONITOR: connections that get a line for each command of any shard of this node.

use std::collections::BTreeSet;

use redis::ClientsAsk;

use crate::clients::connection::table::Connections;

#[derive(Default)]
pub(crate) struct Monitors {
    /// The indexes of this shard's monitors.
    indexes: BTreeSet<usize>,
    /// The lines of this turn's commands. `None` if no shard has a monitor.
    pub(crate) lines: Option<Vec<u8>>,
}

impl Monitors {
    pub(crate) fn is_empty(&self) -> bool {
        self.indexes.is_empty()
    }

    /// Records whether a connection is a monitor.
    pub(crate) fn set(&mut self, connections: &Connections, index: usize, is_monitor: bool) {
        let has_changed = if is_monitor { self.indexes.insert(index) } else { self.indexes.remove(&index) };
        if has_changed {
            connections.directory.monitoring.set(&connections.metrics().monitors, self.indexes.len());
        }
    }

    /// Forwards this turn's lines to all shards.
    pub(crate) fn forward_lines(&mut self, connections: &mut Connections) {
        if let Some(lines) = self.lines.take().filter(|lines| !lines.is_empty()) {
            connections.forward(ClientsAsk::Monitor(lines));
        }
    }

    /// Sends lines to this shard's monitors.
    pub(crate) fn send_lines(&self, connections: &mut Connections, lines: &[u8]) {
        self.indexes.iter().for_each(|index| connections.push_message(*index, lines));
    }
}

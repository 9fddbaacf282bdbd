//! `+switch-master`: a node that stops or is alone tells its Sentinel clients to go to another node.

use std::collections::VecDeque;

use redis::ClusterView;

use super::Clients;

/// How many names a node remembers, and their greatest length. A client without a login can add one.
const NAMES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 256;

/// The names of the master for which clients have lately asked this node, oldest first.
#[derive(Default)]
pub(super) struct MasterNames(VecDeque<Vec<u8>>);

impl MasterNames {
    pub(super) fn add(&mut self, name: &[u8]) {
        self.0.retain(|known| known != name);
        self.0.extend((name.len() <= NAME_BYTES_MAX).then(|| name.to_vec()));
        self.0.drain(..self.0.len().saturating_sub(NAMES_MAX));
    }
}

impl Clients {
    /// Sends `+switch-master` to this shard's subscribers of it, for the configured names and those that were asked for.
    pub(super) fn switch_master(&mut self) {
        self.view.refresh(self.connections.now, self.connections.service);
        let mut names: Vec<Vec<u8>> = self.shared.master_names().0.iter().cloned().collect();
        names.extend(self.view.master_names().iter().map(|name| name.clone().into_bytes()));
        names.sort_unstable();
        names.dedup();
        for index in self.connections.indexes() {
            let Some(client) = self.connections.get(index).filter(|client| client.session.is_subscriber())
            else {
                continue;
            };
            self.scratch.clear();
            client.session.switch_master(&self.view, &names, &mut self.scratch);
            self.connections.push_message(index, &self.scratch);
        }
    }
}

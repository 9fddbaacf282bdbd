//! From the [notices](redis::notice) of this shard's replicas to the clients of all shards of this node.

use std::sync::Arc;

use redis::notice::{Notice, Tuning};
use runtime::Disk;

use super::Shard;
use super::message::ShardMessage;

impl<D: Disk> Shard<D> {
    /// What the replicas are to know of this node.
    pub(super) fn tuning(&self) -> Tuning {
        let tracks = |shard| self.directory.metrics(shard).tracking_clients.get() > 0;
        let settings = self.clients.setup_in_force().setup.settings;
        // After a start the limit may be an old one.
        let has_limit = settings.dataset_bytes_max > 0 && self.directory.access.is_settled();
        Tuning {
            settings,
            dataset_bytes: if has_limit { self.directory.dataset_bytes() } else { 0 },
            some_can_spare: has_limit
                && self.directory.shards().iter().any(|shard| shard.metrics.groups_over_share.get() > 0),
            now_ms: self.now.0 / 1000,
            tells_changes: (0..self.directory.placement.shards).any(tracks),
        }
    }

    /// After `number` has applied something: passes its notices on.
    pub(super) fn follow_notices(&mut self, number: usize) {
        let replica = &mut self.replicas[number];
        let (group, notices) = (replica.group, replica.machine.change(|machine| machine.take_notices()));
        let Some(notices) = notices.filter(|notices| !notices.is_empty()) else { return };
        if let Some(Notice::Calls(calls)) = notices.last() {
            self.directory.call_statistics(self.shard).add(calls);
        }
        self.clients.on_notices(group, &notices);
        let notices: Arc<[Notice]> = notices.into();
        for shard in self.mesh.others(self.shard) {
            let metrics = self.directory.metrics(shard);
            let is_wanted = |notice: &Notice| match notice {
                Notice::Waiter(waiter, _) => {
                    (waiter.home.node, waiter.home.shard) == (self.directory.node.0.into(), shard)
                }
                Notice::Restored => metrics.blocking_commands.get() + metrics.tracking_clients.get() > 0,
                Notice::Changed(_) | Notice::AllChanged => metrics.tracking_clients.get() > 0,
                Notice::Event { .. } => true,
                Notice::Calls(_) => false,
            };
            if notices.iter().any(is_wanted) {
                self.mesh.send(shard, ShardMessage::Notices { group, notices: Arc::clone(&notices) });
            }
        }
    }
}

//! From the [notices](redis::notice) of this shard's replicas to the clients of all shards of this node.

use std::sync::Arc;

use redis::notice::{Notice, Tuning};
use runtime::Disk;

use super::Shard;
use super::message::ShardMessage;

impl<D: Disk> Shard<D> {
    /// The notices that the clients of this node want.
    pub(super) fn tuning(&self) -> Tuning {
        let tracks = |shard| self.directory.metrics(shard).tracking_clients.get() > 0;
        Tuning {
            events: self.directory.events(),
            tells_changes: (0..self.directory.placement.shards).any(tracks),
        }
    }

    /// After `number` has applied something: passes its notices on.
    pub(super) fn follow_notices(&mut self, number: usize) {
        let replica = &mut self.replicas[number];
        let (group, notices) = (replica.group, replica.machine.change(|machine| machine.take_notices()));
        let Some(notices) = notices.filter(|notices| !notices.is_empty()) else { return };
        self.clients.hear_notices(group, &notices);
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
            };
            if notices.iter().any(is_wanted) {
                self.mesh.send(shard, ShardMessage::Notices { group, notices: Arc::clone(&notices) });
            }
        }
    }
}

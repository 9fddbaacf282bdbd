//! The bounds and metrics of a shard's read snapshots.

use runtime::Disk;
use snapshot::Footprint;

use super::Applier;
use crate::app::Bounds;

impl<D: Disk> Applier<'_, D> {
    /// Revokes the oldest snapshots while they keep more memory than the memtables may take, or more files than the disk has room
    /// left. The groups that have snapshots share these bounds.
    pub(crate) fn review_snapshots(&mut self) {
        let (turn, metrics) = (&*self.turn, self.turn.metrics());
        let of = |(group, _)| Some((group, turn.directory.machine.snapshots(group)?));
        let all = Vec::from_iter(self.groups.routers().filter_map(of));
        let shares = all.iter().filter(|(_, snapshots)| snapshots.is_any_open()).count().max(1) as u64;
        let bounds = Bounds {
            memory_bytes: turn.settings.unsaved_bytes_max / shares,
            disk_bytes: turn.free_bytes / shares,
        };
        let (mut open, mut oldest, mut memory_bytes, mut disk_bytes) = (0, 0, 0, 0);
        for (group, snapshots) in all {
            let replica = self.groups.number_of(group).filter(|_| snapshots.is_any_open());
            let footprint = match replica.map(|number| &self.groups[number]) {
                Some(replica) if !replica.has_stopped() => {
                    replica.machine().with_store(|store| Footprint::beside(store.layers()))
                }
                _ => Some(Footprint::default()),
            };
            let found = snapshots.review(turn.now, footprint, bounds);
            (open, oldest) = (open + found.open, oldest.max(found.oldest.as_secs()));
            (memory_bytes, disk_bytes) = (memory_bytes + found.memory_bytes, disk_bytes + found.disk_bytes);
            metrics.read_snapshots_revoked_total.add(found.revoked);
            // Its store frees the memtables that no snapshot has any more.
            replica.into_iter().for_each(|number| self.groups.mark_dirty(number));
        }
        metrics.read_snapshots.set(open);
        metrics.read_snapshot_oldest_seconds.set(oldest);
        metrics.read_snapshots_memory_bytes.set(memory_bytes);
        metrics.read_snapshots_disk_bytes.set(disk_bytes);
    }
}

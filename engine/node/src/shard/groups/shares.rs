//! Each group's share of the node's sums. Under a limit on the data the leaders send theirs to all nodes, since only a leader knows
//! how its keys are used.

use std::time::Duration;

use raft::{GroupId, Time};

use super::Groups;
use super::group::Group;
use crate::app::{Ahead, Dataset};
use crate::base::wire::{Note, Share};
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// A share that is not repeated for this long is out of date.
pub(super) const VALID_FOR: Duration = Duration::from_secs(1);

impl Groups {
    /// Sends the shares of this shard's leaders, and publishes the highest bar. A leader that cannot evict sets none.
    pub(in crate::shard) fn post_shares(&mut self, turn: &Turn, peers: &mut Peers, can_evict: bool) {
        let mut own = Vec::new();
        let has_shares = turn.has_dataset_limit && self.table.groups().nth(2).is_some();
        for number in self.numbers().filter(|_| has_shares) {
            let replica = &self.replicas[number];
            if replica.raft().is_leader() && replica.group().0 > 0 && !replica.is_busy() {
                self.choose_removals(turn, number, |replica| {
                    replica.machine().inspect(|machine| machine.look_ahead(Ahead::Victims))
                });
                let replica = &self.replicas[number];
                let Dataset { bytes, slots, eviction_bar, .. } = replica.machine().status().dataset;
                own.push(Share {
                    term: replica.raft().term().0,
                    group: replica.group().0,
                    bytes,
                    slots,
                    eviction_bar: if can_evict { eviction_bar } else { 0 },
                });
            }
        }
        for link in 0..peers.len() {
            let shares =
                Vec::from_iter(own.iter().copied().filter(|share| peers.carries(link, GroupId(share.group))));
            if !shares.is_empty() && peers.is_up(link) && !peers.is_lost(link) {
                peers.note(link, Note::Shares(shares));
            }
        }
        self.hear_shares(turn.now, own);
        self.shares.retain(|group, _| self.table.has(*group));
        let bars =
            self.shares.values().filter(|(_, until)| turn.now < *until).map(|(share, _)| share.eviction_bar);
        turn.directory.shard(turn.shard).dataset.set_eviction_bar(bars.max().unwrap_or(0));
    }

    pub(in crate::shard) fn hear_shares(&mut self, now: Time, shares: Vec<Share>) {
        for share in shares {
            if self.shares.get(&GroupId(share.group)).is_none_or(|(known, _)| known.term <= share.term) {
                self.shares.insert(GroupId(share.group), (share, now + VALID_FOR));
            }
        }
    }

    /// Brings the node's sums up to date with a group, whose replica here has the keys `own`.
    #[inline]
    pub(super) fn follow_share(&mut self, turn: &Turn, group: GroupId, own: Dataset) {
        let Group { router, share, .. } = &self.hosted[group];
        if *share != own || router.guest().is_some() {
            self.set_share(turn, group, self.share_of(group, own));
        }
    }

    pub(super) fn set_share(&mut self, turn: &Turn, group: GroupId, now: Dataset) {
        let before = std::mem::replace(&mut self.hosted[group].share, now);
        self.dataset.follow(&before, &now);
        let metrics = turn.metrics();
        for (sum, before, now) in [
            (&metrics.dataset_bytes, before.bytes, now.bytes),
            (&metrics.expiring_keys, before.expiring, now.expiring),
            (&metrics.awaited_keys, before.awaited[0], now.awaited[0]),
            (&metrics.awaited_streams, before.awaited[1], now.awaited[1]),
            (&metrics.groups_over_share, before.can_spare.into(), now.can_spare.into()),
        ] {
            sum.set(sum.get().wrapping_sub(before).wrapping_add(now));
        }
        metrics
            .expired_fields
            .set(metrics.expired_fields.get() + now.expired_fields.saturating_sub(before.expired_fields));
        metrics.evicted_keys.set(metrics.evicted_keys.get() + now.evicted.saturating_sub(before.evicted));
        metrics.count_lookups(now.hits.saturating_sub(before.hits), now.misses.saturating_sub(before.misses));
    }

    /// A group's part of the node's sums. A guest has it from the leader.
    #[inline]
    fn share_of(&self, group: GroupId, own: Dataset) -> Dataset {
        let Group { router, share, .. } = &self.hosted[group];
        let Some(guest) = router.guest().filter(|_| !runtime::mutant!("guest.bytes_left_out")) else {
            return own;
        };
        match self.shares.get(&group).filter(|(_, until)| guest.heard_at < *until) {
            Some((Share { bytes, slots, .. }, _)) => {
                Dataset { bytes: *bytes, slots: *slots, ..guest.share(own) }
            }
            // The table and the bulletin may be of different sides of a step, and the next share has both of one moment.
            None if guest.heard_at < self.shares_due => {
                Dataset { bytes: share.bytes, slots: share.slots, ..guest.share(own) }
            }
            None => {
                let slots = self.table.ranges.slots(group);
                Dataset { slots: slots.end - slots.start, ..guest.share(own) }
            }
        }
    }
}

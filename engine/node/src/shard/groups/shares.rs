//! Each group's share of the node's sums. Under a limit on the data the leaders send theirs to all nodes, since only a leader knows
//! how its keys are used, and a replica that lags does not know their size.

use std::time::Duration;

use raft::{GroupId, Time};

use super::Groups;
use super::group::Group;
use crate::app::{Ahead, Dataset};
use crate::base::level::{Feature, Level};
use crate::base::wire::{Note, Share};
use crate::directory::Pace;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// A share that is not repeated for this long is out of date.
pub(super) const VALID_FOR: Duration = Duration::from_secs(1);

/// Older leaders send no share in a cluster of one group, so a guest cannot wait for one.
const ALL_SHARES: Feature = Feature { what: "the share of every group", needs: Level(5) };

impl Groups {
    /// Sends the shares of this shard's leaders, and publishes the highest bar. A leader that cannot evict sets none.
    pub(in crate::shard) fn post_shares(&mut self, turn: &Turn, peers: &mut Peers, can_evict: bool) {
        let mut own = Vec::new();
        for number in self.numbers().filter(|_| turn.has_dataset_limit) {
            let replica = &self.replicas[number];
            let knows_size = !replica.is_busy() && self.pace_of(turn, replica.group()) > Pace::Behind;
            if replica.raft().is_leader() && replica.group().0 > 0 && knows_size {
                if turn.directory.groups.has_several() {
                    self.choose_removals(turn, number, |replica| {
                        replica.machine().inspect(|machine| machine.look_ahead(Ahead::Victims))
                    });
                }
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
        if router.guest().is_some() && !runtime::mutant!("guest.bytes_left_out") {
            self.set_share(turn, group, self.share_as_guest(turn, group, own));
        } else if turn.directory.groups.pace(group) != Pace::Current {
            self.set_share(turn, group, self.share_when_late(turn, group, own));
        } else if *share != own {
            self.set_share(turn, group, own);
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

    /// How the replica here keeps up. One that has stopped will come no further.
    fn pace_of(&self, turn: &Turn, group: GroupId) -> Pace {
        let has_stopped = self.number_of(group).is_some_and(|number| self.replicas[number].has_stopped());
        turn.directory.groups.pace(group).max(if has_stopped { Pace::Late } else { Pace::Behind })
    }

    /// The part of the node's sums of a group whose replica here is not current.
    #[cold]
    fn share_when_late(&self, turn: &Turn, group: GroupId, own: Dataset) -> Dataset {
        let (before, raft) =
            (self.hosted[group].share, self.number_of(group).map(|at| self.replicas[at].raft()));
        let is_ahead =
            |share: &Share| raft.is_none_or(|raft| !raft.is_leader() && share.term >= raft.term().0);
        match self.shares.get(&group).filter(|(share, until)| turn.now < *until && is_ahead(share)) {
            Some((Share { bytes, slots, .. }, _)) => Dataset { bytes: *bytes, slots: *slots, ..own },
            None if self.pace_of(turn, group) > Pace::Behind => own,
            // It keeps the slots that it had, which are none after a start.
            None if turn.has_dataset_limit && before.bytes > own.bytes && before.slots > 0 => {
                Dataset { bytes: before.bytes, slots: before.slots, ..own }
            }
            None => Dataset { slots: before.slots.min(own.slots), ..own },
        }
    }

    /// The share of a group of which this node is a guest, as the leader has told it.
    fn share_as_guest(&self, turn: &Turn, group: GroupId, own: Dataset) -> Dataset {
        let Group { router, share, .. } = &self.hosted[group];
        let Some(guest) = router.guest() else { return own };
        match self.shares.get(&group).filter(|(_, until)| guest.heard_at < *until) {
            Some((Share { bytes, slots, .. }, _)) => {
                Dataset { bytes: *bytes, slots: *slots, ..guest.share(own) }
            }
            // The table and the bulletin may be of different sides of a step, and the next share has both of one moment.
            None if guest.heard_at < self.shares_due => {
                Dataset { bytes: share.bytes, slots: share.slots, ..guest.share(own) }
            }
            // The bulletin may be missing, or of a leader that replays its log.
            None if turn.has_dataset_limit
                && !self.shares.contains_key(&group)
                && turn.directory.allows(&ALL_SHARES).is_ok() =>
            {
                Dataset { slots: 0, ..guest.share(own) }
            }
            None => {
                let slots = self.table.ranges.slots(group);
                Dataset { slots: slots.end - slots.start, ..guest.share(own) }
            }
        }
    }
}

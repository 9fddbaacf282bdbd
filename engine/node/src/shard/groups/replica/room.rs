//! Groups with full disks.
//!
//! A replica on a full disk takes only *removals*: entries that take data away. While the other replicas are a
//! quorum the group goes on without it. Once they are not, the leader refuses all other writes, and the full
//! replicas take what it has appended already, because the removals stand behind that. A replica that is far
//! behind stops at half of its reserve, since the checkpoint that brings it back needs room too.

use raft::{Body, Check, EntryKind, NodeId};
use raftlog::Log;
use runtime::Disk;

use super::{Replica, Room};
use crate::app::{Intake, RoomFor, Verdict};
use crate::request::{Encode, encoded};
use crate::shard::log::ShardLog;
use crate::shard::peers::Peers;

/// Finds out whether full disks hold a replica's group up.
pub(crate) fn room_of(replica: &Replica, me: NodeId, peers: &Peers, is_disk_full: bool) -> Room {
    let link = |node| peers.for_group(node, replica.group);
    let is_full = |node| {
        if node == me { is_disk_full } else { link(node).is_some_and(|link| peers.is_disk_full(link)) }
    };
    let is_there = |node| node == me || link(node).is_some_and(|link| !peers.is_lost(link));
    let needs_full_disk = [&replica.config.voters, &replica.config.outgoing].into_iter().any(|voters| {
        let with_room = voters.iter().filter(|node| is_there(**node) && !is_full(**node)).count();
        with_room <= voters.len() / 2 && voters.iter().any(|node| is_full(*node))
    });
    let is_behind = |of: &raft::FollowerStatus| of.matched < replica.raft.applied_index() && is_full(of.node);
    let has_full_follower = replica.raft.is_leader() && replica.raft.status().followers.iter().any(is_behind);
    Room { needs_full_disk, has_full_follower }
}

impl Replica {
    /// Whether this leader takes only removals.
    pub(crate) fn is_out_of_room<D: Disk>(&self, log: &Log<D>) -> bool {
        log.is_disk_full() || self.room.needs_full_disk
    }

    fn fits(&self, room: RoomFor, command: &[u8]) -> bool {
        self.machine.prepare(command, Intake { room, ..Intake::default() }) == Verdict::APPEND
    }

    /// Whether a leader that is out of room takes a write. `bytes` sums up those that it has taken with it.
    pub(crate) fn takes_removal<D: Disk>(
        &self,
        log: &Log<D>,
        command: &dyn Encode,
        bytes: &mut usize,
    ) -> bool {
        runtime::mutant!("room.refuses_removals" => return false);
        let with_it = *bytes + raft::entry_bytes(command.encoded_bytes());
        // Removals free nothing while no flush fits, so they must not use up the room of the command that does.
        let room = match log.leaves_last_room(with_it) || runtime::mutant!("room.removals_take_last_room") {
            true => RoomFor::Removals,
            false => RoomFor::Clearing,
        };
        let is_taken = log.has_room_for_removals(with_it) && self.fits(room, &encoded(command));
        *bytes = if is_taken { with_it } else { *bytes };
        is_taken
    }

    /// Whether this follower has room for the entries of an append, whose shape is checked.
    pub(crate) fn has_room_for<D: Disk>(&self, log: &ShardLog<D>, append: &Body, entries: &[u8]) -> bool {
        let may_use_reserve = || {
            let catches_up = matches!(append, Body::Append { last, commit, .. } if last >= commit);
            catches_up || log.has_half_reserve || runtime::mutant!("room.follower_takes_reserve")
        };
        let are_removals = || {
            let mut entries = raft::entries(entries, Check::Shape).flatten();
            entries
                .all(|entry| entry.kind != EntryKind::Command || self.fits(RoomFor::Removals, entry.command))
        };
        log.takes_entries()
            || log.is_disk_full()
                && log.has_room()
                && log.has_room_for_removals(entries.len())
                && (self.room.needs_full_disk && may_use_reserve() || are_removals())
    }

    pub(crate) fn room(&self) -> Room {
        self.room
    }

    pub(crate) fn set_room(&mut self, room: Room) {
        self.room = room;
    }
}

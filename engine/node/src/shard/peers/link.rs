//! One link to a shard of another node, with everything that waits to be sent on it.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use net::link::{Link, PeerShard};
use raft::Time;
use runtime::{Buffer, SocketId};

use super::outbox::Outbox;
use crate::base::wire::{Echo, Note, Process};

/// The newest process at the other end of a link.
#[derive(Clone, Copy)]
pub(super) struct Heard {
    pub(super) process: Process,
    pub(super) durable: u64,
    /// The process before it, which it is told of on each connection.
    pub(super) before: Option<(Process, u64)>,
    /// It has named itself on the present connection. A process of an older release does not.
    pub(super) is_connected: bool,
}

/// A round trip is judged by this many samples, so that a busy moment does not count.
pub(super) const SAMPLES: usize = 6;

/// The echoes of one connection.
#[derive(Default)]
pub(super) struct RoundTrips {
    /// The peer's last echo, and its arrival.
    pub(super) last: Option<(Echo, Time)>,
    pub(super) samples_us: [Option<u32>; SAMPLES],
    /// The bytes of tails in both directions since the last sample.
    pub(super) bytes: usize,
    /// The samples in a row under light load.
    pub(super) light: usize,
}

impl RoundTrips {
    /// The shortest sample, or half of the median if that is more: a node that stands still most of the time has quick moments too.
    pub(super) fn time_us(&self) -> Option<u32> {
        let mut samples = self.samples_us;
        samples.sort_unstable();
        Some(samples[0]?.max(samples[SAMPLES / 2]? / 2))
    }
}

/// The times that a commit needs. Each pair has this node's, and the shortest that another node has told.
#[derive(Clone, Copy, Default)]
pub(in crate::shard) struct QuorumTimes {
    /// The round trip to a quorum of nodes.
    pub(in crate::shard) trip_us: Option<(u32, u32)>,
    /// A write of the log.
    pub(in crate::shard) write_us: Option<(u32, u32)>,
    /// Some link has lately carried much.
    pub(in crate::shard) is_loaded: bool,
}

/// A retired link's number is reused after this time. By then no message or job refers to it.
const REUSE_AFTER: Duration = Duration::from_secs(10);

/// The relation of a link's peer to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// A member, or a node on the bootstrap list.
    Member,
    /// A node that was added to the cluster and has not been connected yet.
    Awaited,
    /// An unknown node without a cluster that has dialed this one and waits to be added.
    Applicant,
    /// A node that greeted as a member and joined while this node was down.
    /// It may be the only source of the present list of members.
    UnknownMember,
    /// The link is no longer used.
    Retired { since: Time },
}

/// Whether a heartbeat waits on a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Queued {
    #[default]
    No,
    /// It goes with the next frame that is sent for another reason.
    Rides,
    /// It gets a frame now.
    Due,
}

/// A link to one shard of a peer, with its queues.
pub(super) struct PeerLink {
    pub(super) peer: PeerShard,
    /// The address being dialed.
    pub(super) dialing: Option<SocketAddr>,
    /// Failed dials since the last connection. Each moves on to the next address.
    pub(super) failures: u64,
    /// The system's error for the last dial.
    pub(super) error: Option<String>,
    /// The peer has connected and sent nothing since its greeting. It may still refuse this shard.
    pub(super) is_unconfirmed: bool,
    pub(super) role: Role,
    /// The peer's number of shards, or 0 while that is unknown.
    pub(super) shards: u16,
    pub(super) heartbeat: Queued,
    /// `None` while its frames are read.
    pub(super) link: Option<Box<Link<SocketId>>>,
    pub(super) outbox: Outbox,
    pub(super) notes: Vec<Note>,
    /// The peer is to hold its long answers, by a note on the present connection.
    pub(super) is_asked_to_hold: bool,
    pub(super) heard: Option<Heard>,
    pub(super) round_trips: RoundTrips,
    /// Replicas with messages or entries for the peer, each once.
    pub(super) pending: Vec<usize>,
    /// For each replica, whether it is in `pending`.
    pub(super) is_pending: Vec<bool>,
    /// Entries read back from disk for this peer, with their replica.
    pub(super) loaded: VecDeque<(usize, Buffer)>,
    pub(super) up: bool,
    /// It has been up since a dial was last refused.
    pub(super) was_up: bool,
}

impl PeerLink {
    /// Changes the peer's role, and starts the link if this shard is to dial it now.
    pub(super) fn set_role(&mut self, now: Time, shards: u16, role: Role) {
        let link = self.link.as_mut().expect("not taken out");
        match (self.role, role) {
            // A role is not replaced by one that says less about the peer.
            (Role::Member, Role::Applicant | Role::UnknownMember) => return,
            (Role::Awaited, Role::Applicant) | (Role::UnknownMember, Role::Awaited) => return,
            (_, Role::Applicant) => {}
            (_, Role::UnknownMember) => self.shards = shards,
            (Role::Retired { .. } | Role::Applicant | Role::UnknownMember, _) => link.start(now),
            _ => {}
        }
        if !matches!(role, Role::Applicant | Role::UnknownMember) {
            self.shards = shards;
        }
        self.role = role;
    }

    /// Whether the link carries groups.
    pub(super) fn is_member(&self) -> bool {
        matches!(self.role, Role::Member | Role::UnknownMember) && self.shards > 0
    }

    /// Whether the peer has dialed this node without being on its list of members.
    pub(super) fn is_unknown(&self) -> bool {
        matches!(self.role, Role::Applicant | Role::UnknownMember)
    }

    pub(super) fn is_retired(&self) -> bool {
        matches!(self.role, Role::Retired { .. })
    }

    /// Whether this link's number may be reused.
    pub(super) fn is_free(&self, now: Time) -> bool {
        matches!(self.role, Role::Retired { since } if now.saturating_sub(since) >= REUSE_AFTER)
    }
}

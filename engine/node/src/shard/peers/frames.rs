//! Frames to one shard of a peer. A frame is built from the replicas' messages and the outbox when the link can take
//! one, in the memory of an earlier frame.

use net::frame::{FRAME_HEADER_BYTES, FrameVersion};
use raft::{Check, GroupId, Index, NodeId, Raft, Time};
use raftlog::{Cached, Log};
use runtime::{Buffer, Disk, Part};

use super::outbox::Outbox;
use crate::base::wire::{Body, older};

/// The most buffers of sent frames that a shard keeps, and the size of the largest.
const SPARES_MAX: usize = 32;
const SPARE_BYTES_MAX: usize = 64 << 10;

/// The most bytes of entries in a frame.
/// With its body the frame stays below net's limit of 1 MiB, unless a single entry is larger.
pub(crate) const FRAME_ENTRY_BYTES_MAX: usize = 768 << 10;

/// The most bytes of entries in an append, so that several groups share a frame.
const APPEND_BYTES_MAX: usize = 256 << 10;

/// The part of a replica that building frames needs.
pub(crate) trait Sender {
    fn group(&self) -> GroupId;
    fn raft_mut(&mut self) -> &mut Raft;
    /// Entries up to this one may be damaged on this disk, and are not read for followers.
    fn damaged_to(&self) -> Index;
    /// The node to which a replica of the group moves. It gets entries at the pace of a snapshot.
    fn receiver(&self) -> Option<NodeId>;
}

/// The frame being built. It is reused from frame to frame.
#[derive(Default)]
pub(crate) struct FrameBuilder {
    pub(crate) body: Body,
    tail: Vec<Part>,
    tail_bytes: usize,
    slices: Vec<Buffer>,
    spare_bytes: Vec<Vec<u8>>,
    spare_parts: Vec<Vec<Part>>,
    /// The Raft messages sent, for the simulator's checks.
    #[cfg(feature = "simulation")]
    pub(crate) said: Vec<crate::shard::inspection::Said>,
}

/// Why a replica's appends stopped filling a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filled {
    /// Nothing is left for this peer.
    All,
    /// The frame is full; the replica has more.
    FrameFull,
    /// The entries from this index on are no longer in memory, and must be read from disk.
    NotCached(Index),
}

impl FrameBuilder {
    /// Adds a replica's messages without entries: votes, acknowledgements, heartbeats. They are small.
    pub(crate) fn add_messages(&mut self, replica: &mut impl Sender, now: Time, to: NodeId) {
        while let Some(message) = replica.raft_mut().take_message(now, to) {
            #[cfg(feature = "simulation")]
            if runtime::probe::is_on() {
                self.said.push(crate::shard::inspection::Said::new(to, &message));
            }
            self.body.messages.push(message);
        }
    }

    /// Adds a replica's appends. The entries are slices of the log's batches, not copies.
    pub(crate) fn add_appends<D: Disk>(
        &mut self,
        replica: &mut impl Sender,
        log: &Log<D>,
        now: Time,
        to: NodeId,
    ) -> Filled {
        while let Some(plan) = replica.raft_mut().next_append(to) {
            let last = plan.last.min(log.visible(replica.group()));
            if last < plan.first {
                return Filled::All; // still in the open batch: sent once that is submitted
            }
            let room = FRAME_ENTRY_BYTES_MAX.saturating_sub(self.tail_bytes).min(APPEND_BYTES_MAX);
            if room == 0 {
                return Filled::FrameFull;
            }
            match log.cached(replica.group(), plan.first, last, room, &mut self.slices) {
                Cached::Hit { bytes, .. }
                    if self.tail_bytes > 0 && self.tail_bytes + bytes > FRAME_ENTRY_BYTES_MAX =>
                {
                    self.slices.clear(); // one large entry: it gets a frame of its own
                    return Filled::FrameFull;
                }
                Cached::Hit { last, bytes } => {
                    let entries_bytes = u32::try_from(bytes).expect("an entry is at most 32 MiB");
                    self.body.messages.push(replica.raft_mut().append(now, to, last, entries_bytes));
                    self.tail.extend(self.slices.drain(..).map(Part::Buffer));
                    self.tail_bytes += bytes;
                }
                Cached::NotCached => return Filled::NotCached(plan.first),
                Cached::Compacted => return Filled::All, // Raft notices, and offers a snapshot
            }
        }
        Filled::All
    }

    /// Adds entries that were read back from disk, if the peer still needs them next.
    pub(crate) fn add_loaded(
        &mut self,
        replica: &mut impl Sender,
        now: Time,
        to: NodeId,
        first: Index,
        entries: &Buffer,
    ) {
        let Some(plan) = replica.raft_mut().next_append(to).filter(|plan| plan.first == first) else {
            return;
        };
        let mut last = Index(first.0 - 1);
        let mut bytes = 0;
        for entry in raft::entries(entries, Check::Shape) {
            let Ok(entry) = entry else { break };
            if entry.id.index > plan.last || replica.raft_mut().term_at(entry.id.index) != Some(entry.id.term)
            {
                break; // truncated since it was read
            }
            last = entry.id.index;
            bytes += entry.bytes.len();
        }
        if bytes > 0 {
            let entries_bytes = u32::try_from(bytes).expect("bounded by what was read");
            self.body.messages.push(replica.raft_mut().append(now, to, last, entries_bytes));
            self.tail.push(Part::Buffer(entries.slice(0..bytes)));
            self.tail_bytes += bytes;
        }
    }

    /// Adds requests and answers behind the entries.
    pub(crate) fn add_outbox(&mut self, outbox: &mut Outbox, now: Time) {
        let mut tail = self.spare_bytes.pop().unwrap_or_default();
        outbox.fill(&mut self.body, &mut tail, self.tail_bytes, now);
        if tail.is_empty() {
            self.spare_bytes.push(tail);
        } else {
            self.tail_bytes += tail.len();
            self.tail.push(Part::Bytes(tail));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.body.is_empty()
    }

    /// The bytes behind the body so far.
    pub(crate) fn tail_bytes(&self) -> usize {
        self.tail_bytes
    }

    /// Whether further groups must wait for the next frame.
    pub(crate) fn is_full(&self) -> bool {
        self.tail_bytes >= FRAME_ENTRY_BYTES_MAX
    }

    /// Whether `bytes` more of entries fit. An empty frame takes any size.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        self.tail_bytes == 0 || self.tail_bytes + bytes <= FRAME_ENTRY_BYTES_MAX
    }

    /// Returns the frame's parts for [`net::link::Link::send_in_place`], and empties the builder.
    pub(crate) fn finish(&mut self, version: FrameVersion) -> Vec<Part> {
        let mut front = self.spare_bytes.pop().unwrap_or_default();
        front.resize(FRAME_HEADER_BYTES, 0);
        let mut parts = self.spare_parts.pop().unwrap_or_default();
        parts.push(Part::Bytes(match version {
            FrameVersion::Typed => self.body.encode(front),
            FrameVersion::First => self.write_older(front),
        }));
        parts.append(&mut self.tail);
        self.body.clear();
        self.tail_bytes = 0;
        parts
    }

    fn write_older(&mut self, front: Vec<u8>) -> Vec<u8> {
        if let Some(Part::Bytes(requests)) = self.tail.last_mut() {
            return older::write(&self.body, front, requests);
        }
        let mut requests = Vec::new();
        let front = older::write(&self.body, front, &mut requests);
        self.tail.extend((!requests.is_empty()).then_some(Part::Bytes(requests)));
        front
    }

    /// Keeps the memory of a frame that is sent.
    pub(crate) fn reuse(&mut self, mut parts: Vec<Part>) {
        for part in parts.drain(..) {
            if let Part::Bytes(mut bytes) = part
                && bytes.capacity() <= SPARE_BYTES_MAX
                && self.spare_bytes.len() < SPARES_MAX
            {
                bytes.clear();
                self.spare_bytes.push(bytes);
            }
        }
        if self.spare_parts.len() < SPARES_MAX {
            self.spare_parts.push(parts);
        }
    }
}

/// Whether the link between these two shards carries `group`: each of them must own it on its node.
pub(crate) fn shards_own(
    group: GroupId,
    local_shard: u16,
    local_shards: u16,
    peer_shard: u16,
    peer_shards: u16,
) -> bool {
    let place = group.0.saturating_sub(1);
    place % u32::from(local_shards) == u32::from(local_shard)
        && place % u32::from(peer_shards) == u32::from(peer_shard)
}

//! Sending: the replicas' messages and the outbox go into a frame when a link can take one.

use std::collections::BTreeSet;

use net::frame::FrameVersion;
use raft::{Check, GroupId, NodeId, Raft, Time};
use runtime::{Buffer, Disk};

use super::Peers;
use super::frames::{FRAME_ENTRY_BYTES_MAX, Filled, Sender};
use super::link::Queued;
use crate::base::level::TYPED_FRAMES;
use crate::base::wire::{Beat, Note};
use crate::shard::log::{Load, Purpose, ShardLog};

impl Peers {
    /// Queues `replica` on each link whose peer it has messages or entries for.
    pub(in crate::shard) fn queue_messages(&mut self, replica: usize, group: GroupId, raft: &Raft) {
        for link in 0..self.links.len() {
            let state = &self.links[link];
            let node = state.peer.node;
            let has_output = || raft.has_messages(node) || raft.next_append(node).is_some();
            if state.up && self.carries_group(state, group) && has_output() {
                self.queue_replica(link, replica);
            }
        }
    }

    /// Queues a heartbeat on every link that is up. With `partners`, one that tells nothing new gets a frame of its own only to those nodes.
    pub(in crate::shard) fn queue_heartbeat(&mut self, beat: Beat, partners: Option<&BTreeSet<NodeId>>) {
        let partners = partners.filter(|_| self.heartbeat == beat);
        self.heartbeat = beat;
        for state in self.links.iter_mut().filter(|state| state.up) {
            let is_due = partners.is_none_or(|partners| partners.contains(&state.peer.node));
            state.heartbeat = state.heartbeat.max(if is_due { Queued::Due } else { Queued::Rides });
        }
    }

    /// Queues a note. It leaves before all else that waits on the link.
    pub(in crate::shard) fn note(&mut self, link: usize, note: Note) {
        self.links[link].notes.push(note);
    }

    fn queue_replica(&mut self, link: usize, replica: usize) {
        let state = &mut self.links[link];
        if state.is_pending.len() <= replica {
            state.is_pending.resize(replica + 1, false);
        }
        if !state.is_pending[replica] {
            state.is_pending[replica] = true;
            state.pending.push(replica);
        }
    }

    /// The Raft messages since the last call, without appends.
    #[cfg(feature = "simulation")]
    pub(in crate::shard) fn take_said(&mut self) -> Vec<crate::shard::inspection::Said> {
        std::mem::take(&mut self.builder.said)
    }

    /// Adds the outboxes' sizes and limits.
    #[cfg(feature = "simulation")]
    pub(in crate::shard) fn bounds(&self, bounds: &mut Vec<crate::shard::inspection::Bound>) {
        bounds.extend(self.links.iter().flat_map(|state| state.outbox.bounds()));
    }

    /// Adds the counts of everything queued for peers.
    #[cfg(feature = "simulation")]
    pub(in crate::shard) fn leftovers(&self, left: &mut Vec<(&'static str, usize)>) {
        let outboxes = || self.links.iter().map(|state| &state.outbox);
        left.extend([
            ("unanswered requests on links", outboxes().map(|outbox| outbox.unanswered()).sum()),
            ("links with something to say", outboxes().filter(|outbox| outbox.is_pending()).count()),
            ("entries read for peers", self.links.iter().map(|state| state.loaded.len()).sum()),
        ]);
    }

    /// Queues entries that were read back from disk for the peer of `link`.
    pub(in crate::shard) fn queue_loaded(&mut self, link: usize, replica: usize, buffers: Vec<Buffer>) {
        self.links[link].loaded.extend(buffers.into_iter().map(|entries| (replica, entries)));
        self.queue_replica(link, replica);
    }

    /// Drops the entries that were read back for a replica that is destroyed.
    pub(in crate::shard) fn forget_replica(&mut self, replica: usize) {
        self.links.iter_mut().for_each(|state| state.loaded.retain(|(other, _)| *other != replica));
    }

    /// Builds and sends a frame on every link that can take one. `pace` counts bytes for the receiver of a replica, or refuses them for now.
    pub(in crate::shard) fn flush<D: Disk>(
        &mut self,
        now: Time,
        log: &mut ShardLog<D>,
        replicas: &mut [impl Sender],
        mut pace: impl FnMut(usize) -> bool,
    ) {
        for link in 0..self.links.len() {
            let state = &mut self.links[link];
            let has_output = state.heartbeat == Queued::Due
                || !state.pending.is_empty()
                || state.outbox.is_pending()
                || !state.loaded.is_empty()
                || !state.notes.is_empty();
            if !has_output || !state.link.as_ref().is_some_and(|link| link.can_send()) {
                continue;
            }
            if !state.notes.is_empty() {
                self.builder.body.notes.append(&mut state.notes);
                // The tail of an older frame may have no room for notes beside all else.
                if self.directory.level() < TYPED_FRAMES.needs {
                    self.send_frame(link, now, log.durable().0);
                    continue;
                }
            }
            let to = state.peer.node;
            let mut pending = std::mem::take(&mut state.pending);
            for replica in &pending {
                state.is_pending[*replica] = false;
            }
            while let Some((replica, entries)) = state.loaded.pop_front() {
                if !self.builder.has_room_for(entries.len())
                    || replicas[replica].receiver() == Some(to) && !pace(entries.len())
                {
                    state.loaded.push_front((replica, entries));
                    break;
                }
                let first = raft::decode_entry(&entries, Check::Shape).map(|entry| entry.id.index);
                if let Ok(first) = first {
                    self.builder.add_loaded(&mut replicas[replica], now, to, first, &entries);
                }
            }
            let needs_own_frame = self.links[link].outbox.wants_frame_without(FRAME_ENTRY_BYTES_MAX);
            // Appends come first: they carry the commit index and the round, and so save a Raft heartbeat.
            for replica in &pending {
                let sender = &mut replicas[*replica];
                let (is_paced, before) = (sender.receiver() == Some(to), self.builder.tail_bytes());
                let waits = self.builder.is_full() || needs_own_frame || is_paced && !pace(0);
                let filled =
                    if waits { Filled::FrameFull } else { self.builder.add_appends(sender, log, now, to) };
                if is_paced {
                    pace(self.builder.tail_bytes() - before);
                }
                match filled {
                    Filled::All => {}
                    Filled::FrameFull => self.queue_replica(link, *replica),
                    // Damaged entries cannot be sent. The peer gets a snapshot soon.
                    Filled::NotCached(first) if first <= sender.damaged_to() => {}
                    Filled::NotCached(first) => {
                        let (purpose, group, last) =
                            (Purpose::Send { link, to }, sender.group(), sender.raft_mut().last());
                        log.load(Load { replica: *replica, purpose, group, first, last });
                    }
                }
            }
            for replica in pending.drain(..) {
                self.builder.add_messages(&mut replicas[replica], now, to);
            }
            let state = &mut self.links[link];
            if state.pending.is_empty() {
                state.pending = pending; // its memory serves the next frame
            }
            self.builder.add_outbox(&mut state.outbox, now);
            self.builder.body.beat =
                (std::mem::take(&mut state.heartbeat) != Queued::No).then_some(self.heartbeat);
            if !self.builder.is_empty() {
                self.send_frame(link, now, log.durable().0);
            }
        }
    }

    fn send_frame(&mut self, link: usize, now: Time, durable: u64) {
        self.builder.body.unix_ms = self.time_to_tell(now);
        let metrics = self.directory.metrics(self.shard);
        metrics.raft_messages_total.add(self.builder.body.messages.len() as u64);
        metrics.beats_total.add(u64::from(self.builder.body.beat.is_some()));
        let version = if self.directory.level() >= TYPED_FRAMES.needs {
            FrameVersion::Typed
        } else {
            FrameVersion::First
        };
        self.links[link].round_trips.bytes += self.builder.tail_bytes();
        let parts = self.builder.finish(version);
        self.links[link].link.as_mut().expect("it can send").send_in_place(now, version, durable, parts);
    }
}

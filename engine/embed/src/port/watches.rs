//! The watches of a client that is no member. Each is a subscription like one of this process, whose notes become packets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use client::link::feed::{Note, Subscription};
use client::link::hub::Hub;
use client::link::lock;
use client::wire::{Packet, PacketKind, WATCHES_MAX};
use node::request::calls::CallQueue;
use runtime::SocketId;

use super::connection::BUFFER_BYTES;

/// The watches of a shard's clients that have notes. Any shard adds to them.
#[derive(Clone)]
pub(super) struct Woken {
    watches: Arc<Mutex<Vec<(SocketId, u64)>>>,
    shard: Arc<CallQueue>,
}

impl Woken {
    pub(super) fn new(shard: Arc<CallQueue>) -> Woken {
        Woken { watches: Arc::default(), shard }
    }

    pub(super) fn take(&self) -> Vec<(SocketId, u64)> {
        std::mem::take(&mut lock(&self.watches))
    }
}

struct WatchWaker(Woken, (SocketId, u64));

impl Wake for WatchWaker {
    fn wake(self: Arc<Self>) {
        lock(&self.0.watches).push(self.1);
        self.0.shard.wake();
    }
}

/// The watches of one connection.
#[derive(Default)]
pub(super) struct RemoteWatches {
    all: BTreeMap<u64, (Subscription, Waker)>,
    /// Those that may have notes. They take turns.
    ready: VecDeque<u64>,
    is_ready: BTreeSet<u64>,
    hubs: BTreeMap<u64, Hub>,
    /// The revision of each watched group at the last ping. It is sent behind all notes up to it.
    covered: Vec<(u64, u64)>,
}

impl RemoteWatches {
    /// Begins a watch. False: the connection has too many, or no key is as long as the prefix.
    pub(super) fn add(
        &mut self,
        socket: SocketId,
        Packet { id, number, body, .. }: Packet<'_>,
        hub: &Hub,
        woken: &Woken,
    ) -> bool {
        let has_room = self.all.len() < WATCHES_MAX && body.len() <= machine::KEY_BYTES_MAX + 1;
        if has_room {
            self.all
                .insert(id, (hub.subscribe(body), Arc::new(WatchWaker(woken.clone(), (socket, id))).into()));
            self.hubs.insert(number, hub.clone());
            self.wake(id);
        }
        has_room
    }

    pub(super) fn remove(&mut self, id: u64) {
        self.all.remove(&id);
    }

    pub(super) fn wake(&mut self, id: u64) {
        self.ready.extend(self.is_ready.insert(id).then_some(id));
    }

    pub(super) fn handle_ping(&mut self) {
        self.covered = self.hubs.iter().map(|(group, hub)| (*group, hub.revision())).collect();
    }

    /// Appends packets while `out` has room.
    pub(super) fn poll_out(&mut self, out: &mut Vec<u8>) {
        while out.len() < BUFFER_BYTES {
            let Some(id) = self.ready.pop_front() else {
                return self.covered.drain(..).for_each(|(group, revision)| {
                    Packet::bare(PacketKind::Ping, group, revision).encode(out)
                });
            };
            match self.all.get(&id).map(|(notes, waker)| notes.poll(&mut Context::from_waker(waker))) {
                Some(Poll::Ready(Note::Changes(number, body))) => {
                    Packet { kind: PacketKind::Changes, id, number, body: &body }.encode(out)
                }
                Some(Poll::Ready(Note::Gap(number))) => Packet::bare(PacketKind::Gap, id, number).encode(out),
                // The node ends. Its last notes may be missing, so nothing more counts as covered.
                Some(Poll::Ready(Note::End(_))) => return *self = RemoteWatches::default(),
                Some(Poll::Pending) | None => {
                    self.is_ready.remove(&id);
                    continue;
                }
            }
            self.ready.push_back(id);
        }
    }
}

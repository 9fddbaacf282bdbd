//! The driver's part when a client's connection goes to another shard.
//!
//! A receive is in flight when the front lets go. So the connection stays until that has ended, and takes its last bytes along.

use std::any::Any;
use std::os::fd::OwnedFd;
use std::time::Duration;

use raft::Time;
use runtime::{Ring, SocketId};

use crate::base::io::{ClientData, Input};
use crate::tls::{Sockets, TlsState};

/// How often the driver looks whether a receive has ended, which is no event.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_micros(100);
/// A connection that is still in use after this time is closed. Only a client that reads nothing of TLS's own messages causes that.
const TIMEOUT: Duration = Duration::from_secs(30);

/// What a connection takes along.
struct Baggage {
    state: Box<dyn Any + Send>,
    late: Vec<u8>,
    /// Its input has ended, in order or not.
    ended: Option<bool>,
}

/// A connection between two shards.
pub(crate) struct Relocated {
    connection: OwnedFd,
    tls: TlsState,
    baggage: Baggage,
}

struct Leaver {
    socket: SocketId,
    shard: u16,
    deadline: Time,
    baggage: Baggage,
}

/// The connections that the front has let go, and the ring has not.
#[derive(Default)]
pub(super) struct Leavers(Vec<Leaver>);

impl Leavers {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, now: Time, socket: SocketId, shard: u16, state: Box<dyn Any + Send>) {
        self.0.push(Leaver {
            socket,
            shard,
            deadline: now + TIMEOUT,
            baggage: Baggage { state, late: Vec::new(), ended: None },
        });
    }

    /// Takes their inputs out of those of a turn, and hands each connection that is free to `send`, with its new shard.
    pub(super) fn advance(
        &mut self,
        now: Time,
        sockets: &mut Sockets,
        inputs: &mut Vec<Input>,
        mut send: impl FnMut(u16, Relocated),
    ) {
        inputs.retain(|input| {
            let (Input::ClientData { socket, .. } | Input::Ended { socket, .. }) = input else { return true };
            let Some(Leaver { baggage, .. }) = self.0.iter_mut().find(|leaver| leaver.socket == *socket)
            else {
                return true;
            };
            match input {
                Input::ClientData { data, .. } => baggage.late.extend_from_slice(data),
                _ => baggage.ended = Some(matches!(input, Input::Ended { orderly: true, .. })),
            }
            false
        });
        for leaver in std::mem::take(&mut self.0) {
            match sockets.release(leaver.socket) {
                Some((connection, tls)) => {
                    send(leaver.shard, Relocated { connection, tls, baggage: leaver.baggage })
                }
                None if now < leaver.deadline => self.0.push(leaver),
                None => sockets.close(leaver.socket),
            }
        }
    }
}

impl Relocated {
    /// Makes it a connection of this shard.
    pub(super) fn settle(self, ring: &Ring, sockets: &mut Sockets, inputs: &mut Vec<Input>) {
        let (socket, Baggage { state, late, ended }) = (ring.adopt(self.connection), self.baggage);
        sockets.adopt(socket, self.tls);
        inputs.push(Input::ClientRelocated { socket, state });
        inputs.extend(
            (!late.is_empty()).then_some(Input::ClientData { socket, data: ClientData::Owned(late) }),
        );
        inputs.extend(ended.map(|orderly| Input::Ended { socket, orderly }));
    }
}

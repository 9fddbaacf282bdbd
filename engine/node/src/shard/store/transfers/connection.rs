//! One end of the connection on which a snapshot travels. Each transfer has its own, apart from the peer
//! links.

use std::sync::Arc;
use std::time::Duration;

use net::handshake::Kind;
use net::link::{Link, Output, PeerShard, Received};
use raft::{NodeId, Time};
use runtime::{Part, SocketId};
use snapshot::transfer::Message;

use crate::address_book::AddressBook;
use crate::base::io::{Action, Dialer};

/// Each end sends a frame at least this often, so that a long verification is not taken for a dead peer.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A connection that receives nothing for this long is closed.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// One end of a snapshot's connection.
pub(super) struct Connection {
    pub(super) link: Link<SocketId>,
    sent_at: Time,
}

/// The frames that a connection has received.
pub(super) struct Incoming {
    pub(super) messages: Vec<(Message, Vec<u8>)>,
    /// At least one frame came, perhaps only a heartbeat.
    pub(super) has_frames: bool,
}

impl Connection {
    pub(super) fn new(now: Time, node: NodeId, peer: PeerShard, seed: u64) -> Connection {
        let settings = net::link::Settings {
            kind: Kind::Snapshot,
            silence_max: SILENCE_MAX,
            seed,
            ..net::link::Settings::default()
        };
        Connection { link: Link::new(now, node, peer, settings), sent_at: now }
    }

    /// Takes the complete frames. One that cannot be decoded ends the connection.
    pub(super) fn receive(&mut self, now: Time) -> Incoming {
        let mut incoming = Incoming { messages: Vec::new(), has_frames: false };
        let mut is_valid = true;
        while is_valid && let Some(Received::Frame(frame)) = self.link.next(now) {
            incoming.has_frames = true;
            if frame.body.is_empty() {
                continue; // a heartbeat
            }
            match Message::decode(frame.body) {
                Ok((message, _)) => incoming.messages.push((message, frame.tail.to_vec())),
                Err(_) => is_valid = false,
            }
        }
        if !is_valid {
            self.hang_up(now);
        }
        incoming
    }

    /// Ends the connection. The dialing end will dial again.
    pub(super) fn hang_up(&mut self, now: Time) {
        if let Some(socket) = self.link.socket() {
            self.link.closed(now, socket);
        }
    }

    /// Sends a message and its data. The caller checks `link.can_send` first.
    pub(super) fn send(&mut self, now: Time, durable_batch: u64, message: &Message, data: Option<Part>) {
        let mut body = Vec::new();
        message.encode(&mut body);
        self.sent_at = now;
        self.link.send_frame(now, durable_batch, body, data.into_iter().collect());
    }

    /// Sends a heartbeat if nothing was sent for [`HEARTBEAT_INTERVAL`].
    pub(super) fn send_heartbeat(&mut self, now: Time, durable_batch: u64) {
        if now.saturating_sub(self.sent_at) >= HEARTBEAT_INTERVAL && self.link.can_send() {
            self.sent_at = now;
            self.link.send_frame(now, durable_batch, Vec::new(), Vec::new());
        }
    }

    /// Has the peer's name resolved again after a failed dial. The peer may have moved while the links that
    /// it dials itself stay up.
    fn resolve_again(&self, now: Time, dial: Option<(u64, &Arc<AddressBook>)>) {
        if let Some((_, addresses)) = dial {
            addresses.look_again(now, self.link.peer().node);
        }
    }

    /// Ticks the link and turns its outputs into actions. The dialing end passes its transfer's number and
    /// the addresses in `dial`. True: the connection was lost.
    pub(super) fn drive_link(
        &mut self,
        now: Time,
        dial: Option<(u64, &Arc<AddressBook>)>,
        actions: &mut Vec<Action>,
    ) -> bool {
        if self.link.deadline() <= now {
            self.link.tick(now);
        }
        let mut lost = false;
        while let Some(output) = self.link.take_output() {
            match output {
                Output::Dial => {
                    let attempt = self.link.counters().dials - 1;
                    let address = dial.map(|(_, addresses)| addresses.candidate(self.link.peer(), attempt));
                    match dial.zip(address.flatten()) {
                        Some(((number, _), address)) => {
                            actions.push(Action::Dial { dialer: Dialer::Transfer(number), address });
                        }
                        None => self.link.cannot_dial(now),
                    }
                }
                Output::Send { socket, parts } => actions.push(Action::Send { socket, parts }),
                Output::Receive { socket, buffer, from } => {
                    actions.push(Action::ReceiveInto { socket, buffer, from });
                }
                Output::Close { socket } => actions.push(Action::Close { socket }),
                Output::Established { .. } => self.sent_at = now,
                Output::Refused { refused, .. } => {
                    tracing::debug!(reason = refused.reason, "a snapshot's connection is refused");
                    self.resolve_again(now, dial);
                }
                Output::Unreached(lost) => {
                    tracing::debug!("a snapshot's receiver is not reached: {lost}");
                    self.resolve_again(now, dial);
                }
                Output::Lost(_) => lost = true,
            }
        }
        lost
    }
}

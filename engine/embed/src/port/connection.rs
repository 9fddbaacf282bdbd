//! One connection to the client port, and its bounds.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use client::wire::{CALLS_MAX, Packet, PacketKind};
use net::resp::{Parser, reply};
use node::base::io::Action;
use node::operators::InWords;
use node::request::{Outcome, Purpose};
use raft::{GroupId, Time};
use runtime::{Part, SocketId};

use super::watches::RemoteWatches;

/// With this many bytes in open commands, or unsent, no further request is parsed.
const HELD_BYTES: usize = 8 << 20;
/// With this many bytes unsent, the long answer to a query is dropped, and the client asks again.
const UNSENT_BYTES_MAX: usize = 64 << 20;
/// Watches add nothing to this many unsent bytes, and a connection that cannot parse receives no more than this.
pub(super) const BUFFER_BYTES: usize = 1 << 20;
/// A connection that has not logged in is closed after this time.
const LOGIN_TIME: Duration = Duration::from_secs(10);

pub(super) struct PortClient {
    pub(super) socket: SocketId,
    pub(super) address: SocketAddr,
    pub(super) since: Time,
    pub(super) is_logged_in: bool,
    /// Its next command waits until the node knows whether the passwords have changed since its last run.
    pub(super) awaits_passwords: bool,
    /// Set while it is judged by the passwords of that run: the last password that it has given, if any. It
    /// may only look at the node meanwhile.
    pub(super) provisional: Option<Vec<u8>>,
    /// It is a client of the library, and no tool.
    pub(super) is_greeted: bool,
    pub(super) parser: Parser,
    pub(super) input: Vec<u8>,
    /// `input` may begin with a whole command.
    pub(super) has_input: bool,
    is_receiving: bool,
    /// No more input comes. The connection is closed behind its last reply.
    pub(super) has_ended: bool,
    /// The open calls, and the bytes of the commands among them.
    pub(super) calls: (usize, usize),
    /// Writes the reply to the operator's command that the connection waits for.
    pub(super) operation: Option<InWords>,
    pub(super) watches: RemoteWatches,
    /// The ranges whose leader has been looked up since the last ping.
    pub(super) advised: BTreeSet<GroupId>,
    pub(super) out: Vec<u8>,
    pub(super) sending_bytes: usize,
}

impl PortClient {
    pub(super) fn new(socket: SocketId, address: SocketAddr, since: Time) -> PortClient {
        PortClient {
            socket,
            address,
            since,
            is_logged_in: false,
            awaits_passwords: false,
            provisional: None,
            is_greeted: false,
            parser: Parser::new(),
            input: Vec::new(),
            has_input: false,
            is_receiving: false,
            has_ended: false,
            calls: (0, 0),
            operation: None,
            watches: RemoteWatches::default(),
            advised: BTreeSet::new(),
            out: Vec::new(),
            sending_bytes: 0,
        }
    }

    pub(super) fn handle_data(&mut self, data: &[u8]) {
        if !self.has_ended {
            self.input.extend_from_slice(data);
            self.has_input = true;
        }
    }

    pub(super) fn refuse(&mut self, error: &str) {
        reply::error(&mut self.out, format_args!("{error}"));
    }

    /// Sends a last error.
    pub(super) fn dismiss(&mut self, error: &str) {
        self.refuse(error);
        (self.has_ended, self.has_input) = (true, false);
    }

    fn unsent_bytes(&self) -> usize {
        self.out.len() + self.sending_bytes
    }

    pub(super) fn can_parse(&self) -> bool {
        let unsent_max = if self.is_logged_in { HELD_BYTES } else { 4096 };
        self.has_input
            && !self.awaits_passwords
            && self.operation.is_none()
            && self.calls.0 < 2 * CALLS_MAX
            && self.calls.1 < HELD_BYTES
            && self.unsent_bytes() < unsent_max
    }

    /// Whether a ping of the client may wait unread behind its open calls, while it hears nothing.
    pub(super) fn needs_sign_of_life(&self) -> bool {
        self.is_greeted && self.has_input && self.calls.0 > 0 && !self.can_parse() && self.unsent_bytes() == 0
    }

    pub(super) fn is_owed(&self) -> bool {
        self.operation.is_some() || self.calls.0 > 0 || self.unsent_bytes() > 0
    }

    pub(super) fn is_overdue(&self, now: Time) -> bool {
        !self.is_logged_in && now > self.since + LOGIN_TIME
    }

    /// Takes the answer to call `id`, or to an operation.
    pub(super) fn handle_answer(&mut self, id: u64, purpose: Purpose, outcome: Outcome, bytes: &[u8]) {
        if let Some(in_words) = self.operation.take_if(|_| matches!(purpose, Purpose::Whole(_))) {
            return match outcome {
                Outcome::Done if in_words(bytes, &mut self.out).is_some() => {}
                Outcome::Done | Outcome::NotKnown => {
                    self.refuse("ERR the leader runs another release, which does not know this")
                }
                Outcome::Stopped => self.refuse("CLUSTERDOWN the group has stopped on every node"),
                Outcome::Unknown | Outcome::Failed => self.refuse("TIMEOUT outcome unknown"),
                Outcome::NoSpace => self.refuse("NOSPACE the disk of the group's leader is full"),
                _ => self.refuse("CLUSTERDOWN the group has no leader now"),
            };
        }
        let held = if let Purpose::Command(bytes) = purpose { bytes as usize } else { 0 };
        self.calls = (self.calls.0 - 1, self.calls.1 - held);
        let is_dropped = purpose == Purpose::Query && self.unsent_bytes() >= UNSENT_BYTES_MAX;
        let (outcome, body) = if is_dropped { (Outcome::TooLong, &[][..]) } else { (outcome, bytes) };
        Packet { kind: PacketKind::Answer, id, number: outcome.to_wire().into(), body }.encode(&mut self.out);
    }

    /// Sends what is ready. False: the connection is over.
    pub(super) fn flush(&mut self, actions: &mut Vec<Action>) -> bool {
        let socket = self.socket;
        self.watches.poll_out(&mut self.out);
        if self.sending_bytes == 0 && !self.out.is_empty() {
            self.sending_bytes = self.out.len();
            actions.push(Action::Send { socket, parts: vec![Part::Bytes(std::mem::take(&mut self.out))] });
        }
        let wants_input = !self.has_input || self.is_logged_in && self.input.len() < BUFFER_BYTES;
        if std::mem::replace(&mut self.is_receiving, wants_input) != wants_input {
            actions.push(if wants_input { Action::Receive { socket } } else { Action::Pause { socket } });
        }
        !self.has_ended || self.has_input || self.is_owed()
    }
}

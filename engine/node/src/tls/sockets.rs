//! The ring's sockets as the driver uses them, some of them under TLS.
//!
//! Most sockets pass through: those of plain clients after their first byte, and those of peers if there is no secret.
//! Every other socket has an entry here, which receives its bytes and hands them to the shard decrypted.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use net::link::LogBudget;
use runtime::{BufferMut, Event, Part, Ring, SocketId};

use super::Tls;
use super::clients::ClientTls;
use super::peers::{End, Judged, PeerTls};
use super::session::{Binding, Session};
use super::words::in_words;
use crate::base::clock::now;
use crate::base::io::{ClientData, Input};

/// The first byte of a TLS handshake. Neither RESP nor the peer protocol begins with it.
pub(super) const HANDSHAKE: u8 = 0x16;

/// The most handshakes that begin in one turn, as each costs the shard up to 2 ms. The others wait for later turns.
const HANDSHAKES_PER_TURN: usize = 2;

/// The timeout of a handshake.
const HANDSHAKE_TIME: Duration = Duration::from_secs(10);

/// The bytes that are encrypted at a time. The next piece follows once the last is sent.
const PIECE_BYTES: usize = 256 << 10;

/// The limit of a peer's bytes that the shard has not asked for yet. Above it, receiving pauses.
const UNREAD_BYTES_MAX: usize = 1 << 20;

/// The alert `protocol_version`, as clients of every version understand it.
const NO_TLS_HERE: &[u8] = &[0x15, 0x03, 0x01, 0x00, 0x02, 0x02, 70];

const TLS_ONLY: &[u8] =
    b"-ERR this node serves clients under TLS only (with redis-cli or ringraft: --tls)\r\n";

/// The kind of the other end of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Client,
    /// A peer that dialed this node.
    Caller,
    /// A peer that this node dialed.
    Called,
}

enum Stage {
    /// No byte has arrived yet.
    Silent,
    /// The first bytes, which wait for a turn that has time for a handshake.
    Waiting(Vec<u8>),
    /// A peer without a secret, which `plain_peers` allows.
    Plain,
    Tls(Box<Session>),
    /// The connection is refused, and the other end has been sent the reason.
    Refused,
    /// The shard has closed the socket, and TLS's closing alert is being sent.
    Closed,
}

/// A send that the shard has asked for.
struct Sending {
    parts: Vec<Part>,
    part: usize,
    byte: usize,
}

struct Entry {
    socket: SocketId,
    role: Role,
    stage: Stage,
    /// For peers: the connection's key material, once the handshake is complete.
    binding: Option<Binding>,
    /// The connection is set up and carries the shard's bytes.
    is_open: bool,
    since: Duration,
    /// Decrypted, and not taken by the shard yet.
    plain: Vec<u8>,
    /// The buffer and offset into which the shard receives a peer's bytes.
    wanted: Option<(BufferMut, usize)>,
    sending: Option<Sending>,
    /// A send on this socket is under way in the ring.
    is_sending: bool,
    /// The shard has finished sending.
    is_finishing: bool,
    /// Set when the connection has ended: true if the end was orderly.
    ended: Option<bool>,
}

/// The TLS of a client's connection that goes to another shard. `None`: it is plain.
pub(crate) struct TlsState(Option<Stage>);

/// All sockets of a shard.
pub(crate) struct Sockets {
    ring: Ring,
    clients: Option<Arc<ClientTls>>,
    peers: Option<Arc<PeerTls>>,
    /// The entries, indexed by the socket's slot.
    table: Vec<Option<Box<Entry>>>,
    count: usize,
    /// Clients whose handshake is to begin.
    waiting: VecDeque<SocketId>,
    handshakes_left: usize,
    /// Peers that did not answer in TLS. The next dial is without TLS, if that is allowed.
    called_plain: Vec<SocketAddr>,
    swept_at: Duration,
    refusals: LogBudget,
}

impl Sockets {
    pub(crate) fn new(ring: Ring, tls: Tls) -> Sockets {
        Sockets {
            ring,
            clients: tls.clients,
            peers: tls.peers,
            table: Vec::new(),
            count: 0,
            waiting: VecDeque::new(),
            handshakes_left: 0,
            called_plain: Vec::new(),
            swept_at: runtime::now(),
            refusals: LogBudget::new(10, Duration::from_secs(10)),
        }
    }

    /// Starts the handshakes of waiting clients, and ends the handshakes that have timed out.
    pub(crate) fn begin_turn(&mut self, inputs: &mut Vec<Input>) {
        self.handshakes_left = HANDSHAKES_PER_TURN;
        while self.handshakes_left > 0
            && let Some(socket) = self.waiting.pop_front()
        {
            let Some(mut entry) = self.take(socket) else { continue };
            if let Stage::Waiting(first) = std::mem::replace(&mut entry.stage, Stage::Silent) {
                self.received(&mut entry, &first, inputs);
            }
            self.put_back(entry, inputs);
        }
        if self.count > 0 && runtime::now().saturating_sub(self.swept_at) >= HANDSHAKE_TIME / 10 {
            self.sweep(inputs);
        }
    }

    /// Whether a handshake waits for the next turn.
    pub(crate) fn has_more(&self) -> bool {
        !self.waiting.is_empty()
    }

    fn sweep(&mut self, inputs: &mut Vec<Input>) {
        self.swept_at = runtime::now();
        let is_late = |entry: &&Entry| {
            // The shard handles connections that have sent nothing at all.
            !entry.is_open
                && !matches!(entry.stage, Stage::Silent)
                && self.swept_at.saturating_sub(entry.since) > HANDSHAKE_TIME
        };
        let late: Vec<SocketId> =
            self.table.iter().flatten().map(Box::as_ref).filter(is_late).map(|entry| entry.socket).collect();
        for socket in late {
            let Some(mut entry) = self.take(socket) else { continue };
            if matches!(entry.stage, Stage::Closed) {
                self.ring.close(socket);
                continue;
            }
            self.fail(&mut entry, "the handshake took too long", inputs);
            self.put_back(entry, inputs);
        }
    }

    /// A client has connected.
    pub(crate) fn accept_client(&mut self, socket: SocketId) {
        self.insert(socket, Role::Client);
    }

    /// Gives up a client's connection that has been served. `None`: it is still in use.
    pub(crate) fn release(&mut self, socket: SocketId) -> Option<(std::os::fd::OwnedFd, TlsState)> {
        let connection = (!self.ring.is_in_use(socket)).then(|| self.ring.release(socket))??;
        Some((connection, TlsState(self.take(socket).map(|entry| entry.stage))))
    }

    /// Goes on with the TLS of a connection that another shard has given up.
    pub(crate) fn adopt(&mut self, socket: SocketId, TlsState(stage): TlsState) {
        let Some(stage) = stage else { return };
        self.insert(socket, Role::Client);
        let entry = self.table[socket.slot() as usize].as_mut().expect("inserted by the line above");
        (entry.stage, entry.is_open) = (stage, true);
    }

    /// A peer has connected.
    pub(crate) fn accept_peer(&mut self, socket: SocketId) {
        if self.peers.is_some() {
            self.insert(socket, Role::Caller);
        }
    }

    /// Calls a peer.
    pub(crate) fn connect(&mut self, address: SocketAddr) -> SocketId {
        let socket = self.ring.connect(address);
        let plain = self.called_plain.iter().position(|known| *known == address);
        match (&self.peers, plain) {
            (Some(_), None) => self.insert(socket, Role::Called),
            (_, Some(place)) => drop(self.called_plain.swap_remove(place)), // the next dial tries TLS again
            (None, None) => {}
        }
        socket
    }

    fn insert(&mut self, socket: SocketId, role: Role) {
        let slot = socket.slot() as usize;
        if self.table.len() <= slot {
            self.table.resize_with(slot + 1, || None);
        }
        self.count += usize::from(self.table[slot].is_none());
        self.table[slot] = Some(Box::new(Entry {
            socket,
            role,
            stage: Stage::Silent,
            binding: None,
            is_open: false,
            since: runtime::now(),
            plain: Vec::new(),
            wanted: None,
            sending: None,
            is_sending: false,
            is_finishing: false,
            ended: None,
        }));
    }

    fn has(&self, socket: SocketId) -> bool {
        self.count > 0
            && self
                .table
                .get(socket.slot() as usize)
                .is_some_and(|entry| entry.as_ref().is_some_and(|entry| entry.socket == socket))
    }

    /// Takes an entry out of the table, so that the entry and `self` can both be borrowed.
    fn take(&mut self, socket: SocketId) -> Option<Box<Entry>> {
        if !self.has(socket) {
            return None;
        }
        self.count -= 1;
        self.table[socket.slot() as usize].take()
    }

    /// Sends and delivers an entry's pending bytes, and puts the entry back into the table.
    fn put_back(&mut self, mut entry: Box<Entry>, inputs: &mut Vec<Input>) {
        self.send_on(&mut entry, inputs);
        self.deliver(&mut entry, inputs);
        // The shard has already been told that this dial failed.
        if entry.role == Role::Called && matches!(entry.stage, Stage::Refused) && !entry.is_sending {
            return self.ring.close(entry.socket);
        }
        self.keep(entry);
    }

    fn keep(&mut self, entry: Box<Entry>) {
        self.count += 1;
        let slot = entry.socket.slot() as usize;
        self.table[slot] = Some(entry);
    }

    /// Handles an event of a socket that has an entry. Returns any other event to the caller.
    pub(crate) fn handle_event(&mut self, event: Event, inputs: &mut Vec<Input>) -> Option<Event> {
        let Some(mut entry) = event.socket().and_then(|socket| self.take(socket)) else { return Some(event) };
        if matches!(entry.stage, Stage::Closed) {
            match event {
                Event::Sent { .. } | Event::SendFailed { .. } => self.ring.close(entry.socket),
                _ => self.keep(entry),
            }
            return None;
        }
        match event {
            Event::Connected { .. } => {
                let session = self.peers.as_ref().expect("who is called has an entry for its secret").call();
                match session {
                    Ok(session) => entry.stage = Stage::Tls(Box::new(session)),
                    Err(error) => return self.give_up(&entry, error.to_string(), inputs),
                }
                self.ring.receive(entry.socket);
            }
            Event::Received { data, .. } => match (&entry.stage, entry.role, data.first().copied()) {
                // The usual case: a client without TLS needs no entry.
                (Stage::Silent, Role::Client, Some(first)) if first != HANDSHAKE && !self.requires_tls() => {
                    inputs.push(Input::ClientData { socket: entry.socket, data: ClientData::Pooled(data) });
                    return None;
                }
                _ => self.received(&mut entry, &data, inputs),
            },
            Event::Ended { error, .. } if entry.role == Role::Called && !entry.is_open => {
                let reason = match error {
                    Some(error) => error.to_string(),
                    None => "it hangs up on who speaks TLS: it may have been started without --secret-file"
                        .to_owned(),
                };
                if self.peers.as_ref().is_some_and(|peers| peers.allows_plain) {
                    self.called_plain.extend(self.ring.peer_address(entry.socket));
                }
                return self.give_up(&entry, reason, inputs);
            }
            Event::Ended { error, .. } => entry.ended = entry.ended.or(Some(error.is_none())),
            Event::Sent { parts, .. } => {
                entry.is_sending = false;
                if matches!(entry.stage, Stage::Plain | Stage::Silent) {
                    inputs.push(Input::Sent { socket: entry.socket, parts });
                }
            }
            // `is_sending` stays set, so nothing more is sent.
            Event::SendFailed { socket, .. }
                if entry.role == Role::Client && !matches!(entry.stage, Stage::Refused) =>
            {
                entry.sending = None;
                inputs.push(Input::SendFailed { socket });
            }
            Event::SendFailed { .. } => entry.ended = Some(false),
            Event::ConnectFailed { .. }
            | Event::Accepted { .. }
            | Event::AcceptFailed { .. }
            | Event::ReceivedInto { .. } => {
                return Some(event);
            }
        }
        self.put_back(entry, inputs);
        None
    }

    fn requires_tls(&self) -> bool {
        self.clients.as_ref().is_some_and(|tls| tls.is_required)
    }

    /// Closes a dial that has failed, and tells the shard.
    fn give_up(&mut self, entry: &Entry, reason: String, inputs: &mut Vec<Input>) -> Option<Event> {
        self.ring.close(entry.socket);
        inputs.push(Input::NotConnected { socket: entry.socket, reason });
        None
    }

    fn received(&mut self, entry: &mut Entry, bytes: &[u8], inputs: &mut Vec<Input>) {
        match &mut entry.stage {
            Stage::Silent => self.first_words(entry, bytes, inputs),
            Stage::Waiting(first) => first.extend_from_slice(bytes),
            Stage::Plain => entry.plain.extend_from_slice(bytes),
            Stage::Tls(session) => {
                let said = session.receive(bytes, &mut entry.plain);
                let outcome = said.map_err(|error| in_words(&error)).and_then(|is_closed| {
                    if is_closed {
                        entry.ended.get_or_insert(true);
                    }
                    self.prove(entry, inputs)
                });
                if let Err(reason) = outcome {
                    self.fail(entry, &reason, inputs);
                }
            }
            Stage::Refused | Stage::Closed => {}
        }
    }

    /// Handles a connection's first bytes. The first byte tells whether the other end speaks TLS.
    fn first_words(&mut self, entry: &mut Entry, bytes: &[u8], inputs: &mut Vec<Input>) {
        let is_tls = bytes.first() == Some(&HANDSHAKE);
        let session = match (entry.role, is_tls) {
            (Role::Client, true) if self.clients.is_some() && self.handshakes_left == 0 => {
                entry.stage = Stage::Waiting(bytes.to_vec());
                return self.waiting.push_back(entry.socket);
            }
            (Role::Client, true) => match &self.clients {
                Some(tls) => Session::server(tls.config()),
                None => {
                    return self.refuse(
                        entry,
                        NO_TLS_HERE,
                        "a client speaks TLS, and this node has no certificate: see --tls-cert",
                    );
                }
            },
            (Role::Client, false) => {
                return self.refuse(
                    entry,
                    TLS_ONLY,
                    "a client does not speak TLS, which this node demands (--tls-only, --tls-client-ca)",
                );
            }
            (_, true) => self.peers.as_ref().expect("a peer has an entry for its secret").answer(),
            (_, false) if self.peers.as_ref().is_some_and(|peers| peers.allows_plain) => {
                (entry.stage, entry.is_open) = (Stage::Plain, true);
                return entry.plain.extend_from_slice(bytes);
            }
            (_, false) => {
                return self.refuse(
                    entry,
                    &[],
                    "a peer does not prove that it belongs to the cluster: it needs the same --secret-file",
                );
            }
        };
        self.handshakes_left = self.handshakes_left.saturating_sub(1);
        match session {
            Ok(session) => {
                entry.stage = Stage::Tls(Box::new(session));
                self.received(entry, bytes, inputs);
            }
            Err(error) => self.refuse(entry, &[], &in_words(&error)),
        }
    }

    /// After the handshake, opens a client's connection or exchanges proofs with a peer. The dialing end proves first.
    fn prove(&mut self, entry: &mut Entry, inputs: &mut Vec<Input>) -> Result<(), String> {
        let Stage::Tls(session) = &mut entry.stage else { return Ok(()) };
        if entry.is_open || session.is_handshaking() {
            return Ok(());
        }
        let (Some(peers), Role::Caller | Role::Called) = (&self.peers, entry.role) else {
            entry.is_open = true;
            return Ok(());
        };
        let is_new = entry.binding.is_none();
        let binding = match entry.binding {
            Some(binding) => binding,
            None => *entry.binding.insert(session.binding().map_err(|error| error.to_string())?),
        };
        let (own, other) = match entry.role {
            Role::Called => (End::Caller, End::Called),
            _ => (End::Called, End::Caller),
        };
        if is_new && own == End::Caller {
            session.write(&peers.prove(&binding, own));
        }
        match peers.judge(&binding, other, &entry.plain) {
            Judged::Incomplete => {}
            Judged::Proven(bytes) => {
                entry.plain.drain(..bytes);
                entry.is_open = true;
                if own == End::Called {
                    session.write(&peers.prove(&binding, own));
                } else {
                    inputs.push(Input::Connected { socket: entry.socket });
                }
            }
            Judged::Refused => {
                session.write(&[0]); // an empty proof tells the peer that the secrets differ
                return Err("it has another secret than this node".to_owned());
            }
        }
        Ok(())
    }

    /// Ends a connection after a TLS failure. Its pending alert is still sent.
    fn fail(&mut self, entry: &mut Entry, reason: &str, inputs: &mut Vec<Input>) {
        let who = if entry.role == Role::Client { "a client" } else { "a peer" };
        if entry.role == Role::Called && !entry.is_open {
            inputs.push(Input::NotConnected { socket: entry.socket, reason: reason.to_owned() });
        }
        let last_words = match &mut entry.stage {
            Stage::Tls(session) => session.take_out(),
            _ => Vec::new(),
        };
        self.refuse(entry, &last_words, &format!("TLS with {who} failed: {reason}"));
    }

    /// Refuses a connection: sends `last_words` if no send is under way, and logs `reason` at a limited rate.
    fn refuse(&mut self, entry: &mut Entry, last_words: &[u8], reason: &str) {
        if let Some(suppressed) = self.refusals.allow(now()) {
            let from = self.ring.peer_address(entry.socket).map(|address| address.to_string());
            tracing::warn!(from = from.as_deref().unwrap_or("?"), suppressed, "{reason}");
        }
        entry.stage = Stage::Refused;
        entry.plain.clear();
        if !last_words.is_empty() && !entry.is_sending {
            entry.is_sending = true;
            self.ring.send(entry.socket, vec![Part::Bytes(last_words.to_vec())]);
        }
    }

    /// Sends the pending bytes, one piece at a time.
    fn send_on(&mut self, entry: &mut Entry, inputs: &mut Vec<Input>) {
        if entry.is_sending {
            return;
        }
        let session = match &mut entry.stage {
            Stage::Tls(session) => session,
            Stage::Refused => {
                entry.ended = Some(false);
                return;
            }
            Stage::Plain => {
                if let Some(Sending { parts, .. }) = entry.sending.take() {
                    entry.is_sending = true;
                    self.ring.send(entry.socket, parts);
                }
                return;
            }
            Stage::Silent | Stage::Waiting(_) | Stage::Closed => return,
        };
        if entry.is_open
            && let Some(sending) = &mut entry.sending
        {
            sending.write_piece(session);
        }
        let bytes = session.take_out();
        if !bytes.is_empty() {
            entry.is_sending = true;
            self.ring.send(entry.socket, vec![Part::Bytes(bytes)]);
        } else if entry.sending.as_ref().is_some_and(Sending::is_done) {
            let sent = entry.sending.take().expect("just seen");
            inputs.push(Input::Sent { socket: entry.socket, parts: sent.parts });
        } else if std::mem::take(&mut entry.is_finishing) {
            self.ring.finish(entry.socket);
        }
    }

    /// Hands the shard the received bytes that it has asked for.
    fn deliver(&mut self, entry: &mut Entry, inputs: &mut Vec<Input>) {
        let socket = entry.socket;
        if entry.is_open && !entry.plain.is_empty() {
            if entry.role == Role::Client {
                let data = ClientData::Owned(std::mem::take(&mut entry.plain));
                inputs.push(Input::ClientData { socket, data });
            } else if let Some((mut buffer, from)) = entry.wanted.take() {
                let count = entry.plain.len().min(buffer.len() - from);
                buffer[from..from + count].copy_from_slice(&entry.plain[..count]);
                entry.plain.drain(..count);
                inputs.push(Input::PeerData { socket, buffer, filled: from + count });
            }
            if entry.role != Role::Client {
                match entry.plain.len() > UNREAD_BYTES_MAX {
                    true => self.ring.pause(socket),
                    false => self.ring.receive(socket),
                }
            }
        }
        if let Some(orderly) = entry.ended.filter(|orderly| !orderly || entry.plain.is_empty()) {
            entry.ended = None;
            inputs.push(Input::Ended { socket, orderly });
        }
    }

    /// Receives from a client until paused.
    pub(crate) fn receive(&mut self, socket: SocketId) {
        self.ring.receive(socket);
    }

    /// Stops receiving from a client.
    pub(crate) fn pause(&mut self, socket: SocketId) {
        self.ring.pause(socket);
    }

    /// Receives once from a peer.
    pub(crate) fn receive_into(
        &mut self,
        socket: SocketId,
        buffer: BufferMut,
        from: usize,
        inputs: &mut Vec<Input>,
    ) {
        match self.take(socket) {
            None => self.ring.receive_into(socket, buffer, from),
            Some(mut entry) => {
                entry.wanted = Some((buffer, from));
                if matches!(entry.stage, Stage::Silent) {
                    self.ring.receive(socket);
                }
                self.put_back(entry, inputs);
            }
        }
    }

    /// Sends all parts.
    pub(crate) fn send(&mut self, socket: SocketId, parts: Vec<Part>, inputs: &mut Vec<Input>) {
        match self.take(socket) {
            None => self.ring.send(socket, parts),
            Some(mut entry) => {
                // The shard may send to a client that has not sent a byte yet.
                if entry.role == Role::Client && matches!(entry.stage, Stage::Silent) {
                    entry.is_sending = true;
                    self.ring.send(socket, parts);
                } else {
                    entry.sending = Some(Sending { parts, part: 0, byte: 0 });
                }
                self.put_back(entry, inputs);
            }
        }
    }

    /// Shuts down the sending side.
    pub(crate) fn finish(&mut self, socket: SocketId, inputs: &mut Vec<Input>) {
        match self.take(socket) {
            None => self.ring.finish(socket),
            Some(mut entry) => {
                match &mut entry.stage {
                    Stage::Tls(session) => {
                        session.finish();
                        entry.is_finishing = true;
                    }
                    _ => self.ring.finish(socket),
                }
                self.put_back(entry, inputs);
            }
        }
    }

    /// Closes a socket, even while it is in use. TLS sends its closing alert, or the end would look like an attack.
    pub(crate) fn close(&mut self, socket: SocketId) {
        if let Some(mut entry) = self.take(socket)
            && let Stage::Tls(session) = &mut entry.stage
            && entry.is_open
            && !entry.is_sending
        {
            session.finish();
            let last_words = session.take_out();
            (entry.stage, entry.is_open, entry.since) = (Stage::Closed, false, runtime::now());
            self.keep(entry);
            return self.ring.send(socket, vec![Part::Bytes(last_words)]);
        }
        self.ring.close(socket);
    }
}

impl Sending {
    fn write_piece(&mut self, session: &mut Session) {
        let mut left = PIECE_BYTES;
        while left > 0
            && let Some(part) = self.parts.get(self.part)
        {
            let rest = &part.bytes()[self.byte..];
            let count = rest.len().min(left);
            session.write(&rest[..count]);
            (self.byte, left) = (self.byte + count, left - count);
            if count == rest.len() {
                (self.part, self.byte) = (self.part + 1, 0);
            }
        }
    }

    fn is_done(&self) -> bool {
        self.part == self.parts.len()
    }
}

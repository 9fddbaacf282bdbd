//! The threads of a client, one for each connection. The main one turns to the next node when its own closes the connection or falls
//! silent. That of a range's leader ends then.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Wake;
use std::time::{Duration, Instant};

use machine::call::completion::Completer;
use machine::format::Format;
use mio::{Interest, Poll, Token, Waker};

use super::session::{Connection, OUT_BYTES, SILENCE, Session};
use super::socket::Socket;
use super::wire::{Greeting, Packet, PacketKind, encode_bulk, next_packet};
use super::{ConnectError, Connector};
use crate::link::lock;

/// The time between two looks at calls that wait, and between two rounds through all nodes.
const TICK: Duration = Duration::from_millis(50);
const PING_EVERY: Duration = Duration::from_millis(250);

const WAKER: Token = Token(0);
const SOCKET: Token = Token(1);

/// What the handles share with the threads.
pub(super) struct Inbox {
    pub(super) session: Mutex<Session>,
    pub(super) began: Instant,
    /// That of the main thread.
    pub(super) bell: Arc<Bell>,
    /// The last handle is gone.
    pub(super) is_dropped: AtomicBool,
}

/// Wakes the thread of a connection.
pub(super) struct Bell {
    waker: Waker,
    /// The thread will look at the session without a further signal.
    is_awake: AtomicBool,
}

impl Bell {
    /// The poll of a new thread, and its bell.
    pub(super) fn with_poll() -> io::Result<(Poll, Arc<Bell>)> {
        let poll = Poll::new()?;
        let waker = Waker::new(poll.registry(), WAKER)?;
        Ok((poll, Arc::new(Bell { waker, is_awake: true.into() })))
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_awake.swap(true, Ordering::SeqCst) {
            let _found_with_the_next_ping = self.waker.wake();
        }
    }
}

impl Inbox {
    pub(super) fn wake(&self) {
        self.bell.wake_by_ref();
    }

    fn is_over(&self) -> bool {
        self.is_dropped.load(Ordering::SeqCst) && !lock(&self.session).has_calls()
    }
}

pub(super) struct Driver {
    pub(super) connector: Connector,
    pub(super) inbox: Arc<Inbox>,
    pub(super) connection: Connection,
    pub(super) poll: Poll,
    pub(super) bell: Arc<Bell>,
    /// The last greeting.
    pub(super) known: Option<Greeting>,
    /// Waits for the first one.
    pub(super) connecting: Option<Completer<Result<Greeting, ConnectError>>>,
}

impl Driver {
    /// Starts its thread.
    pub(super) fn start(self, run: impl FnOnce(Driver) + Send + 'static) -> io::Result<()> {
        std::thread::Builder::new().name("ringraft-client".to_owned()).spawn(|| run(self)).map(drop)
    }

    /// Starts the connection to a leader.
    fn start_for_leader(&self, connection: Connection, address: String) -> io::Result<()> {
        let (poll, bell) = Bell::with_poll()?;
        let (connector, inbox, known) = (self.connector.clone(), Arc::clone(&self.inbox), self.known.clone());
        Driver { connector, inbox, connection, poll, bell, known, connecting: None }.start(move |mut own| {
            if let Err(error) = own.serve(&address, 0) {
                tracing::debug!(address, %error, "reaches this leader through another node");
            }
            lock(&own.inbox.session).handle_loss(own.inbox.began.elapsed(), connection);
        })
    }

    /// Keeps the main connection until the client is over.
    pub(super) fn run(mut self) {
        let mut addresses = VecDeque::from(self.connector.addresses.clone());
        for round in 0.. {
            let (mut reasons, mut is_final) = (Vec::new(), true);
            while reasons.len() < addresses.len()
                && let Some(address) = addresses.pop_front()
            {
                let Err(error) = self.serve(&address, round) else { return };
                tracing::debug!(address, %error, "turns to the next node");
                lock(&self.inbox.session).handle_loss(self.inbox.began.elapsed(), self.connection);
                is_final &= matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput);
                reasons.push(format!("{address}: {error}"));
                self.learn(&mut addresses, address);
            }
            let is_late = self.inbox.began.elapsed() >= self.connector.timeout;
            if let Some(caller) = self.connecting.take_if(|_| is_final || is_late) {
                let error = if is_final { ConnectError::Refused } else { ConnectError::Unavailable };
                return caller.complete(Err(error(reasons.join("; "))));
            } else if is_final {
                tracing::warn!("every node refuses this client: {}", reasons.join("; "));
            }
            if self.inbox.is_over() {
                return;
            }
            std::thread::park_timeout(if is_final { SILENCE } else { TICK });
        }
    }

    /// Brings the queue of addresses up to date with the last greeting. The address that has failed comes last.
    fn learn(&self, addresses: &mut VecDeque<String>, failed: String) {
        let learnt = self.known.as_ref().map_or(&[][..], |known| &known.addresses);
        let new: Vec<_> =
            learnt.iter().filter(|address| **address != failed && !addresses.contains(address)).collect();
        addresses.extend(new.into_iter().cloned().chain([failed]));
        addresses.retain(|address| learnt.contains(address) || self.connector.addresses.contains(address));
    }

    /// Uses one node until it fails, or until the client is over.
    fn serve(&mut self, address: &str, round: usize) -> io::Result<()> {
        let mut socket = Socket::connect(address, round, &self.connector)?;
        self.poll.registry().register(&mut socket.stream, SOCKET, Interest::READABLE | Interest::WRITABLE)?;
        if let Some(password) = &self.connector.password {
            socket.out.extend_from_slice(b"*2\r\n$4\r\nAUTH\r\n");
            encode_bulk(&[password.as_bytes()], &mut socket.out);
        }
        Packet::bare(PacketKind::Greet, 0, 0).encode_request(&mut socket.out);
        let (inbox, mut events) = (Arc::clone(&self.inbox), mio::Events::with_capacity(4));
        let (mut now, mut is_greeted, mut is_readable) = (inbox.began.elapsed(), false, false);
        // `asked`: since when a sign of life is awaited.
        let (mut ticked, mut pinged, mut asked) = (now, now, Some(now));
        loop {
            let mut session = lock(&inbox.session);
            self.bell.is_awake.store(false, Ordering::SeqCst);
            if now - ticked >= TICK {
                ticked = now;
                session.tick(now, self.connection);
            }
            let was_blocked = !socket.out.is_empty();
            if is_greeted {
                session.connections.outbox(self.connection).ok_or(ErrorKind::ConnectionAborted)?;
                session.poll_out(self.connection, &mut socket.out);
            }
            let (was_full, rest) =
                (socket.out.len() >= OUT_BYTES, if session.has_calls() { TICK } else { PING_EVERY });
            drop(session);
            if is_greeted && now - pinged >= PING_EVERY {
                (pinged, asked) = (now, asked.or(Some(now)));
                Packet::bare(PacketKind::Ping, 0, 0).encode_request(&mut socket.out);
            }
            if socket.send()? > 0 && was_blocked {
                asked = asked.map(|_| now); // the node takes a long request
            }
            if inbox.is_over() {
                return Ok(());
            }
            let has_more = is_readable || was_full && socket.out.is_empty();
            match self.poll.poll(&mut events, Some(if has_more { Duration::ZERO } else { rest })) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                polled => polled?,
            }
            self.bell.is_awake.store(true, Ordering::SeqCst);
            now = inbox.began.elapsed();
            if is_readable || events.iter().any(|event| event.token() == SOCKET) {
                let (before, received) = (socket.input.len(), socket.receive());
                asked = asked.filter(|_| socket.input.len() == before || !is_greeted);
                is_greeted |= self.handle_input(&mut socket.input)?;
                is_readable = received.map_err(|error| if is_greeted { error } else { ungreeted(error) })?;
            }
            if let Some(silence) = asked.map(|asked| now - asked).filter(|silence| *silence >= SILENCE) {
                let (silent, mut session) = (io::Error::other("it does not answer"), lock(&inbox.session));
                if !is_greeted {
                    return Err(ungreeted(silent));
                } else if silence >= session.patience() {
                    session.note_silence(self.connection);
                    return Err(silent);
                }
            }
        }
    }

    /// Takes all whole packets, and returns whether a greeting was among them.
    fn handle_input(&mut self, input: &mut Vec<u8>) -> io::Result<bool> {
        let (mut rest, mut is_greeted, mut session) = (&input[..], false, lock(&self.inbox.session));
        let now = self.inbox.began.elapsed();
        while let Some(packet) = next_packet(&mut rest).map_err(refusal)? {
            if packet.kind != PacketKind::Greet {
                session.handle_packet(now, self.connection, packet);
                continue;
            }
            let greeting: Greeting = Format::Named.decode(packet.body).map_err(io::Error::other)?;
            match &self.known {
                Some(known) if known.machine != greeting.machine => {
                    return Err(refusal(format!("it runs the machine {:?}", greeting.machine)));
                }
                Some(known) if known.cluster == greeting.cluster => {
                    session.connections.handle_greeting(self.connection, Arc::clone(&self.bell).into())
                }
                Some(_) if self.connection == Connection::MAIN => session.handle_other_cluster(now),
                Some(_) => return Err(refusal("it belongs to another cluster".to_owned())),
                None => {}
            }
            session.handle_abilities(self.connection, packet.number);
            self.connecting.take().into_iter().for_each(|caller| caller.complete(Ok(greeting.clone())));
            (self.known, is_greeted) = (Some(greeting), true);
        }
        for (connection, address) in std::mem::take(&mut session.connections.unstarted) {
            self.start_for_leader(connection, address)
                .unwrap_or_else(|_| session.handle_loss(now, connection));
        }
        input.drain(..input.len() - rest.len());
        if input.is_empty() {
            input.shrink_to(4 * OUT_BYTES);
        }
        Ok(is_greeted)
    }
}

/// Adds the usual causes to the end of a connection that has brought no greeting.
fn ungreeted(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::PermissionDenied {
        return error;
    }
    io::Error::other(format!(
        "{error} (is this a node's client address, not that for its peers, and do both sides agree on TLS?)"
    ))
}

/// A node's error. All but `TRYAGAIN` would come again.
fn refusal(error: String) -> io::Error {
    match error.strip_prefix("TRYAGAIN ") {
        Some(reason) => io::Error::other(reason),
        None if error.starts_with("ERR unknown command") || error.starts_with("ERR AUTH") => {
            refusal("it serves Redis, and no machine of the library".to_owned())
        }
        None => io::Error::new(ErrorKind::PermissionDenied, error),
    }
}

//! The link itself.

mod calls;
mod rival;
mod traffic;

use std::collections::VecDeque;
use std::fmt::Debug;
use std::time::Duration;

use raft::{NodeId, Time};
use runtime::BufferMut;

use super::connection::Connection;
use super::{Backoff, Counters, Greeted, Local, LogBudget, Lost, Output, PeerShard, Settings};
use crate::frame::FrameReader;
use crate::handshake::{Hello, Identity, Kind, Message, Refusal, Refused, Welcome, judge_answer};
pub use rival::Contest;
use rival::Rival;

/// A connection on which something came within this time is no dead one: peers say something more often.
const HEARD_LATELY: Duration = Duration::from_secs(1);

/// A connection that was up for so long worked: the next wait is a short one.
const SETTLED: Duration = Duration::from_secs(1);

/// The link to one shard of a peer. See the module.
///
/// After each input: [`Link::next`] until it answers `None` (if it was [`Link::received`]), then
/// [`Link::take_output`] until it answers `None`.
#[derive(Debug)]
pub struct Link<S> {
    settings: Settings,
    peer: PeerShard,
    /// What it is unless it is stopped.
    turn: Role,
    role: Role,
    phase: Phase<S>,
    backoff: Backoff,
    /// The version that the next greeting says at least, as the peer has refused the ones before.
    version: u16,
    /// The start of the peer in which a young connection was last dialed again at once.
    hurried_boot: Option<u64>,
    outputs: VecDeque<Output<S>>,
    counters: Counters,
    log_budget: LogBudget,
}

/// Who makes the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Caller,
    /// The peer does; this end only out of turn, when its patience ends.
    Called,
    /// Nobody any more.
    Stopped,
}

#[derive(Debug)]
enum Phase<S> {
    /// No connection.
    Waiting { dial_at: Time },
    /// Asked for a connection; the socket is known once the asked has it.
    Dialing { socket: Option<S>, deadline: Time },
    /// Has greeted, waits for the answer.
    Greeting { connection: Connection<S>, hello: Box<Hello>, deadline: Time },
    /// Both ends know each other.
    Up(Box<Up<S>>),
}

#[derive(Debug)]
struct Up<S> {
    connection: Connection<S>,
    peer: Identity,
    our_shard: u16,
    since: Time,
    /// This end made the connection.
    dialed: bool,
    forming: bool,
    frames_in: u64,
    frames_out: u64,
    rival: Option<Rival>,
}

impl<S: Copy + Eq + Debug> Link<S> {
    /// The link of `node`'s shard to a shard of a peer. It dials at once if it is the one to dial: for Raft
    /// the lower id, for a snapshot whoever makes the link.
    pub fn new(now: Time, node: NodeId, peer: PeerShard, settings: Settings) -> Link<S> {
        assert!(node != peer.node, "no link of a node to itself");
        let calls = settings.kind == Kind::Snapshot || node < peer.node;
        let turn = if calls { Role::Caller } else { Role::Called };
        let mut link = Link {
            peer,
            turn,
            role: Role::Stopped,
            phase: Phase::Waiting { dial_at: Time::NEVER },
            backoff: Backoff::new(settings.backoff_min, settings.backoff_max, settings.seed),
            version: 0,
            hurried_boot: None,
            outputs: VecDeque::new(),
            counters: Counters::default(),
            log_budget: LogBudget::default(),
            settings,
        };
        link.start(now);
        link
    }

    /// The other end.
    pub fn peer(&self) -> PeerShard {
        self.peer
    }

    /// Whether frames pass.
    pub fn is_up(&self) -> bool {
        matches!(&self.phase, Phase::Up(up) if !up.forming)
    }

    /// Who is at the other end, while the link is up.
    pub fn identity(&self) -> Option<&Identity> {
        match &self.phase {
            Phase::Up(up) => Some(&up.peer),
            _ => None,
        }
    }

    /// The connection, if there is one.
    pub fn socket(&self) -> Option<S> {
        match &self.phase {
            Phase::Waiting { .. } => None,
            Phase::Dialing { socket, .. } => *socket,
            Phase::Greeting { connection, .. } => Some(connection.socket),
            Phase::Up(up) => Some(up.connection.socket),
        }
    }

    /// What happened so far.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Whether there is something to do.
    #[inline]
    pub fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// What to do next; `None`: nothing.
    pub fn take_output(&mut self) -> Option<Output<S>> {
        self.outputs.pop_front()
    }

    /// [`Output::Dial`] was carried out: this socket is connecting.
    pub fn dialed(&mut self, socket: S) {
        match &mut self.phase {
            Phase::Dialing { socket: place @ None, .. } => *place = Some(socket),
            // The peer's own connection came first.
            _ => self.outputs.push_back(Output::Close { socket }),
        }
    }

    /// [`Output::Dial`] could not be carried out: nobody knows where the peer is.
    pub fn cannot_dial(&mut self, now: Time) {
        if matches!(self.phase, Phase::Dialing { socket: None, .. }) {
            self.fail(now, Lost::NoAddress);
        }
    }

    /// The socket is connected.
    pub fn connected(&mut self, now: Time, socket: S, local: &Local) {
        let Phase::Dialing { socket: dialed, deadline } = &self.phase else { return };
        if *dialed != Some(socket) {
            return;
        }
        let format_version = local.identity.format_version.max(self.version);
        let hello = Hello {
            kind: match self.settings.kind {
                Kind::Raft if local.is_copy => Kind::RaftOfCopy,
                kind => kind,
            },
            caller: Identity { format_version, ..local.identity.clone() },
            wanted: self.peer.node,
            wanted_shard: self.peer.shard,
        };
        let deadline = *deadline;
        let mut connection = Connection::new(now, socket, FrameReader::new(self.settings.buffer_bytes));
        connection.say(now, &Message::Hello(hello.clone()), &mut self.outputs, &mut self.counters);
        connection.receive(&mut self.outputs);
        self.phase = Phase::Greeting { connection, hello: Box::new(hello), deadline };
    }

    /// The peer has dialled, greeted, and is welcome: its connection replaces the one there is, unless it is
    /// of an earlier start of the peer, or called out of turn while this end's own call is under way or works.
    pub fn adopt(&mut self, now: Time, greeted: Greeted<S>, local: &Local) {
        let caller = &greeted.hello.caller;
        assert_eq!((caller.node, caller.shard), (self.peer.node, self.peer.shard), "the link of this caller");
        let older = matches!(&self.phase, Phase::Up(up)
            if up.peer.incarnation == caller.incarnation && up.peer.boot > caller.boot);
        if older || self.has_own_call(now, caller) {
            self.outputs.push_back(Output::Close { socket: greeted.socket });
            return;
        }
        if self.socket().is_some() {
            self.fail(now, Lost::Replaced);
        }
        let Greeted { socket, hello, mut reader } = greeted;
        reader.set_usual_bytes(self.settings.buffer_bytes);
        let mut connection = Connection::new(now, socket, reader);
        connection.say(now, &local.welcome(&hello), &mut self.outputs, &mut self.counters);
        self.establish(now, connection, hello.caller, &local.identity, false);
    }

    /// Both ends have greeted: then the call of the lower id is the one that stays, unless it is not answered. It may have
    /// gone to an address that the peer has no more.
    fn has_own_call(&self, now: Time, caller: &Identity) -> bool {
        self.role == Role::Caller
            && match &self.phase {
                Phase::Waiting { .. } | Phase::Dialing { .. } => false,
                Phase::Greeting { connection, .. } => now.saturating_sub(connection.heard_at) < HEARD_LATELY,
                Phase::Up(up) => {
                    let same = (up.peer.incarnation, up.peer.boot) == (caller.incarnation, caller.boot);
                    up.dialed && same && now.saturating_sub(up.connection.heard_at) < HEARD_LATELY
                }
            }
    }

    /// A receive ended; `filled` bytes of its buffer are valid now, counted from its start.
    pub fn received(&mut self, now: Time, socket: S, buffer: BufferMut, filled: usize, local: &Local) {
        let is_forming = matches!(&self.phase, Phase::Up(up) if up.forming);
        let Some(connection) = connection_mut(&mut self.phase, socket) else { return };
        self.counters.bytes_in += connection.reader.filled(buffer, filled) as u64;
        // A part of a message of forming counts as silence. A damaged length would else swallow the small messages of minutes.
        if !is_forming || !matches!(Message::decode(connection.reader.unread()), Ok(None)) {
            connection.heard_at = now;
        }
        if matches!(self.phase, Phase::Greeting { .. }) {
            self.read_answer(now, local);
        }
    }

    /// [`Output::Send`] was carried out wholly.
    pub fn sent(&mut self, now: Time, socket: S) {
        if let Some(connection) = connection_mut(&mut self.phase, socket) {
            connection.sent(now, &mut self.outputs, &mut self.counters);
        }
    }

    /// The connection failed or ended.
    pub fn closed(&mut self, now: Time, socket: S) {
        if self.socket() == Some(socket) {
            self.fail(now, Lost::Closed);
        }
    }

    /// Time has passed.
    pub fn tick(&mut self, now: Time) {
        if now < self.deadline() {
            return;
        }
        match &self.phase {
            Phase::Waiting { .. } => {
                self.counters.dials += 1;
                let deadline = now + self.settings.greeting_time_max;
                self.phase = Phase::Dialing { socket: None, deadline };
                self.outputs.push_back(Output::Dial);
            }
            Phase::Up(up) if now < up.connection.heard_at + self.settings.silence_max => {
                self.fail(now, Lost::Stuck);
            }
            _ => self.fail(now, Lost::Silent),
        }
    }

    /// [`Link::tick`] does nothing before.
    pub fn deadline(&self) -> Time {
        match &self.phase {
            Phase::Waiting { dial_at } => *dial_at,
            Phase::Dialing { deadline, .. } | Phase::Greeting { deadline, .. } => *deadline,
            Phase::Up(up) => {
                let stuck = up.connection.send_deadline(self.settings.send_time_max);
                stuck.min(up.connection.heard_at + self.settings.silence_max)
            }
        }
    }

    /// Reads what the peer answers to the greeting.
    fn read_answer(&mut self, now: Time, local: &Local) {
        let Phase::Greeting { connection, hello, .. } = &mut self.phase else { return };
        match Message::decode(connection.reader.unread()) {
            Ok(None) => connection.receive(&mut self.outputs),
            Ok(Some((Message::Welcome(Welcome { answerer }), bytes))) => {
                connection.reader.consume(bytes);
                match judge_answer(hello, &local.directory, &answerer) {
                    Ok(()) => self.establish_dialed(now, answerer),
                    Err(refusal) => {
                        let refused = Refused::new(&refusal, &local.identity);
                        self.refused(now, refused, true, local.newest_version);
                    }
                }
            }
            Ok(Some((Message::Refused(refused), _))) => {
                self.refused(now, refused, false, local.newest_version);
            }
            Ok(Some(_)) => self.fail(now, Lost::OutOfPlace),
            Err(error) => self.fail(now, Lost::Handshake(error)),
        }
    }

    fn establish_dialed(&mut self, now: Time, peer: Identity) {
        let waiting = Phase::Waiting { dial_at: Time::NEVER };
        if let Phase::Greeting { connection, hello, .. } = std::mem::replace(&mut self.phase, waiting) {
            self.establish(now, connection, peer, &hello.caller, true);
        }
    }

    fn establish(
        &mut self,
        now: Time,
        connection: Connection<S>,
        peer: Identity,
        ours: &Identity,
        dialed: bool,
    ) {
        let forming = !(peer.cluster_id.is_formed() && ours.cluster_id.is_formed());
        self.counters.established += 1;
        if dialed {
            self.version = 0; // who was called learned nothing of what its own calls must say
        }
        self.outputs.push_back(Output::Established { peer: peer.clone(), forming, dialed });
        let our_shard = ours.shard;
        let up = Up {
            connection,
            peer,
            our_shard,
            since: now,
            dialed,
            forming,
            frames_in: 0,
            frames_out: 0,
            rival: None,
        };
        self.phase = Phase::Up(Box::new(up));
    }

    fn refused(&mut self, now: Time, refused: Refused, by_us: bool, newest_version: u16) {
        self.counters.refused += 1;
        if let Some(socket) = self.socket() {
            self.outputs.push_back(Output::Close { socket });
        }
        if let Phase::Greeting { hello, .. } = &self.phase
            && Refusal::is_of_version(refused.code)
        {
            let spoken = hello.caller.format_version;
            self.version = if spoken < newest_version { spoken + 1 } else { 0 };
            if self.version > 0 {
                // The cluster may have gone on while this end was away.
                let wait = self.backoff.next_wait();
                return self.wait(now, wait);
            }
        }
        let passes = Refusal::passes(refused.code);
        let wait = if passes { self.backoff.next_wait() } else { self.backoff.longest_wait() };
        self.outputs.push_back(Output::Refused { refused, by_us });
        self.wait(now, wait);
    }

    /// The connection is no more, or must not go on.
    fn fail(&mut self, now: Time, lost: Lost) {
        if let Some(socket) = self.socket() {
            self.outputs.push_back(Output::Close { socket });
        }
        if lost.is_garbage() {
            self.counters.garbage += 1;
            if let Some(suppressed) = self.log_budget.allow(now) {
                let PeerShard { node, shard } = self.peer;
                tracing::warn!(%node, shard, suppressed, "closing the link: {lost}");
            }
        }
        let (mut wait, mut asks_at_once) = (None, false);
        match &self.phase {
            Phase::Waiting { .. } => return,
            Phase::Dialing { .. } | Phase::Greeting { .. } => {
                self.counters.dials_failed += 1;
                if lost != Lost::Replaced {
                    self.outputs.push_back(Output::Unreached(lost));
                }
            }
            Phase::Up(up) => {
                self.counters.lost += 1;
                self.counters.silent += u64::from(lost == Lost::Silent);
                self.counters.replaced += u64::from(lost == Lost::Replaced);
                let is_settled = now.saturating_sub(up.since) >= SETTLED;
                if is_settled {
                    self.backoff.reset();
                }
                // A young connection gets one such call, so that a peer which closes each one causes no storm.
                asks_at_once = lost == Lost::Closed
                    && self.role != Role::Stopped
                    && (is_settled
                        || !up.forming && self.hurried_boot.replace(up.peer.boot) != Some(up.peer.boot));
                if lost == Lost::Regreeted {
                    wait = Some(Duration::ZERO);
                }
                self.outputs.push_back(Output::Lost(lost));
            }
        }
        // Either end dials at once, because a refusal tells it that the peer's process has ended.
        if asks_at_once && self.settings.kind == Kind::Raft {
            self.phase = Phase::Waiting { dial_at: now };
            return;
        }
        let wait = wait.unwrap_or_else(|| self.backoff.next_wait());
        self.wait(now, wait);
    }

    fn wait(&mut self, now: Time, wait: Duration) {
        let dial_at = match (self.role, self.settings.patience) {
            (Role::Caller, _) => now + wait,
            (Role::Called, Some(patience)) => now + patience + wait,
            (Role::Called, None) | (Role::Stopped, _) => Time::NEVER,
        };
        self.phase = Phase::Waiting { dial_at };
    }
}

/// The connection, if it is this one.
fn connection_mut<S: Copy + Eq>(phase: &mut Phase<S>, socket: S) -> Option<&mut Connection<S>> {
    let connection = match phase {
        Phase::Waiting { .. } | Phase::Dialing { .. } => return None,
        Phase::Greeting { connection, .. } => connection,
        Phase::Up(up) => &mut up.connection,
    };
    (connection.socket == socket).then_some(connection)
}

//! One client's connection: its input, its replies, its back-pressure and its timeouts.

pub(super) mod accept;
mod carried;
pub(super) mod closing;
pub(super) mod errors;
pub(super) mod ids;
pub(super) mod input;
pub(super) mod limits;
pub(super) mod relocation;
pub(super) mod replies;
pub(super) mod speculative;
pub(super) mod spreading;
pub(super) mod table;
pub(super) mod timings;
pub(super) mod unauthenticated;
pub(super) mod watches;

use std::collections::VecDeque;

use raft::{GroupId, Time};
use redis::LongReply;
use runtime::{Part, SocketId};

use carried::Carried;
use errors::REFUSED;
use input::InputBuffer;
use node::base::io::Action;
use node::request::{Form, ReplyTo};
use node::shard::answers::SPECULATIVE_BYTES_MAX;
use redis::{Broadcast, Gather, Login, Request, Session};
use replies::ReplyQueue;
use speculative::{Repetition, SpeculativeReads};
use timings::Timings;
use watches::Watches;

/// Unanswered requests of one connection, at most. Further commands wait in its input.
pub(crate) const UNANSWERED_REQUESTS_MAX: usize = 1024;

/// Bytes of a connection's large unanswered requests, at most; the last request may exceed it. So a
/// connection is read no faster than its requests can be passed on.
pub(crate) const UNANSWERED_BYTES_MAX: usize = 4 << 20;

/// Requests of this size or more are counted by their bytes. Smaller ones are bounded by their number.
pub(crate) const LARGE_REQUEST_BYTES: usize = 4 << 10;

/// Above this many bytes of unread replies, a connection's next commands wait.
const UNREAD_PAUSE_BYTES: usize = 1 << 20;

/// A connection is read until this much input waits, or as much as its next command needs.
const INPUT_BYTES: usize = 1 << 20;

/// The same limit for an unauthenticated connection.
const UNAUTHENTICATED_INPUT_BYTES: usize = 64 << 10;

/// How long a client may take to log in.
const LOGIN_US: u64 = 30_000_000;

/// A client that has read none of its replies for this long is stalled, and is read on up to a larger limit.
/// It may send its whole pipeline before it reads, and then both sides would wait for ever.
const STALLED_US: u64 = 300_000;

/// A client that has read none of its replies for this long is disconnected.
const STUCK_US: u64 = 30_000_000;

/// How often the progress of a send is measured.
const MEASURE_INTERVAL_US: u64 = 2_000_000;

/// The same interval at the start of a send, and while the connection has no room for commands.
const MEASURE_SOON_US: u64 = 100_000;

/// How long a connection is still read after its last reply. Closing with unread input sends a reset, which
/// may overtake the error that says why it ends.
const LINGER_US: u64 = 30_000_000;

/// A client with more bytes of unread messages than this gets no further message and is disconnected.
const UNREAD_MESSAGES_MAX: usize = 32 << 20;

/// A reply buffer larger than this is not kept for reuse: it held one large reply.
const SPARE_BYTES_MAX: usize = 64 << 10;

/// The window of a new connection; it grows by one with every answer. It starts small, so that a client that
/// asks for a thousand large values is slowed down after the first few.
pub(crate) const INITIAL_WINDOW: usize = 64;

/// Expected bytes of the answers to a connection's unanswered requests, at most, judged by recent answers.
const EXPECTED_BYTES_MAX: usize = 4 << 20;

/// Limits the unanswered requests of a connection by the size of its recent answers. It is a guess that keeps the
/// usual case small; the bound is in `speculative.rs`.
struct Pace {
    window: usize,
    /// The size of the largest recent answer. It decays with every answer.
    large_bytes: usize,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { window: INITIAL_WINDOW, large_bytes: 0 }
    }
}

impl Pace {
    fn on_answer(&mut self, bytes: usize) {
        self.window = (self.window + 1).min(UNANSWERED_REQUESTS_MAX);
        self.large_bytes = (self.large_bytes - self.large_bytes / 8).max(bytes);
    }

    fn unanswered_max(&self) -> usize {
        self.window.min(EXPECTED_BYTES_MAX / self.large_bytes.max(1)).max(1)
    }
}

/// The groups that a client has written to, for WAIT: one bit for each group id modulo 64.
#[derive(Clone, Copy, Default)]
pub(crate) struct WrittenGroups(u64);

impl WrittenGroups {
    pub(crate) fn note_request(&mut self, request: &Request<'_>) {
        if request.may_write() {
            self.note_group(request.group);
        }
    }

    pub(crate) fn note_group(&mut self, group: GroupId) {
        self.0 |= if group == redis::spanning::ACROSS { u64::MAX } else { 1 << (group.0 % u64::BITS) };
    }

    /// The written groups among `all`, and the groups that share a bit with one.
    pub(crate) fn groups(self, all: impl Iterator<Item = GroupId>) -> impl Iterator<Item = GroupId> {
        all.filter(move |group| self.0 >> (group.0 % u64::BITS) & 1 == 1)
    }
}

/// The send in flight.
struct Sending {
    bytes: usize,
    /// When the client was last seen to read.
    progress: Time,
    /// When its progress is measured next.
    measure_at: Time,
}

/// The resources that one connection uses, or all connections of a shard.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Usage {
    /// Bytes of replies that the client has not read.
    pub(crate) unread_bytes: usize,
    /// Replies in the queue: unanswered, or behind an unanswered one.
    pub(crate) requests: usize,
    /// Bytes of the large unanswered requests.
    pub(crate) request_bytes: usize,
    /// Bytes of unparsed input, of queued transactions and of requests that travel in pieces.
    pub(crate) input_bytes: usize,
}

impl Usage {
    /// Replaces one connection's share of this total.
    pub(crate) fn replace(&mut self, before: Usage, now: Usage) {
        self.unread_bytes = self.unread_bytes - before.unread_bytes + now.unread_bytes;
        self.requests = self.requests - before.requests + now.requests;
        self.request_bytes = self.request_bytes - before.request_bytes + now.request_bytes;
        self.input_bytes = self.input_bytes - before.input_bytes + now.input_bytes;
    }
}

/// How many more requests may be taken.
#[derive(Clone, Copy)]
pub(crate) struct Room {
    pub(crate) requests: usize,
    /// Bytes of large requests.
    pub(crate) bytes: usize,
}

impl Room {
    pub(crate) fn is_left(self) -> bool {
        self.requests > 0 && self.bytes > 0
    }
}

/// A command that takes several steps. The client's next commands wait for its reply.
pub(crate) enum Suspension {
    /// A blocking command, by its waiter's number.
    Blocked(u64),
    /// MIGRATE. `None` while a thread talks to the target.
    Migrating(Option<Box<redis::rdb::migrate::Migration>>),
    /// A request that travels in pieces.
    Staging(Box<redis::stages::Staging>),
    /// SYNC, whose reply a thread makes.
    Syncing,
    /// A change of users or settings, on its way to group 0.
    ChangingSetup,
    /// A committed change on its way to all nodes, with the client's reply.
    AwaitingSetup(Vec<u8>),
}

/// One client's connection. It is plain state: the shard's turn drives it.
pub(crate) struct Connection {
    /// The multi-step command in progress, with its reply number.
    pub(crate) suspended: Option<(u64, Suspension)>,
    /// The offset in this turn's arrival from which the input is parsed again in a later turn.
    pub(crate) resumes_at: Option<usize>,
    /// A connection of another node redirects its invalidations to this one.
    pub(crate) is_redirect_target: bool,
    /// Its next command waits for the end of CLIENT PAUSE.
    pub(crate) is_paused: bool,
    pub(crate) timings: Timings,
    pub(crate) connected_at: Time,
    /// The number of its next reply and the bytes of its input, and the tick since which they are so.
    activity: ((u64, usize), Time),
    pub(crate) socket: SocketId,
    pub(crate) session: Session,
    pub(crate) parser: net::resp::Parser,
    /// Unparsed input: the start of a command, or commands that wait for room.
    pub(crate) input: InputBuffer,
    /// It is in the `starved` or `unblocked` list of the clients.
    pub(crate) is_scheduled: bool,
    /// Its index among the arrivals of this turn.
    pub(crate) arrival: Option<usize>,
    pub(crate) replies: ReplyQueue,
    pub(crate) speculative: SpeculativeReads,
    /// Its next command waits until no speculative read is open.
    awaits_reads: bool,
    /// A command has had to wait for speculative reads since the last tick: its pipeline is not all reads.
    pub(crate) mixes_commands: bool,
    pub(crate) written: WrittenGroups,
    pub(crate) watches: Watches,
    pub(crate) affinity: self::relocation::Affinity,
    /// The replies before this number are of commands that were planned by an earlier table of groups.
    outdated_before: u64,
    /// The reply behind its newest independent read, unless a read has been repeated since.
    independent_before: Option<u64>,
    /// Replies that are put together from several answers, by reply number.
    pub(crate) gathering: Vec<(u64, Gather)>,
    /// The numbers of the replies that CLIENT REPLY has turned off.
    unwanted: Vec<u64>,
    /// Its broadcasts, by reply number. Each waits until all earlier commands are answered.
    broadcasts: VecDeque<(u64, Broadcast)>,
    pub(crate) carried: Carried,
    /// At most this many of its unread bytes are messages.
    message_bytes: usize,
    /// It has left too many messages unread.
    has_message_overflow: bool,
    /// Large unanswered requests: reply number and bytes.
    large: Vec<(u64, usize)>,
    /// Replies ready to be sent.
    pub(crate) out: Vec<u8>,
    sending: Option<Sending>,
    /// Bytes that the client had read since it connected, at the last measurement.
    taken: u64,
    spare: Vec<u8>,
    spare_parts: Vec<Part>,
    pace: Pace,
    /// Its share of the shard's total, as of its last flush.
    pub(crate) counted: Usage,
    reading: bool,
    /// It has no room for commands and has read none of its replies for [`STALLED_US`].
    is_stalled: bool,
    /// It closes once all replies are sent: after QUIT or a fatal error.
    pub(crate) closing: bool,
    /// It closes because this node cannot serve it: see `closing.rs`.
    pub(crate) is_dismissed: bool,
    /// Its input is not valid RESP. The error is sent after the earlier replies.
    pub(crate) protocol_error: Option<net::resp::ProtocolError>,
    /// It is still read while it closes: see [`LINGER_US`].
    pub(crate) lingers: bool,
    /// When the sending side was shut down.
    finished: Option<Time>,
    /// The client has shut down its sending side. The connection closes once all its commands are answered.
    pub(crate) ended: bool,
    /// It is in the list of connections to flush.
    pub(crate) touched: bool,
}

impl Connection {
    pub(crate) fn new(now: Time, socket: SocketId, session: Session) -> Connection {
        Connection {
            suspended: None,
            resumes_at: None,
            is_redirect_target: false,
            is_paused: false,
            timings: Timings::default(),
            connected_at: now,
            activity: ((0, 0), now),
            socket,
            session,
            parser: net::resp::Parser::new(),
            input: InputBuffer::default(),
            is_scheduled: false,
            arrival: None,
            replies: ReplyQueue::default(),
            speculative: SpeculativeReads::default(),
            awaits_reads: false,
            mixes_commands: false,
            written: WrittenGroups::default(),
            watches: Watches::default(),
            affinity: Default::default(),
            outdated_before: 0,
            independent_before: None,
            gathering: Vec::new(),
            unwanted: Vec::new(),
            broadcasts: VecDeque::new(),
            carried: Carried::default(),
            message_bytes: 0,
            has_message_overflow: false,
            large: Vec::new(),
            out: Vec::new(),
            sending: None,
            taken: 0,
            spare: Vec::new(),
            spare_parts: Vec::new(),
            pace: Pace::default(),
            counted: Usage::default(),
            reading: true,
            is_stalled: false,
            closing: false,
            is_dismissed: false,
            protocol_error: None,
            lingers: false,
            finished: None,
            ended: false,
            touched: false,
        }
    }

    /// Begins a multi-step command that ends at `command_end` of this turn's arrival. Later commands wait.
    pub(crate) fn suspend(&mut self, suspension: Suspension, command_end: usize) {
        self.suspended = Some((self.replies.reserve(), suspension));
        self.rewind(command_end);
    }

    /// Has this turn's arrival parsed again in a later turn, from offset `to`.
    pub(crate) fn rewind(&mut self, to: usize) {
        self.resumes_at = Some(to);
        (self.parser, self.protocol_error) = (net::resp::Parser::new(), None);
        self.input.set_need(0);
    }

    /// Has its next commands wait for all open ones, which may come back to be planned anew. Its writes may have moved too.
    pub(crate) fn outdate(&mut self) {
        if !runtime::mutant!("range.later_command_overtakes") {
            self.outdated_before = self.replies.next();
        }
        if self.written.0 != 0 {
            self.written.note_group(redis::spanning::ACROSS);
        }
    }

    /// Whether it has open commands that were planned by an earlier table of groups.
    #[inline]
    pub(crate) fn is_outdated(&self) -> bool {
        self.replies.first() < self.outdated_before
    }

    /// Notes that its newest reply is that of a plain read, and returns whether only independent reads are open before it.
    #[inline]
    pub(crate) fn note_read(&mut self, reply: u64) -> bool {
        let is_independent = self.independent_before == Some(reply) || self.replies.first() == reply;
        self.independent_before = is_independent.then_some(reply + 1);
        is_independent || runtime::mutant!("read.passes_own_write")
    }

    /// Keeps a speculative read, to repeat it as a firm one.
    pub(crate) fn read_speculatively(&mut self, reply: u64, form: Form, request: &Request<'_>) {
        self.awaits_reads = false;
        self.speculative.push(reply, request.group, form, &request.command);
    }

    /// Has the command at offset `start` of this turn's arrival wait for earlier answers.
    pub(crate) fn hold(&mut self, start: usize) {
        if self.speculative.is_open() {
            (self.awaits_reads, self.mixes_commands) = (true, true);
        } else {
            self.pace.window = self.replies.len().max(1);
        }
        self.rewind(start);
    }

    /// Whether its next read may be speculative. Its answer must be likely to be short, and a repetition must not
    /// overtake the invalidation of its key.
    pub(crate) fn may_read_speculatively(&self) -> bool {
        self.pace.large_bytes <= SPECULATIVE_BYTES_MAX && self.session.tracking.is_none()
    }

    /// Notes the answer to a speculative read. Returns whether it counts: if not, the read is repeated.
    pub(crate) fn on_speculative_answer(&mut self, reply: u64, is_too_long: bool) -> bool {
        if is_too_long {
            let large_bytes = self.pace.large_bytes.max(SPECULATIVE_BYTES_MAX + 1);
            self.pace = Pace { large_bytes, ..Pace::default() };
        }
        self.speculative.on_answer(reply, is_too_long)
    }

    /// Takes the reads that can be repeated now, with at most `firm_max` under way.
    pub(crate) fn take_repetitions(&mut self, firm_max: usize) -> Vec<Repetition> {
        self.speculative.settle(&mut self.replies);
        let mut repetitions = Vec::new();
        if self.speculative.is_repeating() {
            self.independent_before = None;
            // Replies that wait behind the front one must not keep it from being asked for.
            let window = match self.unread_bytes() {
                0..=UNREAD_PAUSE_BYTES => self.pace.unanswered_max().min(firm_max),
                unread => usize::from(
                    unread - self.replies.waiting_bytes() - self.carried.bytes() <= UNREAD_PAUSE_BYTES,
                ),
            };
            repetitions
                .extend(std::iter::from_fn(|| self.speculative.next_repetition(&self.replies, window)));
        }
        repetitions
    }

    /// Where the answers to the steps of the suspended command go.
    pub(crate) fn suspended_reply_to(&self) -> ReplyTo {
        self.suspended.as_ref().map_or(ReplyTo::Nobody, |(reply, _)| ReplyTo::part(self.socket, *reply, 0))
    }

    /// Whether it waits for messages from other nodes.
    pub(crate) fn hears_nodes(&self) -> bool {
        self.session.is_subscriber() || self.is_redirect_target
    }

    /// Its number as a waiter, while it is in a blocking command.
    pub(crate) fn waiter(&self) -> Option<u64> {
        if let Some((_, Suspension::Blocked(number))) = self.suspended { Some(number) } else { None }
    }

    /// Refuses a command that is too large. A transaction then fails whole.
    #[cold]
    pub(crate) fn refuse(&mut self, error: net::resp::ProtocolError) {
        let mut reply = Vec::new();
        error.write(&mut reply);
        self.replies.push(&reply, &mut self.out);
        self.session.note_refusal();
    }

    /// Sends only this error and closes, without reading anything.
    pub(crate) fn reject(&mut self, error: &[u8]) {
        self.out.extend_from_slice(error);
        (self.reading, self.closing) = (false, true);
    }

    /// Sends this error after all earlier replies and closes. Unparsed and later input is discarded.
    pub(crate) fn end_with(&mut self, error: &[u8]) {
        self.replies.push(error, &mut self.out);
        (self.closing, self.lingers) = (true, true);
        self.input = InputBuffer::default();
    }

    /// Takes no further command, and closes after the replies to the earlier ones.
    pub(crate) fn dismiss(&mut self) {
        (self.is_dismissed, self.closing, self.lingers) = (true, true, true);
        self.input = InputBuffer::default();
    }

    /// Withholds the refusal that would fill `reply`, and dismisses the client.
    pub(crate) fn withhold(&mut self, reply: u64) {
        self.withhold_error(reply, REFUSED);
    }

    /// The same for any error. The client sees it only if a later command has an answer.
    pub(crate) fn withhold_error(&mut self, reply: u64, error: &'static [u8]) {
        self.replies.withhold(reply, if self.unwanted.contains(&reply) { b"" } else { error });
        self.dismiss();
    }

    /// Ends the replies at the withheld refusals, once all requests are answered. Broadcasts and reads behind a refusal
    /// may be waiting for it to leave, so they are refused too.
    #[cold]
    pub(crate) fn drop_withheld(&mut self) {
        let Some(first) = self.replies.first_withheld() else { return };
        let waiting = self.broadcasts.iter().map(|(reply, _)| *reply).chain(self.speculative.replies());
        let behind: Vec<u64> = waiting.filter(|reply| *reply > first).collect();
        behind.into_iter().for_each(|reply| self.withhold(reply));
        self.broadcasts.retain(|(reply, _)| *reply < first);
        self.replies.drop_withheld(&mut self.out);
    }

    /// Bytes of replies that are queued, ready or being sent.
    pub(crate) fn unread_bytes(&self) -> usize {
        let sending = self.sending.as_ref().map_or(0, |sending| sending.bytes);
        self.out.len() + self.replies.waiting_bytes() + self.carried.bytes() + sending
    }

    pub(crate) fn usage(&self) -> Usage {
        let staged_bytes = if let Some((_, Suspension::Staging(staging))) = &self.suspended {
            staging.request().len()
        } else {
            0
        };
        Usage {
            unread_bytes: self.unread_bytes()
                + self.gathering.iter().map(|(_, parts)| parts.bytes()).sum::<usize>(),
            requests: self.replies.len(),
            request_bytes: self.large.iter().map(|(_, bytes)| bytes).sum(),
            input_bytes: self.input.len() + self.session.queued_bytes() + staged_bytes,
        }
    }

    /// How many more commands may be taken now.
    pub(crate) fn room(&self) -> Room {
        let large_bytes: usize = self.large.iter().map(|(_, bytes)| bytes).sum();
        let bytes = UNANSWERED_BYTES_MAX.saturating_sub(large_bytes);
        if self.closing
            || self.is_paused
            || self.awaits_reads && self.speculative.is_open()
            || self.speculative.is_repeating()
            || self.suspended.is_some()
            || self.watches.holds_commands(&self.replies)
            || self.is_outdated()
            || self.affinity.leaves_for.is_some()
            || self.unread_bytes() > UNREAD_PAUSE_BYTES
        {
            return Room { requests: 0, bytes };
        }
        Room { requests: self.pace.unanswered_max().saturating_sub(self.replies.len()), bytes }
    }

    fn has_room(&self) -> bool {
        self.room().is_left()
    }

    /// Whether it has both input to parse and room for a command.
    pub(crate) fn can_parse(&self) -> bool {
        self.input.is_ready() && self.has_room()
    }

    /// Reserves the reply to a request of `bytes` bytes and returns its number.
    pub(crate) fn reserve_reply(&mut self, bytes: usize) -> u64 {
        let reply = self.replies.reserve();
        if bytes >= LARGE_REQUEST_BYTES {
            self.large.push((reply, bytes));
        }
        reply
    }

    /// Has the reply to the newest command discarded when it comes.
    pub(crate) fn drop_last_reply(&mut self) {
        self.unwanted.extend(self.replies.last_open());
    }

    /// Fills a reserved reply with the bytes that `write` appends.
    pub(crate) fn fill(&mut self, reply: u64, write: impl FnOnce(&mut Vec<u8>)) {
        if let Some(place) = self.unwanted.iter().position(|unwanted| *unwanted == reply) {
            self.unwanted.swap_remove(place);
            self.replies.fill_with(reply, &mut self.out, |_| {});
        } else {
            self.replies.fill_with(reply, &mut self.out, write);
        }
        if !self.large.is_empty() {
            self.large.retain(|(of, _)| *of != reply);
        }
    }

    /// Fills a reserved reply with a long one.
    pub(crate) fn fill_long(&mut self, reply: u64, long: LongReply) {
        if !self.unwanted.contains(&reply) {
            self.replies.fill_long(reply, long);
        }
        self.fill(reply, |_| {});
    }

    /// Queues a broadcast whose answer fills `reply`.
    pub(crate) fn queue_broadcast(&mut self, reply: u64, broadcast: Broadcast) {
        self.broadcasts.push_back((reply, broadcast));
    }

    /// Takes the next broadcast, if all commands before it are answered. With `holds_messages` a PUBLISH waits, or is
    /// refused if the client is dismissed.
    pub(crate) fn next_broadcast(&mut self, holds_messages: bool) -> Option<(u64, Broadcast)> {
        let (reply, broadcast) = self.broadcasts.front()?;
        let is_held = holds_messages && matches!(broadcast, Broadcast::Publish { .. });
        if *reply > self.replies.first() || is_held && !self.is_dismissed {
            return None;
        }
        let (reply, broadcast) = self.broadcasts.pop_front()?;
        if is_held {
            self.withhold(reply);
            return None;
        }
        Some((reply, broadcast))
    }

    /// Queues a message that no command asked for, after all pending replies but that of a parked command.
    pub(crate) fn push_message(&mut self, message: &[u8]) {
        if self.is_dismissed {
            return;
        }
        self.message_bytes = self.message_bytes.min(self.unread_bytes());
        self.has_message_overflow |= self.message_bytes > UNREAD_MESSAGES_MAX;
        if !self.has_message_overflow {
            self.message_bytes += message.len();
            self.replies.push(message, &mut self.out);
        }
    }

    /// Adapts the window to an answer of `bytes` bytes.
    pub(crate) fn on_answer(&mut self, bytes: usize) {
        self.pace.on_answer(bytes);
    }

    /// Makes the next slice of a long reply ready, once all earlier bytes are sent.
    pub(crate) fn take_slice(&mut self) {
        if self.sending.is_none() && self.out.is_empty() {
            self.replies.take_slice(&mut self.out);
        }
    }

    /// Sends the ready replies, one send at a time, and pauses or resumes reading.
    pub(crate) fn flush(&mut self, now: Time, actions: &mut Vec<Action>) {
        if self.sending.is_none() && !self.out.is_empty() {
            let out = std::mem::replace(&mut self.out, std::mem::take(&mut self.spare));
            let measure_at = Time(now.0 + MEASURE_SOON_US);
            self.sending = Some(Sending { bytes: out.len(), progress: now, measure_at });
            let mut parts = std::mem::take(&mut self.spare_parts);
            parts.push(Part::Bytes(out));
            actions.push(Action::Send { socket: self.socket, parts });
        }
        let input_bytes =
            if self.session.login == Login::Missing { UNAUTHENTICATED_INPUT_BYTES } else { INPUT_BYTES };
        let waits_for_more = self.input.len() < self.input.need().max(input_bytes);
        // A suspended client is read, so that its leaving is noticed.
        let read = self.lingers
            || self.is_stalled
            || (self.has_room() || self.suspended.is_some() || self.is_paused) && waits_for_more;
        if read != self.reading && (!self.closing || self.lingers) && !self.ended {
            self.reading = read;
            let socket = self.socket;
            actions.push(if read { Action::Receive { socket } } else { Action::Pause { socket } });
        }
    }

    /// Ends the send in flight and keeps its buffers for the next.
    pub(crate) fn on_sent(&mut self, mut parts: Vec<Part>) {
        (self.sending, self.is_stalled) = (None, false);
        self.message_bytes = self.message_bytes.min(self.unread_bytes());
        if let Some(Part::Bytes(mut bytes)) = parts.pop()
            && bytes.capacity() <= SPARE_BYTES_MAX
            && self.spare.capacity() == 0
        {
            bytes.clear();
            self.spare = bytes;
        }
        parts.clear();
        self.spare_parts = parts;
    }

    /// Records that the client has read `taken` bytes since it connected.
    pub(crate) fn on_taken(&mut self, now: Time, taken: u64) {
        if taken > self.taken {
            self.taken = taken;
            if let Some(sending) = &mut self.sending {
                sending.progress = now;
            }
        }
    }

    /// Has the send measured if that is due. Returns true if the connection needs a flush.
    pub(crate) fn tick(&mut self, now: Time, actions: &mut Vec<Action>) -> bool {
        self.timings.trim();
        self.mixes_commands = false;
        let is_full = !self.has_room() && !self.closing;
        let Some(sending) = &mut self.sending else { return false };
        if now >= sending.measure_at {
            sending.measure_at = Time(now.0 + if is_full { MEASURE_SOON_US } else { MEASURE_INTERVAL_US });
            actions.push(Action::Measure { socket: self.socket });
        }
        let is_stalled = is_full && now.0.saturating_sub(sending.progress.0) >= STALLED_US;
        is_stalled != std::mem::replace(&mut self.is_stalled, is_stalled)
    }

    /// Whether all replies are sent.
    pub(crate) fn has_sent_all(&self) -> bool {
        self.sending.is_none() && self.out.is_empty() && self.replies.is_empty()
    }

    /// Whether all replies are sent and the connection is to close.
    pub(crate) fn is_done(&self) -> bool {
        let asked_all = self.ended && (!self.input.is_ready() || self.is_paused);
        (self.closing || asked_all) && self.has_sent_all()
    }

    /// Whether it is still unauthenticated after [`LOGIN_US`].
    pub(crate) fn is_login_overdue(&self, now: Time) -> bool {
        self.session.login == Login::Missing
            && !self.session.is_sentinel
            && !self.closing
            && now.0.saturating_sub(self.connected_at.0) > LOGIN_US
    }

    /// For how long the client has neither sent anything nor waited for anything. Each tick calls it.
    pub(crate) fn idle_time(&mut self, now: Time) -> std::time::Duration {
        let state = (self.replies.next(), self.input.len());
        let waits = !self.has_sent_all() || self.is_paused || self.hears_nodes() || self.session.is_monitor;
        if waits || state != self.activity.0 {
            self.activity = (state, now);
        }
        now.saturating_sub(self.activity.1)
    }

    /// Shuts down the sending side, once. Reading goes on until the client leaves.
    pub(crate) fn finish(&mut self, now: Time, actions: &mut Vec<Action>) {
        if self.finished.is_none() {
            self.finished = Some(now);
            actions.push(Action::Finish { socket: self.socket });
        }
    }

    /// The reason to disconnect the client, if it does not read or does not leave.
    pub(crate) fn disconnect_reason(&self, now: Time) -> Option<&'static str> {
        let since = |time: Time, max: u64| now.0.saturating_sub(time.0) > max;
        if self.has_message_overflow {
            return Some("more than 32 MiB of messages are unread");
        }
        if self.sending.as_ref().is_some_and(|sending| since(sending.progress, STUCK_US)) {
            return Some("it has taken nothing of its replies for 30 s");
        }
        self.finished
            .filter(|at| since(*at, LINGER_US))
            .map(|_| "it goes on though it was told why it is closed")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A connection with a waiting command, and a reply in flight that leaves no room for it.
    fn blocked(now: Time) -> Connection {
        let address = ([127, 0, 0, 1], 1).into();
        let session = Session::new(1, address, address, Duration::ZERO);
        let mut client = Connection::new(now, SocketId::simulated(1, 1), session);
        client.out = vec![0; 16 << 20];
        client.input.push(b"PING\r\n");
        client.flush(now, &mut Vec::new());
        client
    }

    fn pass(client: &mut Connection, now: Time) -> Vec<Action> {
        let mut actions = Vec::new();
        if client.tick(now, &mut actions) {
            client.flush(now, &mut actions);
        }
        actions
    }

    #[test]
    fn a_slow_reader_is_served_and_a_client_that_reads_nothing_is_not() {
        let second = |number: u64| Time(number * 1_000_000);
        let mut client = blocked(second(0));
        let mut is_measured = false;
        for number in 1..200 {
            let actions = pass(&mut client, second(number));
            is_measured |= actions.iter().any(|action| matches!(action, Action::Measure { .. }));
            client.on_taken(second(number), number / 20 * 1000);
            assert_eq!(client.disconnect_reason(second(number)), None, "after {number} s");
        }
        assert!(is_measured);
        client.on_taken(second(200), 9000);
        assert_eq!(client.disconnect_reason(second(210)), None);
        assert!(
            client.disconnect_reason(second(211)).is_some_and(|why| why.contains("30 s")),
            "since 180 s it took nothing"
        );
    }

    #[test]
    fn a_stalled_client_is_read_on() {
        let mut client = blocked(Time(0));
        assert!(!client.reading && !client.can_parse(), "its replies come first");
        let actions = pass(&mut client, Time(STALLED_US));
        assert!(client.reading && actions.iter().any(|action| matches!(action, Action::Receive { .. })));
        client.on_taken(Time(STALLED_US + 1), 1);
        pass(&mut client, Time(STALLED_US + 100_000));
        assert!(!client.reading, "it does read: what it sends may wait on its way");
        client.on_sent(Vec::new());
        client.flush(Time(STALLED_US + 200_000), &mut Vec::new());
        assert!(client.reading && client.can_parse());
    }

    #[test]
    fn large_requests_are_counted_by_their_bytes_until_they_are_answered() {
        let mut client = blocked(Time(0));
        client.on_sent(Vec::new());
        let replies: Vec<u64> = [1 << 20, 3 << 20, 100].map(|bytes| client.reserve_reply(bytes)).into();
        assert_eq!(client.usage().request_bytes, UNANSWERED_BYTES_MAX);
        assert!(!client.can_parse());
        client.fill(replies[0], |out| out.extend_from_slice(b"+OK\r\n"));
        assert!(client.can_parse());
        assert_eq!((client.usage().requests, client.usage().request_bytes), (2, 3 << 20));
    }
}

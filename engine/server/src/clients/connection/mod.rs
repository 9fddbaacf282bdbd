//! One client's connection: its input, its replies, its back-pressure and its timeouts.

pub(super) mod accept;
mod carried;
pub(super) mod closing;
pub(super) mod errors;
pub(super) mod ids;
pub(super) mod input;
pub(super) mod limits;
mod notice_wait;
pub(super) mod pace;
pub(super) mod provisional;
pub(super) mod relocation;
pub(super) mod replica_wait;
pub(super) mod replies;
pub(super) mod reply_room;
mod sending;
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
use notice_wait::NoticeWait;
use pace::Pace;
use provisional::Standing;
use redis::{Broadcast, Login, Request, Session};
use replica_wait::ReplicaWait;
use replies::ReplyQueue;
use replies::SavedRead;
use reply_room::Reservation;
use sending::Sender;
use timings::Timings;
use watches::Watches;

/// Bytes of a connection's large unanswered requests, at most; the last request may exceed it. So a
/// connection is read no faster than its requests can be forwarded.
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

/// A client with more bytes of unread messages than this gets no further message and is disconnected.
const UNREAD_MESSAGES_MAX: usize = 32 << 20;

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
        self.0 |= if group == net::steps::ACROSS { u64::MAX } else { 1 << (group.0 % u64::BITS) };
    }

    /// The written groups among `all`, and the groups that share a bit with one.
    pub(crate) fn groups(self, all: impl Iterator<Item = GroupId>) -> impl Iterator<Item = GroupId> {
        all.filter(move |group| self.0 >> (group.0 % u64::BITS) & 1 == 1)
    }
}

/// The resources that one connection uses, or all connections of a shard.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Usage {
    /// Bytes of replies that the client has not read.
    pub(crate) unread_bytes: usize,
    /// At most this many of those bytes are messages.
    pub(crate) message_bytes: usize,
    /// Unanswered requests that have [room reserved](reply_room) for a long reply.
    pub(crate) reservations: usize,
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
        self.message_bytes = self.message_bytes - before.message_bytes + now.message_bytes;
        self.reservations = self.reservations - before.reservations + now.reservations;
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
    /// WAIT or WAITAOF.
    AwaitingReplicas(Box<ReplicaWait>),
    /// MIGRATE. `None` while a thread talks to the target.
    Migrating(Option<Box<redis::rdb::migrate::Migration>>),
    /// A request that travels in pieces.
    Staging(Box<redis::stages::Staging>),
    /// SYNC, whose reply a thread makes.
    Syncing,
    /// SAVE or BGSAVE.
    Saving,
    /// A change of users or settings, on its way to group 0.
    ChangingSetup,
    /// A committed change on its way to all nodes, with the client's reply.
    AwaitingSetup(Vec<u8>),
}

/// What a paused command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// The end of CLIENT PAUSE.
    EndOfPause,
    /// The size of all keys. The command runs even if its client has left.
    DatasetSize,
}

/// How near a connection is to its end. The stage never goes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Serving,
    /// It closes once all replies are sent, as after QUIT.
    Closing,
    /// The same after an error. It is still read, so that no reset overtakes the error.
    Lingering,
    /// The same because this node cannot serve it: see `closing.rs`.
    Dismissed,
}

/// Whether a connection's socket is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reading {
    On,
    Paused,
    /// No more input comes. The connection closes once all its commands are answered.
    Ended,
}

/// One client's connection. It is plain state: the shard's turn drives it.
pub(crate) struct Connection {
    /// The multi-step command in progress, with its reply number.
    pub(crate) suspended: Option<(u64, Suspension)>,
    /// The offset in this turn's arrival from which the input is parsed again in a later turn.
    pub(crate) resumes_at: Option<usize>,
    /// A connection of another node redirects its invalidations to this one.
    pub(crate) is_redirect_target: bool,
    /// How many ticks have passed since it was last suspended.
    suspended_ticks: u8,
    /// What its next command waits for, if that is paused.
    pub(crate) paused_for: Option<Awaited>,
    pub(crate) standing: Standing,
    pub(crate) timings: Timings,
    pub(crate) connected_at: Time,
    /// The number of its next reply, its unparsed and its unread bytes, and the tick since which they are so.
    activity: ((u64, usize, usize), Time),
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
    pub(crate) reservation: Reservation,
    /// Its next command waits until no speculative read is open.
    awaits_reads: bool,
    /// A command has had to wait for speculative reads since the last tick: its pipeline is not all reads.
    pub(crate) mixes_commands: bool,
    pub(crate) written: WrittenGroups,
    pub(crate) watches: Watches,
    pub(crate) affinity: self::relocation::Affinity,
    /// The replies before this number are of commands that were planned by an earlier table of groups.
    outdated_before: u64,
    /// Its next commands wait for the replies before this number, since those are in a bundle, keep it from joining one, or precede a change of protocol.
    awaited_before: u64,
    /// The reply behind its newest independent read, unless a read has been repeated since.
    independent_before: Option<u64>,
    /// Its broadcasts, by reply number. Each waits until all earlier commands are answered.
    broadcasts: VecDeque<(u64, Broadcast)>,
    pub(crate) carried: Carried,
    pub(crate) notice_wait: NoticeWait,
    /// At most this many of its unread bytes are messages.
    message_bytes: usize,
    /// It has left too many messages unread.
    has_message_overflow: bool,
    /// Replies ready to be sent.
    pub(crate) out: Vec<u8>,
    sender: Sender,
    reading: Reading,
    stage: Stage,
    pace: Pace,
    /// Its share of the shard's total, as of its last flush.
    pub(crate) counted: Usage,
    /// Its input is not valid RESP. The error is sent after the earlier replies.
    pub(crate) protocol_error: Option<net::resp::ProtocolError>,
    /// It is in the list of connections to flush.
    pub(crate) touched: bool,
}

impl Connection {
    pub(crate) fn new(now: Time, socket: SocketId, session: Session) -> Connection {
        Connection {
            suspended: None,
            resumes_at: None,
            is_redirect_target: false,
            suspended_ticks: 0,
            paused_for: None,
            standing: Standing::Confirmed,
            timings: Timings::default(),
            connected_at: now,
            activity: ((0, 0, 0), now),
            socket,
            session,
            parser: net::resp::Parser::new(),
            input: InputBuffer::default(),
            is_scheduled: false,
            arrival: None,
            replies: ReplyQueue::default(),
            reservation: Reservation::default(),
            awaits_reads: false,
            mixes_commands: false,
            written: WrittenGroups::default(),
            watches: Watches::default(),
            affinity: Default::default(),
            outdated_before: 0,
            awaited_before: 0,
            independent_before: None,
            broadcasts: VecDeque::new(),
            carried: Carried::default(),
            notice_wait: NoticeWait::default(),
            message_bytes: 0,
            has_message_overflow: false,
            out: Vec::new(),
            sender: Sender::default(),
            reading: Reading::On,
            stage: Stage::Serving,
            pace: Pace::default(),
            counted: Usage::default(),
            protocol_error: None,
            touched: false,
        }
    }

    /// Begins a multi-step command that ends at `command_end` of this turn's arrival. Later commands wait.
    pub(crate) fn suspend(&mut self, suspension: Suspension, command_end: usize) {
        self.reservation.end_at(self.replies.next());
        self.suspended_ticks = 0;
        self.suspended = Some((self.replies.reserve(), suspension));
        self.rewind(command_end);
    }

    /// Has this turn's arrival parsed again in a later turn, from offset `to`.
    pub(crate) fn rewind(&mut self, to: usize) {
        self.resumes_at = Some(to);
        self.reset_parser();
    }

    /// Forgets what the parser has found behind the commands that are taken.
    pub(crate) fn reset_parser(&mut self) {
        (self.parser, self.protocol_error) = (net::resp::Parser::new(), None);
        self.input.set_need(0);
    }

    /// Has its next commands wait for all open ones, which may come back to be planned anew. Its writes may have moved too.
    pub(crate) fn outdate(&mut self) {
        if !runtime::mutant!("range.later_command_overtakes") {
            self.outdated_before = self.replies.next();
        }
        if self.written.0 != 0 {
            self.written.note_group(net::steps::ACROSS);
        }
    }

    /// Has its next commands wait for all open ones.
    pub(crate) fn await_replies(&mut self) {
        self.awaited_before = self.replies.next();
    }

    /// Whether its next commands wait for earlier replies, or for the notices that must precede them.
    fn awaits_replies(&self) -> bool {
        self.replies.first() < self.awaited_before || self.notice_wait.is_on()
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
        self.replies.speculate(reply, form, request);
    }

    /// Has the command at offset `start` of this turn's arrival wait for earlier answers.
    pub(crate) fn hold(&mut self, start: usize) {
        if self.replies.speculative().is_open() {
            (self.awaits_reads, self.mixes_commands) = (true, true);
        } else {
            self.pace.narrow(self.replies.len());
        }
        self.rewind(start);
    }

    /// Whether its next read may be speculative. Its answer must be likely to be short, and a repetition must not
    /// overtake the invalidation of its key.
    pub(crate) fn may_read_speculatively(&self) -> bool {
        self.pace.expects_short() && self.session.tracking.is_none()
    }

    /// Notes the answer to a speculative read. Returns whether it counts: if not, the read is repeated.
    pub(crate) fn on_speculative_answer(&mut self, reply: u64, is_too_long: bool) -> bool {
        if is_too_long {
            self.pace.on_too_long();
        }
        self.replies.on_speculative_answer(reply, is_too_long)
    }

    /// Takes the speculative reads that can be retried now, with at most `firm_max` under way.
    pub(crate) fn take_retries(&mut self, firm_max: usize) -> Vec<SavedRead> {
        self.replies.settle_reads();
        if !self.replies.speculative().is_retrying() {
            return Vec::new();
        }
        self.independent_before = None;
        // Replies that wait behind the front one must not keep it from being asked for.
        let window = match self.unread_bytes() {
            0..=UNREAD_PAUSE_BYTES => self.pace.unanswered_max().min(firm_max),
            unread => usize::from(
                unread - self.replies.waiting_bytes() - self.carried.bytes() <= UNREAD_PAUSE_BYTES,
            ),
        };
        self.replies.take_retries(window)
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

    /// Its WAIT or WAITAOF, while it is in one.
    pub(crate) fn replica_wait(&mut self) -> Option<&mut ReplicaWait> {
        if let Some((_, Suspension::AwaitingReplicas(wait))) = &mut self.suspended {
            Some(wait)
        } else {
            None
        }
    }

    /// Whether it is in a command that may wait for ever.
    pub(crate) fn is_blocked(&self) -> bool {
        matches!(self.suspended, Some((_, Suspension::Blocked(_) | Suspension::AwaitingReplicas(_))))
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
        (self.reading, self.stage) = (Reading::Paused, Stage::Closing);
    }

    /// Sends this error after all earlier replies and closes. Unparsed and later input is discarded.
    pub(crate) fn end_with(&mut self, error: &[u8]) {
        self.replies.push(error, &mut self.out);
        self.stage = self.stage.max(Stage::Lingering);
        self.input = InputBuffer::default();
    }

    /// Takes no further command, and closes after the replies to the earlier ones.
    pub(crate) fn dismiss(&mut self) {
        self.stage = Stage::Dismissed;
        self.input = InputBuffer::default();
    }

    /// Takes no further command, and closes as soon as the replies are sent.
    pub(crate) fn close_after_replies(&mut self) {
        self.stage = self.stage.max(Stage::Closing);
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.stage >= Stage::Closing
    }

    pub(crate) fn lingers(&self) -> bool {
        self.stage >= Stage::Lingering
    }

    pub(crate) fn is_dismissed(&self) -> bool {
        self.stage == Stage::Dismissed
    }

    /// Notes that the client sends no more.
    pub(crate) fn on_ended(&mut self) {
        self.reading = Reading::Ended;
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.reading == Reading::Ended
    }

    /// Notes that no reply can reach the client. Its commands still run.
    pub(crate) fn on_gone(&mut self) {
        self.sender.on_broken();
    }

    pub(crate) fn is_gone(&self) -> bool {
        self.sender.is_broken()
    }

    /// Whether the client has closed the connection, or at least its sending side. The two look alike until a
    /// send fails.
    pub(crate) fn has_left(&self) -> bool {
        self.has_ended() || self.is_gone()
    }

    /// Withholds the refusal that would fill `reply`, and dismisses the client.
    pub(crate) fn withhold(&mut self, reply: u64) {
        self.withhold_error(reply, REFUSED);
    }

    /// The same for any error. The client sees it only if a later command has an answer.
    pub(crate) fn withhold_error(&mut self, reply: u64, error: &'static [u8]) {
        self.replies.withhold(reply, error);
        self.dismiss();
    }

    /// Ends the replies at the withheld refusals, once all requests are answered. Broadcasts and reads behind a refusal
    /// may be waiting for it to leave, so they are refused too.
    #[cold]
    pub(crate) fn drop_withheld(&mut self) {
        let Some(first) = self.replies.first_withheld() else { return };
        let waiting =
            self.broadcasts.iter().map(|(reply, _)| *reply).chain(self.replies.speculative().replies());
        let behind: Vec<u64> = waiting.filter(|reply| *reply > first).collect();
        behind.into_iter().for_each(|reply| self.withhold(reply));
        self.broadcasts.retain(|(reply, _)| *reply < first);
        self.replies.drop_withheld(&mut self.out);
    }

    /// Bytes of replies that are queued, ready or being sent.
    pub(crate) fn unread_bytes(&self) -> usize {
        self.out.len() + self.replies.waiting_bytes() + self.carried.bytes() + self.sender.bytes()
    }

    pub(crate) fn usage(&self) -> Usage {
        let staged_bytes = if let Some((_, Suspension::Staging(staging))) = &self.suspended {
            staging.request().len()
        } else {
            0
        };
        Usage {
            unread_bytes: self.unread_bytes() + self.replies.gathered_bytes(),
            message_bytes: self.message_bytes,
            // Retried reads follow one another as fast as the client reads.
            reservations: match self.replies.speculative().is_retrying() {
                true => 0,
                false => self.reservation.open(&self.replies),
            },
            requests: self.replies.len(),
            request_bytes: self.replies.request_bytes(),
            input_bytes: self.input.len() + self.session.queued_bytes() + staged_bytes,
        }
    }

    /// How many more commands may be taken now.
    pub(crate) fn room(&self) -> Room {
        let bytes = UNANSWERED_BYTES_MAX.saturating_sub(self.replies.request_bytes());
        if self.is_closing()
            || self.paused_for.is_some()
            || self.reservation.is_waiting()
            || matches!(self.standing, Standing::Waiting(_))
            || self.awaits_reads && self.replies.speculative().is_open()
            || self.replies.speculative().is_retrying()
            || self.suspended.is_some()
            || self.watches.holds_commands(&self.replies)
            || self.is_outdated()
            || self.awaits_replies()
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
    #[inline]
    pub(crate) fn reserve_reply(&mut self, bytes: usize) -> u64 {
        self.replies.reserve_large(if bytes >= LARGE_REQUEST_BYTES { bytes } else { 0 })
    }

    /// Fills a reserved reply with the bytes that `write` appends.
    #[inline]
    pub(crate) fn fill(&mut self, reply: u64, write: impl FnOnce(&mut Vec<u8>)) {
        self.replies.fill_with(reply, &mut self.out, write);
    }

    /// Fills a reserved reply with a long one.
    pub(crate) fn fill_long(&mut self, reply: u64, long: LongReply) {
        self.replies.fill_long(reply, long, &mut self.out);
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
        if *reply > self.replies.first() || is_held && !self.is_dismissed() {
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
        if self.is_dismissed() {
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
        if self.is_gone() {
            self.replies.drop_long(&mut self.out);
            self.message_bytes = 0;
        } else if self.sender.is_idle() && self.out.is_empty() {
            self.replies.take_slice(&mut self.out);
        }
    }

    /// Sends the ready replies, one send at a time, and pauses or resumes reading.
    pub(crate) fn flush(&mut self, now: Time, actions: &mut Vec<Action>) {
        if !self.notice_wait.holds_replies() || self.is_dismissed() || self.is_gone() {
            self.sender.send(now, self.socket, &mut self.out, actions);
        }
        let input_bytes =
            if self.session.login == Login::Missing { UNAUTHENTICATED_INPUT_BYTES } else { INPUT_BYTES };
        let waits_for_more = self.input.len() < self.input.need().max(input_bytes);
        // A client that waits is read, so that its leaving is noticed. That shows only behind all its input,
        // so one that stays blocked is read up to the limits on input.
        let waits = || self.suspended.is_some() || self.paused_for.is_some() || self.reservation.is_waiting();
        let read = self.lingers()
            || self.sender.is_stalled()
            || (self.has_room() || self.awaits_replies() || waits()) && waits_for_more
            || self.is_blocked_for_long();
        if read != (self.reading == Reading::On)
            && (!self.is_closing() || self.lingers())
            && !self.has_ended()
        {
            self.reading = if read { Reading::On } else { Reading::Paused };
            let socket = self.socket;
            actions.push(if read { Action::Receive { socket } } else { Action::Pause { socket } });
        }
    }

    pub(crate) fn on_sent(&mut self, parts: Vec<Part>) {
        self.sender.on_sent(parts);
        self.message_bytes = self.message_bytes.min(self.unread_bytes());
    }

    pub(crate) fn on_taken(&mut self, now: Time, taken: u64) {
        self.sender.on_taken(now, taken);
    }

    /// Has the send measured if that is due. Returns true if the connection needs a flush.
    pub(crate) fn tick(&mut self, now: Time, actions: &mut Vec<Action>) -> bool {
        self.timings.trim();
        self.mixes_commands = false;
        let is_full = !self.has_room() && !self.is_closing();
        self.suspended_ticks = self.suspended_ticks.saturating_add(1);
        self.sender.tick(now, self.socket, is_full, actions)
            || self.is_blocked_for_long() && self.reading == Reading::Paused
            || self.replica_wait().is_some_and(|wait| wait.is_due(now))
    }

    /// Whether it has been blocked in one command for a second. A pipeline of short waits keeps its
    /// back-pressure.
    fn is_blocked_for_long(&self) -> bool {
        self.is_blocked() && self.suspended_ticks >= 10
    }

    /// Whether all replies are sent.
    pub(crate) fn has_sent_all(&self) -> bool {
        self.sender.is_idle() && self.out.is_empty() && self.replies.is_empty()
    }

    /// Whether all replies are sent and the connection is to close. The commands that CLIENT PAUSE holds are
    /// dropped with their client, as in Redis: it may have sent them again on another connection.
    pub(crate) fn is_done(&self) -> bool {
        let is_dropped = self.paused_for == Some(Awaited::EndOfPause) && self.has_left();
        let asked_all = self.has_ended() && !self.input.is_ready() || is_dropped;
        (self.is_closing() || asked_all) && self.has_sent_all()
    }

    /// Whether it is still unauthenticated after [`LOGIN_US`].
    pub(crate) fn is_login_overdue(&self, now: Time) -> bool {
        self.session.login == Login::Missing
            && !self.session.is_sentinel
            && !self.is_closing()
            && now.0.saturating_sub(self.connected_at.0) > LOGIN_US
    }

    /// For how long the client has not sent, read or waited for anything. Each tick calls it.
    pub(crate) fn idle_time(&mut self, now: Time) -> std::time::Duration {
        let (state, pause) =
            ((self.replies.next(), self.input.len(), self.unread_bytes()), self.sender.pause());
        let is_served = pause.is_none() && (!self.has_sent_all() || self.input.is_ready());
        let waits = is_served
            || self.is_blocked()
            || self.paused_for.is_some()
            || self.hears_nodes()
            || self.session.is_monitor;
        if waits || state != self.activity.0 {
            self.activity = (state, now);
        }
        now.saturating_sub(self.activity.1).min(pause.unwrap_or(std::time::Duration::MAX))
    }

    pub(crate) fn finish(&mut self, now: Time, actions: &mut Vec<Action>) {
        self.sender.finish(now, self.socket, actions);
    }

    /// The reason to disconnect the client, if it does not read or does not leave.
    pub(crate) fn disconnect_reason(&self, now: Time) -> Option<&'static str> {
        if self.has_message_overflow {
            return Some("more than 32 MiB of messages are unread");
        }
        // A node serves one SYNC at a time, so that client holds up others.
        let is_syncing = matches!(self.suspended, Some((_, Suspension::Syncing)));
        let may_pause = self.session.login != Login::Missing && !self.lingers() && !is_syncing;
        self.sender.disconnect_reason(now, may_pause)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::sending::STALLED_US;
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
    fn a_reader_may_pause_only_after_its_login() {
        let second = |number: u64| Time(number * 1_000_000);
        let mut client = blocked(second(0));
        client.session.login = Login::Missing;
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
        client.session.login = Login::NotNeeded;
        assert_eq!(client.disconnect_reason(second(100_000)), None);
    }

    #[test]
    fn a_client_is_idle_while_it_reads_nothing() {
        let second = |number: u64| Time(number * 1_000_000);
        let mut client = blocked(second(0));
        let idle = [(1, 10), (3, 20), (5, 20), (9, 20), (11, 30)].map(|(number, taken)| {
            client.on_taken(second(number), taken);
            client.idle_time(second(number)).as_secs()
        });
        assert_eq!(idle, [0, 0, 2, 6, 0]);
    }

    #[test]
    fn a_stalled_client_is_read_on() {
        let mut client = blocked(Time(0));
        assert!(client.reading == Reading::Paused && !client.can_parse(), "its replies come first");
        let actions = pass(&mut client, Time(STALLED_US));
        assert!(
            client.reading == Reading::On
                && actions.iter().any(|action| matches!(action, Action::Receive { .. }))
        );
        client.on_taken(Time(STALLED_US + 1), 1);
        pass(&mut client, Time(STALLED_US + 100_000));
        assert!(client.reading == Reading::Paused, "it does read: what it sends may wait on its way");
        client.on_sent(Vec::new());
        client.flush(Time(STALLED_US + 200_000), &mut Vec::new());
        assert!(client.reading == Reading::On && client.can_parse());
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

//! One client's connection: a struct, not a task.

use std::collections::VecDeque;

use raft::{GroupId, Time};
use runtime::{Part, SocketId};

use super::input::Input;
use super::io::Action;
use super::replies::ReplyQueue;
use super::request::ReplyTo;
use crate::resp::{Broadcast, Gather, Login, Request, Session};

/// Requests of one connection that may be unanswered; further ones wait unread (design 1.8).
pub(super) const UNANSWERED_REQUESTS_MAX: usize = 1024;

/// Bytes of the large ones among them, but for the last: a connection is read no faster than what it sent can be passed on.
pub(super) const UNANSWERED_BYTES_MAX: usize = 4 << 20;

/// Only requests from this size on are counted by their bytes: of smaller ones their number is bound enough.
pub(super) const LARGE_REQUEST_BYTES: usize = 4 << 10;

/// Bytes of replies that may be unwritten before the connection's next commands wait (design 1.8).
pub(super) const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// Input that waits for no more than room is received up to here, and what a single command needs.
const INPUT_BYTES: usize = 1 << 20;

/// As much from who has not logged in.
const STRANGER_BYTES: usize = 64 << 10;

/// How long a client may take to log in.
const LOGIN_US: u64 = 30_000_000;

/// A client that has taken nothing of its replies for so long may be one that sends all before it reads. Then its input is received
/// on, up to a larger bound, or neither side would ever go on.
const DEAF_US: u64 = 300_000;

/// How long a client may take nothing of its replies before it is disconnected (design 1.8).
const STUCK_US: u64 = 30_000_000;

/// How much of a send the client has taken is looked at so often, and more often while its next commands wait for that.
const MEASURED_US: u64 = 2_000_000;
const BLOCKED_MEASURED_US: u64 = 100_000;

/// How long a connection that was told why it ends is read on, so that the reason arrives: bytes that nobody reads would make the
/// end a reset, which may overtake it.
const LINGER_US: u64 = 30_000_000;

/// Bytes that a connection may leave unread when it is to get another message.
const UNREAD_MESSAGES_MAX: usize = 32 << 20;

/// A reply buffer larger than this is not kept for reuse: it held one large reply.
const SPARE_BYTES_MAX: usize = 64 << 10;

/// Requests of a new connection that may be unanswered: it grows by one with every answer. Who asks for a thousand large
/// values at once is found out after the first of these.
const UNANSWERED_AT_FIRST: usize = 64;

/// Bytes that the answers to a connection's unanswered requests may have, if they are as large as the last ones.
const EXPECTED_BYTES_MAX: usize = 4 << 20;

/// How many requests of a connection are taken before they are answered: a short request may have a long reply, and
/// nobody knows before it runs.
struct Pace {
    window: usize,
    /// The largest of the last replies; it fades.
    large_bytes: usize,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { window: UNANSWERED_AT_FIRST, large_bytes: 0 }
    }
}

impl Pace {
    fn answered(&mut self, bytes: usize) {
        self.window = (self.window + 1).min(UNANSWERED_REQUESTS_MAX);
        self.large_bytes = (self.large_bytes - self.large_bytes / 8).max(bytes);
    }

    fn unanswered_max(&self) -> usize {
        self.window.min(EXPECTED_BYTES_MAX / self.large_bytes.max(1)).max(1)
    }
}

/// The groups that a client has written to, as far as 64 bits tell them apart.
#[derive(Clone, Copy, Default)]
pub(super) struct Wrote(u64);

impl Wrote {
    pub(super) fn note(&mut self, request: &Request<'_>) {
        if request.may_write() {
            self.note_group(request.group);
        }
    }

    pub(super) fn note_group(&mut self, group: GroupId) {
        self.0 |= 1 << (group.0 % u64::BITS);
    }

    /// These groups, of so many, and perhaps others.
    pub(super) fn groups(self, count: u32) -> impl Iterator<Item = GroupId> {
        (1..=count).filter(move |id| self.0 >> (id % u64::BITS) & 1 == 1).map(GroupId)
    }
}

/// What is being sent to a client.
struct Sending {
    bytes: usize,
    /// When the client took something last, as far as is known.
    progress: Time,
    /// When that is looked at next.
    measure_at: Time,
}

/// What a client has of the shard's sums.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Held {
    /// Bytes of replies that it has not taken.
    pub(super) unread_bytes: usize,
    /// Requests without an answer.
    pub(super) requests: usize,
    /// Bytes of the large ones.
    pub(super) request_bytes: usize,
    /// Bytes of input that wait.
    pub(super) input_bytes: usize,
}

/// A command that takes several steps. The client's next commands wait for its reply.
pub(super) enum Suspension {
    /// A blocking command, by its waiter's number.
    Blocked(u64),
    /// MIGRATE; `None` while a thread has it.
    Migrating(Option<Box<redis::rdb::migrate::Migration>>),
    /// A change of users or settings, on its way to group 0.
    ChangingSetup,
    /// The same on its way to all nodes, with its reply.
    AwaitingSetup(Vec<u8>),
}

pub(super) struct Client {
    /// The command that its next ones wait for, with its reply slot.
    pub(super) suspended: Option<(u64, Suspension)>,
    /// Where that command ends in this turn's arrival. What follows is parsed again later.
    pub(super) resumes_at: Option<usize>,
    /// Its next command waits for the end of CLIENT PAUSE.
    pub(super) is_paused: bool,
    pub(super) timings: super::timings::Timings,
    since: Time,
    pub(super) socket: SocketId,
    pub(super) session: Session,
    pub(super) parser: net::resp::Parser,
    /// Received and not yet understood: the start of a command, or commands that wait for room.
    pub(super) input: Input,
    /// It stands in a list of clients whose input can go on.
    pub(super) waits: bool,
    /// Its place among the arrivals of this turn.
    pub(super) arrival: Option<usize>,
    pub(super) replies: ReplyQueue,
    pub(super) wrote: Wrote,
    /// Commands whose parts went to several groups, by reply slot.
    pub(super) gathering: Vec<(u64, Gather)>,
    /// Replies that it does not want, by reply slot.
    unwanted: Vec<u64>,
    /// What it has to say to all, by reply slot: it is said when all that it asked for before is answered.
    broadcasts: VecDeque<(u64, Broadcast)>,
    /// It has left too many messages unread.
    is_deaf_to_messages: bool,
    /// Large requests without an answer: reply slot and bytes.
    large: Vec<(u64, usize)>,
    /// Replies ready to be sent.
    pub(super) out: Vec<u8>,
    sending: Option<Sending>,
    /// How many bytes the client had taken when that was looked at last, since it connected.
    taken: u64,
    spare: Vec<u8>,
    spare_parts: Vec<Part>,
    pace: Pace,
    /// What the shard's sums have of this client.
    pub(super) counted: Held,
    reading: bool,
    /// It has taken nothing of its replies for a while.
    is_deaf: bool,
    /// Close once everything owed is sent: after QUIT or an error after which nothing can follow.
    pub(super) closing: bool,
    /// Its input stopped being RESP: said behind the replies before it.
    pub(super) failed: Option<net::resp::ProtocolError>,
    /// It is told why it is closed, so it is read on meanwhile.
    pub(super) lingers: bool,
    /// It was told that nothing more comes; since when.
    finished: Option<Time>,
    /// The client said that it is done sending: close once everything it asked for is answered.
    pub(super) ended: bool,
    /// Already in the list of clients to flush.
    pub(super) touched: bool,
}

impl Held {
    /// Some client has `now` what was `before`.
    pub(super) fn change(&mut self, before: Held, now: Held) {
        self.unread_bytes = self.unread_bytes - before.unread_bytes + now.unread_bytes;
        self.requests = self.requests - before.requests + now.requests;
        self.request_bytes = self.request_bytes - before.request_bytes + now.request_bytes;
        self.input_bytes = self.input_bytes - before.input_bytes + now.input_bytes;
    }
}

impl Client {
    pub(super) fn new(now: Time, socket: SocketId, session: Session) -> Client {
        Client {
            suspended: None,
            resumes_at: None,
            is_paused: false,
            timings: super::timings::Timings::default(),
            since: now,
            socket,
            session,
            parser: net::resp::Parser::new(),
            input: Input::default(),
            waits: false,
            arrival: None,
            replies: ReplyQueue::default(),
            wrote: Wrote::default(),
            gathering: Vec::new(),
            unwanted: Vec::new(),
            broadcasts: VecDeque::new(),
            is_deaf_to_messages: false,
            large: Vec::new(),
            out: Vec::new(),
            sending: None,
            taken: 0,
            spare: Vec::new(),
            spare_parts: Vec::new(),
            pace: Pace::default(),
            counted: Held::default(),
            reading: true,
            is_deaf: false,
            closing: false,
            failed: None,
            lingers: false,
            finished: None,
            ended: false,
            touched: false,
        }
    }

    /// Has its input wait behind a command that ends there in this turn's arrival.
    pub(super) fn suspend(&mut self, suspension: Suspension, command_end: usize) {
        self.suspended = Some((self.replies.open(), suspension));
        self.rewind(command_end);
    }

    /// Has this turn's arrival parsed again later, from a place on.
    pub(super) fn rewind(&mut self, to: usize) {
        self.resumes_at = Some(to);
        (self.parser, self.failed) = (net::resp::Parser::new(), None);
        self.input.set_need(0);
    }

    /// Where the answers to the steps of that command go.
    pub(super) fn suspended_reply_to(&self) -> ReplyTo {
        self.suspended.as_ref().map_or(ReplyTo::Nobody, |(slot, _)| ReplyTo::Client {
            socket: self.socket,
            slot: *slot,
            part: 0,
        })
    }

    /// Its number as a waiter, while it is in a blocking command.
    pub(super) fn waiter(&self) -> Option<u64> {
        if let Some((_, Suspension::Blocked(number))) = self.suspended { Some(number) } else { None }
    }

    /// Says only this and hangs up.
    pub(super) fn turn_away(&mut self, with: &[u8]) {
        self.out.extend_from_slice(with);
        (self.reading, self.closing) = (false, true);
    }

    /// Says this behind everything that it asked for, and hangs up. What it sent and nobody took, and what it sends from now on, is
    /// thrown away.
    pub(super) fn end_with(&mut self, error: &[u8]) {
        self.replies.push(error, &mut self.out);
        (self.closing, self.lingers) = (true, true);
        self.input = Input::default();
    }

    /// Bytes of replies that the client has not taken yet.
    pub(super) fn unwritten(&self) -> usize {
        let sending = self.sending.as_ref().map_or(0, |sending| sending.bytes);
        self.out.len() + self.replies.waiting_bytes() + sending
    }

    /// What it has of the shard's sums now.
    pub(super) fn held(&self) -> Held {
        Held {
            unread_bytes: self.unwritten(),
            requests: self.replies.len(),
            request_bytes: self.large.iter().map(|(_, bytes)| bytes).sum(),
            input_bytes: self.input.len(),
        }
    }

    /// How many more commands may be taken now, and large ones by their bytes.
    pub(super) fn room(&self) -> (usize, usize) {
        let large_bytes: usize = self.large.iter().map(|(_, bytes)| bytes).sum();
        let bytes = UNANSWERED_BYTES_MAX.saturating_sub(large_bytes);
        if self.closing
            || self.is_paused
            || self.suspended.is_some()
            || self.unwritten() > UNWRITTEN_BYTES_MAX
        {
            return (0, bytes);
        }
        (self.pace.unanswered_max().saturating_sub(self.replies.len()), bytes)
    }

    fn has_room(&self) -> bool {
        let (commands, bytes) = self.room();
        commands > 0 && bytes > 0
    }

    /// Whether a look at its input may lead to something.
    pub(super) fn can_go_on(&self) -> bool {
        self.input.is_ready() && self.has_room()
    }

    /// Reserves the reply to a request of so many bytes.
    pub(super) fn open(&mut self, bytes: usize) -> u64 {
        let slot = self.replies.open();
        if bytes >= LARGE_REQUEST_BYTES {
            self.large.push((slot, bytes));
        }
        slot
    }

    /// The client does not want the reply to the command that was taken last.
    pub(super) fn drop_last_reply(&mut self) {
        self.unwanted.extend(self.replies.last_open());
    }

    /// Fills the reply `slot` with what `write` appends.
    pub(super) fn fill(&mut self, slot: u64, write: impl FnOnce(&mut Vec<u8>)) {
        if let Some(place) = self.unwanted.iter().position(|unwanted| *unwanted == slot) {
            self.unwanted.swap_remove(place);
            self.replies.fill_with(slot, &mut self.out, |_| {});
        } else {
            self.replies.fill_with(slot, &mut self.out, write);
        }
        if !self.large.is_empty() {
            self.large.retain(|(of, _)| *of != slot);
        }
    }

    /// It has something to say to all, whose answer is reply `slot`.
    pub(super) fn will_broadcast(&mut self, slot: u64, what: Broadcast) {
        self.broadcasts.push_back((slot, what));
    }

    /// What it has to say to all now, as nothing that it asked for before is unanswered.
    pub(super) fn next_broadcast(&mut self) -> Option<(u64, Broadcast)> {
        let first = self.replies.first();
        if self.broadcasts.front()?.0 <= first { self.broadcasts.pop_front() } else { None }
    }

    /// Tells it a message, behind all replies that it waits for.
    pub(super) fn tell(&mut self, message: &[u8]) {
        self.is_deaf_to_messages |= self.unwritten() > UNREAD_MESSAGES_MAX;
        if !self.is_deaf_to_messages {
            self.replies.push(message, &mut self.out);
        }
    }

    /// A request was answered with so many bytes.
    pub(super) fn answered(&mut self, bytes: usize) {
        self.pace.answered(bytes);
    }

    /// Sends what is ready, one send at a time; reads on or stops reading, as there is room.
    pub(super) fn flush(&mut self, now: Time, actions: &mut Vec<Action>) {
        if self.sending.is_none() && !self.out.is_empty() {
            let out = std::mem::replace(&mut self.out, std::mem::take(&mut self.spare));
            let measure_at = Time(now.0 + BLOCKED_MEASURED_US);
            self.sending = Some(Sending { bytes: out.len(), progress: now, measure_at });
            let mut parts = std::mem::take(&mut self.spare_parts);
            parts.push(Part::Bytes(out));
            actions.push(Action::Send { socket: self.socket, parts });
        }
        let input_bytes = if self.session.login == Login::Missing { STRANGER_BYTES } else { INPUT_BYTES };
        let waits_for_more = self.input.len() < self.input.need().max(input_bytes);
        // A suspended client is read, so that its leaving is noticed.
        let read = self.lingers
            || self.is_deaf
            || (self.has_room() || self.suspended.is_some() || self.is_paused) && waits_for_more;
        if read != self.reading && (!self.closing || self.lingers) && !self.ended {
            self.reading = read;
            let socket = self.socket;
            actions.push(if read { Action::Receive { socket } } else { Action::Pause { socket } });
        }
    }

    /// The send is done; its memory serves the next one.
    pub(super) fn sent(&mut self, mut parts: Vec<Part>) {
        (self.sending, self.is_deaf) = (None, false);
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

    /// The client has taken `taken` bytes since it connected.
    pub(super) fn has_taken(&mut self, now: Time, taken: u64) {
        if taken > self.taken {
            self.taken = taken;
            if let Some(sending) = &mut self.sending {
                sending.progress = now;
            }
        }
    }

    /// Time has passed. True if its flush may do something now.
    pub(super) fn tick(&mut self, now: Time, actions: &mut Vec<Action>) -> bool {
        self.timings.trim();
        let is_blocked = !self.has_room() && !self.closing;
        let Some(sending) = &mut self.sending else { return false };
        if now >= sending.measure_at {
            sending.measure_at = Time(now.0 + if is_blocked { BLOCKED_MEASURED_US } else { MEASURED_US });
            actions.push(Action::Measure { socket: self.socket });
        }
        let is_deaf = is_blocked && now.0.saturating_sub(sending.progress.0) >= DEAF_US;
        is_deaf != std::mem::replace(&mut self.is_deaf, is_deaf)
    }

    /// True when everything owed is sent.
    pub(super) fn is_owed_nothing(&self) -> bool {
        self.sending.is_none() && self.out.is_empty() && self.replies.is_empty()
    }

    /// True when everything owed is sent and the connection was to be closed then.
    pub(super) fn is_done(&self) -> bool {
        let asked_all = self.ended && (!self.input.is_ready() || self.is_paused);
        (self.closing || asked_all) && self.is_owed_nothing()
    }

    /// Whether it has had its time to log in.
    pub(super) fn is_late_to_log_in(&self, now: Time) -> bool {
        self.session.login == Login::Missing && !self.closing && now.0.saturating_sub(self.since.0) > LOGIN_US
    }

    /// Tells the client, once, that nothing more comes. It is read until it is gone.
    pub(super) fn finish(&mut self, now: Time, actions: &mut Vec<Action>) {
        if self.finished.is_none() {
            self.finished = Some(now);
            actions.push(Action::Finish { socket: self.socket });
        }
    }

    /// Why it is to be disconnected, if it is: it takes nothing, or does not leave though it was told that nothing comes.
    pub(super) fn is_stuck(&self, now: Time) -> Option<&'static str> {
        let since = |time: Time, max: u64| now.0.saturating_sub(time.0) > max;
        if self.is_deaf_to_messages {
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

    /// A client with a reply under way that is too large for more commands, and a command that waits.
    fn blocked(now: Time) -> Client {
        let address = ([127, 0, 0, 1], 1).into();
        let session = Session::new(1, address, address, Duration::ZERO);
        let mut client = Client::new(now, SocketId::simulated(1, 1), session);
        client.out = vec![0; 16 << 20];
        client.input.push(b"PING\r\n");
        client.flush(now, &mut Vec::new());
        client
    }

    fn pass(client: &mut Client, now: Time) -> Vec<Action> {
        let mut actions = Vec::new();
        if client.tick(now, &mut actions) {
            client.flush(now, &mut actions);
        }
        actions
    }

    #[test]
    fn who_reads_slowly_is_served_and_who_takes_nothing_is_not() {
        let second = |number: u64| Time(number * 1_000_000);
        let mut client = blocked(second(0));
        let mut is_measured = false;
        for number in 1..200 {
            let actions = pass(&mut client, second(number));
            is_measured |= actions.iter().any(|action| matches!(action, Action::Measure { .. }));
            client.has_taken(second(number), number / 20 * 1000);
            assert_eq!(client.is_stuck(second(number)), None, "after {number} s");
        }
        assert!(is_measured);
        client.has_taken(second(200), 9000);
        assert_eq!(client.is_stuck(second(210)), None);
        assert!(
            client.is_stuck(second(211)).is_some_and(|why| why.contains("30 s")),
            "since 180 s it took nothing"
        );
    }

    #[test]
    fn the_input_of_who_does_not_read_yet_is_taken_on() {
        let mut client = blocked(Time(0));
        assert!(!client.reading && !client.can_go_on(), "its replies come first");
        let actions = pass(&mut client, Time(DEAF_US));
        assert!(client.reading && actions.iter().any(|action| matches!(action, Action::Receive { .. })));
        client.has_taken(Time(DEAF_US + 1), 1);
        pass(&mut client, Time(DEAF_US + 100_000));
        assert!(!client.reading, "it does read: what it sends may wait on its way");
        client.sent(Vec::new());
        client.flush(Time(DEAF_US + 200_000), &mut Vec::new());
        assert!(client.reading && client.can_go_on());
    }

    #[test]
    fn large_requests_are_counted_by_their_bytes_until_they_are_answered() {
        let mut client = blocked(Time(0));
        client.sent(Vec::new());
        let slots: Vec<u64> = [1 << 20, 3 << 20, 100].map(|bytes| client.open(bytes)).into();
        assert_eq!(client.held().request_bytes, UNANSWERED_BYTES_MAX);
        assert!(!client.can_go_on());
        client.fill(slots[0], |out| out.extend_from_slice(b"+OK\r\n"));
        assert!(client.can_go_on());
        assert_eq!((client.held().requests, client.held().request_bytes), (2, 3 << 20));
    }
}

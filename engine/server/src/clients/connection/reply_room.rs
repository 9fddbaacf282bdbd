//! A shard's room for replies: how many requests that may have long replies are under way at a time.
//!
//! The size of a reply is unknown until its command has run, and a popped value cannot be asked for again. So
//! such a request *reserves* room before it goes to its group, and its connection waits in a queue if there
//! is none. The unread replies, and one answer of the longest recent size for each reservation, must fit the
//! shard's limit.
//!
//! The answers can be longer than expected, as in a first burst. The shard is then *full*, and the node's
//! groups [pause](node::directory::ReplyBacklog) until its clients have read. That holds up all commands, and
//! the queue only those with long replies.
//!
//! Slow readers are closed if they keep the queue or the groups waiting. Other clients are closed only as a
//! last resort.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use raft::Time;
use redis::table::{ReplyClass, find, has_short_reply};
use runtime::SocketId;

use super::replies::ReplyQueue;
use super::{Connection, Usage};
use crate::clients::Clients;
use node::base::io::Action;
use node::options::budget;

/// Once replies have exceeded the limit for this long, the groups pause only above twice the limit. So a few
/// huge replies on slow links stop no group for long.
const STRICT_FOR: Duration = Duration::from_secs(2);

/// The longest pause of the groups. Clients that have not made room by then count as slow readers.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Whether a group may answer a command with values. Commands about the connection or the node, like PING and
/// SCRIPT KILL, go to no group.
pub(crate) fn needs_room(words: &[&[u8]]) -> bool {
    let Some(row) = words.first().and_then(|name| find(name)) else { return false };
    match ReplyClass::of_row(row, words) {
        ReplyClass::Short => false,
        ReplyClass::Read => !has_short_reply(row, words),
        ReplyClass::Other => row.work.is_some() && row.subcommands.is_empty() || row.name == "exec",
    }
}

/// A connection's place in the queue for room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Place {
    #[default]
    Outside,
    Waiting,
    /// It has left the queue with room for one request.
    Granted,
}

/// The room that one connection has reserved.
#[derive(Default)]
pub(crate) struct Reservation {
    /// At most this many of the replies before the number `before` have room reserved.
    count: usize,
    before: u64,
    place: Place,
}

impl Reservation {
    /// The number of reservations whose answers are still to come.
    #[inline]
    pub(crate) fn open(&self, replies: &ReplyQueue) -> usize {
        let ahead = self.before.saturating_sub(replies.first());
        let ahead = usize::try_from(ahead).unwrap_or(usize::MAX).min(replies.len());
        // An answer that waits in the queue counts by its bytes.
        ahead.saturating_sub(usize::from(replies.waiting_bytes() > 0)).min(self.count)
    }

    /// Whether a group still owes the answer to one of the requests. [`Reservation::open`] only estimates
    /// that.
    fn awaits_answer(&self, replies: &ReplyQueue) -> bool {
        let reads = replies.speculative();
        // A read that waits for its retry is not under way.
        let end = reads.replies().next().filter(|_| reads.is_retrying()).unwrap_or(self.before);
        (replies.first()..end.min(replies.next())).any(|reply| replies.is_open(reply))
    }

    /// Ends the reservations from the reply `number` on.
    pub(crate) fn end_at(&mut self, number: u64) {
        self.before = self.before.min(number);
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.place == Place::Waiting
    }
}

/// The room of one shard.
pub(crate) struct ReplyRoom {
    /// The limit on the unread bytes of all connections.
    bytes_max: usize,
    /// The size of the longest recent answer. It decays with every tick.
    longest_bytes: usize,
    /// The reservations that this turn may still make.
    left: usize,
    /// The connections that wait for room, oldest first. Some may have closed.
    queue: VecDeque<SocketId>,
    /// Since when the replies that are being sent exceed the limit.
    exceeded_since: Option<Time>,
    /// Since when the shard counts as full in the node's backlog. The limit is exceeded then too.
    full_since: Option<Time>,
}

impl ReplyRoom {
    pub(crate) fn new(bytes_max: usize) -> ReplyRoom {
        ReplyRoom {
            bytes_max,
            longest_bytes: 1,
            left: bytes_max,
            queue: VecDeque::new(),
            exceeded_since: None,
            full_since: None,
        }
    }

    /// The most unread bytes that a shard holds between two turns.
    pub(crate) fn ceiling(&self) -> usize {
        budget::unread_bytes_ceiling(self.bytes_max)
    }

    pub(crate) fn queued(&self) -> impl Iterator<Item = SocketId> {
        self.queue.iter().copied()
    }

    /// How many more answers of the longest recent size fit beside the unread bytes and the reservations.
    #[inline]
    fn left_beside(&self, usage: Usage) -> usize {
        let free_bytes = self.bytes_max.saturating_sub(usage.unread_bytes);
        free_bytes.div_ceil(self.longest_bytes).saturating_sub(usage.reservations)
    }

    /// Notes the size of an answer that is not short.
    pub(crate) fn on_answer(&mut self, bytes: usize) {
        self.longest_bytes = self.longest_bytes.max(bytes);
    }

    /// Forgets a part of the past.
    pub(crate) fn tick(&mut self) {
        self.longest_bytes -= self.longest_bytes / 8;
    }

    /// Reserves room for a client's next `commands`, if all of them fit. A connection needs at most
    /// `firm_max` reservations, since its further requests are speculative or short.
    #[inline]
    pub(crate) fn reserve_all(&mut self, client: &mut Connection, commands: usize, firm_max: usize) -> bool {
        let open = client.reservation.open(&client.replies);
        let count = (open + commands).min(firm_max).max(open);
        let fits = self.take(&mut client.reservation, count - open);
        if fits {
            client.reservation.before = client.replies.next() + commands as u64;
        }
        client.reservation.count = if fits { count } else { open };
        fits
    }

    /// Reserves room for one more request, whose reply has this number. False: the client waits in the queue.
    pub(crate) fn reserve(&mut self, client: &mut Connection, reply: u64, firm_max: usize) -> bool {
        let reservation = &mut client.reservation;
        let more = usize::from(reservation.count < firm_max);
        let fits = !reservation.is_waiting() && self.take(reservation, more);
        if fits {
            (reservation.count, reservation.before) = (reservation.count + more, reply + 1);
        } else if std::mem::replace(&mut reservation.place, Place::Waiting) != Place::Waiting {
            self.queue.push_back(client.socket);
        }
        fits
    }

    /// Reserves room for an attempt of a client's blocking command. The first attempt has its room from the
    /// parser. False: the client waits in the queue.
    pub(crate) fn reserve_attempt(&mut self, client: &mut Connection, is_first: bool) -> bool {
        let Some((reply, _)) = client.suspended else { return false };
        let open = client.reservation.open(&client.replies);
        client.reservation.count = open + usize::from(is_first);
        if is_first {
            client.reservation.before = reply + 1;
        }
        is_first || self.reserve(client, reply, usize::MAX)
    }

    /// Takes `count` reservations out of the room that is left, and the one that the queue has granted.
    #[inline]
    fn take(&mut self, reservation: &mut Reservation, count: usize) -> bool {
        let is_granted = reservation.place == Place::Granted;
        let count = count.saturating_sub(usize::from(is_granted));
        let fits = count <= self.left;
        if fits {
            self.left -= count;
            if is_granted {
                reservation.place = Place::Outside;
            }
        }
        fits
    }
}

/// The bytes of a connection's replies that wait only for its client. Those of an idle connection wait for an
/// answer, which a pause would hold up.
fn leaving_bytes(client: &Connection) -> usize {
    let Usage { unread_bytes, message_bytes, .. } = client.counted;
    if client.sender.is_idle() { 0 } else { unread_bytes.saturating_sub(message_bytes) }
}

impl Clients {
    /// Ends a turn: keeps the unread bytes below the ceiling, and gives the room that is left to the queue.
    #[inline]
    pub(crate) fn share_reply_room(&mut self, actions: &mut Vec<Action>) {
        let room = &self.connections.reply_room;
        if self.usage.unread_bytes > room.bytes_max || room.exceeded_since.is_some() {
            self.close_for_memory(actions);
            self.review_backlog();
        }
        let room = &mut self.connections.reply_room;
        room.left = room.left_beside(self.usage);
        if !room.queue.is_empty() {
            self.grant_reply_room();
        }
    }

    /// Pauses the groups while the replies that are being sent exceed the limit, and more may come.
    #[cold]
    fn review_backlog(&mut self) {
        let (now, room) = (self.connections.now, &self.connections.reply_room);
        let bytes: usize = self.connections.iter().map(leaving_bytes).sum();
        let exceeded_since = (bytes > room.bytes_max).then(|| room.exceeded_since.unwrap_or(now));
        let is_full = exceeded_since
            .is_some_and(|since| now < since + STRICT_FOR || bytes / 2 > room.bytes_max)
            && self.connections.iter().any(|client| client.reservation.awaits_answer(&client.replies));
        let room = &mut self.connections.reply_room;
        if is_full != room.full_since.is_some() {
            room.full_since = is_full.then_some(now);
            self.directory.reply_backlog.count_shard(is_full);
        }
        room.exceeded_since = exceeded_since;
    }

    #[cold]
    fn grant_reply_room(&mut self) {
        while self.connections.reply_room.left > 0
            && let Some(socket) = self.connections.reply_room.queue.pop_front()
        {
            let Some(index) = self.connections.find(socket) else { continue };
            self.connections.reply_room.left -= 1;
            let client = &mut self.connections[index];
            client.reservation.place = Place::Granted;
            self.parsing.schedule(index, client);
            if let Some(number) = client.waiter() {
                self.blocking.advance(&mut self.connections, number);
            }
        }
    }

    /// The last resort, for bytes that neither the queue nor a pause holds back: messages, and answers that
    /// were made already.
    #[cold]
    fn close_for_memory(&mut self, actions: &mut Vec<Action>) {
        let (limit, ceiling) = (self.connections.reply_room.bytes_max, self.connections.reply_room.ceiling());
        if self.usage.message_bytes > limit {
            let why = "the subscribers of this shard have too many messages unread";
            self.close_largest(|client| client.counted.message_bytes, limit, why, actions);
        }
        if self.usage.unread_bytes > ceiling {
            let why = "the replies of this shard have outgrown its memory";
            self.close_largest(|client| client.counted.unread_bytes, ceiling, why, actions);
        }
    }

    /// Closes slow readers if other clients wait for their room. Half of the room is left to them.
    pub(crate) fn close_slow_readers(&mut self, actions: &mut Vec<Action>) {
        let room = &self.connections.reply_room;
        let lacks_room = room.left_beside(self.usage) == 0;
        let (bytes_max, full_since) = (room.bytes_max, room.full_since);
        if full_since.is_some() || lacks_room && !room.queue.is_empty() {
            let held =
                |client: &Connection| if client.sender.is_slow() { client.counted.unread_bytes } else { 0 };
            let why = "it reads its replies slowly, and other clients wait for their memory";
            self.close_largest(held, bytes_max / 2, why, actions);
        }
        if full_since.is_some_and(|since| since + PAUSE_MAX <= self.connections.now) {
            let why = "the groups have waited too long for it to read its replies";
            self.close_largest(leaving_bytes, bytes_max.saturating_mul(2), why, actions);
        }
    }

    /// Closes the connections with the most `bytes` until the others have at most `limit` together.
    fn close_largest(
        &mut self,
        bytes: impl Fn(&Connection) -> usize,
        limit: usize,
        why: &str,
        actions: &mut Vec<Action>,
    ) {
        let held = |index| self.connections.get(index).map(|client| (bytes(client), index));
        let mut all: Vec<(usize, usize)> = self.connections.indexes().filter_map(held).collect();
        all.sort_unstable_by_key(|one| Reverse(*one));
        let mut total: usize = all.iter().map(|(bytes, _)| bytes).sum();
        for (bytes, index) in all {
            if total <= limit {
                return;
            }
            let address = self.connections[index].session.address;
            tracing::warn!(%address, bytes, "closing the connection of a client: {why}");
            self.close(index, actions);
            total -= bytes;
        }
    }
}

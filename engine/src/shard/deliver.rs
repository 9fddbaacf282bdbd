//! What comes from other threads and what goes back to them, and every answer on its way to who asked.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;

use runtime::{Disk, MailboxSender};

use super::Shard;
use super::broadcasts::Reach;
use super::message::{CallAnswer, ShardMessage};
use super::request::{Kind, Outcome, ReplyTo, Request, RequestHead, Unapplied};
use crate::completion::Completer;
use crate::resp::{ClientsAsk, Redirect};

/// Calls through the library that a shard has taken and not answered, at most; further ones wait in their queue.
const CALLS_MAX: usize = 16_384;

/// Bytes of these calls, at most, but for the last of them.
const CALL_BYTES_MAX: usize = 16 << 20;

/// Calls through the library that wait for their answer, by number.
#[derive(Default)]
pub(super) struct Calls {
    first: u64,
    waiting: VecDeque<Option<Waiting>>,
    bytes: usize,
}

struct Waiting {
    completer: Completer<CallAnswer>,
    /// Of the call.
    bytes: usize,
    /// The memory that the call came in, for its answer.
    room: Vec<u8>,
}

/// Larger commands are not kept in memory until they are answered.
const ROOM_BYTES_MAX: usize = 4 << 10;

impl Calls {
    fn open(&mut self, completer: Completer<CallAnswer>, bytes: usize) -> u64 {
        self.bytes += bytes;
        self.waiting.push_back(Some(Waiting { completer, bytes, room: Vec::new() }));
        self.first + self.waiting.len() as u64 - 1
    }

    fn find(&mut self, call: u64) -> Option<&mut Option<Waiting>> {
        let place = usize::try_from(call.checked_sub(self.first)?).ok()?;
        self.waiting.get_mut(place)
    }

    /// A request has been dispatched, and its bytes are of no use any more. The answer to a call goes back in them, so that the thread
    /// that made them frees them: allocators are slow to free what another thread made, and that of glibc has both threads wait.
    pub(super) fn give_back(&mut self, Request { head, bytes }: Request) {
        if let ReplyTo::Handle { call } = head.reply_to
            && bytes.capacity() <= ROOM_BYTES_MAX
            && let Some(Some(waiting)) = self.find(call)
        {
            waiting.room = bytes;
        }
    }

    fn complete(&mut self, call: u64, outcome: Outcome, answer: &[u8]) {
        if let Some(Waiting { completer, bytes, mut room }) = self.find(call).and_then(Option::take) {
            self.bytes -= bytes;
            room.clear();
            room.extend_from_slice(answer);
            completer.complete((outcome, room));
        }
        while self.waiting.front().is_some_and(Option::is_none) {
            self.waiting.pop_front();
            self.first += 1;
        }
    }
}

/// The other shards of this node, and what they had no room for yet. What waits here is bounded by what
/// they themselves asked: their connections' limits.
#[derive(Default)]
pub(super) struct Mesh {
    shards: Vec<MailboxSender<ShardMessage>>,
    /// How many connections were shared out.
    connections: usize,
    backlog: VecDeque<(u16, ShardMessage)>,
}

impl Mesh {
    pub(super) fn connect(&mut self, shards: Vec<MailboxSender<ShardMessage>>) {
        self.shards = shards;
    }

    /// Gives a client's connection to the next of the first `among` shards. The answer is one that stays here.
    fn share(&mut self, connection: OwnedFd, among: usize) -> Option<OwnedFd> {
        self.connections += 1;
        let Some(to) = self.shards.get(self.connections % among.max(1)) else {
            return Some(connection);
        };
        match to.try_send(ShardMessage::Connection(connection)) {
            Err(ShardMessage::Connection(connection)) => Some(connection),
            _ => None,
        }
    }

    /// Hands a request to the shard that owns its group, at once unless others wait for room there. False: there is no such shard.
    pub(super) fn ask(&mut self, shard: u16, head: RequestHead, bytes: Vec<u8>) -> bool {
        let Some(to) = self.shards.get(usize::from(shard)) else { return false };
        let message = ShardMessage::Request { head, bytes };
        let full = if self.backlog.is_empty() { to.try_send(message).err() } else { Some(message) };
        self.backlog.extend(full.map(|message| (shard, message)));
        true
    }

    /// Sends a message that must arrive; it waits here while the mailbox is full.
    pub(super) fn send(&mut self, shard: u16, message: ShardMessage) {
        self.backlog.push_back((shard, message));
    }

    /// Has `shard` save its groups. However often a client asks, one such message waits at most.
    pub(super) fn ask_for_snapshots(&mut self, shard: u16) {
        let is_there = |(to, waiting): &(u16, ShardMessage)| {
            *to == shard && matches!(waiting, ShardMessage::TakeSnapshots)
        };
        if !self.backlog.iter().any(is_there) {
            self.send(shard, ShardMessage::TakeSnapshots);
        }
    }

    /// Tries what waits. True when some still does.
    pub(super) fn flush(&mut self) -> bool {
        while let Some((shard, message)) = self.backlog.pop_front() {
            let Some(to) = self.shards.get(usize::from(shard)) else { continue };
            if let Err(message) = to.try_send(message) {
                self.backlog.push_front((shard, message));
                return true;
            }
        }
        false
    }

    pub(super) fn others(&self, me: u16) -> impl Iterator<Item = u16> + use<> {
        let count = u16::try_from(self.shards.len()).expect("a node's shards are counted in 16 bits");
        (0..count).filter(move |shard| *shard != me)
    }
}

impl<D: Disk> Shard<D> {
    /// How many shards have groups of keys. A shard without one would pass every request on, which costs more than it takes off the others.
    fn shards_with_groups(&self) -> usize {
        let placement = self.directory.placement;
        usize::from(placement.shards).min(usize::try_from(placement.groups).unwrap_or(usize::MAX))
    }

    /// Whether clients that connect here are served by all shards with groups. Those that follow redirections are not: they connect to
    /// the shard that has their keys.
    pub(crate) fn shares_connections(&self) -> bool {
        let is_shared = self.shard == 0 && self.settings.options.redirect == Redirect::Proxy;
        is_shared && self.shards_with_groups() > 1
    }

    /// Has the next shard in turn serve a client's connection. The answer is one that this shard is to serve.
    pub(crate) fn share_connection(&mut self, connection: OwnedFd) -> Option<OwnedFd> {
        let among = self.shards_with_groups();
        self.mesh.share(connection, among)
    }

    /// How many calls through the library, and bytes of them, may be taken now.
    pub(crate) fn room_for_calls(&self) -> (usize, usize) {
        let bytes = CALL_BYTES_MAX.saturating_sub(self.calls.bytes);
        let count = if bytes == 0 { 0 } else { CALLS_MAX.saturating_sub(self.calls.waiting.len()) };
        (count, bytes)
    }

    /// Whether a call through the library waits for its answer.
    pub(super) fn has_calls(&self) -> bool {
        !self.calls.waiting.is_empty()
    }

    /// The shard has ended: whoever made a call that is not answered finds it dead.
    pub(crate) fn end_calls(&mut self) {
        self.calls = Calls::default();
    }

    /// Takes in what other threads sent; requests come back with their bytes, in order.
    pub(super) fn take_messages(&mut self, messages: &mut Vec<ShardMessage>) -> Vec<Request> {
        let mut requests = Vec::new();
        for message in messages.drain(..) {
            match message {
                ShardMessage::Mesh(shards) => self.meet(shards),
                ShardMessage::Connection(connection) => drop(connection),
                ShardMessage::Request { head, bytes } => requests.push(Request { head, bytes }),
                ShardMessage::Reply { socket, slot, part, outcome, bytes } => {
                    self.answers.push(ReplyTo::Client { socket, slot, part }, outcome, |out| {
                        out.extend_from_slice(&bytes)
                    });
                }
                ShardMessage::Files { ask, client, reply_to } => self.answer_files(ask, client, reply_to),
                ShardMessage::Clients { ask, reply_to } => self.ask_clients(&ask, reply_to),
                ShardMessage::Broadcast { what, also_nodes, reply_to } => {
                    self.broadcast(&what, Reach { shards: false, nodes: also_nodes }, reply_to);
                }
                ShardMessage::Notices { group, notices } => self.clients.on_notices(group, &notices),
                ShardMessage::Counts { number, bytes } => self.add_counts(number, &bytes),
                ShardMessage::Call { group, kind, deadline, bytes, completer } => {
                    let reply_to = ReplyTo::Handle { call: self.calls.open(completer, bytes.len()) };
                    requests.push(Request {
                        head: RequestHead { group, kind, reply_to, deadline, proxied: false },
                        bytes,
                    });
                }
                ShardMessage::Formed(record) => self.formed(&record),
                ShardMessage::Members(members) => self.adopt_members(members),
                ShardMessage::TakeSnapshots => self.save_all(),
                ShardMessage::Shutdown => self.begin_stop(),
            }
        }
        requests
    }

    /// Has the clients of all shards asked what one of ours wants to know.
    pub(super) fn ask_all_clients(&mut self) {
        for ask in self.clients.take_forwarded() {
            self.ask_clients(&ask, ReplyTo::Nobody);
            for shard in self.mesh.others(self.shard) {
                self.mesh.send(shard, ShardMessage::Clients { ask: ask.clone(), reply_to: ReplyTo::Nobody });
            }
        }
        for (ask, socket, slot) in self.clients.take_clients_asks() {
            for shard in 0..self.directory.placement.shards {
                let (part, me) = (u32::from(shard), self.shard);
                if shard == me {
                    self.ask_clients(&ask, ReplyTo::Client { socket, slot, part });
                } else {
                    let reply_to = ReplyTo::Mesh { shard: me, socket, slot, part };
                    self.mesh.send(shard, ShardMessage::Clients { ask: ask.clone(), reply_to });
                }
            }
        }
    }

    fn ask_clients(&mut self, ask: &ClientsAsk, reply_to: ReplyTo) {
        let answer = self.clients.on_clients_ask(ask, reply_to, &mut self.actions);
        self.answers.push(reply_to, Outcome::Done, |out| out.extend_from_slice(&answer));
    }

    /// The other shards are known now. The cluster may have formed before: then whoever has not heard of it does.
    fn meet(&mut self, shards: Vec<MailboxSender<ShardMessage>>) {
        self.mesh.connect(shards);
        self.membership.publish_again();
        if let Some(record) = self.settings.data_dir.record() {
            self.formed(&record);
            if self.shard == 0 {
                for shard in self.mesh.others(self.shard) {
                    self.mesh.send(shard, ShardMessage::Formed(record.clone()));
                }
            }
        }
    }

    /// Hands the turn's answers to who asked.
    pub(super) fn deliver_answers(&mut self) {
        let Shard { answers, clients, mesh, links, calls, .. } = self;
        let mut clocks = Vec::new();
        answers.drain(|to, outcome, bytes| match to {
            ReplyTo::Client { socket, slot, part } => clients.on_answer(socket, slot, part, outcome, bytes),
            ReplyTo::Mesh { shard, socket, slot, part } => {
                mesh.send(shard, ShardMessage::Reply { socket, slot, part, outcome, bytes: bytes.to_vec() });
            }
            ReplyTo::Peer { node, shard, sequence } => links.reply(node, shard, sequence, outcome, bytes),
            ReplyTo::Handle { call } => calls.complete(call, outcome, bytes),
            ReplyTo::Clock { node, asked } => {
                let unix_ms = bytes.try_into().ok().filter(|_| outcome == Outcome::Done);
                clocks.extend(unix_ms.map(|unix_ms| (node, u64::from_le_bytes(unix_ms), asked)));
            }
            ReplyTo::Shard { shard, number } => {
                mesh.send(shard, ShardMessage::Counts { number, bytes: bytes.to_vec() });
            }
            ReplyTo::Counts { .. } | ReplyTo::Nobody => {}
        });
        clocks.into_iter().for_each(|(node, unix_ms, asked)| self.hear_clock(node, unix_ms, asked));
        if self.mesh.flush() {
            self.more = true;
        }
    }

    /// A request of another node's client, passed on to this node as the leader.
    pub(super) fn proxied_head(
        call: crate::wire::Call,
        node: raft::NodeId,
        shard: u16,
        now: raft::Time,
    ) -> RequestHead {
        let kind = Kind::from_wire(call.kind).expect("checked when the frame was opened");
        let reply_to = ReplyTo::Peer { node, shard, sequence: call.sequence };
        let deadline = now + std::time::Duration::from_micros(u64::from(call.time_left_us));
        RequestHead { group: call.group, kind, reply_to, deadline, proxied: true }
    }

    /// The answer of another node to request `sequence` that we passed on along `link`.
    pub(super) fn take_reply(&mut self, link: usize, sequence: u64, outcome: Outcome, bytes: &[u8]) {
        let Some(head) = self.links.answered(link, sequence) else { return };
        if let ReplyTo::Counts { number } = head.reply_to {
            return self.add_counts(number, if outcome == Outcome::Done { bytes } else { &[] });
        }
        if head.kind == Kind::Node {
            return self.answers.push(head.reply_to, outcome, |out| out.extend_from_slice(bytes));
        }
        let Some(number) = self.local(head.group) else { return };
        let back =
            (outcome == Outcome::NotLeader).then(|| (sequence, Request { head, bytes: bytes.to_vec() }));
        if back.is_some() {
            let node = self.links.peer(link).node;
            self.replicas[number].route.sent_back_by(node, self.now);
        }
        if back.is_none() {
            self.answers.push(head.reply_to, outcome, |out| out.extend_from_slice(bytes));
        }
        self.replicas[number].route.returned(back);
        self.mark_dirty(number);
    }

    /// Requests passed on that the other side seems to have lost: in doubt.
    pub(super) fn give_up_overdue(&mut self) {
        let overdue = self.links.overdue(self.now).into_iter().map(|head| (head, None)).collect();
        self.take_lost(overdue);
    }

    /// A link is gone: what was surely not applied is asked again, the rest is in doubt.
    pub(super) fn take_lost(&mut self, lost: Vec<(RequestHead, Option<Unapplied>)>) {
        for (head, back) in lost {
            if let ReplyTo::Counts { number } = head.reply_to {
                self.add_counts(number, &[]);
                continue;
            }
            if head.kind == Kind::Node {
                self.answers.fail(head.reply_to, Outcome::Unknown);
                continue;
            }
            let Some(number) = self.local(head.group) else { continue };
            if back.is_none() {
                self.answers.fail(head.reply_to, Outcome::Unknown);
            }
            self.replicas[number].route.returned(back);
            self.mark_dirty(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use raft::{GroupId, Time};

    use super::*;
    use crate::completion::completion;

    #[test]
    fn answers_come_back_in_the_memory_of_their_calls() {
        let mut calls = Calls::default();
        let (completers, answers): (Vec<_>, Vec<_>) = (0..3).map(|_| completion()).unzip();
        let numbers: Vec<u64> = completers.into_iter().map(|completer| calls.open(completer, 10)).collect();
        let request = |call: u64, bytes: Vec<u8>| {
            let (group, reply_to) = (GroupId(1), ReplyTo::Handle { call });
            let head = RequestHead { group, kind: Kind::Read, reply_to, deadline: Time(1), proxied: false };
            Request { head, bytes }
        };
        let small = b"question".to_vec();
        let place = small.as_ptr();
        calls.give_back(request(numbers[1], small));
        calls.give_back(request(numbers[2], vec![0; ROOM_BYTES_MAX + 1]));
        calls.complete(numbers[1], Outcome::Done, b"answer");
        calls.complete(numbers[2], Outcome::Done, b"other");
        calls.complete(numbers[0], Outcome::Refused, b"");
        calls.give_back(request(numbers[0], Vec::new())); // too late
        assert!(calls.waiting.is_empty() && calls.bytes == 0);
        let mut answers = answers.into_iter().map(|answer| answer.wait().unwrap());
        assert_eq!(answers.next(), Some((Outcome::Refused, Vec::new())));
        let (_, answer) = answers.next().unwrap();
        assert_eq!((answer.as_ptr(), &answer[..]), (place, &b"answer"[..]));
        let (_, answer) = answers.next().unwrap();
        assert_eq!(answer, b"other");
        assert!(answer.capacity() < ROOM_BYTES_MAX, "large commands are not kept");
    }
}

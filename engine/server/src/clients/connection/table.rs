//! The table of a shard's connections, and the operations on it that all parts of the clients share.

use std::ops::{Index, IndexMut, Range};
use std::sync::Arc;

use net::ranges::RangeVersion;
use raft::{GroupId, Time};
use redis::LongReply;
use runtime::SocketId;

use super::Connection;
use super::closing::Service;
use super::errors::is_refusal;
use super::reply_room::ReplyRoom;
use crate::clients::bodies::{RequestBody, Requests};
use crate::clients::shared::Shared;
use node::directory::Directory;
use node::members::Table;
use node::metrics::ShardMetrics;
use node::options::budget;
use node::request::{Kind, Purpose, ReplyTo, Request, RequestHead, Ticket};
use node::shard::answers::LONG_ANSWER_BYTES;
use node::shard::settings::ShardSettings;
use redis::{Broadcast, ClientsAsk, Way, to_proto};

/// The connections of a shard. Each has an index, which is reused after it closes.
pub(crate) struct Connections {
    shard: u16,
    pub(crate) directory: Arc<Directory>,
    shared: Arc<Shared>,
    /// When this turn began.
    pub(crate) now: Time,
    /// How long a request may take.
    pub(crate) deadline_us: u64,
    pub(crate) service: Service,
    pub(crate) reply_room: ReplyRoom,
    /// The table of groups by which new commands are planned.
    pub(crate) table: Arc<Table>,
    /// Indexed by [`SocketId::slot`], which is dense.
    by_slot: Vec<Option<Box<Connection>>>,
    count: u64,
    /// The connections to flush at the end of this turn.
    touched: Vec<usize>,
    /// The next requests of suspended clients' commands.
    steps: Vec<Request>,
    /// Invalidations and MONITOR lines, for connections that may be on any shard.
    forwarded: Vec<ClientsAsk>,
    /// Invalidations for connections of other nodes, and the news that such a connection is gone.
    pub(crate) for_nodes: Vec<Broadcast>,
}

impl Connections {
    pub(crate) fn new(settings: &ShardSettings, table: Arc<Table>, shared: Arc<Shared>) -> Connections {
        Connections {
            shard: settings.shard,
            directory: Arc::clone(&settings.directory),
            shared,
            now: Time(0),
            deadline_us: settings.deadline_us,
            service: Service::default(),
            reply_room: ReplyRoom::new(budget::unread_bytes_max(
                settings.memory_bytes,
                settings.directory.placement.shards,
            )),
            table,
            by_slot: Vec::new(),
            count: 0,
            touched: Vec::new(),
            steps: Vec::new(),
            forwarded: Vec::new(),
            for_nodes: Vec::new(),
        }
    }

    /// The deadline of a request that begins now.
    pub(crate) fn deadline(&self) -> Time {
        Time(self.now.0 + self.deadline_us)
    }

    pub(crate) fn metrics(&self) -> &ShardMetrics {
        self.directory.metrics(self.shard)
    }

    /// Adds a connection and returns its index.
    pub(crate) fn insert(&mut self, client: Box<Connection>) -> usize {
        let index = client.socket.slot() as usize;
        if self.by_slot.len() <= index {
            self.by_slot.resize_with(index + 1, || None);
        }
        self.by_slot[index] = Some(client);
        self.count += 1;
        index
    }

    pub(crate) fn remove(&mut self, index: usize) -> Option<Box<Connection>> {
        let client = self.by_slot[index].take()?;
        self.count -= 1;
        Some(client)
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Updates the metric of connected clients.
    pub(crate) fn publish_count(&self) {
        self.metrics().clients.set(self.count);
    }

    /// The index of the connection on `socket`, if it is open.
    pub(crate) fn find(&self, socket: SocketId) -> Option<usize> {
        let index = socket.slot() as usize;
        self.by_slot.get(index)?.as_ref().filter(|client| client.socket == socket).map(|_| index)
    }

    pub(crate) fn get(&self, index: usize) -> Option<&Connection> {
        self.by_slot[index].as_deref()
    }

    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut Connection> {
        self.by_slot[index].as_deref_mut()
    }

    /// An open connection, together with the room that it reserves from.
    #[inline]
    pub(crate) fn with_reply_room(&mut self, index: usize) -> (&mut Connection, &mut ReplyRoom) {
        (self.by_slot[index].as_deref_mut().expect("the connection is open"), &mut self.reply_room)
    }

    /// All indexes, also the unused ones: for loops that touch or close connections.
    pub(crate) fn indexes(&self) -> Range<usize> {
        0..self.by_slot.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Connection> {
        self.by_slot.iter().filter_map(Option::as_deref)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Connection> {
        self.by_slot.iter_mut().filter_map(Option::as_deref_mut)
    }

    /// Has a connection flushed at the end of this turn.
    pub(crate) fn touch(&mut self, index: usize) {
        if let Some(client) = self.by_slot[index].as_mut().filter(|client| !client.touched) {
            client.touched = true;
            self.touched.push(index);
        }
    }

    /// The same for the connection on `socket`, which it returns if it is open.
    #[inline]
    pub(crate) fn touch_socket(&mut self, socket: SocketId) -> Option<&mut Connection> {
        let index = socket.slot() as usize;
        let client = self.by_slot.get_mut(index)?.as_deref_mut().filter(|client| client.socket == socket)?;
        if !std::mem::replace(&mut client.touched, true) {
            self.touched.push(index);
        }
        Some(client)
    }

    pub(crate) fn has_touched(&self) -> bool {
        !self.touched.is_empty()
    }

    pub(crate) fn for_each_touched(&mut self, mut visit: impl FnMut(&mut Connection)) {
        for index in &self.touched {
            if let Some(client) = &mut self.by_slot[*index] {
                visit(client);
            }
        }
    }

    /// Takes the indexes of the touched connections. The caller clears their `touched` flags.
    pub(crate) fn take_touched(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.touched)
    }

    /// Keeps the list from [`Connections::take_touched`] for the next turn, unless a new one has begun.
    pub(crate) fn reuse_touched(&mut self, mut touched: Vec<usize>) {
        if self.touched.is_empty() {
            touched.clear();
            self.touched = touched;
        }
    }

    /// Sends a client a message that no command asked for.
    pub(crate) fn push_message(&mut self, index: usize, message: &[u8]) {
        if let Some(client) = self.get_mut(index) {
            client.push_message(message);
            self.touch(index);
        }
    }

    /// Queues a request for a step of a suspended client's command.
    pub(crate) fn ask_group(&mut self, group: GroupId, kind: Kind, reply_to: ReplyTo, bytes: Vec<u8>) {
        let is_outdated = |socket| self.find(socket).is_some_and(|index| self[index].is_outdated());
        let version = match reply_to {
            ReplyTo::Client(ticket) if !ticket.is_awaited() => RangeVersion::ANY,
            // The command was planned by an earlier table. Its group is right if that has never changed.
            ReplyTo::Client(ticket) if is_outdated(ticket.socket) => RangeVersion::FIRST,
            _ => self.table.ranges.version(group),
        };
        self.ask_by((group, version), kind, reply_to, bytes);
    }

    /// The same for a step that was planned by this version of its group's range.
    pub(crate) fn ask_by(
        &mut self,
        (group, version): (GroupId, RangeVersion),
        kind: Kind,
        reply_to: ReplyTo,
        bytes: Vec<u8>,
    ) {
        let head = RequestHead { version, ..RequestHead::new(group, kind, reply_to, self.deadline()) };
        self.ask(head, bytes);
    }

    /// Queues a step with a head of its own.
    pub(crate) fn ask(&mut self, head: RequestHead, bytes: Vec<u8>) {
        self.steps.push(Request { head, bytes });
    }

    /// Queues a request whose answer is dropped.
    pub(crate) fn tell_group(&mut self, socket: SocketId, group: GroupId, kind: Kind, bytes: Vec<u8>) {
        self.ask_group(group, kind, ReplyTo::Client(Ticket::unawaited(socket, Purpose::Dropped)), bytes);
    }

    /// Gives a client's watch back to the leader.
    pub(crate) fn end_watch(&mut self, socket: SocketId, watch: redis::Watch) {
        watch
            .release(&self.table.ranges)
            .for_each(|asked| self.tell_group(socket, asked.group, request_kind(asked.way), asked.bytes));
    }

    /// Moves the queued steps into this turn's requests.
    #[inline(always)] // it follows every command, and mostly finds none
    pub(crate) fn queue_steps(&mut self, requests: &mut Requests<'_>) {
        if !self.steps.is_empty() {
            self.steps.drain(..).for_each(|step| requests.push((step.head, RequestBody::Owned(step.bytes))));
        }
    }

    /// Ends the command of a suspended client with `reply`, so that its next commands can run.
    pub(crate) fn resume(&mut self, index: usize, reply: &[u8]) {
        let service = self.service;
        let Some(client) = self.get_mut(index) else { return };
        let Some((number, _)) = client.suspended.take() else { return };
        let proto = client.session.proto;
        if is_refusal(reply) && service.withholds_from(client) {
            client.withhold(number);
            return self.touch(index);
        }
        if reply.len() < LONG_ANSWER_BYTES {
            client.fill(number, |out| to_proto(reply, proto, out));
        } else {
            client.fill_long(number, LongReply::new(reply.to_vec(), proto));
        }
        if reply.starts_with(b"-") {
            self.record_error(index, number, reply);
        }
        self.touch(index);
    }

    /// Counts an error that fills a reserved reply, and marks its command as failed.
    #[cold]
    pub(crate) fn record_error(&mut self, index: usize, reply: u64, error: &[u8]) {
        self.shared.call_statistics(self.shard).count_error(error);
        if let Some(client) = self.get_mut(index) {
            client.timings.fail(reply);
        }
    }

    /// Queues a message for the connections of all shards of this node.
    pub(crate) fn forward(&mut self, ask: ClientsAsk) {
        self.forwarded.push(ask);
    }

    pub(crate) fn take_forwarded(&mut self) -> Vec<ClientsAsk> {
        std::mem::take(&mut self.forwarded)
    }

    /// Whether steps or forwarded messages wait to be taken.
    pub(crate) fn has_output(&self) -> bool {
        !self.steps.is_empty() || !self.forwarded.is_empty() || !self.for_nodes.is_empty()
    }
}

/// For a connection that is known to be open: found or parsed in this turn.
impl Index<usize> for Connections {
    type Output = Connection;

    fn index(&self, index: usize) -> &Connection {
        self.get(index).expect("the connection is open")
    }
}

impl IndexMut<usize> for Connections {
    fn index_mut(&mut self, index: usize) -> &mut Connection {
        self.get_mut(index).expect("the connection is open")
    }
}

/// The kind of request for the planner's [`Way`].
pub(crate) fn request_kind(way: Way) -> Kind {
    match way {
        Way::Write => Kind::Write,
        Way::Read => Kind::Read,
        Way::Control => Kind::Control,
        Way::Run => Kind::Decide,
    }
}

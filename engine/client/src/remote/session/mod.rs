//! The calls and watches of a client, which outlive its connections. It does no I/O.
//!
//! A command without an id gets one: the session's and a *slot*, which later commands use again with higher numbers. So it can
//! be sent any number of times, and a group keeps as many replies for a client as that has calls under way.
//! A [`Lane`] keeps the order of the commands for one group.

mod connections;
#[cfg(test)]
mod failovers;
mod lane;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::task::Waker;
use std::time::Duration;

use machine::call::completion::Completer;
use machine::call::reply::Misplaced;
use machine::call::request::{self, Place};
use machine::call::{CallAnswer, Outcome};
use raft::GroupId;

pub(super) use self::connections::Connection;
use self::connections::{Connections, Rank};
use self::lane::{Form, Lane, lane_of};
use super::wire::{CALLS_MAX, Packet, PacketKind, TAKES_NUMBERED, target_of};
use crate::error::{QueryError, WatchError};
use crate::group::OWN_ID_BYTES;
use crate::link::feed::{Feed, Note};
use crate::link::{Doubt, Sending};

/// The most calls, and bytes of them, that wait.
const WAITING_MAX: (usize, usize) = (1 << 20, 256 << 20);
/// The silence after which a node is given up, unless the session has more [patience](Session::patience).
pub(super) const SILENCE: Duration = Duration::from_millis(1500);
/// No call is added to a longer buffer of unsent bytes.
pub(super) const OUT_BYTES: usize = 256 << 10;

pub(super) struct Session {
    id: [u8; 16],
    timeout: Duration,
    /// See [`Link::epoch`](crate::link::Link::epoch).
    pub(super) epoch: u32,
    /// Numbers the calls, the watches, and the uses of slots.
    count: u64,
    calls: BTreeMap<u64, OpenCall>,
    bytes: usize,
    pub(super) connections: Connections,
    lanes: HashMap<u64, Lane>,
    /// The count of slots, and those that are free.
    slots: (u32, Vec<u32>),
    /// When a call last succeeded. A call that waits behind others does not time out.
    progress: Duration,
    watches: HashMap<u64, OpenWatch>,
    /// For each group: the revision up to which the main connection has brought all changes.
    covered: HashMap<u64, u64>,
    /// Unsent packets about watches.
    out: Vec<u8>,
}

struct OpenCall {
    request: Sending,
    bytes: usize,
    made: Duration,
    /// The slot and the number of its id, once it has one.
    id: Option<Doubt>,
    /// `None`: it waits for one.
    connection: Option<Connection>,
    is_under_way: bool,
    /// An earlier sending may have been applied.
    is_in_doubt: bool,
    /// The number of nodes that have fallen silent while they had it. It stays 0 for a small call.
    silences: u32,
    caller: Completer<CallAnswer>,
}

impl OpenCall {
    fn rank(&self, id: u64) -> Rank {
        (!self.request.is_urgent, id)
    }

    /// The form in which it goes to a node. `None`: it is a read.
    fn form(&self, takes_numbered: bool) -> Option<Form> {
        let has_room = self.bytes + OWN_ID_BYTES + Place::BYTES <= raft::COMMAND_BYTES_MAX;
        self.request.is_write.then_some(match self.request.is_typed {
            true if takes_numbered && has_room => Form::Numbered,
            true => Form::Alone,
            false => Form::Raw,
        })
    }

    fn lane<'l>(&self, lanes: &'l mut HashMap<u64, Lane>) -> Option<&'l mut Lane> {
        lanes.get_mut(&lane_of(&self.request)?)
    }
}

struct OpenWatch {
    group: u64,
    prefix: Vec<u8>,
    feed: Feed,
    /// The node has confirmed it on this connection.
    is_live: bool,
    /// Earlier connections have brought all changes up to this revision.
    covered: u64,
}

impl OpenWatch {
    fn encode(&self, id: u64, out: &mut Vec<u8>) {
        Packet { kind: PacketKind::Watch, id, number: self.group, body: &self.prefix }.encode_request(out);
    }
}

impl Session {
    pub(super) fn new(id: [u8; 16], timeout: Duration, main_thread: Waker) -> Session {
        Session {
            id,
            timeout,
            epoch: 0,
            count: 0,
            calls: BTreeMap::new(),
            bytes: 0,
            connections: Connections::new(main_thread),
            lanes: HashMap::new(),
            slots: (0, Vec::new()),
            progress: Duration::ZERO,
            watches: HashMap::new(),
            covered: HashMap::new(),
            out: Vec::new(),
        }
    }

    pub(super) fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    /// The time for which a node may leave a ping unanswered. It doubles with each node that has fallen
    /// silent at the oldest call, since a large call may be what keeps every node silent.
    pub(super) fn patience(&self) -> Duration {
        let silences = self.calls.first_key_value().map_or(0, |(_, call)| call.silences);
        SILENCE.saturating_mul(2_u32.saturating_pow(silences))
    }

    /// Notes that a connection is given up for its silence.
    pub(super) fn note_silence(&mut self, connection: Connection) {
        for call in self.calls.values_mut().filter(|call| call.bytes >= OUT_BYTES) {
            if call.is_under_way && call.connection == Some(connection) {
                call.silences = call.silences.saturating_add(1);
            }
        }
    }

    pub(super) fn call(&mut self, now: Duration, request: Sending, caller: Completer<CallAnswer>) {
        let bytes = request.bytes.len();
        let is_full = self.calls.len() >= WAITING_MAX.0 || self.bytes + bytes > WAITING_MAX.1;
        if is_full && !request.is_urgent || bytes > raft::COMMAND_BYTES_MAX {
            request.doubt.into_iter().for_each(|doubt| self.give_up(doubt));
            return caller.complete((Outcome::Busy, Vec::new()));
        }
        if request.epoch.is_some_and(|epoch| epoch != self.epoch) {
            return caller.complete((Outcome::Outdated, Vec::new()));
        }
        (self.count, self.bytes) = (self.count + 1, self.bytes + bytes);
        if let Some(lane) = lane_of(&request).filter(|_| request.is_write) {
            self.lanes.entry(lane).or_default().add_write(self.count);
        }
        let call = OpenCall {
            bytes,
            made: now,
            id: None,
            connection: None,
            is_under_way: false,
            is_in_doubt: request.doubt.is_some(),
            silences: 0,
            request,
            caller,
        };
        self.calls.insert(self.count, call);
        self.enqueue(self.count);
    }

    /// Frees the slot of a command in doubt that is not sent again.
    pub(super) fn give_up(&mut self, doubt: Doubt) {
        self.slots.1.push(doubt.slot);
    }

    /// Gives a call to its connection, unless it has to wait for one.
    fn enqueue(&mut self, id: u64) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        call.connection = self.connections.choose(id, &call.request);
        if let Some(outbox) = call.connection.and_then(|connection| self.connections.outbox(connection)) {
            outbox.add(call.rank(id));
        }
    }

    pub(super) fn watch(&mut self, group: GroupId, prefix: &[u8], feed: Feed) -> u64 {
        self.count += 1;
        let watch =
            OpenWatch { group: group.0.into(), prefix: prefix.to_vec(), feed, is_live: false, covered: 0 };
        watch.encode(self.count, &mut self.out);
        self.watches.insert(self.count, watch);
        self.count
    }

    pub(super) fn unwatch(&mut self, id: u64) {
        if self.watches.remove(&id).is_some() {
            Packet::bare(PacketKind::Unwatch, id, 0).encode_request(&mut self.out);
        }
    }

    /// Appends what is to be sent on a connection.
    pub(super) fn poll_out(&mut self, connection: Connection, out: &mut Vec<u8>) {
        if connection == Connection::MAIN {
            out.append(&mut self.out);
        }
        while out.len() < OUT_BYTES
            && let Some(outbox) = self.connections.outbox(connection)
            && outbox.under_way + outbox.refused.len() < CALLS_MAX
            && let Some((_, id)) = outbox.unsent.pop_first()
        {
            self.send(connection, id, out);
        }
    }

    /// Appends the packet of a call, unless its lane holds it back.
    fn send(&mut self, connection: Connection, id: u64, out: &mut Vec<u8>) {
        let (Some(call), Some(outbox)) = (self.calls.get_mut(&id), self.connections.outbox(connection))
        else {
            return;
        };
        let (form, target) =
            (call.form(outbox.takes_numbered), target_of(call.request.group, call.request.way));
        let mut place = None;
        if let Some(lane) = call.lane(&mut self.lanes) {
            if form == Some(Form::Raw) && lane.has_passed(id) {
                return self.finish(id, Outcome::Refused, &[]);
            }
            let Some(after) = lane.admit(id, form) else { return };
            let name = (u128::from_le_bytes(self.id), target);
            place = (form == Some(Form::Numbered)).then_some(Place { lane: name, number: id, after });
        }
        let OpenCall { request, id: own, is_under_way, .. } = call;
        if request.is_write && request.is_typed {
            if own.is_none() {
                let Doubt { slot, sequence } = *own.insert(request.doubt.unwrap_or_else(|| {
                    let (count, free) = &mut self.slots;
                    (*count, self.count) = (*count + u32::from(free.is_empty()), self.count + 1);
                    Doubt { slot: free.pop().unwrap_or(*count), sequence: self.count }
                }));
                request::add_id(&mut request.bytes, &[&self.id[..], &slot.to_le_bytes()].concat(), sequence);
            }
            request::set_place(&mut request.bytes, place);
        }
        let kind = if request.is_write { PacketKind::Write } else { PacketKind::Read };
        Packet { kind, id, number: target, body: &request.bytes }.encode_request(out);
        (*is_under_way, outbox.under_way) = (true, outbox.under_way + 1);
        let lane = lane_of(request);
        self.offer_next(lane);
    }

    /// Gives the first call that waits in a lane back to its connection.
    fn offer_next(&mut self, lane: Option<u64>) {
        if let Some(id) = lane.and_then(|lane| self.lanes.get_mut(&lane)?.take_next())
            && let Some(call) = self.calls.get(&id)
            && let Some(outbox) = call.connection.and_then(|connection| self.connections.outbox(connection))
        {
            outbox.add(call.rank(id));
        }
    }

    /// Takes what a node says of its [abilities](TAKES_NUMBERED).
    pub(super) fn handle_abilities(&mut self, connection: Connection, abilities: u64) {
        if let Some(outbox) = self.connections.outbox(connection) {
            outbox.takes_numbered = abilities & TAKES_NUMBERED != 0;
        }
    }

    pub(super) fn handle_packet(&mut self, now: Duration, connection: Connection, packet: Packet<'_>) {
        let Packet { kind, id, number, body } = packet;
        match (kind, self.watches.get_mut(&id)) {
            (PacketKind::Answer, _) => {
                self.handle_answer(now, (connection, id), Outcome::from_wire(number.to_le_bytes()[0]), body)
            }
            (PacketKind::Leader, _) if self.connections.outbox(connection).is_some() => {
                if let (Ok(group), Ok(address)) = (id.try_into(), str::from_utf8(body)) {
                    self.connections.handle_leader(now, GroupId(group), address);
                }
            }
            (PacketKind::Ping, _) if id == 0 => self.handle_abilities(connection, number),
            (PacketKind::Ping, _) => drop(self.covered.insert(id, number)),
            (PacketKind::Changes, Some(watch)) => watch.feed.push(Note::Changes(number, body.into())),
            (PacketKind::Gap, Some(watch)) => {
                watch.is_live = true;
                watch.feed.push(Note::Gap(number.max(watch.covered)));
            }
            (PacketKind::Unwatch, Some(watch)) => watch.feed.push(Note::End(QueryError::Overloaded.into())),
            _ => {}
        }
    }

    fn handle_answer(
        &mut self,
        now: Duration,
        (connection, id): (Connection, u64),
        outcome: Outcome,
        body: &[u8],
    ) {
        let is_awaited = |call: &&mut OpenCall| call.is_under_way && call.connection == Some(connection);
        let (Some(call), Some(outbox)) =
            (self.calls.get_mut(&id).filter(is_awaited), self.connections.outbox(connection))
        else {
            return;
        };
        (call.is_under_way, outbox.under_way) = (false, outbox.under_way - 1);
        call.is_in_doubt |= outcome == Outcome::Unknown && call.request.is_write;
        // A call that has waited behind others has not used up its time when its connection is lost.
        let since = if outcome == Outcome::Unknown { call.made.max(self.progress) } else { call.made };
        let may_repeat =
            now.saturating_sub(since) < self.timeout && (call.request.is_typed || !call.is_in_doubt);
        let is_typed_write = call.request.is_write && call.request.is_typed;
        let misplaced = Misplaced::decode(body).filter(|_| outcome == Outcome::Done && is_typed_write);
        let (key, mut lane) = (lane_of(&call.request), call.lane(&mut self.lanes));
        // A read that has passed a write of its lane is repeated behind that.
        let is_early = misplaced == Some(Misplaced::Early)
            || !call.request.is_write && lane.as_ref().is_some_and(|lane| lane.is_early(id));
        match outcome {
            Outcome::NotLeader | Outcome::Refused | Outcome::Busy | Outcome::Unknown if may_repeat => {
                outbox.refused.push(call.rank(id))
            }
            Outcome::TooLong => outbox.refused.push(call.rank(id)),
            Outcome::Done if is_early => lane.iter_mut().for_each(|lane| lane.hold(id)),
            Outcome::Done if misplaced.is_some() => {
                call.is_in_doubt = false;
                return self.finish(id, Outcome::Refused, &[]);
            }
            Outcome::Done => {
                self.progress = now;
                return self.finish(id, outcome, body);
            }
            _ => return self.finish(id, outcome, body),
        }
        lane.into_iter().for_each(|lane| lane.note_return(id));
        self.offer_next(key);
    }

    fn finish(&mut self, id: u64, outcome: Outcome, body: &[u8]) {
        let Some(call) = self.calls.remove(&id) else { return };
        self.bytes -= call.bytes;
        if let Some(outbox) = call.connection.and_then(|connection| self.connections.outbox(connection)) {
            outbox.unsent.remove(&call.rank(id));
            outbox.under_way -= usize::from(call.is_under_way);
            self.connections.note_end(&call.request).into_iter().for_each(|held| self.enqueue(held));
        }
        let is_unknown = outcome != Outcome::Done && (call.is_in_doubt || call.is_under_way);
        if let Some(lane) = call.lane(&mut self.lanes) {
            lane.note_end(id, is_unknown || outcome == Outcome::Done);
            self.offer_next(lane_of(&call.request));
        }
        let answer = match call.id.or(call.request.doubt) {
            // Its slot stays in use for the sending to its new range.
            Some(doubt) if is_unknown && outcome == Outcome::Outdated => (outcome, doubt.encode()),
            own => {
                self.slots.1.extend(own.map(|own| own.slot));
                let body = if outcome == Outcome::Outdated { &[] } else { body };
                (if is_unknown { Outcome::Unknown } else { outcome }, body.to_vec())
            }
        };
        call.caller.complete(answer);
    }

    /// Repeats the refused calls of a connection, and ends all calls whose time is up.
    pub(super) fn tick(&mut self, now: Duration, connection: Connection) {
        if let Some(outbox) = self.connections.outbox(connection) {
            outbox.unsent.extend(outbox.refused.drain(..));
        }
        while let Some((&id, call)) = self.calls.first_key_value()
            && now.saturating_sub(call.made.max(self.progress)) >= self.timeout
        {
            self.finish(id, Outcome::Refused, &[]);
        }
        self.lanes.retain(|_, lane| !lane.is_idle());
    }

    /// A connection is lost. The main one, or the next in its place, gets all of its calls again.
    pub(super) fn handle_loss(&mut self, now: Duration, connection: Connection) {
        let lost = Vec::from_iter(self.calls.iter().filter(|(_, call)| call.is_under_way).map(|(id, _)| *id));
        lost.into_iter().for_each(|id| self.handle_answer(now, (connection, id), Outcome::Unknown, &[]));
        if connection != Connection::MAIN {
            self.connections.give_up(now, connection);
            let own = self.calls.values_mut().filter(|call| call.connection == Some(connection));
            own.for_each(|call| call.connection = Some(Connection::MAIN));
            return;
        }
        self.out.clear();
        for (id, watch) in &mut self.watches {
            if std::mem::take(&mut watch.is_live) {
                watch.covered = watch.covered.max(self.covered.get(&watch.group).copied().unwrap_or(0));
            }
            watch.encode(*id, &mut self.out);
        }
        self.covered.clear();
        self.tick(now, connection);
    }

    /// Another cluster answers, as after a restore. Its revisions are not those that the watches have seen, nor its ranges those of the routes.
    pub(super) fn handle_other_cluster(&mut self, now: Duration) {
        self.epoch += 1;
        Vec::from_iter(self.connections.of_leaders()).into_iter().for_each(|old| self.handle_loss(now, old));
        let routed = Vec::from_iter(
            self.calls.iter().filter(|(_, call)| call.request.epoch.is_some()).map(|(id, _)| *id),
        );
        routed.into_iter().for_each(|id| self.finish(id, Outcome::Outdated, &[]));
        self.watches.drain().for_each(|(_, watch)| watch.feed.push(Note::End(WatchError::OtherCluster)));
        self.out.clear();
    }
}

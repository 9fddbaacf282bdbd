//! The accepted connections of snapshot senders, with their outgoing messages and their timeouts.

use std::time::Duration;

use net::link::{Greeted, Local, PeerShard};
use raft::{NodeId, Time};
use runtime::SocketId;
use snapshot::transfer::{Begin, Message, TransferId};

use super::connection::Connection;
use super::numbers::Numbers;
use crate::base::io::Action;
use crate::shard::turn::Turn;

/// The most connections: more than snapshots may be received at a time.
const SENDERS_MAX: usize = 16;
/// A sender is cut off if it does not begin within this time.
const BEGIN_WITHIN: Duration = Duration::from_secs(5);
/// A sender is cut off if it does not hang up within this time of its transfer's end.
const LEAVE_WITHIN: Duration = Duration::from_secs(2);
/// A sender waits this long for a receive slot. Meanwhile it occupies one of its own send slots.
const SLOT_WITHIN: Duration = Duration::from_secs(2);

/// The accepted connections, by number.
pub(super) struct Senders {
    all: Vec<Sender>,
    numbers: Numbers,
}

struct Sender {
    number: u64,
    connection: Connection,
    outbox: Vec<Message>,
    closes_at: Time,
    /// The file that waits for a slot, and until when.
    waits: Option<(Begin, Time)>,
}

impl Senders {
    pub(super) fn new(numbers: Numbers) -> Senders {
        Senders { all: Vec::new(), numbers }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn connections(&mut self) -> impl Iterator<Item = &mut Connection> {
        self.all.iter_mut().map(|sender| &mut sender.connection)
    }

    pub(super) fn node_of(&self, number: u64) -> Option<NodeId> {
        self.all
            .iter()
            .find(|sender| sender.number == number)
            .map(|sender| sender.connection.link.peer().node)
    }

    fn find(&mut self, number: u64) -> Option<&mut Sender> {
        self.all.iter_mut().find(|sender| sender.number == number)
    }

    pub(super) fn accept(&mut self, turn: &mut Turn, greeted: Greeted<SocketId>, local: &Local) {
        let caller = &greeted.hello.caller;
        let peer = PeerShard { node: caller.node, shard: caller.shard };
        if self.all.len() >= SENDERS_MAX || peer.node == turn.node() {
            return turn.actions.push(Action::Close { socket: greeted.socket });
        }
        let mut connection = Connection::new(turn.now, turn.node(), peer, 0);
        connection.link.adopt(turn.now, greeted, local);
        let (number, closes_at) = (self.numbers.next(), turn.now + BEGIN_WITHIN);
        self.all.push(Sender { number, connection, outbox: Vec::new(), closes_at, waits: None });
    }

    /// The messages that have come, each with its sender and its data.
    pub(super) fn take_messages(&mut self, now: Time) -> Vec<(u64, Message, Vec<u8>)> {
        let mut all = Vec::new();
        for sender in &mut self.all {
            let messages = sender.connection.receive(now).messages;
            all.extend(messages.into_iter().map(|(message, data)| (sender.number, message, data)));
        }
        all
    }

    pub(super) fn send(&mut self, number: u64, message: Option<Message>) {
        self.find(number).into_iter().zip(message).for_each(|(sender, message)| sender.outbox.push(message));
    }

    /// Tells a sender that its file is here.
    pub(super) fn acknowledge(&mut self, number: u64, transfer: TransferId) {
        self.send(number, Some(Message::Done { transfer, ok: true, reason: String::new() }));
    }

    pub(super) fn refuse(&mut self, now: Time, number: u64, transfer: TransferId, reason: String) {
        self.send(number, Some(Message::Abort { transfer, reason }));
        self.dismiss(now, number);
    }

    /// Keeps a connection until it is dismissed.
    pub(super) fn keep(&mut self, number: u64) {
        self.find(number).into_iter().for_each(|sender| sender.closes_at = Time::NEVER);
    }

    /// Gives a sender a little time to hang up.
    pub(super) fn dismiss(&mut self, now: Time, number: u64) {
        self.find(number)
            .into_iter()
            .for_each(|sender| (sender.closes_at, sender.waits) = (now + LEAVE_WITHIN, None));
    }

    pub(super) fn wait_for_slot(&mut self, now: Time, number: u64, begin: Begin) {
        runtime::mark!("transfer.waits_for_place");
        if let Some(sender) = self.find(number) {
            (sender.closes_at, sender.waits) = (Time::NEVER, Some((begin, now + SLOT_WITHIN)));
        }
    }

    /// Takes out the sender that has waited longest, if a slot is free or its time is up.
    pub(super) fn take_waiting(&mut self, turn: &mut Turn, has_slot: bool) -> Option<(u64, Begin)> {
        let first =
            self.all.iter_mut().filter(|sender| sender.waits.is_some()).min_by_key(|sender| sender.number)?;
        let (_, until) = first.waits.as_ref()?;
        if !has_slot && turn.now < *until {
            turn.wake_by(*until);
            return None;
        }
        first.waits.take().map(|(begin, _)| (first.number, begin))
    }

    /// Sends the queued messages. Removes the connections that are over, and passes their numbers to
    /// `closed`.
    pub(super) fn flush(&mut self, turn: &mut Turn, durable_batch: u64, mut closed: impl FnMut(u64)) {
        let (now, mut at) = (turn.now, 0);
        while let Some(Sender { number, connection, outbox, closes_at, .. }) = self.all.get_mut(at) {
            if outbox.is_empty() {
                connection.send_heartbeat(now, durable_batch);
            } else if connection.link.can_send() {
                connection.send(now, durable_batch, &outbox.remove(0), None);
            }
            let is_lost =
                connection.drive_link(now, None, &mut turn.actions) || connection.link.socket().is_none();
            if is_lost || now >= *closes_at {
                turn.actions.extend(connection.link.socket().map(|socket| Action::Close { socket }));
                closed(*number);
                self.all.swap_remove(at);
            } else {
                at += 1;
            }
        }
    }

    #[cfg(feature = "simulation")]
    pub(super) fn bound(&self) -> crate::shard::inspection::Bound {
        crate::shard::inspection::Bound::new("callers with snapshots", self.all.len(), SENDERS_MAX)
    }
}

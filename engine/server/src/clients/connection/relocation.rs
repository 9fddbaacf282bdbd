//! Connections that go to another shard once groups have split or merged. A shard does much of its work for its connections, so a
//! split alone would leave most of it where it was.
//!
//! A busy connection goes to the shard that has the groups of all its recent requests. Those without such a shard are evened out.
//! A connection that leaves takes no further command, and goes when its replies are sent. Its client notices nothing.

use std::any::Any;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use raft::Time;
use redis::Session;
use redis::spanning::ACROSS;
use runtime::SocketId;

use super::input::InputBuffer;
use super::{Connection, Usage, WrittenGroups};
use crate::clients::Clients;
use crate::clients::requests::Requests;
use node::base::io::Action;
use node::request::RequestHead;
use node::shard::front::Host;

/// The turns with requests by which a connection is judged.
const TURNS_MIN: u8 = 32;
/// The busy connections are counted at this interval. A connection goes once in it at most.
const INTERVAL: Duration = Duration::from_secs(1);

/// Where the requests of one connection go.
#[derive(Default)]
pub(crate) struct Leaning {
    /// The shard of all requests of its last turn, and for how many turns in a row it has been that one.
    shard: Option<u16>,
    in_a_row: u8,
    /// Its turns with requests since it came, and since the last count.
    turns: u8,
    is_busy: bool,
    /// It was here at the last count.
    may_go: bool,
    /// The shard to which it is about to go.
    pub(crate) leaves_for: Option<u16>,
}

/// A shard's part in it.
#[derive(Default)]
pub(crate) struct Relocation {
    /// Some connection may be better served by another shard.
    pub(crate) is_on: bool,
    counts_at: Time,
    /// The shard with groups that has the fewest busy connections, and how many of this one's may still go there.
    spare: (u16, usize),
    leavers: Vec<SocketId>,
    /// This turn has taken all input of the clients.
    pub(crate) has_all_input: bool,
}

/// What a connection takes along.
struct Belongings {
    session: Session,
    parser: net::resp::Parser,
    input: InputBuffer,
    written: WrittenGroups,
    connected_at: Time,
}

impl Connection {
    /// Whether nothing but its [`Belongings`] is kept for it, once its replies are sent.
    fn can_relocate(&self) -> bool {
        let is_ending = self.closing || self.ended || self.protocol_error.is_some();
        self.session.is_plain()
            && self.suspended.is_none()
            && !self.is_paused
            && !self.is_redirect_target
            && !is_ending
    }
}

impl Clients {
    /// Counts the busy connections, and finds the shard that should have some of them.
    pub(crate) fn review_relocation(&mut self, host: &Host<'_>) {
        let (hosts, now, shared) = (host.hosts_of_keys(), self.connections.now, &self.shared);
        let own = &mut self.relocation;
        own.is_on = self.connections.table.version > 0
            && self.view.is_proxy()
            && hosts != [self.shard]
            && !self.connections.service.is_stopping;
        if !own.is_on || now < own.counts_at {
            return;
        }
        own.counts_at = now + INTERVAL;
        let mut busy = 0;
        for Connection { leaning, .. } in self.connections.iter_mut() {
            busy += usize::from(std::mem::take(&mut leaning.is_busy));
            leaning.may_go = true;
        }
        shared.busy_clients(self.shard).store(busy, Relaxed);
        let fewest = hosts.iter().map(|shard| (shared.busy_clients(*shard).load(Relaxed), *shard)).min();
        own.spare = fewest.map_or((self.shard, 0), |(theirs, shard)| {
            (
                shard,
                if hosts.contains(&self.shard) {
                    busy.saturating_sub(theirs) / 2
                } else {
                    busy.div_ceil(hosts.len())
                },
            )
        });
    }

    /// Notes where the requests of a turn go, and has the connections leave that belong elsewhere.
    pub(crate) fn note_leanings(&mut self, requests: &Requests<'_>) {
        let socket_of = |head: &RequestHead| head.reply_to.ticket().map(|ticket| ticket.socket);
        for run in requests.chunk_by(|one, next| socket_of(&one.0) == socket_of(&next.0)) {
            let Some(index) = socket_of(&run[0].0).and_then(|socket| self.connections.find(socket)) else {
                continue;
            };
            let (client, group, own) = (&mut self.connections[index], run[0].0.group, &mut self.relocation);
            let is_for_one = group != ACROSS && run.iter().all(|(head, _)| head.group == group);
            let (shard, leaning) =
                (is_for_one.then(|| self.directory.placement.shard_of(group)), &mut client.leaning);
            leaning.in_a_row = if shard == leaning.shard { leaning.in_a_row.saturating_add(1) } else { 1 };
            (leaning.shard, leaning.turns, leaning.is_busy) = (shard, leaning.turns.saturating_add(1), true);
            let home = shard.filter(|_| leaning.in_a_row >= TURNS_MIN);
            let to = home.or((own.spare.1 > 0).then_some(own.spare.0)).filter(|to| *to != self.shard);
            if let Some(to) =
                to.filter(|_| leaning.may_go && leaning.turns >= TURNS_MIN && leaning.leaves_for.is_none())
                && client.can_relocate()
            {
                own.spare.1 -= usize::from(home.is_none());
                client.leaning.leaves_for = Some(to);
                own.leavers.push(client.socket);
            }
        }
    }

    /// Whether connections are about to leave.
    #[inline]
    pub(crate) fn has_leavers(&self) -> bool {
        !self.relocation.leavers.is_empty()
    }

    /// Lets the connections go that have no reply left to send.
    pub(crate) fn send_off_leavers(&mut self, actions: &mut Vec<Action>) {
        // Input that the shard has put off would be lost.
        if !std::mem::take(&mut self.relocation.has_all_input) {
            return;
        }
        for socket in std::mem::take(&mut self.relocation.leavers) {
            let Some(index) = self.connections.find(socket) else { continue };
            let client = &mut self.connections[index];
            let has_open = !client.has_sent_all() && !runtime::mutant!("relocation.leaves_replies")
                || client.carried.bytes() > 0
                || client.watches.has_ended();
            match client.leaning.leaves_for.filter(|_| client.can_relocate() && self.relocation.is_on) {
                Some(_) if has_open || self.spanning.order.has_requests(socket) => {
                    self.relocation.leavers.push(socket)
                }
                Some(shard) => self.send_off(index, shard, actions),
                None => {
                    client.leaning = Leaning::default();
                    self.connections.touch(index);
                }
            }
        }
    }

    fn send_off(&mut self, index: usize, shard: u16, actions: &mut Vec<Action>) {
        let Some(client) = self.connections.remove(index) else { return };
        runtime::mark!("relocation.left");
        self.usage.replace(client.counted, Usage::default());
        self.connections.publish_count();
        self.connections.metrics().resettled_total.add(1);
        self.shared.busy_clients(shard).fetch_add(1, Relaxed);
        let Connection { socket, session, parser, input, written, connected_at, .. } = *client;
        actions.push(Action::Relocate {
            socket,
            shard,
            state: Box::new(Belongings { session, parser, input, written, connected_at }),
        });
    }

    /// Takes a connection from another shard.
    pub(crate) fn settle(&mut self, socket: SocketId, state: Box<dyn Any + Send>, actions: &mut Vec<Action>) {
        let Belongings { session, parser, input, written, connected_at } =
            *state.downcast().expect("the fronts of a node are of one type");
        let mut client = Box::new(Connection::new(self.connections.now, socket, session));
        (client.parser, client.input, client.written, client.connected_at) =
            (parser, input, written, connected_at);
        let is_allowed = client.session.follow(redis::ClusterView::setup(&self.view))
            && !self.connections.service.is_draining;
        let index = self.connections.insert(client);
        self.connections.publish_count();
        if !is_allowed {
            return self.close(index, actions);
        }
        actions.push(Action::Receive { socket });
        self.connections.touch(index);
    }
}

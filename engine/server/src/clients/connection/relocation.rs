//! Connections that go to another shard: to the host of their group, or where [`super::spreading`] wants them.
//!
//! A connection that leaves takes no further command, and goes when its replies are sent. Its client notices nothing.

use std::any::Any;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use net::steps::ACROSS;
use node::base::serial::Serial;
use node::directory::Directory;
use raft::Time;
use redis::Session;
use runtime::SocketId;

use super::input::InputBuffer;
use super::spreading::{Directive, ShardLoad, Spreading};
use super::{Connection, Usage, WrittenGroups};
use crate::clients::Clients;
use crate::clients::bodies::Requests;
use crate::clients::front::Message;
use crate::clients::transit::{LOOK_INTERVAL, UnderWay};
use node::base::io::Action;
use node::request::RequestHead;
use node::shard::front::Host;

/// A connection has a host after this many turns in a row with requests for that shard alone.
const TURNS_MIN: u8 = 32;
/// A connection is busy for this long after a command.
const BUSY_FOR: Duration = Duration::from_millis(250);
/// A connection stays at least this long at one host before it goes to another.
const STAY_MIN: Duration = Duration::from_secs(1);
/// A connection that has waited this long for a survey stays where it is.
const SURVEY_WAIT_MAX: Duration = Duration::from_millis(100);

/// Where one connection belongs.
#[derive(Default)]
pub(crate) struct Affinity {
    /// The shard of all requests of its last turn, and for how many turns in a row it has been that one.
    shard: Option<u16>,
    in_a_row: u8,
    /// The number of its next reply at the last review, and until when it counts as busy.
    next_reply: u64,
    busy_until: Time,
    stays_until: Time,
    is_pinned: bool,
    /// The shard to which it is about to go.
    pub(super) leaves_for: Option<u16>,
}

impl Affinity {
    /// Keeps the connection at this shard, which holds the files of a backup in its name.
    pub(crate) fn pin(&mut self) {
        self.is_pinned = true;
    }
}

/// What a shard does with its connections.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Rule {
    /// Each goes to the shard of its requests.
    #[default]
    Home,
    /// Shard 0 moves them. They go to the shard of their requests only as far as the shards stay even.
    Spread,
}

/// A shard's rule for its connections, and those that are about to leave.
#[derive(Default)]
pub(crate) struct Relocation {
    rule: Rule,
    has_several_hosts: bool,
    spreading: Spreading,
    leavers: Vec<SocketId>,
    /// Some of them wait for surveys to end, until this time. No new survey begins meanwhile.
    awaits_surveys: Option<(UnderWay, Time)>,
    /// This turn has taken all input of the clients.
    has_all_input: bool,
}

impl Relocation {
    /// On shard 0: the shards that serve while the connections are spread.
    pub(crate) fn serving(&self) -> Option<&[u16]> {
        self.spreading.serving()
    }

    /// Notes that this turn takes all input of the clients.
    #[inline]
    pub(crate) fn note_input(&mut self) {
        self.has_all_input = !self.leavers.is_empty();
    }

    /// Whether one more connection may go to its host, even if all shards send theirs at once. A host keeps room for new clients.
    fn may_send(&self, directory: &Directory, [from, to]: [u16; 2], clients_max: u64) -> bool {
        let [own, theirs] =
            [from, to].map(|shard| directory.shard(shard).busy_connections.load(Relaxed) as u64);
        let even = if self.rule == Rule::Spread { (own + own / 4).saturating_sub(theirs) } else { u64::MAX };
        let room = (clients_max / 4 * 3).saturating_sub(directory.metrics(to).clients.get());
        room.min(even).div_ceil(directory.placement.shards.into()) > self.leavers.len() as u64
    }

    fn send(&mut self, client: &mut Connection, to: u16) {
        client.affinity.leaves_for = Some(to);
        self.leavers.push(client.socket);
    }
}

/// What a connection takes along.
struct Belongings {
    session: Session,
    parser: net::resp::Parser,
    input: InputBuffer,
    written: WrittenGroups,
    connected_at: Time,
    under_way: UnderWay,
}

impl Connection {
    /// Whether nothing but its [`Belongings`] is kept for it, once its replies are sent.
    fn can_relocate(&self) -> bool {
        let is_ending = self.is_closing() || self.has_left() || self.protocol_error.is_some();
        self.session.is_plain()
            && self.suspended.is_none()
            && !self.affinity.is_pinned
            && self.paused_for.is_none()
            && self.standing == super::Standing::Confirmed
            && !self.is_redirect_target
            && !is_ending
    }

    /// Whether it is busy, and could begin to leave.
    fn is_movable(&self, now: Time) -> bool {
        now < self.affinity.busy_until && self.affinity.leaves_for.is_none() && self.can_relocate()
    }
}

impl Clients {
    /// Counts the busy connections, and has those leave that belong elsewhere.
    pub(crate) fn review_relocation(&mut self, host: &mut Host<'_>) {
        let (hosts, now, own) = (host.hosts_of_keys(), self.connections.now, &mut self.relocation);
        if self.directory.placement.shards == 1
            || hosts.is_empty()
            || !self.view.is_proxy()
            || self.connections.service.is_stopping
        {
            return;
        }
        own.has_several_hosts = hosts.len() > 1;
        let (mut busy, clients_max) = (0, self.view.clients_max().0);
        for client in self.connections.iter_mut() {
            let (can_relocate, affinity) = (client.can_relocate(), &mut client.affinity);
            if std::mem::replace(&mut affinity.next_reply, client.replies.next()) != client.replies.next() {
                affinity.busy_until = now + BUSY_FOR;
            }
            busy += usize::from(can_relocate && now < affinity.busy_until);
            let home = match hosts.contains(&self.shard) {
                true => affinity.shard.filter(|shard| {
                    affinity.in_a_row >= TURNS_MIN && now >= affinity.stays_until && hosts.contains(shard)
                }),
                false => (own.rule == Rule::Home).then(|| hosts[busy % hosts.len()]),
            };
            if let Some(home) = home.filter(|home| *home != self.shard && client.is_movable(now))
                && own.may_send(&self.directory, [self.shard, home], clients_max)
            {
                own.send(client, home);
            }
        }
        self.directory.shard(self.shard).busy_connections.store(busy, Relaxed);
        if self.shard == 0 {
            self.review_spreading(host);
        }
    }

    fn review_spreading(&mut self, host: &mut Host<'_>) {
        let loads = Vec::from_iter(self.directory.shards.iter().map(|shard| ShardLoad {
            core: shard.recent_load().unwrap_or_default(),
            connections: shard.busy_connections.load(Relaxed),
        }));
        if let Some(directive) = self.relocation.spreading.review(host.hosts_of_keys(), &loads) {
            tracing::debug!(?directive, ?loads, "connections change their shards");
            host.other_shards().for_each(|shard| host.send(shard, Message::Relocate(directive.clone())));
            self.follow_directive(&directive);
        }
        let serving = self.relocation.serving().unwrap_or(host.hosts_of_keys());
        self.connections.metrics().serving_shards.set(serving.len() as u64);
    }

    /// Why the connections stay at their hosts. `None`: they are spread.
    pub(crate) fn why_unspread(&self) -> Option<Serial> {
        (self.relocation.rule == Rule::Home).then(|| match self.directory.shard(self.shard).recent_load() {
            None => Serial::FewConnections,
            Some(core) if usize::from(core.busy) < super::spreading::BUSY_MIN => Serial::LightLoad,
            Some(_) => Serial::NoCores,
        })
    }

    /// Does this shard's part of what shard 0 has decided.
    pub(crate) fn follow_directive(&mut self, directive: &Directive) {
        let (now, own) = (self.connections.now, &mut self.relocation);
        let Directive::Spread(transfers) = directive else { return own.rule = Rule::Home };
        own.rule = Rule::Spread;
        let targets = transfers
            .iter()
            .filter(|it| it.from == self.shard)
            .flat_map(|it| std::iter::repeat_n(it.to, it.count));
        // Those that still wait for their replies were counted here.
        for (to, client) in targets
            .skip(own.leavers.len())
            .zip(self.connections.iter_mut().filter(|client| client.is_movable(now)))
        {
            own.send(client, to);
        }
    }

    /// Notes to which shards the requests of a turn go.
    pub(crate) fn note_hosts(&mut self, requests: &Requests<'_>) {
        if !self.relocation.has_several_hosts {
            return;
        }
        let socket_of = |head: &RequestHead| head.reply_to.ticket().map(|ticket| ticket.socket);
        for run in requests.chunk_by(|one, next| socket_of(&one.0) == socket_of(&next.0)) {
            let Some(index) = socket_of(&run[0].0).and_then(|socket| self.connections.find(socket)) else {
                continue;
            };
            let (affinity, group) = (&mut self.connections[index].affinity, run[0].0.group);
            let is_for_one = group != ACROSS && run.iter().all(|(head, _)| head.group == group);
            let shard = is_for_one.then(|| self.directory.placement.shard_of(group));
            affinity.in_a_row = if shard == affinity.shard { affinity.in_a_row.saturating_add(1) } else { 1 };
            affinity.shard = shard;
        }
    }

    /// Whether connections are about to leave.
    #[inline]
    pub(crate) fn has_leavers(&self) -> bool {
        !self.relocation.leavers.is_empty()
    }

    /// Lets the connections go that have no reply left to send.
    pub(crate) fn send_off_leavers(&mut self, host: &mut Host<'_>) {
        let (now, waited) = (self.connections.now, self.relocation.awaits_surveys.take());
        let until = waited.as_ref().map_or(now + SURVEY_WAIT_MAX, |(_, until)| *until);
        // Input that the shard has put off would be lost.
        if !std::mem::take(&mut self.relocation.has_all_input) {
            return;
        }
        let is_stopping = self.connections.service.is_stopping;
        for socket in std::mem::take(&mut self.relocation.leavers) {
            let Some(index) = self.connections.find(socket) else { continue };
            let client = &mut self.connections[index];
            let has_open = !client.has_sent_all() && !runtime::mutant!("relocation.leaves_replies")
                || client.carried.bytes() > 0
                || client.watches.has_ended();
            match client.affinity.leaves_for.filter(|_| client.can_relocate() && !is_stopping && now < until)
            {
                Some(_) if has_open || self.cross_group.order.has_requests(socket) => {
                    self.relocation.leavers.push(socket)
                }
                Some(shard) => {
                    let under_way = self.shared.transit.begin_move();
                    if self.shared.transit.surveys() == 0 {
                        self.send_off(index, shard, under_way, host.actions());
                    } else {
                        self.relocation.awaits_surveys = Some((under_way, until));
                        self.relocation.leavers.push(socket);
                        host.wake_by(now + LOOK_INTERVAL);
                    }
                }
                None => {
                    client.affinity.leaves_for = None;
                    self.connections.touch(index);
                }
            }
        }
    }

    fn send_off(&mut self, index: usize, shard: u16, under_way: UnderWay, actions: &mut Vec<Action>) {
        let Some(client) = self.connections.remove(index) else { return };
        runtime::mark!("relocation.left");
        self.usage.replace(client.counted, Usage::default());
        self.connections.publish_count();
        self.connections.metrics().resettled_total.add(1);
        let Connection { socket, session, parser, input, written, connected_at, .. } = *client;
        actions.push(Action::Relocate {
            socket,
            shard,
            state: Box::new(Belongings { session, parser, input, written, connected_at, under_way }),
        });
    }

    /// Takes a connection from another shard.
    pub(crate) fn settle(&mut self, socket: SocketId, state: Box<dyn Any + Send>, actions: &mut Vec<Action>) {
        let Belongings { session, parser, input, written, connected_at, under_way: _under_way } =
            *state.downcast().expect("the fronts of a node are of one type");
        let mut client = Box::new(Connection::new(self.connections.now, socket, session));
        (client.parser, client.input, client.written, client.connected_at) =
            (parser, input, written, connected_at);
        (client.affinity.busy_until, client.affinity.stays_until) =
            (self.connections.now + BUSY_FOR, self.connections.now + STAY_MIN);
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

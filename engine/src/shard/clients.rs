//! The clients of one shard: their bytes in, their commands planned, their replies out.

mod activity;
mod blocking;
mod caches;
mod commands;
mod migrating;
mod pausing;
mod setup;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use net::resp::Limits;
use raft::{GroupId, Time};
use redis::notice::Notice;
use redis::waiting::Home;
use runtime::{Part, SocketId};

#[cfg(feature = "simulation")]
use super::client::UNANSWERED_REQUESTS_MAX;
use super::client::UNWRITTEN_BYTES_MAX;
use super::client::{Client, Held, Suspension};
use super::io::{Action, ClientData};
#[cfg(feature = "simulation")]
use super::looks::Bound;
use super::request::{Kind, Outcome, ReplyTo, Request, RequestHead};
use super::settings::ShardSettings;
use super::transfers::Asked as FilesAsked;
use crate::directory::Directory;
use crate::resp::{Broadcast, Channels, ClientsAsk, ClusterView, Login, Session, SubscriberCounts, to_proto};
use crate::view::View;

/// Bytes of one client's input in one turn.
pub(super) struct Arrival {
    socket: SocketId,
    bytes: ArrivedBytes,
}

enum ArrivedBytes {
    /// Straight from the ring's buffer: nothing was left from before.
    Fresh(ClientData),
    /// In the client's own input, behind what was left from before.
    Kept,
    /// Taken out of there, and how much of it is done with.
    Taken(Vec<u8>, usize),
}

impl Arrival {
    fn bytes(&self) -> &[u8] {
        match &self.bytes {
            ArrivedBytes::Fresh(data) => data,
            ArrivedBytes::Kept => &[],
            ArrivedBytes::Taken(bytes, at) => &bytes[*at..],
        }
    }
}

/// All clients of a shard.
pub(super) struct Clients {
    shard: u16,
    directory: Arc<Directory>,
    view: View,
    deadline_us: u64,
    limits: Limits,
    /// By the socket's slot, which is dense.
    table: Vec<Option<Box<Client>>>,
    count: u64,
    /// All there ever were: their numbers.
    accepted: u64,
    /// What all clients have, as of their last flush.
    held: Held,
    /// Bytes of input that wait, of one client and of all, beyond which it is refused.
    pipeline_bytes_max: usize,
    input_bytes_max: usize,
    /// Clients that may have something to send or to read on.
    touched: Vec<usize>,
    /// Clients whose held-back input may go on.
    unblocked: Vec<usize>,
    /// Clients that had not logged in when they came, the oldest first.
    strangers: VecDeque<SocketId>,
    /// Some may have come before it was known that they must log in.
    is_unsettled: bool,
    /// Clients whose input waits until the shard has room for requests.
    starved: Vec<usize>,
    /// The node stops: nothing new is asked of groups.
    is_stopping: bool,
    /// This turn's arrivals.
    arrivals: Vec<Arrival>,
    /// One reply at a time is made here.
    scratch: Vec<u8>,
    /// One of them asked for snapshots of all groups of this node.
    wants_snapshots: bool,
    /// What they asked about snapshot files in this turn.
    asked: Vec<FilesAsked>,
    /// When this turn began.
    now: Time,
    blocking: blocking::Blocking,
    caches: caches::Caches,
    monitors: activity::Monitors,
    pause: Option<pausing::Pause>,
    /// Invalidations and lines of MONITOR, for connections that any shard may have.
    redirected: Vec<ClientsAsk>,
    exchanges: Vec<migrating::Exchange>,
    /// What the commands of suspended clients ask of groups next.
    steps: Vec<Request>,
    /// Who has subscribed to what.
    channels: Channels<SocketId>,
    /// What is to be told to the clients of all shards, and where the answers go.
    broadcasts: Vec<(Broadcast, ReplyTo)>,
    /// What they asked about connections in this turn, and where the answers go.
    clients_asked: Vec<(ClientsAsk, SocketId, u64)>,
}

impl Clients {
    pub(super) fn new(settings: &ShardSettings) -> Clients {
        let (pipeline_bytes_max, input_bytes_max) =
            input_limits(settings.memory_bytes, settings.directory.placement.shards);
        Clients {
            shard: settings.shard,
            directory: Arc::clone(&settings.directory),
            view: View::new(settings, pipeline_bytes_max as u64),
            deadline_us: settings.deadline_us,
            limits: Limits::default(),
            table: Vec::new(),
            count: 0,
            accepted: 0,
            held: Held::default(),
            pipeline_bytes_max,
            input_bytes_max,
            touched: Vec::new(),
            unblocked: Vec::new(),
            starved: Vec::new(),
            strangers: VecDeque::new(),
            is_unsettled: true,
            is_stopping: false,
            arrivals: Vec::new(),
            scratch: Vec::new(),
            wants_snapshots: false,
            asked: Vec::new(),
            now: Time(0),
            blocking: blocking::Blocking::new(Home {
                node: settings.directory.node.0.into(),
                shard: settings.shard,
                start: settings.seed,
            }),
            caches: caches::Caches::default(),
            monitors: activity::Monitors::default(),
            pause: None,
            redirected: Vec::new(),
            exchanges: Vec::new(),
            steps: Vec::new(),
            channels: Channels::default(),
            broadcasts: Vec::new(),
            clients_asked: Vec::new(),
        }
    }

    /// A client connected: from where, and at which address of this node.
    pub(super) fn accept(
        &mut self,
        now: Time,
        socket: SocketId,
        addresses: [SocketAddr; 2],
        actions: &mut Vec<Action>,
    ) {
        let slot = socket.slot() as usize;
        if self.table.len() <= slot {
            self.table.resize_with(slot + 1, || None);
        }
        self.directory.metrics(self.shard).connections_total.add(1);
        self.accepted += 1;
        let shards = u64::from(self.directory.placement.shards);
        let id = self.accepted * shards + u64::from(self.shard);
        let since = self.view.unix_time();
        let mut session = Session::new(id, addresses[0], addresses[1], since);
        self.directory.client_ids(id).insert(id);
        session.begin(self.view.setup());
        self.make_room_for(session.login, actions);
        let mut client = Box::new(Client::new(now, socket, session));
        let refusal = if self.is_stopping {
            Some(STOPPING)
        } else if client.session.login != Login::Missing
            && !self.directory.access.welcomes_without_login(addresses[0].ip())
        {
            Some(PROTECTED)
        } else {
            (self.count >= self.directory.clients_max()).then_some(TOO_MANY)
        };
        let is_welcome = refusal.is_none();
        match refusal {
            None => actions.push(Action::Receive { socket }),
            Some(words) => {
                self.directory.metrics(self.shard).rejected_total.add(1);
                client.turn_away(words);
            }
        }
        if client.session.login == Login::Missing {
            self.strangers.push_back(socket);
        }
        self.table[slot] = Some(client);
        self.count += 1;
        self.directory.metrics(self.shard).clients.set(self.count);
        if !is_welcome {
            self.touch(slot);
        }
    }

    /// Who has not logged in makes room for others, the oldest first: so strangers keep nobody out who knows the password.
    fn make_room_for(&mut self, login: Login, actions: &mut Vec<Action>) {
        let clients_max = self.directory.clients_max();
        let strangers_max = usize::try_from(clients_max / 2).unwrap_or(usize::MAX).clamp(1, STRANGERS_MAX);
        let is_stranger = login == Login::Missing;
        while self.count >= clients_max || is_stranger && self.strangers.len() >= strangers_max {
            let Some(oldest) = self.strangers.pop_front() else { return };
            if let Some(slot) = self.find(oldest).filter(|slot| self.is_stranger(*slot)) {
                self.close(slot, actions);
            }
        }
    }

    fn is_stranger(&self, slot: usize) -> bool {
        self.table[slot].as_ref().is_some_and(|client| client.session.login == Login::Missing)
    }

    /// It is known now what the cluster knew when this node started: who came before that may have to log in after all.
    fn settle_logins(&mut self) {
        if !self.is_unsettled || !self.directory.access.is_settled() {
            return;
        }
        self.is_unsettled = false;
        if self.directory.access.needs_login() {
            for client in
                self.table.iter_mut().flatten().filter(|client| client.session.login == Login::NotNeeded)
            {
                client.session.login = Login::Missing;
                self.strangers.push_back(client.socket);
            }
        }
    }

    /// Whether `socket` is a client's.
    pub(super) fn has(&self, socket: SocketId) -> bool {
        self.find(socket).is_some()
    }

    fn find(&self, socket: SocketId) -> Option<usize> {
        let slot = socket.slot() as usize;
        self.table.get(slot)?.as_ref().filter(|client| client.socket == socket).map(|_| slot)
    }

    /// Bytes arrived: they join what was left, or stay where they are until the turn ends.
    pub(super) fn take_data(&mut self, socket: SocketId, data: ClientData) {
        let Some(slot) = self.find(socket) else { return };
        self.directory.metrics(self.shard).received_bytes_total.add(data.len() as u64);
        let client = self.table[slot].as_mut().expect("just found");
        if client.closing {
            return; // what comes behind QUIT or an error is thrown away
        }
        let Some(arrival) = client.arrival else {
            client.arrival = Some(self.arrivals.len());
            let bytes = if client.input.is_empty() {
                ArrivedBytes::Fresh(data)
            } else {
                client.input.push(&data);
                ArrivedBytes::Kept
            };
            return self.arrivals.push(Arrival { socket, bytes });
        };
        let earlier = std::mem::replace(&mut self.arrivals[arrival].bytes, ArrivedBytes::Kept);
        if let ArrivedBytes::Fresh(first) = earlier {
            client.input.push(&first);
        }
        client.input.push(&data);
    }

    /// A send finished.
    pub(super) fn sent(&mut self, socket: SocketId, parts: Vec<Part>) {
        let Some(slot) = self.find(socket) else { return };
        let bytes = parts.iter().map(|part| part.bytes().len() as u64).sum();
        self.directory.metrics(self.shard).sent_bytes_total.add(bytes);
        self.table[slot].as_mut().expect("just found").sent(parts);
        self.touch(slot);
    }

    /// A client is gone, or (`orderly`) done sending: then what it asked for is still answered.
    pub(super) fn end(&mut self, socket: SocketId, orderly: bool, actions: &mut Vec<Action>) {
        let Some(slot) = self.find(socket) else { return };
        if orderly {
            let client = self.table[slot].as_mut().expect("just found");
            client.ended = true;
            client.waiter().into_iter().for_each(|number| self.advance_waiter(number));
            self.touch(slot);
        } else {
            self.close(slot, actions);
        }
    }

    /// The client has taken so many bytes since it connected.
    pub(super) fn has_taken(&mut self, now: Time, socket: SocketId, bytes: u64) {
        if let Some(slot) = self.find(socket) {
            self.table[slot].as_mut().expect("just found").has_taken(now, bytes);
        }
    }

    fn close(&mut self, slot: usize, actions: &mut Vec<Action>) {
        if let Some(mut client) = self.table[slot].take() {
            client.session.end().into_iter().for_each(|change| self.channels.change(client.socket, change));
            client.waiter().into_iter().for_each(|number| self.abandon(number, b""));
            self.untrack(client.session.id);
            self.directory.client_ids(client.session.id).remove(&client.session.id);
            self.set_monitor(slot, false);
            actions.push(Action::Close { socket: client.socket });
            self.held.change(client.counted, Held::default());
            self.count -= 1;
            self.directory.metrics(self.shard).clients.set(self.count);
        }
    }

    /// The turn's arrivals, with those whose input had been held back.
    pub(super) fn take_arrivals(&mut self) -> Vec<Arrival> {
        for slot in std::mem::take(&mut self.unblocked) {
            let Some(client) = self.table[slot].as_mut() else { continue };
            client.waits = false;
            if client.arrival.is_none() && client.can_go_on() {
                client.arrival = Some(self.arrivals.len());
                self.arrivals.push(Arrival { socket: client.socket, bytes: ArrivedBytes::Kept });
            }
        }
        let mut arrivals = std::mem::take(&mut self.arrivals);
        arrivals.retain_mut(|arrival| {
            let Some(slot) = self.find(arrival.socket) else { return false };
            let client = self.table[slot].as_mut().expect("just found");
            client.arrival = None;
            if let ArrivedBytes::Kept = arrival.bytes {
                let taken = if client.can_go_on() { client.input.take() } else { None };
                let Some((bytes, at)) = taken else {
                    self.touch(slot); // there may be enough of it to stop reading
                    return false;
                };
                arrival.bytes = ArrivedBytes::Taken(bytes, at);
            }
            true
        });
        arrivals
    }

    /// Keeps what was not understood yet for the next turn.
    pub(super) fn keep_rest(&mut self, arrivals: Vec<Arrival>, used: &[usize]) {
        for (arrival, used) in arrivals.into_iter().zip(used) {
            let Some(slot) = self.find(arrival.socket) else { continue };
            let client = self.table[slot].as_mut().expect("just found");
            let used = &client.resumes_at.take().unwrap_or(*used);
            match arrival.bytes {
                _ if client.closing => {}
                ArrivedBytes::Fresh(data) if *used < data.len() => client.input.push(&data[*used..]),
                ArrivedBytes::Taken(bytes, at) => client.input.put_back(bytes, at + used),
                ArrivedBytes::Fresh(_) | ArrivedBytes::Kept => {}
            }
        }
    }

    /// The answer to a request, or to a part of one.
    pub(super) fn answer(&mut self, socket: SocketId, reply: u64, part: u32, outcome: Outcome, bytes: &[u8]) {
        let Some(slot) = self.find(socket) else { return };
        let client = self.table[slot].as_mut().expect("just found");
        let bytes = match outcome {
            Outcome::Done => bytes,
            Outcome::NotLeader | Outcome::Refused => REFUSED,
            Outcome::Unknown => UNKNOWN,
            Outcome::NoSpace => NO_SPACE,
            Outcome::NotKnown => NOT_KNOWN,
            Outcome::Stopped => STOPPED,
            Outcome::Failed => FAILED,
            Outcome::Busy => BUSY,
            Outcome::Stopping => STOPPING,
        };
        match client.suspended.as_mut().filter(|(of, _)| *of == reply) {
            Some(&mut (_, Suspension::Blocked(number))) => return self.attempted(number, outcome, bytes),
            Some((_, Suspension::Migrating(migration))) => {
                let heard =
                    migration.take().and_then(|mut migration| Some((migration.hear(bytes)?, migration)));
                return heard.into_iter().for_each(|(step, migration)| self.migrate(slot, migration, step));
            }
            Some((_, Suspension::ChangingSetup)) => return self.setup_changed(slot, outcome, bytes),
            Some((_, Suspension::AwaitingSetup(reply))) => {
                let reply = std::mem::take(reply);
                return self.resume(slot, &reply);
            }
            None => client.answered(bytes.len()),
        }
        let unread_max = if self.held.unread_bytes > SHARD_UNREAD_BYTES_MAX {
            UNWRITTEN_BYTES_MAX
        } else {
            UNREAD_BYTES_MAX
        };
        let drop_it = bytes.len() > SMALL_REPLY_BYTES && client.unwritten() > unread_max;
        let bytes = if drop_it { UNREAD } else { bytes };
        let is_new_error = bytes.starts_with(b"-") && client.replies.is_open(reply);
        if part == ReplyTo::LOOKUP && outcome == Outcome::Done {
            let is_missing = u64::from(bytes == b"$-1\r\n");
            self.directory.metrics(self.shard).count_lookups(1 - is_missing, is_missing);
        }
        if part == ReplyTo::WHOLE || part == ReplyTo::LOOKUP {
            let proto = client.session.proto;
            client.fill(reply, |out| to_proto(bytes, proto, out));
        } else if let Some(place) = client.gathering.iter().position(|(of, _)| *of == reply) {
            let gather = &mut client.gathering[place].1;
            if gather.add(part as usize, bytes) {
                let (_, gather) = client.gathering.swap_remove(place);
                let (found, missed) = gather.lookups();
                self.directory.metrics(self.shard).count_lookups(found, missed);
                let proto = client.session.proto;
                client.fill(reply, |out| gather.finish(proto, out));
            }
        }
        if is_new_error && matches!(part, 0 | ReplyTo::WHOLE | ReplyTo::LOOKUP) {
            self.note_error(slot, reply, bytes);
        }
        self.touch(slot);
    }

    pub(super) fn set_time(&mut self, now: Time) {
        self.now = now;
    }

    /// Asks a group for a step of a suspended client's command.
    fn ask_group(&mut self, group: GroupId, kind: Kind, reply_to: ReplyTo, bytes: Vec<u8>) {
        let deadline = Time(self.now.0 + self.deadline_us);
        self.steps
            .push(Request { head: RequestHead { group, kind, reply_to, deadline, proxied: false }, bytes });
    }

    /// Ends the command of a suspended client with a group's reply.
    fn resume(&mut self, slot: usize, reply: &[u8]) {
        let Some(client) = &mut self.table[slot] else { return };
        let Some((place, _)) = client.suspended.take() else { return };
        let proto = client.session.proto;
        client.fill(place, |out| to_proto(reply, proto, out));
        if reply.starts_with(b"-") {
            self.note_error(slot, place, reply);
        }
        self.touch(slot);
    }

    /// What this node's replica of a group has for clients.
    pub(super) fn hear_notices(&mut self, group: GroupId, notices: &[Notice]) {
        let mut changed = std::collections::BTreeSet::new();
        for notice in notices {
            match notice {
                Notice::Waiter(waiter, news) => self.hear_news(*waiter, news),
                Notice::Restored => {
                    self.missed_news(group);
                    self.all_keys_changed();
                }
                Notice::Changed(key) => changed.extend([&key[..]]),
                Notice::AllChanged => self.all_keys_changed(),
                Notice::Calls(_) => {}
                Notice::Event { name, db, key } => {
                    for (channel, message) in self.view.setup().settings.events.messages(name, *db, key) {
                        self.hear(&Broadcast::Publish {
                            sort: redis::channels::Sort::Channel,
                            channel,
                            message: message.to_vec(),
                        });
                    }
                }
            }
        }
        self.keys_changed(&changed);
    }

    fn touch(&mut self, slot: usize) {
        if let Some(client) = self.table[slot].as_mut().filter(|client| !client.touched) {
            client.touched = true;
            self.touched.push(slot);
        }
    }

    /// Sends what is ready, reads on where there is room again, closes what is done.
    pub(super) fn flush(&mut self, now: Time, actions: &mut Vec<Action>) {
        for slot in std::mem::take(&mut self.touched) {
            let Some(client) = self.table[slot].as_mut() else { continue };
            client.touched = false;
            let input_bytes = client.input.len();
            let all_bytes = self.held.input_bytes - client.counted.input_bytes + input_bytes;
            if input_bytes > self.pipeline_bytes_max {
                client.end_with(&too_much_input("one connection", self.pipeline_bytes_max));
            } else if all_bytes > self.input_bytes_max && input_bytes > INPUT_BYTES_ALLOWED {
                client.end_with(&too_much_input("all connections of this port", self.input_bytes_max));
            }
            let socket = client.socket;
            while let Some((part, what)) = client.next_broadcast() {
                self.broadcasts.push((what, ReplyTo::Client { socket, slot: part, part: 0 }));
            }
            client.flush(now, actions);
            let held = client.held();
            self.held.change(std::mem::replace(&mut client.counted, held), held);
            if client.is_done() {
                self.finish_or_close(slot, now, actions);
            } else if client.can_go_on() && !client.waits {
                client.waits = true;
                self.starved.push(slot);
            }
        }
        if self.room().0 > 0 {
            self.unblocked.append(&mut self.starved);
        }
    }

    /// Everything that a client was owed is sent, and its connection ends: at once, or when it has read why.
    fn finish_or_close(&mut self, slot: usize, now: Time, actions: &mut Vec<Action>) {
        let Some(client) = self.table[slot].as_mut() else { return };
        if client.lingers && !client.ended {
            client.finish(now, actions);
        } else {
            self.close(slot, actions);
        }
    }

    /// How many requests, and large ones by their bytes, may be taken before others are answered.
    fn room(&self) -> (usize, usize) {
        let bytes = SHARD_REQUEST_BYTES_MAX.saturating_sub(self.held.request_bytes);
        let requests = if bytes == 0 { 0 } else { SHARD_REQUESTS_MAX.saturating_sub(self.held.requests) };
        (requests, bytes)
    }

    /// The node stops: nothing new is asked of groups.
    pub(super) fn begin_stop(&mut self) {
        self.is_stopping = true;
        self.end_pause_if_due();
        self.advance_waiters();
    }

    /// Whether some client waits for an answer, or for the rest of one.
    pub(super) fn owe_answers(&self) -> bool {
        self.table.iter().flatten().any(|client| !client.is_owed_nothing() || client.can_go_on())
    }

    /// Whether somebody is connected.
    pub(super) fn are_there(&self) -> bool {
        self.count > 0
    }

    /// Answers, with "unknown", what nobody will answer any more.
    pub(super) fn give_up(&mut self) {
        for slot in 0..self.table.len() {
            let Some(client) = self.table[slot].as_mut() else { continue };
            if !client.replies.is_empty() {
                client.suspended = None;
                client.replies.fill_all(UNKNOWN, &mut client.out);
                self.touch(slot);
            }
        }
    }

    /// Tells all clients that nothing more comes.
    pub(super) fn finish(&mut self, now: Time, actions: &mut Vec<Action>) {
        for client in self.table.iter_mut().flatten() {
            client.end_with(&[]);
            client.finish(now, actions);
        }
    }

    /// Closes all connections.
    pub(super) fn close_all(&mut self, actions: &mut Vec<Action>) {
        (0..self.table.len()).for_each(|slot| self.close(slot, actions));
    }

    /// Looks after clients that do not read their replies, and disconnects those that have not for too long.
    pub(super) fn tick(&mut self, now: Time, actions: &mut Vec<Action>) {
        self.settle_logins();
        self.advance_waiters();
        self.take_exchanges();
        self.end_pause_if_due();
        let needs_login = self.directory.access.needs_login();
        for slot in 0..self.table.len() {
            let Some(client) = self.table[slot].as_mut() else { continue };
            if needs_login && client.is_late_to_log_in(now) {
                client.end_with(NO_LOGIN);
                self.touch(slot);
            } else if let Some(why) = client.is_stuck(now) {
                tracing::warn!(address = %client.session.address, "closing the connection of a client: {why}");
                self.close(slot, actions);
            } else if client.tick(now, actions) {
                self.touch(slot);
            }
        }
    }

    /// How full what has a limit is.
    #[cfg(feature = "simulation")]
    pub(super) fn bounds(&self, bounds: &mut Vec<Bound>) {
        let clients = || self.table.iter().flatten();
        let most = |count: fn(&Client) -> usize| clients().map(|client| count(client)).max().unwrap_or(0);
        // One answer may be above what makes the next ones be dropped.
        let answer_max = raft::COMMAND_BYTES_MAX;
        let input_max = Limits::default().command_bytes_max as usize;
        bounds.extend([
            Bound::new("requests of a client", most(|client| client.replies.len()), UNANSWERED_REQUESTS_MAX),
            Bound::new("unread bytes of a client", most(Client::unwritten), UNREAD_BYTES_MAX + answer_max),
            Bound::new(
                "unread bytes of all clients",
                self.held.unread_bytes,
                SHARD_UNREAD_BYTES_MAX + UNREAD_BYTES_MAX,
            ),
            Bound::new(
                "input of a client",
                most(|client| client.input.len()),
                input_max + self.pipeline_bytes_max,
            ),
            Bound::new(
                "requests of all clients",
                self.held.requests,
                SHARD_REQUESTS_MAX + UNANSWERED_REQUESTS_MAX,
            ),
        ]);
    }

    /// Whether a client has asked for snapshots since this was asked.
    pub(super) fn take_wants_snapshots(&mut self) -> bool {
        std::mem::take(&mut self.wants_snapshots)
    }

    /// What clients asked about snapshot files since this was asked.
    pub(super) fn take_asked(&mut self) -> Vec<FilesAsked> {
        std::mem::take(&mut self.asked)
    }

    pub(super) fn take_clients_asked(&mut self) -> Vec<(ClientsAsk, SocketId, u64)> {
        std::mem::take(&mut self.clients_asked)
    }

    pub(super) fn take_redirected(&mut self) -> Vec<ClientsAsk> {
        std::mem::take(&mut self.redirected)
    }

    pub(super) fn take_broadcasts(&mut self) -> Vec<(Broadcast, ReplyTo)> {
        std::mem::take(&mut self.broadcasts)
    }

    /// Clients are told something, if they have subscribed to it, or are asked about that.
    pub(super) fn hear(&mut self, what: &Broadcast) -> SubscriberCounts {
        match what {
            Broadcast::Pause { ms, holds_reads } => self.pause(*ms, *holds_reads),
            Broadcast::Denied(denied) if self.shard == 0 => {
                self.directory.journal().note_denial(
                    &self.view.setup().settings,
                    self.view.unix_time(),
                    denied.clone(),
                    None,
                );
            }
            _ => {}
        }
        let Broadcast::Publish { sort, channel, message } = what else { return self.channels.answer(what) };
        let receivers = self.channels.receivers(*sort, channel);
        let receivers: Vec<(Option<Vec<u8>>, SocketId)> =
            receivers.map(|(pattern, socket)| (pattern.map(<[u8]>::to_vec), socket)).collect();
        for (pattern, socket) in &receivers {
            let Some(slot) = self.find(*socket) else { continue };
            let client = self.table[slot].as_mut().expect("just found");
            self.scratch.clear();
            let proto = client.session.proto;
            redis::channels::message(*sort, pattern.as_deref(), channel, message, proto, &mut self.scratch);
            client.tell(&self.scratch);
            self.touch(slot);
        }
        SubscriberCounts::received(receivers.len() as u64)
    }

    /// Answers, as RESP, what is asked of the clients of this shard.
    pub(super) fn asked(&mut self, ask: &ClientsAsk, asker: ReplyTo, actions: &mut Vec<Action>) -> Vec<u8> {
        let now = self.view.unix_time();
        let filter = match ask {
            ClientsAsk::List(filter)
            | ClientsAsk::Kill(filter)
            | ClientsAsk::Unblock(filter, _)
            | ClientsAsk::Invalidate(filter, _) => filter,
            ClientsAsk::Monitor(lines) => {
                self.tell_monitors(lines);
                return Vec::new();
            }
        };
        let is_taken = |client: &Client| !client.closing && filter.takes(&client.session, now);
        let taken =
            self.table.iter().enumerate().filter_map(|(slot, client)| Some((slot, client.as_deref()?)));
        let mut taken: Vec<usize> =
            taken.filter(|(_, client)| is_taken(client)).map(|(slot, _)| slot).collect();
        let mut answer = Vec::new();
        if let ClientsAsk::List(_) = ask {
            for client in self.table.iter_mut().flatten() {
                client.session.is_blocked = client.is_paused || client.waiter().is_some();
            }
            let lines = taken.iter().filter_map(|slot| self.table[*slot].as_ref());
            let lines: String = lines.map(|client| redis::client_line(&client.session, now)).collect();
            net::resp::reply::bulk(&mut answer, lines.as_bytes());
            return answer;
        }
        match ask {
            ClientsAsk::Unblock(_, reply) => taken.retain(|slot| self.unblock(*slot, reply)),
            ClientsAsk::Invalidate(_, keys) => {
                taken.iter().for_each(|slot| self.tell_invalidation(*slot, keys.as_deref()))
            }
            _ => {}
        }
        net::resp::reply::integer(&mut answer, i64::try_from(taken.len()).unwrap_or(i64::MAX));
        for slot in taken.into_iter().filter(|_| matches!(ask, ClientsAsk::Kill(_))) {
            let client = self.table[slot].as_mut().expect("just seen");
            match asker {
                // Who ends itself is told so first.
                ReplyTo::Client { socket, .. } if socket == client.socket => client.closing = true,
                _ => self.close(slot, actions),
            }
        }
        answer
    }

    /// What is owed to clients.
    #[cfg(feature = "simulation")]
    pub(super) fn leftovers(&self, left: &mut Vec<(&'static str, usize)>) {
        let clients = || self.table.iter().flatten();
        left.extend([
            ("replies to clients", clients().map(|client| client.replies.len()).sum()),
            ("parts of replies to clients", clients().map(|client| client.gathering.len()).sum()),
            ("unread bytes of clients", clients().map(|client| client.unwritten()).sum()),
            ("unread bytes counted", self.held.unread_bytes),
            ("large requests counted", self.held.request_bytes),
        ]);
    }

    /// True when input that waited can go on at once.
    pub(super) fn has_more(&self) -> bool {
        !self.unblocked.is_empty()
            || !self.broadcasts.is_empty()
            || !self.steps.is_empty()
            || !self.redirected.is_empty()
    }
}

/// Surely not applied; Redis Cluster's word for "no leader now", which clients know to try again.
const REFUSED: &[u8] =
    b"-CLUSTERDOWN no leader for this slot was found in time; nothing was applied, try again\r\n";

/// Surely not applied. A word of its own, as no election helps: somebody must make room.
const NO_SPACE: &[u8] =
    b"-NOSPACE the disk of this slot's leader is full, or its log is at its cap: the command was not \
applied; reads go on, writes too once there is room\r\n";

/// Surely not applied. Written by a client of a newer version, on a node of an older one.
const NOT_KNOWN: &[u8] =
    b"-ERR the node that leads this slot does not know the command, which was not applied: update the node\r\n";

/// Surely not applied: no node can serve the group.
const STOPPED: &[u8] =
    b"-CLUSTERDOWN the group of this slot has stopped on all nodes: `ringraft status` says why; nothing was applied\r\n";

/// Of a read.
const FAILED: &[u8] = b"-ERR the state machine panicked at this query; nothing was changed\r\n";

/// Surely not applied: the leader is there, and has more to do than it can in time.
const BUSY: &[u8] =
    b"-TRYAGAIN more requests wait for this slot's leader than it took in time; nothing was applied, try again\r\n";

/// Surely not applied. Another node takes it.
const STOPPING: &[u8] = b"-CLUSTERDOWN this node stops; nothing was applied, try again at another node\r\n";

/// Redis's words, as far as clients look for them.
const PROTECTED: &[u8] = b"-DENIED Redis is running in protected mode because no password is set for the default user: only connections \
from this machine are accepted. Set a password from there, with CONFIG SET requirepass or --password, or start the node with \
--insecure if everybody who reaches it may read and write\r\n";

/// Known clients need their place.
const NO_LOGIN: &[u8] = b"-NOAUTH nobody has logged in on this connection in 30 seconds: it ends\r\n";

/// Connections on which nobody has logged in, at most, on each shard.
const STRANGERS_MAX: usize = 1024;

/// As Redis says it.
const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";

/// May be applied; a word no client library repeats blindly.
const UNKNOWN: &[u8] = b"-TIMEOUT outcome unknown: the command may or may not have been applied\r\n";

/// Replies are left unread, and there is no more room for large ones.
const UNREAD: &[u8] = b"-TIMEOUT outcome unknown: too many replies on this connection are unread\r\n";

/// Bytes that one connection may leave unread; [`super::client`] sees to it that only those reach it that ask for large
/// values faster than they read. Beyond it large replies are dropped.
const UNREAD_BYTES_MAX: usize = 64 << 20;

/// Bytes that all connections of a shard may leave unread together; beyond it each may have what lets it ask at all.
const SHARD_UNREAD_BYTES_MAX: usize = 256 << 20;

/// A reply up to this size is never dropped.
const SMALL_REPLY_BYTES: usize = 4 << 10;

/// Requests of all connections of a shard that may be unanswered; further ones wait unread.
const SHARD_REQUESTS_MAX: usize = 64 << 10;

/// Bytes of the large ones among them, but for the last: a few times what a disk writes in the time that an answer takes.
const SHARD_REQUEST_BYTES_MAX: usize = 8 << 20;

/// A connection with less input than this is not refused because others have much.
const INPUT_BYTES_ALLOWED: usize = 4 << 20;

/// Input of one connection that may wait, at most: more than clients send in one pipeline, and half of what Redis takes.
const PIPELINE_BYTES_MAX: u64 = 512 << 20;

/// Bytes of input that may wait on one connection, and on all of a shard: an eighth of the memory for one, a quarter for all shards.
fn input_limits(memory_bytes: u64, shards: u16) -> (usize, usize) {
    let of_one = (memory_bytes / 8).min(PIPELINE_BYTES_MAX);
    let of_all = (memory_bytes / 4 / u64::from(shards.max(1))).max(of_one);
    (usize::try_from(of_one).unwrap_or(usize::MAX), usize::try_from(of_all).unwrap_or(usize::MAX))
}

/// Who sends on and on without reading a reply is told so behind the replies before.
fn too_much_input(on: &str, bytes_max: usize) -> Vec<u8> {
    let mut error = Vec::new();
    let mib = bytes_max >> 20;
    net::resp::reply::error(
        &mut error,
        format_args!(
            "ERR more than {mib} MiB of commands wait on {on}, as replies are not read: this one and those behind it were not \
applied, and the connection ends; read replies while you send"
        ),
    );
    error
}

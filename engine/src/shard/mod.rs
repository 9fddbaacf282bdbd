//! A shard: one core's parts, stepped one turn at a time.
//!
//! | part | owns | may call |
//! |---|---|---|
//! | [`clients`] | connections, from bytes to requests and from answers to replies | |
//! | [`log`] | the log of all groups | |
//! | [`peers`] | links to other nodes, heartbeats, the agreed time | log |
//! | [`groups`] | replicas and the requests that wait for them | log, peers |
//! | [`store`] | checkpoints, the block cache, snapshot transfers | log, peers, groups |
//! | [`members`] | bootstrap, changes of membership, the feature level | log, peers, groups |
//!
//! A part is handed the parts that it may call. What goes the other way is an output, which this file routes.
//! A turn never awaits: time, network and the results of the disk come in as values.

mod admission;
mod answers;
mod background;
mod calls;
mod clients;
pub(crate) mod clock;
pub(crate) mod control;
pub(crate) mod driver;
#[cfg(test)]
mod fixtures;
pub(crate) mod groups;
#[cfg(feature = "simulation")]
pub(crate) mod inspection;
pub(crate) mod io;
mod log;
mod members;
mod mesh;
pub(crate) mod message;
pub(crate) mod opening;
mod pacer;
pub(crate) mod peers;
pub(crate) mod request;
pub(crate) mod settings;
mod stopping;
pub(crate) mod store;
#[cfg(test)]
mod tests;
mod turn;

use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use net::link::{PeerShard, Received};
use raft::{GroupId, Time};
use redis::notice::Notice;
use runtime::{Disk, SocketId};
use snapshot::Pause;

use crate::fatal::Fatal;
use crate::health::Doing;
use crate::level::Level;
use crate::members::Members;
use crate::resp::{Broadcast, ClientsAsk, Redirect, SubscriberCounts};
use crate::state_machine::Factory;
use crate::wire::Beat;
use admission::Deferred;
use background::{Background, Job};
use calls::Calls;
use clients::{Clients, FilesRequest};
use groups::{Groups, Incoming, Output, Replica};
use io::{Action, Dialer, Input};
use log::{LogJob, ShardLog};
use members::Membership;
use message::ShardMessage;
use opening::Opened;
use pacer::Pacer;
use peers::{LinkEvent, Peers, Reach, WallClock};
use request::{Kind, Outcome, ReplyTo, Request, RequestBody, RequestHead, Requests, Unanswered};
use settings::ShardSettings;
use stopping::{PlannedStop, StopStep};
use store::{Store, StoreJob};
use turn::{Clock, Turn};

/// The time between two heartbeats. They fall on its multiples, so that an idle shard wakes once for everything.
const HEARTBEAT_INTERVAL_US: u64 = 100_000;

/// One shard of one node.
pub(crate) struct Shard<D: Disk> {
    clients: Clients,
    peers: Peers,
    pub(crate) groups: Groups,
    pub(crate) log: ShardLog<D>,
    store: Store<D>,
    members: Membership,

    turn: Turn,
    calls: Calls,
    deferred: Deferred,
    background: Background<Finished<D>>,
    next_heartbeat: Time,
    stop: Option<PlannedStop>,
    is_stopped: bool,
}

/// The result of a background job.
enum Finished<D: Disk> {
    Log(LogJob<D>),
    Store(StoreJob<D>),
}

impl<D: Disk> Shard<D> {
    /// A shard over its recovered log and checkpoints. Its groups start when the cluster has formed.
    pub(crate) fn new(
        now: Time,
        settings: ShardSettings,
        factory: Factory,
        opened: Opened<D>,
        wake: Rc<dyn Fn()>,
        pause: Pause,
        (clock, wall_ms): (Clock, WallClock),
    ) -> Shard<D> {
        let Opened { log, disk, mut loader, groups, .. } = opened;
        loader.pause = pause;
        let pacer = Pacer::new(now, &settings.options, Rc::clone(&loader.hurries));
        let turn = Turn::new(now, settings, clock, pacer, loader.cache.lookups().clone());
        let background = Background::new(wake);
        let log = ShardLog::new(now, log, disk.clone(), background.spawner().map(Finished::Log));
        let mut shard = Shard {
            clients: Clients::new(&turn.settings),
            peers: Peers::new(&turn.settings, wall_ms),
            groups: Groups::new(&turn.settings, factory, groups),
            store: Store::new(&turn, &log, (disk, loader), &background.spawner().map(Finished::Store)),
            log,
            members: Membership::new(&turn),
            turn,
            calls: Calls::default(),
            deferred: Deferred::default(),
            background,
            next_heartbeat: now,
            stop: None,
            is_stopped: false,
        };
        shard.members.start(&mut shard.turn, &mut shard.log, &mut shard.peers, &mut shard.groups);
        shard
    }

    /// One turn: everything that has arrived, then everything that follows from it.
    ///
    /// # Errors
    /// [`Fatal`]: the node must end. Nothing after the last durable batch was acknowledged.
    pub(crate) fn turn(
        &mut self,
        now: Time,
        inputs: &mut Vec<Input>,
        messages: &mut Vec<ShardMessage>,
    ) -> Result<(), Fatal> {
        self.turn.begin(now);
        self.clients.set_time(now);
        self.log.note_time(now);
        // The disk's results come first: durable batches commit entries and make room for new ones.
        self.complete()?;
        // Paused work goes on before requests arrive, so that they meet a free replica when it ends.
        if self.groups.is_any_busy() {
            self.resume();
        }
        // Peers come before clients: their messages say who leads, and so where a request goes.
        let admits_clients = self.receive(inputs);
        let has_requests = self.dispatch(messages, admits_clients);
        // Timers come after all input: a message that has arrived must not count as silence.
        self.tick();
        // Background work is paced by this turn's load. Its records still join this turn's batch.
        self.schedule(has_requests);
        // All records of all groups are known now. They share one write and one sync.
        self.persist()?;
        // Applying runs while the disk writes.
        self.apply()?;
        // Sending is last: one frame for each peer and one send for each client carry the whole turn.
        self.send();
        Ok(())
    }

    // ---- Phase 1: complete

    /// Takes in durable batches, entries that were read back, and the results of background jobs.
    fn complete(&mut self) -> Result<(), Fatal> {
        if self.log.poll_durable(self.turn.shard)? {
            self.groups.take_durable(&mut self.log);
            self.route_outputs();
            self.store.take_durable(&self.turn, &self.log, &mut self.groups);
        }
        for loaded in self.log.take_loaded() {
            self.groups.take_loaded(&mut self.turn, &mut self.log, &mut self.peers, loaded);
            self.route_outputs();
        }
        for result in self.background.take_results() {
            let Shard { turn, log, peers, groups, store, .. } = self;
            match result {
                Finished::Log(job) => {
                    log.finish_job(turn, job).into_iter().for_each(|damage| groups.heal(turn, log, damage))
                }
                Finished::Store(job) => store.finish_job(turn, log, peers, groups, job),
            }
            self.route_outputs();
        }
        Ok(())
    }

    /// Runs a slice of the paused long work. A replica whose work ends may flush before it begins more.
    fn resume(&mut self) {
        let Shard { turn, log, peers, groups, store, .. } = self;
        if let Some(applied_bytes) = groups.resume_tasks(turn, log, peers) {
            store.count_applied(applied_bytes);
            self.route_outputs();
            self.schedule(true);
        }
        self.turn.pulse.begin_turn();
        self.turn.health().does(Doing::Turn);
    }

    // ---- Phase 2: receive

    /// Gives each socket event to its part. Peers' frames take effect at once; clients' bytes wait for
    /// [`Shard::dispatch`]. Returns whether this turn admits clients.
    fn receive(&mut self, inputs: &mut Vec<Input>) -> bool {
        let now = self.turn.now;
        let is_admitting = self.turn.pacer.admits_clients(now);
        let admits_clients = is_admitting && !self.members.awaits_level(&self.turn);
        if is_admitting {
            self.dispatch_deferred();
        }
        let deferred = if admits_clients { self.clients.take_deferred() } else { Vec::new() };
        for input in deferred.into_iter().chain(inputs.drain(..)) {
            let Shard { turn, clients, peers, store, .. } = self;
            if !admits_clients
                && let Input::ClientData { socket, .. } | Input::Ended { socket, .. } = &input
                && clients.has_socket(*socket)
            {
                clients.defer(input);
                continue;
            }
            let Some(input) = store.take_input(now, input, peers.local()) else { continue };
            match input {
                Input::ClientAccepted { socket, address, local_address } => {
                    clients.accept(now, socket, [address, local_address], &mut turn.actions)
                }
                Input::ClientData { socket, data } => clients.on_data(socket, data),
                Input::Taken { socket, bytes } => clients.on_taken(now, socket, bytes),
                Input::Sent { socket, parts } if clients.has_socket(socket) => clients.on_sent(socket, parts),
                Input::Ended { socket, orderly } if clients.has_socket(socket) => {
                    clients.on_ended(socket, orderly, &mut turn.actions)
                }
                Input::PeerAccepted { socket } => peers.accept(now, socket, &mut turn.actions),
                Input::Connected { socket } => peers.connected(now, socket),
                Input::NotConnected { socket, reason } => peers.not_connected(now, socket, reason),
                Input::Sent { socket, .. } => peers.sent(now, socket),
                Input::Ended { socket, .. } => peers.ended(now, socket),
                Input::PeerData { socket, buffer, filled } => peers
                    .take_data(now, socket, buffer, filled)
                    .into_iter()
                    .for_each(|link| self.read_link(link)),
            }
        }
        self.follow_links();
        admits_clients
    }

    /// Gives the groups the requests that have waited for admission.
    fn dispatch_deferred(&mut self) {
        let deferred = self.deferred.take();
        if !deferred.is_empty() {
            let mut requests = Requests::default();
            deferred
                .iter()
                .for_each(|request| requests.push(request.head, RequestBody::Bytes(&request.bytes)));
            self.groups.dispatch(&mut self.turn, &mut self.log, &mut self.peers, &requests);
            self.route_outputs();
        }
    }

    /// Takes all whole frames of a link. A link that sends nonsense is closed.
    fn read_link(&mut self, number: usize) {
        let now = self.turn.now;
        let (peer, mut link) = self.peers.take_out(number);
        let mut is_sound = link
            .identity()
            .is_none_or(|peer| self.members.prepare_for(&self.turn, Level(peer.format_version)));
        while is_sound && let Some(received) = link.next(now) {
            self.peers.confirm_link(number);
            match received {
                Received::Frame(frame) => is_sound = self.take_frame(number, peer, frame.body, frame.tail),
                Received::Forming(message) => self.members.take_forming(now, &self.peers, peer.node, message),
            }
        }
        if !is_sound {
            tracing::warn!(node = %peer.node, "closing the link");
            if let Some(socket) = link.socket() {
                self.turn.actions.push(Action::Close { socket });
                link.closed(now, socket);
            }
        }
        self.peers.put_back(number, link);
    }

    /// Takes a frame's heartbeat, Raft messages, answers and requests, in this order. False: it is malformed.
    fn take_frame(&mut self, link: usize, peer: PeerShard, body: &[u8], tail: &[u8]) -> bool {
        let Some(frame) = peers::open_frame(body, tail) else {
            tracing::warn!(node = %peer.node, "a frame contradicts itself");
            return false;
        };
        let (now, was_lost) = (self.turn.now, self.peers.is_lost(link));
        if frame.beat.is_some_and(|beat| self.peers.take_heartbeat(link, now, beat)) {
            self.peer_is_lost(link);
        }
        let is_sender_lost = self.peers.is_lost(link);
        if was_lost && !is_sender_lost {
            self.link_is_up(link);
        }
        for (message, range, configs) in frame.messages {
            let incoming =
                Incoming { from: peer.node, message, entries: &tail[range], configs, is_sender_lost };
            self.groups.step(now, &mut self.log, incoming, |log| self.store.lag(log).is_crowded);
            self.route_outputs();
        }
        self.peers.note_answers(now, link, frame.replies.iter().map(|(_, _, range)| range.len()).sum());
        for (sequence, outcome, range) in frame.replies {
            if let Some(answered) =
                self.peers.take_reply(&mut self.turn, link, sequence, outcome, &tail[range])
            {
                self.groups.take_reply(&mut self.turn, peer.node, answered);
            }
        }
        let mut requests = Requests::default();
        for (call, range) in frame.calls {
            let head = RequestHead::proxied(call, peer, now);
            if admission::must_wait(&self.turn, &head) {
                self.deferred.push(Request { head, bytes: tail[range].to_vec() });
            } else if head.kind != Kind::Node {
                requests.push(head, RequestBody::Bytes(&tail[range]));
            } else if let Some(group) =
                self.peers.take_busy(&mut self.turn, head.reply_to, &tail[range.clone()])
            {
                self.groups.take_busy_leader(&self.turn, group);
            } else if let Some(what) = self.peers.answer_question(&mut self.turn, head.reply_to, &tail[range])
            {
                self.broadcast(&Arc::new(what), Reach { shards: true, nodes: false }, head.reply_to);
            }
        }
        self.groups.dispatch(&mut self.turn, &mut self.log, &mut self.peers, &requests);
        self.route_outputs();
        true
    }

    /// Turns the links' outputs into socket actions, and routes their events.
    fn follow_links(&mut self) {
        loop {
            self.members.form(&mut self.turn, &mut self.log, &mut self.peers, &mut self.groups);
            let events = self.peers.carry_out(self.turn.now, &mut self.turn.actions);
            if events.is_empty() {
                return;
            }
            events.into_iter().for_each(|event| self.route_link_event(event));
        }
    }

    fn route_link_event(&mut self, event: LinkEvent) {
        let Shard { turn, peers, store, members, .. } = self;
        match event {
            LinkEvent::Up { link, has_restarted } => {
                self.link_is_up(link);
                if has_restarted {
                    self.peer_is_lost(link);
                }
            }
            LinkEvent::Down { link } => {
                let (peer, unanswered) = (peers.peer(link), peers.clear_link(link));
                self.take_unanswered(unanswered);
                self.groups.for_link(&self.peers, link, |raft| raft.unreachable(peer.node));
                if peer.shard == 0 {
                    self.members.disconnected(peer.node);
                }
            }
            LinkEvent::Read { link } => self.read_link(link),
            LinkEvent::Snapshot(greeted)
                if members.prepare_for(turn, Level(greeted.hello.caller.format_version)) =>
            {
                store.accept_sender(turn, *greeted, peers.local())
            }
            LinkEvent::Snapshot(greeted) => turn.actions.push(Action::Close { socket: greeted.socket }),
            LinkEvent::NoMember { reason } => members::end_membership(turn, reason),
            LinkEvent::Forming { node, incarnation } => members.connected(turn.now, node, incarnation),
        }
    }

    /// Has the groups of a link send what they held back.
    fn link_is_up(&mut self, link: usize) {
        self.peers.ask_clock_soon(link);
        self.groups.mark_link_dirty(&self.peers, link);
    }

    /// A link's peer is silent, unhealthy or has restarted. Groups that rest on it wake, and its requests are given
    /// up, so that their routes can turn to new leaders.
    fn peer_is_lost(&mut self, link: usize) {
        let (node, now) = (self.peers.peer(link).node, self.turn.now);
        tracing::info!(%node, link, "a peer's shard is lost");
        let unanswered = self.peers.give_up(link);
        self.take_unanswered(unanswered);
        self.groups.for_link(&self.peers, link, |raft| raft.peer_lost(now, node));
    }

    fn take_unanswered(&mut self, requests: Vec<Unanswered>) {
        for request in requests {
            if self.peers.end_question(&mut self.turn, &request.0, Outcome::Unknown, &[]) {
                self.groups.take_unanswered(&mut self.turn, request);
            }
        }
    }

    // ---- Phase 3: dispatch

    /// Makes requests of other threads' messages and of the clients' bytes, and gives them to the groups. Returns
    /// whether there were any.
    fn dispatch(&mut self, messages: &mut Vec<ShardMessage>, admits_clients: bool) -> bool {
        self.groups.wake_held();
        let arrivals = if admits_clients { self.clients.take_arrivals() } else { Vec::new() };
        let mut from_threads: Vec<Request> =
            messages.drain(..).filter_map(|message| self.take_message(message)).collect();
        let waiting = from_threads.extract_if(.., |request| admission::must_wait(&self.turn, &request.head));
        waiting.for_each(|request| self.deferred.push(request));
        let has_requests = !arrivals.is_empty() || !from_threads.is_empty();
        let Shard { turn, clients, log, peers, groups, calls, .. } = self;
        let parsed = clients.parse(&arrivals);
        {
            // Requests borrow the bytes that they came in, until they are copied into the log's batch.
            let (quoted, mut requests) = (parsed.quoted(), Requests::default());
            from_threads
                .iter()
                .for_each(|request| requests.push(request.head, RequestBody::Bytes(&request.bytes)));
            clients.plan(turn.now, &parsed, &quoted, &mut requests);
            groups.dispatch(turn, log, peers, &requests);
        }
        from_threads.into_iter().for_each(|request| calls.reuse_buffer(request));
        let used = parsed.into_used();
        clients.keep_unparsed(arrivals, &used);
        groups.propose_overdue_times(turn, log, peers);
        self.route_outputs();
        self.route_client_outputs();
        has_requests
    }

    /// Routes a message of another thread. A request for a group is returned.
    fn take_message(&mut self, message: ShardMessage) -> Option<Request> {
        let Shard { turn, log, peers, groups, store, members, .. } = self;
        match message {
            ShardMessage::Request { head, bytes } => return Some(Request { head, bytes }),
            ShardMessage::Call { group, kind, deadline, bytes, completer } => {
                let reply_to = ReplyTo::Handle { call: self.calls.open(completer, bytes.len()) };
                return Some(Request {
                    head: RequestHead { group, kind, reply_to, deadline, proxied: false },
                    bytes,
                });
            }
            ShardMessage::Reply { socket, reply, part, outcome, bytes } => {
                turn.answers.push_bytes(ReplyTo::Client { socket, reply, part }, outcome, bytes.into());
            }
            ShardMessage::Clients { ask, reply_to } => self.ask_clients(&ask, reply_to),
            ShardMessage::Notices { group, notices } => self.clients.on_notices(group, &notices),
            ShardMessage::Broadcast { what, also_nodes, reply_to } => {
                self.broadcast(&what, Reach { shards: false, nodes: also_nodes }, reply_to)
            }
            ShardMessage::Counts { number, bytes } => peers.add_counts(turn, number, &bytes),
            ShardMessage::Files { ask, client, reply_to } => {
                store.answer_backup(turn, groups, ask, client, reply_to)
            }
            ShardMessage::TakeSnapshots => store.checkpoint_all(turn, log, groups),
            ShardMessage::Mesh(shards) => {
                turn.mesh.connect(shards);
                members.sync_shards(turn, log, peers, groups);
            }
            ShardMessage::Formed(record) => members.take_formed(turn, log, peers, groups, &record),
            ShardMessage::Members(new) => self.adopt_members(new),
            ShardMessage::Shutdown => self.begin_stop(),
            ShardMessage::Connection(connection) => drop(connection), // the driver takes these
        }
        None
    }

    /// Routes what clients ask of others than groups: of the store, of all connections, of all nodes.
    fn route_client_outputs(&mut self) {
        let Shard { turn, clients, log, groups, store, .. } = self;
        let me = turn.shard;
        if clients.take_snapshot_request() {
            store.checkpoint_all(turn, log, groups);
            turn.mesh.others(me).for_each(|shard| turn.mesh.ask_for_snapshots(shard));
        }
        for FilesRequest { socket, reply, ask } in clients.take_files_requests() {
            let (owner, client, part) =
                (turn.directory.placement.shard_of(ask.group()), (me, socket), ReplyTo::WHOLE);
            if owner == me {
                store.answer_backup(turn, groups, ask, client, ReplyTo::Client { socket, reply, part });
            } else {
                let reply_to = ReplyTo::Mesh { shard: me, socket, reply, part };
                turn.mesh.send(owner, ShardMessage::Files { ask, client, reply_to });
            }
        }
        for ask in self.clients.take_forwarded() {
            self.ask_clients(&ask, ReplyTo::Nobody);
            self.turn
                .mesh
                .send_to_others(me, || ShardMessage::Clients { ask: ask.clone(), reply_to: ReplyTo::Nobody });
        }
        for (ask, socket, reply) in self.clients.take_clients_asks() {
            for shard in 0..self.turn.directory.placement.shards {
                let part = u32::from(shard);
                if shard == me {
                    self.ask_clients(&ask, ReplyTo::Client { socket, reply, part });
                } else {
                    let reply_to = ReplyTo::Mesh { shard: me, socket, reply, part };
                    self.turn.mesh.send(shard, ShardMessage::Clients { ask: ask.clone(), reply_to });
                }
            }
        }
        for (what, reply_to) in self.clients.take_broadcasts() {
            self.broadcast(&Arc::new(what), Reach::EVERYWHERE, reply_to);
        }
    }

    fn ask_clients(&mut self, ask: &ClientsAsk, reply_to: ReplyTo) {
        let answer = self.clients.on_clients_ask(ask, reply_to, &mut self.turn.actions);
        self.turn.answers.push(reply_to, Outcome::Done, |out| out.extend_from_slice(&answer));
    }

    /// Tells this shard's clients, and all others within `reach`.
    fn broadcast(&mut self, what: &Arc<Broadcast>, reach: Reach, reply_to: ReplyTo) {
        let counts = match **what {
            Broadcast::KillScripts => SubscriberCounts::received(self.groups.kill_scripts()),
            _ => self.clients.on_broadcast(what),
        };
        let own_part = (counts, self.clients.setup_in_force().version);
        self.peers.broadcast(&mut self.turn, what, reach, reply_to, own_part);
    }

    // ---- Phase 4: tick

    /// Lets time pass for every part whose deadline has come.
    fn tick(&mut self) {
        let Shard { turn, log, peers, groups, members, .. } = self;
        let now = turn.now;
        groups.tick(now, log);
        peers.tick(now);
        members.tick(turn, log, peers, groups);
        self.route_outputs();
        if self.next_heartbeat <= now {
            self.next_heartbeat = Time((now.0 / HEARTBEAT_INTERVAL_US + 1) * HEARTBEAT_INTERVAL_US);
            self.heartbeat();
            self.expire();
            self.review();
            self.advance_stop();
            self.route_outputs();
        }
        self.peers.compare_clocks(&self.turn, self.members.current());
        self.log.tick(now);
    }

    /// Sends this shard's heartbeat on all links, and gives up the peers that send none.
    fn heartbeat(&mut self) {
        let Shard { turn, log, peers, groups, store, .. } = self;
        // A replica's fault looks like a restart to the peers. Starts are far fewer than 2^48.
        let boot = turn.settings.boot ^ (groups.faults() << 48);
        let is_unfit = groups.has_large_backlog() || log.is_disk_full() || turn.is_stopping;
        peers.queue_heartbeat(Beat {
            boot,
            is_healthy: log.is_healthy(turn.now),
            is_unfit,
            is_disk_full: log.is_disk_full(),
        });
        if store.is_making_room(turn.now) && !log.is_disk_full() {
            groups.wait_for_flush(turn);
        }
        groups.tell_of_work(turn.now, peers);
        while let Some(link) = self.peers.take_silent(self.turn.now) {
            self.peer_is_lost(link);
        }
    }

    /// Ends the requests and connections whose time is up.
    fn expire(&mut self) {
        self.groups.expire(&mut self.turn, self.log.is_full());
        let overdue = self.peers.take_overdue(self.turn.now);
        self.take_unanswered(overdue);
        self.groups.expire_unstarted(&mut self.turn);
        self.clients.tick(self.turn.now, &mut self.turn.actions);
    }

    /// The decisions that are made ten times a second: checkpoints, leaders, members, eviction, expiry.
    fn review(&mut self) {
        let Shard { turn, clients, log, peers, groups, store, members, .. } = self;
        groups.review_room(turn, peers, log.is_disk_full());
        store.review(turn, log, groups);
        groups.review_backlog();
        groups.place_leaders(turn, peers, log.is_disk_full(), || members.leader_candidates(peers));
        members.review(turn, log, peers, groups);
        turn.metrics().take_log(&log.stats());
        groups.measure(turn);
        clients.measure(turn.now);
        peers.confirm_setup(turn, clients.setup_in_force().version);
        groups.evict_if_due(turn, &clients.setup_in_force().setup.settings, log.is_disk_full());
        groups.propose_times(turn, log, peers);
    }

    // ---- Phase 5: schedule

    /// Starts the store's background work, as far as the pacer allows.
    fn schedule(&mut self, has_requests: bool) {
        let Shard { turn, clients, log, peers, groups, store, .. } = self;
        store.advance(turn, log, peers, groups, has_requests, |socket| clients.has_socket(socket));
    }

    // ---- Phase 6: persist

    /// Completes the batch with what each dirty replica still has, and hands it to the disk.
    fn persist(&mut self) -> Result<(), Fatal> {
        let mut place = 0;
        while let Some(replica) = self.groups.dirty(place) {
            place += 1;
            self.groups.take_events(&mut self.log, replica);
            self.route_outputs();
            self.groups.retry_held(&mut self.turn, &mut self.log, &mut self.peers, replica);
            self.groups.persist(&mut self.log, replica);
        }
        self.route_outputs();
        self.turn.fatal.take().map_or(Ok(()), Err)?;
        self.log.note_time(self.turn.read_clock());
        self.log.end_turn(self.turn.now, |log| self.groups.expects_more(log));
        self.log.spawn_jobs(&self.turn);
        Ok(())
    }

    // ---- Phase 7: apply

    /// Applies committed entries and answers reads. An ended lease takes answers back, and a damaged
    /// block ends the node.
    fn apply(&mut self) -> Result<(), Fatal> {
        let Shard { turn, clients, log, peers, groups, store, .. } = self;
        let settings = &clients.setup_in_force().setup.settings;
        store.count_applied(groups.apply(
            turn,
            log,
            peers,
            settings,
            store.held_replica(),
            store.are_memtables_full(),
        ));
        self.route_outputs();
        if let Some(members) = self.members.publish(&mut self.turn, &self.groups) {
            self.adopt_members(members);
        }
        self.groups.check_leases(&mut self.turn);
        self.store.load_blocks(&mut self.turn, &mut self.groups)
    }

    /// Puts a new version of group 0 in force: its members, users and settings.
    fn adopt_members(&mut self, new: Arc<Members>) {
        let Shard { turn, clients, peers, groups, members, .. } = self;
        if members.adopt(turn, peers, groups, new) {
            let had_memory_limit = clients.setup_in_force().setup.settings.dataset_bytes_max > 0;
            clients.adopt_setup(&mut turn.actions);
            let settings = &clients.setup_in_force().setup.settings;
            if had_memory_limit || settings.dataset_bytes_max > 0 {
                groups.retune(turn, settings);
            }
            peers.confirm_setup(turn, clients.setup_in_force().version);
        }
    }

    /// Gives the groups' outputs to the store and the clients. It follows each call that may have made some.
    #[inline]
    fn route_outputs(&mut self) {
        while let Some(output) = self.groups.take_output() {
            self.route_output(output);
        }
    }

    fn route_output(&mut self, output: Output) {
        let Shard { turn, log, peers, groups, store, .. } = self;
        match output {
            Output::NeedsSnapshot { replica, to } => {
                store.send_snapshot(turn, log, peers, groups, replica, to)
            }
            Output::NeedsBlocks(replica) => store.request_blocks(replica),
            Output::NeedsMaintenance(replica) => store.request_maintenance(replica),
            Output::NeedsCheckpoint(replica) => store.heal(turn, groups, replica),
            Output::Notices(group, notices) => self.route_notices(group, notices),
            Output::Published(message) => {
                if let Some(what) = Broadcast::decode(&message) {
                    self.broadcast(&Arc::new(what), Reach::EVERYWHERE, ReplyTo::Nobody);
                }
            }
        }
    }

    /// Gives a replica's notices to the clients of this shard, and of each other one that they concern.
    fn route_notices(&mut self, group: GroupId, notices: Vec<Notice>) {
        let Shard { turn, clients, .. } = self;
        if let Some(Notice::Calls(calls)) = notices.last() {
            turn.directory.call_statistics(turn.shard).add(calls);
        }
        clients.on_notices(group, &notices);
        let notices: Arc<[Notice]> = notices.into();
        for shard in turn.mesh.others(turn.shard) {
            if notices.iter().any(|notice| clients::concerns(notice, &turn.directory, shard)) {
                turn.mesh.send(shard, ShardMessage::Notices { group, notices: Arc::clone(&notices) });
            }
        }
    }

    // ---- Phase 8: send

    /// Delivers the turn's answers, and sends what peers and clients are owed.
    fn send(&mut self) {
        let Shard { turn, clients, log, peers, groups, members, calls, .. } = self;
        let Turn { answers, mesh, now, .. } = turn;
        answers.drain(|to, outcome, bytes| match to {
            ReplyTo::Client { socket, reply, part } => clients.on_answer(socket, reply, part, outcome, bytes),
            ReplyTo::Peer { node, shard, sequence } => peers.reply(node, shard, sequence, outcome, bytes),
            ReplyTo::Handle { call } => calls.complete(call, outcome, bytes),
            ReplyTo::Mesh { shard, socket, reply, part } => mesh
                .send(shard, ShardMessage::Reply { socket, reply, part, outcome, bytes: bytes.into_owned() }),
            ReplyTo::Shard { shard, number } => {
                mesh.send(shard, ShardMessage::Counts { number, bytes: bytes.to_vec() })
            }
            ReplyTo::Clock { node, asked } => {
                if let (Outcome::Done, Ok(unix_ms)) = (outcome, bytes[..].try_into()) {
                    peers.take_clock(*now, members.current(), (node, u64::from_le_bytes(unix_ms), asked));
                }
            }
            ReplyTo::Counts { .. } | ReplyTo::Nobody => {}
        });
        turn.has_more |= turn.mesh.flush();
        peers.flush(turn.now, log, groups.senders());
        self.follow_links();
        self.clients.record_answered(|| self.turn.read_clock());
        self.clients.flush(self.turn.now, &mut self.turn.actions);
    }

    // ---- The planned stop

    fn begin_stop(&mut self) {
        if self.stop.is_none() {
            (self.stop, self.turn.is_stopping) = (Some(PlannedStop::new(self.turn.now)), true);
            self.clients.begin_stop();
            self.groups.transfer_all(self.turn.now, &self.peers, "this node stops", true);
        }
    }

    fn advance_stop(&mut self) {
        let Some(mut stop) = self.stop else { return };
        let is_drained = stop.is_draining() && self.is_drained(stop);
        match stop.next(self.turn.now, is_drained, self.clients.owes_answers()) {
            StopStep::Wait => {}
            StopStep::FailRequests => {
                for link in 0..self.peers.len() {
                    let unanswered = self.peers.give_up(link);
                    self.take_unanswered(unanswered);
                }
                self.groups.fail_all(&mut self.turn);
            }
            StopStep::FailReplies => self.clients.fail_unanswered(),
            StopStep::FinishClients => {
                self.clients.finish_all(self.turn.now, &mut self.turn.actions);
                self.is_stopped = !self.clients.has_connections() && !self.peers.is_any_up();
            }
            StopStep::Close => {
                self.clients.close_all(&mut self.turn.actions);
                self.is_stopped = true;
            }
        }
        self.stop = Some(stop);
    }

    /// Whether all leaderships have gone that can go, all writes are durable, and no shard owes an answer.
    fn is_drained(&mut self, stop: PlannedStop) -> bool {
        let Shard { turn, clients, peers, groups, calls, .. } = self;
        // Other nodes that stop may have transferred leaderships to this one meanwhile.
        let has_targets = groups.transfer_all(turn.now, peers, "this node stops", false);
        let leads = groups.iter().any(|replica| replica.raft.is_leader());
        let owes = clients.owes_answers()
            || !calls.is_empty()
            || groups.owes_answers()
            || peers.owes_answers(turn.now);
        let owes = (owes || !self.deferred.is_empty()) && !runtime::mutant!("stop.leaves_unanswered");
        turn.directory.shard(turn.shard).owes_nothing.store(!owes, std::sync::atomic::Ordering::SeqCst);
        let is_transferring = leads && (has_targets || stop.waits_for_unfit(turn.now));
        !is_transferring && !groups.iter().any(Replica::has_writes) && turn.directory.owes_nothing()
    }
}

/// What the driver asks between turns.
impl<D: Disk> Shard<D> {
    /// The work at the sockets that the last turn decided.
    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.turn.actions)
    }

    /// The jobs to run beside the turns.
    pub(crate) fn take_background(&mut self) -> Vec<Job> {
        self.background.take_jobs()
    }

    /// The driver has carried out [`Action::Dial`].
    pub(crate) fn dialing(&mut self, dialer: Dialer, socket: SocketId) {
        match dialer {
            Dialer::Link(link) => self.peers.dialed(link, socket),
            Dialer::Transfer(number) => self.store.dialed(&mut self.turn, number, socket),
        }
    }

    /// Whether the next turn has work already.
    pub(crate) fn has_more(&self) -> bool {
        self.turn.has_more || self.clients.has_more() || self.groups.is_any_busy()
    }

    /// When the next turn is due even if nothing arrives.
    pub(crate) fn deadline(&self) -> Time {
        let Shard { turn, log, peers, groups, store, members, .. } = self;
        let parts =
            [log.deadline(), peers.deadline(), groups.deadline(), store.deadline(turn), members.deadline()];
        parts
            .into_iter()
            .fold(self.next_heartbeat.min(turn.wake_at).min(turn.pacer.deadline(turn.now)), Time::min)
    }

    /// How many calls through the library, and bytes of them, the next turn takes.
    pub(crate) fn room_for_calls(&self) -> (usize, usize) {
        self.calls.room()
    }

    /// Whether this shard shares out the connections of its port. Clients that follow redirections choose their shard.
    pub(crate) fn shares_connections(&self) -> bool {
        self.turn.shard == 0
            && self.turn.settings.options.redirect == Redirect::Proxy
            && self.shards_with_groups() > 1
    }

    /// Gives a connection to the next shard in turn. One that this shard is to serve comes back.
    pub(crate) fn share_connection(&mut self, connection: OwnedFd) -> Option<OwnedFd> {
        self.turn.mesh.share(connection, self.shards_with_groups())
    }

    /// A shard without groups serves no clients of the shared port: it would pass every request on.
    fn shards_with_groups(&self) -> usize {
        let placement = self.turn.directory.placement;
        usize::from(placement.shards).min(usize::try_from(placement.groups).unwrap_or(usize::MAX))
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.turn.is_stopping
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Whether another shard of this node is dead. This one must send nothing more.
    pub(crate) fn is_silenced(&self) -> bool {
        self.turn.directory.is_dead()
    }

    /// Fails the open calls of a shard that has ended.
    pub(crate) fn end_calls(&mut self) {
        self.calls = Calls::default();
    }

    /// The last step of a planned stop.
    ///
    /// # Errors
    /// [`Fatal::Log`].
    pub(crate) async fn close_log(&mut self) -> Result<(), Fatal> {
        // A disk that has not answered during the stop would not answer now.
        if self.groups.iter().any(Replica::has_writes) {
            runtime::mark!("stop.log_left");
            return Ok(());
        }
        self.log.close(self.turn.shard).await
    }

    /// The last step after a fatal error: see [`Store::set_damaged_aside`].
    pub(crate) async fn set_damaged_aside(&mut self) {
        self.store.set_damaged_aside(&self.turn).await;
    }
}

/// What the simulator's checks ask.
#[cfg(feature = "simulation")]
impl<D: Disk> Shard<D> {
    /// The Raft messages since the last call, without appends.
    pub(crate) fn take_said(&mut self) -> Vec<inspection::Said> {
        self.peers.take_said()
    }

    pub(crate) fn has_pending_records(&self) -> bool {
        self.store.has_pending_records()
    }

    pub(crate) fn snapshots(&self) -> Vec<inspection::SnapshotLook> {
        self.groups.iter().map(|replica| self.store.checkpoint_files(replica.group)).collect()
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.store.is_damaged()
    }

    pub(crate) fn has_seen_files(&self) -> bool {
        self.store.is_scrubbed()
    }

    pub(crate) fn silence(&self) {
        self.turn.directory.set_dead();
    }

    pub(crate) fn bounds(&self) -> Vec<inspection::Bound> {
        let mut bounds = Vec::new();
        self.store.bounds(&mut bounds);
        self.clients.bounds(&mut bounds);
        self.peers.bounds(&mut bounds);
        self.groups.bounds(&mut bounds);
        bounds
    }

    pub(crate) fn leftovers(&self) -> inspection::Leftovers {
        let mut left = Vec::new();
        self.groups.leftovers(&mut left);
        self.store.leftovers(&mut left);
        self.clients.leftovers(&mut left);
        self.peers.leftovers(&mut left);
        left
    }
}

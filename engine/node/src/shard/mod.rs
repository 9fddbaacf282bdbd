//! A shard: one core's parts, stepped one turn at a time.
//!
//! | part | owns | may call |
//! |---|---|---|
//! | [`front`] | the clients' connections, from bytes to requests and from answers to replies | |
//! | `log` | the log of all groups | |
//! | `peers` | links to other nodes, heartbeats, the agreed time | log |
//! | `groups` | replicas and the requests that wait for them | log, peers |
//! | `store` | checkpoints, the block cache, snapshot transfers | log, peers, groups |
//! | `cluster` | bootstrap, changes of membership, the feature level | log, peers, groups |
//!
//! A part is handed the parts that it may call. What goes the other way is an output, which this file routes.
//! `receiving.rs` does that for the frames of peers.
//! A turn never awaits: time, network and the results of the disk come in as values.

pub mod answers;
mod background;
mod calls;
mod cluster;
pub(crate) mod driver;
#[cfg(test)]
mod fixtures;
mod from_threads;
pub mod front;
pub(crate) mod groups;
mod guests;
#[cfg(feature = "simulation")]
pub(crate) mod inspection;
mod log;
mod mesh;
pub(crate) mod message;
pub(crate) mod opening;
mod pacer;
mod parcels;
pub(crate) mod peers;
mod receiving;
mod relocation;
mod remote_files;
mod rounds;
mod send_pace;
pub mod settings;
mod stopping;
pub(crate) mod store;
#[cfg(test)]
mod tests;
mod throttle;
mod turn;
mod workers;

use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use raft::Time;
use runtime::{Disk, SocketId};
use snapshot::Pause;

use crate::base::fatal::Fatal;
use crate::base::health::Doing;
use crate::base::io::{Action, Dialer, Input};
use crate::base::level::CHECKUPS;
use crate::base::level::Level;
use crate::base::wire::Beat;
use crate::directory::checkups::Symptoms;
use crate::members::Members;
use crate::request::calls::Call;
use crate::request::files::FilesRequest;
use crate::request::{Kind, Outcome, Owner, ReplyTo, Unanswered};
use answers::SPECULATIVE_BYTES_MAX;
use background::{Background, Job};
use calls::Calls;
use cluster::ClusterDriver;
use from_threads::FromThreads;
use front::{Front, Fronts, Host, StoreRequest};
use groups::applier::Applier;
use groups::intake::Intake;
use groups::placer::Placer;
use groups::{Groups, Machines, Output, Replica};
use log::{LogJob, ShardLog};
use message::ShardMessage;
use opening::Opened;
use pacer::Pacer;
use peers::{HEARTBEAT_INTERVAL_US, LinkEvent, Peers, SLOW_HEARTBEAT_INTERVAL_US, WallClock};
use remote_files::RemoteFiles;
use settings::ShardSettings;
use stopping::{PlannedStop, StopAction};
use store::{Store, StoreJob};
use turn::{Clock, Turn};

/// A shard that lacks its peers' setup at more heartbeats in a row than this gives up its leaderships.
const BEATS_BEHIND_MAX: u32 = 5;
/// At these heartbeats its clients wait for that setup. The end keeps the node open to its operator.
const FETCHING_BEATS: std::ops::Range<u32> = 2..50;
/// A stalled write of the log extends the deadlines of requests until its age is this many halves of an election timeout.
const STALL_FACTOR: u32 = 4;

/// One shard of one node.
pub(crate) struct Shard<D: Disk> {
    front: Box<dyn Front>,
    peers: Peers,
    pub(crate) groups: Groups,
    pub(crate) log: ShardLog<D>,
    store: Store<D>,
    cluster: ClusterDriver,

    turn: Turn,
    calls: Calls,
    /// The input of clients that are not admitted yet. The shard's receive buffers bound it to a few MiB.
    deferred: Vec<Input>,
    remote_files: RemoteFiles,
    background: Background<Finished<D>>,
    next_heartbeat: Time,
    next_heartbeat_for_all: Time,
    /// A review waits for the end of a round, since it needs the machine. It waits for one heartbeat at most.
    owes_review: bool,
    /// The heartbeats in a row at which a peer had a newer setup.
    beats_behind: u32,
    /// Group 0 has not brought that setup in time. A peer is asked for it, and clients wait.
    fetches_setup: bool,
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
        (machines, fronts): (Machines, &Fronts),
        opened: Opened<D>,
        wake: Rc<dyn Fn()>,
        pause: Pause,
        (clock, wall_clock): (Clock, WallClock),
    ) -> Shard<D> {
        let Opened { log, watch, disk, mut loader, groups, .. } = opened;
        loader.pause = pause;
        let pacer = Pacer::new(now, &settings.options, Rc::clone(&loader.hurries));
        let turn = Turn::new(now, settings, clock, pacer, loader.cache.lookups().clone());
        let background = Background::new(wake);
        let log = ShardLog::new(now, (log, watch), disk.clone(), background.spawner().map(Finished::Log));
        let mut shard = Shard {
            front: fronts(&turn.settings),
            peers: Peers::new(&turn.settings, wall_clock),
            groups: Groups::new(&turn.settings, machines, groups),
            store: Store::new(&turn, &log, (disk, loader), &background.spawner().map(Finished::Store)),
            log,
            cluster: ClusterDriver::new(&turn),
            turn,
            calls: Calls::default(),
            deferred: Vec::new(),
            remote_files: RemoteFiles::default(),
            background,
            next_heartbeat: now,
            next_heartbeat_for_all: now,
            owes_review: false,
            beats_behind: 0,
            fetches_setup: false,
            stop: None,
            is_stopped: false,
        };
        if shard.log.watch.is_rolled_back {
            shard.groups.roll_back(&mut shard.turn, &mut shard.log);
        }
        shard.cluster.start(&mut shard.turn, &mut shard.log, &mut shard.peers, &mut shard.groups);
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
        self.turn.awaits_readers = self.turn.directory.reply_backlog.is_full() || self.peers.are_links_full();
        self.peers.apply_back_pressure(&mut self.turn);
        self.front.begin_turn(now);
        self.log.note_time(now);
        // The disk's results come first: durable batches commit entries and make room for new ones.
        self.complete()?;
        // Other shards wait for rounds, and a replica is free only between two of them.
        if !messages.is_empty() || !self.turn.shares.is_empty() || self.groups.has_rounds() {
            self.advance_rounds(messages);
        }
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
        self.store.check_damage(&self.turn)?;
        // All records of all groups are known now. They share one write and one sync.
        self.persist()?;
        // Applying runs while the disk writes.
        self.apply()?;
        // Sending is last: one frame for each peer and one send for each client carry the whole turn.
        self.send();
        Ok(())
    }

    fn intake(&mut self) -> Intake<'_, D> {
        let Shard { turn, log, peers, groups, .. } = self;
        Intake { turn, log, peers, groups }
    }

    fn applier(&mut self) -> Applier<'_, D> {
        let Shard { turn, log, peers, groups, .. } = self;
        Applier { turn, log, peers, groups }
    }

    fn placer(&mut self) -> Placer<'_> {
        Placer { turn: &self.turn, peers: &self.peers, groups: &mut self.groups }
    }

    fn with_front<R>(&mut self, call: impl FnOnce(&mut dyn Front, &mut Host<'_>) -> R) -> R {
        let Shard { front, turn, peers, groups, .. } = self;
        call(&mut **front, &mut Host { turn, peers, groups })
    }

    // ---- Phase 1: complete

    /// Takes in durable batches, entries that were read back, and the results of background jobs.
    fn complete(&mut self) -> Result<(), Fatal> {
        if self.log.poll_durable(self.turn.now, self.turn.shard)? {
            self.groups.handle_durable(&mut self.log);
            self.route_outputs();
            self.store.handle_durable(&self.turn, &self.log, &mut self.groups);
        }
        for loaded in self.log.take_loaded() {
            self.groups.handle_loaded(&mut self.turn, &mut self.log, &mut self.peers, loaded);
            self.route_outputs();
        }
        for result in self.background.take_results() {
            let Shard { turn, log, peers, groups, store, .. } = self;
            match result {
                Finished::Log(job) => {
                    log.finish_job(turn, job).into_iter().for_each(|damage| groups.heal(turn, log, damage))
                }
                Finished::Store(job) => {
                    store.finish_job(turn, log, peers, groups, job);
                    store.check_damage(turn)?;
                }
            }
            self.route_outputs();
        }
        Ok(())
    }

    /// Runs a slice of the paused long work. A replica whose work ends may flush before it begins more.
    fn resume(&mut self) {
        if let Some(applied_bytes) = self.applier().resume_tasks() {
            self.store.count_applied(applied_bytes);
            self.route_outputs();
            self.schedule(true);
        }
        self.turn.pulse.begin_turn();
        self.turn.count_machine_time(self.turn.now, self.turn.read_clock());
        self.turn.health().does(Doing::Turn);
    }

    // ---- Phase 2: receive

    /// Gives each socket event to its part. Peers' frames take effect at once; clients' bytes wait for
    /// [`Shard::dispatch`]. Returns whether this turn admits clients.
    fn receive(&mut self, inputs: &mut Vec<Input>) -> bool {
        let now = self.turn.now;

        let admits_clients = !self.cluster.holds_clients(&self.turn) && !self.fetches_setup;

        if admits_clients && !self.deferred.is_empty() {
            inputs.splice(..0, std::mem::take(&mut self.deferred));
        }
        for input in inputs.drain(..) {
            let Shard { turn, front, peers, store, .. } = self;
            if !admits_clients
                && let Input::ClientData { socket, .. } | Input::Ended { socket, .. } = &input
                && front.has_socket(*socket)
            {
                self.deferred.push(input);
                continue;
            }
            let Some(input) = store.handle_input(now, input, peers.local()) else { continue };
            match input {
                Input::ClientAccepted { .. }
                | Input::ClientRelocated { .. }
                | Input::ClientData { .. }
                | Input::Taken { .. } => front.handle_input(input, &mut turn.actions),
                Input::Sent { socket, .. } | Input::SendFailed { socket } | Input::Ended { socket, .. }
                    if front.has_socket(socket) =>
                {
                    front.handle_input(input, &mut turn.actions)
                }
                Input::PeerAccepted { socket } => peers.accept(now, socket, &mut turn.actions),
                Input::Connected { socket } => peers.connected(now, socket),
                Input::NotConnected { socket, reason } => peers.not_connected(now, socket, reason),
                Input::Sent { socket, parts } => peers.sent(now, socket, parts),
                Input::Ended { socket, .. } | Input::SendFailed { socket } => peers.ended(now, socket),
                Input::PeerData { socket, buffer, filled } => peers
                    .handle_data(now, socket, buffer, filled)
                    .into_iter()
                    .for_each(|link| self.read_link(link)),
            }
        }
        self.follow_links();
        admits_clients
    }

    /// Turns the links' outputs into socket actions, and routes their events.
    #[inline]
    fn follow_links(&mut self) {
        if self.peers.has_output() || self.cluster.has_output() {
            self.drain_links();
        }
    }

    #[inline(never)] // most turns do not get here
    fn drain_links(&mut self) {
        loop {
            self.cluster.form(&mut self.turn, &mut self.log, &mut self.peers, &mut self.groups);
            let events = self.peers.carry_out(self.turn.now, &mut self.turn.actions);
            if events.is_empty() {
                return;
            }
            events.into_iter().for_each(|event| self.route_link_event(event));
        }
    }

    fn route_link_event(&mut self, event: LinkEvent) {
        let Shard { turn, peers, store, cluster, .. } = self;
        match event {
            LinkEvent::Up { link, has_restarted } => {
                cluster.examiner.greet(turn, peers, link);
                self.link_is_up(link);
                if has_restarted {
                    self.peer_is_lost(link);
                }
            }
            LinkEvent::Down { link } => {
                let (peer, unanswered) = (peers.peer(link), peers.clear_link(link));
                self.handle_unanswered(unanswered);
                self.groups.for_link(&self.peers, link, |raft| raft.unreachable(peer.node));
                if peer.shard == 0 {
                    self.cluster.disconnected(peer.node);
                }
                if peer.shard == 0 && self.turn.shard == 0 {
                    self.turn.directory.checkups().forget(peer.node);
                }
            }
            LinkEvent::Refuses { link } => {
                let (node, now) = (peers.peer(link).node, turn.now);
                self.groups.for_link(peers, link, |raft| raft.peer_refuses(now, node));
            }
            LinkEvent::Read { link } => self.read_link(link),
            LinkEvent::Snapshot(greeted)
                if cluster.prepare_for(turn, Level(greeted.hello.caller.format_version)) =>
            {
                store.accept_sender(turn, *greeted, peers.local())
            }
            LinkEvent::Snapshot(greeted) => turn.actions.push(Action::Close { socket: greeted.socket }),
            LinkEvent::Join { socket, request } => {
                let (answer, command) = cluster.answer_join(turn, &request);
                let mut bytes = Vec::new();
                net::handshake::Message::JoinAnswer(answer).encode(&mut bytes);
                turn.actions.push(Action::Send { socket, parts: vec![runtime::Part::Bytes(bytes)] });
                command.iter().for_each(|command| self.intake().propose_to_members(command));
                self.turn.has_more = true;
            }
            LinkEvent::NoMember { reason } => cluster::end_membership(turn, reason),
            LinkEvent::Doubled { reason } => {
                turn.has_more = true;
                turn.fatal.get_or_insert(Fatal::Doubled(reason));
            }
            LinkEvent::Forming { node, incarnation } => cluster.connected(turn.now, node, incarnation),
        }
    }

    /// Has the groups of a link send what they held back.
    fn link_is_up(&mut self, link: usize) {
        self.peers.ask_clock_soon(link);
        if self.groups.table().placing.is_placed() {
            self.list_backup_clients(link);
        }
        self.groups.greet_guests(&self.peers, link);
        self.groups.for_link(&self.peers, link, |_| {});
    }

    /// A link's peer is silent, unhealthy or has restarted. Groups that rest on it wake, and its requests are given
    /// up, so that their routes can turn to new leaders.
    fn peer_is_lost(&mut self, link: usize) {
        let (node, now) = (self.peers.peer(link).node, self.turn.now);
        tracing::info!(%node, link, "a peer's shard is lost");
        let unanswered = self.peers.give_up(link);
        self.handle_unanswered(unanswered);
        self.groups.for_link(&self.peers, link, |raft| raft.peer_lost(now, node));
    }

    fn handle_unanswered(&mut self, requests: Vec<Unanswered>) {
        for request in requests {
            match request.owner {
                Owner::Router(group) => self.intake().handle_unanswered(group, request),
                Owner::Asker(to) => self.end_question(to, Outcome::Unknown, &[]),
            }
        }
    }

    /// Ends a request to another node itself.
    fn end_question(&mut self, to: ReplyTo, outcome: Outcome, bytes: &[u8]) {
        match to {
            ReplyTo::Front { number } => {
                let part = if outcome == Outcome::Done { bytes } else { &[] };
                self.with_front(|front, host| front.handle_part(host, number, part));
            }
            ReplyTo::Files { number } => self.handle_files(number, bytes),
            _ => self.turn.answers.push(to, outcome, |out| out.extend_from_slice(bytes)),
        }
    }

    // ---- Phase 3: dispatch

    /// Makes requests of other threads' messages and of the clients' bytes, and gives them to the groups. Returns
    /// whether there were any.
    fn dispatch(&mut self, messages: &mut Vec<ShardMessage>, admits_clients: bool) -> bool {
        self.intake().wake_held();
        let has_input = admits_clients && self.front.gather_input();
        let mut from_threads = FromThreads::default();
        let has_others = (!messages.is_empty() || self.calls.has_held())
            && self.take_messages(messages, &mut from_threads);

        let Shard { turn, front, log, peers, groups, calls, .. } = self;
        let mut intake = Intake { turn, log, peers, groups };
        // Requests borrow the bytes that they came in, until they are copied into the log's batch.
        front.offer_requests(&mut |of_clients| match has_others {
            false => intake.dispatch(of_clients),
            true => from_threads.offer_with(of_clients, |all| intake.dispatch(all)),
        });
        if has_others {
            from_threads.single.drain(..).for_each(|request| calls.reuse_buffer(request));
        }
        intake.turn.mesh.flush(); // the other shards work while this turn goes on
        intake.propose_overdue_times();
        self.route_outputs();
        while let Some(request) = self.front.take_store_request() {
            self.route_store_request(request);
        }
        self.with_front(|front, host| front.send_messages(host));
        has_input || has_others
    }

    /// Handles the messages of other threads, and collects their requests. Returns whether there are any.
    fn take_messages(&mut self, messages: &mut Vec<ShardMessage>, requests: &mut FromThreads) -> bool {
        messages.drain(..).for_each(|message| self.handle_message(message, requests));
        if self.calls.has_held() {
            self.calls.release(&self.turn, self.cluster.has_level(&self.turn), &mut requests.single);
        }

        !requests.single.is_empty() || !requests.parcels.is_empty()
    }

    /// Routes a message of another thread. Requests for groups are added to `requests`.
    fn handle_message(&mut self, message: ShardMessage, requests: &mut FromThreads) {
        let Shard { turn, log, peers, groups, store, cluster, .. } = self;
        match message {
            ShardMessage::Requests(parcel) => requests.parcels.push(parcel),
            ShardMessage::Call(Call { files: Some(ask), completer, .. }) => {
                let reply_to = ReplyTo::Handle { call: self.calls.open(completer, 0) };
                self.ask_for_files(FilesRequest::of_library(*ask, reply_to));
            }
            ShardMessage::Call(Call { kind: Kind::Node, bytes, completer, .. }) => {
                let reply_to = ReplyTo::Handle { call: self.calls.open(completer, 0) };
                self.ask_front(&bytes, reply_to);
            }
            ShardMessage::Call(Call { group, completer, .. })
                if turn.directory.is_claimed() && group.0 != 0 =>
            {
                completer.complete((Outcome::Refused, Vec::new()));
            }
            ShardMessage::Call(call) => requests.single.extend(self.calls.take(call)),
            ShardMessage::Answers(parcel) => parcel.unpack(|ticket, outcome, bytes| {
                if bytes.len() > SPECULATIVE_BYTES_MAX {
                    turn.directory.reply_backlog.remove_crossing(bytes.len());
                }
                turn.answers.push_bytes(ReplyTo::Client(ticket), outcome, bytes)
            }),
            ShardMessage::Front(message) => {
                self.with_front(|front, host| front.handle_message(host, message))
            }
            ShardMessage::Part { number, bytes } => {
                self.with_front(|front, host| front.handle_part(host, number, &bytes))
            }
            ShardMessage::Files(request) => self.ask_for_files(request),
            ShardMessage::Compact(id, step) => store.run_step(turn, id, *step),
            ShardMessage::Compacted(id, result) => {
                store.finish_job(turn, log, peers, groups, StoreJob::stepped(id, result))
            }
            ShardMessage::Share(..) | ShardMessage::ShareWorks(_) | ShardMessage::RanShare(_) => {
                unreachable!("the turn takes these first")
            }
            ShardMessage::TakeSnapshots => store.checkpoint_all(turn, log, groups),
            ShardMessage::Mesh(shards) => {
                turn.mesh.connect(shards);
                cluster.sync_shards(turn, log, peers, groups);
            }
            ShardMessage::Formed(record) => cluster.handle_formed(turn, log, peers, groups, &record),
            ShardMessage::Members(new) => self.adopt_members(new),
            ShardMessage::Setup => self.adopt_setup(),
            ShardMessage::Shutdown => self.begin_stop(),
            ShardMessage::Connection(_) | ShardMessage::Relocated(_) => {} // the driver takes these
        }
    }

    fn ask_front(&mut self, question: &[u8], reply_to: ReplyTo) {
        if !self.with_front(|front, host| front.handle_question(host, question, reply_to)) {
            self.turn.answers.fail(reply_to, Outcome::NotKnown);
        }
    }

    /// Routes a client's request to the store of the shard that it concerns.
    fn route_store_request(&mut self, request: StoreRequest) {
        let Shard { turn, log, groups, store, .. } = self;
        if let StoreRequest::Files(FilesRequest { client: Some(client), .. }) = &request {
            turn.directory.backup_clients.add(*client);
        }
        match request {
            StoreRequest::CheckpointAll => {
                store.checkpoint_all(turn, log, groups);
                turn.mesh.others(turn.shard).for_each(|shard| turn.mesh.ask_for_snapshots(shard));
            }
            StoreRequest::Files(request) => match turn.directory.placement.shard_of(request.ask.group()) {
                owner if owner == turn.shard => self.ask_for_files(request),
                owner => {
                    let reply_to = request.reply_to.seen_from_other_shards(turn.shard);
                    turn.mesh.send(owner, ShardMessage::Files(FilesRequest { reply_to, ..request }));
                }
            },
        }
    }

    // ---- Phase 4: tick

    /// Lets time pass for every part whose deadline has come.
    fn tick(&mut self) {
        let Shard { turn, log, peers, groups, cluster, .. } = self;
        let now = turn.now;
        groups.tick(now, log);
        peers.tick(now);
        cluster.tick(turn, log, peers, groups);
        self.route_outputs();
        if self.next_heartbeat <= now {
            self.next_heartbeat = Time((now.0 / HEARTBEAT_INTERVAL_US + 1) * HEARTBEAT_INTERVAL_US);
            self.heartbeat();
            self.expire();
            self.owes_review = self.groups.has_rounds() && !self.owes_review;
            if !self.owes_review {
                self.review();
            }
            self.advance_stop();
            self.route_outputs();
        } else if self.owes_review && !self.groups.has_rounds() {
            self.owes_review = false;
            self.review();
            self.route_outputs();
        }
        self.peers.compare_clocks(&self.turn, self.cluster.current());
        self.log.tick(now);
    }

    /// Sends this shard's heartbeat on all links, and gives up the peers that send none.
    fn heartbeat(&mut self) {
        let Shard { turn, log, peers, groups, store, .. } = self;
        // A replica's fault looks like a restart to the peers. Starts are far fewer than 2^48.
        let boot = turn.settings.boot ^ (groups.faults() << 48);
        self.beats_behind = if peers.has_newer_setup(turn) { self.beats_behind.saturating_add(1) } else { 0 };
        let lacks_setup = self.beats_behind > BEATS_BEHIND_MAX;
        let can_fetch = turn.directory.allows(&CHECKUPS).is_ok();
        self.fetches_setup = can_fetch && FETCHING_BEATS.contains(&self.beats_behind);
        if can_fetch && self.beats_behind % BEATS_BEHIND_MAX == FETCHING_BEATS.start {
            peers.fetch_setup(turn);
        }
        let is_unfit = groups.has_backlog(turn) || log.is_disk_full() || turn.is_stopping || lacks_setup;
        let beat = Beat {
            boot,
            is_healthy: log.is_healthy(turn.now, turn.settings.options.election_timeout),
            is_unfit,
            is_disk_full: log.is_disk_full(),
            is_behind: !turn.directory.groups.are_current(),
            setup_version: turn.setup_version(),
        };
        turn.directory.shard(turn.shard).beats.record(turn.now, (turn.node(), turn.shard), beat);
        *turn.directory.shard(turn.shard).symptoms() = Symptoms {
            is_stalled: !beat.is_healthy,
            has_long_work: groups.routers().any(|(_, router)| router.has_seen_work(turn.now)),
            write_time: log.write_time(turn.now),
            unconnected: peers.unconnected().collect(),
        };
        let is_for_all = turn.now >= self.next_heartbeat_for_all;
        if is_for_all {
            // These fall on the times of bulletins, and share their frames.
            let has_long_timeout = turn.settings.options.election_timeout.as_micros()
                >= u128::from(2 * SLOW_HEARTBEAT_INTERVAL_US);
            let interval_us =
                if has_long_timeout { SLOW_HEARTBEAT_INTERVAL_US } else { HEARTBEAT_INTERVAL_US };
            self.next_heartbeat_for_all = Time((turn.now.0 / interval_us + 1) * interval_us);
        }
        peers.queue_heartbeat(beat, (!is_for_all).then(|| groups.partners(turn)).flatten().as_ref());
        if lacks_setup {
            Placer { turn, peers, groups }
                .transfer_all("this node lacks the newest users and settings", false);
        }
        let has_just_stalled = !beat.is_healthy
            && log.is_healthy(turn.now, STALL_FACTOR * turn.settings.options.election_timeout);
        if store.is_making_room(turn.now) && !log.is_disk_full() {
            self.applier().wait_for_flush();
        }
        if has_just_stalled {
            self.applier().wait_for_successors();
        }
        self.applier().tell_of_work();
        while let Some(link) = self.peers.take_silent(self.turn.now) {
            self.peer_is_lost(link);
        }
    }

    /// Ends the requests and connections whose time is up.
    fn expire(&mut self) {
        self.groups.expire(&mut self.turn, self.log.is_full());
        let overdue = self.peers.take_overdue(self.turn.now, |group| self.groups.earliest_timeout(group));
        self.handle_unanswered(overdue);
        self.groups.expire_unstarted(&mut self.turn);
        self.front.tick(&mut self.turn.actions);
    }

    /// The decisions that are made ten times a second: checkpoints, leaders, members, eviction, expiry.
    fn review(&mut self) {
        let Shard { turn, log, peers, groups, store, cluster, .. } = self;
        cluster.review_trust(turn, peers, groups);
        if turn.shard == 0 {
            cluster.examine(turn, peers);
        }
        turn.workers.review(turn.shard, &turn.directory);
        groups.review_rollback(turn, log);
        groups.review_differences(turn, peers);
        if !turn.is_stopping {
            log.look_at_files(turn.now); // else closing the log does that
        }
        log.set_wall_time(turn.now, peers.own_clock_ms());
        groups.post_shares(turn, peers, !log.is_disk_full());
        groups.review_room(turn, peers, log.is_disk_full());
        groups.review_holding(turn, log, peers);
        groups.review_delivery(turn);
        while let Some(replica) = store.destroy_retired(turn, log, groups) {
            peers.forget_replica(replica);
        }
        store.review_extraction(turn, log, peers, groups);
        store.review(turn, log, groups);
        let mut placer = Placer { turn, peers, groups };
        placer.review_backlog();
        placer.place_leaders(log.is_disk_full(), || cluster.leader_candidates(peers));
        cluster.review(turn, log, peers, groups);
        turn.metrics().record_log(&log.stats());
        turn.publish_machine_time();
        self.applier().measure();
        if self.turn.directory.machine.has_versions {
            self.applier().review_snapshots();
        }
        self.store.publish_sizes(&self.turn, &self.groups);
        cluster::balancing::survey_leaders(&self.turn, &self.groups);
        self.with_front(|front, host| front.review(host));
        self.applier().evict_if_due();
        self.remind_holders();
        self.intake().review_locks();
        self.intake().propose_times();
    }

    // ---- Phase 5: schedule

    /// Starts the store's background work, as far as the pacer allows.
    fn schedule(&mut self, has_requests: bool) {
        let Shard { turn, front, log, peers, groups, store, .. } = self;
        store.advance(turn, log, peers, groups, has_requests, |socket| front.has_socket(socket));
    }

    // ---- Phase 6: persist

    /// Completes the batch with what each dirty replica still has, and hands it to the disk.
    fn persist(&mut self) -> Result<(), Fatal> {
        let mut place = 0;
        while let Some(replica) = self.groups.dirty(place) {
            place += 1;
            self.groups.follow_core(&mut self.log, replica);
            self.route_outputs();
            let group = self.groups[replica].group();
            self.intake().retry_held(group);
            self.groups.persist(&mut self.log, replica);
        }
        self.intake().visit_absent();
        self.route_outputs();
        self.turn.fatal.take().map_or(Ok(()), Err)?;
        self.store.check_damage(&self.turn)?;
        self.log.note_time(self.turn.read_clock());
        if !self.groups.can_batch_wait(&self.log) || !self.log.defers_batch(self.turn.now) {
            self.log.end_turn(self.turn.now, self.groups.under_way(&self.log));
        }
        self.log.spawn_jobs(&self.turn);
        Ok(())
    }

    // ---- Phase 7: apply

    /// Applies committed entries and answers reads. An ended lease takes answers back, and a damaged
    /// block ends the node.
    fn apply(&mut self) -> Result<(), Fatal> {
        let (held_replica, are_memtables_full) = (self.store.held_replica(), self.store.are_memtables_full());
        let applied_bytes = self.applier().apply(held_replica, are_memtables_full);
        self.store.count_applied(applied_bytes);
        self.route_outputs();
        self.applier().check_leases(); // before new members can retire a replica
        if let Some(members) = self.cluster.publish(&mut self.turn, &self.groups) {
            self.adopt_members(members);
        }
        if !self.turn.directory.access.is_settled() {
            self.settle_setup();
        }
        self.store.load_blocks(&mut self.turn, &mut self.groups)
    }

    /// After a start: lets the waiting clients of all shards go on, once the node has the newest setup.
    #[cold]
    fn settle_setup(&mut self) {
        let Shard { turn, log, peers, groups, cluster, .. } = self;
        if turn.shard == 0 && cluster.has_newest_setup(turn, log, peers, groups) {
            turn.directory.access.settle();
            turn.mesh.send_to_others(turn.shard, || ShardMessage::Setup);
            self.adopt_setup();
        }
    }

    /// Puts a new version of group 0 in force: its members, users and settings.
    fn adopt_members(&mut self, new: Arc<Members>) {
        if self.cluster.adopt(&mut self.turn, &mut self.peers, &mut self.groups, new) {
            self.adopt_setup();
            self.release_backups_of_leavers();
        }
    }

    /// Takes the setup of a peer, which has it from group 0.
    fn handle_setup(&mut self, version: u64, stored: &[u8]) {
        let turn = &mut self.turn;
        let is_wanted =
            turn.shard == 0 && version > turn.setup.version && !runtime::mutant!("setup.not_fetched");
        if let Some(setup) = is_wanted.then(|| turn.setup.setup.decode(stored)).flatten() {
            let valid = crate::app::Valid { version, setup };
            turn.store_setup(&valid);
            turn.directory.access.adopt(valid);
            turn.mesh.send_to_others(turn.shard, || ShardMessage::Setup);
            self.adopt_setup();
        }
    }

    /// Puts the node's newest setup in force.
    fn adopt_setup(&mut self) {
        let before = self.turn.setup.version;
        self.turn.adopt_setup();
        // In a series of changes a healthy follower is always one behind.
        if self.turn.setup.version > before {
            self.beats_behind = if self.fetches_setup { FETCHING_BEATS.start - 1 } else { 0 };
        }
        self.peers.tell_setup(&self.turn);
        self.turn.has_more = true; // a leader may have held requests for it
        self.intake().offer_unstarted();
        self.route_outputs();
        self.with_front(|front, host| front.adopt_setup(host));
        self.applier().retune();
        self.fetches_setup &= self.peers.has_newer_setup(&self.turn);
    }

    /// Gives the groups' outputs to the store and the front. It follows each call that may have made some.
    #[inline]
    fn route_outputs(&mut self) {
        if self.groups.has_output() {
            self.drain_outputs();
        }
    }

    #[inline(never)] // most calls do not get here
    fn drain_outputs(&mut self) {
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
            Output::Events(group, events) => {
                self.with_front(|front, host| front.handle_events(host, group, events))
            }
            Output::Fed(group, fed) => self.with_front(|front, host| front.handle_fed(host, group, fed)),
            Output::Retired(group) => self.with_front(|front, host| front.handle_retired(host, group)),
            Output::Published(message) => {
                self.with_front(|front, host| front.handle_published(host, &message))
            }
        }
    }

    // ---- Phase 8: send

    /// Delivers the turn's answers, and sends what peers and clients are owed.
    fn send(&mut self) {
        let Shard { turn, front, log, peers, groups, cluster, calls, .. } = self;
        let Turn { answers, mesh, now, directory, .. } = turn;
        answers.drain(|to, outcome, bytes| match to {
            ReplyTo::Client(ticket) => match ticket.origin {
                None => front.handle_answer(ticket, outcome, bytes),
                Some(shard) => {
                    if bytes.len() > SPECULATIVE_BYTES_MAX {
                        directory.reply_backlog.add_crossing(bytes.len());
                    }
                    mesh.answer(shard, ticket, outcome, bytes)
                }
            },
            ReplyTo::Peer { node, shard, sequence, .. } => peers.reply(node, shard, sequence, outcome, bytes),
            ReplyTo::Handle { call } => {
                if outcome == Outcome::Done {
                    calls.served_at = *now;
                }
                calls.complete(call, outcome, bytes)
            }
            ReplyTo::Shard { shard, number } => {
                mesh.send(shard, ShardMessage::Part { number, bytes: bytes.to_vec() })
            }
            ReplyTo::Clock { node, asked } => {
                if let (Outcome::Done, Ok(unix_ms)) = (outcome, bytes[..].try_into()) {
                    peers.handle_clock(*now, cluster.current(), (node, u64::from_le_bytes(unix_ms), asked));
                }
            }
            ReplyTo::Front { .. } | ReplyTo::Files { .. } | ReplyTo::Nobody => {}
        });
        turn.has_more |= turn.mesh.flush();
        groups.post_bulletins(turn, peers);
        peers.flush(turn.now, log, groups.senders(), |bytes| {
            turn.pacer.take_entries(turn.now, bytes as u64).map_err(|time| turn.wake_by(time)).is_ok()
        });
        groups.follow_resigned(log);
        self.follow_links();
        self.with_front(|front, host| front.flush(host));
    }

    // ---- The planned stop

    fn begin_stop(&mut self) {
        if self.stop.is_none() {
            self.stop = Some(PlannedStop::at(self.turn.now + self.front.prepare_stop()));
            self.advance_stop();
        }
    }

    fn advance_stop(&mut self) {
        let Some(mut stop) = self.stop else { return };
        let is_done = stop.is_handing_over() && !self.is_transferring(stop)
            || stop.is_draining() && self.is_drained(stop);
        let action = stop.next(self.turn.now, is_done, self.front.owes_answers());
        self.stop = Some(stop);
        let has_connections = self.front.stop(action, &mut self.turn.actions);
        match action {
            StopAction::Begin => {
                self.turn.is_stopping = true;
                self.cluster.examiner.tell(&self.turn, &mut self.peers);
                self.placer().transfer_all("this node stops", true);
            }
            StopAction::Wait | StopAction::FailReplies => {}
            StopAction::Drain => self.advance_stop(),
            StopAction::FailRequests => {
                for link in 0..self.peers.len() {
                    let unanswered = self.peers.give_up(link);
                    self.handle_unanswered(unanswered);
                }
                self.groups.fail_all(&mut self.turn);
            }
            StopAction::FinishClients => self.is_stopped = !has_connections && !self.peers.is_any_up(),
            StopAction::Close => self.is_stopped = true,
        }
    }

    /// Whether a leadership is left that can still go to another node.
    fn is_transferring(&mut self, stop: PlannedStop) -> bool {
        // Other nodes that stop may have transferred leaderships to this one meanwhile.
        let has_targets = self.placer().transfer_all("this node stops", false);
        let leads = self.groups.iter().any(|replica| replica.raft().is_leader());
        leads && (has_targets || stop.waits_for_unfit(self.turn.now))
    }

    /// Whether all leaderships have gone that can go, all writes are durable, and no shard owes an answer.
    fn is_drained(&mut self, stop: PlannedStop) -> bool {
        let is_transferring = self.is_transferring(stop);
        let Shard { turn, front, peers, groups, calls, .. } = self;
        let owes = front.owes_answers()
            || !calls.is_empty()
            || groups.owes_answers()
            || peers.owes_answers(turn.now);
        let owes = owes && !runtime::mutant!("stop.leaves_unanswered");
        turn.directory.shard(turn.shard).owes_nothing.store(!owes, Ordering::SeqCst);
        !is_transferring && !groups.iter().any(Replica::has_writes) && turn.directory.shards.owe_nothing()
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
        self.turn.has_more
            || self.front.has_more()
            || self.groups.is_any_busy()
            || !self.turn.shares.is_empty()
    }

    /// When the next turn is due even if nothing arrives.
    pub(crate) fn deadline(&self) -> Time {
        let Shard { turn, log, peers, groups, store, cluster, .. } = self;
        let parts =
            [log.deadline(), peers.deadline(), groups.deadline(), store.deadline(turn), cluster.deadline()];
        parts
            .into_iter()
            .fold(self.next_heartbeat.min(turn.wake_at).min(turn.pacer.deadline(turn.now)), Time::min)
    }

    /// How many calls through the library, and bytes of them, the next turn takes.
    pub(crate) fn room_for_calls(&self) -> (usize, usize) {
        self.calls.room()
    }

    /// When a group has last served a call through the library.
    pub(crate) fn call_served_at(&self) -> Time {
        self.calls.served_at
    }

    /// Whether this shard shares out the connections of its port. Clients that follow redirections choose their shard.
    pub(crate) fn shares_connections(&self) -> bool {
        self.turn.shard == 0
            && !self.turn.settings.options.has_client_port_per_shard()
            && self.front.serving_shards().unwrap_or(self.groups.hosts_of_keys()) != [0]
    }

    /// Gives a connection to the next shard that serves connections. One that this shard is to serve comes back.
    pub(crate) fn share_connection(&mut self, connection: OwnedFd) -> Option<OwnedFd> {
        self.turn.mesh.share(connection, self.front.serving_shards().unwrap_or(self.groups.hosts_of_keys()))
    }

    /// Sends a message to another shard, in the next turn at the latest.
    pub(crate) fn send_to_shard(&mut self, shard: u16, message: ShardMessage) {
        self.turn.mesh.send(shard, message);
        self.turn.has_more |= self.turn.mesh.flush();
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

    /// The last step after a fatal error: it leaves the files so that the next start can use them.
    pub(crate) async fn mend_files(&mut self) {
        self.store.set_damaged_aside(&self.turn).await;
        if self.log.watch.has_deleted {
            self.log.put_back_deleted().await;
        }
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
        self.groups.iter().map(|replica| self.store.checkpoint_files(replica.group())).collect()
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.store.is_damaged() || self.log.watch.has_deleted
    }

    pub(crate) fn has_seen_files(&self) -> bool {
        self.store.is_scrubbed()
    }

    pub(crate) fn take_pages_back(&self) {
        self.store.take_pages_back();
    }

    pub(crate) fn silence(&self) {
        self.turn.directory.set_dead();
    }

    pub(crate) fn bounds(&self) -> Vec<inspection::Bound> {
        let mut bounds = Vec::new();
        self.store.bounds(&mut bounds);
        bounds.extend(
            self.front.bounds().into_iter().map(|(what, is, max)| inspection::Bound::new(what, is, max)),
        );
        self.peers.bounds(&mut bounds);
        self.groups.bounds(&mut bounds);
        bounds
    }

    pub(crate) fn check(&self) {
        self.groups.check(self.turn.node());
        self.front.check();
    }

    pub(crate) fn leftovers(&self) -> inspection::Leftovers {
        let mut left = Vec::new();
        self.groups.leftovers(&mut left);
        self.store.leftovers(&mut left);
        left.extend(self.front.leftovers());
        self.peers.leftovers(&mut left);
        left
    }
}

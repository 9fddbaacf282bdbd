//! The loop of a shard's thread: wait, collect inputs, run one turn, carry out its actions.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use net::link::LogBudget;
use raft::Time;
use runtime::{
    Context, Disk as _, Event, ListenerId, Mailbox, MailboxSender, Owner, RealDisk, Ring, SocketId,
};
use snapshot::{Pager, Pause};

use super::Shard;
use super::front::Fronts;
use super::groups::Machines;
use super::message::{MAILBOX_MESSAGES_MAX, ShardMessage};
use super::opening::{Places, open};
use super::relocation::{LOOK_INTERVAL, Leavers};
use super::settings::ShardSettings;
use crate::base::clock::{now, read_wall};
use crate::base::error::StartError;
use crate::base::fatal::{Fatal, FatalHook};
use crate::base::health::Health;
use crate::base::io::{Action, ClientData, Input};
use crate::directory::Directory;
use crate::metrics::ShardMetrics;
use crate::request::calls::CallQueue;
use crate::tls::Sockets;

/// A turn takes messages from other threads up to this many requests and answers. The rest wait, so that sockets are served too.
const MESSAGES_PER_TURN_MAX: usize = 4096;

/// The arguments of a shard's thread.
pub(crate) struct ShardStart {
    pub(crate) settings: ShardSettings,
    pub(crate) places: Places,
    pub(crate) client_listeners: Vec<std::net::TcpListener>,
    pub(crate) peer_listener: Option<std::net::TcpListener>,
    pub(crate) machines: Machines,
    pub(crate) fronts: Fronts,
    pub(crate) fatal: FatalHook,
    /// Gets one message: the shard has recovered, or has failed to.
    pub(crate) ready: mpsc::Sender<Result<(u16, MailboxSender<ShardMessage>), StartError>>,
}

/// The main future of a shard's thread.
pub(crate) async fn run(context: Context, mut start: ShardStart) {
    let ring = context.ring();
    let shard_number = start.settings.shard;
    let directory = Arc::clone(&start.settings.directory);
    let tls = start.settings.tls.clone();
    let fatal_hook = Arc::clone(&start.fatal);
    let (sender, mailbox) = runtime::mailbox(MAILBOX_MESSAGES_MAX, ring.doorbell());
    choose_sync_mode(&context.disk(), &start.places).await;
    let uses_fdatasync = context.disk().sync_mode() == runtime::SyncMode::LinkedSync;
    directory.metrics(shard_number).log_fdatasync.set(u64::from(uses_fdatasync));
    // The clock is set here because the simulator shares the code that makes the options.
    start.places.log_options.clock = now;
    let opened =
        match open(&context.disk(), &start.places, &start.machines, Pager::System(context.clone())).await {
            Ok(opened) => opened,
            Err(error) => return drop(start.ready.send(Err(error))),
        };
    let shard = {
        let doorbell = ring.doorbell();
        let wake = Rc::new(move || doorbell.ring());
        let pause_context = context.clone();
        let pause: Pause = Rc::new(move |rest| {
            let context = pause_context.clone();
            Box::pin(async move { context.pause(rest).await })
        });
        Shard::new(
            now(),
            start.settings,
            (start.machines, &start.fronts),
            opened,
            wake,
            pause,
            (Rc::new(now), Rc::new(read_wall)),
        )
    };
    let listeners = Listeners {
        clients: start.client_listeners.into_iter().map(|listener| ring.listen(listener)).collect(),
        peer: start.peer_listener.map(|listener| ring.listen(listener)),
    };
    if start.ready.send(Ok((shard_number, sender))).is_err() {
        return; // the engine gave up starting
    }
    // When file descriptors run out, accepting fails ten times a second.
    let accept_log = LogBudget::new(1, Duration::from_secs(10));
    directory.shard(shard_number).calls.open(ring.doorbell());
    directory.shard(shard_number).thread.get_or_init(runtime::MeteredThread::current);
    // A panic on a shard's thread is a bug and ends the node: all shards stop sending, then the hook runs.
    let (panic_directory, panic_hook) = (Arc::clone(&directory), Arc::clone(&fatal_hook));
    context.on_panic(move |message| {
        panic_directory.set_dead();
        panic_hook(&Fatal::Panic(format!("shard {shard_number}: {message}")));
    });
    let mut driver = Driver {
        context,
        sockets: Sockets::new(ring.clone(), tls),
        ring,
        shard,
        mailbox,
        calls: CallQueueGuard(Arc::clone(&directory.shard(shard_number).calls)),
        listeners,
        inputs: Vec::new(),
        messages: Vec::new(),
        accept_log,
        leavers: Leavers::default(),
    };
    let ended = driver.run(&directory.shard(shard_number).health, directory.metrics(shard_number)).await;
    driver.end(ended, (&directory, shard_number), &fatal_hook).await;
}

/// Probes which way of making writes durable is faster on this disk.
/// If the probe fails, the default stays: opening the log reports a disk that cannot be used.
async fn choose_sync_mode(disk: &RealDisk, places: &Places) {
    let dir = &places.log_dir;
    let probed = match disk.create_dir(dir).await {
        Ok(()) => disk.probe(dir).await,
        Err(error) => Err(error),
    };
    if let Err(error) = probed {
        tracing::warn!(%error, dir = %dir.display(), "how to make writes durable was not probed");
    }
}

struct Listeners {
    clients: Vec<ListenerId>,
    peer: Option<ListenerId>,
}

/// How long the shards may take to put their deleted segments back.
const PUT_BACK_WITHIN: Duration = Duration::from_secs(300);

/// The queue of library calls for this shard. Dropping it fails the queued calls, however the thread ends.
struct CallQueueGuard(Arc<CallQueue>);

impl Drop for CallQueueGuard {
    fn drop(&mut self) {
        self.0.close();
    }
}

struct Driver {
    context: Context,
    ring: Ring,
    sockets: Sockets,
    shard: Shard<RealDisk>,
    mailbox: Mailbox<ShardMessage>,
    calls: CallQueueGuard,
    listeners: Listeners,
    inputs: Vec<Input>,
    messages: Vec<ShardMessage>,
    accept_log: LogBudget,
    leavers: Leavers,
}

impl Driver {
    async fn run(&mut self, health: &Health, metrics: &ShardMetrics) -> Result<(), Fatal> {
        let ended = self.run_turns(metrics).await;
        health.end();
        if ended.is_err() || !self.shard.is_stopped() {
            return ended;
        }
        self.calls.0.close();
        self.shard.end_calls();
        self.shard.close_log().await
    }

    /// The last steps of a node that cannot go on.
    async fn end(
        &mut self,
        ended: Result<(), Fatal>,
        (directory, shard): (&Directory, u16),
        hook: &FatalHook,
    ) {
        if ended.is_err() {
            directory.set_dead();
            self.shard.end_calls();
            self.shard.mend_files().await;
        } else if !self.shard.is_stopped() {
            self.shard.log.put_back_deleted().await;
        }
        directory.shard(shard).has_ended.store(true, Relaxed);
        let Err(fatal) = ended else { return };
        // The hook may end the process, and with it the deleted files of the other shards.
        let until = now() + PUT_BACK_WITHIN;
        while self.shard.log.watch.has_deleted
            && now() < until
            && !directory.shards.iter().all(|shard| shard.has_ended.load(Relaxed))
        {
            std::thread::park_timeout(Duration::from_millis(10));
        }
        hook(&fatal);
    }

    async fn run_turns(&mut self, metrics: &ShardMetrics) -> Result<(), Fatal> {
        let mut events = Vec::new();
        while !self.shard.is_stopped() {
            self.ring.wait().await;
            if self.shard.is_silenced() {
                return Ok(()); // another shard of this node is dead: send nothing more
            }
            self.ring.events(&mut events);
            self.sockets.begin_turn(&mut self.inputs);
            for event in events.drain(..) {
                if let Some(event) = self.sockets.handle_event(event, &mut self.inputs) {
                    self.handle_event(event);
                }
            }
            self.handle_messages();
            let woke_at = now();
            if !self.leavers.is_empty() {
                let Driver { leavers, sockets, inputs, shard, .. } = self;
                leavers.advance(woke_at, sockets, inputs, |to, relocated| {
                    shard.send_to_shard(to, ShardMessage::Relocated(Box::new(relocated)))
                });
            }
            let (count, bytes) = self.shard.room_for_calls();
            let calls_wait = self.calls.0.take(
                (woke_at, self.shard.call_served_at()),
                count.min(MESSAGES_PER_TURN_MAX),
                bytes,
                |call| {
                    if call.kind.may_write() && call.group.0 != 0 {
                        metrics.library_writes_total.add(1);
                    }
                    self.messages.push(ShardMessage::Call(call));
                },
            );
            // The turn's time is read after all of its input. An earlier one would end a lease early.
            let now = now();
            self.shard.turn(now, &mut self.inputs, &mut self.messages)?;
            self.carry_out();
            let look_at = if self.leavers.is_empty() { Time::NEVER } else { now + LOOK_INTERVAL };
            self.ring.set_timer(Duration::from_micros(self.shard.deadline().min(look_at).0));
            self.ring.submit();
            let takes_calls = calls_wait && self.shard.room_for_calls().0 > 0;
            let has_inputs = !self.inputs.is_empty() || self.sockets.has_more();
            if self.shard.has_more() || takes_calls || has_inputs || !self.mailbox.is_empty() {
                self.ring.doorbell().ring();
            }
        }
        Ok(())
    }

    /// Turns an event of the ring into an input of the shard.
    fn handle_event(&mut self, event: Event) {
        let input = match event {
            Event::Accepted { listener, socket } if self.listeners.clients.contains(&listener) => {
                if !self.shard.shares_connections() {
                    self.accept(socket)
                } else if let Some(connection) = self.ring.release(socket)
                    && let Some(connection) = self.shard.share_connection(connection)
                {
                    self.accept(self.ring.adopt(connection))
                } else {
                    return;
                }
            }
            Event::Accepted { listener, socket } if Some(listener) == self.listeners.peer => {
                if !self.admits_caller(socket) {
                    return self.ring.close(socket);
                }
                self.sockets.accept_peer(socket);
                Input::PeerAccepted { socket }
            }
            Event::Accepted { socket, .. } => return self.ring.close(socket),
            Event::AcceptFailed { error, .. } => {
                if let Some(suppressed) = self.accept_log.allow(now()) {
                    tracing::warn!(%error, suppressed, "cannot accept a connection; trying again");
                }
                return;
            }
            Event::Connected { socket } => self.connected(socket),
            Event::Received { socket, data } => Input::ClientData { socket, data: ClientData::Pooled(data) },
            Event::ReceivedInto { socket, buffer, filled } => Input::PeerData { socket, buffer, filled },
            Event::Sent { socket, parts } => Input::Sent { socket, parts },
            Event::Ended { socket, error } => Input::Ended { socket, orderly: error.is_none() },
            Event::ConnectFailed { socket, error } => {
                // An error's kind prints without the system's error number.
                let reason = match error.kind() {
                    std::io::ErrorKind::Other => error.to_string(),
                    kind => kind.to_string(),
                };
                Input::NotConnected { socket, reason }
            }
            Event::SendFailed { socket, .. } => Input::SendFailed { socket },
        };
        self.inputs.push(input);
    }

    /// Whether a connection to the peer port comes from a process that may be a peer.
    #[cold]
    fn admits_caller(&mut self, socket: SocketId) -> bool {
        let ends = self.ring.peer_address(socket).zip(self.ring.local_address(socket));
        let owner = || ends.map_or(Ok(Owner::Nobody), |(from, to)| runtime::owner_of_caller(from, to));
        let checked = self.shard.turn.directory.access.check_peer(owner);
        if let Err(Some(reason)) = &checked
            && let Some(suppressed) = self.accept_log.allow(now())
        {
            tracing::warn!(suppressed, "turned a caller on the peer port away: {reason}");
        }
        checked.is_ok()
    }

    /// The input for a dial without TLS that has succeeded. Any user can listen at the port of a stopped
    /// node.
    #[cold]
    fn connected(&mut self, socket: SocketId) -> Input {
        let local = self.ring.peer_address(socket).filter(|peer| peer.ip().to_canonical().is_loopback());
        let access = &self.shard.turn.directory.access;
        match local.map_or(Ok(()), |peer| access.check_peer(|| runtime::owner_of_listener(peer))) {
            Ok(()) => Input::Connected { socket },
            Err(reason) => {
                self.ring.close(socket);
                Input::NotConnected { socket, reason: reason.unwrap_or_else(|| "it has stopped".to_owned()) }
            }
        }
    }

    fn accept(&mut self, socket: SocketId) -> Input {
        self.sockets.accept_client(socket);
        let keepalive = self.shard.turn.setup.setup.keepalive();
        if keepalive != runtime::KEEPALIVE {
            self.ring.set_keepalive(socket, keepalive);
        }
        let unknown = || SocketAddr::from(([0, 0, 0, 0], 0));
        let address = self.ring.peer_address(socket).unwrap_or_else(unknown);
        let local_address = self.ring.local_address(socket).unwrap_or_else(unknown);
        Input::ClientAccepted { socket, address, local_address }
    }

    /// Drains the mailbox. Connections from other shards become inputs.
    fn handle_messages(&mut self) {
        let Driver { mailbox, messages, ring, sockets, inputs, .. } = self;
        let mut connections = Vec::new();
        let mut weight = 0;
        while weight < MESSAGES_PER_TURN_MAX && !mailbox.is_empty() {
            mailbox.drain(1, |message| {
                weight += message.weight();
                match message {
                    ShardMessage::Connection(connection) => connections.push(connection),
                    ShardMessage::Relocated(relocated) => relocated.settle(ring, sockets, inputs),
                    message => messages.push(message),
                }
            });
        }
        for connection in connections {
            let input = self.accept(self.ring.adopt(connection));
            self.inputs.push(input);
        }
    }

    /// Carries out the turn's socket actions, and starts its background jobs.
    fn carry_out(&mut self) {
        let Driver { ring, sockets, shard, context, inputs, listeners, calls, leavers, .. } = self;
        if shard.is_stopping() {
            calls.0.close();
            listeners.clients.drain(..).for_each(|listener| ring.close_listener(listener));
        }
        for action in shard.take_actions() {
            match action {
                Action::Dial { dialer, address } => shard.dialing(dialer, sockets.connect(address)),
                Action::Receive { socket } => sockets.receive(socket),
                Action::ReceiveInto { socket, buffer, from } => {
                    sockets.receive_into(socket, buffer, from, inputs)
                }
                Action::Pause { socket } => sockets.pause(socket),
                Action::Send { socket, parts } => sockets.send(socket, parts, inputs),
                Action::Measure { socket } => {
                    inputs.extend(ring.bytes_taken(socket).map(|bytes| Input::Taken { socket, bytes }));
                }
                Action::Finish { socket } => sockets.finish(socket, inputs),
                Action::Relocate { socket, shard, state } => {
                    sockets.pause(socket);
                    leavers.add(now(), socket, shard, state);
                }
                Action::Close { socket } => sockets.close(socket),
            }
        }
        for work in shard.take_background() {
            context.spawn_background(work);
        }
    }
}

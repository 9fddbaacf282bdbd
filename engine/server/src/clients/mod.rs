//! The clients of one shard: bytes in, requests out; answers in, replies out.
//!
//! `front.rs` is what the shard calls. Nothing here touches a socket: the shard passes in the inputs and carries out the [`Action`]s.
//!
//! | folder | owns |
//! |---|---|
//! | `connection` | each connection with its input, replies and limits, and its way to another shard |
//! | `requests` | the way from bytes to requests, and from answers to replies |
//! | `bundling` | the requests that travel together, so that several cores can apply them |
//! | `cross_group` | the order of requests across groups, and the transactions that keep it |
//! | `suspended` | commands that take several steps, such as BLPOP and MIGRATE |
//! | `messaging` | subscriptions, invalidations and broadcasts |
//! | `operators` | the commands that watch or pause other clients, and the statistics |

mod bodies;
mod bundling;
mod connection;
mod cross_group;
mod front;
mod inspection;
mod messaging;
mod operators;
mod requests;
mod shared;
mod suspended;
#[cfg(test)]
mod tests;
mod transit;
mod view;

use std::collections::VecDeque;
use std::sync::Arc;

use net::resp::Limits;
use raft::Time;
use redis::activity::CallCounter;
use redis::waiting::Home;
use runtime::{Part, SocketId};

use connection::limits::{InputLimits, ReplyLimits};
use connection::table::Connections;
use connection::unauthenticated::Unauthenticated;
use connection::{Suspension, Usage};
use cross_group::CrossGroup;
use messaging::Messaging;
use messaging::caches::Caches;
use operators::monitors::Monitors;
use operators::pausing::Pause;
use requests::parsing::Parsing;
use shared::Shared;
use suspended::blocking::Blocking;
use suspended::migrating::Migrations;
use view::View;

pub use front::protocol;

use node::base::io::Action;
use node::directory::Directory;
use node::metrics::Rates;
use node::request::{Outcome, ReplyTo};
use node::shard::front::StoreRequest;
use node::shard::settings::ShardSettings;
use redis::ClusterView;

/// All clients of a shard.
struct Clients {
    shard: u16,
    directory: Arc<Directory>,
    shared: Arc<Shared>,
    view: View,
    connections: Connections,
    /// Connections accepted since the start. Client ids are made from it.
    accepted: u64,
    unauthenticated: Unauthenticated,
    /// The users in force may be older than the node's start: see `connection/provisional.rs`.
    has_old_users: bool,
    parser_limits: Limits,
    /// A longer request travels in pieces.
    entry_bytes_max: usize,
    input_limits: InputLimits,
    reply_limits: ReplyLimits,
    /// The total of all connections, as of their last flush.
    usage: Usage,
    parsing: Parsing,
    bundling: bundling::Bundling,
    messaging: Messaging,
    /// The buffer in which one reply at a time is built.
    scratch: Vec<u8>,
    blocking: Blocking,
    /// There are several groups, or have been. Before that `cross_group` is never used.
    has_groups: bool,
    cross_group: CrossGroup,
    sampler: cross_group::sampling::Sampler,
    relocation: connection::relocation::Relocation,
    caches: Caches,
    migrations: Migrations,
    syncing: Option<suspended::syncing::Syncing>,
    savers: Vec<suspended::saving::Saver>,
    monitors: Monitors,
    pause: Pause,
    surveys: operators::surveys::Surveys,
    rates: Rates,
    calls: CallCounter,
    keyspace_hits: requests::answering::KeyspaceHits,
    // Outputs, until the shard takes them.
    store_requests: VecDeque<StoreRequest>,
}

impl Clients {
    fn new(settings: &ShardSettings, shared: Arc<Shared>) -> Clients {
        let input_limits = InputLimits::new(settings.memory_bytes, settings.directory.placement.shards);
        let table = settings.directory.table();
        let view = View::new(
            settings,
            table.ranges.clone(),
            Arc::clone(&shared),
            input_limits.connection_bytes as u64,
        );
        Clients {
            shard: settings.shard,
            has_groups: table.ranges.has_several() || table.version > 0,
            cross_group: CrossGroup::new(settings, table.ranges.clone(), &shared),
            directory: Arc::clone(&settings.directory),
            view,
            connections: Connections::new(settings, table, Arc::clone(&shared)),
            accepted: 0,
            unauthenticated: Unauthenticated::default(),
            has_old_users: !settings.directory.access.is_settled()
                && !runtime::mutant!("setup.trusted_at_start"),
            parser_limits: connection::limits::of_parser(settings.memory_bytes),
            entry_bytes_max: settings.entry_bytes_max,
            input_limits,
            reply_limits: ReplyLimits::new(settings.memory_bytes, settings.directory.placement.shards),
            usage: Usage::default(),
            parsing: Parsing::default(),
            bundling: bundling::Bundling::new(settings.options.rounds),
            messaging: Messaging::new(settings),
            scratch: Vec::new(),
            blocking: Blocking::new(Home {
                node: settings.directory.node.0.into(),
                shard: settings.shard,
                start: settings.seed,
            }),
            sampler: Default::default(),
            relocation: Default::default(),
            caches: Caches::default(),
            migrations: Migrations::default(),
            syncing: None,
            savers: Vec::new(),
            monitors: Monitors::default(),
            pause: Pause::default(),
            rates: Rates::default(),
            calls: CallCounter::of(shared.call_statistics(settings.shard)),
            keyspace_hits: Default::default(),
            store_requests: VecDeque::new(),
            shared,
            surveys: Default::default(),
        }
    }

    /// Sets the metrics of rates, errors and channels.
    pub(crate) fn measure(&mut self, now: Time) {
        let metrics = self.directory.metrics(self.shard);
        self.rates.measure(now, metrics);
        let (errors, of_cluster) = self.shared.call_statistics(self.shard).error_counts();
        metrics.error_replies_total.set(errors);
        metrics.unavailable_replies_total.set(of_cluster);
        for (gauge, count) in [&metrics.channels, &metrics.patterns, &metrics.shard_channels]
            .into_iter()
            .zip(self.messaging.channel_counts())
        {
            gauge.set(count as u64);
        }
    }

    /// Handles the answer to a step of a suspended client's command.
    fn on_step_answer(&mut self, index: usize, outcome: Outcome, bytes: &[u8]) {
        let connections = &mut self.connections;
        let Some((_, suspension)) = &mut connections[index].suspended else { return };
        match suspension {
            &mut Suspension::Blocked(number) => self.blocking.on_answer(connections, number, outcome, bytes),
            Suspension::Migrating(migration) => {
                if let Some(mut migration) = migration.take()
                    && let Some(step) = migration.hear(bytes)
                {
                    self.migrations.advance(connections, index, migration, step);
                }
            }
            Suspension::Syncing
            | Suspension::Saving
            | Suspension::Staging(_)
            | Suspension::AwaitingReplicas(_) => {}
            Suspension::ChangingSetup => {
                self.messaging.queue(suspended::setup::on_answer(connections, index, outcome, bytes))
            }
            Suspension::AwaitingSetup(reply) => {
                let reply = std::mem::take(reply);
                connections.resume(index, &reply);
            }
        }
    }

    /// Ends the turn for every touched connection: sends its replies, pauses or resumes reading, and closes
    /// it if it is done.
    pub(crate) fn send_replies(&mut self, now: Time, actions: &mut Vec<Action>) {
        self.keyspace_hits.publish(self.connections.metrics());
        let touched = self.connections.take_touched();
        let holds_messages = self.connections.service.holds_messages();
        for index in touched.iter().copied() {
            let Some(mut client) = self.connections.get_mut(index) else { continue };
            client.touched = false;
            self.input_limits.enforce(client, self.usage);
            let socket = client.socket;
            self.messaging.queue_due(client, holds_messages);
            client.take_slice();
            if client.watches.has_ended() || client.replies.speculative().has_reads() {
                self.ask_for_client(index);
                client = &mut self.connections[index];
            }
            if client.notice_wait.has_requests() {
                self.hold_for_invalidations(index);
                client = &mut self.connections[index];
            }
            if client.suspended.is_some() {
                self.blocking.pass_messages(client);
                self.advance_wait(index);
                client = &mut self.connections[index];
            }
            if client.is_dismissed() {
                client.drop_withheld();
            }
            client.flush(now, actions);
            let usage = client.usage();
            self.usage.replace(std::mem::replace(&mut client.counted, usage), usage);
            if client.is_done() {
                if client.lingers() && !client.has_ended() {
                    client.finish(now, actions);
                    // The client may keep its socket for a while, and is no subscriber any more.
                    let changes = client.session.end();
                    self.change_subscriptions(socket, changes);
                } else {
                    self.close(index, actions);
                }
            } else {
                self.parsing.schedule(index, client);
            }
        }
        self.connections.reuse_touched(touched);
        self.share_reply_room(actions);
        if connection::limits::shard_room(self.usage).is_left() {
            self.parsing.unblock();
        }
    }

    /// Queues the requests that a client's answers have made due: they give its watches back, and retry its reads.
    #[cold]
    fn ask_for_client(&mut self, index: usize) {
        let client = &mut self.connections[index];
        let socket = client.socket;
        let ended: Vec<_> = std::iter::from_fn(|| client.watches.next_ended(&client.replies)).collect();

        ended.into_iter().for_each(|watch| self.connections.end_watch(socket, watch));
        self.retry_reads(index);
    }

    /// Handles the end of a send.
    pub(crate) fn on_sent(&mut self, socket: SocketId, parts: Vec<Part>) {
        let Some(index) = self.connections.find(socket) else { return };
        let bytes = parts.iter().map(|part| part.bytes().len() as u64).sum();
        self.connections.metrics().sent_bytes_total.add(bytes);
        self.connections[index].on_sent(parts);
        self.connections.touch(index);
    }

    /// Records that a client has read `bytes` bytes since it connected.
    pub(crate) fn on_taken(&mut self, now: Time, socket: SocketId, bytes: u64) {
        if let Some(index) = self.connections.find(socket) {
            self.connections[index].on_taken(now, bytes);
        }
    }

    /// Handles the end of a client's input. Its commands still run, and after an `orderly` end they are
    /// answered.
    pub(crate) fn on_ended(&mut self, socket: SocketId, orderly: bool, actions: &mut Vec<Action>) {
        let Some(index) = self.connections.find(socket) else { return };
        self.connections[index].on_ended();
        if orderly { self.on_left(index) } else { self.on_gone(socket, actions) }
    }

    /// Handles a connection that takes no more replies. It is read to its end, and its commands still run.
    pub(crate) fn on_gone(&mut self, socket: SocketId, actions: &mut Vec<Action>) {
        let Some(index) = self.connections.find(socket) else { return };
        let client = &mut self.connections[index];
        // No command follows a SYNC.
        if matches!(client.suspended, Some((_, Suspension::Syncing))) || runtime::mutant!("close.drops_input")
        {
            return self.close(index, actions);
        }
        client.on_gone();
        self.on_left(index);
    }

    /// Ends the wait of a client that has left.
    fn on_left(&mut self, index: usize) {
        if let Some(number) = self.connections[index].waiter() {
            self.blocking.advance(&mut self.connections, number);
        }
        self.connections.touch(index);
    }

    /// Closes a connection at once and removes it from every part that knows it.
    fn close(&mut self, index: usize, actions: &mut Vec<Action>) {
        let Some(mut client) = self.connections.remove(index) else { return };
        if client.replica_wait().is_some() {
            self.uncount_wait();
        }
        self.change_subscriptions(client.socket, client.session.end());
        if let Some(number) = client.waiter() {
            self.blocking.abandon(&mut self.connections, number, b"");
        }
        self.caches.untrack(&self.connections, client.session.id);
        self.shared.client_ids(client.session.id).remove(&client.session.id);
        self.monitors.set(&self.connections, index, false);
        actions.push(Action::Close { socket: client.socket });
        self.usage.replace(client.counted, Usage::default());
        self.connections.publish_count();
        self.messaging.queue(client.carried.into_unsent().map(|messages| (messages, ReplyTo::Nobody)));
        let socket = client.socket;
        self.connections.close_stage(socket, client.suspended);
        client.watches.into_all().for_each(|watch| self.connections.end_watch(socket, watch));
    }

    /// Does the work that time makes due: blocking commands, migrations, the end of a pause, and the timeouts
    /// of connections.
    pub(crate) fn expire(&mut self, now: Time, actions: &mut Vec<Action>) {
        self.review_provisional(now, actions);
        self.unauthenticated
            .review(&self.connections)
            .into_iter()
            .for_each(|index| self.close(index, actions));
        self.blocking.advance_all(&mut self.connections);
        self.migrations.advance_finished(&mut self.connections);
        self.pause.end_if_due(&mut self.connections);
        self.pause.review_size(&mut self.connections, &mut self.view);
        self.close_slow_readers(actions);
        self.connections.reply_room.tick();
        let needs_login = self.directory.access.needs_login();
        let idle_seconds = self.view.setup().settings.idle_seconds;
        for index in self.connections.indexes() {
            let Some(client) = self.connections.get_mut(index) else { continue };
            if client.idle_time(now).as_secs() >= idle_seconds && idle_seconds > 0 {
                self.close(index, actions);
            } else if needs_login && client.is_login_overdue(now) {
                client.end_with(connection::errors::NO_LOGIN);
                self.connections.touch(index);
            } else if let Some(why) = client.disconnect_reason(now) {
                // An idle client of a pool notices a dismissal only at its next command.
                if !client.is_dismissed() {
                    tracing::warn!(address = %client.session.address, "closing the connection of a client: {why}");
                }
                self.close(index, actions);
            } else if client.tick(now, actions) {
                self.connections.touch(index);
            }
        }
    }
}

//! From parsed commands to requests, or to replies that need no group.

use std::sync::atomic::Ordering;

use raft::Time;
use redis::activity::{CommandLog, Ending};
use redis::table::ReplyClass;

use super::parsing::{Parsed, ParsedCommand};
use super::speculating::{must_speculate, speculates};
use crate::clients::Clients;
use crate::clients::bodies::{RequestBody, Requests};
use crate::clients::connection::limits;
use crate::clients::connection::table::request_kind;
use crate::clients::connection::{Connection, Suspension};
use crate::clients::operators::surveys::Survey;
use crate::clients::suspended::setup;
use node::request::files::FilesRequest;
use node::request::{Class, Form, Purpose, ReplyTo, RequestHead, Ticket};
use node::shard::front::StoreRequest;
use redis::{Asked, ClusterView, Command, FastPath, Plan, Ranges, Request, Way, plan};

impl Clients {
    /// Plans every parsed command. Each is answered here or adds requests to `requests`.
    pub(crate) fn plan<'t>(
        &mut self,
        now: Time,
        parsed: &'t Parsed<'_>,
        quoted: &'t [&'t [u8]],
        requests: &mut Requests<'t>,
    ) {
        self.connections.queue_steps(requests);
        if parsed.commands.is_empty() {
            return self.reply_protocol_errors();
        }
        requests.reserve(parsed.commands.len());
        self.view.refresh(now, self.connections.service);
        self.monitors.lines = self.view.has_monitors().then(Vec::new);
        let deadline = Time(now.0 + self.connections.deadline_us);
        let fast_path = self.fast_path();
        let (mut commands, mut rest) = (0, &parsed.commands[..]);
        while !rest.is_empty() {
            if let Some(path) = fast_path
                && let count @ 1.. = self.plan_fast(path, rest, &parsed.words, deadline, requests)
            {
                (commands, rest) = (commands + count as u64, &rest[count..]);
                continue;
            }
            let command = rest.split_off_first().expect("one is left");
            let client = &self.connections[command.client];
            if client.resumes_at.is_some() {
                continue;
            }
            let (was_tracking, earlier) = (client.session.tracking.is_some(), requests.len());
            let words = if command.quoted {
                &quoted[command.words.clone()]
            } else {
                &parsed.words[command.words.clone()]
            };
            self.plan_one(command, words, deadline, requests);
            let client = &mut self.connections[command.client];
            if client.watches.follow(&client.session, &client.replies) && client.resumes_at.is_none() {
                client.rewind(command.end);
            }
            // A command that waits in the input counts when it runs.
            commands += u64::from(client.resumes_at.is_none_or(|at| at == command.end));
            let is_tracking = client.session.tracking.is_some();
            self.connections.queue_steps(requests);
            if was_tracking || is_tracking {
                self.caches.track(&mut self.connections, command.client);
                self.note_tracked_requests(command.client, &requests[earlier..]);
            }
        }
        self.caches.trim(&mut self.connections, &self.view);
        self.monitors.forward_lines(&mut self.connections);
        self.connections.metrics().commands_total.add(commands);
        self.reply_protocol_errors();
    }

    /// The fast path, unless this turn must look at each command.
    fn fast_path(&self) -> Option<FastPath> {
        let is_intercepted = self.pause.is_on() || self.monitors.lines.is_some() || self.has_old_users;
        FastPath::of(&self.view).filter(|_| !is_intercepted && !self.connections.service.is_interrupted)
    }

    /// Plans the first commands of one connection as far as they take the fast path, and returns how many.
    #[inline(never)] // its loop then keeps its values in registers
    fn plan_fast<'t>(
        &mut self,
        path: FastPath,
        commands: &[ParsedCommand],
        all_words: &'t [&'t [u8]],
        deadline: Time,
        requests: &mut Requests<'t>,
    ) -> usize {
        let (index, now) = (commands[0].client, self.connections.now);
        let client = &mut self.connections[index];
        if client.resumes_at.is_some() || client.is_closing() || !FastPath::admits(&client.session) {
            return 0;
        }
        let logged_from = self.view.setup().settings.large_request_bytes.cast_unsigned();
        let large_from = logged_from.min(self.entry_bytes_max.min(limits::USUAL_COMMAND_BYTES_MAX) as u64);
        let mut plan = |command: &ParsedCommand| {
            if command.client != index || command.quoted || command.bytes as u64 >= large_from {
                return None;
            }
            let words = &all_words[command.words.clone()];
            let (row, request) = path.plan(&client.session, words)?;
            let must = must_speculate(client, &self.reply_limits, false, || ReplyClass::of_row(row, words))?;
            let is_speculative =
                speculates(client, &request, [client.session.planned, Some((row, true))], must)?;
            client.session.note_planned(row);
            client.timings.begin(client.replies.next(), row, now, Ending::Done, words);
            let reply_to = reserve_answer(client, command.bytes, &request, is_speculative);
            let head = head(&request, &self.view.ranges, reply_to, deadline);
            requests.push((head, RequestBody::Command(request.command)));
            Some(())
        };
        commands.iter().position(|command| plan(command).is_none()).unwrap_or(commands.len())
    }

    /// Plans one command and carries it out, unless it is refused or paused. [`Clients::plan_fast`] must leave it all special cases.
    fn plan_one<'t>(
        &mut self,
        command: &ParsedCommand,
        words: &'t [&'t [u8]],
        deadline: Time,
        requests: &mut Requests<'t>,
    ) {
        let is_large = command.bytes > self.entry_bytes_max.min(limits::USUAL_COMMAND_BYTES_MAX);
        if self.keep_back(command, words, is_large) {
            return;
        }
        let client = &mut self.connections[command.client];
        let Some(must) = must_speculate(client, &self.reply_limits, is_large, || ReplyClass::of(words))
        else {
            return client.hold(command.end - command.bytes);
        };
        let previous = client.session.planned;
        self.scratch.clear();
        let mut plan = plan(&mut client.session, words, &self.view, &mut self.scratch);
        let is_speculative = match &plan {
            Plan::One(request) => speculates(client, request, [previous, client.session.planned], must),
            Plan::Done => Some(false),
            _ => (!must).then_some(false),
        };
        let Some(is_speculative) = is_speculative else {
            return client.hold(command.end - command.bytes); // planning a read has changed nothing
        };
        let is_wanted = client.session.wants_reply() || matches!(plan, Plan::Push);
        let (socket, changes) = (client.socket, client.session.take_subscription_changes());
        if !changes.is_empty() {
            self.change_subscriptions(socket, changes);
        }
        if self.connections.service.is_interrupted && self.turn_away(command.client, &mut plan) {
            return;
        }
        if self.has_old_users && self.refuse_provisional(command.client, &mut plan) {
            return;
        }
        if is_large || matches!(&plan, Plan::Ask(asked, _) if asked.bytes.len() > self.entry_bytes_max) {
            plan = self.plan_large(plan, words, command.bytes);
        }
        begin_own_broadcast(&mut self.connections[command.client]);
        self.record_planned(command.client, words, &plan, is_wanted);
        if command.bytes as u64 >= self.view.setup().settings.large_request_bytes.cast_unsigned() {
            let reply = self.connections[command.client].replies.next();
            self.record_large(command.client, reply, CommandLog::LargeRequest, command.bytes);
        }
        if !is_wanted && matches!(plan, Plan::Done) {
            return;
        }
        match plan {
            Plan::Block(blocked) => self.begin_blocking(command, *blocked),
            Plan::ChangeSetup(change) => {
                setup::begin_change(&mut self.connections, command.client, command.end, change)
            }
            Plan::Ask(asked, gather) if self.needs_stage(&asked) => {
                self.begin_staging(command.client, command.end, asked, gather)
            }
            Plan::Wait { replicas, timeout } => {
                self.begin_wait(command.client, command.end, replicas, timeout)
            }
            Plan::Migrate(migration) => self.begin_migration(command, migration),
            Plan::Save(reply) => self.begin_save(command.client, command.end, reply),
            Plan::Sync => self.begin_sync(command.client, command.end, previous),
            plan => self.carry_out(command, plan, is_speculative, deadline, requests),
        }
        if !is_wanted && let Some(client) = self.connections.get_mut(command.client) {
            client.replies.drop_last();
        }
    }

    /// Drops, refuses or postpones a command that is not to be planned now, and returns whether it has.
    #[inline]
    fn keep_back(&mut self, command: &ParsedCommand, words: &[&[u8]], is_large: bool) -> bool {
        let (client, start) = (&mut self.connections[command.client], command.end - command.bytes);
        let excess = || is_large.then(|| limits::excess(words, command.bytes, self.view.level()))?;
        if client.is_closing() {
            // It follows a QUIT.
        } else if let Some(error) = command.refused.or_else(excess) {
            client.refuse(error);
        } else if is_http(words) {
            client.close_after_replies();
        } else if let awaited @ Some(_) = self.pause.holds(&client.session, words, &self.view) {
            client.paused_for = awaited;
            client.rewind(start);
        } else if !client.replies.is_empty() && may_switch_protocol(words) {
            client.await_replies();
            client.rewind(start);
        } else if self.has_old_users && self.awaits_users(command.client, words) {
            self.connections[command.client].rewind(start);
        } else {
            return self.holds_for_notices(command.client, words, start);
        }
        true
    }

    /// Carries out a plan that does not suspend the client. The planner's reply, if any, is in `scratch`.
    fn carry_out<'t>(
        &mut self,
        command: &ParsedCommand,
        plan: Plan<'t>,
        is_speculative: bool,
        deadline: Time,
        requests: &mut Requests<'t>,
    ) {
        let client = &mut self.connections[command.client];
        match plan {
            Plan::Done | Plan::Push => client.replies.push(&self.scratch, &mut client.out),
            Plan::Block(_)
            | Plan::Wait { .. }
            | Plan::Save(_)
            | Plan::Sync
            | Plan::Migrate(_)
            | Plan::ChangeSetup(_) => {
                unreachable!("they suspend")
            }
            Plan::Broadcast(broadcast, gather) => {
                let reply = client.replies.reserve();
                client.replies.begin_gather(reply, gather);
                client.queue_broadcast(reply, broadcast);
            }
            Plan::Close => {
                client.replies.push(&self.scratch, &mut client.out);
                client.close_after_replies();
            }
            Plan::One(request) => {
                let reply_to = reserve_answer(client, command.bytes, &request, is_speculative);
                requests.push((
                    head(&request, &self.view.ranges, reply_to, deadline),
                    RequestBody::Command(request.command),
                ));
            }
            Plan::Scatter(parts, gather) => {
                let reply = client.reserve_reply(command.bytes);
                client.replies.begin_gather(reply, gather);
                for (part, request) in parts.into_iter().enumerate() {
                    client.written.note_request(&request);
                    let part = u32::try_from(part).expect("a command has at most a million arguments");
                    let reply_to = ReplyTo::part(client.socket, reply, part);
                    requests.push((
                        head(&request, &self.view.ranges, reply_to, deadline),
                        RequestBody::Command(request.command),
                    ));
                }
            }
            Plan::Ask(Asked { group, way, bytes }, gather) => {
                self.ask_groups(command, (&[group], way, bytes), gather, deadline, requests)
            }
            Plan::RunInEach(groups, bytes, gather) => {
                self.ask_groups(command, (&groups, Way::Run, bytes), gather, deadline, requests)
            }
            Plan::Clients(ask, gather) => {
                let (socket, reply) = (client.socket, client.replies.reserve());
                client.replies.begin_gather(reply, gather(usize::from(self.directory.placement.shards)));
                self.queue_survey(Survey::Node(ask, socket, reply));
            }
            Plan::ResetStatistics | Plan::Cut | Plan::CheckpointAll | Plan::Files(_) | Plan::Status(_) => {
                self.carry_out_on_node(command.client, plan)
            }
        }
    }

    /// Sends one encoded request to each of some groups.
    fn ask_groups(
        &mut self,
        command: &ParsedCommand,
        (groups, way, bytes): (&[raft::GroupId], Way, Vec<u8>),
        gather: redis::Gather,
        deadline: Time,
        requests: &mut Requests<'_>,
    ) {
        let client = &mut self.connections[command.client];
        let reply = reserve_grown_reply(client, command, bytes.len() * groups.len());
        client.replies.begin_gather(reply, gather);
        for ((part, &group), bytes) in (0..).zip(groups).zip(std::iter::repeat_n(bytes, groups.len())) {
            if matches!(way, Way::Write | Way::Run) {
                client.written.note_group(group);
            }
            let head = RequestHead::new(
                group,
                request_kind(way),
                ReplyTo::part(client.socket, reply, part),
                deadline,
            );
            requests.push((
                RequestHead { version: self.view.ranges.version(group), ..head },
                RequestBody::Owned(bytes),
            ));
        }
    }

    /// Carries out a plan that concerns the node itself, and no group.
    fn carry_out_on_node(&mut self, client: usize, plan: Plan<'_>) {
        let client = &mut self.connections[client];
        match plan {
            Plan::ResetStatistics => {
                for (shard, facts) in (0..).zip(self.directory.shards.iter()) {
                    self.shared.call_statistics(shard).reset();
                    facts.metrics.reset_statistics();
                }
                client.replies.push(&self.scratch, &mut client.out);
            }
            Plan::Cut => {
                let (socket, reply) = (client.socket, client.replies.reserve());
                client.affinity.pin();
                self.has_groups = true;
                self.cross_group.take_moment(Some((self.shard, socket)), ReplyTo::whole(socket, reply));
            }
            Plan::CheckpointAll => {
                if !matches!(self.store_requests.front(), Some(StoreRequest::CheckpointAll)) {
                    self.store_requests.push_front(StoreRequest::CheckpointAll);
                }
                net::resp::reply::ok(&mut self.scratch);
                client.replies.push(&self.scratch, &mut client.out);
            }
            Plan::Files(ask) => {
                client.affinity.pin();
                let (socket, reply) = (client.socket, client.replies.reserve());
                let reply_to = ReplyTo::whole(socket, reply);
                let request = FilesRequest {
                    ask,
                    moment: None,
                    client: Some((self.shard, socket)),
                    reply_to,
                    encode: node::operators::files_in_words,
                };
                self.store_requests.push_back(StoreRequest::Files(request));
            }
            Plan::Status(_) => {
                let status = node::observe::status::node_status(&self.directory);
                net::resp::reply::bulk(&mut self.scratch, status.as_bytes());
                client.replies.push(&self.scratch, &mut client.out);
            }
            _ => unreachable!("the other plans make requests or suspend"),
        }
    }

    fn begin_migration(
        &mut self,
        command: &ParsedCommand,
        mut migration: Box<redis::rdb::migrate::Migration>,
    ) {
        let client = &mut self.connections[command.client];
        client.suspend(Suspension::Migrating(None), command.end);
        client.watches.end(migration.watch(&self.view.ranges), &client.replies);
        let step = migration.start();
        self.migrations.advance(&mut self.connections, command.client, migration, step);
    }

    fn begin_blocking(&mut self, command: &ParsedCommand, blocked: redis::waiting::Blocked) {
        let (group, number) = (blocked.group, self.blocking.add(&self.connections, command.client, blocked));
        if number == 1 {
            self.shared.has_workers.store(true, Ordering::Relaxed);
        }
        let client = &mut self.connections[command.client];
        client.written.note_group(group);
        client.suspend(Suspension::Blocked(number), command.end);
        self.blocking.advance(&mut self.connections, number);
    }

    /// Ends the connections whose input is not valid RESP, with an error after their earlier replies.
    fn reply_protocol_errors(&mut self) {
        self.connections.for_each_touched(|client| {
            if let Some(error) = client.protocol_error.take().filter(|_| !client.is_closing()) {
                self.scratch.clear();
                error.write(&mut self.scratch);
                client.end_with(&self.scratch);
            }
        });
    }
}

/// Queues the broadcast that the planned command needs beside its plan. Its reply is dropped, and holds back that of the command.
#[inline]
fn begin_own_broadcast(client: &mut Connection) {
    let Some(broadcast) = client.session.broadcast.take() else { return };
    let reply = client.replies.reserve();
    client.replies.drop_last();
    client.replies.begin_gather(reply, redis::Gather::words(|_, _| Some(())));
    client.queue_broadcast(reply, *broadcast);
}

/// Reserves the reply to a request of `bytes`. The text of a script can make it larger than the command that the parser counted,
/// so the later commands wait if it has filled the connection's room.
fn reserve_grown_reply(client: &mut Connection, command: &ParsedCommand, bytes: usize) -> u64 {
    let reply = client.reserve_reply(bytes);
    if bytes > command.bytes && client.room().bytes == 0 {
        client.rewind(command.end);
    }
    reply
}

/// Whether the reply counts as a keyspace hit or miss.
fn is_lookup(request: &Request<'_>) -> bool {
    matches!(request.command, Command::Get { .. } | Command::MGet { .. })
}

/// Whether a command can change the protocol of its connection. It waits for the earlier replies, which are converted as they arrive.
fn may_switch_protocol(words: &[&[u8]]) -> bool {
    words
        .first()
        .is_some_and(|name| name.eq_ignore_ascii_case(b"hello") || name.eq_ignore_ascii_case(b"reset"))
}

/// Whether a command is HTTP, from a browser or a cross-protocol attack. Its connection closes without a reply, as in Redis.
fn is_http(words: &[&[u8]]) -> bool {
    words
        .first()
        .is_some_and(|name| name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:"))
}

/// Takes the place of the reply to a request for one group, and says where its answer goes.
#[inline(always)] // the path of every command
fn reserve_answer(
    client: &mut Connection,
    bytes: usize,
    request: &Request<'_>,
    is_speculative: bool,
) -> ReplyTo {
    client.written.note_request(request);
    let reply = client.reserve_reply(bytes);
    let form = if is_lookup(request) { Form::Lookup } else { Form::Plain };
    if is_speculative {
        client.read_speculatively(reply, form, request);
    }
    let purpose = if is_speculative { Purpose::Speculative(form) } else { Purpose::Whole(form) };
    let class = match request.command {
        _ if request.may_write() => Class::PlainWrite,
        Command::Watch { .. } | Command::WatchMore { .. } => Class::InOrder,
        _ if matches!(request.way(), Way::Read) && client.note_read(reply) => Class::IndependentRead,
        _ => Class::InOrder,
    };
    ReplyTo::Client(Ticket { class, ..Ticket::new(client.socket, reply, purpose) })
}

#[inline(always)] // the path of every command
fn head(request: &Request<'_>, ranges: &Ranges, reply_to: ReplyTo, deadline: Time) -> RequestHead {
    let kind = request_kind(request.way());
    RequestHead {
        version: ranges.version(request.group),
        ..RequestHead::new(request.group, kind, reply_to, deadline)
    }
}

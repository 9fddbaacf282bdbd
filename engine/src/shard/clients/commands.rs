//! From a turn's bytes to requests: found, planned, answered here or sent on.

use std::ops::Range;
use std::time::Duration;

use net::resp::{Limits, Parse, ProtocolError};
use raft::{GroupId, Time};

use super::{Arrival, Clients, FilesAsked, STOPPING};
use crate::kv::Command;
use crate::resp::{Asked, Gather, Login, Plan, Request, Way, plan};
use crate::shard::client::{LARGE_REQUEST_BYTES, Suspension};
use crate::shard::control::{replicas_request, replicas_told};
use crate::shard::dispatch::Requests;
use crate::shard::request::{Kind, ReplyTo, RequestBody, RequestHead};

/// The commands found in a turn's arrivals, before they are planned.
#[derive(Default)]
pub(in crate::shard) struct Parsed<'t> {
    words: Vec<&'t [u8]>,
    /// Words of inline commands that had to be unquoted.
    quoted: Vec<Vec<u8>>,
    commands: Vec<ParsedCommand>,
    /// How many bytes of each arrival are understood.
    used: Vec<usize>,
}

struct ParsedCommand {
    client: usize,
    words: Range<usize>,
    quoted: bool,
    /// Where it ends in its arrival.
    end: usize,
    /// As sent.
    bytes: usize,
    /// It was too large, and is thrown away.
    refused: Option<ProtocolError>,
}

impl Parsed<'_> {
    /// The unquoted words as the planner takes them.
    pub(in crate::shard) fn quoted(&self) -> Vec<&[u8]> {
        self.quoted.iter().map(Vec::as_slice).collect()
    }

    /// How many bytes of each arrival were understood.
    pub(in crate::shard) fn into_used(self) -> Vec<usize> {
        self.used
    }
}

impl Clients {
    /// Finds the commands in `arrivals`, each client's as far as it and the shard have room.
    pub(in crate::shard) fn parse<'t>(&mut self, arrivals: &'t [Arrival]) -> Parsed<'t> {
        let mut parsed = Parsed::default();
        let mut room = self.room();
        for arrival in arrivals {
            let used = match self.find(arrival.socket) {
                Some(slot) => self.parse_one(slot, arrival.bytes(), &mut room, &mut parsed),
                None => arrival.bytes().len(),
            };
            parsed.used.push(used);
        }
        parsed
    }

    fn parse_one<'t>(
        &mut self,
        slot: usize,
        input: &'t [u8],
        room: &mut (usize, usize),
        parsed: &mut Parsed<'t>,
    ) -> usize {
        let client = self.table[slot].as_mut().expect("just found");
        let before = parsed.commands.len();
        let (mut commands_left, mut bytes_left) = client.room();
        let mut limits = &self.limits;
        if client.session.login == Login::Missing {
            // What the first command comes to decides on the next one.
            (commands_left, limits) = (commands_left.min(1), &Limits::STRANGERS);
        }
        let (mut used, mut need) = (0, 0);
        while commands_left.min(room.0) > 0 && bytes_left.min(room.1) > 0 && used < input.len() {
            let start = parsed.words.len();
            let parse = match client.parser.next_whole(&input[used..], limits, &mut parsed.words) {
                Some(consumed) => Parse::Command { args: Default::default(), consumed },
                None => client.parser.next(&input[used..], limits),
            };
            let (words, quoted, consumed, refused) = match parse {
                Parse::Command { args, consumed } => {
                    args.iter().for_each(|arg| parsed.words.push(arg));
                    (start..parsed.words.len(), false, consumed, None)
                }
                Parse::Quoted { words, consumed } => {
                    let start = parsed.quoted.len();
                    parsed.quoted.extend(words);
                    (start..parsed.quoted.len(), true, consumed, None)
                }
                Parse::Refused { error, consumed } => (0..0, false, consumed, Some(error)),
                Parse::Empty { consumed } | Parse::Skipped { consumed } => {
                    used += consumed;
                    continue;
                }
                Parse::Incomplete { need: bytes } => {
                    need = bytes;
                    break;
                }
                Parse::Error(error) => {
                    // Answered behind the commands before it, then the connection closes, as Redis does.
                    client.failed = Some(error);
                    used = input.len();
                    break;
                }
            };
            parsed.commands.push(ParsedCommand {
                client: slot,
                words,
                quoted,
                end: used + consumed,
                bytes: consumed,
                refused,
            });
            used += consumed;
            commands_left -= 1;
            if consumed >= LARGE_REQUEST_BYTES {
                bytes_left = bytes_left.saturating_sub(consumed);
                room.1 = room.1.saturating_sub(consumed);
            }
        }
        room.0 = room.0.saturating_sub(parsed.commands.len() - before);
        client.input.set_need(need);
        self.touch(slot);
        used
    }

    /// Plans every parsed command: answered here, or one or more requests.
    pub(in crate::shard) fn plan<'t>(
        &mut self,
        now: Time,
        parsed: &'t Parsed<'_>,
        quoted: &'t [&'t [u8]],
        requests: &mut Requests<'t>,
    ) {
        self.take_steps(requests);
        if parsed.commands.is_empty() {
            return self.answer_failed();
        }
        self.view.refresh(now);
        self.begin_monitor_lines();
        let deadline = Time(now.0 + self.deadline_us);
        let mut commands = 0;
        for command in &parsed.commands {
            let client = self.table[command.client].as_ref().expect("parsed this turn");
            if client.resumes_at.is_some() {
                continue;
            }
            let was_tracking = client.session.tracking.is_some();
            commands += 1;
            let words = if command.quoted {
                &quoted[command.words.clone()]
            } else {
                &parsed.words[command.words.clone()]
            };
            self.plan_one(command, words, deadline, requests);
            self.take_steps(requests);
            if was_tracking
                || self.table[command.client].as_ref().is_some_and(|client| client.session.tracking.is_some())
            {
                self.track(command.client);
            }
        }
        self.trim_caches();
        self.send_monitor_lines();
        self.directory.metrics(self.shard).commands_total.add(commands);
        self.answer_failed();
    }

    fn take_steps(&mut self, requests: &mut Requests<'_>) {
        if !self.steps.is_empty() {
            self.steps.drain(..).for_each(|step| requests.push(step.head, RequestBody::Owned(step.bytes)));
        }
    }

    fn begin_blocking(&mut self, command: &ParsedCommand, blocked: redis::waiting::Blocked) {
        let (group, number) = (blocked.group, self.block(command.client, blocked));
        let client = self.table[command.client].as_mut().expect("parsed this turn");
        client.wrote.note_group(group);
        client.suspend(Suspension::Blocked(number), command.end);
        self.advance_waiter(number);
    }

    fn plan_one<'t>(
        &mut self,
        command: &ParsedCommand,
        words: &'t [&'t [u8]],
        deadline: Time,
        requests: &mut Requests<'t>,
    ) {
        let client = self.table[command.client].as_mut().expect("parsed this turn");
        if client.closing {
            return; // QUIT came before it
        }
        if let Some(error) = command.refused {
            self.scratch.clear();
            error.write(&mut self.scratch);
            return client.replies.push(&self.scratch, &mut client.out);
        }
        // A browser or a cross-protocol attack speaks HTTP: hang up without a word, as Redis does.
        if words
            .first()
            .is_some_and(|name| name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:"))
        {
            client.closing = true;
            return;
        }
        if self
            .pause
            .is_some_and(|pause| redis::is_paused(&client.session, words, &self.view, pause.holds_reads))
        {
            client.is_paused = true;
            return client.rewind(command.end - command.bytes);
        }
        self.scratch.clear();
        let plan = plan(&mut client.session, words, &self.view, &mut self.scratch);
        let changes = client.session.take_subscription_changes();
        changes.into_iter().for_each(|change| self.channels.change(client.socket, change));
        let is_wanted = client.session.wants_reply() || matches!(plan, Plan::Push);
        self.note_planned(command.client, words, &plan, is_wanted);
        let client = self.table[command.client].as_mut().expect("parsed this turn");
        if !is_wanted && matches!(plan, Plan::Done) {
            return;
        }
        match (refusal(&plan, command.bytes, self.is_stopping), plan) {
            (Some(error), _) if is_wanted => client.replies.push(error, &mut client.out),
            (Some(_), _) => return,
            (None, Plan::Block(blocked)) => self.begin_blocking(command, *blocked),
            (None, Plan::ChangeSetup(change)) => self.change_setup(command.client, command.end, change),
            (None, Plan::Migrate(migration)) => {
                client.suspend(Suspension::Migrating(None), command.end);
                let step = migration.start();
                self.migrate(command.client, migration, step);
            }
            (None, plan) => self.carry_out(command, plan, deadline, requests),
        }
        if !is_wanted && let Some(client) = &mut self.table[command.client] {
            client.drop_last_reply();
        }
    }

    /// Does what a command comes to; what was written for it is in `scratch`.
    fn carry_out<'t>(
        &mut self,
        command: &ParsedCommand,
        plan: Plan<'t>,
        deadline: Time,
        requests: &mut Requests<'t>,
    ) {
        let client = self.table[command.client].as_mut().expect("parsed this turn");
        match plan {
            Plan::Done | Plan::Push => client.replies.push(&self.scratch, &mut client.out),
            Plan::Block(_) | Plan::Migrate(_) | Plan::ChangeSetup(_) => unreachable!("they suspend"),
            Plan::Broadcast(what, gather) => {
                let reply = client.replies.open();
                client.gathering.push((reply, gather));
                client.will_broadcast(reply, what);
            }
            Plan::Close => {
                client.replies.push(&self.scratch, &mut client.out);
                client.closing = true;
            }
            Plan::One(request) => {
                client.wrote.note(&request);
                let reply_to = ReplyTo::Client {
                    socket: client.socket,
                    slot: client.open(command.bytes),
                    part: if is_lookup(&request) { ReplyTo::LOOKUP } else { ReplyTo::WHOLE },
                };
                requests.push(head(&request, reply_to, deadline), RequestBody::Command(request.command));
            }
            Plan::Scatter(parts, gather) => {
                let reply = client.open(command.bytes);
                client.gathering.push((reply, gather));
                for (part, request) in parts.into_iter().enumerate() {
                    client.wrote.note(&request);
                    let part = u32::try_from(part).expect("a command has at most a million arguments");
                    let reply_to = ReplyTo::Client { socket: client.socket, slot: reply, part };
                    requests.push(head(&request, reply_to, deadline), RequestBody::Command(request.command));
                }
            }
            Plan::Ask(Asked { group, way, bytes }, gather) => {
                let reply = client.open(bytes.len());
                client.gathering.push((reply, gather));
                if matches!(way, Way::Write | Way::Run) {
                    client.wrote.note_group(group);
                }
                let kind = kind(way);
                let reply_to = ReplyTo::Client { socket: client.socket, slot: reply, part: 0 };
                let head = RequestHead { group, kind, reply_to, deadline, proxied: false };
                requests.push(head, RequestBody::Owned(bytes));
            }
            Plan::Clients(ask, gather) => {
                let (socket, slot) = (client.socket, client.replies.open());
                client.gathering.push((slot, gather(usize::from(self.directory.placement.shards))));
                self.clients_asked.push((ask, socket, slot));
            }
            Plan::Wait { replicas, timeout } => {
                self.wait(command.client, (replicas, timeout), deadline, requests)
            }
            Plan::ResetStatistics => {
                self.directory.reset_statistics();
                client.replies.push(&self.scratch, &mut client.out);
            }
            Plan::TakeSnapshots => {
                self.wants_snapshots = true;
                net::resp::reply::simple(&mut self.scratch, "OK");
                client.replies.push(&self.scratch, &mut client.out);
            }
            Plan::Files(ask) => {
                let (socket, slot) = (client.socket, client.replies.open());
                self.asked.push(FilesAsked { socket, slot, ask });
            }
            Plan::Status(_) => {
                let status = crate::status::node_status(&self.directory);
                net::resp::reply::bulk(&mut self.scratch, status.as_bytes());
                client.replies.push(&self.scratch, &mut client.out);
            }
        }
    }

    /// WAIT: asks the leaders of all groups that the client has written to how many other nodes have their logs.
    fn wait(
        &mut self,
        slot: usize,
        (replicas, timeout): (u64, Option<Duration>),
        deadline: Time,
        requests: &mut Requests<'_>,
    ) {
        let client = self.table[slot].as_mut().expect("parsed this turn");
        let groups: Vec<GroupId> = client.wrote.groups(self.directory.placement.groups).collect();
        let nodes = self.directory.nodes();
        if groups.is_empty() {
            let others = nodes.iter().filter(|facts| facts.node != self.directory.node);
            let there = others.filter(|facts| self.directory.is_reachable(facts.node)).count();
            net::resp::reply::integer(&mut self.scratch, i64::try_from(there).unwrap_or(i64::MAX));
            return client.replies.push(&self.scratch, &mut client.out);
        }
        let reply = client.replies.open();
        // Whoever is a leader has a quorum for all that it acknowledged.
        let known = u16::try_from(nodes.len() / 2).unwrap_or(u16::MAX);
        client.gathering.push((reply, Gather::replicas(groups.len(), known, replicas_told)));
        for (part, group) in (0..).zip(groups) {
            let reply_to = ReplyTo::Client { socket: client.socket, slot: reply, part };
            let (deadline, bytes) = replicas_request(deadline, replicas, timeout);
            let head = RequestHead { group, kind: Kind::Control, reply_to, deadline, proxied: false };
            requests.push(head, RequestBody::Owned(bytes));
        }
    }

    /// Writes the error of those whose input is no RESP, behind everything they asked before.
    fn answer_failed(&mut self) {
        for index in 0..self.touched.len() {
            let Some(client) = self.table[self.touched[index]].as_mut() else { continue };
            if let Some(error) = client.failed.take().filter(|_| !client.closing) {
                self.scratch.clear();
                error.write(&mut self.scratch);
                client.end_with(&self.scratch);
            }
        }
    }
}

/// Whether the reply says if a key was found.
fn is_lookup(request: &Request<'_>) -> bool {
    matches!(request.command, Command::Get { .. })
}

/// Why what is planned is not done: the node stops, or an entry of the log cannot hold it.
fn refusal(plan: &Plan<'_>, bytes: usize, is_stopping: bool) -> Option<&'static [u8]> {
    let is_asked = matches!(
        plan,
        Plan::One(_)
            | Plan::Scatter(..)
            | Plan::Ask(..)
            | Plan::ChangeSetup(_)
            | Plan::Files(_)
            | Plan::Block(_)
            | Plan::Migrate(_)
    );
    if is_stopping && is_asked {
        return Some(STOPPING);
    }
    // A step adds some numbers to its command.
    if matches!(plan, Plan::Block(_) | Plan::Migrate(_)) && bytes > raft::COMMAND_BYTES_MAX / 8 {
        return Some(b"-ERR the arguments of a blocking command or of MIGRATE have at most 4 MiB\r\n");
    }
    if matches!(plan, Plan::Ask(asked, _) if asked.bytes.len() > raft::COMMAND_BYTES_MAX) {
        return Some(TOO_LARGE);
    }
    // What is sent is never smaller than what is written down.
    let is_too_large = |request: &Request<'_>| request.command.encoded_bytes() > raft::COMMAND_BYTES_MAX;
    let is_too_large = bytes > raft::COMMAND_BYTES_MAX
        && match plan {
            Plan::One(request) => is_too_large(request),
            Plan::Scatter(requests, _) => requests.iter().any(is_too_large),
            _ => false,
        };
    is_too_large.then_some(TOO_LARGE)
}

/// As long as an entry of the log.
const TOO_LARGE: &[u8] =
    b"-ERR the keys and values of one command have at most 32 MiB; nothing was applied\r\n";

pub(super) fn kind(way: Way) -> Kind {
    match way {
        Way::Write => Kind::Write,
        Way::Read => Kind::Read,
        Way::Control => Kind::Control,
        Way::Run => Kind::Run,
    }
}

fn head(request: &crate::resp::Request<'_>, reply_to: ReplyTo, deadline: Time) -> RequestHead {
    let kind = kind(request.way());
    RequestHead { group: request.group, kind, reply_to, deadline, proxied: false }
}

//! From the bytes of a connection to requests.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use client::link::Way;
use client::map::Coordination;
use client::wire::{COMMAND, Greeting, HEAD_BYTES, Packet, PacketKind, TAKES_NUMBERED, split_target};
use machine::call::request::is_named_command;
use machine::format::Format;
use net::ranges::RangeVersion;
use net::resp::{Limits, Parse, parse_integer, reply};
use net::steps::STEP;
use node::base::address::Address;
use node::base::level::VERSIONS;
use node::directory::{Contact, Directory, NodeFacts};
use node::metrics::ShardMetrics;
use node::operators::{Operation, files_in_words};
use node::request::files::FilesRequest;
use node::request::{Kind, Outcome, Purpose, ReplyTo, RequestHead, Ticket};
use node::shard::front::StoreRequest;
use raft::{GroupId, Time};

use super::connection::{BUFFER_BYTES, PortClient};
use super::watches::Woken;
use crate::link::hub;

/// The most commands of one connection in a turn.
const COMMANDS_PER_TURN: usize = 2048;
/// The most words of a command. A list of too many passwords still fits, so that its refusal can name their limit.
const ARGS_MAX: u32 = 64;
/// The refusal of a provisional client's command.
const NOT_CAUGHT_UP: &str = "CLUSTERDOWN this node has not caught up since its start";

/// The requests that a turn has parsed, and what parsing needs of the node.
pub(super) struct Asking {
    pub(super) directory: Arc<Directory>,
    pub(super) shard: u16,
    deadline: Duration,
    pub(super) woken: Woken,
    pub(super) now: Time,
    pub(super) requests: Vec<(RequestHead, Vec<u8>)>,
    pub(super) store_requests: VecDeque<StoreRequest>,
    /// The transactions over the ranges of a growing map.
    pub(super) ranges: Coordination,
}

impl Asking {
    pub(super) fn new(
        directory: Arc<Directory>,
        shard: u16,
        deadline: Duration,
        woken: Woken,
        ranges: Coordination,
    ) -> Asking {
        Asking {
            directory,
            shard,
            deadline,
            woken,
            now: Time(0),
            requests: Vec::new(),
            store_requests: VecDeque::new(),
            ranges,
        }
    }

    pub(super) fn metrics(&self) -> &ShardMetrics {
        self.directory.metrics(self.shard)
    }

    pub(super) fn parse(&mut self, client: &mut PortClient) {
        let bulk_bytes_max = u32::try_from(raft::COMMAND_BYTES_MAX + HEAD_BYTES).expect("it is about 32 MiB");
        let (mut input, mut at, limits) = (
            std::mem::take(&mut client.input),
            0,
            Limits { bulk_bytes_max, args_max: ARGS_MAX, ..Limits::default() },
        );
        let access = &self.directory.access;
        if !access.is_settled() {
            client.provisional.get_or_insert_default();
        } else if let Some(password) = client.provisional.take() {
            client.is_logged_in = access.accepts(&password);
        }
        client.is_logged_in |= !access.needs_login() && access.welcomes_without_login(client.address.ip());
        for _ in 0..COMMANDS_PER_TURN {
            if !client.can_parse() {
                break;
            }
            match client
                .parser
                .next(&input[at..], if client.is_logged_in { &limits } else { &Limits::STRANGERS })
            {
                Parse::Command { args, .. }
                    if client.provisional.is_some() && self.awaits_passwords(client.since, &args) =>
                {
                    client.awaits_passwords = true
                }
                Parse::Command { args, consumed } => {
                    at += consumed;
                    self.handle_command(client, &args);
                }
                Parse::Empty { consumed } => at += consumed,
                Parse::Incomplete { .. } => client.has_input = false,
                _ => client.dismiss("ERR Protocol error: this is no command of this port, or it is too long"),
            }
        }
        input.drain(..at);
        if input.is_empty() {
            input.shrink_to(BUFFER_BYTES / 16);
        }
        client.input = input;
    }

    /// Whether a command of a provisional client waits, as a request would wait for a leader.
    #[cold]
    fn awaits_passwords(&self, since: Time, args: &[&[u8]]) -> bool {
        let is = |at: usize, name: &str| {
            args.get(at).is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
        };
        let is_answered = is(0, "auth")
            || is(0, "ping")
            || is(0, "ringraft") && is(1, "status")
            || is(0, COMMAND) && self.directory.contact() == Contact::Unformed;
        !is_answered && !self.directory.is_alone() && self.now < since + self.deadline
    }

    fn handle_command(&mut self, client: &mut PortClient, args: &[&[u8]]) {
        let is = |at: usize, name: &str| args[at].eq_ignore_ascii_case(name.as_bytes());
        let (directory, access) = (&self.directory, &self.directory.access);
        let grows = directory.has_growing_map.load(Ordering::Relaxed);
        self.metrics().commands_total.add(1);
        if let Some(given) = &mut client.provisional
            && is(0, "auth")
        {
            args[args.len() - 1].clone_into(given);
        }
        let operation = match args[1..] {
            [ref user @ .., password] if is(0, "auth") && access.needs_login() => {
                if matches!(user, [] | [b"default"]) && access.accepts(password) {
                    client.is_logged_in = true;
                    return reply::ok(&mut client.out);
                }
                access.note_wrong_password(self.now, client.address);
                Err("WRONGPASS invalid username-password pair or user is disabled.".to_owned())
            }
            _ if !client.is_logged_in => Err("NOAUTH Authentication required.".to_owned()),
            [packet] if is(0, COMMAND) => match Packet::decode(packet) {
                Some(packet) => return self.handle_packet(client, packet),
                None => return client.dismiss("ERR this packet is of a later release"),
            },
            _ if is(0, "auth") => return reply::ok(&mut client.out),
            [] if is(0, "ping") && directory.is_alone() => {
                Err("CLUSTERDOWN this node reaches no quorum".to_owned())
            }
            [] if is(0, "ping") => return reply::simple(&mut client.out, "PONG"),
            [_, _, password] if is(0, "config") && is(1, "set") && is(2, "requirepass") => {
                Operation::set_password(password, directory.level())
            }
            [_, b"default", _, ref rules @ ..] if is(0, "acl") && is(1, "setuser") && is(3, "resetpass") => {
                Operation::set_digests(rules, directory.level())
            }
            [_, group] if is(0, "ringraft") && is(1, "check") => {
                let ((kind, bytes), group) =
                    (directory.probe(), parse_integer(group).and_then(|group| self.group(group)));
                let in_words = |_: &[u8], out: &mut Vec<u8>| pass_on(b"+OK\r\n", out);
                group
                    .map(|group| Operation::Ask(group, kind, bytes, in_words))
                    .ok_or_else(|| "ERR there is no such group".to_owned())
            }
            [_] if is(0, "ringraft") && is(1, "moment") && client.provisional.is_some() => {
                Err(NOT_CAUGHT_UP.to_owned())
            }
            [_] if is(0, "ringraft") && is(1, "moment") && directory.table().has_grown() => {
                client.operation = Some(pass_on);
                let to = ReplyTo::whole(client.socket, 0);
                return self.ranges.take_moment(Some((self.shard, client.socket)), to);
            }
            [_, ref rest @ ..] if is(0, "ringraft") && is(1, "group") && grows => {
                Operation::change_ranges(rest, directory)
            }
            [_, verb] if is(0, "ringraft") && is(1, "balance") && grows => {
                Operation::balance(verb, directory.level())
            }
            [name, ref rest @ ..] if is(0, "ringraft") => {
                Operation::parse(name, rest, &directory.table().ranges, directory.level())
            }
            _ => Err(format!(
                "ERR this node runs the machine {:?} of a program, and serves no commands of Redis",
                directory.machine.name()
            )),
        };
        match operation {
            Ok(operation) => self.operate(client, operation),
            Err(error) => client.refuse(&error),
        }
    }

    fn group(&self, number: impl TryInto<u32>) -> Option<GroupId> {
        number.try_into().ok().map(GroupId).filter(|group| self.may_have(*group))
    }

    /// Whether a group can be asked. A client may know of a range of a growing map before this node does.
    fn may_have(&self, group: GroupId) -> bool {
        let is_range = (1..=u16::MAX.into()).contains(&group.0)
            && self.directory.has_growing_map.load(Ordering::Relaxed);
        self.directory.placement.contains(group) || is_range
    }

    fn ask(&mut self, group: GroupId, kind: Kind, reply_to: ReplyTo, bytes: Vec<u8>) {
        self.requests.push((RequestHead::new(group, kind, reply_to, self.now + self.deadline), bytes));
    }

    fn operate(&mut self, client: &mut PortClient, operation: Operation) {
        let reply_to = ReplyTo::whole(client.socket, 0);
        match operation {
            Operation::Ask(..) | Operation::Files(_) if client.provisional.is_some() => {
                client.refuse(NOT_CAUGHT_UP)
            }
            Operation::Ask(group, kind, bytes, in_words) => {
                client.operation = Some(in_words);
                self.ask(group, kind, reply_to, bytes);
            }
            Operation::Files(ask) => {
                client.operation = Some(pass_on);
                let request = FilesRequest {
                    moment: None,
                    ask,
                    client: Some((self.shard, client.socket)),
                    reply_to,
                    encode: files_in_words,
                };
                self.store_requests.push_back(StoreRequest::Files(request));
            }
            Operation::CheckpointAll => {
                self.store_requests.push_back(StoreRequest::CheckpointAll);
                reply::ok(&mut client.out);
            }
            Operation::Status => {
                reply::bulk(&mut client.out, node::observe::status::node_status(&self.directory).as_bytes())
            }
        }
    }

    fn handle_packet(&mut self, client: &mut PortClient, packet: Packet<'_>) {
        let Packet { kind, id, number, .. } = packet;
        match (kind, self.group(number)) {
            (PacketKind::Greet, _) => self.greet(client),
            _ if !client.is_greeted => client.dismiss("ERR a client begins with a greeting"),
            (PacketKind::Write | PacketKind::Read, _) => {
                if let Err(outcome) = self.handle_call(client, packet) {
                    Packet::bare(PacketKind::Answer, id, outcome as u64).encode(&mut client.out)
                }
            }
            (PacketKind::Watch, group) => {
                let hub = group.and_then(|group| hub(&self.directory, group));
                if !hub.is_some_and(|hub| client.watches.add(client.socket, packet, &hub, &self.woken)) {
                    Packet::bare(PacketKind::Unwatch, id, 0).encode(&mut client.out);
                }
            }
            (PacketKind::Unwatch, _) => client.watches.remove(id),
            (PacketKind::Ping, _) => {
                client.watches.handle_ping();
                client.advised.clear();
                self.show_life(client);
            }
            (PacketKind::Answer | PacketKind::Changes | PacketKind::Gap | PacketKind::Leader, _) => {
                client.dismiss("ERR only nodes send this packet")
            }
        }
    }

    /// Takes a command or a query, or refuses it at once.
    fn handle_call(
        &mut self,
        client: &mut PortClient,
        Packet { kind, id, number, body }: Packet<'_>,
    ) -> Result<(), Outcome> {
        let (kind, bytes) =
            if kind == PacketKind::Write { (Kind::Write, HEAD_BYTES + body.len()) } else { (Kind::Read, 0) };
        // Only a coordinator makes the steps of transactions.
        let is_readable = (kind == Kind::Read && body.first() != Some(&STEP) || is_named_command(body))
            && !self.directory.lacks_level_for(body)
            || !self.directory.machine.has_versions;
        let (group, way) = split_target(number).filter(|_| is_readable).ok_or(Outcome::NotKnown)?;
        let purpose = match kind {
            Kind::Write => Purpose::Command(u32::try_from(bytes).expect("the parser has bounded it")),
            _ => Purpose::Query,
        };
        let reply_to = ReplyTo::Client(Ticket::new(client.socket, id, purpose));
        let head = RequestHead::new(group, kind, reply_to, self.now + self.deadline);
        match way {
            Way::Across if self.ranges.ask(body, reply_to) => {}
            // A group whose keys have changed refuses it, so no client gets an answer about keys that have left.
            Way::Group if self.directory.placement.contains(group) => {
                self.requests.push((RequestHead { version: RangeVersion::FIRST, ..head }, body.to_vec()))
            }
            Way::Range(version) if self.may_have(group) => {
                self.requests.push((RequestHead { version: RangeVersion(version), ..head }, body.to_vec()))
            }
            Way::Range(_) => return Err(Outcome::Refused),
            Way::Across | Way::Group => return Err(Outcome::NotKnown),
        }
        client.calls = (client.calls.0 + 1, client.calls.1 + bytes);
        if way != Way::Group
            && self.directory.has_growing_map.load(Ordering::Relaxed)
            && self.may_have(group)
            && client.advised.insert(group)
        {
            self.name_leader(client, group);
        }
        Ok(())
    }

    /// Tells a client the address of a range's leader, if that is another node and serves clients.
    fn name_leader(&self, client: &mut PortClient, group: GroupId) {
        let directory = &self.directory;
        let leader =
            directory.groups.get(group).and_then(|facts| facts.leader).filter(|node| *node != directory.node);
        if let Some(address) =
            directory.nodes.all().iter().find(|node| Some(node.node) == leader).and_then(address_of)
        {
            Packet { body: address.as_bytes(), ..Packet::bare(PacketKind::Leader, group.0.into(), 0) }
                .encode(&mut client.out);
        }
    }

    fn greet(&self, client: &mut PortClient) {
        let directory = &self.directory;
        match (directory.contact(), directory.allows(&VERSIONS)) {
            (Contact::Unformed | Contact::Alone, _) => {
                return client.dismiss("TRYAGAIN it reaches no quorum of its cluster");
            }
            (_, Err(too_low)) => return client.dismiss(&format!("TRYAGAIN {too_low}")),
            _ if client.provisional.is_some() => {
                return client.dismiss("TRYAGAIN it has not caught up since its start");
            }
            _ => client.is_greeted = true,
        }
        let mut nodes = directory.nodes.all().to_vec();
        nodes.sort_by_key(|node| (node.node <= directory.node, node.node));
        let greeting = Greeting {
            cluster: directory.nodes.cluster(),
            machine: directory.machine.name().to_owned(),
            groups: directory.placement.groups,
            addresses: nodes.iter().filter_map(address_of).collect(),
        };
        let mut body = Vec::new();
        Format::Named.encode(&greeting, &mut body).expect("numbers and texts can be written");
        Packet { body: &body, ..Packet::bare(PacketKind::Greet, 0, self.abilities()) }
            .encode(&mut client.out);
    }

    /// Sends a client a sign of life.
    pub(super) fn show_life(&self, client: &mut PortClient) {
        Packet::bare(PacketKind::Ping, 0, self.abilities()).encode(&mut client.out);
    }

    /// What a client may send at the level that this node knows.
    fn abilities(&self) -> u64 {
        if self.directory.takes_numbered() { TAKES_NUMBERED } else { 0 }
    }
}

/// Where a node serves clients, if it does.
fn address_of(node: &NodeFacts) -> Option<String> {
    let address = Address { host: node.client_host.clone(), port: node.client_port };
    (address.port > 0 && !address.is_wildcard()).then(|| address.to_string())
}

fn pass_on(reply: &[u8], out: &mut Vec<u8>) -> Option<()> {
    out.extend_from_slice(reply);
    Some(())
}

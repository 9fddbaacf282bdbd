//! From a client's bytes to commands. A turn calls, in this order: [`Clients::on_data`] for each read,
//! [`Clients::gather_arrivals`], [`Clients::parse`], [`Clients::plan`] and [`Clients::keep_unparsed`].

use std::ops::Range;

use net::resp::{Limits, Parse, ProtocolError};
use node::base::io::ClientData;
use redis::Login;
use runtime::SocketId;

use crate::clients::Clients;
use crate::clients::connection::input::{Arrival, ArrivedBytes};
use crate::clients::connection::limits;
use crate::clients::connection::reply_room::needs_room;
use crate::clients::connection::{Connection, LARGE_REQUEST_BYTES, Room};

/// The most words and commands that a turn makes room for before it parses.
const EXPECTED_MAX: usize = 4096;

/// The limits at the Sentinel port. Its connections last without a login, and keep their names and subscriptions.
const SENTINEL_LIMITS: Limits = Limits { inline_bytes_max: 512, bulk_bytes_max: 512, ..Limits::STRANGERS };

/// The input of a shard's connections that waits to be parsed.
#[derive(Default)]
pub(crate) struct Parsing {
    /// The input that has arrived, and the part of it that this turn parses.
    arrivals: Vec<Arrival>,
    gathered: Vec<Arrival>,
    /// The numbers of words and of commands in the last arrivals.
    last_parsed: (usize, usize),
    /// Connections whose buffered input waits until the shard has room for requests.
    starved: Vec<usize>,
    /// Connections whose buffered input is parsed in the next turn.
    unblocked: Vec<usize>,
}

impl Parsing {
    /// Has a connection's buffered input parsed once the shard has room, if the connection itself has room.
    #[inline]
    pub(crate) fn schedule(&mut self, index: usize, client: &mut Connection) {
        if client.can_parse() && !client.is_scheduled {
            client.is_scheduled = true;
            self.starved.push(index);
        }
    }

    /// Has the next turn parse the input that has waited for room.
    pub(crate) fn unblock(&mut self) {
        self.unblocked.append(&mut self.starved);
    }

    pub(crate) fn has_more(&self) -> bool {
        !self.unblocked.is_empty()
    }

    pub(crate) fn take_gathered(&mut self) -> Vec<Arrival> {
        std::mem::take(&mut self.gathered)
    }
}

/// The commands found in a turn's arrivals, before they are planned.
#[derive(Default)]
pub(crate) struct Parsed<'t> {
    pub(super) words: Vec<&'t [u8]>,
    /// Words of inline commands that had to be unquoted.
    pub(super) quoted: Vec<Vec<u8>>,
    pub(super) commands: Vec<ParsedCommand>,
    /// The consumed bytes of each arrival.
    used: Vec<usize>,
}

pub(super) struct ParsedCommand {
    /// The index of its connection.
    pub(super) client: usize,
    /// Its words in [`Parsed::words`], or among the unquoted words if `quoted` is set.
    pub(super) words: Range<usize>,
    pub(super) quoted: bool,
    /// Where it ends in its arrival.
    pub(super) end: usize,
    /// Its size as sent.
    pub(super) bytes: usize,
    /// Set if the command was too large and is discarded.
    pub(super) refused: Option<ProtocolError>,
}

impl Parsed<'_> {
    /// The unquoted words as the planner takes them.
    pub(crate) fn quoted(&self) -> Vec<&[u8]> {
        self.quoted.iter().map(Vec::as_slice).collect()
    }

    /// The consumed bytes of each arrival.
    pub(crate) fn into_used(self) -> Vec<usize> {
        self.used
    }
}

impl Clients {
    /// Takes bytes from a client. They are copied only if other input of that client is waiting.
    pub(crate) fn on_data(&mut self, socket: SocketId, data: ClientData) {
        let Some(index) = self.connections.find(socket) else { return };
        self.connections.metrics().received_bytes_total.add(data.len() as u64);
        let client = &mut self.connections[index];
        if client.is_closing() {
            return; // input after QUIT or a fatal error is discarded
        }
        let Some(arrival) = client.arrival else {
            client.arrival = Some(self.parsing.arrivals.len());
            let bytes = if client.input.is_empty() {
                ArrivedBytes::Fresh(data)
            } else {
                client.input.push(&data);
                ArrivedBytes::Buffered
            };
            return self.parsing.arrivals.push(Arrival { socket, bytes });
        };
        let earlier = std::mem::replace(&mut self.parsing.arrivals[arrival].bytes, ArrivedBytes::Buffered);
        if let ArrivedBytes::Fresh(first) = earlier {
            client.input.push(&first);
        }
        client.input.push(&data);
    }

    /// Gathers the input to parse in this turn: new bytes, and buffered input that has room again. Returns whether there is any.
    pub(crate) fn gather_arrivals(&mut self) -> bool {
        for index in std::mem::take(&mut self.parsing.unblocked) {
            let Some(client) = self.connections.get_mut(index) else { continue };
            client.is_scheduled = false;
            if client.arrival.is_none() && client.can_parse() {
                client.arrival = Some(self.parsing.arrivals.len());
                self.parsing.arrivals.push(Arrival { socket: client.socket, bytes: ArrivedBytes::Buffered });
            }
        }
        let mut arrivals = std::mem::take(&mut self.parsing.arrivals);
        arrivals.retain_mut(|arrival| {
            let Some(index) = self.connections.find(arrival.socket) else { return false };
            let client = &mut self.connections[index];
            client.arrival = None;
            if let ArrivedBytes::Buffered = arrival.bytes {
                let taken = if client.can_parse() { client.input.take() } else { None };
                let Some((bytes, at)) = taken else {
                    self.connections.touch(index); // the flush stops reading if too much is buffered
                    return false;
                };
                arrival.bytes = ArrivedBytes::Taken(bytes, at);
            }
            true
        });
        self.parsing.gathered = arrivals;
        !self.parsing.gathered.is_empty()
    }

    /// Parses the commands in `arrivals`, as far as each connection and the shard have room.
    pub(crate) fn parse<'t>(&mut self, arrivals: &'t [Arrival]) -> Parsed<'t> {
        if arrivals.is_empty() {
            return Parsed::default();
        }
        // The last turn with input gives the sizes, which saves growing the lists step by step.
        let (words, commands) = self.parsing.last_parsed;
        let mut parsed = Parsed {
            words: Vec::with_capacity(words.min(EXPECTED_MAX)),
            quoted: Vec::new(),
            commands: Vec::with_capacity(commands.min(EXPECTED_MAX)),
            used: Vec::with_capacity(arrivals.len()),
        };
        let mut room = limits::shard_room(self.usage);
        for arrival in arrivals {
            let used = match self.connections.find(arrival.socket) {
                Some(index) => self.parse_one(index, arrival.bytes(), &mut room, &mut parsed),
                None => arrival.bytes().len(),
            };
            parsed.used.push(used);
        }
        self.parsing.last_parsed = (parsed.words.len(), parsed.commands.len());
        parsed
    }

    /// Parses one client's arrival and returns how many bytes it consumed.
    fn parse_one<'t>(
        &mut self,
        index: usize,
        input: &'t [u8],
        shard_room: &mut Room,
        parsed: &mut Parsed<'t>,
    ) -> usize {
        let (client, reply_room) = self.connections.with_reply_room(index);
        let before = parsed.commands.len();
        let mut room = client.room();
        let mut limits = &self.parser_limits;
        if client.session.login == Login::Missing {
            // One command at a time: it may log in, which changes the limits for the next.
            room.requests = room.requests.min(1);
            limits = if client.session.is_sentinel { &SENTINEL_LIMITS } else { &Limits::STRANGERS };
        }
        let (mut used, mut need) = (0, 0);
        while room.is_left() && shard_room.is_left() && used < input.len() {
            let start = parsed.words.len();
            let whole = client.parser.next_whole(&input[used..], limits, &mut parsed.words);
            let (words, quoted, consumed, refused) = match whole {
                Some(consumed) => (start..parsed.words.len(), false, consumed, None),
                None => match client.parser.next(&input[used..], limits) {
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
                        // As in Redis, the error follows the earlier replies and then the connection closes.
                        client.protocol_error = Some(error);
                        used = input.len();
                        break;
                    }
                },
            };
            parsed.commands.push(ParsedCommand {
                client: index,
                words,
                quoted,
                end: used + consumed,
                bytes: consumed,
                refused,
            });
            used += consumed;
            room.requests -= 1;
            if consumed >= LARGE_REQUEST_BYTES {
                room.bytes = room.bytes.saturating_sub(consumed);
                shard_room.bytes = shard_room.bytes.saturating_sub(consumed);
            }
        }
        client.input.set_need(need);
        let count = parsed.commands.len() - before;
        if count > 0 && !reply_room.reserve_all(client, count, self.reply_limits.firm_requests) {
            used = self.reserve_each(index, parsed, before).unwrap_or(used);
        }
        shard_room.requests = shard_room.requests.saturating_sub(parsed.commands.len() - before);
        self.connections.touch(index);
        used
    }

    /// Reserves room for the replies to a client's commands, which begin at `first`, one by one. If a command
    /// must wait for room, it and the later ones are given back, and its offset in the arrival is returned.
    #[cold]
    fn reserve_each(&mut self, index: usize, parsed: &mut Parsed<'_>, first: usize) -> Option<usize> {
        let (client, room) = self.connections.with_reply_room(index);
        let mut numbered = (client.replies.next()..).zip(&parsed.commands[first..]);
        let place = numbered.position(|(reply, command)| {
            let may_be_long = match command.quoted {
                true => needs_room(&Vec::from_iter(
                    parsed.quoted[command.words.clone()].iter().map(Vec::as_slice),
                )),
                false => needs_room(&parsed.words[command.words.clone()]),
            };
            may_be_long && !room.reserve(client, reply, self.reply_limits.firm_requests)
        })?;
        let command = &parsed.commands[first + place];
        let start = command.end - command.bytes;
        parsed.commands.truncate(first + place);
        client.reset_parser();
        Some(start)
    }

    /// Keeps the unparsed rest of each arrival for a later turn. `used` is [`Parsed::into_used`].
    pub(crate) fn keep_unparsed(&mut self, arrivals: Vec<Arrival>, used: &[usize]) {
        for (arrival, used) in arrivals.into_iter().zip(used) {
            let Some(index) = self.connections.find(arrival.socket) else { continue };
            let client = &mut self.connections[index];
            let used = client.resumes_at.take().unwrap_or(*used);
            match arrival.bytes {
                _ if client.is_closing() => {}
                ArrivedBytes::Fresh(data) if used < data.len() => client.input.push(&data[used..]),
                ArrivedBytes::Taken(bytes, at) => client.input.put_back(bytes, at + used),
                ArrivedBytes::Fresh(_) | ArrivedBytes::Buffered => {}
            }
        }
    }
}

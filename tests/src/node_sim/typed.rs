//! The clients of typed lives: they send the requests of [`crate::types`], one at a time each.

use std::collections::VecDeque;
use std::net::SocketAddr;

use ringraft::simulation::Input;
use runtime::{Part, SocketId};
use testkit::client::Value;

use super::answers::moved_to;
use super::caller::Caller;
use super::clients::RETRY_US;
use super::machine::client_address;
use super::net::{Party, Reading};
use super::profile::{PATIENCE_US, Profile};
use super::violated_if;
use super::world::{Happening, World};
use crate::checkers::typed;
use crate::types::{Call, Outcome, Recording, Request};

const CLIENTS: usize = 4;

/// The clients and what they saw.
pub struct Typed {
    clients: Vec<Client>,
    recording: Recording,
    /// The size of the longest request so far.
    pub longest_bytes: usize,
}

#[derive(Default)]
struct Client {
    connection: Option<usize>,
    is_connected: bool,
    /// The replies to the request in flight.
    inbox: Caller,
    /// That request; without a call if no model judges it.
    asked: Option<(Request, Option<Call>)>,
    /// When it goes on, or gives up what it waits for.
    due_us: u64,
    moved_to: Option<SocketAddr>,
    /// Requests that go before new ones, with their families.
    todo: VecDeque<(usize, Request)>,
    /// It repeats those until they are answered.
    insists: bool,
}

impl Typed {
    /// Without clients unless the life is typed.
    pub fn new(profile: &Profile, seed: u64) -> Typed {
        let count = if profile.types.is_empty() { 0 } else { CLIENTS };
        Typed {
            clients: (0..count).map(|_| Client::default()).collect(),
            recording: Recording::new(seed, &profile.types),
            longest_bytes: 0,
        }
    }

    /// A request that is still to be answered.
    pub fn awaited(&self) -> Option<&Request> {
        self.clients.iter().find_map(|client| {
            client
                .asked
                .as_ref()
                .map(|(request, _)| request)
                .or(client.todo.front().map(|(_, request)| request))
        })
    }

    /// Judges the histories.
    pub fn check(&self) {
        let report = typed::check(self.recording.families());
        violated_if(!report.is_linearizable(), "typed_histories", || report.to_string());
    }
}

/// A command whose effect the server's chance or clock decides. The witness judges it: all replicas must do the same.
fn unmodelled(random: &mut fastrand::Rng) -> Request {
    let number = random.u16(1..2000);
    Request::Plain(match random.u8(..10) {
        0..3 => format!("SADD lots {number} {number}~"),
        3..5 => "SPOP lots".into(),
        5 => format!("PEXPIRE lots {number}"),
        6..8 => format!("XADD events MAXLEN 20 * f {number}~"),
        8 => "SUNIONSTORE {lots}copy lots".into(),
        _ => "SPOP {lots}copy 2".into(),
    })
}

impl World {
    /// Lets the clients begin.
    pub fn begin_typed(&mut self) {
        (0..self.typed.clients.len()).for_each(|at| self.plan_typed(at, 0));
    }

    /// Has every key read once more, and every queue hand an element to a waiting client: no place that a
    /// lost client left in a line may hold up the next.
    pub fn end_typed(&mut self) {
        let [popper, pusher, readers @ ..] = &mut self.typed.clients[..] else { return };
        for [pop, push] in self.typed.recording.last_handovers() {
            popper.todo.push_back(pop);
            pusher.todo.push_back(push);
        }
        for (number, read) in self.typed.recording.last_reads().into_iter().enumerate() {
            readers[number % readers.len()].todo.push_back(read);
        }
        for at in 0..CLIENTS {
            self.typed_hangs_up(at);
            self.typed.clients[at].insists = true;
            // The first pop is in line before its push is sent.
            self.plan_typed(at, if at == 0 { 0 } else { RETRY_US });
        }
    }

    /// Which typed client connects as client `number`, if one does.
    pub fn typed_client(&self, number: usize) -> Option<usize> {
        number.checked_sub(self.caller_number() + 1).filter(|at| *at < CLIENTS)
    }

    fn plan_typed(&mut self, at: usize, after_us: u64) {
        self.typed.clients[at].due_us = self.now_us + after_us;
        self.plan(after_us, Happening::Typed(at));
    }

    /// A client gives up, connects or asks.
    pub fn typed_goes_on(&mut self, at: usize) {
        let client = &self.typed.clients[at];
        match client.connection {
            _ if client.due_us != self.now_us => {} // the plan was changed
            Some(_) if client.asked.is_some() || !client.is_connected => self.typed_hangs_up(at),
            _ if self.now_us >= self.profile.life_us && client.todo.is_empty() => {}
            Some(connection) => self.typed_asks(at, connection),
            None => self.typed_connects(at),
        }
    }

    fn typed_connects(&mut self, at: usize) {
        let anywhere =
            client_address(self.random.usize(..self.machines.len()), self.random.u16(..self.profile.shards));
        let target = self.typed.clients[at].moved_to.take().unwrap_or(anywhere);
        let number = self.caller_number() + 1 + at;
        let socket = SocketId::simulated(u32::try_from(number).expect("few clients"), 0);
        let connection = self.call(Party::Client(number), socket, target);
        self.connections[connection].read(0, Reading::All);
        self.typed.clients[at].connection = Some(connection);
        self.plan_typed(at, PATIENCE_US / 4);
    }

    /// A client's connection was accepted.
    pub fn typed_connected(&mut self, at: usize, connection: usize) {
        if self.typed.clients[at].connection == Some(connection) {
            self.typed.clients[at].is_connected = true;
            self.plan_typed(at, 0);
        }
    }

    fn typed_asks(&mut self, at: usize, connection: usize) {
        let now = self.nanoseconds();
        let (client, recording) = (&mut self.typed.clients[at], &mut self.typed.recording);
        let (request, call) =
            match client.todo.pop_front().or_else(|| (self.random.u8(..12) > 0).then(|| recording.draw())) {
                Some((family, request)) => (request.clone(), Some(recording.call(family, request, now))),
                None => (unmodelled(&mut self.random), None),
            };
        (client.asked, client.inbox) = (Some((request.clone(), call)), Caller::default());
        // A pop that was given up and repeated would hide a lost wake-up.
        if client.insists {
            client.due_us = u64::MAX;
        } else {
            self.plan_typed(at, self.profile.patience_us);
        }
        self.say(|| format!("typed client {at} asks on {connection}: {:.200}", request.to_string()));
        let bytes = request.bytes();
        self.typed.longest_bytes = self.typed.longest_bytes.max(bytes.len());
        self.send(connection, 0, vec![Part::Bytes(bytes)]);
    }

    /// Something arrived for a client.
    pub fn typed_hears(&mut self, at: usize, connection: usize, side: usize) {
        for input in self.take_inputs(connection, side) {
            let client = &mut self.typed.clients[at];
            match input {
                _ if client.connection != Some(connection) => return,
                Input::ClientData { data, .. } => {
                    client.inbox.hear(&data);
                    self.typed_reads(at);
                }
                Input::Ended { .. } => self.typed_hangs_up(at),
                _ => {}
            }
        }
    }

    fn typed_reads(&mut self, at: usize) {
        let client = &mut self.typed.clients[at];
        let expected = client.asked.as_ref().map_or(0, |(request, _)| request.replies());
        let replies = &mut client.inbox.replies;
        // A node that stops says so to a new connection without being asked, and hangs up.
        if expected == 0 && matches!(&replies[..], [reply] if reply.error_code() == Some("CLUSTERDOWN")) {
            return self.typed_hangs_up(at);
        }
        violated_if(replies.len() > expected, "replies", || {
            format!("typed client {at} got too many: {replies:?}")
        });
        if replies.is_empty() || replies.len() < expected {
            return;
        }
        let replies = std::mem::take(replies);
        client.moved_to = replies.iter().find_map(moved_to);
        self.typed_ends(at, replies.last());
        let client = &self.typed.clients[at];
        let pause_us =
            if client.todo.is_empty() { self.random.u64(..2 * self.profile.pace_us) } else { 1_000 };
        if client.moved_to.is_some() {
            self.typed_hangs_up(at);
        }
        self.plan_typed(at, pause_us);
    }

    /// Records the end of the request in flight, if there is one.
    fn typed_ends(&mut self, at: usize, reply: Option<&Value>) {
        let now = self.nanoseconds();
        let client = &mut self.typed.clients[at];
        let Some((request, Some(call))) = client.asked.take() else { return };
        let outcome = self.typed.recording.end(call, reply, now).clone();
        if let Outcome::Ok { .. } = outcome {
            self.counts.answered += 1;
        } else if client.moved_to.is_some()
            || client.insists && (outcome == Outcome::Fail || !request.blocks())
        {
            client.todo.push_front((call.family, request));
        }
        self.say(|| {
            let error = reply.filter(|reply| reply.error_code().is_some()).and_then(Value::text);
            format!("typed client {at} is told {:.200} {}", format!("{outcome:?}"), error.unwrap_or_default())
        });
    }

    fn typed_hangs_up(&mut self, at: usize) {
        self.typed_ends(at, None);
        let client = &mut self.typed.clients[at];
        (client.is_connected, client.inbox) = (false, Caller::default());
        if let Some(connection) = client.connection.take() {
            self.close(connection, 0);
        }
        self.plan_typed(at, RETRY_US);
    }
}

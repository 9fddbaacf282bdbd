//! The clients of spanning lives: they send the pipelines of [`crate::spanning`], and do not always wait for the last replies.

use std::collections::VecDeque;

use ringraft::simulation::Input;
use runtime::{Part, SocketId};

use super::caller::Caller;
use super::clients::RETRY_US;
use super::machine::client_address;
use super::net::{Party, Reading};
use super::profile::{PATIENCE_US, Profile};
use super::world::{Happening, World};
use crate::core_sim::violation::violated;
use crate::spanning::{Asked, Recording};

/// The first of their numbers as clients.
const FIRST: usize = 100;

/// The clients and what they saw.
pub struct Spanning {
    clients: Vec<Client>,
    pub(super) recording: Recording,
    /// The first client is still to read all keys.
    reads_all: bool,
}

#[derive(Default)]
struct Client {
    connection: Option<usize>,
    inbox: Caller,
    asked: VecDeque<Asked>,
    /// When it gives up its connection.
    patient_until: u64,
    /// Its place among the machines, if it keeps to one.
    home: Option<usize>,
}

impl Spanning {
    /// Without clients unless the life is a spanning one.
    pub fn new(profile: &Profile, seed: u64) -> Spanning {
        let clients = (0..profile.spanning_clients).map(|_| Client::default()).collect();
        Spanning { clients, recording: Recording::new(seed), reads_all: false }
    }

    /// Which of them connects as client `number`, if one does.
    pub fn client(number: usize) -> Option<usize> {
        number.checked_sub(FIRST)
    }

    /// Has all clients connect to one machine.
    pub fn keep_to(&mut self, machine: usize) {
        self.clients.iter_mut().for_each(|client| client.home = Some(machine));
    }

    /// Whether no client waits.
    pub fn is_idle(&self) -> bool {
        !self.reads_all && self.clients.iter().all(|client| client.asked.is_empty())
    }

    /// Judges the history.
    pub fn check(&self) {
        self.recording.check().unwrap_or_else(|evidence| violated("serializable", evidence));
    }
}

impl World {
    /// Lets the clients begin.
    pub fn begin_spanning(&mut self) {
        (0..self.spanning.clients.len()).for_each(|at| self.plan(0, Happening::Spanning(at)));
    }

    /// Has all keys read once more.
    pub fn end_spanning(&mut self) {
        self.spanning.reads_all = self.spanning.recording.done > 0;
    }

    /// A client gives up, connects or asks.
    pub fn spanning_goes_on(&mut self, at: usize) {
        let (now, is_over) = (self.nanoseconds(), self.now_us >= self.profile.life_us);
        let pause_us = if is_over { RETRY_US } else { self.random.u64(1..2 * self.profile.pace_us) };
        self.plan(pause_us, Happening::Spanning(at));
        let Spanning { clients, recording, reads_all } = &mut self.spanning;
        let (client, asks) = (&mut clients[at], !is_over || *reads_all && at == 0);
        let may_add =
            client.asked.is_empty() || !is_over && client.asked.len() < 8 && self.random.u8(..8) == 0;
        match client.connection {
            Some(_) if !client.asked.is_empty() && self.now_us >= client.patient_until => {
                self.spanning_hangs_up(at)
            }
            Some(connection) if asks && may_add => {
                let next = if is_over { Recording::read_all } else { Recording::draw };
                let pipeline = next(recording, connection as u64, now);
                *reads_all &= !pipeline.is_empty();
                let bytes: Vec<u8> = pipeline.iter().flat_map(Asked::bytes).collect();
                client.patient_until =
                    self.now_us + if is_over { 3 * PATIENCE_US } else { self.profile.patience_us };
                for asked in pipeline {
                    let short = || {
                        asked
                            .commands
                            .concat()
                            .iter()
                            .map(|word| format!(" {:.12}", word.trim_matches('_')))
                            .collect::<String>()
                    };
                    self.say(|| format!("spanning client {at} asks on {connection}:{}", short()));
                    self.spanning.clients[at].asked.push_back(asked);
                }
                self.send(connection, 0, vec![Part::Bytes(bytes)]);
            }
            None if asks && self.now_us >= client.patient_until => {
                let machine = client.home.unwrap_or_else(|| self.random.usize(..self.machines.len()));
                if self.machines[machine].running().is_none_or(|node| node.level().0 < 3) {
                    return;
                }
                let target = client_address(machine, self.random.u16(..self.profile.shards));
                let socket = SocketId::simulated(u32::try_from(FIRST + at).expect("few clients"), 0);
                let connection = self.call(Party::Client(FIRST + at), socket, target);
                self.connections[connection].read(0, Reading::All);
                self.spanning.clients[at].connection = Some(connection);
            }
            _ => {}
        }
    }

    /// Something arrived for a client.
    pub fn spanning_hears(&mut self, at: usize, connection: usize, side: usize) {
        for input in self.take_inputs(connection, side) {
            let client = &mut self.spanning.clients[at];
            match input {
                _ if client.connection != Some(connection) => return,
                // A node that stops says so to a new connection without being asked.
                Input::ClientData { data, .. } if !client.asked.is_empty() => {
                    client.inbox.hear(&data);
                    self.spanning_reads(at);
                }
                Input::ClientData { .. } | Input::Ended { .. } => self.spanning_hangs_up(at),
                _ => {}
            }
        }
    }

    fn spanning_reads(&mut self, at: usize) {
        loop {
            let now = self.nanoseconds();
            let Client { asked, inbox, .. } = &mut self.spanning.clients[at];
            let is_whole = asked.front().is_some_and(|first| first.commands.len() <= inbox.replies.len());
            let Some(first) = is_whole.then(|| asked.pop_front()).flatten() else { return };
            let replies: Vec<_> = inbox.replies.drain(..first.commands.len()).collect();
            let is_done = self
                .spanning
                .recording
                .end(first, &replies, now)
                .unwrap_or_else(|wrong| violated("replies", wrong));
            self.counts.answered += u64::from(is_done);
            self.spanning.reads_all &= !is_done;
            let error = || replies.last().filter(|_| !is_done).and_then(|reply| reply.text());
            self.say(|| format!("spanning client {at} is told: {}", error().as_deref().unwrap_or("done")));
        }
    }

    fn spanning_hangs_up(&mut self, at: usize) {
        let client = &mut self.spanning.clients[at];
        let new = Client { patient_until: self.now_us + RETRY_US, home: client.home, ..Client::default() };
        if let Some(connection) = std::mem::replace(client, new).connection {
            self.close(connection, 0);
        }
    }
}

//! One who is no client of the history: it asks one thing at a time, on a connection of its own. Backups are taken so, and what
//! they held is written and read so.

use std::net::SocketAddr;

use ringraft::simulation::Input;
use runtime::{Part, SocketId};
use testkit::client::{Value, read_reply};

use super::net::{Party, Reading};
use super::world::World;

/// Its connection, and what came on it.
#[derive(Default)]
pub struct Caller {
    connection: Option<usize>,
    /// What it asked is not answered yet.
    pub is_waiting: bool,
    /// What came since it asked.
    pub heard: Vec<u8>,
    /// So much of that is whole replies.
    whole_bytes: usize,
    /// These.
    pub replies: Vec<Value>,
}

impl Caller {
    /// Whether it has a connection, as far as it knows.
    pub fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Takes in what came.
    pub fn hear(&mut self, data: &[u8]) {
        self.heard.extend_from_slice(data);
        // Every reply ends so. A long one is then not read again for each of its pieces.
        while self.heard.ends_with(b"\r\n") {
            let mut rest = &self.heard[self.whole_bytes..];
            let Ok(reply) = read_reply(&mut rest) else { return };
            self.whole_bytes = self.heard.len() - rest.len();
            self.replies.push(reply);
        }
    }
}

impl World {
    /// The client number that it connects as: the one after the operator's.
    pub fn caller_number(&self) -> usize {
        self.clients.count() + 1
    }

    /// Whether a client number is its.
    pub fn is_caller(&self, number: usize) -> bool {
        number == self.caller_number()
    }

    /// It connects, and leaves the connection that it had.
    pub fn caller_calls(&mut self, address: SocketAddr) {
        self.caller_hangs_up();
        let number = self.caller_number();
        let socket = SocketId::simulated(u32::try_from(number).expect("few clients"), 0);
        let connection = self.call(Party::Client(number), socket, address);
        self.connections[connection].read(0, Reading::All);
        self.caller.connection = Some(connection);
    }

    /// It asks.
    pub fn caller_asks(&mut self, request: Vec<u8>) {
        let Some(connection) = self.caller.connection else { return };
        self.caller = Caller { connection: Some(connection), is_waiting: true, ..Caller::default() };
        self.send(connection, 0, vec![Part::Bytes(request)]);
    }

    /// It asks more, and keeps the replies that it has.
    pub fn caller_adds(&mut self, line: &str) {
        if let Some(connection) = self.caller.connection {
            self.send(connection, 0, vec![Part::Bytes(format!("{line}\r\n").into_bytes())]);
        }
    }

    /// It asks on a connection that stays open, and whose replies nobody reads.
    pub fn caller_leaves_asked(&mut self, address: SocketAddr, line: &str) {
        let before = std::mem::take(&mut self.caller);
        self.caller_calls(address);
        self.caller_asks(format!("{line}\r\n").into_bytes());
        self.caller = before;
    }

    /// Asks on a new connection, which leaves its replies in the socket until [`World::read_from_now`].
    pub fn ask_unread(&mut self, address: SocketAddr, line: &str) -> usize {
        let number = self.caller_number();
        let socket = SocketId::simulated(u32::try_from(number).expect("few clients"), 0);
        let connection = self.call(Party::Client(number), socket, address);
        self.send(connection, 0, vec![Part::Bytes(format!("{line}\r\n").into_bytes())]);
        connection
    }

    /// Has such a connection take and drop all that comes.
    pub fn read_from_now(&mut self, connection: usize) {
        self.connections[connection].read(0, Reading::All);
        self.hand_over(connection, 0);
    }

    /// Sends commands on a new connection, whose replies are kept among [`World::listeners`].
    pub fn add_listener(&mut self, address: SocketAddr, line: &str) {
        let before = std::mem::take(&mut self.caller);
        self.caller_calls(address);
        self.caller_asks(format!("{line}\r\n").into_bytes());
        self.listeners.push(std::mem::replace(&mut self.caller, before));
    }

    /// Disconnects the listeners. Returns the replies of each, and whether its connection was still open.
    pub fn end_listeners(&mut self) -> Vec<(Vec<Value>, bool)> {
        let listeners = std::mem::take(&mut self.listeners);
        listeners.iter().filter_map(|listener| listener.connection).for_each(|open| self.close(open, 0));
        listeners.into_iter().map(|listener| (listener.replies, listener.connection.is_some())).collect()
    }

    /// It leaves.
    pub fn caller_hangs_up(&mut self) {
        self.caller.is_waiting = false;
        if let Some(connection) = self.caller.connection.take() {
            self.close(connection, 0);
        }
    }

    /// Something arrived for it.
    pub fn caller_hears(&mut self, connection: usize, side: usize) {
        let inputs = self.take_inputs(connection, side);
        if let Some(number) = self.listeners.iter().position(|it| it.connection == Some(connection)) {
            return self.listener_hears(number, inputs);
        }
        if self.caller.connection != Some(connection) {
            return;
        }
        for input in inputs {
            match input {
                Input::ClientData { data, .. } => self.caller.hear(&data),
                Input::Ended { .. } => self.caller_hangs_up(),
                _ => {}
            }
        }
        self.backup_hears();
    }

    fn listener_hears(&mut self, number: usize, inputs: impl IntoIterator<Item = Input>) {
        for input in inputs {
            match input {
                Input::ClientData { data, .. } => self.listeners[number].hear(&data),
                Input::Ended { .. } => {
                    self.listeners[number].connection.take().into_iter().for_each(|open| self.close(open, 0))
                }
                _ => {}
            }
        }
    }
}

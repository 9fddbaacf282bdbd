//! What a request costs a leader and a follower, counted and not timed.
//!
//! A [`Bench`] runs a load through three simulated nodes, the same way each time, and hands the turns of one node to a
//! counter. The program `costs` counts their instructions and allocations, and [`table`] compares these with the ceilings.

pub mod table;
mod trio;

use testkit::client::{Value, encode};

use trio::{Connection, Trio};

/// Connections of the load. All are the leader's.
const CONNECTIONS: usize = 4;
/// Requests that each connection sends at once.
const PIPELINE: usize = 4;
/// Keys, or fields and members, that a load uses in turn.
const KEYS: usize = 1024;
/// The fields or members of one collection.
const ELEMENTS: usize = 16;
const VALUE_BYTES: usize = 128;
const SCRIPT: &str = "local n = redis.call('incr', KEYS[1]) return n + #redis.call('get', KEYS[1])";

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// Overwrites a string.
    Set,
    /// Reads a string.
    Get,
    /// Overwrites a field of a small hash.
    HSet,
    /// Changes a score in a small sorted set.
    ZAdd,
    /// Runs a loaded script that writes and reads.
    Script,
}

impl Load {
    /// All loads, with their names.
    pub const ALL: [(Load, &str); 5] = [
        (Load::Set, "SET"),
        (Load::Get, "GET"),
        (Load::HSet, "HSET"),
        (Load::ZAdd, "ZADD"),
        (Load::Script, "script"),
    ];

    /// The request of this number. Each write changes something.
    fn request(self, number: usize, script: &str) -> Vec<u8> {
        let (key, value) = (format!("key:{:012}", number % KEYS), format!("{number:0VALUE_BYTES$}"));
        let (collection, score) = (format!("collection:{}", number % (KEYS / ELEMENTS)), number.to_string());
        let words: &[&str] = match self {
            Load::Set => &["SET", &key, &value],
            Load::Get => &["GET", &key],
            Load::HSet => &["HSET", &collection, &key, &score],
            Load::ZAdd => &["ZADD", &collection, &score, &key],
            Load::Script => &["EVALSHA", script, "1", &key],
        };
        encode(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>())
    }
}

/// The nodes whose turns are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Leads the keys and serves the clients.
    Leader,
    /// The other two. Either may be the one that confirms reads, so a count is the mean of both.
    Follower,
}

impl Role {
    /// Both roles, with their names.
    pub const ALL: [(Role, &str); 2] = [(Role::Leader, "leader"), (Role::Follower, "follower")];

    /// How many nodes have it.
    pub fn nodes(self) -> u16 {
        if self == Role::Leader { 1 } else { 2 }
    }
}

/// Runs a node's turn, and counts what that costs.
pub type Counter<'a> = &'a mut dyn FnMut(&mut dyn FnMut());

/// A cluster under a load.
pub struct Bench {
    trio: Trio,
    leader: usize,
    connections: [Connection; CONNECTIONS],
    load: Load,
    /// The script's digest.
    script: String,
    sent: usize,
}

impl Bench {
    /// Starts a cluster, and runs `load` until all of its keys exist and the nodes' buffers have their sizes.
    ///
    /// # Panics
    /// If the cluster does not serve.
    pub fn warm(load: Load) -> Bench {
        let mut trio = Trio::start();
        let leader = trio.leader().expect("a calm cluster has a leader");
        let connections = [(); CONNECTIONS].map(|()| trio.connect(leader));
        trio.send(connections[0], &encode(&[b"SCRIPT", b"LOAD", SCRIPT.as_bytes()]));
        let script = trio.receive(connections[0], None).text().expect("a digest");
        let first = if load == Load::Get { Load::Set } else { load };
        let mut bench = Bench { trio, leader, connections, load: first, script, sent: 0 };
        bench.run(KEYS, Role::Leader, &mut |turn| turn());
        bench.load = load;
        bench.run(KEYS, Role::Leader, &mut |turn| turn());
        bench
    }

    /// Runs `requests` requests to their replies. `counter` runs the turns of the nodes in `role`.
    ///
    /// # Panics
    /// If a request fails, or the leader changes.
    pub fn run(&mut self, requests: usize, role: Role, counter: Counter<'_>) {
        let counted = std::array::from_fn(|node| (node == self.leader) == (role == Role::Leader));
        for _ in 0..requests / (CONNECTIONS * PIPELINE) {
            for connection in self.connections {
                for number in self.sent..self.sent + PIPELINE {
                    self.trio.send(connection, &self.load.request(number, &self.script));
                }
                self.sent += PIPELINE;
            }
            for connection in self.connections {
                for _ in 0..PIPELINE {
                    let reply = self.trio.receive(connection, Some((counted, &mut *counter)));
                    assert!(!matches!(reply, Value::Error(_) | Value::Null), "{:?}: {reply:?}", self.load);
                }
            }
        }
        assert_eq!(self.trio.leader(), Some(self.leader));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This build has the simulator's probes, as the server of `cargo build --workspace` has.
    #[test]
    fn nodes_record_nothing_until_the_probes_are_switched_on() {
        let mut bench = Bench::warm(Load::Get);
        assert_eq!(bench.trio.take_records(), [0, 0]);
        runtime::mark!("probes.tested");
        assert!(runtime::probe::take_marks().is_empty());

        runtime::probe::switch_on();
        bench.run(64, Role::Leader, &mut |turn| turn());
        assert!(!bench.trio.take_records().contains(&0));
    }

    #[test]
    fn every_load_takes_the_same_turns_each_time() {
        for (load, name) in Load::ALL {
            let [one, other] = [(); 2].map(|()| {
                let mut turns = 0;
                Bench::warm(load).run(256, Role::Follower, &mut |turn| {
                    turns += 1;
                    turn();
                });
                turns
            });
            assert!(one > 0 && one == other, "{name}: {one} and {other} turns");
        }
    }
}

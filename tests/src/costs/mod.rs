//! What a request costs each node, counted and not timed.
//!
//! A [`Bench`] runs a load through simulated nodes, the same way each time, and hands the turns of one node to a
//! counter. The program `costs` counts their instructions and allocations, and [`table`] compares these with the ceilings.

mod cluster;
pub mod table;

use raft::GroupId;
use ringraft::Map;
use testkit::client::{Value, encode};

use cluster::{Cluster, Connection, GROUP, Shape};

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
    /// Overwrites two strings, in groups that different nodes lead.
    MSet,
    /// Overwrites a string through a node without a replica.
    GuestSet,
    /// Overwrites a key of a `Map`, in the leader's program.
    MapPut,
    /// Overwrites a string through many connections to one node, which has this many shards, at this pipeline.
    Spread(u16, usize),
}

fn key(number: usize) -> String {
    format!("key:{:012}", number % KEYS)
}

fn value(number: usize) -> String {
    format!("{number:0VALUE_BYTES$}")
}

impl Load {
    /// All loads, with their names.
    pub const ALL: [(Load, &str); 12] = [
        (Load::Set, "SET"),
        (Load::Get, "GET"),
        (Load::HSet, "HSET"),
        (Load::ZAdd, "ZADD"),
        (Load::Script, "script"),
        (Load::MSet, "MSET"),
        (Load::GuestSet, "guest-SET"),
        (Load::MapPut, "Map-put"),
        (Load::Spread(1, 1), "1-shard"),
        (Load::Spread(8, 1), "8-shards"),
        (Load::Spread(64, 1), "64-shards"),
        (Load::Spread(64, 16), "64-pipelined"),
    ];

    /// The roles that are counted, with their names.
    pub fn roles(self) -> [(Role, &'static str); 2] {
        match self {
            Load::Spread(..) => [(Role::Leader, "busiest"), (Role::All, "all")],
            Load::MSet => [(Role::Leader, "coordinator"), (Role::Follower, "other")],
            Load::GuestSet => [(Role::Guest, "guest"), (Role::Leader, "leader")],
            _ => [(Role::Leader, "leader"), (Role::Follower, "follower")],
        }
    }

    /// The requests that each count is taken over.
    pub fn counted_requests(self) -> u16 {
        if let Load::Spread(_, 16) = self { 4096 } else { 2048 }
    }

    fn shape(self) -> Shape {
        match self {
            Load::Spread(shards, _) => Shape::Shards(shards),
            Load::MSet => Shape::TwoGroups,
            Load::GuestSet => Shape::WithGuest,
            Load::MapPut => Shape::Map,
            _ => Shape::OneGroup,
        }
    }

    /// Its connections, which all go to one node, and the requests that each sends at once.
    fn width(self) -> (usize, usize) {
        if let Load::Spread(_, pipeline) = self { (256, pipeline) } else { (4, 4) }
    }

    /// The request of this number. Each write changes something.
    fn request(self, number: usize, script: &str) -> Vec<u8> {
        let (key, value) = (key(number), value(number));
        let (collection, score) = (format!("collection:{}", number % (KEYS / ELEMENTS)), number.to_string());
        let words: &[&str] = match self {
            Load::Set | Load::GuestSet | Load::Spread(..) => &["SET", &key, &value],
            Load::Get => &["GET", &key],
            Load::HSet => &["HSET", &collection, &key, &score],
            Load::ZAdd => &["ZADD", &collection, &score, &key],
            Load::Script => &["EVALSHA", script, "1", &key],
            // The two tags lie in different halves of the slots.
            Load::MSet => &["MSET", &format!("{{a}}{key}"), &value, &format!("{{b}}{key}"), &value],
            Load::MapPut => unreachable!("a program calls its map"),
        };
        encode(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>())
    }
}

/// The nodes whose turns are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Leads the first group, and serves the clients unless there is a guest.
    Leader,
    /// The other two replicas. Either may be the one that confirms reads, so a count is the mean of both.
    Follower,
    /// Has no replica, and serves the clients.
    Guest,
    /// All shards together.
    All,
}

impl Role {
    /// How many nodes have it.
    pub fn nodes(self) -> u16 {
        if self == Role::Follower { 2 } else { 1 }
    }
}

/// Runs a node's turn, and counts what that costs.
pub type Counter<'a> = &'a mut dyn FnMut(&mut dyn FnMut());

/// Where the requests come from.
enum Clients {
    Redis { connections: Vec<Connection>, script_digest: String },
    Program(Map),
}

/// A cluster under a load.
pub struct Bench {
    cluster: Cluster,
    leader: usize,
    guest: Option<usize>,
    clients: Clients,
    load: Load,
    sent: usize,
}

impl Bench {
    /// Starts a cluster, and runs `load` until all of its keys exist and the nodes' buffers have their sizes.
    ///
    /// # Panics
    /// If the cluster does not serve.
    pub fn warm(load: Load) -> Bench {
        let mut cluster = Cluster::start(load.shape());
        let (leader, guest) = (cluster.leader(GROUP).expect("a calm cluster has a leader"), cluster.guest());
        let clients = if load == Load::MapPut {
            Clients::Program(cluster.map(leader))
        } else {
            let connections =
                Vec::from_iter((0..load.width().0).map(|_| cluster.connect(guest.unwrap_or(leader))));
            cluster.send(connections[0], &encode(&[b"SCRIPT", b"LOAD", SCRIPT.as_bytes()]));
            let script_digest = cluster.receive(connections[0], None).text().expect("a digest");
            Clients::Redis { connections, script_digest }
        };
        let first = match load {
            Load::Get => Load::Set,
            Load::Spread(shards, _) => Load::Spread(shards, 1),
            other => other,
        };
        let mut bench = Bench { cluster, leader, guest, clients, load: first, sent: 0 };
        if let Load::Spread(shards @ 2.., _) = load {
            bench.spread(shards);
        }
        bench.run(KEYS, Role::Leader, &mut |turn| turn());
        bench.load = load;
        bench.run(KEYS, Role::Leader, &mut |turn| turn());
        bench
    }

    /// Tells the node that its shards are busy, until all but the group's own serve the connections.
    fn spread(&mut self, shards: u16) {
        let full = runtime::CoreLoad { busy: 1000, used: 1000, room: 1000 };
        (0..shards).for_each(|shard| self.cluster.node(0).set_core_load(shard, full));
        for _ in 0..10 {
            self.round(&[], &mut |turn| turn());
            self.cluster.pass(100_000);
        }
        let has_clients = |shard| self.cluster.node(0).directory().metrics(shard).clients.get() > 0;
        assert!(!has_clients(0) && (1..shards).all(has_clients), "the connections are spread after a second");
    }

    /// Runs `requests` requests to their replies. `counter` runs the turns of the nodes in `role`.
    ///
    /// # Panics
    /// If a request fails or takes another way than its load says, or if a node changes its role.
    pub fn run(&mut self, requests: usize, role: Role, counter: Counter<'_>) {
        let counted = Vec::from_iter(
            (0..self.load.shape().places()).filter(|place| role == Role::All || self.role_of(*place) == role),
        );
        assert!(
            role == Role::All || counted.len() == usize::from(role.nodes()),
            "{:?}: the nodes that are {role:?}",
            self.load
        );
        let (before, began_in) = (self.cross_group_requests(), self.rolls());
        let (connections, pipeline) = self.load.width();
        for _ in 0..requests.div_ceil(connections * pipeline) {
            self.round(&counted, counter);
        }
        assert_eq!((self.cluster.leader(GROUP), self.cluster.guest()), (Some(self.leader), self.guest));
        assert_eq!(self.guest.is_some(), self.load == Load::GuestSet);
        assert_eq!(self.rolls(), began_in, "{:?}: the making of a segment is counted", self.load);
        if self.load == Load::MSet {
            assert_ne!(self.cluster.leader(GroupId(2)), Some(self.leader), "one node leads both groups");
            assert_eq!(self.cross_group_requests() - before, requests as u64);
        }
        if let Clients::Program(map) = &self.clients {
            let found = self.cluster.finish(map.get(key(self.sent - 1)), None).expect("a calm map answers");
            assert_eq!(found, Some(value(self.sent - 1).into_bytes()));
        }
    }

    fn role_of(&self, node: usize) -> Role {
        if node == self.leader {
            Role::Leader
        } else if Some(node) == self.guest {
            Role::Guest
        } else {
            Role::Follower
        }
    }

    fn cross_group_requests(&self) -> u64 {
        self.cluster.node(self.leader).directory().metrics(0).transaction_requests_total.get()
    }

    fn rolls(&self) -> Option<u64> {
        self.cluster.node(self.leader).log(0).map(|log| log.stats().rolls)
    }

    /// Sends as many requests as may be in flight, and waits for their replies.
    fn round(&mut self, counted: &[usize], counter: Counter<'_>) {
        let (connections, pipeline) = self.load.width();
        let numbers = self.sent..self.sent + connections * pipeline;
        self.sent = numbers.end;
        match &self.clients {
            Clients::Redis { connections, script_digest } => {
                let senders =
                    connections.iter().flat_map(|connection| std::iter::repeat_n(*connection, pipeline));
                for (connection, number) in senders.clone().zip(numbers) {
                    self.cluster.send(connection, &self.load.request(number, script_digest));
                }
                for connection in senders {
                    let reply = self.cluster.receive(connection, Some((counted, &mut *counter)));
                    assert!(!matches!(reply, Value::Error(_) | Value::Null), "{:?}: {reply:?}", self.load);
                }
            }
            Clients::Program(map) => {
                for put in Vec::from_iter(numbers.map(|number| map.put(key(number), value(number)))) {
                    self.cluster.finish(put, Some((counted, &mut *counter))).expect("a calm map takes a put");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This build has the simulator's probes, as the server of `cargo build --workspace` has.
    #[test]
    fn nodes_record_nothing_until_the_probes_are_switched_on() {
        let mut bench = Bench::warm(Load::Get);
        assert_eq!(bench.cluster.take_records(), [0, 0]);
        runtime::mark!("probes.tested");
        assert!(runtime::probe::take_marks().is_empty());

        runtime::probe::switch_on();
        bench.run(64, Role::Leader, &mut |turn| turn());
        assert!(!bench.cluster.take_records().contains(&0));
    }
}

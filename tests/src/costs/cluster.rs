//! Simulated nodes in lockstep, without faults and without the simulator's checks, which would be counted.

use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use raft::{GroupId, Time};
use ringraft::kv::{Kv, SlotMap};
use ringraft::map::MapMachine;
use ringraft::simulation::{Action, ClientData, Input, Node, Tasks, open_data_dir};
use ringraft::state_machine::Factory;
use ringraft::{Engine, Map, Ordered};
use runtime::{BufferMut, SocketId};
use tempfile::TempDir;
use testkit::client::{Value, read_reply};
use testkit::disk::{SimDisk, Timing};

use super::Counter;

/// The replicas of each group.
const REPLICAS: u8 = 3;
/// The first group of keys.
pub(super) const GROUP: GroupId = GroupId(1);
const PEER_PORT: u16 = 7000;
const CLIENT_PORT: u16 = 6000;
/// Whatever a step sends or writes is done in the next one.
const STEP_US: u64 = 100;
const DISK: Timing = Timing { read_us: 10, write_us: 10, sync_us: 10 };
/// Leaders, the feature level and the time are settled after this.
const SETTLE_US: u64 = 10_000_000;
/// Longer steps meanwhile, since each costs time under valgrind.
const SETTLING_STEP_US: u64 = 2_000;
/// A reply comes within this.
const PATIENCE_US: u64 = 5_000_000;
/// The wall clock at the start, in milliseconds since 1970.
const EPOCH_MS: u64 = 1_800_000_000_000;

/// What a cluster consists of.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// Three servers with one group.
    OneGroup,
    /// Three servers with two groups.
    TwoGroups,
    /// Four servers with one group, so that one has no replica.
    WithGuest,
    /// Three programs with a `Map`.
    Map,
    /// One server with one group and this many shards.
    Shards(u16),
}

impl Shape {
    pub(super) fn nodes(self) -> usize {
        match self {
            Shape::Shards(_) => 1,
            _ => usize::from(REPLICAS) + usize::from(self == Shape::WithGuest),
        }
    }

    fn shards(self) -> u16 {
        if let Shape::Shards(shards) = self { shards } else { 1 }
    }

    /// The shards of all nodes. Either count is 1, so the *place* of a shard is the number of its node plus its own.
    pub(super) fn places(self) -> usize {
        self.nodes() * usize::from(self.shards())
    }

    pub(super) fn slots(self) -> SlotMap {
        SlotMap::new(if self == Shape::TwoGroups { 2 } else { 1 })
    }

    /// One segment holds all that a load writes.
    fn segment_bytes(self) -> u64 {
        if matches!(self, Shape::OneGroup | Shape::Shards(_)) { 4 << 20 } else { 16 << 20 }
    }
}

/// The places whose turns are counted, and their counter.
pub(super) type Counted<'a> = (&'a [usize], Counter<'a>);

/// A client's end of a connection.
#[derive(Clone, Copy)]
pub(super) struct Connection(usize);

/// One end of a connection. Its number is the slot of its socket; the other end's number differs in the last bit.
#[derive(Default)]
struct End {
    /// Its place. `None`: a client has it, or it is closed.
    node: Option<usize>,
    arrived: Vec<u8>,
    reading: Reading,
}

#[derive(Default)]
enum Reading {
    #[default]
    Not,
    All,
    Into(BufferMut, usize),
}

struct Member {
    node: Node<SimDisk>,
    disks: Vec<SimDisk>,
}

pub(super) struct Cluster {
    members: Vec<Member>,
    /// By place.
    inputs: Vec<Vec<Input>>,
    ends: Vec<End>,
    actions: Vec<Action>,
    now_us: u64,
    /// The background work of a program's handles.
    tasks: Tasks,
    _home: TempDir,
}

fn address(node: usize, port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port + id(node)).into()
}

fn id(node: usize) -> u16 {
    u16::try_from(node + 1).expect("few nodes")
}

fn socket(end: usize) -> SocketId {
    SocketId::simulated(u32::try_from(end).expect("few connections"), 1)
}

impl Member {
    /// Every setting that would depend on the machine is given, and no checkpoint is ever due. A log with so low a cap begins
    /// with whole segments, so it makes no file while requests are counted.
    fn start(shape: Shape, node: usize, home: &TempDir) -> Member {
        let builder = Engine::builder(id(node), home.path().join(node.to_string()))
            .client(address(node, CLIENT_PORT))
            .shards(shape.shards())
            .groups(shape.slots().groups().into())
            .segment_bytes(shape.segment_bytes())
            .log_bytes_max(16 * shape.segment_bytes())
            .snapshot_after_bytes(32 << 20)
            .unsaved_bytes_max(u64::MAX)
            .serving_bytes(u64::MAX, u64::MAX);
        let builder =
            (0..shape.nodes()).fold(builder, |builder, at| builder.peer(id(at), address(at, PEER_PORT)));
        let keys: Factory =
            Arc::new(move |group| Box::new(Kv::with_memory(shape.slots().slots(group), u64::MAX)));
        let (builder, factory): (_, Factory) = match shape {
            Shape::OneGroup | Shape::TwoGroups | Shape::Shards(_) => (builder, keys),
            Shape::WithGuest => (builder.options(|options| options.replicas = Some(REPLICAS.into())), keys),
            Shape::Map => (
                builder.of_machine::<Ordered<MapMachine>>(),
                Arc::new(|_| Box::new(Ordered::from(MapMachine))),
            ),
        };
        let mut random = fastrand::Rng::with_seed(id(node).into());
        let data_dir = open_data_dir(&builder, &mut |bytes| {
            random.fill(bytes);
            Ok(())
        });
        let disks = Vec::from_iter((0..shape.shards()).map(|_| SimDisk::new()));
        disks.iter().for_each(|disk| disk.set_timing(DISK, 0));
        let randomness = [(); 24].map(|()| random.u8(..));
        let node = data_dir.and_then(|dir| {
            Node::start(
                &builder,
                dir,
                randomness,
                |shard| disks[usize::from(shard)].clone(),
                factory,
                Time(0),
            )
        });
        Member { node: node.expect("a new node starts"), disks }
    }
}

impl Cluster {
    /// Starts the nodes, and lets them settle.
    pub(super) fn start(shape: Shape) -> Cluster {
        let home = tempfile::tempdir().expect("a temporary directory");
        let members = (0..shape.nodes()).map(|node| Member::start(shape, node, &home)).collect();
        let mut cluster = Cluster {
            members,
            inputs: (0..shape.places()).map(|_| Vec::new()).collect(),
            ends: Vec::new(),
            actions: Vec::new(),
            now_us: 0,
            tasks: Tasks::default(),
            _home: home,
        };
        cluster.pass(SETTLE_US);
        cluster
    }

    /// Lets time pass in long steps.
    pub(super) fn pass(&mut self, time_us: u64) {
        (0..time_us / SETTLING_STEP_US).for_each(|_| self.step(SETTLING_STEP_US, None));
    }

    pub(super) fn node(&self, node: usize) -> &Node<SimDisk> {
        &self.members[node].node
    }

    /// The node that leads a group.
    pub(super) fn leader(&self, group: GroupId) -> Option<usize> {
        self.members.iter().position(|member| member.node.raft(0, group).is_some_and(raft::Raft::is_leader))
    }

    /// The node that has no replica of the first group.
    pub(super) fn guest(&self) -> Option<usize> {
        self.members.iter().position(|member| member.node.raft(0, GROUP).is_none())
    }

    /// The `Map` of a node's program.
    pub(super) fn map(&self, node: usize) -> Map {
        Map::new(ringraft::simulation::group(self.node(node), GROUP, &self.tasks))
    }

    /// Lets the nodes work until a program's call is answered.
    pub(super) fn finish<T>(&mut self, call: impl Future<Output = T>, mut counted: Option<Counted<'_>>) -> T {
        let (mut call, until_us) = (pin!(call), self.now_us + PATIENCE_US);
        loop {
            self.tasks.run(Duration::from_micros(self.now_us));
            if let Poll::Ready(answer) = call.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return answer;
            }
            assert!(self.now_us < until_us, "no answer comes");
            self.members.iter().for_each(|member| member.node.take_calls(Time(self.now_us)));
            self.step(STEP_US, counted.as_mut());
        }
    }

    /// Connects a client to a node.
    pub(super) fn connect(&mut self, node: usize) -> Connection {
        let end = self.open(None, node);
        let (address, local_address) = (address(end, 40_000), address(node, CLIENT_PORT));
        self.inputs[node].push(Input::ClientAccepted { socket: socket(end ^ 1), address, local_address });
        Connection(end)
    }

    pub(super) fn send(&mut self, Connection(end): Connection, bytes: &[u8]) {
        self.ends[end ^ 1].arrived.extend_from_slice(bytes);
    }

    /// Lets the nodes work until a reply is there. The turns of the `counted` nodes go through their counter.
    pub(super) fn receive(&mut self, Connection(end): Connection, mut counted: Option<Counted<'_>>) -> Value {
        let until_us = self.now_us + PATIENCE_US;
        loop {
            let arrived = &mut self.ends[end].arrived;
            let mut rest = arrived.as_slice();
            if let Ok(reply) = read_reply(&mut rest) {
                *arrived = rest.to_vec();
                return reply;
            }
            assert!(self.now_us < until_us, "no reply comes");
            self.step(STEP_US, counted.as_mut());
        }
    }

    /// Takes what the nodes recorded for the simulator: the numbers of touched groups and of messages.
    #[cfg(test)]
    pub(super) fn take_records(&mut self) -> [usize; 2] {
        let records = self.members.iter_mut().map(|it| [it.node.touched(0).len(), it.node.said(0).len()]);
        records.fold([0, 0], |sum, one| [sum[0] + one[0], sum[1] + one[1]])
    }

    /// Opens a connection, and returns the caller's end.
    fn open(&mut self, caller: Option<usize>, called: usize) -> usize {
        self.ends.extend([caller, Some(called)].map(|node| End { node, ..End::default() }));
        self.ends.len() - 2
    }

    /// Gives a turn to each shard that has something to do.
    fn step(&mut self, step_us: u64, mut counted: Option<&mut Counted<'_>>) {
        self.now_us += step_us;
        self.deliver();
        let (now_us, mut actions) = (self.now_us, std::mem::take(&mut self.actions));
        for at in 0..self.inputs.len() {
            let shards = self.members[0].disks.len();
            let (Member { node, disks }, inputs) = (&mut self.members[at / shards], &mut self.inputs[at]);
            let (disk, shard) = (&disks[at % shards], u16::try_from(at % shards).expect("few shards"));
            let is_due = disk.next_due().is_some_and(|due_us| due_us <= now_us)
                || node.deadline(shard) <= Time(now_us);
            if !is_due && inputs.is_empty() && !node.wants_visit(shard) {
                continue;
            }
            disk.advance(now_us);
            node.set_wall_clock(EPOCH_MS * 1000 + now_us);
            let mut turn =
                || node.visit(shard, Time(now_us), inputs, &mut actions).expect("a calm node goes on");
            match &mut counted {
                Some((counted, counter)) if counted.contains(&at) => counter(&mut turn),
                _ => turn(),
            }
            actions.drain(..).for_each(|action| self.carry_out(at, action));
        }
        self.actions = actions;
    }

    /// Hands what has arrived to the nodes that read.
    fn deliver(&mut self) {
        for (number, end) in self.ends.iter_mut().enumerate().filter(|(_, end)| !end.arrived.is_empty()) {
            let (Some(node), socket) = (end.node, socket(number)) else { continue };
            let input = match std::mem::take(&mut end.reading) {
                Reading::Not => continue,
                Reading::All => {
                    end.reading = Reading::All;
                    Input::ClientData { socket, data: ClientData::Owned(std::mem::take(&mut end.arrived)) }
                }
                Reading::Into(mut buffer, from) => {
                    let filled = buffer.len().min(from + end.arrived.len());
                    buffer[from..filled].copy_from_slice(end.arrived.drain(..filled - from).as_slice());
                    Input::PeerData { socket, buffer, filled }
                }
            };
            self.inputs[node].push(input);
        }
    }

    fn carry_out(&mut self, node: usize, action: Action) {
        let end = |socket: SocketId| socket.slot() as usize;
        match action {
            Action::Dial { dialer, address } => {
                let called = usize::from(address.port() - PEER_PORT - 1);
                let own = self.open(Some(node), called);
                self.members[node].node.dialing(0, dialer, socket(own));
                self.inputs[node].push(Input::Connected { socket: socket(own) });
                self.inputs[called].push(Input::PeerAccepted { socket: socket(own ^ 1) });
            }
            Action::Send { socket, parts } => {
                parts
                    .iter()
                    .for_each(|part| self.ends[end(socket) ^ 1].arrived.extend_from_slice(part.bytes()));
                self.inputs[node].push(Input::Sent { socket, parts });
            }
            Action::Receive { socket } => self.ends[end(socket)].reading = Reading::All,
            Action::ReceiveInto { socket, buffer, from } => {
                self.ends[end(socket)].reading = Reading::Into(buffer, from)
            }
            Action::Pause { socket } => self.ends[end(socket)].reading = Reading::Not,
            Action::Relocate { socket, shard, state } => {
                let (end, place) = (&mut self.ends[end(socket)], usize::from(shard));
                (end.node, end.reading) = (Some(place), Reading::Not);
                self.inputs[place].push(Input::ClientRelocated { socket, state });
            }
            Action::Close { socket: closed } => {
                self.ends[end(closed)] = End::default();
                if let Some(other) = self.ends[end(closed) ^ 1].node {
                    self.inputs[other].push(Input::Ended { socket: socket(end(closed) ^ 1), orderly: false });
                }
            }
            Action::Measure { .. } | Action::Finish { .. } => {}
        }
    }
}

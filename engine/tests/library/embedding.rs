//! What a program that embeds the engine is told: settings that cannot work are refused by name, a node says when it is ready.

use std::io::{Read, Write};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;
use std::time::{Duration, Instant};

use ringraft::kv::{Command, Condition, Kv, SlotMap, key_slot};
use ringraft::{
    Builder, Engine, Group, LocalCluster, ReadyError, RestoreError, Simple, SimpleMachine, StartError,
};

const SOON: Duration = Duration::from_secs(30);

/// Echoes, and has no state.
struct Echo;

impl SimpleMachine for Echo {
    fn apply(&mut self, command: &[u8], reply: &mut Vec<u8>) {
        reply.extend_from_slice(command);
    }

    fn query(&self, query: &[u8], reply: &mut Vec<u8>) {
        reply.extend_from_slice(query);
    }

    fn save(&self, _out: &mut Vec<u8>) {}

    fn restore(&mut self, _bytes: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// Addresses that were free a moment ago. All are held until the last is found, so they differ.
fn free_addresses<const N: usize>() -> [SocketAddr; N] {
    let held = [(); N].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    held.map(|listener| listener.local_addr().unwrap())
}

#[track_caller]
fn refused(dir: &Path, builder: Builder, words: &str) {
    match builder.start(|_| Simple::from(Echo)).map(drop) {
        Err(StartError::Settings(text) | StartError::DataDir(text)) => {
            assert!(text.contains(words), "{text:?} lacks {words:?}");
            assert!(!text.contains("--"), "{text:?} names a flag");
        }
        other => panic!("{other:?}, not {words:?}"),
    }
    assert!(!dir.exists(), "nothing is touched");
}

#[test]
fn settings_that_cannot_work_are_refused_by_name_and_nothing_is_touched() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("node");
    let of = |node: u16, peers: &[(u16, &str)]| {
        let builder = Engine::builder(node, &dir).shards(2);
        peers.iter().fold(builder, |builder, (node, address)| builder.peer(*node, address.parse().unwrap()))
    };
    let good = || of(1, &[(1, "127.0.0.1:7101"), (2, "127.0.0.1:7201")]);
    refused(&dir, of(1, &[]), "must name 1 to 64");
    refused(&dir, of(1, &[(1, "127.0.0.1:0")]), "peer 1=127.0.0.1:0: 0 is not a port");
    refused(&dir, of(1, &[(1, "127.0.0.1:7101"), (1, "127.0.0.1:7201")]), "names node 1 twice");
    refused(&dir, of(0, &[(0, "127.0.0.1:7101")]), "from 1 to 65535");
    refused(&dir, of(1, &[(1, "127.0.0.1:7101"), (2, "0.0.0.0:7201")]), "peer 2=0.0.0.0:7201: nodes cannot");
    refused(&dir, of(1, &[(1, "127.0.0.1:7101"), (2, "127.0.0.1:7101")]), "overlap at port 7101");
    refused(&dir, of(1, &[(1, "127.0.0.1:7101"), (2, "127.0.0.1:7102")]), "overlap at port 7102");
    refused(&dir, good().shards(0), "shards is 0");
    refused(&dir, good().groups(0), "groups is 0");
    refused(&dir, good().segment_bytes(1000), "a multiple of 4096 from 32768");
    refused(&dir, good().log_bytes_max(1 << 20), "must hold at least 4 segments");
    for nodes in [0, 8] {
        let refused = Engine::local_cluster(nodes, |_| Simple::from(Echo)).map(drop);
        assert!(matches!(refused, Err(StartError::Settings(text)) if text.contains("1 to 7 nodes")));
    }
}

#[test]
fn a_client_address_is_served_by_key_value_machines_however_they_are_made() {
    let dir = tempfile::tempdir().unwrap();
    let [peer, client] = free_addresses();
    let builder = Engine::builder(1, dir.path()).peer(1, peer).client(client).shards(1).groups(2);
    let slots = SlotMap::new(2);
    let engine = builder.clone().start(move |group| Kv::new(slots.slots(group))).unwrap();
    engine.ready_blocking(SOON).unwrap();
    let group = engine.group(slots.group(key_slot(b"hello"))).unwrap();
    let set = Command::Set { key: b"hello", value: b"world", condition: Condition::Always, get: false };
    assert_eq!(group.propose_blocking(set.to_vec()).unwrap(), b"+OK\r\n");
    let second = builder.start_kv().map(drop).unwrap_err().to_string();
    assert!(second.contains("in use by this process"), "{second}");
    engine.shutdown().unwrap();
}

#[test]
fn a_node_is_ready_when_its_groups_answer_and_names_missing_nodes_until_then() {
    let dir = tempfile::tempdir().unwrap();
    let addresses: [SocketAddr; 3] = free_addresses();
    let start = |node: u16| {
        let builder = Engine::builder(node, dir.path().join(node.to_string())).shards(1).groups(4);
        let builder =
            (1..).zip(addresses).fold(builder, |builder, (peer, address)| builder.peer(peer, address));
        builder.start(|_| Simple::from(Echo)).unwrap()
    };
    let one = start(1);
    let Err(ReadyError::Waiting(waiting)) = one.ready_blocking(Duration::from_millis(100)) else {
        panic!("one of three is no quorum")
    };
    let missing: Vec<u16> = waiting.unreachable.iter().map(|node| node.0).collect();
    assert_eq!((waiting.groups.len(), missing), (5, vec![2, 3]));

    let soon = one.ready(SOON);
    let two = start(2);
    let begun = Instant::now();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    // A cluster forms with all that are listed.
    let three = start(3);
    runtime.block_on(soon).unwrap();
    assert!(begun.elapsed() < SOON);
    for engine in [&one, &two, &three] {
        engine.ready_blocking(SOON).unwrap();
        for group in 1..=4 {
            assert_eq!(engine.group(group).unwrap().query_blocking("at once").unwrap(), b"at once");
        }
    }
    [one, two, three].into_iter().for_each(|engine| engine.shutdown().unwrap());
}

/// `localhost` is 127.0.0.1 and, where there is IPv6, ::1.
#[test]
fn clients_are_served_at_each_address_of_this_host_that_can_be_had() {
    let dir = tempfile::tempdir().unwrap();
    let [peer, client] = free_addresses();
    let localhost = SocketAddr::new(Ipv6Addr::LOCALHOST.into(), client.port());
    let builder = Engine::builder(1, dir.path()).shards(1).peer(1, peer);
    let named = format!("localhost:{}", client.port()).parse().unwrap();
    let _engine = builder.options(|options| options.client = Some(named)).start_kv().unwrap();
    // As far as this host knows both.
    let known = ("localhost", client.port()).to_socket_addrs().unwrap();
    let known: Vec<SocketAddr> =
        known.filter(|address| TcpListener::bind((address.ip(), 0)).is_ok()).collect();
    assert!(known.contains(&client));
    for address in [client, localhost].into_iter().filter(|address| known.contains(address)) {
        let mut connection = TcpStream::connect(address).unwrap();
        connection.write_all(b"PING\r\n").unwrap();
        let mut answer = [0; 7];
        connection.read_exact(&mut answer).unwrap();
        assert_eq!(&answer, b"+PONG\r\n", "{address}");
    }
}

/// Programs hold these across `catch_unwind`.
#[test]
fn engines_and_groups_are_unwind_safe() {
    fn is_safe<T: UnwindSafe + RefUnwindSafe>() {}
    is_safe::<Engine>();
    is_safe::<LocalCluster>();
    is_safe::<Group>();
}

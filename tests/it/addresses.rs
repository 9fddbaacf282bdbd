//! Nodes that move: to other addresses behind the same names, to other ports, one by one and all at once; names that mean nothing
//! yet; and what a node says of those it waits for.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringraft::simulation::{Answer, Names};
use ringraft::{Engine, GroupId, MemberState, RestoreError, Simple, SimpleMachine};
use testkit::poll;
use testkit::process::free_ports;

const GROUPS: u32 = 4;
/// Whatever is waited for comes within this, also on a busy machine.
const SOON: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Counter(u64);

impl SimpleMachine for Counter {
    fn apply(&mut self, _command: &[u8], reply: &mut Vec<u8>) {
        self.0 += 1;
        reply.extend_from_slice(&self.0.to_le_bytes());
    }

    fn query(&self, _query: &[u8], reply: &mut Vec<u8>) {
        reply.extend_from_slice(&self.0.to_le_bytes());
    }

    fn save(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0.to_le_bytes());
    }

    fn restore(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        self.0 = u64::from_le_bytes(bytes.try_into().map_err(|_| RestoreError::new("eight bytes"))?);
        Ok(())
    }
}

/// What names mean now.
#[derive(Default)]
struct Hosts(Mutex<BTreeMap<String, IpAddr>>);

impl Hosts {
    fn set(&self, name: &str, ip: &str) {
        self.0.lock().unwrap().insert(name.to_owned(), ip.parse().unwrap());
    }
}

impl Names for Hosts {
    fn look_up(&self, name: &str, answer: Answer) {
        let found = self.0.lock().unwrap().get(name).map(|ip| vec![*ip]);
        answer.give(found.ok_or_else(|| "no such name".to_owned()));
    }
}

/// Nodes by their ids, which start and stop one by one.
struct Nodes {
    hosts: Arc<Hosts>,
    up: BTreeMap<u16, Engine>,
    dir: tempfile::TempDir,
}

type List<'a> = &'a [(u16, String)];

impl Nodes {
    fn new() -> Nodes {
        Nodes { hosts: Arc::default(), up: BTreeMap::new(), dir: tempfile::tempdir().unwrap() }
    }

    /// Starts a node with its own list of peers.
    fn start(&mut self, node: u16, list: List<'_>) {
        let mut builder = Engine::builder(node, self.dir.path().join(node.to_string()))
            .shards(1)
            .groups(GROUPS)
            .segment_bytes(1 << 20)
            .names(self.hosts.clone())
            .insecure()
            .on_fatal(|fatal| println!("a node ends: {fatal}"));
        for (peer, address) in list {
            builder = builder.peer_named(*peer, address);
        }
        self.up.insert(node, builder.start(|_| Simple::from(Counter::default())).unwrap());
    }

    fn stop(&mut self, node: u16) {
        self.up.remove(&node).unwrap().shutdown().unwrap();
    }

    /// Waits until each running node takes a command for every group.
    fn wait_serve(&self, when: &str) {
        for (node, engine) in &self.up {
            for group in (1..=GROUPS).map(GroupId) {
                let handle = engine.group(group).unwrap();
                let serves = poll::until(Instant::now() + SOON, || handle.propose_blocking(*b"+1").is_ok());
                let waiting = engine.status().waiting;
                assert!(serves, "{when}: node {node} does not serve group {group}: {waiting:?}");
            }
        }
    }

    /// Waits until a node knows these members at these addresses, all active.
    fn wait_members(&self, node: u16, expected: List<'_>) {
        let mut last = Vec::new();
        let known = poll::until(Instant::now() + SOON, || {
            let Ok(members) = self.up[&node].members_blocking() else { return false };
            last = members;
            let active = last.iter().all(|member| member.state == MemberState::Active);
            let listed = last.iter().map(|member| (member.node.0, member.peer.clone()));
            active && listed.eq(expected.iter().cloned())
        });
        assert!(known, "node {node} knows {last:?} instead of {expected:?}");
    }

    /// Has a running node add another, which is started with a list of its own.
    fn add(&mut self, through: u16, node: u16, list: List<'_>) {
        self.start(node, list);
        let address = list.iter().find(|(listed, _)| *listed == node).unwrap().1.parse().unwrap();
        let engine = &self.up[&through];
        let added = || engine.add_member_blocking(node, address).is_ok();
        assert!(poll::until(Instant::now() + SOON, added), "node {node} is not added");
    }
}

fn at_free_ports(nodes: &[u16]) -> Vec<(u16, String)> {
    nodes.iter().map(|node| (*node, format!("127.0.0.1:{}", free_ports(1)))).collect()
}

/// Each node in turn comes back at another address, under its old name; and then another one fails.
#[test]
fn a_node_that_comes_back_at_another_address_is_found_by_its_name() {
    let mut nodes = Nodes::new();
    let list: Vec<_> = (1..=3).map(|node| (node, format!("node{node}:{}", free_ports(1)))).collect();
    for node in 1..=3 {
        nodes.hosts.set(&format!("node{node}"), &format!("127.0.0.1{node}"));
    }
    (1..=3).for_each(|node| nodes.start(node, &list));
    nodes.wait_serve("formed");
    for (moved, fails) in [(3, 1), (2, 3), (1, 2)] {
        nodes.stop(moved);
        nodes.hosts.set(&format!("node{moved}"), &format!("127.0.0.2{moved}"));
        nodes.start(moved, &list);
        nodes.wait_serve(&format!("node {moved} has moved"));
        nodes.stop(fails);
        nodes.wait_serve(&format!("node {moved} has moved, and node {fails} is down"));
        nodes.start(fails, &list);
        nodes.wait_serve("all are back");
    }
}

/// The others have the old address in their lists, and learn the new one from the node itself.
#[test]
fn a_node_that_moved_tells_the_others_where_it_is() {
    let mut nodes = Nodes::new();
    let old = at_free_ports(&[1, 2, 3]);
    (1..=3).for_each(|node| nodes.start(node, &old));
    nodes.wait_serve("formed");
    nodes.wait_members(1, &old);
    let mut now = old.clone();
    for moved in [3, 1] {
        nodes.stop(moved);
        now[usize::from(moved) - 1].1 = format!("127.0.0.1:{}", free_ports(1));
        let mut list = old.clone();
        list[usize::from(moved) - 1] = now[usize::from(moved) - 1].clone();
        nodes.start(moved, &list);
        nodes.wait_serve(&format!("node {moved} has moved"));
        (1..=3).for_each(|node| nodes.wait_members(node, &now));
    }
    // Who starts with the oldest list of all finds both.
    nodes.stop(2);
    nodes.start(2, &old);
    nodes.wait_serve("node 2 has started again");
    nodes.stop(3);
    nodes.wait_serve("node 3 is down");
    assert!(
        nodes.up[&1]
            .add_member_blocking(2, now[1].1.parse().unwrap())
            .unwrap_err()
            .to_string()
            .contains("moved")
    );
}

/// The founder is gone, all others were added later, and all move at the same time.
#[test]
fn a_cluster_without_its_founders_survives_a_move_of_all() {
    let mut nodes = Nodes::new();
    let first = at_free_ports(&[1, 2, 3, 4]);
    nodes.start(1, &first[..1]);
    nodes.wait_serve("formed");
    for node in 2..=4 {
        nodes.add(1, node, &first[..usize::from(node)]);
    }
    nodes.wait_members(1, &first);
    let removed = || nodes.up[&2].remove_member_blocking(1).is_ok();
    assert!(poll::until(Instant::now() + SOON, removed));
    nodes.wait_members(2, &first[1..]);
    drop(nodes.up.remove(&1));
    nodes.wait_serve("the founder is gone");
    (2..=4).for_each(|node| nodes.stop(node));
    let second = at_free_ports(&[2, 3, 4]);
    (2..=4).for_each(|node| nodes.start(node, &second));
    nodes.wait_serve("all have moved");
    (2..=4).for_each(|node| nodes.wait_members(node, &second));
    nodes.stop(2);
    nodes.wait_serve("all have moved, and one is down");
}

/// No cluster yet, and one of the names is still to be made: nobody refuses to start, and each says whom it waits for.
#[test]
fn a_name_that_means_nothing_yet_delays_the_cluster_and_no_node() {
    let mut nodes = Nodes::new();
    let list: Vec<_> = (1..=3).map(|node| (node, format!("host{node}:{}", free_ports(1)))).collect();
    nodes.hosts.set("host1", "127.0.0.1");
    nodes.start(1, &list);
    let says = |nodes: &Nodes, node: u16, words: &[&str]| {
        let mut last = None;
        let said = poll::until(Instant::now() + SOON, || {
            last = nodes.up[&node].status().waiting;
            last.as_ref().is_some_and(|text| words.iter().all(|word| text.contains(word)))
        });
        assert!(said, "node {node} says {last:?}, which lacks some of {words:?}");
    };
    says(&nodes, 1, &["node 2 (host2: no such name)", "node 3 (host3: no such name)", "no cluster yet"]);
    nodes.hosts.set("host2", "127.0.0.1");
    let refused = format!("node 2 (127.0.0.1:{}: connection refused)", list[1].1.rsplit_once(':').unwrap().1);
    says(&nodes, 1, &[&refused]);
    let missing = nodes.up[&1].status().missing;
    assert_eq!(missing.iter().map(|missing| missing.node.0).collect::<Vec<_>>(), [2, 3]);
    assert_eq!((missing[1].address.as_deref(), &*missing[1].reason), (None, "host3: no such name"));
    // It does not know its own name yet, either.
    nodes.hosts.0.lock().unwrap().remove("host2");
    nodes.start(2, &list);
    nodes.hosts.set("host2", "127.0.0.1");
    nodes.hosts.set("host3", "127.0.0.1");
    nodes.start(3, &list);
    nodes.wait_serve("all names are known");
    nodes.stop(2);
    nodes.stop(3);
    says(&nodes, 1, &["waiting for node 2", "node 3", "5 of 5 groups have no leader"]);
    nodes.start(3, &list);
    nodes.wait_serve("a majority is back");
    says(&nodes, 1, &["cannot reach node 2"]);
    nodes.start(2, &list);
    let quiet = || nodes.up.values().all(|engine| engine.status().waiting.is_none());
    assert!(poll::until(Instant::now() + SOON, quiet), "nobody is missing any more");
}

//! Releases of a state machine that do not take what others wrote: nothing is lost, and the way back is open.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ringraft::{
    Builder, Engine, GroupId, Index, NodeId, ProposeError, QueryError, RestoreError, Simple, SimpleMachine,
    SkipError, StartError,
};
use testkit::poll;

const PATIENCE: Duration = Duration::from_secs(60);

/// What a release of the machine can do.
#[derive(Clone, Copy)]
struct Release {
    reads_states: bool,
    /// Commands that begin with an exclamation mark.
    knows_loud: bool,
    /// It panics at the command `boom`, and at that query always.
    has_bug: bool,
}

const GOOD: Release = Release { reads_states: true, knows_loud: true, has_bug: false };
const OLD: Release = Release { knows_loud: false, ..GOOD };
const BUGGY: Release = Release { has_bug: true, ..GOOD };

/// All that it was told.
struct Text(Release, Vec<u8>);

impl SimpleMachine for Text {
    fn name() -> &'static str {
        "text"
    }

    fn knows(&self, command: &[u8]) -> bool {
        self.0.knows_loud || !command.starts_with(b"!")
    }

    fn apply(&mut self, command: &[u8], reply: &mut Vec<u8>) {
        self.1.extend(command);
        assert!(command != b"boom" || !self.0.has_bug, "boom is too much");
        reply.extend(command);
    }

    fn query(&self, query: &[u8], reply: &mut Vec<u8>) {
        assert!(query != b"boom", "boom is no question");
        reply.extend(&self.1);
    }

    fn save(&self, out: &mut Vec<u8>) {
        out.extend(&self.1);
    }

    fn restore(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        if !self.0.reads_states {
            return Err(RestoreError::new("a version that this one does not know"));
        }
        self.1 = bytes.to_vec();
        Ok(())
    }
}

/// Three nodes with a shard each, whose directories stay.
struct Cluster {
    nodes: Vec<Engine>, // they end before their directories do
    dir: tempfile::TempDir,
    addresses: Vec<SocketAddr>,
}

impl Cluster {
    fn start(release: Release, groups: u32) -> Cluster {
        let addresses = (0..3).map(|_| crate::free_address()).collect();
        let dir = tempfile::TempDir::with_prefix("ringraft-machines-").unwrap();
        let mut cluster = Cluster { dir, addresses, nodes: Vec::new() };
        cluster.nodes = (1..=3).map(|node| cluster.start_node(node, groups, release).unwrap()).collect();
        cluster
    }

    fn builder(&self, node: u16, groups: u32) -> Builder {
        let builder = Engine::builder(node, self.dir_of(node)).shards(1).groups(groups);
        (1..).zip(&self.addresses).fold(builder, |builder, (peer, address)| builder.peer(peer, *address))
    }

    fn dir_of(&self, node: u16) -> PathBuf {
        self.dir.path().join(node.to_string())
    }

    fn start_node(&self, node: u16, groups: u32, release: Release) -> Result<Engine, StartError> {
        self.builder(node, groups).start(move |_group| Simple::from(Text(release, Vec::new())))
    }

    /// Stops node `at` and starts it with another release.
    fn update(&mut self, at: usize, groups: u32, release: Release) {
        self.nodes.remove(at).shutdown().unwrap();
        let node = u16::try_from(at).unwrap() + 1;
        self.nodes.insert(at, self.start_node(node, groups, release).unwrap());
    }

    /// Why a group has stopped on node `at`.
    fn stopped(&self, at: usize, group: u32) -> Option<String> {
        let groups = self.nodes[at].status().groups;
        groups.into_iter().find(|status| status.group == GroupId(group)).unwrap().stopped
    }

    /// Has a node write until that is acknowledged.
    fn write(&self, at: usize, group: u32, text: &str) {
        let group = self.nodes[at].group(GroupId(group)).unwrap();
        until_some(text, || match group.propose_blocking(text) {
            Err(error) if error.is_retryable() => None,
            written => Some(written.unwrap()),
        });
    }

    fn stop(&mut self) {
        self.nodes.drain(..).for_each(|node| node.shutdown().unwrap());
    }

    /// What node `at` answers, once it does.
    fn read(&self, at: usize, group: u32) -> Vec<u8> {
        let group = self.nodes[at].group(GroupId(group)).unwrap();
        until_some("an answer", || group.query_blocking("").ok())
    }
}

fn until_some<T>(what: &str, look: impl FnMut() -> Option<T>) -> T {
    let found = poll::until_some(Instant::now() + PATIENCE, look);
    found.unwrap_or_else(|| panic!("waited for {what} in vain"))
}

/// The snapshot files of a node.
fn saved_files(node: &Path) -> BTreeSet<PathBuf> {
    let files = std::fs::read_dir(node.join("shard-000/snapshots")).unwrap();
    let files = files.map(|file| file.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "run")).collect()
}

#[test]
fn a_release_that_cannot_read_the_states_of_before_deletes_none() {
    let mut cluster = Cluster::start(GOOD, 1);
    let group = cluster.nodes[0].group(GroupId(1)).unwrap();
    until_some("a leader", || group.propose_blocking("kept").ok());
    let is_saved = |node: u16| saved_files(&cluster.dir_of(node)).iter().any(|path| is_of_group_1(path));
    until_some("snapshots", || {
        cluster.nodes.iter().for_each(Engine::take_snapshots);
        (1..=3).all(is_saved).then_some(())
    });
    cluster.stop();

    // All nodes get the release, one after the other, and then the one of before again.
    for node in 1..=3 {
        let before = saved_files(&cluster.dir_of(node));
        let refused = cluster.start_node(node, 1, Release { reads_states: false, ..GOOD });
        let Err(StartError::Recovery { corrupt: false, reason, .. }) = refused else {
            panic!("{:?}", refused.err());
        };
        assert!(reason.contains("a version that this one does not know"), "{reason}");
        assert!(reason.contains("nothing was changed: start the version that wrote it"), "{reason}");
        assert_eq!(saved_files(&cluster.dir_of(node)), before, "node {node}");
    }
    cluster.nodes = (1..=3).map(|node| cluster.start_node(node, 1, GOOD).unwrap()).collect();
    for at in 0..3 {
        assert_eq!(cluster.read(at, 1), b"kept");
    }
    cluster.stop();
}

fn is_of_group_1(path: &Path) -> bool {
    path.file_name().unwrap().to_string_lossy().starts_with("g1-")
}

/// Every file of a node's directory, with its content.
fn all_files(dir: &Path, files: &mut Vec<(PathBuf, Vec<u8>)>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => all_files(&path, files),
            false => files.push((path.clone(), std::fs::read(&path).unwrap())),
        }
    }
    files.sort();
}

#[test]
fn the_directory_of_another_machine_is_refused_untouched() {
    let mut cluster = Cluster::start(GOOD, 1);
    cluster.stop();
    let content = || {
        let mut files = Vec::new();
        all_files(&cluster.dir_of(1), &mut files);
        files
    };
    let before = content();
    let refused = |started: Result<Engine, StartError>, names: [&str; 2]| {
        let Err(StartError::DataDir(reason)) = started else { panic!("{:?}", started.err()) };
        assert!(names.into_iter().all(|name| reason.contains(name)), "{reason}");
    };
    refused(cluster.builder(1, 1).start_kv(), ["\"text\"", "\"ringraft.kv\""]);
    assert!(content() == before, "something was touched");

    // A directory of a release that named no machine is taken over, and then it is this one's.
    std::fs::remove_file(cluster.dir_of(1).join("machine")).unwrap();
    cluster.builder(1, 1).start_kv().unwrap().shutdown().unwrap();
    refused(cluster.start_node(1, 1, GOOD), ["\"text\"", "\"ringraft.kv\""]);
}

#[test]
fn a_command_that_the_leader_does_not_know_is_refused_and_stops_no_replica() {
    let cluster = Cluster::start(OLD, 1);
    cluster.write(0, 1, "a");
    for node in &cluster.nodes {
        let group = node.group(GroupId(1)).unwrap();
        assert_eq!(group.propose_blocking("!b"), Err(ProposeError::NotKnown));
        assert_eq!(group.query_blocking("boom"), Err(QueryError::Panicked));
    }
    cluster.write(1, 1, "c");
    assert_eq!(cluster.read(2, 1), b"ac");
    assert!((0..3).all(|at| cluster.stopped(at, 1).is_none()));
}

/// A rolling update whose first new node writes what the others do not know yet.
#[test]
fn a_group_stops_where_its_log_is_not_known_and_goes_on_after_the_update() {
    let mut cluster = Cluster::start(OLD, 2);
    cluster.write(0, 1, "a");
    cluster.update(2, 2, GOOD);
    until_some("the new node to lead", || {
        let _not_yet = cluster.nodes[0].transfer_leader_blocking(GroupId(1), 3);
        (cluster.nodes[2].leader(GroupId(1))?.0 == 3).then_some(())
    });
    let group = cluster.nodes[2].group(GroupId(1)).unwrap();
    until_some("the new node to write", || group.propose_blocking("!b").ok());
    for at in 0..2 {
        let reason = until_some("a stop", || cluster.stopped(at, 1));
        assert!(reason.contains("at entry ") && reason.contains("does not know the command"), "{reason}");
    }
    // The others only hold the log, and that is enough; whoever would like to lead does not get it.
    for round in 0..20 {
        cluster.write(round % 3, 1, "c");
        cluster.write(round % 3, 2, "d");
    }
    let expected: Vec<u8> = [&b"a!b"[..], &[b'c'; 20]].concat();
    assert_eq!(cluster.read(0, 1), expected);
    assert_eq!(cluster.nodes[0].leader(GroupId(1)).unwrap().0, 3);

    // A start changes nothing, an update does. By then each must have it all: the others are down.
    cluster.update(0, 2, OLD);
    until_some("a stop", || cluster.stopped(0, 1));
    cluster.update(0, 2, GOOD);
    cluster.update(1, 2, GOOD);
    cluster.nodes.pop().unwrap().shutdown().unwrap();
    cluster.write(0, 1, "e");
    assert_eq!(cluster.read(1, 1), [&expected[..], b"e"].concat());
    assert!((0..2).all(|at| cluster.stopped(at, 1).is_none()));
}

#[test]
fn a_panic_stops_one_group_until_a_release_gets_past_it() {
    let mut cluster = Cluster::start(BUGGY, 2);
    cluster.write(0, 1, "a");
    let group = cluster.nodes[0].group(GroupId(1)).unwrap();
    assert_eq!(group.propose_blocking("boom"), Err(ProposeError::Unknown));
    for at in 0..3 {
        let reason = until_some("a stop", || cluster.stopped(at, 1));
        assert!(reason.contains("at entry ") && reason.contains("panicked: boom is too much"), "{reason}");
        cluster.write(at, 2, "b");
    }
    until_some("a refusal", || (group.propose_blocking("c") == Err(ProposeError::Stopped)).then_some(()));
    until_some("a refusal", || (group.query_blocking("") == Err(QueryError::Stopped)).then_some(()));
    // What the machine held when it panicked is in no snapshot.
    cluster.nodes.iter().for_each(Engine::take_snapshots);
    cluster.write(0, 2, "b");
    cluster.stop();
    cluster.nodes = (1..=3).map(|node| cluster.start_node(node, 2, GOOD).unwrap()).collect();
    for at in 0..3 {
        assert_eq!(cluster.read(at, 1), b"aboom");
        assert_eq!(cluster.read(at, 2), b"bbbb");
    }
}

/// The entry at which group 1 has stopped on all nodes, after a command at which [`BUGGY`] panics.
fn stop_everywhere(cluster: &Cluster) -> Index {
    let group = cluster.nodes[0].group(GroupId(1)).unwrap();
    assert_eq!(group.propose_blocking("boom"), Err(ProposeError::Unknown));
    let reasons = (0..3).map(|at| until_some("a stop", || cluster.stopped(at, 1)));
    let indexes: BTreeSet<u64> = reasons
        .map(|reason| reason.strip_prefix("at entry ").unwrap().split('@').next().unwrap().parse().unwrap())
        .collect();
    assert_eq!(indexes.len(), 1);
    Index(*indexes.first().unwrap())
}

/// Decides to step over an entry once all nodes have said that they stopped there.
fn skip(cluster: &Cluster, entry: Index) {
    let decided =
        until_some("a decision", || match cluster.nodes[1].skip_entry_blocking(GroupId(1), entry) {
            Err(SkipError::NotStopped(_) | SkipError::TooLow(_) | SkipError::Unavailable) => None,
            decided => Some(decided),
        });
    assert_eq!(decided, Ok(()));
}

#[test]
fn all_replicas_step_over_the_same_entry() {
    let mut cluster = Cluster::start(BUGGY, 2);
    cluster.write(0, 1, "a");
    let entry = stop_everywhere(&cluster);
    let one_further = cluster.nodes[0].skip_entry_blocking(GroupId(1), entry.next());
    assert!(matches!(one_further, Err(SkipError::NotStopped(_) | SkipError::TooLow(_))), "{one_further:?}");
    skip(&cluster, entry);
    // One gets a release that could apply the entry. It is too late for that.
    for (at, release) in [BUGGY, GOOD, BUGGY].into_iter().enumerate() {
        cluster.update(at, 2, release);
    }
    cluster.write(2, 1, "c");
    for at in [0, 1, 2, 1] {
        assert_eq!(cluster.read(at, 1), b"ac");
        assert_eq!(cluster.stopped(at, 1), None);
        cluster.update(at, 2, GOOD); // also not at a later start
    }
    cluster.stop();
}

#[test]
fn what_a_node_may_have_applied_is_not_stepped_over() {
    let mut cluster = Cluster::start(BUGGY, 2);
    cluster.write(0, 1, "a");
    let entry = stop_everywhere(&cluster);
    cluster.update(2, 2, GOOD);
    assert_eq!(cluster.read(2, 1), b"aboom");
    // The others say one after the other that they stopped there.
    let only_it = Err(SkipError::NotStopped(vec![NodeId(3)]));
    until_some("a refusal for its sake alone", || {
        let refused = cluster.nodes[0].skip_entry_blocking(GroupId(1), entry);
        assert!(refused.is_err(), "it has applied the entry");
        (refused == only_it).then_some(())
    });
    (0..2).for_each(|at| cluster.update(at, 2, GOOD));
    (0..3).for_each(|at| assert_eq!(cluster.read(at, 1), b"aboom"));
    cluster.stop();
}

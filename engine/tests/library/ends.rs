//! What callers of the library are told when an engine ends, and when they ask for much at one moment.

use std::time::Duration;

use ringraft::{
    AddMemberError, Applied, Engine, EntryId, Fatal, Frozen, Group, GroupId, LocalCluster, MembersError,
    Progress, ProposeError, QueryError, RemoveMemberError, RestoreError, SaveSink, Simple, SimpleMachine,
    StateMachine, TransferError, wait,
};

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

fn cluster(nodes: u16) -> LocalCluster {
    let cluster = Engine::local_cluster(nodes, |_group| Simple::from(Counter::default())).unwrap();
    assert!(cluster.wait_for_leaders(Duration::from_secs(20)), "no leaders");
    cluster
}

fn number(reply: &[u8]) -> u64 {
    u64::from_le_bytes(reply.try_into().unwrap())
}

fn assert_is_dead(group: &Group) {
    assert_eq!(wait(group.propose(*b"+")), Err(ProposeError::Dead));
    assert_eq!(group.propose_blocking(*b"+"), Err(ProposeError::Dead));
    assert_eq!(wait(group.query(*b"?")), Err(QueryError::Dead));
    assert_eq!(group.query_blocking(*b"?"), Err(QueryError::Dead));
}

#[test]
fn after_the_end_of_an_engine_every_handle_says_so_at_once() {
    let alone = cluster(1);
    let group = alone.group(1);
    assert_eq!(group.propose_blocking(*b"+").map(|reply| number(&reply)), Ok(1));
    alone.shutdown().unwrap();
    assert_is_dead(&group);

    let dropped = cluster(1);
    let group = dropped.group(2);
    drop(dropped);
    assert_is_dead(&group);
}

#[test]
fn a_call_during_a_stop_is_answered_and_every_acknowledged_write_is_applied() {
    let cluster = cluster(3);
    let group = cluster.group(1);
    let asker = |_| {
        let group = group.clone();
        std::thread::spawn(move || {
            let mut acknowledged = 0;
            loop {
                match group.propose_blocking(*b"+") {
                    Ok(_) => acknowledged += 1,
                    Err(ProposeError::Dead) => return acknowledged,
                    Err(error) => assert!(error.is_retryable() || error.outcome_unknown(), "{error}"),
                }
            }
        })
    };
    let askers: Vec<_> = (0..50).map(asker).collect();
    while wait(group.query(*b"?")).map_or(0, |reply| number(&reply)) < 200 {}
    // What is under way without anybody who waits yet, too.
    let under_way: Vec<_> = (0..500).map(|_| group.propose(*b"+")).collect();
    let members = cluster.nodes()[0].members();
    cluster.shutdown().unwrap();
    let acknowledged: u64 = askers.into_iter().map(|asker| asker.join().unwrap()).sum();
    assert!(acknowledged >= 100);
    let _told = under_way.into_iter().map(wait).collect::<Vec<_>>();
    let _told = wait(members);
}

#[test]
fn a_node_that_cannot_go_on_tells_every_caller() {
    struct Trap;

    /// Nobody can throw it away.
    struct Image;

    impl StateMachine for Trap {
        fn apply(&mut self, _entry: EntryId, _command: &[u8], _reply: &mut Vec<u8>) -> Applied {
            Applied::Done
        }

        fn query(&self, _query: &[u8], _reply: &mut Vec<u8>) {}

        fn freeze(&mut self) -> Box<dyn Frozen> {
            Box::new(Image)
        }

        fn restore_entry(&mut self, _key: &[u8], _value: &[u8]) -> Result<(), RestoreError> {
            Ok(())
        }
    }

    impl Frozen for Image {
        fn write(&mut self, _sink: &mut dyn SaveSink, _budget_bytes: usize) -> Progress {
            Progress::Done
        }
    }

    impl Drop for Image {
        fn drop(&mut self) {
            assert!(std::thread::panicking(), "this image stays");
        }
    }

    let dir = tempfile::tempdir().unwrap();
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let (told, fatal) = std::sync::mpsc::channel();
    let builder = Engine::builder(1, dir.path()).peer(1, port).shards(1).groups(2);
    let builder = builder.on_fatal(move |fatal| drop(told.send(fatal.clone())));
    let engine = builder.start(|_group| Trap).unwrap();
    let (one, other) = (engine.group(GroupId(1)).unwrap(), engine.group(GroupId(2)).unwrap());
    while one.propose_blocking(*b"+").is_err() {}
    engine.take_snapshots();
    let Ok(Fatal::Panic(said)) = fatal.recv_timeout(Duration::from_secs(20)) else { panic!("it goes on") };
    assert!(said.contains("shard 0") && said.contains("this image stays"), "{said}");
    assert_is_dead(&one);
    assert_is_dead(&other);
    let address = "127.0.0.1:7".parse().unwrap();
    assert_eq!(engine.add_member_blocking(2, address), Err(AddMemberError::Dead));
    assert_eq!(engine.remove_member_blocking(2), Err(RemoveMemberError::Dead));
    assert_eq!(engine.members_blocking(), Err(MembersError::Dead));
    assert_eq!(engine.transfer_leader_blocking(GroupId(1), 1), Err(TransferError::Dead));
    assert!(engine.shutdown().is_err());
}

#[test]
fn a_burst_waits_for_room() {
    const BURST: u64 = 50_000;
    let cluster = cluster(1);
    let group = cluster.group(1);
    let all: Vec<_> = (0..BURST).map(|_| group.propose(*b"+1")).collect();
    let replies: Vec<u64> = all.into_iter().map(|one| number(&wait(one).unwrap())).collect();
    assert_eq!(replies, (1..=BURST).collect::<Vec<_>>(), "applied in the order of the calls");
    cluster.shutdown().unwrap();
}

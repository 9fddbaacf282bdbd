//! The peers of two nodes without their shards: the tests play the wire between them.

use std::ops::Range;
use std::time::Duration;

use net::handshake::{self, ClusterId, Hello, Identity, Message};
use net::link::{PeerShard, Received};
use raft::{GroupId, NodeId};
use runtime::{BufferMut, SocketId};

use super::open_frame;
use crate::base::io::Action;
use crate::base::wire::older::Translated;
use crate::base::wire::{Beat, Call};
use crate::request::{Kind, Outcome, ReplyTo, RequestHead, Routing};
use crate::shard::fixtures::{Parts, START, cluster};

/// Each node has one link, and one socket.
const LINK: usize = 0;

fn socket() -> SocketId {
    SocketId::simulated(1, 1)
}

/// One end of the wire.
struct End {
    parts: Parts,
    unread: Vec<u8>,
    receive: Option<(BufferMut, usize)>,
    calls: Vec<(Call, Range<usize>)>,
    replies: Vec<(u64, Option<Outcome>, Range<usize>)>,
}

/// Two members with a link that is up.
fn connected() -> [End; 2] {
    let mut ends = [1, 2].map(|node| End {
        parts: Parts::new(node, 2),
        unread: Vec::new(),
        receive: None,
        calls: Vec::new(),
        replies: Vec::new(),
    });
    let cluster = cluster(&[&ends[0].parts.turn.settings, &ends[1].parts.turn.settings]);
    for (end, other) in ends.iter_mut().zip([2, 1]) {
        let peers = &mut end.parts.peers;
        peers.set_cluster(cluster.record.cluster_id);
        peers.set_members(&cluster.roster);
        peers.connect(START, PeerShard { node: NodeId(other), shard: 0 }, 1);
        assert!(
            peers.forward(LINK, head(Kind::Read, 0), Routing::default(), &Vec::new()).is_none(),
            "the link is not up yet"
        );
    }
    exchange(&mut ends);
    assert!(ends.iter().all(|end| end.parts.peers.is_up(LINK)));
    ends
}

/// Carries out the actions of both ends for a while.
fn exchange(ends: &mut [End; 2]) {
    let mut accepted = Vec::new();
    for _ in 0..16 {
        ends.swap(0, 1);
        let [End { parts: Parts { peers, log, groups, .. }, unread, receive, calls, replies }, other] = ends;
        let mut actions = std::mem::take(&mut accepted);
        peers.tick(START);
        peers.flush(START, log, groups.senders(), |_| true);
        peers.carry_out(START, &mut actions);
        for action in actions {
            match action {
                Action::Dial { .. } => {
                    peers.dialed(LINK, socket());
                    peers.connected(START, socket());
                    other.parts.peers.accept(START, socket(), &mut accepted);
                }
                Action::Send { parts, .. } => {
                    parts.iter().for_each(|part| other.unread.extend(part.bytes()));
                    peers.sent(START, socket(), parts);
                }
                Action::ReceiveInto { buffer, from, .. } => *receive = Some((buffer, from)),
                _ => panic!("an action that a sound link does not need"),
            }
        }
        if let Some((mut buffer, from)) = receive.take_if(|_| !unread.is_empty()) {
            let filled = buffer.len().min(from + unread.len());
            buffer[from..filled].copy_from_slice(unread.drain(..filled - from).as_slice());
            peers.handle_data(START, socket(), buffer, filled);
        }
        let (_, mut link) = peers.take_out(LINK);
        while let Some(Received::Frame(frame)) = link.next(START) {
            let older = Translated::of(frame.body, frame.tail).expect("a new cluster has level 1");
            let frame = open_frame(&older.body, older.tail()).expect("a sound frame");
            calls.extend(frame.calls());
            replies.extend(frame.replies());
        }
        peers.put_back(LINK, link);
    }
}

fn head(kind: Kind, call: u64) -> RequestHead {
    RequestHead::new(GroupId(1), kind, ReplyTo::Handle { call }, START + Duration::from_secs(2))
}

#[test]
fn a_node_without_peers_takes_no_connection_of_an_unknown_member() {
    let Parts { turn, peers, .. } = &mut Parts::new(1, 1);
    let cluster = cluster(&[&turn.settings]);
    turn.settings.data_dir.store_record(cluster.record.cluster_id.0, &cluster.encode()).unwrap();
    peers.set_cluster(cluster.record.cluster_id);
    peers.set_members(&cluster.roster);
    let member = Identity { node: NodeId(2), ..peers.local().identity.clone() };
    let applicant = Identity { cluster_id: ClusterId::UNFORMED, ..member.clone() };
    let (raft, snapshot) = (handshake::Kind::Raft, handshake::Kind::Snapshot);
    let calls = [(snapshot, &member), (raft, &member), (raft, &applicant), (raft, &member)];
    for (slot, (kind, caller)) in (1..).zip(calls) {
        let (socket, mut actions, mut hello) = (SocketId::simulated(slot, 1), Vec::new(), Vec::new());
        Message::Hello(Hello { kind, caller: caller.clone(), wanted: NodeId(1), wanted_shard: 0 })
            .encode(&mut hello);
        peers.accept(START, socket, &mut actions);
        peers.carry_out(START, &mut actions);
        let Some(Action::ReceiveInto { mut buffer, .. }) = actions.pop() else {
            panic!("it reads a greeting")
        };
        buffer[..hello.len()].copy_from_slice(&hello);
        peers.handle_data(START, socket, buffer, hello.len());
        let is_taken = !peers.carry_out(START, &mut actions).is_empty();
        let is_claim = turn.directory.take_claimant().is_some();
        assert_eq!((is_taken, is_claim), (*caller == applicant, *caller == member), "call {slot}");
    }
}

#[test]
fn a_request_crosses_the_link_and_its_answer_finds_it() {
    let mut ends = connected();
    assert!(
        ends[0]
            .parts
            .peers
            .forward(
                LINK,
                head(Kind::Write, 7),
                Routing { term_tag: 5, awaited: 3, ..Routing::default() },
                &b"command".to_vec()
            )
            .is_some()
    );
    exchange(&mut ends);
    let (call, range) = ends[1].calls.remove(0);
    assert_eq!(
        (range.len(), call.time_left_us, call.routing.term_tag, call.routing.awaited),
        (7, 2_000_000, 5, 3)
    );
    ends[1].parts.peers.reply(NodeId(1), 0, call.sequence, Outcome::Done, b"+OK"[..].into());
    exchange(&mut ends);
    let (sequence, outcome, _) = ends[0].replies.remove(0);
    let peers = &mut ends[0].parts.peers;
    let mut answered = || peers.handle_reply(LINK, sequence, outcome, b"+OK").map(|answered| answered.owner);
    assert_eq!([answered(), answered()], [Some(crate::request::Owner::Router(raft::GroupId(1))), None]);
}

#[test]
fn a_silent_peer_is_given_up_with_its_requests() {
    let mut ends = connected();
    for (kind, call) in [(Kind::Write, 1), (Kind::Read, 2)] {
        assert!(
            ends[0].parts.peers.forward(LINK, head(kind, call), Routing::default(), &Vec::new()).is_some()
        );
    }
    exchange(&mut ends);
    let (peers, later) = (&mut ends[0].parts.peers, START + Duration::from_secs(1));
    assert_eq!([peers.take_silent(START), peers.take_silent(later)], [None, Some(LINK)]);
    assert_eq!((peers.give_up(LINK).len(), peers.is_up(LINK)), (2, false));
    peers.handle_heartbeat(
        LINK,
        later,
        Beat {
            boot: 1,
            is_healthy: true,
            is_unfit: false,
            is_disk_full: false,
            is_behind: false,
            setup_version: 0,
        },
    );
    assert!(peers.is_up(LINK));
}

//! What the tests of the parts are built from: settings, a simulated disk, and the parts below the one under test.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use net::forming::{Cluster, Member, Record};
use net::handshake::{Address, ClusterId};
use raft::{GroupId, NodeId, Time};
use raftlog::{Log, RecoveredGroup};
use runtime::Disk;
use snapshot::Lookups;
use testkit::disk::{SimDisk, block_on};

use super::background::{Background, Job};
use super::groups::applier::Applier;
use super::groups::intake::Intake;
use super::groups::{Groups, Machines};
use super::log::{LogJob, ShardLog};
use super::pacer::Pacer;
use super::peers::Peers;
use super::settings::ShardSettings;
use super::turn::Turn;
use crate::app::SharedSetup;
use crate::base::address::Peer;
use crate::compat::{RestoreError, Simple, SimpleMachine};
use crate::data_dir::system_random;
use crate::options::{Mib, Options};
use crate::request::{Kind, Outcome, ReplyTo, RequestHead};
use crate::start::{Config, Prepared, open_data_dir};

pub(super) const START: Time = Time(1_000_000);

/// The settings of a Raft core on node 1 that never rests.
pub(super) fn raft_settings(lease: Option<Duration>) -> Rc<raft::Settings> {
    Rc::new(raft::Settings {
        node: NodeId(1),
        election_timeout_min: Duration::from_secs(1),
        election_timeout_max: Duration::from_millis(1500),
        beat_interval: Duration::from_millis(100),
        inflight_appends_max: 8,
        inflight_bytes_max: 1 << 20,
        uncommitted_bytes_max: 1 << 20,
        seed: 7,
        quiesce_after: None,
        lease,
    })
}

/// Counts its commands, and answers with the count.
#[derive(Default)]
pub(super) struct Counter(u64);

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

pub(super) fn machines() -> Machines {
    Machines {
        apps: Arc::new(|_| crate::compat::StateMachine::into_app(Box::new(Simple::from(Counter::default())))),
        setup: SharedSetup::default(),
    }
}

/// The settings of the only shard of a cluster of one.
pub(super) fn settings(dir: &Path, groups: u32, snapshot_after_bytes: u64) -> ShardSettings {
    settings_among(dir, (1, 1), groups, snapshot_after_bytes)
}

/// The same for `node` in a cluster of `nodes`. No address is ever dialed.
pub(super) fn settings_among(
    dir: &Path,
    (node, nodes): (u16, u16),
    groups: u32,
    snapshot_after_bytes: u64,
) -> ShardSettings {
    let peer = |node| Peer { node, address: SocketAddr::from(([127, 0, 0, 1], peer_port(node))).into() };
    let config = Config::from(Options {
        node,
        data: dir.to_path_buf(),
        cluster: (1..=nodes).map(peer).collect(),
        shards: Some(1),
        groups: Some(groups),
        snapshot_after_mib: Some(Mib::from_bytes(snapshot_after_bytes)),
        ..Options::default()
    });
    let data_dir = open_data_dir(&config, &mut system_random).unwrap();
    Prepared::new(&config, data_dir).unwrap().settings(0, &config, [7; 24])
}

fn peer_port(node: u16) -> u16 {
    7001 + 100 * node
}

/// The cluster that these nodes have formed.
pub(super) fn cluster(nodes: &[&ShardSettings]) -> Cluster {
    let member = |settings: &&ShardSettings| {
        let peer = Address::new("127.0.0.1", peer_port(settings.node.0)).unwrap();
        Member {
            node: settings.node,
            incarnation: settings.incarnation,
            shard_count: 1,
            client: peer.clone(),
            peer,
        }
    };
    let (group_count, members) = (nodes[0].directory.placement.groups, nodes.iter().map(member).collect());
    Cluster::as_formed(Record { cluster_id: ClusterId([7; 16]), group_count, members })
}

/// An empty log in `dir` of a simulated disk.
pub(super) fn empty_log(disk: &SimDisk, dir: &Path) -> (Log<SimDisk>, Vec<RecoveredGroup>) {
    block_on(disk.create_dir(dir)).unwrap();
    let options = raftlog::Options { segment_bytes: 8 << 20, ..raftlog::Options::new([7; 16], 0, 1) };
    let (log, recovered) = block_on(Log::open(disk.clone(), dir, options)).unwrap();
    (log, recovered.groups)
}

/// The parts that the store and the membership work on, with one group. The tests call them in a turn's order.
pub(super) struct Parts {
    pub(super) turn: Turn,
    pub(super) log: ShardLog<SimDisk>,
    pub(super) peers: Peers,
    pub(super) groups: Groups,
    pub(super) disk: SimDisk,
    log_jobs: Jobs<LogJob<SimDisk>>,
    _dir: tempfile::TempDir,
}

impl Parts {
    /// The parts of `node` in a cluster of `nodes`. The groups have not started.
    pub(super) fn new(node: u16, nodes: u16) -> Parts {
        let (dir, disk, log_jobs) = (tempfile::tempdir().unwrap(), SimDisk::new(), Jobs::new());
        let settings = settings_among(dir.path(), (node, nodes), 1, 256 << 20);
        let (log, _) = empty_log(&disk, &dir.path().join("log"));
        let pacer = Pacer::new(START, &settings.options, Rc::default());
        Parts {
            log: ShardLog::new(
                START,
                (log, super::log::Watch::default()),
                disk.clone(),
                log_jobs.background.spawner().map(|job| job),
            ),
            peers: Peers::new(&settings, Rc::new(Default::default)),
            groups: Groups::new(&settings, machines(), Vec::new()),
            turn: Turn::new(START, settings, Rc::new(|| START), pacer, Lookups::default()),
            disk,
            log_jobs,
            _dir: dir,
        }
    }

    /// The parts of a cluster of one, whose replicas lead.
    pub(super) fn leading() -> Parts {
        let mut parts = Parts::new(1, 1);
        parts.start_groups();
        parts.pass(Duration::from_secs(2));
        parts
    }

    pub(super) fn start_groups(&mut self) {
        let Parts { turn, log, peers, groups, .. } = self;
        groups.start(turn, &cluster(&[&turn.settings]));
        Intake { turn, log, peers, groups }.offer_unstarted();
    }

    /// Dispatches a request to group 1, which has two seconds.
    pub(super) fn request(&mut self, kind: Kind, call: u64) {
        self.request_of(kind, ReplyTo::Handle { call });
    }

    pub(super) fn request_of(&mut self, kind: Kind, reply_to: ReplyTo) {
        let Parts { turn, log, peers, groups, .. } = self;
        let deadline = turn.now + Duration::from_secs(2);
        let head = RequestHead::new(GroupId(1), kind, reply_to, deadline);
        Intake { turn, log, peers, groups }.dispatch(&[(&head, b"+")]);
    }

    /// Persists and applies every 10 ms, for some time.
    pub(super) fn pass(&mut self, time: Duration) {
        let Parts { turn, log, peers, groups, log_jobs, .. } = self;
        let until = turn.now + time;
        while turn.now < until {
            turn.begin(turn.now + Duration::from_millis(10));
            log.note_time(turn.now);
            log.poll_durable(Time(0), 0).expect("no write fails");
            groups.handle_durable(log);
            log_jobs.run().into_iter().for_each(|job| assert!(log.finish_job(turn, job).is_none()));
            groups.tick(turn.now, log);
            for replica in groups.numbers() {
                groups.follow_core(log, replica);
                let group = groups[replica].group();
                Intake { turn, log, peers, groups }.retry_held(group);
                groups.persist(log, replica);
            }
            log.end_turn(turn.now, None);
            log.spawn_jobs(turn);
            Applier { turn, log, peers, groups }.apply(None, false);
        }
    }

    /// The answers to calls since the last look: call, outcome, and the count if there is one.
    pub(super) fn answers(&mut self) -> Vec<(u64, Outcome, Option<u64>)> {
        let mut all = Vec::new();
        self.turn.answers.drain(|to, outcome, bytes| {
            let ReplyTo::Handle { call } = to else { panic!("{to:?}") };
            all.push((call, outcome, bytes[..].try_into().ok().map(u64::from_le_bytes)));
        });
        all
    }
}

/// Background jobs, run by the test.
pub(super) struct Jobs<T> {
    pub(super) background: Background<T>,
    running: RefCell<Vec<Job>>,
}

impl<T: 'static> Jobs<T> {
    pub(super) fn new() -> Jobs<T> {
        Jobs { background: Background::new(Rc::new(|| {})), running: RefCell::default() }
    }

    /// Polls each job once, and returns the results of those that have ended.
    pub(super) fn run(&self) -> Vec<T> {
        let mut running = self.running.borrow_mut();
        running.extend(self.background.take_jobs());
        running.retain_mut(|job| job.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        self.background.take_results()
    }
}

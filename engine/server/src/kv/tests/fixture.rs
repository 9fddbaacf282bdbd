//! A cluster in one process: every group's machine, and plans that are carried out at once.

use std::rc::Rc;
use std::time::Duration;

use net::resp::reply;
use raft::{EntryId, GroupId, NodeId};
use redis::{
    Asked, ClientsAsk, ClusterView, Leader, Node, Place, Plan, Redirect, Request, Session, SlotMap,
    Statistics, SubscriberCounts, Way, client_line, plan, to_proto,
};

use crate::kv::Kv;
use crate::transactions::Context;
use node::app::{Cost, Intake, Verdict};
use node::base::level::Level;
use node::compat::{Applied, Decided, StateMachine};
use node::transactions::Transactions;

/// A view whose every answer a test may choose.
pub(crate) struct FakeView {
    pub map: SlotMap,
    pub nodes: Vec<Node>,
    pub own: Place,
    pub redirect: Redirect,
    /// By group; index 0 is group 1.
    pub leaders: Vec<Option<Leader>>,
    pub statistics: Statistics,
    pub level: Level,
    pub setup: redis::Setup,
    pub now: Duration,
    /// Every request that a transaction can carry goes through one.
    pub spans: bool,
}

impl FakeView {
    /// `groups` groups on three nodes of two shards, led in turn by (1, 0), (1, 1), (2, 0) and so on.
    pub fn new(groups: u16, redirect: Redirect) -> Self {
        let node = |id: u16| Node {
            id: NodeId(id),
            host: "127.0.0.1".into(),
            port: 6000 + id * 100,
            shards: 2,
            reachable: true,
        };
        let place = |group: u16| Place { node: NodeId(group / 2 % 3 + 1), shard: group % 2 };
        Self {
            map: SlotMap::new(groups),
            nodes: vec![node(1), node(2), node(3)],
            own: place(0),
            redirect,
            leaders: (0..groups).map(|group| Some(Leader { place: place(group), current: true })).collect(),
            statistics: Statistics { clients_max: 10_000, ..Statistics::default() },
            level: Level::NEWEST,
            spans: false,
            setup: redis::Setup::default(),
            now: Duration::from_micros(1_700_000_000_123_456),
        }
    }
}

impl ClusterView for FakeView {
    fn cluster_id(&self) -> [u8; 16] {
        *b"cluster-identity"
    }
    fn nodes(&self) -> &[Node] {
        &self.nodes
    }
    fn own(&self) -> Place {
        self.own
    }
    fn slot_map(&self) -> SlotMap {
        self.map
    }
    fn leader(&self, group: GroupId) -> Option<Leader> {
        self.leaders[group.0 as usize - 1]
    }
    fn spans_groups(&self) -> bool {
        self.spans
    }
    fn level(&self) -> Level {
        self.level
    }
    fn setup(&self) -> &redis::Setup {
        &self.setup
    }
    fn own_commands(&self) -> &'static [redis::table::Row] {
        &crate::admin::COMMANDS
    }
    fn epoch(&self) -> u64 {
        7
    }
    fn redirect(&self) -> Redirect {
        self.redirect
    }
    fn unix_time(&self) -> Duration {
        self.now
    }
    fn statistics(&self) -> Statistics {
        self.statistics.clone()
    }
}

/// A connection to such a cluster.
pub(crate) struct FakeCluster {
    pub view: FakeView,
    pub session: Session,
    pub groups: Vec<Kv>,
    pub closed: bool,
    pub transactions: Option<(Transactions, Rc<Context>)>,
    pub mishap: Option<super::spanning::Mishap>,
    /// The time that each step of a transaction takes, the count of the steps, and the bytes of those that are logged.
    pub round_trip: Duration,
    pub steps: usize,
    pub logged_bytes: usize,
}

impl FakeCluster {
    pub fn new(groups: u16, redirect: Redirect) -> Self {
        let view = FakeView::new(groups, redirect);
        let address = "127.0.0.1:50000".parse().unwrap();
        let session = Session::new(5, address, "127.0.0.1:6100".parse().unwrap(), view.unix_time());
        let groups = view.map.all().map(|group| Kv::new(view.map.slots(group))).collect();
        Self {
            view,
            session,
            groups,
            closed: false,
            transactions: None,
            mishap: None,
            round_trip: Duration::ZERO,
            steps: 0,
            logged_bytes: 0,
        }
    }

    /// The same cluster at a feature level.
    pub fn at_level(mut self, level: u16) -> Self {
        self.view.level = Level(level);
        self.groups.iter_mut().for_each(|kv| kv.tuning.level = Level(level));
        self
    }

    /// The reply to a request, as it goes to the client.
    pub fn run(&mut self, args: &[&[u8]]) -> Vec<u8> {
        let mut out = Vec::new();
        let watched = self.session.watch().map(|watch| watch.slots.to_vec()).unwrap_or_default();
        let plan = plan(&mut self.session, args, &self.view, &mut out);
        match self.in_transaction(plan, &watched, &mut out) {
            Plan::Done | Plan::ResetStatistics => {}
            Plan::CheckpointAll | Plan::Save(_) | Plan::Sync | Plan::Cut => {}
            Plan::Files(_) => reply::bulk(&mut out, b"files"),
            Plan::Close => self.closed = true,
            Plan::One(request) => {
                assert!(out.is_empty(), "a plan for a group has no reply yet");
                to_proto(&execute(&mut self.groups, self.view.now, &request), self.session.proto, &mut out);
            }
            Plan::Scatter(parts, mut gather) => {
                assert!(out.is_empty(), "a plan for groups has no reply yet");
                for (part, request) in parts.iter().enumerate() {
                    gather.add(part, &execute(&mut self.groups, self.view.now, request));
                }
                gather.finish(self.session.proto, &mut out);
            }
            Plan::Clients(ask, gather) => {
                let mut gather = gather(1);
                let mut answer = Vec::new();
                match ask {
                    ClientsAsk::List(filter) => {
                        let is_listed = filter.takes(&self.session, self.view.unix_time());
                        let line = client_line(&self.session, self.view.unix_time());
                        reply::bulk(&mut answer, if is_listed { line.as_bytes() } else { b"" });
                    }
                    ClientsAsk::Unblock(..) | ClientsAsk::Invalidate(..) | ClientsAsk::Monitor(_) => {
                        reply::integer(&mut answer, 0)
                    }
                    ClientsAsk::Kill(filter) => {
                        self.closed = filter.takes(&self.session, self.view.unix_time());
                        reply::integer(&mut answer, self.closed.into());
                    }
                }
                gather.add(0, &answer);
                gather.finish(self.session.proto, &mut out);
            }
            Plan::Wait { .. } => reply::integer(&mut out, 0),
            Plan::Ask(Asked { way: Way::Control, .. }, _) => reply::bulk(&mut out, b"asked"),
            Plan::Ask(Asked { group, way, bytes }, mut gather) => {
                gather.add(0, &carry_out(&mut self.groups, self.view.now, group, way, bytes));
                gather.finish(self.session.proto, &mut out);
            }
            Plan::RunInEach(groups, bytes, mut gather) => {
                for (part, group) in groups.into_iter().enumerate() {
                    gather.add(
                        part,
                        &carry_out(&mut self.groups, self.view.now, group, Way::Run, bytes.clone()),
                    );
                }
                gather.finish(self.session.proto, &mut out);
            }
            Plan::Block(_) | Plan::Migrate(_) => reply::bulk(&mut out, b"suspended"),
            Plan::Push => {}
            Plan::ChangeSetup(change) => {
                self.view.setup.apply(1, &change, &mut out);
                self.closed = !self.session.follow(&self.view.setup);
            }
            Plan::Broadcast(_, mut gather) => {
                gather.add(0, &SubscriberCounts::received(0).encode());
                gather.finish(self.session.proto, &mut out);
            }
            Plan::Status(_) => reply::bulk(&mut out, b"status"),
        }
        out
    }

    /// As [`run`](Self::run) for a line of words.
    pub fn line(&mut self, line: &str) -> String {
        let args: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
        String::from_utf8(self.run(&args)).unwrap()
    }
}

fn execute(groups: &mut [Kv], now: Duration, request: &Request<'_>) -> Vec<u8> {
    let kv = &groups[request.group.0 as usize - 1];
    assert!(kv.slots().contains(&request.slot), "the slot is of the group");
    carry_out(groups, now, request.group, request.way(), request.command.to_vec())
}

pub(super) fn carry_out(
    groups: &mut [Kv],
    now: Duration,
    group: GroupId,
    mut way: Way,
    mut bytes: Vec<u8>,
) -> Vec<u8> {
    let kv = &mut groups[group.0 as usize - 1];
    let mut reply = Vec::new();
    let now_ms = u64::try_from(now.as_millis()).unwrap();
    if let Some(time) = kv.timely(now_ms, Some(&bytes)) {
        assert_eq!(kv.apply(EntryId::default(), &time, &mut reply), Applied::Done);
        reply.clear();
    }
    if way == Way::Write {
        match node::app::App::prepare(
            kv,
            &bytes,
            Intake { cost: Cost::ByState(Default::default()), ..Intake::default() },
        ) {
            Verdict::Append { entry, .. } => bytes = entry.unwrap_or(bytes),
            Verdict::Stores { .. } => {}
            Verdict::NeedsScreening | Verdict::NoOp | Verdict::Unknown | Verdict::NoRoom => {
                unreachable!("not asked for")
            }
            Verdict::Decide(command) => (way, bytes) = (Way::Run, command),
        }
    }
    kv.stamp(&mut bytes, now_ms);
    if way == Way::Run {
        let [decided] = kv.decide(now_ms, &mut std::iter::once(&bytes[..])).try_into().expect("one command");
        match decided {
            Decided::Read { query, .. } => kv.query(&query, &mut reply),
            Decided::Write { command, reply: known, .. } => {
                assert_eq!(kv.apply(EntryId::default(), &command, &mut Vec::new()), Applied::Done);
                reply = known;
            }
        }
    } else if way == Way::Write {
        assert_eq!(kv.apply(EntryId::default(), &bytes, &mut reply), Applied::Done);
    } else {
        kv.query(&bytes, &mut reply);
    }
    reply
}

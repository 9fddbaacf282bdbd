//! The [transactions](crate::transactions) that a shard coordinates for its clients, or recovers for its leaders.
//!
//! One transaction carries the waiting requests of many connections, so its steps are paid once for all of them. It runs as a task,
//! because it may run scripts.

pub(super) mod order;
pub(super) mod regrouping;
pub(super) mod sampling;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use net::ranges::RangeVersion;
use raft::{GroupId, Time};
use redis::channels::Rank;
use redis::cross_group::{StepAction, TransactionId};
use redis::notice::Tuning;
use redis::{Broadcast, ClusterView, Limits, Ranges};
use runtime::SocketId;
use runtime::pulse::Task;

use crate::clients::Clients;
use crate::clients::bodies::{RequestBody, Requests};
use crate::clients::connection::table::Connections;
use crate::clients::shared::Shared;
use crate::transactions::{Company, Coordinator, Item, Link, Output, StepId, Transaction};
use node::options::budget;
use node::request::files::ClientId;
use node::request::{Kind, Outcome, ReplyTo, RequestHead, Sponsor, Ticket};
use node::shard::front::{Host, StoreRequest};
use node::shard::settings::ShardSettings;
use order::{Next, Order, reply_to};

/// The most bytes of a body that travels in its Prepare.
const PIECE_BYTES: usize = 2 << 20;

/// A transaction takes no further connection beyond this many requests.
const REQUESTS_MAX: usize = 4096;

/// The longest time for which a transaction of many connections waits for the one before. Each further one that runs doubles it,
/// up to this factor: transactions with common keys take turns, so few large ones serve more than many small ones.
const GATHERING_MAX: Duration = Duration::from_millis(40);
const GATHERING_FACTOR_MAX: u32 = 16;

/// How long a transaction waits for a lock before it lets go of its others, and how much longer for each one beside it.
const LOCK_TIMEOUT: Duration = Duration::from_millis(200);
const LOCK_TIMEOUT_EACH: Duration = Duration::from_millis(20);

enum Work {
    Waiting(Transaction),
    Paused(Task<Option<Transaction>>),
}

struct Running {
    link: Rc<Link>,
    work: Option<Work>,
}

impl Running {
    fn is_for_clients(&self) -> bool {
        self.link.sponsor == Sponsor::Clients
    }
}

/// The last transaction of many connections.
#[derive(Default)]
struct Gathering {
    number: u32,
    began: Time,
    /// Its connections, but for some that have sent their next requests.
    awaited: Vec<SocketId>,
}

impl Gathering {
    /// Whether the next one may begin: this one has ended, or its clients have asked again. Begun at its replies, each transaction
    /// would carry only half of the busy clients.
    fn is_over(&mut self, now: Time, running: &BTreeMap<u32, Running>, order: &Order) -> bool {
        let open = running.values().filter(|other| other.is_for_clients() && !other.link.has_answered.get());
        let factor = 1 << open.skip(1).take(GATHERING_FACTOR_MAX.ilog2() as usize).count();
        let Some(last) = running.get(&self.number).filter(|_| now < self.began + GATHERING_MAX * factor)
        else {
            return true;
        };
        while last.link.has_answered.get()
            && self.awaited.pop_if(|socket| order.has_requests(*socket)).is_some()
        {}
        self.awaited.is_empty()
    }
}

/// The transactions of a shard.
pub(crate) struct CrossGroup {
    pub(crate) order: Order,
    /// On shard 0: the groups that have lately lacked a quorum, each with the reviews that are left to send it scripts.
    returning: BTreeMap<GroupId, u32>,

    coordinator: Rc<Coordinator>,
    running: BTreeMap<u32, Running>,
    last_number: u32,
    /// The number of the last step of a slot move.
    mover: u32,
    /// One that may write, and one of queries.
    last_shared: [Gathering; 2],
    /// Requests for the next turn, which have their place in the order already.
    requests: Requests<'static>,
    /// The next turn has work.
    pub(crate) has_more: bool,
    /// The age of a new transaction.
    wall_ms: u64,
    memory_bytes: u64,
}

impl CrossGroup {
    pub(crate) fn new(settings: &ShardSettings, ranges: Ranges, shared: &Arc<Shared>) -> CrossGroup {
        let own = [settings.seed, settings.directory.node.0.into(), settings.shard.into()];
        let seed = redis::hash::sip13(own.map(u64::to_le_bytes).as_flattened());
        let with_texts = Arc::clone(shared);
        let texts = Box::new(move |sha: &[u8; 40]| with_texts.script_texts().text(sha));
        let mut coordinator =
            Coordinator::new(ranges, seed, PIECE_BYTES.min(settings.entry_bytes_max), texts);
        coordinator.next_rank.set(Rank::first_of_shard(
            settings.directory.node,
            settings.shard,
            settings.boot,
        ));
        coordinator.fetches_ahead = settings.fetches_ahead;
        coordinator.receivers = Some(Arc::clone(&shared.audience) as _);
        let mut order = Order::default();
        order.is_loose = settings.options.pipeline_order == Some(false);
        CrossGroup {
            order,
            coordinator: Rc::new(coordinator),
            running: BTreeMap::new(),
            returning: BTreeMap::new(),
            last_number: 0,
            mover: 0,
            last_shared: Default::default(),
            requests: Vec::new(),
            has_more: false,
            wall_ms: 0,
            memory_bytes: settings.memory_bytes,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    /// Whether a transaction of its clients still holds locks.
    pub(crate) fn is_coordinating(&self) -> bool {
        self.running.values().any(Running::is_for_clients)
    }

    fn start(&mut self, id: TransactionId, sponsor: Sponsor, make: impl FnOnce(Rc<Link>) -> Transaction) {
        self.last_number = self.last_number.checked_add(1).unwrap_or(1);
        let link = Link::new(&self.coordinator, self.last_number, id, sponsor);
        let work = Some(Work::Waiting(make(Rc::clone(&link))));
        self.running.insert(self.last_number, Running { link, work });
    }

    fn carry(&mut self, items: Vec<Item>) {
        let timeout = LOCK_TIMEOUT + LOCK_TIMEOUT_EACH * u32::try_from(self.len()).unwrap_or(u32::MAX);
        self.start(TransactionId { age_ms: self.wall_ms, nonce: 0 }, Sponsor::Clients, |link| {
            Transaction::of(link, items, timeout)
        });
    }

    /// Recovers a transaction of which the leader of `group` has heard nothing for long.
    pub(crate) fn recover(
        &mut self,
        group: GroupId,
        id: TransactionId,
        groups: &[GroupId],
        is_committed: bool,
    ) {
        if groups.is_empty() {
            self.coordinator.tell(group, id, StepAction::Abort);
        } else if !self
            .running
            .values()
            .any(|running| !running.is_for_clients() && running.link.id.get() == id)
        {
            self.start(id, Sponsor::Cluster, |link| {
                Transaction::recovery(link, groups.to_vec(), is_committed)
            });
        }
    }

    /// Takes the moment of a backup.
    pub(crate) fn take_moment(&mut self, client: ClientId, to: ReplyTo) {
        self.start(TransactionId { age_ms: self.wall_ms, nonce: 0 }, Sponsor::Clients, |link| {
            Transaction::moment(link, client, to)
        });
    }

    /// Has new attempts and the backlogs go by other ranges.
    pub(crate) fn follow_ranges(&mut self, ranges: &Ranges) {
        self.coordinator.ranges.replace(ranges.clone());
        self.running.values().for_each(|running| running.link.is_due.set(true));
        self.order.check_all();
    }

    /// Begins the next step of the table's slot move, if this shard leads the group that gives the slots.
    pub(crate) fn drive_order(&mut self, host: &Host<'_>, level: net::level::Level) {
        self.coordinator.tuning.update(|tuning| Tuning { level, ..tuning });
        let table = host.table();
        let is_mover = table.order.as_ref().is_some_and(|order| host.leads(order.from));
        self.coordinator.moves_for.set(is_mover.then_some(table.version));
        if is_mover && !self.running.contains_key(&self.mover) {
            let id = TransactionId { age_ms: host.unix_ms().unwrap_or(self.wall_ms), nonce: 0 };
            self.start(id, Sponsor::Cluster, |link| Transaction::slot_move(link, Arc::clone(table)));
            self.mover = self.last_number;
        }
    }

    /// Lets a slot move go on that waits for its pace, and returns whether it has.
    fn pace_mover(&self, host: &mut Host<'_>) -> bool {
        let Some(Running { link, .. }) = self.running.get(&self.mover) else { return false };
        let goes_on = link.unpaced_bytes.get() > 0 && host.pace_slots(link.unpaced_bytes.get());
        if goes_on {
            link.unpaced_bytes.set(0);
            link.is_due.set(true);
        }
        goes_on
    }

    /// Ends the scripts that run, and counts them.
    pub(crate) fn kill_scripts(&mut self) -> u64 {
        let paused = self.running.values_mut().filter_map(|running| match &mut running.work {
            Some(Work::Paused(task)) => Some(task),
            _ => None,
        });
        paused.map(|task| u64::from(task.kill())).sum()
    }

    fn send(
        &mut self,
        (group, kind, version): (GroupId, Kind, RangeVersion),
        reply_to: ReplyTo,
        deadline: Time,
        bytes: Vec<u8>,
    ) {
        self.requests.push((
            RequestHead { version, ..RequestHead::new(group, kind, reply_to, deadline) },
            RequestBody::Owned(bytes),
        ));
    }
}

/// Gives an EXEC the slots of its watch, and keeps the writes of a client with NOLOOP apart from those of others.
pub(super) fn complete(connections: &Connections, item: &mut Item) {
    let Some(client) = connections.find(item.to.socket).map(|index| &connections[index]) else { return };
    if item.kind == Kind::Decide
        && let Some(watch) = client.watches.of_exec(item.to.reply)
    {
        item.watched.clone_from(&watch.slots);
    }
    if item.kind != Kind::Read
        && client.session.tracking.as_ref().is_some_and(|tracking| tracking.has_no_loop)
    {
        item.company = item.company.min(Company::Connection);
    }
}

impl Clients {
    /// Holds back those of a turn's requests that must wait, and puts those in front whose turn has come.
    pub(crate) fn order_requests(&mut self, requests: &mut Requests<'_>) {
        let orders_all = self.view.spans_groups();
        if orders_all || self.connections.table.version > 0 {
            self.cross_group.order.sort(requests, orders_all, |item| complete(&self.connections, item));
        }
        requests.splice(..0, self.cross_group.requests.drain(..));
    }

    /// Takes the answer to a step, or to a request that has its place in the order.
    pub(crate) fn on_ordered_answer(&mut self, to: Ticket, outcome: Outcome, bytes: Cow<'_, [u8]>) {
        if let Some(ticket) = StepId::of(to) {
            return match self.cross_group.running.get(&ticket.number) {
                Some(running) => running.link.hear(ticket, outcome, bytes.into_owned()),
                None => self.cross_group.coordinator.hear_late(ticket, &bytes),
            };
        }
        if !matches!(outcome, Outcome::Spans | Outcome::Outdated)
            || !self.retry(Ticket { is_ordered: true, ..to }, outcome, &bytes)
        {
            self.on_answer(Ticket { is_ordered: false, ..to }, outcome, bytes);
        }
        self.cross_group.order.on_answer(to.socket, outcome, self.connections.deadline());
    }

    /// Does the work that time makes due.
    pub(crate) fn review_transactions(&mut self, host: &Host<'_>) {
        let cross_group = &mut self.cross_group;
        if self.view.spans_groups() {
            cross_group.order.is_loose = !host.orders_pipelines();
        }
        cross_group.coordinator.now.set(self.connections.now);
        cross_group.running.values().for_each(|running| running.link.tick());
        cross_group.coordinator.forget_commits();
        self.connections.metrics().open_transactions.set(cross_group.len() as u64);
        // The only group has had a transaction for the moment of a backup, at most.
        let table = &self.connections.table;
        self.has_groups &= table.version > 0
            || table.ranges.has_several()
            || cross_group.len() + cross_group.order.len() + cross_group.requests.len() > 0;
    }

    /// Lets the transactions and the backlogs go on, as far as this turn's answers allow.
    pub(crate) fn advance_transactions(&mut self, host: &mut Host<'_>) {
        self.cross_group.coordinator.now.set(self.connections.now);
        self.cross_group.coordinator.has_caches.set(self.connections.metrics().tracking_clients.get() > 0);
        self.cross_group.has_more = false;
        self.cross_group.pace_mover(host);
        self.cross_group.wall_ms = host.unix_ms().unwrap_or(self.cross_group.wall_ms);
        self.run_transactions(host, 0);
        if !self.cross_group.order.ready.is_empty() {
            let first = self.cross_group.last_number.wrapping_add(1);
            self.advance_backlogs();
            self.run_transactions(host, first);
        }
        self.cross_group.has_more |= !self.cross_group.requests.is_empty();
        self.cross_group.has_more |= self.cross_group.pace_mover(host);
    }

    fn advance_backlogs(&mut self) {
        let (now, deadline, level) = (self.connections.now, self.connections.deadline(), self.view.level());
        let CrossGroup { coordinator, running, last_shared, memory_bytes, order, .. } = &mut self.cross_group;
        let limits = Limits::of_node(
            budget::reply_bytes_max(*memory_bytes, level),
            *memory_bytes,
            self.directory.placement.shards,
        );
        coordinator.tuning.set(Tuning {
            settings: self.view.setup().settings,
            level,
            limits,
            ..Tuning::default()
        });
        let may_begin = last_shared.each_mut().map(|last| last.is_over(now, running, order));
        let (mut shared, mut waiting) = ([Vec::new(), Vec::new()], Vec::new());
        for socket in std::mem::take(&mut self.cross_group.order.ready) {
            if !self.replan(socket) {
                continue;
            }
            let has_room = |is_query| {
                may_begin[usize::from(is_query)] && shared[usize::from(is_query)].len() < REQUESTS_MAX
            };
            let Some(next) =
                self.cross_group.order.next(socket, (now, deadline), &self.view.ranges, has_room)
            else {
                waiting.push(socket);
                continue;
            };
            match next {
                Next::Plain(items) => items.into_iter().for_each(|item| {
                    self.cross_group.send(
                        (item.group, item.kind, item.version),
                        reply_to(item.to),
                        item.deadline,
                        item.bytes,
                    );
                }),
                Next::Late(items) => (items.into_iter().filter(|item| item.to.is_awaited()))
                    .for_each(|item| self.on_ordered_answer(item.to, Outcome::Refused, Cow::default())),
                Next::Carried(items, Company::Any) => {
                    shared[usize::from(items.iter().all(Item::is_query))].extend(items)
                }
                Next::Carried(items, _) => self.cross_group.carry(items),
            }
        }
        self.cross_group.has_more |= !self.cross_group.order.ready.is_empty();
        self.cross_group.order.ready.splice(..0, waiting);
        for (kind, items) in shared.into_iter().enumerate().filter(|(_, items)| !items.is_empty()) {
            let mut awaited: Vec<_> = items.iter().map(|item| item.to.socket).collect();
            awaited.dedup();
            self.cross_group.carry(items);
            self.cross_group.last_shared[kind] =
                Gathering { number: self.cross_group.last_number, began: now, awaited };
        }
    }

    /// Runs the transactions that are due, from a number on, and carries out their outputs.
    fn run_transactions(&mut self, host: &mut Host<'_>, first: u32) {
        let (CrossGroup { running, has_more, coordinator, .. }, metrics) =
            (&mut self.cross_group, self.connections.metrics());
        running.retain(|number, Running { link, work }| {
            let is_working = |work: &Work| matches!(work, Work::Paused(_)) && !link.is_blocked.get();
            let is_due = |work: &mut Work| *number >= first && (is_working(work) || link.is_due.take());
            let mut task = match work.take_if(is_due) {
                None => return true,
                Some(Work::Paused(task)) => task,
                Some(Work::Waiting(transaction)) => host.pulse().task(|| transaction.advance()),
            };
            *work = match task.resume() {
                None => Some(Work::Paused(task)),
                Some(rest) => rest.map(Work::Waiting),
            };
            *has_more |= work.as_ref().is_some_and(is_working) || link.is_due.get();
            let ended = match link.sponsor {
                Sponsor::Clients => &metrics.transactions_total,
                Sponsor::Cluster => &metrics.transactions_recovered_total,
            };
            ended.add(u64::from(work.is_none() && link.has_answered.get()));
            work.is_some()
        });
        coordinator
            .outputs
            .take()
            .into_iter()
            .for_each(|output| self.carry_out_for_transaction(host, output));
    }

    fn carry_out_for_transaction(&mut self, host: &mut Host<'_>, output: Output) {
        let (metrics, deadline) = (self.connections.metrics(), self.connections.deadline());
        match output {
            Output::Step(ticket, kind, version, bytes) => {
                self.cross_group.send((ticket.group, kind, version), ticket.reply_to(), deadline, bytes);
            }
            Output::Store(request) => {
                self.store_requests.push_back(StoreRequest::Files(request));
                self.cross_group.has_more = true;
            }
            Output::Reply(to, bytes) => {
                host.answer(to, &bytes);
                self.cross_group.has_more = true;
            }
            Output::Answer(to, outcome, bytes) => {
                metrics.transaction_requests_total.add(1);
                if outcome == Outcome::Done {
                    self.cross_group.coordinator.patient_until.set(deadline);
                }
                self.on_ordered_answer(to, outcome, Cow::Owned(bytes));
            }
            Output::Back(item) => {
                let socket = item.to.socket;
                self.cross_group.order.retry(item, None);
                self.cross_group.order.on_answer(socket, Outcome::Spans, deadline);
                self.cross_group.has_more = true;
            }
            Output::Published(bytes) => {
                self.messaging.queue(Broadcast::decode(&bytes).map(|what| (what, ReplyTo::Nobody)))
            }
            Output::Calls(calls) => self.calls.add(&calls),
            Output::Retried => metrics.transaction_retries_total.add(1),
        }
    }
}

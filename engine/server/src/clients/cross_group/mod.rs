//! The [transactions](crate::transactions) that a shard coordinates for its clients, or recovers for its leaders.
//!
//! One transaction carries the waiting requests of many connections, so its steps are paid once for all of them. It runs as a task,
//! because it may run scripts.

pub(super) mod order;
pub(super) mod regrouping;
pub(super) mod sampling;
mod sharing;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use net::ranges::RangeVersion;
use raft::{GroupId, Time};
use redis::channels::Rank;
use redis::notice::Tuning;
use redis::{Broadcast, ClusterView, Limits, Ranges};

use crate::clients::Clients;
use crate::clients::bodies::{RequestBody, Requests};
use crate::clients::connection::table::Connections;
use crate::clients::front::Message;
use crate::clients::shared::Shared;
use crate::transactions::{Carrier, Company, Context, Item, Keys, Output};
use node::moves::Driver;
use node::options::budget;
use node::request::files::ClientId;
use node::request::{Kind, Outcome, ReplyTo, RequestHead, Sponsor, Ticket};
use node::shard::front::{Host, StoreRequest};
use node::shard::settings::ShardSettings;
use node::transactions::{Coordinator, Outgoing, StepId, Transactions};
use order::{Next, Order, reply_to};
use sharing::{Connection, Gathering, Handed, REQUESTS_MAX, WRITING_SHARD, can_be_handed};

/// The most bytes of a body that travels in its Prepare.
const PIECE_BYTES: usize = 2 << 20;

/// How long a transaction waits for a lock before it lets go of its others, and how much longer for each one beside it.
const LOCK_TIMEOUT: Duration = Duration::from_millis(200);
const LOCK_TIMEOUT_EACH: Duration = Duration::from_millis(20);

/// The shared transaction that a connection's requests join.
#[derive(Clone, Copy)]
enum Joined {
    /// This shard's own that may write.
    Writes,
    Queries,
    /// That of all shards, which the [`WRITING_SHARD`] carries.
    Common,
}

/// The transactions of a shard.
pub(crate) struct CrossGroup {
    pub(crate) order: Order,
    /// On shard 0: the groups that have lately lacked a quorum, each with the reviews that are left to send it scripts.
    returning: BTreeMap<GroupId, u32>,

    pub(crate) transactions: Transactions,
    context: Rc<Context>,
    mover: Driver,
    /// One for each [`Joined`].
    last_shared: [Gathering; 3],
    handed: Handed,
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
        let coordinator = Coordinator::new(ranges, seed, PIECE_BYTES.min(settings.entry_bytes_max));
        let mut context = Context::new(texts);
        context.next_rank.set(Rank::first_of_shard(settings.directory.node, settings.shard, settings.boot));
        context.fetches_ahead = settings.fetches_ahead;
        context.receivers = Some(Arc::clone(&shared.audience) as _);
        let mut order = Order::default();
        order.is_loose = settings.options.pipeline_order == Some(false);
        CrossGroup {
            order,
            transactions: Transactions::new(coordinator),
            context: Rc::new(context),
            mover: Driver::default(),
            returning: BTreeMap::new(),
            last_shared: Default::default(),
            handed: Handed::default(),
            requests: Vec::new(),
            has_more: false,
            wall_ms: 0,
            memory_bytes: settings.memory_bytes,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.transactions.count() + self.handed.len().min(1)
    }

    /// Whether some requests could go on, or wait for the next shared transaction.
    fn has_waiting(&self) -> bool {
        !self.order.ready.is_empty() || self.handed.len() > 0
    }

    /// Whether a transaction of its clients still holds locks, or is still to begin.
    pub(crate) fn is_coordinating(&self) -> bool {
        self.transactions.of_clients().next().is_some() || self.handed.len() > 0
    }

    /// Begins a transaction for some requests.
    fn carry(&mut self, items: Vec<Item>) {
        let timeout = LOCK_TIMEOUT + LOCK_TIMEOUT_EACH * u32::try_from(self.len()).unwrap_or(u32::MAX);
        self.transactions.start(self.wall_ms, Sponsor::Clients, |link| {
            Carrier::new(link, &self.context).carry(items, timeout)
        });
    }

    /// Takes the moment of a backup.
    pub(crate) fn take_moment(&mut self, client: ClientId, to: ReplyTo) {
        self.transactions.start(self.wall_ms, Sponsor::Clients, |link| {
            Carrier::new(link, &self.context).take_moment(client, to)
        });
    }

    /// Has new attempts and the backlogs go by other ranges.
    pub(crate) fn follow_ranges(&mut self, ranges: &Ranges) {
        self.transactions.follow_ranges(ranges);
        self.order.check_all();
    }

    /// Begins the next step of the table's slot move, if this shard leads the group that gives the slots.
    pub(crate) fn drive_order(&mut self, host: &Host<'_>, level: net::level::Level) {
        self.context.tuning.update(|tuning| Tuning { level, ..tuning });
        let leads = host.table().order.as_ref().is_some_and(|order| host.leads(order.from));
        let age_ms = leads.then(|| host.unix_ms()).flatten().unwrap_or(self.wall_ms);
        self.mover.follow(
            &mut self.transactions,
            host.directory(),
            (host.table(), leads),
            (level, age_ms),
            Keys,
        );
    }

    /// Lets a slot move go on that waits for its pace, and returns whether it has.
    fn pace_mover(&self, host: &mut Host<'_>) -> bool {
        self.mover.pace(&self.transactions, |bytes| host.pace_slots(bytes))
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
            return self.cross_group.transactions.hear(ticket, outcome, bytes);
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
        cross_group.transactions.coordinator.now.set(self.connections.now);
        cross_group.transactions.tick();
        self.connections.metrics().open_transactions.set(cross_group.len() as u64);
        // The only group has had a transaction for the moment of a backup, at most.
        let table = &self.connections.table;
        self.has_groups &= table.version > 0
            || table.ranges.has_several()
            || cross_group.len() + cross_group.order.len() + cross_group.requests.len() > 0;
    }

    /// Lets the transactions and the backlogs go on, as far as this turn's answers allow.
    pub(crate) fn advance_transactions(&mut self, host: &mut Host<'_>) {
        self.cross_group.transactions.coordinator.now.set(self.connections.now);
        self.cross_group.context.has_caches.set(self.connections.metrics().tracking_clients.get() > 0);
        self.cross_group.has_more = false;
        self.cross_group.pace_mover(host);
        self.cross_group.wall_ms = host.unix_ms().unwrap_or(self.cross_group.wall_ms);
        self.run_transactions(host, 0);
        if self.cross_group.has_waiting() {
            let first = self.cross_group.transactions.next_number();
            self.advance_backlogs(host);
            self.run_transactions(host, first);
        }
        self.cross_group.has_more |= !self.cross_group.requests.is_empty();
        self.cross_group.has_more |= self.cross_group.pace_mover(host);
    }

    /// Gives the transactions this shard's present settings and limits.
    fn tune_transactions(&self) {
        let (level, memory_bytes) = (self.view.level(), self.cross_group.memory_bytes);
        let reply_bytes = budget::reply_bytes_max(memory_bytes, level);
        let limits = Limits::of_node(reply_bytes, memory_bytes, self.directory.placement.shards);
        let settings = self.view.setup().settings;
        self.cross_group.context.tuning.set(Tuning { settings, level, limits, ..Tuning::default() });
    }

    fn advance_backlogs(&mut self, host: &mut Host<'_>) {
        self.tune_transactions();
        let (now, deadline) = (self.connections.now, self.connections.deadline());
        let CrossGroup { context, transactions, last_shared, order, handed, .. } = &mut self.cross_group;
        let is_back = |connection: Connection| match connection {
            (None, socket) => order.has_requests(socket),
            _ => handed.has(connection),
        };
        let begins = last_shared.each_mut().map(|last| last.next_begin(transactions, is_back));
        // A client that caches keys needs its replies behind the Commits, and only its own shard knows that.
        let hands = self.directory.placement.shards > 1 && !context.has_caches.get();
        let carries_common = self.shard == WRITING_SHARD;
        let joined = |items: &[Item]| match items.iter().all(Item::is_query) {
            true => Joined::Queries,
            false if hands && can_be_handed(items) => Joined::Common,
            false => Joined::Writes,
        };
        let (mut shared, mut waiting) = (<[Vec<Item>; 3]>::default(), Vec::new());
        // Half of a transaction is kept for this shard's own connections, and half for those of the others.
        let common_begins = now >= begins[Joined::Common as usize];
        if common_begins {
            handed.move_into(&mut shared[Joined::Common as usize], REQUESTS_MAX / 2, now);
        }
        for socket in std::mem::take(&mut self.cross_group.order.ready) {
            if !self.replan(socket) {
                continue;
            }
            let has_room = |items: &[Item]| match joined(items) {
                Joined::Common if !carries_common => true,
                own => now >= begins[own as usize] && shared[own as usize].len() < REQUESTS_MAX,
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
                Next::Carried(items, Company::Any) => shared[joined(&items) as usize].extend(items),
                Next::Carried(items, _) => self.cross_group.carry(items),
            }
        }
        self.cross_group.has_more |= !self.cross_group.order.ready.is_empty();
        self.cross_group.order.ready.splice(..0, waiting);
        let common = &mut shared[Joined::Common as usize];
        if common_begins {
            self.cross_group.handed.move_into(common, REQUESTS_MAX, now);
        }
        if !carries_common && !common.is_empty() {
            runtime::mark!("pipeline.handed");
            common.iter_mut().for_each(|item| item.to.origin = Some(self.shard));
            host.send(WRITING_SHARD, Message::Handed(std::mem::take(common)));
        }
        for (kind, items) in shared.into_iter().enumerate().filter(|(_, items)| !items.is_empty()) {
            self.cross_group.last_shared[kind] =
                Gathering::new(self.cross_group.transactions.next_number(), now, &items);
            self.cross_group.carry(items);
        }
        if self.cross_group.has_waiting() {
            begins.into_iter().filter(|begin| *begin > now).for_each(|begin| host.wake_by(begin));
        }
    }

    /// Takes requests that another shard has handed over.
    pub(crate) fn take_handed(&mut self, items: Vec<Item>) {
        self.has_groups = true;
        self.cross_group.handed.add(self.connections.now, items);
    }

    /// Runs the transactions that are due, from a number on, and carries out their outputs.
    fn run_transactions(&mut self, host: &mut Host<'_>, first: u32) {
        let (cross_group, metrics) = (&mut self.cross_group, self.connections.metrics());
        cross_group.has_more |= cross_group.transactions.advance(host.pulse(), first, |link| {
            let ended = match link.sponsor {
                Sponsor::Clients => &metrics.transactions_total,
                Sponsor::Cluster => &metrics.transactions_recovered_total,
            };
            ended.add(link.has_answered.get().into());
        });
        for Outgoing { id, kind, version, bytes } in cross_group.transactions.coordinator.take_outgoing() {
            cross_group.send((id.group, kind, version), id.reply_to(), self.connections.deadline(), bytes);
        }
        for last in &mut cross_group.last_shared {
            last.follow(self.connections.now, &cross_group.transactions);
        }
        let outputs = cross_group.context.outputs.take();
        self.carry_out_for_transactions(host, outputs);
    }

    /// Carries out the outputs of transactions. Those for the requests of other shards go there.
    pub(crate) fn carry_out_for_transactions(&mut self, host: &mut Host<'_>, outputs: Vec<Output>) {
        let mut of_others = BTreeMap::<u16, Vec<Output>>::new();
        for mut output in outputs {
            if let Output::Answer(_, Outcome::Done, _) = output {
                self.cross_group.context.patient_until.set(self.connections.deadline());
            }
            match output.ticket_mut().and_then(|to| to.origin.take()) {
                Some(shard) => of_others.entry(shard).or_default().push(output),
                None => self.carry_out_for_transaction(host, output),
            }
        }
        of_others.into_iter().for_each(|(shard, outputs)| host.send(shard, Message::Carried(outputs)));
    }

    fn carry_out_for_transaction(&mut self, host: &mut Host<'_>, output: Output) {
        let (metrics, deadline) = (self.connections.metrics(), self.connections.deadline());
        match output {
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

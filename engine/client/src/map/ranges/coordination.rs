//! What the front of a shard does for a growing map: it runs transactions over ranges, drives moves, and ends leases.

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use machine::call::Outcome;
use machine::call::request::Request;
use machine::number_of;
use node::members::Table;
use node::moves::{Driver, MapKeys, adopt};
use node::ordered::Chores;
use node::request::files::{ClientId, FilesRequest};
use node::request::{ReplyTo, RequestHead, Sponsor};
use node::shard::front::Host;
use node::shard::settings::ShardSettings;
use node::transactions::{Coordinator, Outgoing, Stale, StepId, Transactions, moment};
use raft::{GroupId, Time};

use super::attempts::{Attempts, Context, encoded};
use super::gathering::{Call, Gathering};
use super::routes::{Ask, HOME, Route, Routes};
use super::spread::FITTING;
use crate::map::machine::MapMachine;

/// A longer body of a Prepare travels in pieces.
const PIECE_BYTES: usize = 2 << 20;

/// The transactions of one shard.
pub struct Coordination {
    transactions: Transactions,
    context: Rc<Context>,
    gathering: Gathering,
    mover: Driver,
    entry_bytes_max: usize,
    /// The time that a request may take.
    deadline: Duration,
    /// The home may have leases that have ended, and the number of the last transaction for them.
    has_ended_leases: Rc<Cell<bool>>,
    sweeper: u32,
    /// The number of the last transaction for a spread map.
    adopter: u32,
    has_more: bool,
}

fn routes_of(table: &Table) -> Option<Routes> {
    let route = |(group, first): (_, &[u8])| {
        (first.to_vec().into(), Route::new(group, table.ranges.version(group).0))
    };
    let mut all = table.key_ranges().map(route);
    Some(Routes { version: table.version, home: all.next()?.1, later: all.collect() })
}

impl Coordination {
    /// That of a shard that starts.
    pub fn new(settings: &ShardSettings) -> Coordination {
        let (table, own) = (
            settings.directory.table(),
            [settings.seed, settings.directory.node.0.into(), settings.shard.into()],
        );
        let seed = number_of(own.map(u64::to_le_bytes).as_flattened());
        let coordinator =
            Coordinator::new(table.ranges.clone(), seed, PIECE_BYTES.min(settings.entry_bytes_max));
        Coordination {
            transactions: Transactions::new(coordinator),
            context: Rc::new(Context { routes: routes_of(&table).map(Rc::new).into(), ..Context::default() }),
            gathering: Gathering::default(),
            mover: Driver::default(),
            entry_bytes_max: settings.entry_bytes_max,
            deadline: settings.options.deadline,
            has_ended_leases: Rc::new(Cell::new(true)),
            sweeper: 0,
            adopter: 0,
            has_more: false,
        }
    }

    /// A turn begins.
    pub fn begin_turn(&self, now: Time) {
        self.transactions.coordinator.now.set(now);
    }

    /// The time until which a request that comes now gets attempts.
    fn until(&self) -> Time {
        self.transactions.coordinator.now.get() + 2 * self.deadline
    }

    fn start<F: Future<Output = ()> + 'static>(
        &mut self,
        sponsor: Sponsor,
        work: impl FnOnce(Attempts) -> F,
    ) -> u32 {
        let (context, until) = (Rc::clone(&self.context), self.until());
        self.has_more = true;
        self.transactions
            .start(context.wall_ms.get(), sponsor, |link| work(Attempts { link, context, until }))
    }

    /// Takes a request that is for no single range. False: it is unknown.
    pub fn ask(&mut self, request: &[u8], to: ReplyTo) -> bool {
        match (Ask::decode(request), Request::<MapMachine>::decode(request)) {
            (Some(Ask::Routes), _) => {
                let routes = self.context.routes.borrow().clone().unwrap_or_default();
                self.context.replies.borrow_mut().push((to, Ok(encoded(0, &*routes))));
                self.has_more = true;
            }
            (Some(Ask::Cut(spans, reads)), _) => {
                _ = self.start(Sponsor::Clients, |own| own.cut(spans, reads, to))
            }
            (_, Request::Command(commit, id)) => {
                let id = id.map(|(id, sequence)| (id.to_vec(), sequence));
                let call = Call { commit, id, to, until: self.until() };
                self.gathering.add(call, request.len(), self.context.routes.borrow().as_deref());
                self.has_more = true;
            }
            _ => return false,
        }
        true
    }

    /// Has all ranges saved at one moment, and their files kept for a client.
    pub fn take_moment(&mut self, client: ClientId, to: ReplyTo) {
        self.start(Sponsor::Clients, async move |Attempts { link, context, .. }| {
            let to_store = &|request| context.for_store.borrow_mut().push_back(request);
            let reply = moment::take(&moment::Taker { link: &link, client, to_store, lone_read: None }).await;
            context.replies.borrow_mut().push((to, Ok(reply)));
        });
    }

    /// The next request of a moment for this node's store.
    pub fn take_store_request(&self) -> Option<FilesRequest> {
        self.context.for_store.borrow_mut().pop_front()
    }

    /// Takes the answer to a step.
    pub fn hear(&mut self, id: StepId, outcome: Outcome, bytes: Cow<'_, [u8]>) {
        self.transactions.hear(id, outcome, bytes);
        self.has_more = true;
    }

    /// Takes the work that the leader of a range has left.
    pub fn handle_chores(&mut self, host: &Host<'_>, group: GroupId, Chores { stale, has_own }: Chores) {
        for Stale { id, mut groups, is_committed } in stale {
            // A retired group has had every commit, and answers no more.
            groups.retain(|other| !is_committed || !host.table().is_retired(*other));
            self.transactions.recover(group, Stale { id, groups, is_committed });
        }
        self.has_ended_leases.set(self.has_ended_leases.get() || has_own);
        self.sweep(host);
        self.has_more = true;
    }

    /// Puts the shard's table in force, and goes on with its move.
    pub fn follow_table(&mut self, host: &Host<'_>) {
        let table = host.table();
        if let Some(stated) = &table.stated
            && host.leads(HOME)
            && self.transactions.link(self.adopter).is_none()
        {
            self.read_clock(host);
            let stated = stated.clone();
            self.adopter =
                self.start(Sponsor::Cluster, async move |own| adopt(&own.link, &stated, FITTING).await);
        }
        if table.bounds.is_none() {
            return;
        }
        if self.context.routes.borrow().as_ref().is_none_or(|routes| routes.version < table.version) {
            self.context.routes.replace(routes_of(table).map(Rc::new));
            self.transactions.follow_ranges(&table.ranges);
        }
        self.read_clock(host);
        let (leads, directory) =
            (table.order.as_ref().is_some_and(|order| host.leads(order.from)), host.directory());
        let now = (directory.level(), self.context.wall_ms.get());
        let cargo = MapKeys { entry_bytes_max: self.entry_bytes_max };
        self.mover.follow(&mut self.transactions, directory, (table, leads), now, cargo);
        self.has_more |= self.transactions.count() > 0;
    }

    /// Does the work that time makes due.
    pub fn review(&mut self, host: &Host<'_>) {
        if host.table().bounds.is_some() || host.table().stated.is_some() {
            self.transactions.tick();
            self.gathering.end_turns();
            self.follow_table(host);
            self.sweep(host);
            self.has_more = true;
        }
    }

    fn read_clock(&self, host: &Host<'_>) {
        self.context.wall_ms.set(host.unix_ms().unwrap_or(self.context.wall_ms.get()));
    }

    /// Begins to delete the keys of ended leases, if this shard leads the home.
    fn sweep(&mut self, host: &Host<'_>) {
        if !host.leads(HOME) || host.table().bounds.is_none() {
            self.has_ended_leases.set(true);
        } else if self.transactions.link(self.sweeper).is_none() && self.has_ended_leases.take() {
            let has_more = Rc::clone(&self.has_ended_leases);
            self.sweeper = self.start(Sponsor::Cluster, async move |own| {
                if !own.sweep().await {
                    has_more.set(true);
                }
            });
        }
    }

    /// Begins the transactions of the commands that are due, and returns whether there were any.
    fn start_batches(&mut self) -> bool {
        let due = self.gathering.take_due();
        let has_any = !due.is_empty();
        for batch in due {
            let (retries, until) = (Rc::clone(&self.gathering.ready), batch.calls[0].until);
            self.start(Sponsor::Clients, async move |own| {
                Attempts { until, ..own }.commit(batch, &retries).await
            });
        }
        has_any
    }

    /// Lets the transactions go on, and adds their requests to those of the next turn.
    pub fn advance(&mut self, host: &mut Host<'_>, requests: &mut Vec<(RequestHead, Vec<u8>)>) {
        if !std::mem::take(&mut self.has_more) && self.transactions.count() == 0 {
            return;
        }
        self.read_clock(host);
        self.mover.pace(&self.transactions, |bytes| host.pace_slots(bytes));
        self.has_more |= self.transactions.advance(host.pulse(), 0, |_| ());
        let first = self.transactions.next_number();
        if self.start_batches() {
            self.has_more |= self.transactions.advance(host.pulse(), first, |_| ());
        }
        self.has_more |= self.mover.pace(&self.transactions, |bytes| host.pace_slots(bytes));
        let coordinator = &self.transactions.coordinator;
        for Outgoing { id, kind, version, bytes } in coordinator.take_outgoing() {
            let head = RequestHead::new(id.group, kind, id.reply_to(), coordinator.now.get() + self.deadline);
            requests.push((RequestHead { version, ..head }, bytes));
        }
        for (to, reply) in self.context.replies.take() {
            match reply {
                Ok(bytes) => host.answer(to, &bytes),
                Err(outcome) => host.fail(to, outcome),
            }
            self.has_more = true;
        }
    }

    /// Whether the next turn has work for it.
    pub fn has_more(&self) -> bool {
        self.has_more || !self.context.for_store.borrow().is_empty()
    }

    /// Whether a caller waits for a transaction.
    pub fn owes_answers(&self) -> bool {
        self.transactions.of_clients().next().is_some() || !self.gathering.is_empty()
    }
}

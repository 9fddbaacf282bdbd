//! A shard: one core's groups, log, peers and clients, stepped one turn at a time. Synchronous: it never
//! awaits, and everything it knows of time, disk and network came in as a value.

mod accepted;
#[cfg(test)]
mod alone;
mod answers;
mod applying;
mod background;
mod backlog;
mod blocks;
mod broadcasts;
mod callers;
mod clients;
mod clocks;
mod control;
mod deciding;
mod deliver;
mod demand;
mod dispatch;
mod driver;
mod events;
mod evicting;
mod forming;
mod frames;
mod gathering;
mod heal;
mod hearing;
mod io;
mod leading;
mod leases;
mod left_reads;
mod levels;
mod links;
mod liveness;
mod loads;
#[cfg(feature = "simulation")]
pub(crate) mod looks;
mod machine;
mod membership;
mod message;
mod milestones;
mod neighbours;
mod no_ops;
mod notices;
mod opening;
mod outbox;
mod peers;
mod reads;
mod receives;
mod replica;
pub(crate) mod request;
mod restore;
mod routing;
mod save_plan;
mod save_rate;
mod saves;
mod sends;
mod settings;
mod skipping;
mod stopped;
mod stopping;
mod ticking;
mod timers;
mod transfers;
mod waiters;
mod waiting;

use std::rc::Rc;
use std::sync::Arc;

use raft::Time;
use raftlog::{BatchSeq, Log, RecoveredGroup};
use runtime::{Buffer, Disk};
use snapshot::{Loader, Pause};

pub(crate) use control::{Handover, OLDER_LEADER, answers_request, raise_request, transfer_request};
pub(crate) use driver::{ShardStart, now, run};
pub use io::{Action, ClientData, Dialer, Input};
pub(crate) use message::{CallAnswer, ShardMessage};
pub(crate) use settings::{ELECTION_TIMEOUT_MIN, ShardSettings, SharedDataDir};
pub(crate) use {opening::Places, request::Kind, request::Outcome, restore::ServingLimits};

#[cfg(any(feature = "simulation", feature = "fuzzing"))]
pub(crate) use opening::open;
#[cfg(feature = "fuzzing")]
pub(crate) use {forming::restored, frames::open_frame};

use answers::Answers;
use background::{Background, Backgrounds};
use clients::Clients;
use clocks::WallClock;
use dispatch::Buckets;
use links::Links;
use liveness::BatchClock;
use loads::Loads;
use machine::Machine;
use replica::Replica;
use request::{RequestBody, Requests};
use routing::Route;
use ticking::Watched;
use timers::Timers;

use crate::directory::Directory;
use crate::fatal::Fatal;
use crate::metrics::PerSecond;
use crate::state_machine::Factory;

/// One shard of one node.
pub(crate) struct Shard<D: Disk> {
    now: Time,
    shard: u16,
    settings: ShardSettings,
    raft_settings: Rc<raft::Settings>,
    directory: Arc<Directory>,
    factory: Factory,
    pub(crate) log: Log<D>,
    disk: D,
    background: Backgrounds<D>,
    /// What recovery found, until the cluster's record says that the groups may start.
    recovered: Option<Vec<(RecoveredGroup, Machine)>>,
    pub(crate) replicas: Vec<Replica>,
    /// Requests that came before the cluster had formed.
    unstarted: Route,
    /// Replicas with something to do before this turn ends.
    dirty: Vec<usize>,
    durable: BatchSeq,
    /// How long batches have been under way.
    batches: BatchClock,
    gathering: gathering::Gathering,
    links: Links,
    /// On shard 0: the cluster's forming.
    former: Option<net::forming::Former>,
    /// On shard 0: the record that the disk has no room for yet.
    unstored: Option<forming::Unstored>,
    /// Those the cluster formed with.
    founders: Vec<net::forming::Tombstone>,
    clients: Clients,
    mesh: deliver::Mesh,
    calls: deliver::Calls,
    answers: Answers,
    buckets: Buckets,
    loads: Loads,
    blocks: blocks::Blocks,
    saves: saves::Saves<D>,
    transfers: transfers::Transfers<D>,
    preferences: leading::Preferences,
    demand: demand::Demand,
    backlog: backlog::Backlog,
    membership: membership::Membership,
    waiting: waiting::Waiting,
    slices: Vec<Buffer>,
    timers: Timers,
    watched: Watched,
    next_beat: Time,
    /// Replicas of this start that stopped for a contradiction.
    faults: u64,
    /// Reads the clock, within a turn.
    clock: Rc<dyn Fn() -> Time>,
    clocks: clocks::Clocks,
    broadcasts: broadcasts::Broadcasts,
    /// Replicas that are to be told the time again.
    late: Vec<usize>,
    /// Replicas that have answered reads by lease in this turn.
    leased: Vec<usize>,
    more: bool,
    /// Some requests were held because the log or a link had no room for them.
    lacked_room: bool,
    command_rate: PerSecond,
    /// When it started, or the cluster formed.
    began: Time,
    /// How far its stop has come.
    stopping: Option<stopping::Stop>,
    stopped: bool,
    /// Why the node cannot go on.
    ended: Option<Fatal>,
    /// Who was looked after in this turn, for the simulator.
    #[cfg(feature = "simulation")]
    pub(crate) touched: Vec<raft::GroupId>,
    /// What the driver does at the sockets after this turn.
    pub(crate) actions: Vec<Action>,
}

/// What a shard has on disk, opened and read.
pub(crate) struct Opened<D: Disk> {
    pub(crate) log: Log<D>,
    pub(crate) disk: D,
    pub(crate) loader: Loader<D>,
    /// Peers have what is damaged here.
    pub(crate) heals: bool,
    /// What the log knows of each group, with the state of its snapshot.
    pub(crate) groups: Vec<(RecoveredGroup, Machine)>,
    /// What its log could not read, for the checks.
    #[cfg(feature = "simulation")]
    pub(crate) losses: Vec<raftlog::Loss>,
}

impl<D: Disk> Shard<D> {
    /// A shard over its recovered log. Its groups start when the cluster's record is known.
    pub(crate) fn new(
        now: Time,
        settings: ShardSettings,
        factory: Factory,
        opened: Opened<D>,
        wake: Rc<dyn Fn()>,
        pause: Pause,
        (clock, wall_ms): (Rc<dyn Fn() -> Time>, WallClock),
    ) -> Shard<D> {
        let Opened { mut log, disk, mut loader, heals, groups, .. } = opened;
        log.note_time(now);
        let directory = Arc::clone(&settings.directory);
        loader.pause = pause;
        let saves = saves::Saves::new(now, &settings, loader, &log);
        let mut shard = Shard {
            now,
            shard: settings.shard,
            raft_settings: Rc::new(settings.raft()),
            links: Links::new(&settings),
            former: None,
            unstored: None,
            founders: Vec::new(),
            clients: Clients::new(&settings),
            directory,
            factory,
            durable: log.building(),
            batches: BatchClock::new(log.building()),
            gathering: gathering::Gathering::default(),
            log,
            disk,
            background: Backgrounds::new(wake),
            recovered: Some(groups),
            replicas: Vec::new(),
            unstarted: Route::default(),
            dirty: Vec::new(),
            mesh: deliver::Mesh::default(),
            calls: deliver::Calls::default(),
            answers: Answers::new(saves.loader.cache.lookups().clone()),
            buckets: Buckets::default(),
            loads: Loads::default(),
            blocks: blocks::Blocks::new(now, heals),
            saves,
            transfers: transfers::Transfers::new(now, &settings),
            preferences: leading::Preferences::default(),
            demand: demand::Demand::default(),
            backlog: backlog::Backlog::default(),
            membership: membership::Membership::default(),
            waiting: waiting::Waiting::default(),
            slices: Vec::new(),
            timers: Timers::default(),
            watched: Watched::default(),
            next_beat: now,
            faults: 0,
            clock,
            clocks: clocks::Clocks::new(wall_ms),
            broadcasts: broadcasts::Broadcasts::default(),
            late: Vec::new(),
            leased: Vec::new(),
            more: false,
            lacked_room: false,
            command_rate: PerSecond::default(),
            began: now,
            stopping: None,
            stopped: false,
            ended: None,
            #[cfg(feature = "simulation")]
            touched: Vec::new(),
            actions: Vec::new(),
            settings,
        };
        shard.start_if_formed();
        shard
    }

    /// One turn: everything that arrived, then everything that follows from it.
    ///
    /// # Errors
    /// [`Fatal`]: the log failed, or this node is no member any more. It must end; nothing after the last durable batch was
    /// acknowledged.
    pub(crate) fn turn(
        &mut self,
        now: Time,
        inputs: &mut Vec<Input>,
        messages: &mut Vec<ShardMessage>,
    ) -> Result<(), Fatal> {
        self.now = now;
        self.more = false;
        self.clients.set_time(now);
        self.log.note_time(now);
        self.take_durable()?;
        self.take_loaded();
        self.take_finished();
        let hears_clients = self.saves.hearing.hears(now) && !self.awaits_level();
        self.take_inputs(inputs, hears_clients);
        self.look_for_room();
        let arrivals = if hears_clients { self.clients.take_arrivals() } else { Vec::new() };
        let owned = self.take_messages(messages);
        let mut requests = Requests::default();
        for request in &owned {
            requests.push(request.head, RequestBody::Bytes(&request.bytes));
        }
        let serves = !arrivals.is_empty() || !owned.is_empty();
        let parsed = self.clients.parse(&arrivals);
        let quoted = parsed.quoted();
        self.clients.plan(self.now, &parsed, &quoted, &mut requests);
        self.dispatch(&requests);
        drop(requests);
        owned.into_iter().for_each(|request| self.calls.give_back(request));
        drop(quoted);
        let used = parsed.into_used();
        self.clients.keep_unparsed(arrivals, &used);
        self.tell_time_again();
        self.take_asked();
        self.ask_all_clients();
        self.broadcast_all();
        self.tick();
        self.pace_saves(serves);
        self.advance_saves();
        self.drive_transfers();
        self.settle();
        if let Some(fatal) = self.ended.take() {
            return Err(fatal);
        }
        self.log.note_time((self.clock)());
        self.submit_batch();
        self.prepare_segments();
        self.apply();
        self.publish_members();
        self.check_leases();
        self.load_blocks();
        self.check_served()?;
        self.deliver_answers();
        self.flush();
        Ok(())
    }

    /// Reads the events of the cores that changed and moves what they want durable into the batch.
    fn settle(&mut self) {
        let mut at = 0;
        while at < self.dirty.len() {
            let number = self.dirty[at];
            at += 1;
            self.take_events(number);
            self.retry_held(number);
            let wrote = self.replicas[number].collect_write(&mut self.log);
            self.watch(number, wrote);
        }
    }

    /// Builds a frame for every link that can take one and sends what clients are owed.
    fn flush(&mut self) {
        self.links.flush(self.now, self.durable, &mut self.replicas, &self.log, &mut self.loads);
        self.follow_links();
        self.clients.record_answered(|| (self.clock)());
        self.clients.flush(self.now, &mut self.actions);
    }

    fn mark_dirty(&mut self, number: usize) {
        let replica = &mut self.replicas[number];
        if !replica.dirty {
            replica.dirty = true;
            self.dirty.push(number);
        }
    }

    /// The driver carried out [`Action::Dial`].
    pub(crate) fn dialing(&mut self, dialer: Dialer, socket: runtime::SocketId) {
        match dialer {
            Dialer::Link(link) => self.links.dialed(link, socket),
            Dialer::Transfer(number) => self.dialed_transfer(number, socket),
        }
    }

    /// True when the next turn has work already.
    pub(crate) fn has_more(&self) -> bool {
        self.more || self.clients.has_more()
    }

    /// The end of a shard that is stopped: what its log holds is listed, for the next start.
    ///
    /// # Errors
    /// [`Fatal::Log`].
    pub(crate) async fn close_log(&mut self) -> Result<(), Fatal> {
        // A disk that did not answer until time was up would not now.
        if self.replicas.iter().any(Replica::has_writes) {
            runtime::mark!("stop.log_left");
            return Ok(());
        }
        match self.log.close().await {
            // Without a segment to list it in the next start reads more.
            Err(error) if error.kind != std::io::ErrorKind::StorageFull => {
                Err(Fatal::Log { shard: self.shard, reason: error.to_string() })
            }
            _ => Ok(()),
        }
    }

    /// True from when it was told to stop: it takes nothing new.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    /// True once the shard has handed over and nothing more is to be done.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// True when another shard of this node is dead: this one must not say another word.
    pub(crate) fn is_silenced(&self) -> bool {
        self.directory.is_dead()
    }

    /// Work to run beside the turns, at low priority.
    pub(crate) fn take_background(&mut self) -> Vec<Background> {
        self.background.take()
    }
}

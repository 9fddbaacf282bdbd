//! One thread of load: a poll loop over its connections.
//!
//! Each pass sends the due requests, with one write per connection, sleeps until an answer arrives or a request is due,
//! and reads all answers. The clock is read per pass and per readable socket, not per request.

use super::failures::Failures;
use super::link::{InFlight, Link};
use super::routes::{Owners, Routes};
use crate::plan::encode::Encoder;
use crate::plan::keys;
use crate::plan::ledger::Ledger;
use crate::plan::options::{Options, Protocol};
use crate::plan::requests::Driver;
use crate::plan::source::{Class, Next, Operation, Source};
use crate::plan::values::RandomValues;
use crate::plan::workload::{Phase, Workload};
use crate::results::coarse::{Buckets, Tally};
use crate::results::gaps::Gaps;
use crate::results::stats::{self, Stats, Wait};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};
use tool::connection::resp;

const TIMER: Token = Token(usize::MAX);
/// How often time-outs, reconnects and owners are looked after.
const CARE_NS: u64 = 20_000_000;
/// How often the slots' owners are refreshed. Proxied clients are not told when a leader moves.
const OWNERS_NS: u64 = 1_000_000_000;
/// A phase without a fixed end is given up after this time without any answer.
const PATIENCE_NS: u64 = 30_000_000_000;
/// The shorter limit that applies while no target accepts a connection.
const PATIENCE_ALONE_NS: u64 = 5_000_000_000;
/// The shortest wait that is worth a sleep.
const NAP_NS: u64 = 20_000;

/// What all threads of a phase share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) clock: Instant,
    pub(crate) start_ns: u64,
    pub(crate) stop: AtomicBool,
    pub(crate) completed: AtomicU64,
    pub(crate) failed: AtomicU64,
    /// The latencies since the timeline last took them.
    pub(crate) recent: Mutex<Tally>,
    pub(crate) gaps: Option<Gaps>,
    /// Why the phase cannot go on.
    pub(crate) hopeless: Mutex<Option<String>>,
    /// The server's error for a request that it will never take.
    pub(crate) rejected: OnceLock<String>,
    pub(crate) first_error: OnceLock<String>,
}

impl Shared {
    pub(crate) fn now_ns(&self) -> u64 {
        u64::try_from(self.clock.elapsed().as_nanos()).expect("584 years")
    }

    /// Takes the latencies since the last call.
    pub(crate) fn take_recent(&self) -> Buckets {
        let tally = std::mem::take(&mut *self.recent.lock().expect("no thread panics with it"));
        tally.buckets()
    }

    /// Ends the phase on all threads. The first reason stays.
    pub(crate) fn give_up(&self, why: String) {
        self.hopeless.lock().expect("no thread panics with it").get_or_insert(why);
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// One thread's connections and keys; they outlive the phases.
pub(crate) struct Worker {
    pub(crate) links: Vec<Link>,
    pub(crate) routes: Routes,
    pub(crate) ledger: Option<Ledger>,
    pub(crate) stats: Stats,
    /// The latencies that are not yet handed to [`Shared::recent`].
    pub(crate) recent: Tally,
    /// None: the load is GET and SET.
    pub(crate) driver: Option<Box<dyn Driver>>,
    /// The latencies of the driver's kinds of operations in this phase.
    pub(crate) kinds: Vec<stats::Class>,
    /// By [`Class`].
    pub(crate) failures: [Failures; 2],
    pub(crate) source: Source,
    pub(crate) cluster: bool,
    /// Requests that are not answered.
    pub(crate) outstanding: usize,
    pub(crate) answered_ns: u64,
    /// Where the last attempt to connect failed, and why.
    pub(crate) unconnected: Option<String>,
    links_per_endpoint: usize,
    window: usize,
    pipeline: usize,
    pub(crate) timeout_ns: u64,
    wants_slot: bool,
    key_prefix: String,
    key: Vec<u8>,
    first_key: u64,
    encoder: Encoder,
    /// These replace the value of the encoder.
    values: Option<RandomValues>,
    protocol: Protocol,
    rng: fastrand::Rng,
    poll: Poll,
    timer: OwnedFd,
    started: bool,
    care_ns: u64,
    owners_ns: u64,
}

impl Worker {
    /// Creates worker number `thread` of `workload`. `owners` is empty unless in cluster mode.
    pub(crate) fn new(
        workload: &Workload,
        options: &Options,
        run: u32,
        thread: usize,
        owners: &Owners,
        driver: Option<Box<dyn Driver>>,
    ) -> io::Result<Worker> {
        let poll = Poll::new()?;
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = rustix::time::timerfd_create(TimerfdClockId::Monotonic, flags)?;
        poll.registry().register(&mut SourceFd(&timer.as_raw_fd()), TIMER, Interest::READABLE)?;
        let seed = workload.seed.wrapping_add(thread as u64);
        let key_bytes = workload.key_prefix.len() + keys::DIGITS;
        let mut encoder = Encoder::new(key_bytes, workload.value_bytes, workload.seed);
        let (own, threads) = (thread as u64, workload.threads as u64);
        let ledger =
            workload.verify.then(|| Ledger::new(run, own, threads, workload.keys, encoder.value_mut()));
        let connections = (thread..workload.connections).step_by(workload.threads);
        let mut worker = Worker {
            links: Vec::new(),
            routes: Routes::new(),
            ledger,
            stats: Stats::default(),
            recent: Tally::default(),
            driver,
            kinds: Vec::new(),
            failures: Default::default(),
            source: Source::nothing(),
            cluster: workload.cluster,
            outstanding: 0,
            answered_ns: 0,
            unconnected: None,
            links_per_endpoint: 0,
            window: connections.len() * workload.pipeline,
            pipeline: workload.pipeline,
            timeout_ns: u64::try_from(workload.timeout.as_nanos()).unwrap_or(u64::MAX),
            wants_slot: workload.cluster || workload.groups.is_some(),
            key_prefix: workload.key_prefix.clone(),
            key: Vec::new(),
            first_key: options.first_key,
            encoder,
            values: options.variety.map(|variety| variety.values(workload.value_bytes)),
            protocol: options.protocol,
            rng: fastrand::Rng::with_seed(seed),
            poll,
            timer,
            started: false,
            care_ns: 0,
            owners_ns: OWNERS_NS,
        };
        worker.spread(workload, connections, owners);
        Ok(worker)
    }

    fn spread(
        &mut self,
        workload: &Workload,
        connections: impl ExactSizeIterator<Item = usize>,
        owners: &Owners,
    ) {
        if self.cluster {
            self.routes.learn(owners);
            self.links_per_endpoint = (connections.len() / self.routes.endpoints.len().max(1)).max(1);
            self.open_links();
            return;
        }
        // One endpoint per target: a broken connection may move on to any of them.
        for target in &workload.targets {
            self.routes.endpoint(*target);
        }
        for connection in connections {
            self.open_link(connection % self.routes.endpoints.len());
        }
    }

    fn open_link(&mut self, endpoint: usize) {
        let link = self.links.len();
        self.links.push(Link::new(Token(link), endpoint));
        self.routes.endpoints[endpoint].links.push(link);
    }

    /// Opens the missing connections of every endpoint, including newly learned endpoints.
    pub(crate) fn open_links(&mut self) {
        for endpoint in 0..self.routes.endpoints.len() {
            while self.routes.endpoints[endpoint].links.len() < self.links_per_endpoint {
                self.open_link(endpoint);
            }
        }
    }

    /// Runs `source` to its end.
    pub(crate) fn run(&mut self, shared: &Shared, source: Source) -> io::Result<Stats> {
        self.source = source;
        self.stats = Stats::default();
        self.answered_ns = shared.now_ns();
        let mut events = Events::with_capacity(256);
        let mut reported = (0, 0);
        let mut sent_all_ns = None;
        loop {
            let now_ns = shared.now_ns();
            self.care(shared, now_ns);
            let pass = if sent_all_ns.is_none() { self.send_due(shared, now_ns) } else { Pass::SentAll };
            if matches!(pass, Pass::SentAll) {
                sent_all_ns.get_or_insert(now_ns);
            }
            self.flush(now_ns);
            if sent_all_ns.is_some() && self.outstanding == 0 {
                break;
            }
            self.sleep(&mut events, pass, shared.now_ns())?;
            self.receive(shared, &events);
            reported = self.report(shared, reported);
        }
        self.report(shared, reported);
        self.close(sent_all_ns.expect("the loop ended"), shared.now_ns());
        self.hand_over_recent(shared);
        Ok(std::mem::take(&mut self.stats))
    }

    fn hand_over_recent(&mut self, shared: &Shared) {
        self.recent.move_to(&mut shared.recent.lock().expect("no thread panics with it"));
    }

    /// Ends the phase at `now_ns`. The requests that have failed since the last success, or were never sent, have waited until then.
    fn close(&mut self, sent_all_ns: u64, now_ns: u64) {
        for class in [Class::Read, Class::Write] {
            let failures = std::mem::take(&mut self.failures[class as usize]);
            self.count_failures(class, failures, now_ns);
        }
        while let Some((class, due_ns)) = self.source.take_unsent(sent_all_ns, &mut self.rng) {
            let (class, kind) = self.driver.as_ref().map_or((class, 0), |driver| driver.draw(&mut self.rng));
            self.count_unserved(class, kind, Wait { requests: 1, due_ns, sent_ns: None, until_ns: now_ns });
            self.stats.unsent += 1;
        }
        (self.stats.lag_max_ns, self.stats.ended_ns) = (self.source.lag_max_ns(), now_ns);
    }

    fn send_due(&mut self, shared: &Shared, now_ns: u64) -> Pass {
        if shared.stop.load(Ordering::Relaxed) || self.source.is_over(now_ns) {
            return Pass::SentAll;
        }
        if !self.started {
            // Until every connection was tried once, the first few would get all requests.
            self.started = self.links.iter().all(Link::was_tried);
            return Pass::Full;
        }
        while self.outstanding < self.window {
            // The connection is chosen first, as a request that is taken from the source counts as sent.
            let Some(place) = self.routes.with_room(&self.links, self.pipeline, now_ns) else { break };
            match self.source.next(now_ns, &mut self.rng, self.ledger.as_mut()) {
                Next::Send(operation) => self.begin(operation, place, now_ns),
                Next::At(due_ns) => return Pass::Until(due_ns),
                Next::Wait if self.outstanding == 0 => return Pass::SentAll,
                Next::Wait => break,
                Next::Done => return Pass::SentAll,
            }
        }
        Pass::Full
    }

    /// Sends the first request of an operation.
    fn begin(&mut self, mut operation: Operation, place: usize, now_ns: u64) {
        operation.stage.began_ns = now_ns;
        if let Some(driver) = &mut self.driver {
            driver.begin(&mut operation, self.source.is(Phase::Preload), &mut self.rng);
        }
        self.send(operation, place, now_ns);
    }

    /// Writes the key of an operation's present request to `self.key`.
    fn name_key(&mut self, operation: &Operation) {
        match &self.driver {
            Some(driver) => driver.key(operation, &mut self.key),
            None => keys::name(&mut self.key, &self.key_prefix, self.first_key + operation.key),
        }
    }

    /// Computes the slot of an operation's present request.
    #[cold]
    pub(crate) fn slot_of(&mut self, operation: &Operation) -> u16 {
        self.name_key(operation);
        keys::slot(&self.key)
    }

    /// Puts a request into a connection: `place`, or in cluster mode one to the owner of its slot.
    pub(crate) fn send(&mut self, operation: Operation, place: usize, now_ns: u64) {
        self.name_key(&operation);
        let slot = if self.wants_slot { keys::slot(&self.key) } else { 0 };
        let operation = Operation { slot, ..operation };
        let place = match self.cluster {
            false => place,
            true => self.routes.link_to_owner(slot, &self.links, self.pipeline, now_ns).unwrap_or(place),
        };
        let link = &mut self.links[place];
        match (&self.driver, operation.class) {
            (Some(driver), _) => driver.encode(&operation, &self.key, &mut link.out),
            (None, Class::Read) => self.encoder.get(&mut link.out, &self.key),
            (None, Class::Write) => {
                if let Some(ledger) = &self.ledger {
                    ledger.fill(operation.key, operation.sequence, self.encoder.value_mut());
                }
                match &self.values {
                    None => self.encoder.set(&mut link.out, &self.key),
                    Some(values) => self.encoder.set_random(&mut link.out, &self.key, values, &mut self.rng),
                }
            }
        }
        link.in_flight.push_back(InFlight { operation: Some(operation), sent_ns: now_ns });
        self.outstanding += 1;
    }

    fn flush(&mut self, now_ns: u64) {
        for link in 0..self.links.len() {
            if !self.links[link].out.is_empty()
                && let Err(error) = self.links[link].flush()
            {
                self.break_link(link, &kind_of(&error), now_ns);
            }
        }
    }

    fn sleep(&mut self, events: &mut Events, pass: Pass, now_ns: u64) -> io::Result<()> {
        let mut timeout = Some(Duration::from_nanos(self.care_ns.saturating_sub(now_ns)));
        if let Pass::Until(due_ns) = pass {
            let wait_ns = due_ns.min(self.care_ns).saturating_sub(now_ns);
            timeout = match wait_ns {
                ..NAP_NS => Some(Duration::ZERO),
                _ => self.wake_in(wait_ns).map(|()| None)?,
            };
        }
        match self.poll.poll(events, timeout) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                events.clear();
                Ok(())
            }
            other => other,
        }
    }

    /// Arms the timer, which is finer than the milliseconds of poll.
    fn wake_in(&self, wait_ns: u64) -> io::Result<()> {
        let nanos = i64::try_from(wait_ns).expect("at most the care interval, far below a second");
        let it_value = Timespec { tv_sec: 0, tv_nsec: nanos };
        let spec = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value };
        rustix::time::timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &spec)?;
        Ok(())
    }

    fn receive(&mut self, shared: &Shared, events: &Events) {
        let now_ns = shared.now_ns();
        for event in events.iter().filter(|event| event.token() != TIMER) {
            let link = event.token().0;
            if event.is_writable() || event.is_error() {
                match self.links[link].connected(self.protocol) {
                    Ok(()) => {}
                    Err(error) => self.break_link(link, &kind_of(&error), now_ns),
                }
                if let Err(error) = self.links[link].flush() {
                    self.break_link(link, &kind_of(&error), now_ns);
                }
            }
            if event.is_readable() && self.links[link].is_up() {
                self.receive_from(shared, link);
            }
            // An end that arrives together with the last replies makes no event of its own.
            if event.is_read_closed() && self.links[link].is_up() {
                self.receive_from(shared, link);
            }
        }
    }

    /// Handles the work that no event triggers: the timeline, time-outs, reconnects and the refresh of owners.
    fn care(&mut self, shared: &Shared, now_ns: u64) {
        if now_ns < self.care_ns {
            return;
        }
        self.care_ns = now_ns + CARE_NS;
        self.hand_over_recent(shared);
        for link in 0..self.links.len() {
            if self.links[link].is_overdue(now_ns, self.timeout_ns) {
                self.break_link(link, "timed out", now_ns);
            } else if self.links[link].wants_connect(now_ns) {
                self.connect(link, now_ns);
            }
        }
        if self.cluster && now_ns >= self.owners_ns {
            self.ask_for_owners(now_ns);
        }
        if !self.source.ends_in_time() {
            self.lose_patience(shared, now_ns);
        }
    }

    fn lose_patience(&self, shared: &Shared, now_ns: u64) {
        let is_alone = !self.links.iter().any(Link::is_up);
        let (patience_ns, why) = match &self.unconnected {
            Some(why) if is_alone => (PATIENCE_ALONE_NS, format!(": {why}")),
            _ => (PATIENCE_NS, String::new()),
        };
        if now_ns.saturating_sub(self.answered_ns) > patience_ns {
            shared.give_up(format!("no request was answered for {} s{why}", patience_ns / 1_000_000_000));
        }
    }

    fn connect(&mut self, link: usize, now_ns: u64) {
        let address = self.routes.endpoints[self.links[link].endpoint].address;
        if self.links[link].connect(self.poll.registry(), address, now_ns).is_err() {
            self.links[link].close(now_ns);
        }
    }

    fn ask_for_owners(&mut self, now_ns: u64) {
        self.owners_ns = now_ns + OWNERS_NS;
        let turn = self.rng.usize(0..self.links.len());
        let order = (0..self.links.len()).map(|step| (turn + step) % self.links.len());
        let Some(link) = order.into_iter().find(|link| self.links[*link].is_usable(now_ns)) else { return };
        let link = &mut self.links[link];
        resp::encode(&mut link.out, &[b"CLUSTER", b"SLOTS"]);
        link.in_flight.push_back(InFlight { operation: None, sent_ns: now_ns });
    }

    /// Schedules an early refresh of the owners. The short delay merges many signs of one change.
    pub(crate) fn owners_changed(&mut self, now_ns: u64) {
        self.owners_ns = self.owners_ns.min(now_ns + 100_000_000);
    }

    fn report(&self, shared: &Shared, reported: (u64, u64)) -> (u64, u64) {
        let totals = (self.stats.completed(), self.stats.failed());
        shared.completed.fetch_add(totals.0 - reported.0, Ordering::Relaxed);
        shared.failed.fetch_add(totals.1 - reported.1, Ordering::Relaxed);
        totals
    }
}

/// How a round of sending ended.
#[derive(Debug, Clone, Copy)]
enum Pass {
    /// Nothing is due before this time.
    Until(u64),
    /// There is no room, or nothing to send before something is answered.
    Full,
    /// The source has no more requests.
    SentAll,
}

/// A short name for an I/O error, under which the error is counted.
pub(crate) fn kind_of(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "connection closed".into(),
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => "connection reset".into(),
        kind => kind.to_string(),
    }
}

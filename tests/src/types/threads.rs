//! Client threads that put the load on real servers.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fastrand::Rng;
use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::Redis;

use super::{Outcome, Recording, Request, Type};
use crate::checkers::typed;
use crate::history::Clock;

const CLIENTS: u64 = 6;
/// A client's pause between two requests.
const PAUSE: Duration = Duration::from_millis(5);
/// Without an answer for this long a client goes to another server.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A healthy cluster gives the answers that a test waits for within this.
const PATIENCE: Duration = Duration::from_secs(120);

/// Whether a reply of XREAD or XREADGROUP names a stream and no entry.
///
/// Redis 7.0 ends a wait with it if the awaited entry is gone before the reader is served.
fn is_stream_without_entries(reply: &Value) -> bool {
    let Some([stream]) = reply.items() else { return false };
    matches!(stream.items(), Some([_key, entries]) if matches!(entries.items(), Some([])))
}

struct Shared {
    targets: Vec<SocketAddr>,
    /// The target is Redis, which may end a wait for a stream without an entry.
    is_redis: bool,
    recording: Mutex<Recording>,
    clock: Clock,
    stop: AtomicBool,
}

impl Shared {
    fn recording(&self) -> MutexGuard<'_, Recording> {
        self.recording.lock().expect("no client panics")
    }

    /// Sends the request that `next` chooses, after connecting if need be. Whether it was answered.
    fn ask(
        &self,
        connection: &mut Option<Client>,
        rng: &mut Rng,
        next: impl FnOnce(&mut Recording) -> (usize, Request),
    ) -> bool {
        let connect = || Client::connect(*rng.choice(&self.targets)?, TIMEOUT).ok();
        let Some(mut client) = connection.take().or_else(connect) else { return false };
        let mut recording = self.recording();
        let (family, request) = next(&mut recording);
        let call = recording.call(family, request.clone(), self.clock.now());
        drop(recording);
        let sent = client.send(&request.bytes());
        let reply =
            sent.and_then(|()| (0..request.replies()).try_fold(Value::Null, |_, _| client.receive())).ok();
        *connection = reply.is_some().then_some(client);
        let is_in_vain =
            |reply: &Value| self.is_redis && request.blocks() && is_stream_without_entries(reply);
        let reply = reply.map(|reply| if is_in_vain(&reply) { Value::Null } else { reply });
        matches!(self.recording().end(call, reply.as_ref(), self.clock.now()), Outcome::Ok { .. })
    }

    fn run(&self, mut rng: Rng) {
        let mut connection = None;
        while !poll::until(Instant::now() + PAUSE, || self.stop.load(Ordering::Relaxed)) {
            self.ask(&mut connection, &mut rng, Recording::draw);
        }
    }
}

/// Running clients; they stop when this is dropped.
pub struct Threads {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Threads {
    /// Starts clients that use all types, through any of `targets`.
    pub fn start(targets: Vec<SocketAddr>, seed: u64) -> Threads {
        Threads::spawn(targets, false, seed)
    }

    /// Starts the same clients on Redis, to check the models.
    pub fn start_on_redis(redis: &Redis, seed: u64) -> Threads {
        Threads::spawn(vec![redis.address()], true, seed)
    }

    fn spawn(targets: Vec<SocketAddr>, is_redis: bool, seed: u64) -> Threads {
        let recording = Mutex::new(Recording::new(seed, &Type::ALL));
        let shared =
            Arc::new(Shared { targets, is_redis, recording, clock: Clock::default(), stop: false.into() });
        let spawn = |number| {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || shared.run(Rng::with_seed(seed.wrapping_add(number))))
        };
        Threads { threads: (0..CLIENTS).map(spawn).collect(), shared }
    }

    /// Waits for `more` answers.
    ///
    /// # Panics
    /// If they do not come.
    pub fn let_work(&self, more: usize) {
        let answered = || self.shared.recording().answered();
        let target = answered() + more;
        assert!(
            poll::until(Instant::now() + PATIENCE, || answered() >= target),
            "the clients get no answers"
        );
    }

    /// Stops the clients, reads every key, and judges all histories.
    ///
    /// # Panics
    /// If a key cannot be read.
    pub fn judge(mut self) -> typed::Report {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().expect("no client panics"));
        let reads = self.shared.recording().last_reads();
        let (mut connection, mut rng) = (None, Rng::with_seed(0));
        for read in reads {
            let ask = || self.shared.ask(&mut connection, &mut rng, |_| read.clone());
            assert!(poll::until(Instant::now() + PATIENCE, ask), "{} gets no answer", read.1);
        }
        typed::check(self.shared.recording().families())
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

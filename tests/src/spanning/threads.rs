//! The same requests from threads, to real nodes.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use fastrand::Rng;
use testkit::client::Client;
use testkit::poll;

use super::{Asked, Recording};
use crate::history::Clock;

const CLIENTS: u64 = 8;
/// A client's pause between two pipelines.
const PAUSE: Duration = Duration::from_millis(5);
/// Without an answer for this long a client goes to another node.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A healthy cluster gives the answers that a test waits for within this.
const PATIENCE: Duration = Duration::from_secs(120);

/// Clients at work.
pub struct Load<'t> {
    targets: &'t [SocketAddr],
    recording: Mutex<Recording>,
    clock: Clock,
    connections: AtomicU64,
    stops: AtomicBool,
}

/// Stops the clients, also when the test fails.
struct Stop<'l>(&'l AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Load<'_> {
    /// Runs clients during `disturb`, reads all keys, and returns the history.
    ///
    /// # Panics
    /// If a reply or the history is wrong.
    pub fn during(targets: &[SocketAddr], seed: u64, disturb: impl FnOnce(&Load<'_>)) -> Recording {
        let recording = Mutex::new(Recording::new(seed));
        let load =
            Load { targets, recording, clock: Clock::default(), connections: 0.into(), stops: false.into() };
        std::thread::scope(|scope| {
            let (load, _stop) = (&load, Stop(&load.stops));
            (0..CLIENTS)
                .for_each(|number| _ = scope.spawn(move || load.run(&mut Rng::with_seed(seed + number))));
            disturb(load);
        });
        let random = &mut Rng::with_seed(seed);
        let is_read = poll::until(Instant::now() + PATIENCE, || {
            load.ask(&mut None, random, Recording::read_all) == Some(true)
        });
        assert!(is_read, "the last reads fail");
        load.recording().check().unwrap_or_else(|evidence| panic!("{evidence}"));
        load.recording.into_inner().expect("no client panics")
    }

    /// Waits until `count` more requests are done.
    ///
    /// # Panics
    /// If they are not.
    pub fn await_requests(&self, count: u64) {
        let wanted = self.recording().done + count;
        assert!(
            poll::until(Instant::now() + PATIENCE, || self.recording().done >= wanted),
            "the clients are not served"
        );
    }

    fn recording(&self) -> MutexGuard<'_, Recording> {
        self.recording.lock().expect("no client panics")
    }

    fn run(&self, random: &mut Rng) {
        let mut connection = None;
        while !poll::until(Instant::now() + PAUSE, || self.stops.load(Ordering::Relaxed)) {
            self.ask(&mut connection, random, Recording::draw);
        }
    }

    /// Sends a pipeline, and returns whether all of it is done. `None`: the connection has broken.
    fn ask(
        &self,
        connection: &mut Option<(Client, u64)>,
        random: &mut Rng,
        next: fn(&mut Recording, u64, u64) -> Vec<Asked>,
    ) -> Option<bool> {
        let number = || self.connections.fetch_add(1, Ordering::Relaxed);
        let connect = || Some((Client::connect(*random.choice(self.targets)?, TIMEOUT).ok()?, number()));
        let (mut client, number) = connection.take().or_else(connect)?;
        let (pipeline, mut is_done) = (next(&mut self.recording(), number, self.clock.now()), true);
        client.send(&pipeline.iter().flat_map(Asked::bytes).collect::<Vec<_>>()).ok()?;
        for asked in pipeline {
            let replies: Vec<_> =
                asked.commands.iter().map(|_| client.receive().ok()).collect::<Option<_>>()?;
            is_done &= self
                .recording()
                .end(asked, &replies, self.clock.now())
                .unwrap_or_else(|wrong| panic!("{wrong}"));
        }
        *connection = Some((client, number));
        Some(is_done)
    }
}

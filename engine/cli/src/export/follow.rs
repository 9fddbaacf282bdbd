//! Copies a cluster into a server, and then sends each changed key again until the writers have stopped.
//!
//! The [`Feed`] listens before the copy begins. A key is read after its change was heard of, so the server ends with its last value.

use std::collections::{BTreeSet, HashSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use redis::rdb::{Encoded, Flavour, Payload, Sink};
use redis::{DATABASES, key_slot};
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;
use tool::terminal::quantity::grouped;

use super::feed::Feed;
use super::mirror::Mirror;
use super::state::State;
use super::{ExportArgs, Summary};
use crate::cluster::leaders::with_other_nodes;
use crate::cluster::status;
use crate::link::{Server, bulk, encoded};
use crate::process::scratch::Scratch;
use crate::restore::writer::Writer;

/// The shortest round. A key that changes all the time is sent once in each.
const ROUND: Duration = Duration::from_millis(250);
/// The interval between two reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn run(args: &ExportArgs, server: &Server, format: Option<Flavour>) -> Result<Summary, Failure> {
    let nodes = with_other_nodes(&status::resolve(&args.target)?)?;
    let mut cluster = Writer::new(&nodes);
    let own = cluster.ask(0, &[b"INFO", b"replication"], bulk)?;
    let (mirror, scratch) = (Mirror::open(server, format, &String::from_utf8_lossy(&own))?, Scratch::new()?);
    let mut export = Export {
        feed: Feed::open(&nodes)?,
        nodes: &nodes,
        cluster,
        mirror,
        scratch: &scratch,
        wait: args.wait,
        databases: BTreeSet::from([0]),
        libraries: Vec::new(),
        summary: Summary::default(),
    };
    let (signal, state) = (scratch.outlive_signal(), export.state()?);
    state.list_lacks(export.mirror.format, &mut export.summary);
    export.copy(state)?;
    export.follow(signal).map(|()| export.summary)
}

struct Export<'e> {
    feed: Feed,
    nodes: &'e [SocketAddr],
    cluster: Writer<'e>,
    mirror: Mirror<'e>,
    scratch: &'e Scratch,
    wait: Duration,
    /// The databases that have had keys. An invalidation does not name its database.
    databases: BTreeSet<u8>,
    /// The payload of the libraries that the server has.
    libraries: Vec<u8>,
    summary: Summary,
}

/// A request for a database, with its slot.
fn in_database(db: u8, words: &[&[u8]]) -> (u16, Vec<u8>) {
    let db = db.to_string();
    (
        words.get(1).map_or(0, |key| key_slot(key)),
        encoded(&[&[b"RINGRAFT", &b"IN"[..], db.as_bytes()], words].concat()),
    )
}

impl Export<'_> {
    fn state(&self) -> Result<State, Failure> {
        State::take(self.nodes, self.scratch, self.wait, crate::backup::Extent::default())
    }

    fn copy(&mut self, state: State) -> Result<(), Failure> {
        self.summary.keys = state.each_key(
            self.mirror.format,
            |_| true,
            |key, expires_ms, value| {
                self.databases.insert(key.0);
                self.mirror.put(key, expires_ms, value)
            },
        )?;
        self.mirror.confirm()
    }

    /// Runs rounds until a signal has come and a round after it has found no write.
    fn follow(&mut self, signal: &AtomicBool) -> Result<(), Failure> {
        let server = self.mirror.server;
        eprintln!(
            "ringraft: {} keys copied; to switch, stop the writers of the cluster and press Ctrl-C",
            grouped(self.summary.keys)
        );
        let (mut report_at, mut reported) = (Instant::now(), String::new());
        loop {
            let (begun, is_ending) = (Instant::now(), signal.load(Ordering::Relaxed));
            let was_written = self.round()?;
            self.send_libraries()?;
            self.mirror.confirm()?;
            let state = match (was_written, is_ending) {
                (false, true) => break,
                (false, false) => "up to date".to_owned(),
                (true, true) => "waiting for the writers to stop".to_owned(),
                (true, false) => format!("lag {:.1} s", begun.elapsed().max(ROUND).as_secs_f64()),
            };
            let report = format!("{} changes sent, {state}", grouped(self.summary.changes));
            if begun >= report_at && report != reported {
                eprintln!("ringraft: {report}");
                (report_at, reported) = (begun + REPORT_INTERVAL, report);
            }
            std::thread::sleep(ROUND.saturating_sub(begun.elapsed()));
        }
        eprintln!("ringraft: the cluster and {server} are equal, and clients can switch to it");
        Ok(())
    }

    /// Sends all that has changed. Returns false if expiry can explain the changes.
    fn round(&mut self) -> Result<bool, Failure> {
        match self.feed.take(self.nodes) {
            Ok(changed) if changed.all => {
                eprintln!("ringraft: any key may have changed; copying all keys again")
            }
            Ok(changed) => {
                return Ok(!changed.keys.is_empty() && self.send_changed(&Vec::from_iter(changed.keys))?);
            }
            Err(error) => {
                eprintln!("ringraft: {}: {error}; copying all keys again", self.feed.node);
                let mut nodes = self.nodes.to_vec();
                nodes.sort_by_key(|node| *node == self.feed.node);
                self.feed = Feed::open(&nodes)?;
            }
        }
        // The server keeps its keys until their replacement is on this machine.
        let state = self.state()?;
        self.mirror.command(&[b"FLUSHALL"])?;
        self.copy(state).map(|()| true)
    }

    fn send_changed(&mut self, keys: &[Vec<u8>]) -> Result<bool, Failure> {
        self.summary.changes += keys.len() as u64;
        self.find_databases()?;
        let (mut was_written, mut large) = (false, HashSet::new());
        for db in self.databases.clone() {
            let mut times = vec![0; keys.len()];
            self.cluster.ask_all(
                keys.iter().map(|key| in_database(db, &[b"PEXPIRETIME", key])),
                |at, reply| {
                    let Reply::Integer(time) = reply else { return false };
                    times[at] = time;
                    true
                },
            )?;
            let (gone, found): (Vec<_>, Vec<_>) = keys.iter().zip(times).partition(|(_, time)| *time == -2);
            gone.into_iter().try_for_each(|(key, _)| self.mirror.delete((db, key)))?;
            let (requests, mut sent) =
                (found.iter().map(|(key, _)| in_database(db, &[b"DUMP", key])), Ok(()));
            self.cluster.ask_all(requests, |at, reply| {
                let (key, time) = found[at];
                match reply {
                    _ if sent.is_err() => {}
                    Reply::Bulk(payload) => {
                        let Ok(payload) = Payload::open(payload) else { return false };
                        was_written |= !payload.has_field_deadlines();
                        sent = send_value(
                            &mut self.mirror,
                            &mut self.summary,
                            (db, key),
                            time.try_into().ok(),
                            payload,
                        );
                    }
                    Reply::Null => sent = self.mirror.delete((db, key)),
                    Reply::Error(text) if text.starts_with(b"ERR") || text.starts_with(b"OOM") => {
                        large.insert((db, &key[..]));
                    }
                    _ => return false,
                }
                true
            })?;
            sent?;
        }
        if !large.is_empty() {
            eprintln!(
                "ringraft: {} changed keys are refused by DUMP, and are read from a backup",
                large.len()
            );
            let state = self.state()?;
            large.iter().try_for_each(|key| self.mirror.delete(*key))?;
            state.each_key(
                self.mirror.format,
                |saved| large.contains(&(saved.db, saved.key)),
                |key, at, value| self.mirror.put(key, at, value),
            )?;
        }
        Ok(was_written || !large.is_empty())
    }

    /// Adds the databases that have got keys. DBSIZE would have the cluster count all of its keys.
    fn find_databases(&mut self) -> Result<(), Failure> {
        let unused: Vec<u8> = (0..DATABASES).filter(|db| !self.databases.contains(db)).collect();
        let requests = unused.iter().map(|db| in_database(*db, &[b"RANDOMKEY"]));
        self.cluster.ask_all(requests, |at, reply| {
            self.databases.extend(matches!(reply, Reply::Bulk(_)).then_some(unused[at]));
            !matches!(reply, Reply::Error(_))
        })
    }

    fn send_libraries(&mut self) -> Result<(), Failure> {
        let payload = self.cluster.ask(0, &[b"FUNCTION", b"DUMP"], bulk)?;
        let count = Payload::open(&payload).map_err(Failure::failed)?.libraries().count();
        if payload != self.libraries && count + self.summary.libraries > 0 {
            self.mirror.command(&[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"])?;
        }
        (self.libraries, self.summary.libraries) = (payload, count);
        Ok(())
    }
}

/// Sends a value in the server's format.
fn send_value(
    mirror: &mut Mirror<'_>,
    summary: &mut Summary,
    key: (u8, &[u8]),
    expires_ms: Option<u64>,
    payload: Payload<'_>,
) -> Result<(), Failure> {
    if mirror.format.flavour == Flavour::Redis70 && payload.has_field_deadlines() {
        summary.add_lack(super::state::FIELD_DEADLINES.to_owned());
    }
    let elements = |sink: &mut Sink<'_, Failure>| payload.value(sink);
    match Encoded::new(mirror.format, &elements)? {
        Some(value) => mirror.put(key, expires_ms, &value),
        None => mirror.delete(key),
    }
}

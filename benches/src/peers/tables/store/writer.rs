//! One connection that writes batches of keys, beside one that reads a hot key.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use testkit::client::{Client, Value};

use crate::peers::tables::figures::Figures;
use crate::peers::tables::site::await_compactions;
use crate::{host, keyspace};

const BATCH_BYTES: usize = 400_000;
const ANSWER_TIME: Duration = Duration::from_secs(120);
const READ_GAP: Duration = Duration::from_millis(5);

/// A running server.
pub(super) struct Target {
    pub(super) name: &'static str,
    pub(super) address: SocketAddr,
    pub(super) process: u32,
    pub(super) dir: PathBuf,
}

/// A phase of writes.
pub(super) struct Writes<'v> {
    pub(super) name: &'static str,
    pub(super) values: &'v [Vec<u8>],
    /// The highest pace.
    pub(super) bytes_per_second: f64,
    pub(super) expires_ms: Option<u128>,
}

/// The longest waits of the connection that reads the hot key.
#[derive(Default)]
pub(super) struct ReaderWaits {
    read: Duration,
    /// By how much a sleep between two reads has ended late. No server takes part in that, so it shows the machine's own stalls.
    pause: Duration,
}

impl ReaderWaits {
    pub(super) fn rows(&self) -> [(&'static str, f64); 2] {
        [
            ("longest hot GET in ms", millis(self.read)),
            ("longest pause of the machine in ms", millis(self.pause)),
        ]
    }
}

impl Writes<'_> {
    pub(super) fn load(values: &[Vec<u8>]) -> Writes<'_> {
        Writes { name: "load", values, bytes_per_second: f64::INFINITY, expires_ms: None }
    }

    /// Returns the bytes of the values, and the time of the longest batch.
    fn send(&self, client: &mut Client, mut numbers: impl Iterator<Item = u64>) -> Result<(f64, Duration)> {
        let (value_bytes, expires) = (self.values[0].len(), self.expires_ms.map(|ms| ms.to_string()));
        let (began, mut bytes, mut longest) = (Instant::now(), 0.0, Duration::ZERO);
        let mut random = fastrand::Rng::with_seed(2);
        loop {
            let keys =
                Vec::from_iter(numbers.by_ref().take(BATCH_BYTES.div_ceil(value_bytes)).map(keyspace::key));
            if keys.is_empty() {
                return Ok((bytes, longest));
            }
            let pairs =
                keys.iter().map(|key| [key.as_bytes(), &self.values[random.usize(..self.values.len())]]);
            let commands: Vec<Vec<&[u8]>> = match &expires {
                Some(ms) => {
                    pairs.map(|[key, value]| vec![b"SET", key, value, b"PXAT", ms.as_bytes()]).collect()
                }
                None => vec![std::iter::once(&b"MSET"[..]).chain(pairs.flatten()).collect()],
            };
            let sent = Instant::now();
            let refusal = client.pipeline(&commands)?.into_iter().find(|reply| reply.error_code().is_some());
            ensure!(refusal.is_none(), "a write gets {refusal:?}");
            (bytes, longest) = (bytes + (keys.len() * value_bytes) as f64, longest.max(sent.elapsed()));
            std::thread::sleep(
                Duration::from_secs_f64(bytes / self.bytes_per_second).saturating_sub(began.elapsed()),
            );
        }
    }
}

impl Target {
    /// Sets the keys of some numbers. The costs include the compactions that follow.
    pub(super) fn write(
        &self,
        writes: &Writes<'_>,
        numbers: impl Iterator<Item = u64>,
        figures: &mut Figures,
    ) -> Result<()> {
        let mut add = |row: &str, figure| figures.add(&format!("{}: {row}", writes.name), self.name, figure);
        let mut client = Client::connect(self.address, ANSWER_TIME)?;
        let (written, cpu, began) =
            (host::disk_bytes(self.process)?, host::cpu_time(self.process)?, Instant::now());
        let ((bytes, longest), waits) = self.beside_reader(|| writes.send(&mut client, numbers))?;
        let rate_until = |end: Instant| bytes / f64::from(1 << 20) / (end - began).as_secs_f64();
        add("MiB a second", rate_until(Instant::now()));
        add("the same until compactions end", rate_until(await_compactions(&[self.process])?));
        add("longest write in ms", millis(longest));
        longest_log_write_ms(&mut client)?
            .into_iter()
            .for_each(|ms| add("longest sync of the log so far, in ms", ms));
        waits.rows().into_iter().for_each(|(row, figure)| add(row, figure));
        add("bytes written per byte", (host::disk_bytes(self.process)? - written) as f64 / bytes);
        add(
            "seconds of CPU per GiB",
            (host::cpu_time(self.process)? - cpu).as_secs_f64() * f64::from(1 << 30) / bytes,
        );
        Ok(())
    }

    /// The result of some work, and the waits of a connection that reads a hot key meanwhile.
    pub(super) fn beside_reader<R>(&self, work: impl FnOnce() -> Result<R>) -> Result<(R, ReaderWaits)> {
        let (mut client, (working, ended)) = (Client::connect(self.address, ANSWER_TIME)?, channel::<()>());
        client.line("SET hot 1")?;
        let reader = std::thread::spawn(move || {
            let (mut longest, mut answered) = (ReaderWaits::default(), Instant::now());
            while ended.recv_timeout(READ_GAP) == Err(RecvTimeoutError::Timeout) {
                let (sent, reply) = (Instant::now(), client.line("GET hot")?);
                ensure!(matches!(reply, Value::Bulk(_)), "the hot key gives {reply:?}");
                longest.pause = longest.pause.max((sent - answered).saturating_sub(READ_GAP));
                answered = Instant::now();
                longest.read = longest.read.max(answered - sent);
            }
            Ok(longest)
        });
        let result = work()?;
        drop(working);
        Ok((result, reader.join().expect("reading does not panic")?))
    }

    /// Waits until a server that was killed gives a loaded key again.
    pub(super) fn note_first_read(&self, killed: Instant, figures: &mut Figures) -> Result<()> {
        let read = || Client::connect(self.address, ANSWER_TIME)?.line(&format!("GET {}", keyspace::key(7)));
        let is_back = host::comes_true(ANSWER_TIME, || matches!(read(), Ok(Value::Bulk(_))));
        ensure!(is_back, "after its kill {} gives {:?}", self.name, read());
        figures.add("first GET after a kill, in ms", self.name, millis(killed.elapsed()));
        Ok(())
    }

    /// The disk space of its files whose names have an ending.
    pub(super) fn disk_bytes(&self, ending: &str) -> f64 {
        bytes_below(&self.dir, ending) as f64
    }
}

/// The longest time in which the disk has made a write to a node's log durable. `None`: the server is no ringraft.
fn longest_log_write_ms(client: &mut Client) -> Result<Option<f64>> {
    let info = client.line("INFO everything")?.text().unwrap_or_default();
    let us = info.lines().find_map(|line| line.strip_prefix("ringraft_log_write_us_max:")?.parse().ok());
    Ok(us.map(|us| millis(Duration::from_micros(us))))
}

/// A file that is removed meanwhile counts as empty.
fn bytes_below(path: &Path, ending: &str) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_below(&entry.path(), ending)).sum(),
        Err(_) if path.to_string_lossy().ends_with(ending) => {
            path.metadata().map_or(0, |file| 512 * file.blocks())
        }
        Err(_) => 0,
    }
}

fn millis(time: Duration) -> f64 {
    1000.0 * time.as_secs_f64()
}

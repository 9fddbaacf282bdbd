//! Follows a server as its replica: a snapshot, then the replication stream until a signal.

use std::io::{self, BufRead, ErrorKind, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use net::resp::{Parse, Parser};

use super::changes::{Changes, refusal};
use super::completeness::{Evictions, Share, check_source};
use super::load::load_snapshot;
use super::sink::Sink;
use super::writers::Writers;
use crate::link::{Link, Server};
use crate::process::progress::Amount;
use crate::process::signals;
use tool::terminal::exit::{Exit, ExitContext, Failure};
use tool::terminal::quantity::grouped;

/// The silence after which a server counts as lost, and the time for reconnecting. Servers ping every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long a read waits before signals and timers are looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between two reports of the lag.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Imports from a server. After a signal it applies all that the server had at that time, and ends.
pub(super) fn run(
    server: &Server,
    into_existing: bool,
    evictions: &Evictions,
    target: &mut Sink<'_, '_>,
) -> Result<(), Failure> {
    let is_ending = signals::interrupted().exit(Exit::Failed)?;
    let mut follower = Follower::start(server).map_err(|error| server.failure(&error))?;
    target.holds_deadlines = true;
    let outcome = follower.copy(target).and_then(|()| follower.follow(target, &is_ending));
    target.summary.changes = follower.changes.count;
    let writers = follower.writers.take();
    drop(follower);
    let outcome = target.finish(outcome).map_err(|failure| evictions.explain(failure)).and_then(|()| {
        let writers = writers.expect("following ends well only after the signal");
        evictions.check()?;
        check_source(server).and_then(|share| writers.check(server).map(|()| share))
    });
    // Other imports into the cluster may still need their deadlines held.
    if outcome.as_ref().is_err_and(|failure| failure.exit == Exit::Timeout || into_existing) {
        eprintln!(
            "ringraft: deadlines are still held: run `ringraft import --release-deadlines` once no import runs"
        );
        return outcome.map(drop);
    }
    // The verdict comes last, so an import that is killed after it leaves no held deadlines.
    eprintln!("ringraft: releasing deadlines");
    let released = target.release_deadlines();
    eprintln!(
        "ringraft: {}",
        match outcome.and_then(|share| released.map(|()| share))? {
            Share::All => "the cluster has all changes, and clients can switch to it",
            Share::SomeSlots => "the cluster has all changes of those slots",
        }
    );
    Ok(())
}

/// Connects as a replica and asks for the stream `id` from byte `from` on. Also returns the server's reply.
fn psync(server: &Server, id: &str, from: &str) -> io::Result<(Link, String)> {
    let mut link = server.connect()?;
    // Valkey sends the deadlines of fields only to a replica that names a version with them.
    for offer in ["REPLCONF capa eof capa psync2", "REPLCONF version 9.1.0"] {
        // A server that does not know an offer works without it.
        match link.ask(&offer.split(' ').map(str::as_bytes).collect::<Vec<_>>()) {
            Err(error) if !error.to_string().starts_with("ERR") => return Err(error),
            _ => {}
        }
    }
    link.wait_for(SILENCE_MAX)?;
    let reply = link.ask(&[b"PSYNC", id.as_bytes(), from.as_bytes()])?;
    Ok((link, reply))
}

struct Follower<'s> {
    server: &'s Server,
    link: Link,
    /// The name of the replication stream, and how many of its bytes were parsed.
    id: String,
    offset: u64,
    /// The received bytes that are not parsed yet.
    buffer: Vec<u8>,
    parser: Parser,
    changes: Changes,
    heard_at: Instant,
    /// The server's counters when the signal came.
    writers: Option<Writers>,
}

impl<'s> Follower<'s> {
    fn start(server: &'s Server) -> io::Result<Follower<'s>> {
        server.offset(None)?; // the end needs INFO
        eprintln!("ringraft: waiting for a snapshot of {server}");
        let (link, reply) = psync(server, "?", "-1").map_err(|error| match error.kind() {
            kind @ ErrorKind::PermissionDenied => {
                io::Error::new(kind, format!("{error}; --scan copies a server that takes no replica"))
            }
            _ => error,
        })?;
        let start = reply.strip_prefix("+FULLRESYNC ").and_then(|rest| rest.split_once(' '));
        let start = start
            .and_then(|(id, offset)| Some((id.to_owned(), offset.parse::<i64>().ok()?.try_into().ok()?)));
        let (id, offset) =
            start.ok_or_else(|| io::Error::other(format!("PSYNC is answered with {reply:?}")))?;
        Ok(Follower {
            server,
            link,
            id,
            offset,
            buffer: Vec::new(),
            parser: Parser::new(),
            changes: Changes::default(),
            heard_at: Instant::now(),
            writers: None,
        })
    }

    /// Copies the snapshot, which the server sends after its length or between two copies of a mark.
    fn copy(&mut self, target: &mut Sink<'_, '_>) -> Result<(), Failure> {
        let server = self.server;
        let header = self.link.line().map_err(|error| server.failure(&error))?;
        let amount = Amount::new("imported");
        amount.more(header.trim_start_matches('$').parse().unwrap_or(0));
        let loaded = load_snapshot(
            &format!("the snapshot of {server}"),
            amount.counting(&mut self.link.input),
            target,
        );
        amount.clear();
        self.changes.db = loaded?;
        let mark = header.strip_prefix("$EOF:").unwrap_or_default().as_bytes();
        let mut end = vec![0; mark.len()];
        self.link.input.read_exact(&mut end).map_err(|error| server.failure(&error))?;
        if end != mark {
            return Err(Failure::failed(format!("the snapshot of {server} does not end with its mark")));
        }
        target.flush()?;
        eprintln!(
            "ringraft: {} keys copied; to switch, stop the writers of {server} and press Ctrl-C",
            grouped(target.summary.keys)
        );
        self.heard_at = Instant::now();
        Ok(())
    }

    fn follow(&mut self, target: &mut Sink<'_, '_>, is_ending: &AtomicBool) -> Result<(), Failure> {
        let (mut end, mut report_at, mut reported) = (None, Instant::now(), None);
        while end.is_none_or(|end| self.offset < end) || self.changes.transaction.is_some() {
            if let Err(error) = self.receive() {
                eprintln!("ringraft: {}: {error}; connecting again", self.server);
                self.resume(is_ending)?;
            }
            self.apply(target)?;
            if end.is_none() && is_ending.load(Ordering::Relaxed) {
                self.writers = Some(Writers::watch(self.server));
                end = Some(self.server.offset(Some(&self.id)).map_err(|error| self.lost(&error))?);
            }
            if Instant::now() >= report_at {
                let (count, lag) = (
                    self.changes.count,
                    self.server.offset(Some(&self.id)).ok().map(|offset| offset.saturating_sub(self.offset)),
                );
                if reported.replace((count, lag)) != Some((count, lag)) {
                    let lag = lag.map_or("unknown".to_owned(), |lag| format!("{} bytes", grouped(lag)));
                    eprintln!("ringraft: {} changes applied, lag {lag}", grouped(count));
                }
                report_at = Instant::now() + REPORT_INTERVAL;
            }
        }
        Ok(())
    }

    /// Acknowledges what was applied, and waits briefly for more.
    fn receive(&mut self) -> io::Result<()> {
        // If the server has closed the connection, its last bytes are still to be read, and the read then reports the end.
        let _sent = self.link.send(&[b"REPLCONF", b"ACK", self.offset.to_string().as_bytes()]);
        self.link.wait_for(POLL_INTERVAL)?;
        match self.link.input.fill_buf() {
            Ok([]) => return Err(io::Error::other("the connection was closed")),
            Ok(bytes) => {
                let len = bytes.len();
                self.buffer.extend_from_slice(bytes);
                self.link.input.consume(len);
                self.heard_at = Instant::now();
            }
            Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                return Err(error);
            }
            Err(_) if self.heard_at.elapsed() > SILENCE_MAX => return Err(ErrorKind::TimedOut.into()),
            Err(_) => {}
        }
        Ok(())
    }

    /// Writes the complete commands of the buffer into the cluster.
    fn apply(&mut self, target: &mut Sink<'_, '_>) -> Result<(), Failure> {
        let (limits, mut used) = (super::changes::parser_limits(), 0);
        loop {
            used += match self.parser.next(&self.buffer[used..], &limits) {
                Parse::Incomplete { .. } => break,
                Parse::Empty { consumed } | Parse::Skipped { consumed } => consumed,
                Parse::Command { args, consumed } => self
                    .changes
                    .apply(args.iter().map(|word| word.to_vec()).collect(), target)
                    .map(|()| consumed)?,
                Parse::Quoted { words, consumed } => self.changes.apply(words, target).map(|()| consumed)?,
                Parse::Refused { error, .. } | Parse::Error(error) => {
                    return Err(Failure::failed(format!("{}: {}", self.server, refusal(&error))));
                }
            };
        }
        self.buffer.drain(..used);
        self.offset += used as u64;
        target.flush()
    }

    /// Connects again, and goes on behind the last byte received.
    fn resume(&mut self, is_ending: &AtomicBool) -> Result<(), Failure> {
        let (deadline, from) =
            (Instant::now() + SILENCE_MAX, (self.offset + self.buffer.len() as u64 + 1).to_string());
        let (link, reply) = loop {
            std::thread::sleep(POLL_INTERVAL);
            match psync(self.server, &self.id, &from) {
                Ok(connected) => break connected,
                Err(error) if Instant::now() >= deadline || is_ending.load(Ordering::Relaxed) => {
                    return Err(self.lost(&error));
                }
                Err(_) => {}
            }
        };
        let Some(id) = reply.strip_prefix("+CONTINUE").map(str::trim) else {
            let advice = "raise its repl-backlog-size and client-output-buffer-limit, empty the cluster and import again";
            return Err(Failure::failed(format!(
                "{} no longer has the changes that are missing: {advice}",
                self.server
            )));
        };
        if !id.is_empty() {
            self.id = id.to_owned();
        }
        (self.link, self.heard_at) = (link, Instant::now());
        Ok(())
    }

    fn lost(&self, error: &io::Error) -> Failure {
        Failure::unavailable(format!(
            "{}: {error}: the cluster may lack the changes behind offset {}",
            self.server, self.offset
        ))
    }
}

//! Logs: to standard error, by a thread of their own.
//!
//! A reader that stops reading our standard error must not stop a shard. So lines go into a bounded queue; what
//! finds no room is dropped, and the number of dropped lines is logged as soon as there is room again.

use node::options::LogLevel;
use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;
use tool::terminal::exit::Failure;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::fmt::time::FormatTime as _;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, fmt, reload};

/// Lines that may wait.
const QUEUE_LINES: usize = 4096;
/// How long the end of the process waits for a reader of the logs.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

const FORM: &str = "write error, warn, info, debug, trace or off, a level of Redis, or a list such as info,ringraft::shard=debug";

/// The crates of this program, whose names select their lines.
const PARTS: [&str; 7] = ["ringraft", "raft", "raftlog", "redis", "runtime", "snapshot", "net"];

/// The crates in which a module that a filter names as `ringraft::MODULE` may be.
const HOMES: [&str; 4] = ["ringraft_node", "ringraft_server", "ringraft_embed", "ringraft_cli"];

/// The modules of the releases whose lines have other targets, too.
const MOVED: [(&str, &[&str]); 10] = [
    ("ringraft::cli", &["ringraft_cli", "ringraft_tool", "ringraft_load"]),
    ("ringraft::shard", &["ringraft_server::clients"]),
    ("ringraft::engine", &["ringraft_node::start"]),
    ("raftlog::recovery", &["raftlog::log::open"]),
    ("raftlog::index", &["raftlog::log::scrub"]),
    ("raftlog::writer", &["raftlog::log::relocate"]),
    ("runtime::real_disk", &["runtime::disk::real"]),
    ("runtime::sync_probe", &["runtime::disk::sync_probe"]),
    ("runtime::watchdog", &["runtime::wake::watchdog"]),
    ("snapshot::cache", &["snapshot::loader"]),
];

static QUEUE: OnceLock<Queue> = OnceLock::new();
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Starts logging what `filter` lets through (a level, also by its name in Redis, or `info,ringraft::shard=debug`).
///
/// # Errors
/// [`Exit::Usage`](tool::terminal::exit::Exit::Usage): the filter makes no sense.
pub fn start(filter: &str) -> Result<(), Failure> {
    start_as(filter, false)
}

/// The same, with a JSON object on each line if `is_json`.
pub(crate) fn start_as(filter: &str, is_json: bool) -> Result<(), Failure> {
    IS_JSON.store(is_json, Ordering::Relaxed);
    let filter = EnvFilter::try_new(with_crates(&understood(filter)))
        .map_err(|_| Failure::usage(format!("--log {filter:?}: {FORM}")))?;
    let (queue, items) = Queue::new();
    std::thread::Builder::new()
        .name("log".into())
        .spawn(move || write_all(&items, io::stderr()))
        .map_err(|error| Failure::failed(format!("cannot start the log thread: {error}")))?;
    let queue = QUEUE.get_or_init(|| queue);
    let (filter, handle) = reload::Layer::new(filter);
    let lines = fmt::layer().with_ansi(false).with_writer(|| queue.line());
    let lines = if is_json { lines.json().flatten_event(true).boxed() } else { lines.boxed() };
    tracing_subscriber::registry().with(filter).with(lines).init();
    let name = match LevelFilter::current() {
        LevelFilter::OFF => "nothing",
        LevelFilter::ERROR | LevelFilter::WARN => "warning",
        LevelFilter::INFO => "notice",
        _ => "debug",
    };
    // Cannot fail: the subscriber lives as long as the process.
    LogLevel::install(name, move |filter| drop(handle.reload(EnvFilter::new(filter))));
    Ok(())
}

fn directives(filter: &str) -> impl Iterator<Item = &str> {
    filter.split(',').map(str::trim).filter(|directive| !directive.is_empty())
}

fn level(word: &str) -> Option<&str> {
    LogLevel::filter_of(word).or_else(|| word.parse::<LevelFilter>().is_ok().then_some(word))
}

/// `filter` with this program's names of levels. A filter without a level of its own gets one, so that warnings are not lost.
fn understood(filter: &str) -> String {
    let translated = directives(filter).map(|directive| match directive.rsplit_once('=') {
        Some((target, word)) => format!("{target}={}", level(word).unwrap_or(word)),
        None => level(directive).unwrap_or(directive).to_owned(),
    });
    let base = match directives(filter).any(|directive| level(directive).is_some()) {
        true => None,
        false if doubt(filter).is_some() || directives(filter).next().is_none() => Some("info".to_owned()),
        false => Some("warn".to_owned()),
    };
    base.into_iter().chain(translated).collect::<Vec<_>>().join(",")
}

/// Adds to each directive about a module the same directive for the other targets of that module's lines.
fn with_crates(filter: &str) -> String {
    let mut all = Vec::new();
    for directive in directives(filter) {
        all.push(directive.to_owned());
        if let Some(path) = directive.strip_prefix("ringraft::") {
            all.extend(HOMES.map(|home| format!("{home}::{path}")));
        }
        for (module, places) in MOVED {
            let Some(rest) = directive.strip_prefix(module) else { continue };
            all.extend(places.iter().map(|place| format!("{place}{rest}")));
        }
    }
    all.join(",")
}

/// Says so if `filter` has a word that is neither a level nor a part of this program, and therefore selects nothing.
pub(crate) fn doubt(filter: &str) -> Option<String> {
    let is_known =
        |word: &&str| level(word).is_some() || word.contains(['=', '[', ':']) || PARTS.contains(word);
    directives(filter).find(|word| !is_known(word)).map(|word| format!("--log {word:?} is no level: {FORM}"))
}

/// Waits until everything logged so far is written, but not for long: for the end of the process.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(FLUSH_TIMEOUT);
    }
}

/// Writes why the process ends, whatever the filter says, and past the queue.
pub(crate) fn say_last(words: &str) {
    eprintln!("{}", as_json("ERROR", words).unwrap_or_else(|| format!("ringraft: {words}")));
}

/// A message as a line of a log in JSON. `None`: the log is text.
fn as_json(level: &str, message: &str) -> Option<String> {
    IS_JSON.load(Ordering::Relaxed).then(|| {
        let mut timestamp = String::new();
        let _into_memory = fmt::time::SystemTime.format_time(&mut fmt::format::Writer::new(&mut timestamp));
        serde_json::json!({ "timestamp": timestamp, "level": level, "message": message, "target": "ringraft" }).to_string()
    })
}

enum Item {
    Line(Vec<u8>),
    /// Everything before it is written: say so.
    Flush(SyncSender<()>),
}

#[derive(Debug)]
struct Queue {
    items: SyncSender<Item>,
    dropped: AtomicU64,
}

impl Queue {
    fn new() -> (Queue, Receiver<Item>) {
        let (items, receiver) = mpsc::sync_channel(QUEUE_LINES);
        (Queue { items, dropped: AtomicU64::new(0) }, receiver)
    }

    fn line(&self) -> Line<'_> {
        Line { queue: self, bytes: Vec::new() }
    }

    fn push(&self, line: Vec<u8>) {
        let dropped = self.dropped.swap(0, Ordering::Relaxed);
        let line = match dropped {
            0 => line,
            _ => {
                let note = format!("({dropped} lines of this log were dropped)");
                [as_json("WARN", &note).unwrap_or(note).as_bytes(), b"\n", &line].concat()
            }
        };
        if self.items.try_send(Item::Line(line)).is_err() {
            self.dropped.fetch_add(dropped + 1, Ordering::Relaxed);
        }
    }

    fn flush(&self, timeout: Duration) {
        let (done, is_done) = mpsc::sync_channel(1);
        if self.items.try_send(Item::Flush(done)).is_ok() {
            // Too late or a thread that is gone: either way this is the end.
            let _ = is_done.recv_timeout(timeout);
        }
    }
}

fn write_all(items: &Receiver<Item>, mut out: impl Write) {
    for item in items {
        match item {
            // A failed write of the log has no place to be reported.
            Item::Line(line) => drop(out.write_all(&line)),
            Item::Flush(done) => drop(done.try_send(())),
        }
    }
}

/// One event on its way: goes into the queue as a whole.
#[derive(Debug)]
struct Line<'a> {
    queue: &'a Queue,
    bytes: Vec<u8>,
}

impl Write for Line<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Line<'_> {
    fn drop(&mut self) {
        if !self.bytes.is_empty() {
            self.queue.push(std::mem::take(&mut self.bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};
    use std::time::Instant;

    #[derive(Clone, Default)]
    struct Written(Arc<Mutex<Vec<u8>>>);

    impl Write for Written {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Written {
        fn text(&self) -> String {
            String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
        }
    }

    #[test]
    fn no_filter_loses_the_warnings_unless_it_says_so() {
        for (typed, meant) in [
            ("warning", "warn"),
            ("NOTICE, ringraft::kv=verbose", "info,ringraft::kv=debug"),
            ("off", "off"),
            ("", "info"),
            ("ringraft::kv", "warn,ringraft::kv"),
            ("inof", "info,inof"),
        ] {
            assert_eq!((understood(typed).as_str(), doubt(typed).is_some()), (meant, typed == "inof"));
        }
    }

    #[test]
    fn a_module_of_ringraft_selects_its_lines_in_every_crate() {
        let written = Written::default();
        let out = written.clone();
        let filter = EnvFilter::new(with_crates("warn,ringraft::shard=debug,ringraft::cli=info"));
        let logs = tracing_subscriber::fmt().with_env_filter(filter).with_writer(move || out.clone());
        tracing::subscriber::with_default(logs.finish(), || {
            tracing::debug!(target: "ringraft_server::clients::front", "first");
            tracing::info!(target: "ringraft_tool::connection", "second");
            tracing::info!(target: "ringraft_node::start", "third");
        });
        assert_eq!(
            ["first", "second", "third"].map(|line| written.text().contains(line)),
            [true, true, false]
        );
    }

    #[test]
    fn a_reader_that_stops_costs_lines_and_nothing_else() {
        let (queue, items) = Queue::new();
        for number in 0..QUEUE_LINES + 10 {
            writeln!(queue.line(), "line {number}").unwrap();
        }
        assert_eq!(queue.dropped.load(Ordering::Relaxed), 10, "and no call has blocked");
        let written = Written::default();
        let out = written.clone();
        let writer = std::thread::spawn(move || write_all(&items, out));
        // The writer catches up at its own pace, and says what was lost before what comes after it.
        let deadline = Instant::now() + Duration::from_secs(30);
        while !written.text().ends_with("again\n") && Instant::now() < deadline {
            writeln!(queue.line(), "again").unwrap();
            queue.flush(Duration::from_secs(30));
            std::thread::yield_now();
        }
        let text = written.text();
        assert!(text.contains("lines of this log were dropped)\n") && text.contains("again\n"), "{text}");
        drop(queue);
        writer.join().unwrap();
        assert!(written.text().starts_with("line 0\nline 1\n"));
    }
}

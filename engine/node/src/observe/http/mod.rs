//! Pages for operators and their tools: the live page, the metrics, the probes and the status.
//!
//! Separate threads serve the pages from data that the shards publish. So no shard waits for a page, and the pages
//! answer even when a shard hangs.

mod history;
mod request;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_STANDARD as STANDARD};

use crate::app::Admission;
use crate::base::clock::now;
use crate::directory::Directory;
use crate::observe::metrics::{Format, Naming};
use crate::observe::readiness::{Quorums, unready};
use crate::observe::status;
use crate::tls::PageStream;
use history::History;
use request::{Request, Waiting};

/// The most pages that are served at once; further requests get a 503. Health probes do not count.
const REQUESTS_MAX: usize = 16;

/// The timeout for receiving a request, and for sending its answer.
const TIMEOUT: Duration = Duration::from_secs(5);

const TEXT: &str = "text/plain; charset=utf-8";

/// The HTTP server of one node. Dropping it stops the server.
pub(crate) struct Pages {
    listener: Arc<TcpListener>,
    /// Behind a lock, as a handle alone would keep an engine out of `catch_unwind`.
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// What the pages are made of.
struct Site {
    directory: Arc<Directory>,
    history: History,
}

struct Answer {
    status: &'static str,
    kind: &'static str,
    body: String,
}

impl Pages {
    /// Starts to serve the pages at `listener`.
    pub(crate) fn serve(listener: TcpListener, directory: Arc<Directory>) -> io::Result<Pages> {
        listener.set_nonblocking(true)?;
        let listener = Arc::new(listener);
        let accepts = Arc::clone(&listener);
        let thread = std::thread::Builder::new().name("ringraft-http".to_owned());
        let thread = thread
            .spawn(move || run(&accepts, &Arc::new(Site { directory, history: History::default() })))?;
        Ok(Pages { listener, thread: Mutex::new(Some(thread)) })
    }

    /// The address of the listener.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.listener.local_addr().ok()
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        // Linux ends an accept on a socket that is shut down.
        let _ended_before = rustix::net::shutdown(&*self.listener, rustix::net::Shutdown::Both);
        let thread = self.thread.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        let _panicked = thread.map(JoinHandle::join);
    }
}

/// Serves the pages, and keeps the history in a second thread until the listener is shut down.
fn run(listener: &TcpListener, site: &Arc<Site>) {
    let (serving, has_ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        let keep_history = move || {
            let mut meter = runtime::CoreMeter::default();
            while has_ended.recv_timeout(history::INTERVAL) == Err(RecvTimeoutError::Timeout) {
                site.history.sample(&site.directory, &mut meter);
            }
        };
        if let Err(error) =
            std::thread::Builder::new().name("ringraft-charts".to_owned()).spawn_scoped(scope, keep_history)
        {
            tracing::warn!(%error, "the live page has no charts");
        }
        accept(listener, site);
        drop(serving);
    });
}

fn accept(listener: &TcpListener, site: &Arc<Site>) {
    let (under_way, mut waiting) = (Arc::new(AtomicUsize::new(0)), Waiting::default());
    loop {
        let take = |stream, request| dispatch(stream, request, site, &under_way);
        match waiting.turn(listener, &site.directory.tls.0, take) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return, // it was shut down
            Err(error) => {
                // The usual cause is a lack of descriptors, which passes.
                tracing::warn!(%error, "cannot take a request for a page");
                std::thread::park_timeout(Duration::from_millis(100));
            }
        }
    }
}

/// Answers probes and refusals at once, as they fit into any socket's buffer. Other pages get a thread.
fn dispatch(stream: PageStream, request: Option<Request>, site: &Arc<Site>, under_way: &Arc<AtomicUsize>) {
    let only_head = request.as_ref().is_some_and(|request| request.method == "HEAD");
    let short = match request {
        None => answer("400 Bad Request", "this is no request of HTTP/1, or a very long one\n".to_owned()),
        Some(request) if request.method != "GET" && !only_head => {
            answer(OTHER_METHOD, "pages are read with GET\n".to_owned())
        }
        Some(request) if is_open(&request.path) => page(&request, site),
        Some(_) if under_way.load(SeqCst) >= REQUESTS_MAX => {
            answer("503 Service Unavailable", "too many requests at a time\n".to_owned())
        }
        Some(request) => {
            under_way.fetch_add(1, SeqCst);
            let (site, guard) = (Arc::clone(site), Busy(Arc::clone(under_way)));
            let started = std::thread::Builder::new().name("ringraft-page".to_owned()).spawn(move || {
                let _busy = guard;
                if let Err(error) = serve(stream, &request, &site) {
                    tracing::debug!(%error, "a page was not delivered");
                }
            });
            if let Err(error) = started {
                tracing::warn!(%error, "no thread for a page");
            }
            return;
        }
    };
    let _gone = send(stream, &short, only_head);
}

/// A request is under way until this is dropped.
struct Busy(Arc<AtomicUsize>);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

/// Answers a request for a page, under the rules of the client port.
fn serve(stream: PageStream, request: &Request, site: &Site) -> io::Result<()> {
    stream.socket().set_nonblocking(false)?;
    stream.socket().set_read_timeout(Some(TIMEOUT))?;
    let (directory, from) = (&site.directory, stream.socket().peer_addr()?);
    let answer = if stream.is_plain() && directory.tls.0.is_required() {
        // The status is not 401, so that no browser asks for the password.
        answer(FORBIDDEN, "this node serves its pages under TLS only: use https\n".to_owned())
    } else if !directory.access.needs_login() && !directory.access.welcomes_without_login(from.ip()) {
        answer(FORBIDDEN, "a cluster without a password shows its pages to this machine only\n".to_owned())
    } else if is_login(directory, from, request.login.as_deref()) {
        page(request, site)
    } else {
        login_first()
    };
    send(stream, &answer, request.method == "HEAD")
}

/// Whether `path` is a health probe. Probes need no password, as they reveal only the node's health.
fn is_open(path: &str) -> bool {
    matches!(path, "/healthz" | "/readyz" | "/stopz")
}

/// Checks a request's Basic login, which browsers and Prometheus send. Pages need a password if clients do.
fn is_login(directory: &Directory, from: SocketAddr, login: Option<&str>) -> bool {
    let setup = directory.access.valid().setup;
    if setup.admit_to_pages(None) == Admission::Granted {
        return true;
    }
    let Some(given) = login.and_then(|login| STANDARD.decode(login).ok()) else { return false };
    let mut halves = given.splitn(2, |byte| *byte == b':');
    let admission = setup.admit_to_pages(halves.next().zip(halves.next().and_then(crate::tls::password_of)));
    if admission == Admission::WrongLogin {
        directory.access.note_wrong_password(now(), from);
    }
    admission == Admission::Granted
}

fn send(mut stream: PageStream, answer: &Answer, only_head: bool) -> io::Result<()> {
    let Answer { status, kind, body } = answer;
    let demand = match *status {
        UNKNOWN => "WWW-Authenticate: Basic realm=\"ringraft\"\r\n",
        OTHER_METHOD => "Allow: GET, HEAD\r\n",
        _ => "",
    };
    stream.socket().set_write_timeout(Some(TIMEOUT))?;
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {}\r\nCache-Control: no-store\r\n\
         X-Content-Type-Options: nosniff\r\n{demand}Connection: close\r\n\r\n",
        body.len()
    );
    stream.finish((head + if only_head { "" } else { body }).as_bytes())
}

fn answer(status: &'static str, body: String) -> Answer {
    Answer { status, kind: TEXT, body }
}

const UNKNOWN: &str = "401 Unauthorized";
const FORBIDDEN: &str = "403 Forbidden";
const OTHER_METHOD: &str = "405 Method Not Allowed";

fn login_first() -> Answer {
    answer(UNKNOWN, "log in as a user that may run INFO\n".to_owned())
}

/// The answer to a probe: `yes`, or the reason against it.
fn verdict(yes: &str, objection: Option<String>) -> Answer {
    match objection {
        None => answer("200 OK", format!("{yes}\n")),
        Some(reason) => answer("503 Service Unavailable", format!("{reason}\n")),
    }
}

fn page(request: &Request, Site { directory, history }: &Site) -> Answer {
    let of = |kind: &'static str, body: String| Answer { status: "200 OK", kind, body };
    match request.path.as_str() {
        "/" => of("text/html; charset=utf-8", include_str!("page.html").to_owned()),
        path @ ("/metrics" | "/metrics/standard") => {
            let format = if request.takes_open_metrics { Format::OpenMetrics } else { Format::Prometheus };
            of(
                format.content_type(),
                format.text(directory, if path == "/metrics" { Naming::All } else { Naming::Standard }),
            )
        }
        "/history" => of("application/json", history.json()),
        "/status" => of("application/json", status::node_status(directory)),
        "/healthz" if directory.is_dead() => {
            answer("503 Service Unavailable", "the engine has ended\n".to_owned())
        }
        "/healthz" | "/readyz" if directory.shards.iter().any(|shard| shard.health.hung().is_some()) => {
            answer("503 Service Unavailable", "a shard hangs: the log says where\n".to_owned())
        }
        "/healthz" => of(TEXT, "ok\n".to_owned()),
        "/readyz" => verdict("ready", unready(directory, now())),
        "/stopz" => verdict("may stop", Quorums::of(directory, now()).need(directory.node)),
        _ => answer(
            "404 Not Found",
            "there are /, /metrics, /metrics/standard, /healthz, /readyz, /stopz, /history and /status\n"
                .to_owned(),
        ),
    }
}

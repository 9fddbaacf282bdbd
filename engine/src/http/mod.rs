//! Pages for operators and their tools: `/`, `/metrics`, `/healthz`, `/readyz` and `/status`.
//!
//! They are served by threads of their own, from what the shards publish: no shard waits for a page, and they answer when a shard
//! does not.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use base64::{Engine as _, prelude::BASE64_STANDARD as STANDARD};

use crate::directory::Directory;
use crate::missing::Missing;
use crate::shard::clock::now;
use crate::{metrics, status};

/// Requests that are answered at a time; the next ones are told to come back.
const REQUESTS_MAX: usize = 16;

/// A request without its body.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// A request must have come, and its answer be taken, within this.
const PATIENCE: Duration = Duration::from_secs(5);

const TEXT: &str = "text/plain; charset=utf-8";

/// The pages of one node. Dropping it ends them.
pub(crate) struct Pages {
    listener: Arc<TcpListener>,
    /// Behind a lock, as a handle alone would keep an engine out of `catch_unwind`.
    thread: Mutex<Option<JoinHandle<()>>>,
}

struct Answer {
    status: &'static str,
    kind: &'static str,
    body: String,
}

impl Pages {
    /// Serves them at `listener`.
    pub(crate) fn serve(listener: TcpListener, directory: Arc<Directory>) -> io::Result<Pages> {
        let listener = Arc::new(listener);
        let accepts = Arc::clone(&listener);
        let thread = std::thread::Builder::new().name("ringraft-http".to_owned());
        let thread = thread.spawn(move || accept(&accepts, &directory))?;
        Ok(Pages { listener, thread: Mutex::new(Some(thread)) })
    }

    /// Where they are.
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

fn accept(listener: &TcpListener, directory: &Arc<Directory>) {
    let under_way = Arc::new(AtomicUsize::new(0));
    loop {
        let stream = match listener.accept() {
            Ok((stream, _)) => stream,
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return, // it was shut down
            Err(error) => {
                // No descriptors, mostly: they come back.
                tracing::warn!(%error, "cannot take a request for a page");
                std::thread::park_timeout(Duration::from_millis(100));
                continue;
            }
        };
        if under_way.load(SeqCst) >= REQUESTS_MAX {
            let answer = answer("503 Service Unavailable", "too many requests at a time\n".to_owned());
            let _gone = send(stream, &answer, false);
            continue;
        }
        under_way.fetch_add(1, SeqCst);
        let (directory, guard) = (Arc::clone(directory), Busy(Arc::clone(&under_way)));
        let thread = std::thread::Builder::new().name("ringraft-page".to_owned());
        let started = thread.spawn(move || {
            let _busy = guard;
            if let Err(error) = serve(stream, &directory) {
                tracing::debug!(%error, "a page was not delivered");
            }
        });
        if let Err(error) = started {
            tracing::warn!(%error, "no thread for a page");
        }
    }
}

/// A request is under way until this is dropped.
struct Busy(Arc<AtomicUsize>);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

fn serve(mut stream: TcpStream, directory: &Directory) -> io::Result<()> {
    let (head, answer) = match read(&mut stream)? {
        Some(Request { method, path, login }) if method == "GET" || method == "HEAD" => {
            let is_known = is_open(&path) || is_login(directory, stream.peer_addr()?, login.as_deref());
            let answer = if is_known { page(&path, directory) } else { login_first() };
            (method == "HEAD", answer)
        }
        Some(_) => (false, answer("405 Method Not Allowed", "pages are read with GET\n".to_owned())),
        None => (
            false,
            answer("400 Bad Request", "this is no request of HTTP/1, or a very long one\n".to_owned()),
        ),
    };
    send(stream, &answer, head)
}

struct Request {
    method: String,
    path: String,
    /// The header `Authorization`.
    login: Option<String>,
}

/// Whoever starts and stops nodes asks without a password, and learns no more than that.
fn is_open(path: &str) -> bool {
    matches!(path, "/healthz" | "/readyz")
}

/// Where clients need a password, pages do: that of a user who may run INFO, as browsers and Prometheus send it.
fn is_login(directory: &Directory, from: SocketAddr, login: Option<&str>) -> bool {
    let setup = directory.access.valid().setup;
    if !setup.needs_login() && setup.default_user().permits(&[b"info"]) {
        return true;
    }
    let given =
        login.and_then(|login| login.strip_prefix("Basic ")).and_then(|login| STANDARD.decode(login).ok());
    let Some(given) = given else { return false };
    let mut halves = given.splitn(2, |byte| *byte == b':');
    let user = halves.next().and_then(|name| setup.user(name));
    let user = user.filter(|user| halves.next().is_some_and(|password| user.accepts(password)));
    if user.is_none() {
        directory.access.note_wrong_password(now(), from);
    }
    user.is_some_and(|user| user.permits(&[b"info"]))
}

/// A request; `None`: it is none.
fn read(stream: &mut TcpStream) -> io::Result<Option<Request>> {
    let deadline = Instant::now() + PATIENCE;
    let mut bytes = Vec::new();
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        stream.set_read_timeout(Some(left))?;
        let mut some = [0; 2048];
        let count = stream.read(&mut some)?;
        bytes.extend_from_slice(&some[..count]);
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut request = httparse::Request::new(&mut headers);
        match request.parse(&bytes) {
            Ok(httparse::Status::Complete(_)) => {
                let part = |part: Option<&str>| part.unwrap_or_default().to_owned();
                let login =
                    request.headers.iter().find(|header| header.name.eq_ignore_ascii_case("authorization"));
                let login = login.map(|header| String::from_utf8_lossy(header.value).into_owned());
                return Ok(Some(Request { method: part(request.method), path: part(request.path), login }));
            }
            Ok(httparse::Status::Partial) if count > 0 && bytes.len() < REQUEST_BYTES_MAX => {}
            _ => return Ok(None),
        }
    }
}

fn send(mut stream: TcpStream, answer: &Answer, only_head: bool) -> io::Result<()> {
    let Answer { status, kind, body } = answer;
    let demand = if *status == UNKNOWN { "WWW-Authenticate: Basic realm=\"ringraft\"\r\n" } else { "" };
    stream.set_write_timeout(Some(PATIENCE))?;
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {}\r\nCache-Control: no-store\r\n\
         X-Content-Type-Options: nosniff\r\n{demand}Connection: close\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes())?;
    if !only_head {
        stream.write_all(body.as_bytes())?;
    }
    stream.shutdown(Shutdown::Write)
}

fn answer(status: &'static str, body: String) -> Answer {
    Answer { status, kind: TEXT, body }
}

const UNKNOWN: &str = "401 Unauthorized";

fn login_first() -> Answer {
    answer(UNKNOWN, "log in as default, with the password of the cluster\n".to_owned())
}

fn page(path: &str, directory: &Directory) -> Answer {
    let of = |kind: &'static str, body: String| Answer { status: "200 OK", kind, body };
    match path.split_once('?').map_or(path, |(path, _)| path) {
        "/" => of("text/html; charset=utf-8", include_str!("page.html").to_owned()),
        "/metrics" => {
            of("application/openmetrics-text; version=1.0.0; charset=utf-8", metrics::open_metrics(directory))
        }
        "/status" => of("application/json", status::node_status(directory)),
        "/healthz" if directory.is_dead() => {
            answer("503 Service Unavailable", "the engine has ended\n".to_owned())
        }
        "/healthz" => of(TEXT, "ok\n".to_owned()),
        "/readyz" => match waits_for(directory) {
            None => of(TEXT, "ready\n".to_owned()),
            Some(reason) => answer("503 Service Unavailable", format!("{reason}\n")),
        },
        _ => answer("404 Not Found", "there are /, /metrics, /healthz, /readyz and /status\n".to_owned()),
    }
}

/// Why this node does not serve all keys now, if so.
fn waits_for(directory: &Directory) -> Option<String> {
    let missing = Missing::of(directory);
    let (leaderless, all) = missing.leaderless;
    if directory.is_dead() {
        Some("the engine has ended".to_owned())
    } else if leaderless > 0 || !missing.is_formed {
        Some(missing.sentence().unwrap_or_else(|| format!("{leaderless} of {all} groups have no leader")))
    } else {
        None
    }
}

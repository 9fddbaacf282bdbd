//! HTTP requests, and the connections whose request is incomplete.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::net::TcpListener;
use std::time::Instant;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::TIMEOUT;
use crate::tls::{PageStream, Tls};

/// The most connections with an incomplete request. A new one replaces the oldest, so idle ones cannot block a probe.
const WAITING_MAX: usize = 64;

/// The size limit of a request without its body.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// What the pages need to know of a request.
pub(super) struct Request {
    pub(super) method: String,
    /// The path, without scheme, host and query.
    pub(super) path: String,
    /// The credentials of the header `Authorization`, if its scheme is `Basic`.
    pub(super) login: Option<String>,
    /// The header `Accept` names OpenMetrics.
    pub(super) takes_open_metrics: bool,
}

impl Request {
    fn new(parsed: &httparse::Request<'_, '_>) -> Request {
        let headers = |name: &'static str| {
            let named = parsed.headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name));
            named.map(|header| String::from_utf8_lossy(header.value))
        };
        let login = headers("authorization").next().and_then(|value| {
            let (scheme, credentials) = value.split_once(' ')?;
            scheme.eq_ignore_ascii_case("basic").then(|| credentials.trim().to_owned())
        });
        Request {
            method: parsed.method.unwrap_or_default().to_owned(),
            path: path_of(parsed.path.unwrap_or_default()).to_owned(),
            login,
            takes_open_metrics: headers("accept").any(|value| value.split(',').any(is_open_metrics)),
        }
    }
}

/// The path of a request's target, which may be a whole URL.
fn path_of(target: &str) -> &str {
    let target = target.split_once('?').map_or(target, |(before, _)| before);
    match target.split_once("://").filter(|_| !target.starts_with('/')) {
        Some((_, rest)) => rest.find('/').map_or("/", |at| &rest[at..]),
        None => target,
    }
}

/// Whether one media range of `Accept` asks for OpenMetrics.
fn is_open_metrics(range: &str) -> bool {
    let mut parts = range.split(';').map(str::trim);
    let is_refusal = |part: &str| part.strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0));
    parts.next().is_some_and(|kind| kind.eq_ignore_ascii_case("application/openmetrics-text"))
        && !parts.any(is_refusal)
}

struct Connection {
    stream: PageStream,
    /// A byte has arrived, so `stream` is of the right kind.
    has_spoken: bool,
    bytes: Vec<u8>,
    deadline: Instant,
}

enum Progress {
    Incomplete,
    Whole(Request),
    /// No request of HTTP/1, or a very long one.
    Malformed,
}

impl Connection {
    /// Puts the connection under TLS if its first byte asks for that. `None`: it has failed.
    fn choose_protocol(self, tls: &Tls) -> Option<Connection> {
        let mut first = [0];
        match self.stream {
            PageStream::Plain(socket) if !self.has_spoken && matches!(socket.peek(&mut first), Ok(1)) => {
                let stream = tls.page_stream(socket, first[0]).ok()?;
                Some(Connection { stream, has_spoken: true, ..self })
            }
            stream => Some(Connection { stream, ..self }),
        }
    }

    /// Reads the bytes that have arrived, without waiting.
    fn advance(&mut self) -> Progress {
        let mut some = [0; 2048];
        if !self.has_spoken {
            // A first byte that arrives just now is left to `choose_protocol`.
            return match self.stream.socket().peek(&mut some) {
                Ok(1..) => Progress::Incomplete,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Progress::Incomplete,
                Ok(0) | Err(_) => Progress::Malformed,
            };
        }
        loop {
            match self.stream.read(&mut some) {
                Ok(count @ 1..) => self.bytes.extend_from_slice(&some[..count]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Progress::Incomplete,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Ok(0) | Err(_) => return Progress::Malformed,
            }
            let mut headers = [httparse::EMPTY_HEADER; 64];
            let mut parsed = httparse::Request::new(&mut headers);
            match parsed.parse(&self.bytes) {
                Ok(httparse::Status::Complete(_)) => return Progress::Whole(Request::new(&parsed)),
                Ok(httparse::Status::Partial) if self.bytes.len() < REQUEST_BYTES_MAX => {}
                _ => return Progress::Malformed,
            }
        }
    }
}

/// The connections whose request has not come yet, oldest first. They take no thread.
#[derive(Default)]
pub(super) struct Waiting(VecDeque<Connection>);

impl Waiting {
    /// Waits until something happens, and hands each finished request to `take`; `None` stands for a malformed one.
    ///
    /// # Errors
    /// An error of the listener, which must not block: `InvalidInput` once it is shut down.
    pub(super) fn turn(
        &mut self,
        listener: &TcpListener,
        tls: &Tls,
        mut take: impl FnMut(PageStream, Option<Request>),
    ) -> io::Result<()> {
        self.wait(listener)?;
        let now = Instant::now();
        for connection in std::mem::take(&mut self.0) {
            let Some(mut connection) = connection.choose_protocol(tls) else { continue };
            match connection.advance() {
                Progress::Whole(request) => take(connection.stream, Some(request)),
                Progress::Malformed => take(connection.stream, None),
                Progress::Incomplete if now < connection.deadline => self.0.push_back(connection),
                Progress::Incomplete => {}
            }
        }
        let stream = match listener.accept() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
            accepted => accepted?.0,
        };
        stream.set_nonblocking(true)?;
        if self.0.len() == WAITING_MAX {
            self.0.pop_front();
        }
        let stream = PageStream::Plain(stream);
        self.0.push_back(Connection {
            stream,
            has_spoken: false,
            bytes: Vec::new(),
            deadline: now + TIMEOUT,
        });
        Ok(())
    }

    fn wait(&self, listener: &TcpListener) -> io::Result<()> {
        let streams = self.0.iter().map(|connection| PollFd::new(connection.stream.socket(), PollFlags::IN));
        let mut sockets: Vec<_> = streams.chain([PollFd::new(listener, PollFlags::IN)]).collect();
        let left = self.0.front().map(|oldest| oldest.deadline.saturating_duration_since(Instant::now()));
        match poll(&mut sockets, left.and_then(|left| Timespec::try_from(left).ok()).as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(target: &str, header: &str) -> Request {
        let text = format!("GET {target} HTTP/1.1\r\n{header}\r\n\r\n");
        let mut headers = [httparse::EMPTY_HEADER; 4];
        let mut parsed = httparse::Request::new(&mut headers);
        assert!(parsed.parse(text.as_bytes()).unwrap().is_complete());
        Request::new(&parsed)
    }

    #[test]
    fn a_request_is_read_as_the_standard_says() {
        for (target, path) in
            [("/healthz?a=b://c/d", "/healthz"), ("http://host:1/healthz", "/healthz"), ("http://host", "/")]
        {
            assert_eq!(request(target, "Host: host").path, path);
        }
        for header in ["Authorization: Basic YTpi", "authorization: basic  YTpi"] {
            assert_eq!(request("/", header).login.as_deref(), Some("YTpi"));
        }
        assert_eq!(request("/", "Authorization: Bearer YTpi").login, None);
        for (accepted, expected) in [
            ("application/openmetrics-text;version=1.0.0;q=0.5,text/plain;q=0.3", true),
            ("text/plain, application/openmetrics-text; q=0", false),
            ("text/plain;version=0.0.4", false),
            ("*/*", false),
        ] {
            assert_eq!(request("/", &format!("Accept: {accepted}")).takes_open_metrics, expected);
        }
    }
}

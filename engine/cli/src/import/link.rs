//! Connections to the server that is imported from.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use redis::rdb::Url;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::{DEFAULT_AUTHORITIES, ImportArgs};
use node::options::read_text;
use tool::connection::access::Stream;
use tool::connection::resp;
use tool::connection::tls::{system_authorities, tool_config};
use tool::terminal::exit::Failure;

/// The timeout for connecting, and for a reply.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const LINE_BYTES_MAX: u64 = 64 << 10;
const INFO_BYTES_MAX: u64 = 1 << 20;

/// The server's address, login and TLS settings.
pub(super) struct Server {
    url: Url,
    tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
}

impl std::fmt::Display for Server {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.url.fmt(out)
    }
}

impl Server {
    pub(super) fn new(url: &str, args: &ImportArgs) -> Result<Server, Failure> {
        let has_scheme = url.contains("://");
        let url = if has_scheme { Url::parse(url) } else { Url::parse(&format!("redis://{url}")) };
        let mut url = url.map_err(|problem| Failure::usage(format!("--from: {problem}")))?;
        if let Some(path) = &args.from_password_file {
            let unreadable = |why| Failure::usage(format!("--from-password-file {}: {why}", path.display()));
            url.password = read_text(path).map_err(unreadable)?.lines().next().map(Into::into);
        }
        let has_authority = args.from_tls_ca.as_os_str() != DEFAULT_AUTHORITIES;
        let (cert, key) = (args.from_tls_cert.as_deref(), args.from_tls_key.as_deref());
        let mut tls = None;
        if url.tls {
            let name = ServerName::try_from(args.from_tls_name.as_ref().unwrap_or(&url.host).clone());
            let name =
                name.map_err(|_| Failure::usage("--from-tls-name: give a host name or an IP address"))?;
            let ca =
                system_authorities().filter(|_| !has_authority).unwrap_or_else(|| args.from_tls_ca.clone());
            tls = Some((tool_config("--from-tls", &ca, cert, key).map_err(Failure::usage)?, name));
        } else if cert.or(key).is_some() || args.from_tls_name.is_some() || has_authority && !has_scheme {
            return Err(Failure::usage("the flags --from-tls-... need TLS: write rediss:// in --from"));
        } else if has_authority {
            eprintln!(
                "ringraft: warning: redis:// is without TLS, so --from-tls-ca has no effect: write rediss://"
            );
        }
        Ok(Server { url, tls })
    }

    /// Connects and logs in.
    pub(super) fn connect(&self) -> io::Result<Link> {
        let Url { host, port, user, password, .. } = &self.url;
        let mut socket = Err(io::Error::other("the name has no address"));
        for address in (host.as_str(), *port).to_socket_addrs()? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&address, ANSWER_TIMEOUT));
        }
        let socket = socket?;
        socket.set_nodelay(true)?;
        socket.set_write_timeout(Some(ANSWER_TIMEOUT))?;
        let stream = match self.tls.clone() {
            None => Stream::Plain(socket),
            Some((config, name)) => Stream::Tls(Box::new(StreamOwned::new(
                ClientConnection::new(config, name).map_err(io::Error::other)?,
                socket,
            ))),
        };
        let mut link = Link { input: BufReader::with_capacity(256 << 10, stream) };
        link.wait_for(ANSWER_TIMEOUT)?;
        match (user, password) {
            (Some(user), password) => {
                drop(link.ask(&[b"AUTH", user, password.as_deref().unwrap_or_default()])?)
            }
            (None, Some(password)) => drop(link.ask(&[b"AUTH", password])?),
            (None, None) => {}
        }
        Ok(link)
    }

    /// How many bytes the server's replication stream has had. `id` must name that stream, if it is given.
    pub(super) fn offset(&self, id: Option<&str>) -> io::Result<u64> {
        let mut link = self.connect()?;
        let len = link.ask(&[b"INFO", b"replication"])?.strip_prefix('$').and_then(|len| len.parse().ok());
        let mut text = String::new();
        link.input.take(len.unwrap_or(0).min(INFO_BYTES_MAX)).read_to_string(&mut text)?;
        let offset = text
            .split_once("\nmaster_repl_offset:")
            .and_then(|(_, rest)| rest.split_once('\r')?.0.parse().ok());
        let is_other = text.contains("master_replid:") && id.is_some_and(|id| !text.contains(id));
        offset
            .filter(|_| !is_other)
            .ok_or_else(|| io::Error::other("INFO does not tell the offset of the replication stream"))
    }

    pub(super) fn failure(&self, error: &io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::PermissionDenied => Failure::usage(format!("{self}: {error}")),
            io::ErrorKind::WouldBlock => Failure::unavailable(format!("{self}: no answer in time")),
            _ => Failure::unavailable(format!("{self}: {error}")),
        }
    }
}

/// A connection.
pub(super) struct Link {
    pub(super) input: BufReader<Stream<TcpStream>>,
}

impl Link {
    /// Sets how long a read waits.
    pub(super) fn wait_for(&self, timeout: Duration) -> io::Result<()> {
        self.input.get_ref().socket().set_read_timeout(Some(timeout))
    }

    pub(super) fn send(&mut self, command: &[&[u8]]) -> io::Result<()> {
        let mut request = Vec::new();
        resp::encode(&mut request, command);
        self.input.get_mut().write_all(&request)?;
        self.input.get_mut().flush()
    }

    /// Sends a command and reads the first line of its reply.
    pub(super) fn ask(&mut self, command: &[&[u8]]) -> io::Result<String> {
        self.send(command)?;
        self.line()
    }

    /// The next line that is not empty: a server sends empty lines while it makes a snapshot. An error reply is `PermissionDenied`.
    pub(super) fn line(&mut self) -> io::Result<String> {
        loop {
            let mut line = String::new();
            self.input.by_ref().take(LINE_BYTES_MAX).read_line(&mut line)?;
            match line.strip_suffix('\n').map(str::trim_end) {
                None => return Err(io::Error::other("the connection was closed, or does not speak RESP")),
                Some("") => {}
                Some(error) if error.starts_with('-') => {
                    return Err(io::Error::new(io::ErrorKind::PermissionDenied, &error[1..]));
                }
                Some(line) => return Ok(line.to_owned()),
            }
        }
    }
}

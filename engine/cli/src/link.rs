//! Connections to a Redis that is imported from or exported to.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use redis::rdb::Url;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use node::options::read_text;
use tool::connection::access::Stream;
use tool::connection::resp::{self, Reply};
use tool::connection::tls::{system_authorities, tool_config};
use tool::terminal::exit::Failure;

/// The timeout for connecting, and for a reply.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const LINE_BYTES_MAX: u64 = 64 << 10;
/// The path that stands for the system's authorities, wherever they are stored.
pub(crate) const DEFAULT_AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// The flags that say how to reach a server. Their names begin with `flag`, which gives the URL.
pub(crate) struct Flags<'a> {
    pub(crate) flag: &'static str,
    pub(crate) password_file: Option<&'a Path>,
    pub(crate) ca: Option<&'a Path>,
    pub(crate) name: Option<&'a String>,
    pub(crate) cert: Option<&'a Path>,
    pub(crate) key: Option<&'a Path>,
}

/// The server's address, login and TLS settings.
pub(crate) struct Server {
    url: Url,
    tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
}

impl std::fmt::Display for Server {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.url.fmt(out)
    }
}

impl Server {
    pub(crate) fn new(url: &str, flags: Flags<'_>) -> Result<Server, Failure> {
        let Flags { flag, password_file, ca, name, cert, key } = flags;
        let has_scheme = url.contains("://");
        let url = if has_scheme { Url::parse(url) } else { Url::parse(&format!("redis://{url}")) };
        let mut url = url.map_err(|problem| Failure::usage(format!("{flag}: {problem}")))?;
        if let Some(path) = password_file {
            let unreadable = |why| Failure::usage(format!("{flag}-password-file {}: {why}", path.display()));
            url.password = read_text(path).map_err(unreadable)?.lines().next().map(Into::into);
        }
        let mut tls = None;
        if url.tls {
            let name = ServerName::try_from(name.unwrap_or(&url.host).clone());
            let name = name
                .map_err(|_| Failure::usage(format!("{flag}-tls-name: give a host name or an IP address")))?;
            let ca = ca
                .map(Path::to_owned)
                .or_else(system_authorities)
                .unwrap_or_else(|| DEFAULT_AUTHORITIES.into());
            tls = Some((tool_config(&format!("{flag}-tls"), &ca, cert, key).map_err(Failure::usage)?, name));
        } else if cert.or(key).is_some() || name.is_some() || ca.is_some() && !has_scheme {
            return Err(Failure::usage(format!(
                "the flags {flag}-tls-... need TLS: write rediss:// in {flag}"
            )));
        } else if ca.is_some() {
            eprintln!(
                "ringraft: warning: redis:// is without TLS, so {flag}-tls-ca has no effect: write rediss://"
            );
        }
        Ok(Server { url, tls })
    }

    /// Another server of the same cluster, at `HOST:PORT`, with the same login and TLS settings.
    pub(crate) fn neighbour(&self, address: &str) -> io::Result<Server> {
        let Url { host, port, .. } = Url::parse(&format!("redis://{address}")).map_err(io::Error::other)?;
        let mut tls = self.tls.clone();
        // A name that was given for the certificates holds for all servers.
        if let Some((_, name)) = tls.as_mut().filter(|(_, name)| name.to_str() == self.url.host) {
            *name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
        }
        Ok(Server { url: Url { host, port, ..self.url.clone() }, tls })
    }

    /// Connects and logs in.
    pub(crate) fn connect(&self) -> io::Result<Link> {
        let Url { host, port, user, password, .. } = &self.url;
        let mut socket = Err(io::Error::other("the name has no address"));
        for address in (host.as_str(), *port).to_socket_addrs()? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&address, ANSWER_TIMEOUT));
        }
        let socket = socket?;
        let stream = match self.tls.clone() {
            None => Stream::Plain(socket),
            Some((config, name)) => Stream::Tls(Box::new(StreamOwned::new(
                ClientConnection::new(config, name).map_err(io::Error::other)?,
                socket,
            ))),
        };
        let mut link = Link::new(stream)?;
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
    pub(crate) fn offset(&self, id: Option<&str>) -> io::Result<u64> {
        let text = self.connect()?.info("replication")?;
        let offset = info_field(&text, "master_repl_offset").and_then(|offset| offset.parse().ok());
        let is_other = text.contains("master_replid:") && id.is_some_and(|id| !text.contains(id));
        offset
            .filter(|_| !is_other)
            .ok_or_else(|| io::Error::other("INFO does not tell the offset of the replication stream"))
    }

    pub(crate) fn failure(&self, error: &io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::PermissionDenied => Failure::usage(format!("{self}: {error}")),
            io::ErrorKind::WouldBlock => Failure::unavailable(format!("{self}: no answer in time")),
            _ => Failure::unavailable(format!("{self}: {error}")),
        }
    }
}

/// A connection.
pub(crate) struct Link {
    pub(crate) input: BufReader<Stream<TcpStream>>,
}

impl Link {
    pub(crate) fn new(stream: Stream<TcpStream>) -> io::Result<Link> {
        stream.socket().set_nodelay(true)?;
        let link = Link { input: BufReader::with_capacity(256 << 10, stream) };
        link.be_patient(ANSWER_TIMEOUT).map(|()| link)
    }

    /// Sets how long reads and writes wait.
    pub(crate) fn be_patient(&self, timeout: Duration) -> io::Result<()> {
        self.input.get_ref().socket().set_write_timeout(Some(timeout))?;
        self.wait_for(timeout)
    }

    /// Sets how long a read waits.
    pub(crate) fn wait_for(&self, timeout: Duration) -> io::Result<()> {
        self.input.get_ref().socket().set_read_timeout(Some(timeout))
    }

    pub(crate) fn send(&mut self, command: &[&[u8]]) -> io::Result<()> {
        self.write_all(&encoded(command))?;
        self.flush()
    }

    /// Hands the next reply to `read`. A push of RESP3 is read as an array.
    pub(crate) fn reply<T>(&mut self, read: impl FnOnce(Reply<'_>) -> T) -> io::Result<T> {
        // A reply that is whole in the input's buffer is not copied.
        let mut gathered = Vec::new();
        loop {
            let fresh = match self.input.fill_buf() {
                Ok([]) => return Err(io::Error::other("the connection was closed")),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                fresh => fresh?,
            };
            let (before, len) = (gathered.len(), fresh.len().min(gathered.len().max(256)));
            if before > 0 {
                gathered.extend_from_slice(&fresh[..len]);
            } else if fresh[0] == b'>' {
                gathered = [b"*", &fresh[1..len]].concat();
            }
            match resp::decode(if gathered.is_empty() { fresh } else { &gathered })
                .map_err(io::Error::other)?
            {
                Some((reply, used)) => {
                    let result = read(reply);
                    self.input.consume(used - before);
                    return Ok(result);
                }
                None if gathered.is_empty() => gathered.extend_from_slice(&fresh[..len]),
                None => {}
            }
            self.input.consume(len);
        }
    }

    /// Sends a command whose reply `read` must accept. An error reply is `PermissionDenied`.
    pub(crate) fn call<T>(
        &mut self,
        command: &[&[u8]],
        read: impl FnOnce(Reply<'_>) -> Option<T>,
    ) -> io::Result<T> {
        self.send(command)?;
        self.reply(|reply| read(reply).ok_or_else(|| unexpected(reply)))?
    }

    /// A section of INFO.
    pub(crate) fn info(&mut self, section: &str) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&self.call(&[b"INFO", section.as_bytes()], bulk)?).into_owned())
    }

    /// Sends a command and reads the first line of its reply.
    pub(crate) fn ask(&mut self, command: &[&[u8]]) -> io::Result<String> {
        self.send(command)?;
        self.line()
    }

    /// The next line that is not empty: a server sends empty lines while it makes a snapshot. An error reply is `PermissionDenied`.
    pub(crate) fn line(&mut self) -> io::Result<String> {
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

impl Write for Link {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.input.get_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.input.get_mut().flush()
    }
}

/// A command as a request.
pub(crate) fn encoded(command: &[&[u8]]) -> Vec<u8> {
    let mut request = Vec::new();
    resp::encode(&mut request, command);
    request
}

/// The bytes of a reply that is a bulk string.
pub(crate) fn bulk(reply: Reply<'_>) -> Option<Vec<u8>> {
    if let Reply::Bulk(bytes) = reply { Some(bytes.to_vec()) } else { None }
}

/// The error for a reply that is not the wanted one. An error reply is `PermissionDenied`.
pub(crate) fn unexpected(reply: Reply<'_>) -> io::Error {
    match reply {
        Reply::Error(text) => io::Error::new(io::ErrorKind::PermissionDenied, String::from_utf8_lossy(text)),
        _ => io::Error::other("a reply is not what Redis answers"),
    }
}

/// The value of a field of INFO.
pub(crate) fn info_field<'i>(info: &'i str, name: &str) -> Option<&'i str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// The databases that INFO lists, each with its number of keys.
pub(crate) fn databases(info: &str) -> impl Iterator<Item = (u64, u64)> {
    info.lines().filter_map(|line| {
        let (db, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
        Some((db.parse().ok()?, rest.split(',').next()?.parse().ok()?))
    })
}

//! A connection to one node that never blocks once it is made, with TLS or without.

use std::io::{self, ErrorKind, Read, Write};
use std::net::ToSocketAddrs;
use std::time::Duration;

use mio::net::TcpStream;

use super::Connector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// One call of [`Socket::receive`] takes about this much at most.
const INPUT_BYTES: usize = 1 << 20;

pub(super) struct Socket {
    pub(super) stream: TcpStream,
    #[cfg(feature = "tls")]
    tls: Option<Box<rustls::ClientConnection>>,
    buffer: Vec<u8>,
    pub(super) input: Vec<u8>,
    pub(super) out: Vec<u8>,
    /// The bytes at the front of `out` that are sent.
    sent: usize,
}

/// Turns a wait into `None`.
fn unless_blocked(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Ok(0) => Err(io::Error::other("it has closed the connection")),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        Err(error) if error.kind() == ErrorKind::Interrupted => Ok(Some(0)),
        result => result.map(Some),
    }
}

impl Socket {
    /// Connects to `host:port`. Of a name with several addresses, another `round` tries another one first.
    pub(super) fn connect(address: &str, round: usize, _connector: &Connector) -> io::Result<Socket> {
        let all: Vec<_> = address.to_socket_addrs()?.collect();
        let mut stream = Err(io::Error::other("the name has no address"));
        for one in all.iter().cycle().skip(round % all.len().max(1)).take(all.len()) {
            stream = stream.or_else(|_| std::net::TcpStream::connect_timeout(one, CONNECT_TIMEOUT));
        }
        let stream = stream?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Socket {
            stream: TcpStream::from_std(stream),
            #[cfg(feature = "tls")]
            tls: _connector.tls.clone().map(|config| begin_tls(config, address)).transpose()?,
            buffer: vec![0; 64 << 10],
            input: Vec::new(),
            out: Vec::new(),
            sent: 0,
        })
    }

    /// Sends as much of `out` as the connection takes, and returns how much that was.
    pub(super) fn send(&mut self) -> io::Result<usize> {
        let before = self.sent;
        while let Some(bytes) = self.send_some()? {
            self.sent += bytes;
        }
        let bytes = self.sent - before;
        if self.sent == self.out.len() {
            self.sent = 0;
            self.out.clear();
            self.out.shrink_to(INPUT_BYTES);
        }
        Ok(bytes)
    }

    fn send_some(&mut self) -> io::Result<Option<usize>> {
        let rest = &self.out[self.sent..];
        #[cfg(feature = "tls")]
        if let Some(tls) = &mut self.tls {
            if tls.wants_write() {
                return Ok(unless_blocked(tls.write_tls(&mut self.stream))?.map(|_| 0));
            }
            return Ok(Some(tls.writer().write(rest)?).filter(|bytes| *bytes > 0));
        }
        if rest.is_empty() { Ok(None) } else { unless_blocked(self.stream.write(rest)) }
    }

    /// Appends what has come to `input`, also before an error. True: more may wait.
    pub(super) fn receive(&mut self) -> io::Result<bool> {
        let end = self.input.len() + INPUT_BYTES;
        while self.input.len() < end {
            let Some(bytes) = self.receive_some()? else { return Ok(false) };
            self.input.extend_from_slice(&self.buffer[..bytes]);
        }
        Ok(true)
    }

    fn receive_some(&mut self) -> io::Result<Option<usize>> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &mut self.tls {
            if let plain @ Some(_) = unless_blocked(tls.reader().read(&mut self.buffer))? {
                return Ok(plain);
            }
            let came = unless_blocked(tls.read_tls(&mut self.stream))?;
            tls.process_new_packets()
                .map_err(|error| io::Error::new(ErrorKind::PermissionDenied, format!("TLS: {error}")))?;
            return Ok(came.map(|_| 0));
        }
        unless_blocked(self.stream.read(&mut self.buffer))
    }
}

#[cfg(feature = "tls")]
fn begin_tls(
    config: std::sync::Arc<rustls::ClientConfig>,
    address: &str,
) -> io::Result<Box<rustls::ClientConnection>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let name = host.to_owned().try_into().map_err(io::Error::other)?;
    rustls::ClientConnection::new(config, name).map(Box::new).map_err(io::Error::other)
}

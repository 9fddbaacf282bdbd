//! The connection of a reader of the HTTP pages, under the node's certificate if the reader speaks TLS.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};

#[cfg(feature = "tls")]
use rustls::{ServerConnection, StreamOwned};

use super::Tls;

/// A reader's connection. Its first byte decides whether it is under TLS.
pub(crate) enum PageStream {
    Plain(TcpStream),
    #[cfg(feature = "tls")]
    Secure(Box<StreamOwned<ServerConnection, TcpStream>>),
}

impl Tls {
    /// Wraps a connection whose first byte is `first`.
    #[cfg_attr(not(feature = "tls"), allow(unused_variables, reason = "such a build has no certificate"))]
    pub(crate) fn page_stream(&self, socket: TcpStream, first: u8) -> io::Result<PageStream> {
        #[cfg(feature = "tls")]
        if let Some(clients) = self.clients.as_ref().filter(|_| first == super::sockets::HANDSHAKE) {
            let connection = ServerConnection::new(clients.config()).map_err(io::Error::other)?;
            return Ok(PageStream::Secure(Box::new(StreamOwned::new(connection, socket))));
        }
        Ok(PageStream::Plain(socket))
    }
}

impl PageStream {
    pub(crate) fn socket(&self) -> &TcpStream {
        match self {
            PageStream::Plain(socket) => socket,
            #[cfg(feature = "tls")]
            PageStream::Secure(stream) => stream.get_ref(),
        }
    }

    pub(crate) fn is_plain(&self) -> bool {
        matches!(self, PageStream::Plain(_))
    }

    /// Sends the last bytes, and ends the sending side.
    pub(crate) fn finish(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            PageStream::Plain(socket) => socket.write_all(bytes)?,
            #[cfg(feature = "tls")]
            PageStream::Secure(stream) => {
                stream.write_all(bytes)?;
                stream.conn.send_close_notify();
                stream.flush()?;
            }
        }
        self.socket().shutdown(Shutdown::Write)
    }
}

impl Read for PageStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            PageStream::Plain(socket) => socket.read(buffer),
            #[cfg(feature = "tls")]
            PageStream::Secure(stream) => stream.read(buffer),
        }
    }
}

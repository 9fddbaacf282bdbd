//! One question at a peer port, on a blocking socket, for a node that has not started yet.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use net::handshake::Message;

use super::Tls;
#[cfg(feature = "tls")]
use super::peers::{End, Judged, PeerTls};
#[cfg(feature = "tls")]
use super::session::Session;

/// A node answers within this time, and a server of another protocol may stay silent.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Why a question at a peer port has no answer.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// No connection was made.
    #[error("{0}")]
    Unreachable(std::io::Error),
    /// The two ends share no secret.
    #[error("it has another secret than this node")]
    OtherSecret,
    /// The other end is silent, closes the connection, or speaks another protocol.
    #[error("it does not answer as a node does to its peers")]
    NoPeer,
}

/// A connection, with the bytes that have come and are not read yet.
struct Call {
    stream: TcpStream,
    #[cfg(feature = "tls")]
    session: Option<Session>,
    plain: Vec<u8>,
}

impl Tls {
    /// Sends a message to a peer port, after the proof of the secret if there is one, and returns the answer.
    #[cfg_attr(not(feature = "tls"), allow(clippy::unused_self, reason = "such a build has no secret"))]
    pub(crate) fn ask(&self, address: SocketAddr, message: &Message) -> Result<Message, AskError> {
        let stream = TcpStream::connect_timeout(&address, TIMEOUT).map_err(AskError::Unreachable)?;
        stream.set_read_timeout(Some(TIMEOUT)).map_err(AskError::Unreachable)?;
        #[cfg(feature = "tls")]
        let session =
            self.peers.as_ref().map(|peers| peers.call()).transpose().map_err(|_| AskError::NoPeer)?;
        let mut call = Call {
            stream,
            #[cfg(feature = "tls")]
            session,
            plain: Vec::new(),
        };
        #[cfg(feature = "tls")]
        self.peers.iter().try_for_each(|peers| call.exchange_proofs(peers))?;
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        call.send(&bytes)?;
        loop {
            match Message::decode(&call.plain).map_err(|_| AskError::NoPeer)? {
                Some((answer, _)) => return Ok(answer),
                None => call.receive()?,
            }
        }
    }
}

impl Call {
    #[cfg(feature = "tls")]
    fn exchange_proofs(&mut self, peers: &PeerTls) -> Result<(), AskError> {
        while self.session.as_ref().is_some_and(Session::is_handshaking) {
            self.send(&[])?;
            self.receive()?;
        }
        let binding =
            self.session.as_ref().and_then(|session| session.binding().ok()).ok_or(AskError::NoPeer)?;
        self.send(&peers.prove(&binding, End::Caller))?;
        loop {
            match peers.judge(&binding, End::Called, &self.plain) {
                Judged::Incomplete => self.receive()?,
                Judged::Proven(bytes) => {
                    self.plain.drain(..bytes);
                    return Ok(());
                }
                Judged::Refused if self.plain == [0] => return Err(AskError::OtherSecret),
                Judged::Refused => return Err(AskError::NoPeer),
            }
        }
    }

    fn send(&mut self, plain: &[u8]) -> Result<(), AskError> {
        #[cfg(feature = "tls")]
        let sealed = self.session.as_mut().map(|session| (session.write(plain), session.take_out()).1);
        #[cfg(feature = "tls")]
        let plain = sealed.as_deref().unwrap_or(plain);
        self.stream.write_all(plain).map_err(|_| AskError::NoPeer)
    }

    fn receive(&mut self) -> Result<(), AskError> {
        let mut buffer = [0; 4096];
        let count = self.stream.read(&mut buffer).ok().filter(|count| *count > 0).ok_or(AskError::NoPeer)?;
        #[cfg(feature = "tls")]
        if let Some(session) = &mut self.session {
            return session
                .receive(&buffer[..count], &mut self.plain)
                .map(drop)
                .map_err(|_| AskError::NoPeer);
        }
        self.plain.extend(&buffer[..count]);
        Ok(())
    }
}

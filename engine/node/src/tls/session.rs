//! One connection under TLS, without I/O.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, Error, ServerConfig, ServerConnection};

/// What both ends of a connection know and nobody else does.
pub(super) type Binding = [u8; 32];

const BINDING_LABEL: &[u8] = b"EXPORTER-ringraft-peer";

/// Turns what the network brings into what was meant, and back.
pub(super) struct Session {
    connection: Connection,
}

impl Session {
    pub(super) fn server(config: Arc<ServerConfig>) -> Result<Session, Error> {
        Session::new(ServerConnection::new(config)?.into())
    }

    /// The end that called. `name` is asked for, and looked for in the certificate if the configuration cares.
    pub(super) fn client(config: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Session, Error> {
        Session::new(ClientConnection::new(config, name)?.into())
    }

    fn new(mut connection: Connection) -> Result<Session, Error> {
        connection.set_buffer_limit(None); // who writes does so in pieces
        Ok(Session { connection })
    }

    /// Takes bytes of the network and adds what they mean to `plain`. True: the other end says that nothing more comes.
    ///
    /// # Errors
    /// The other end does not speak TLS as it should, or refuses us. What is to be told to it is in [`Session::take_out`].
    pub(super) fn receive(&mut self, mut bytes: &[u8], plain: &mut Vec<u8>) -> Result<bool, Error> {
        let mut is_closed = false;
        while !bytes.is_empty() {
            let taken = self.connection.read_tls(&mut bytes);
            if !taken.is_ok_and(|count| count > 0) {
                break; // behind its last word
            }
            let state = self.connection.process_new_packets()?;
            let before = plain.len();
            plain.resize(before + state.plaintext_bytes_to_read(), 0);
            let whole = self.connection.reader().read_exact(&mut plain[before..]);
            whole.expect("as many bytes are there");
            is_closed |= state.peer_has_closed();
        }
        Ok(is_closed)
    }

    /// Encrypts bytes, or keeps them until the handshake is through.
    pub(super) fn write(&mut self, plain: &[u8]) {
        self.connection.writer().write_all(plain).expect("its buffer has no limit");
    }

    /// Tells the other end that nothing more comes.
    pub(super) fn finish(&mut self) {
        self.connection.send_close_notify();
    }

    /// What is to be sent.
    pub(super) fn take_out(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        while self.connection.wants_write() {
            self.connection.write_tls(&mut out).expect("a Vec takes any bytes");
        }
        out
    }

    pub(super) fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// What this connection has and no other one. Only after the handshake.
    pub(super) fn binding(&self) -> Result<Binding, Error> {
        let binding = [0; 32];
        match &self.connection {
            Connection::Client(client) => client.export_keying_material(binding, BINDING_LABEL, None),
            Connection::Server(server) => server.export_keying_material(binding, BINDING_LABEL, None),
        }
    }
}

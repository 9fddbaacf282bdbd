//! One connection under TLS, without I/O.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, Error, ServerConfig, ServerConnection};

/// Key material that only the two ends of a connection know.
pub(super) type Binding = [u8; 32];

const BINDING_LABEL: &[u8] = b"EXPORTER-ringraft-peer";

/// Decrypts the received bytes of one connection, and encrypts the bytes to send.
pub(super) struct Session {
    connection: Connection,
}

impl Session {
    pub(super) fn server(config: Arc<ServerConfig>) -> Result<Session, Error> {
        Session::new(ServerConnection::new(config)?.into())
    }

    /// Creates the dialing end. `name` is the server name, which the configuration may check in the certificate.
    pub(super) fn client(config: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Session, Error> {
        Session::new(ClientConnection::new(config, name)?.into())
    }

    fn new(mut connection: Connection) -> Result<Session, Error> {
        connection.set_buffer_limit(None); // the caller writes in bounded pieces
        Ok(Session { connection })
    }

    /// Decrypts received bytes and appends the result to `plain`. Returns true if the other end has finished sending.
    ///
    /// # Errors
    /// The other end violates TLS or refuses this end. The alert to send is in [`Session::take_out`].
    pub(super) fn receive(&mut self, mut bytes: &[u8], plain: &mut Vec<u8>) -> Result<bool, Error> {
        let mut is_closed = false;
        while !bytes.is_empty() {
            let taken = self.connection.read_tls(&mut bytes);
            if !taken.is_ok_and(|count| count > 0) {
                break; // bytes after the closing alert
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

    /// Encrypts bytes, or keeps them until the handshake is complete.
    pub(super) fn write(&mut self, plain: &[u8]) {
        self.connection.writer().write_all(plain).expect("its buffer has no limit");
    }

    /// Tells the other end that nothing more comes.
    pub(super) fn finish(&mut self) {
        self.connection.send_close_notify();
    }

    /// Takes the encrypted bytes that wait to be sent.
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

    /// The key material that is unique to this connection. Available only after the handshake.
    pub(super) fn binding(&self) -> Result<Binding, Error> {
        let binding = [0; 32];
        match &self.connection {
            Connection::Client(client) => client.export_keying_material(binding, BINDING_LABEL, None),
            Connection::Server(server) => server.export_keying_material(binding, BINDING_LABEL, None),
        }
    }
}

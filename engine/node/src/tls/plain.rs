//! A build without a TLS provider: its sockets are the ring's, and the settings that need cryptography are refused.

use std::net::SocketAddr;

use net::password::Password;
use runtime::{BufferMut, Event, Part, Ring, SocketId};

use crate::base::io::Input;
use crate::options::{Options, Secrets};

pub(crate) fn password_of(_clear: &[u8]) -> Option<Password> {
    None
}

#[derive(Clone, Default)]
pub(crate) struct Tls(());

impl Tls {
    pub(crate) fn certificates_end(&self) -> Option<u64> {
        None
    }

    pub(crate) fn is_required(&self) -> bool {
        false
    }

    pub(crate) fn new(options: &Options, _secrets: &Secrets) -> Result<Tls, String> {
        let given = [
            ("password", options.password.is_some() || options.password_file.is_some()),
            ("secret", options.secret.is_some() || options.secret_file.is_some()),
            ("tls_cert", options.tls_cert.is_some() || options.tls_key.is_some()),
            ("tls_client_ca", options.tls_client_ca.is_some()),
            ("tls_only", options.tls_only),
        ];
        match given.iter().find(|(_, is_given)| *is_given) {
            Some((name, _)) => Err(format!(
                "{name}: this program is built without TLS: turn on the feature aws-lc-rs or ring"
            )),
            None => Ok(Tls(())),
        }
    }
}

/// The TLS of a client's connection that goes to another shard.
pub(crate) struct TlsState;

/// All sockets of a shard.
pub(crate) struct Sockets(Ring);

impl Sockets {
    pub(crate) fn new(ring: Ring, _tls: Tls) -> Sockets {
        Sockets(ring)
    }

    pub(crate) fn begin_turn(&mut self, _inputs: &mut [Input]) {}

    pub(crate) fn has_more(&self) -> bool {
        false
    }

    pub(crate) fn accept_client(&mut self, _socket: SocketId) {}

    pub(crate) fn release(&mut self, socket: SocketId) -> Option<(std::os::fd::OwnedFd, TlsState)> {
        (!self.0.is_in_use(socket)).then(|| Some((self.0.release(socket)?, TlsState)))?
    }

    pub(crate) fn adopt(&mut self, _socket: SocketId, _tls: TlsState) {}

    pub(crate) fn accept_peer(&mut self, _socket: SocketId) {}

    pub(crate) fn connect(&mut self, address: SocketAddr) -> SocketId {
        self.0.connect(address)
    }

    pub(crate) fn handle_event(&mut self, event: Event, _inputs: &mut [Input]) -> Option<Event> {
        Some(event)
    }

    pub(crate) fn receive(&mut self, socket: SocketId) {
        self.0.receive(socket);
    }

    pub(crate) fn pause(&mut self, socket: SocketId) {
        self.0.pause(socket);
    }

    pub(crate) fn receive_into(
        &mut self,
        socket: SocketId,
        buffer: BufferMut,
        from: usize,
        _inputs: &mut [Input],
    ) {
        self.0.receive_into(socket, buffer, from);
    }

    pub(crate) fn send(&mut self, socket: SocketId, parts: Vec<Part>, _inputs: &mut [Input]) {
        self.0.send(socket, parts);
    }

    pub(crate) fn finish(&mut self, socket: SocketId, _inputs: &mut [Input]) {
        self.0.finish(socket);
    }

    pub(crate) fn close(&mut self, socket: SocketId) {
        self.0.close(socket);
    }
}

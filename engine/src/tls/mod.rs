//! TLS between the ring and the shard: clients may speak it at the same ports as plain RESP, and peers that share a secret always do.
//!
//! The shard knows nothing of it. [`Sockets`] stands between its driver and the ring: bytes are decrypted on their way in and encrypted on
//! their way out, and a peer is connected when it has proved itself.

mod clients;
mod files;
mod peers;
mod session;
mod sockets;
#[cfg(feature = "cli")]
mod tools;
mod words;

use std::sync::Arc;

use crate::options::{Options, Secrets};

pub use clients::ClientCertificates;
pub(crate) use clients::ClientTls;
pub(crate) use peers::PeerTls;
pub(crate) use sockets::Sockets;
#[cfg(feature = "cli")]
pub(crate) use {tools::system_authorities, tools::tool_config, words::in_words};

/// Says this to a node whose peers prove a secret, as its first words and as its proof. Neither may get anywhere.
#[cfg(feature = "fuzzing")]
pub fn strangers_words(bytes: &[u8]) {
    static PEERS: std::sync::LazyLock<PeerTls> = std::sync::LazyLock::new(|| {
        let secret = crate::options::Secret::new("a secret for the fuzzer").expect("it is one");
        PeerTls::new(&[secret], false).expect("it is long enough")
    });
    let mut session = PEERS.answer().expect("a session can be made");
    let mut plain = Vec::new();
    let _refused = session.take_in(bytes, &mut plain);
    assert!(plain.is_empty() && session.is_handshaking(), "a stranger was heard before the handshake");
    let judged = PEERS.judge(&[7; 32], peers::End::Caller, bytes);
    assert!(!matches!(judged, peers::Judged::Proven(_)), "a secret was guessed");
}

/// What a node's sockets need to know.
#[derive(Clone, Default)]
pub(crate) struct Tls {
    /// The node's certificate. `None`: clients speak plain RESP.
    pub(crate) clients: Option<Arc<ClientTls>>,
    /// What the nodes share. `None`: whoever reaches a port for peers may be one.
    pub(crate) peers: Option<Arc<PeerTls>>,
}

impl Tls {
    /// Reads the files that a node's settings name.
    ///
    /// # Errors
    /// A sentence that names the setting and the file.
    pub(crate) fn new(options: &Options, secrets: &Secrets) -> Result<Tls, String> {
        let secrets = peers::proven(secrets);
        let peers = (!secrets.is_empty()).then(|| PeerTls::new(&secrets, options.plain_peers)).transpose()?;
        Ok(Tls { clients: ClientTls::new(options)?.map(Arc::new), peers: peers.map(Arc::new) })
    }
}

/// Why a setting is refused that needs cryptography.
pub(crate) const NO_PROVIDER: &str =
    "this program is built without TLS: turn on the feature aws-lc-rs or ring";

/// The password with this text in clear. `None`: the program is built without cryptography.
pub(crate) fn password_of(clear: &[u8]) -> Option<net::password::Password> {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, clear);
    digest.as_ref().try_into().ok().map(net::password::Password::from_bytes)
}

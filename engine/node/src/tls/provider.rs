//! The cryptography provider that a feature selects, and the TLS state that a node builds from its settings.

use std::sync::Arc;

use net::password::Password;

use super::clients::ClientTls;
use super::peers::PeerTls;
use crate::options::{Options, Secrets};

#[cfg(not(feature = "aws-lc-rs"))]
pub(super) use ring as crypto;
#[cfg(feature = "aws-lc-rs")]
pub(super) use {aws_lc_rs as crypto, rustls::crypto::aws_lc_rs::default_provider};

#[cfg(not(feature = "aws-lc-rs"))]
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange, and a program that chooses it accepts that"
)]
pub(super) fn default_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Hashes a clear-text password. A build without a provider returns `None`.
pub(crate) fn password_of(clear: &[u8]) -> Option<Password> {
    crypto::digest::digest(&crypto::digest::SHA256, clear).as_ref().try_into().ok().map(Password::from_bytes)
}

/// Feeds `bytes` to a node with a secret, as a handshake and as a proof, and asserts that neither is accepted.
#[cfg(feature = "fuzzing")]
pub fn strangers_words(bytes: &[u8]) {
    static PEERS: std::sync::LazyLock<PeerTls> = std::sync::LazyLock::new(|| {
        let secret = crate::options::Secret::new("a secret for the fuzzer").expect("it is one");
        PeerTls::new(&[secret], false).expect("it is long enough")
    });
    let mut session = PEERS.answer().expect("a session can be made");
    let mut plain = Vec::new();
    let _refused = session.receive(bytes, &mut plain);
    assert!(plain.is_empty() && session.is_handshaking(), "a stranger was heard before the handshake");
    let judged = PEERS.judge(&[7; 32], super::peers::End::Caller, bytes);
    assert!(!matches!(judged, super::peers::Judged::Proven(_)), "a secret was guessed");
}

/// The TLS state of a node's sockets.
#[derive(Clone, Default)]
pub(crate) struct Tls {
    /// The node's certificate. `None`: clients speak plain RESP.
    pub(crate) clients: Option<Arc<ClientTls>>,
    /// The cluster's secrets. `None`: any connection to a peer port is accepted without a proof.
    pub(crate) peers: Option<Arc<PeerTls>>,
}

impl Tls {
    /// When the first of the certificates for clients ends, in seconds since 1970.
    pub(crate) fn certificates_end(&self) -> Option<u64> {
        self.clients.as_ref()?.end()
    }

    /// Whether plain connections of clients are refused.
    pub(crate) fn is_required(&self) -> bool {
        self.clients.as_ref().is_some_and(|tls| tls.is_required)
    }

    /// Reads the files that a node's settings name.
    ///
    /// # Errors
    /// A sentence that names the setting and the file.
    pub(crate) fn new(options: &Options, secrets: &Secrets) -> Result<Tls, String> {
        let secrets = super::peers::proven(secrets);
        let peers = (!secrets.is_empty()).then(|| PeerTls::new(&secrets, options.plain_peers)).transpose()?;
        Ok(Tls {
            clients: ClientTls::new(options)?.map(ClientTls::watch).transpose()?,
            peers: peers.map(Arc::new),
        })
    }
}

//! How nodes prove to each other that they belong to the same cluster.
//!
//! Two nodes set up TLS 1.3 with throwaway certificates. Then each proves that it knows the cluster's secret, by an
//! HMAC over key material unique to this connection. An eavesdropper learns nothing, and a proof is worthless on
//! another connection. The dialing end goes first, so a stranger that connects gets no HMAC to test guesses against.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme, version::TLS13};

use super::provider::{crypto::hmac, default_provider};
use super::session::{Binding, Session};
use crate::options::{Secret, Secrets};

/// The minimum length of a secret, which makes guessing infeasible.
const SECRET_BYTES_MIN: usize = 16;

/// The most secrets that may be valid at once, during a rotation.
const SECRETS_MAX: usize = 4;

const PROOF_BYTES: usize = 32;

/// The ALPN name of the peer protocol. A client of another protocol is told that it has the wrong port.
const PROTOCOL: &[u8] = b"ringraft-peer/1";

/// The end of a connection that a proof comes from. Without it, an end could echo the other end's proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum End {
    /// The end that dialed.
    Caller = 1,
    /// The end that accepted.
    Called = 2,
}

/// The result of checking a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Judged {
    /// More bytes must come.
    Incomplete,
    /// The two ends share a secret. The number is the proof's length in bytes.
    Proven(usize),
    /// The two ends share no secret.
    Refused,
}

/// The cluster's secrets, and the TLS configurations for peers.
pub(crate) struct PeerTls {
    secrets: Vec<hmac::Key>,
    /// Peers that have no secret yet are accepted too.
    pub(super) allows_plain: bool,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

/// The secrets to prove: the intended ones and, while there is room, those that release 0.2.0 reads from the same file.
pub(super) fn proven(Secrets { meant, former, .. }: &Secrets) -> Vec<Secret> {
    let is_long = |secret: &&Secret| secret.reveal().len() >= SECRET_BYTES_MIN;
    // A secret that is long enough only with its byte order mark is used in that form only.
    let is_replaced = |secret: &Secret| {
        let is_marked = |other: &Secret| other.reveal().strip_prefix('\u{feff}') == Some(secret.reveal());
        !is_long(&secret) && former.iter().filter(is_long).any(is_marked)
    };
    let mut all: Vec<Secret> = meant.iter().filter(|secret| !is_replaced(secret)).cloned().collect();
    let room = SECRETS_MAX.saturating_sub(all.len());
    all.extend(former.iter().filter(is_long).take(room).cloned());
    all
}

impl PeerTls {
    pub(super) fn new(secrets: &[Secret], allows_plain: bool) -> Result<PeerTls, String> {
        if secrets.len() > SECRETS_MAX {
            return Err(format!(
                "secret: at most {SECRETS_MAX} may be valid at a time, not {}",
                secrets.len()
            ));
        }
        if secrets.iter().any(|secret| secret.reveal().len() < SECRET_BYTES_MIN) {
            return Err(format!(
                "secret: it has fewer than {SECRET_BYTES_MIN} characters, and could be guessed: take what `openssl rand -hex 32` prints"
            ));
        }
        let (server, client) = configurations().map_err(|error| format!("TLS for peers: {error}"))?;
        let key = |secret: &Secret| hmac::Key::new(hmac::HMAC_SHA256, secret.reveal().as_bytes());
        Ok(PeerTls { secrets: secrets.iter().map(key).collect(), allows_plain, server, client })
    }

    /// Creates the session of the end that accepted.
    pub(super) fn answer(&self) -> Result<Session, Error> {
        Session::server(Arc::clone(&self.server))
    }

    /// Creates the session of the end that dials.
    pub(super) fn call(&self) -> Result<Session, Error> {
        let name = ServerName::try_from("ringraft").expect("it is a name");
        Session::client(Arc::clone(&self.client), name)
    }

    /// Encodes the proof of `end`: `[count 1][a proof by each secret 32 ..]`.
    pub(super) fn prove(&self, binding: &Binding, end: End) -> Vec<u8> {
        let mut proof = vec![u8::try_from(self.secrets.len()).expect("they are few")];
        for secret in &self.secrets {
            proof.extend_from_slice(hmac::sign(secret, &said(binding, end)).as_ref());
        }
        proof
    }

    /// Whether the front of `bytes` proves that `end` knows one of our secrets.
    pub(super) fn judge(&self, binding: &Binding, end: End, bytes: &[u8]) -> Judged {
        let Some((count, rest)) = bytes.split_first() else { return Judged::Incomplete };
        let count = usize::from(*count);
        if count == 0 || count > SECRETS_MAX {
            return Judged::Refused;
        }
        let Some(proofs) = rest.get(..count * PROOF_BYTES) else { return Judged::Incomplete };
        let said = said(binding, end);
        let is_known =
            |proof: &[u8]| self.secrets.iter().any(|secret| hmac::verify(secret, &said, proof).is_ok());
        if proofs.chunks(PROOF_BYTES).any(is_known) {
            Judged::Proven(1 + count * PROOF_BYTES)
        } else {
            Judged::Refused
        }
    }
}

fn said(binding: &Binding, end: End) -> [u8; 33] {
    let mut said = [end as u8; 33];
    said[1..].copy_from_slice(binding);
    said
}

/// Builds the TLS 1.3 configurations, with a fresh self-signed certificate that peers do not verify.
fn configurations() -> Result<(Arc<ServerConfig>, Arc<ClientConfig>), Box<dyn std::error::Error>> {
    let provider = Arc::new(default_provider());
    let made = rcgen::generate_simple_self_signed(vec!["ringraft".to_owned()])?;
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key.into())?;
    server.alpn_protocols = vec![PROTOCOL.to_vec()];
    server.send_tls13_tickets = 0;
    let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate(provider)))
        .with_no_client_auth();
    client.alpn_protocols = vec![PROTOCOL.to_vec()];
    client.resumption = rustls::client::Resumption::disabled();
    Ok((Arc::new(server), Arc::new(client)))
}

/// Accepts any certificate whose key the peer holds, as peers authenticate by the secret.
#[derive(Debug)]
struct AnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tls(secrets: &[&str]) -> PeerTls {
        let secrets: Vec<Secret> = secrets.iter().map(|secret| Secret::new(*secret).unwrap()).collect();
        PeerTls::new(&secrets, false).unwrap()
    }

    /// Two sessions that have completed their handshake.
    fn connected(caller: &PeerTls, called: &PeerTls) -> (Session, Session) {
        let (mut one, mut two) = (caller.call().unwrap(), called.answer().unwrap());
        while one.is_handshaking() || two.is_handshaking() {
            let mut plain = Vec::new();
            two.receive(&one.take_out(), &mut plain).unwrap();
            one.receive(&two.take_out(), &mut plain).unwrap();
            assert!(plain.is_empty());
        }
        (one, two)
    }

    #[test]
    fn a_proof_of_a_shared_secret_is_valid_on_its_own_connection_only() {
        let (old, new) = ("an old secret of the cluster", "a new secret of the cluster");
        let (one, two) = (tls(&[old, new]), tls(&[new]));
        let (caller, called) = connected(&one, &two);
        let binding = caller.binding().unwrap();
        assert_eq!(binding, called.binding().unwrap());
        let proof = one.prove(&binding, End::Caller);
        assert_eq!(two.judge(&binding, End::Caller, &proof), Judged::Proven(proof.len()));
        for end in 0..proof.len() {
            assert_eq!(two.judge(&binding, End::Caller, &proof[..end]), Judged::Incomplete, "cut at {end}");
        }
        assert_eq!(two.judge(&binding, End::Called, &proof), Judged::Refused, "sent back");
        let (other, _) = connected(&one, &two);
        assert_eq!(two.judge(&other.binding().unwrap(), End::Caller, &proof), Judged::Refused, "passed on");
        let stranger = tls(&["a secret of somebody else"]);
        assert_eq!(two.judge(&binding, End::Caller, &stranger.prove(&binding, End::Caller)), Judged::Refused);
        assert_eq!(two.judge(&binding, End::Caller, &[0]), Judged::Refused);
    }

    #[test]
    fn a_secret_that_could_be_guessed_is_refused() {
        let error = PeerTls::new(&[Secret::new("short").unwrap()], false).err().unwrap();
        assert!(error.contains("fewer than 16") && !error.contains("short"), "{error}");
    }
}

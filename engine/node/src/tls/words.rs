//! TLS errors as advice. rustls is stricter than OpenSSL, so it rejects some certificates that work with Redis.

use rustls::{AlertDescription, CertificateError, Error};

/// Whether `error` is the certificate library's error `name`. rustls has no variant for some of those errors.
pub(super) fn is_named(error: &Error, name: &str) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::Other(other)) if format!("{other:?}").contains(name))
}

/// Describes `error` for a message or the log.
pub fn in_words(error: &Error) -> String {
    use AlertDescription as Alert;
    let words = match error {
        _ if is_named(error, "UnsupportedCertVersion") => {
            "the certificate is of X.509 version 1, and version 3 is needed: sign it again with an extension, as \
             `openssl x509 -req -extfile <(echo subjectAltName=DNS:HOST,IP:ADDRESS)` does"
        }
        _ if is_named(error, "CaUsedAsEndEntity") => {
            "the certificate is that of an authority, as `openssl req -x509` makes it: a tool accepts it from a server if it is the \
             very one that it was told to trust; otherwise make it with `-addext basicConstraints=CA:FALSE`"
        }
        Error::InvalidCertificate(error) => return of_certificate(error),
        Error::InconsistentKeys(_) => "the key is not that of the first certificate in the file",
        Error::NoCertificatesPresented => "it shows no certificate, which --tls-client-ca demands",
        Error::AlertReceived(Alert::CertificateRequired) => {
            "the server demands a certificate: give --tls-cert and --tls-key, or for the source of an import --from-tls-cert and \
             --from-tls-key"
        }
        Error::AlertReceived(Alert::UnknownCA) => {
            "the other end does not trust the signer of this end's certificate"
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "the other end says that this end's certificate has expired"
        }
        Error::AlertReceived(Alert::ProtocolVersion) => {
            "the other end serves no TLS, or neither version 1.2 nor 1.3: connect without TLS, or give the node --tls-cert and \
             --tls-key"
        }
        Error::AlertReceived(alert) => {
            return format!(
                "the other end refuses this end's certificate or protocol (TLS alert {})",
                u8::from(*alert)
            );
        }
        Error::InvalidMessage(_) => "the other end does not speak TLS",
        Error::PeerIncompatible(_) => "the two ends share no version or cipher: TLS 1.2 or 1.3 is needed",
        Error::General(why) if why.contains("private key") => {
            "the key is of no supported kind: RSA of at least 2048 bits, ECDSA or Ed25519"
        }
        other => return format!("TLS has failed: {other}"),
    };
    words.to_owned()
}

fn of_certificate(error: &CertificateError) -> String {
    use CertificateError as Wrong;
    let words = match error {
        Wrong::UnknownIssuer | Wrong::BadSignature => {
            "is not signed by an authority that is trusted here: name its signer with --tls-ca (for the source of an import \
             --from-tls-ca, on a node --tls-client-ca)"
        }
        Wrong::Expired | Wrong::ExpiredContext { .. } => "has expired",
        Wrong::NotValidYet | Wrong::NotValidYetContext { .. } => "is not valid yet: look at the clocks",
        Wrong::NotValidForNameContext { expected, .. } => {
            return format!(
                "the certificate is not valid for {}: give a name of its subjectAltName with --tls-name (for the source of an import \
                 --from-tls-name); a name in CN alone does not count",
                expected.to_str()
            );
        }
        Wrong::InvalidPurpose | Wrong::InvalidPurposeContext { .. } => {
            "is not for this use: its extendedKeyUsage must have serverAuth for a server, and clientAuth for a client"
        }
        Wrong::UnsupportedSignatureAlgorithmContext { .. }
        | Wrong::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "is signed by an algorithm that is not supported, such as SHA-1: sign it again with SHA-256"
        }
        _ => "is malformed, or breaks a rule of X.509: `openssl verify -x509_strict` may tell which",
    };
    format!("the certificate {words}")
}

//! TLS of the tools: which servers they trust, and the certificate that they show.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::aws_lc_rs::default_provider;

use client::trust::Verifier;
use node::tls::files::{certificates, private_key, roots};
use node::tls::words::in_words;

/// Where Debian, Red Hat, SUSE and Alpine keep the system's authorities.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The file with the system's authorities, or the one that `SSL_CERT_FILE` names.
pub fn system_authorities() -> Option<PathBuf> {
    let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    named.or_else(|| SYSTEM_BUNDLES.map(PathBuf::from).into_iter().find(|path| path.exists()))
}

/// Trusts the certificates in `ca`, and shows `cert` if there is one. The names of the flags begin with `prefix`.
///
/// # Errors
/// A sentence that names the flag and the file.
pub fn tool_config(
    prefix: &str,
    ca: &Path,
    cert: Option<&Path>,
    key: Option<&Path>,
) -> Result<Arc<ClientConfig>, String> {
    let (provider, name) = (Arc::new(default_provider()), format!("{prefix}-ca"));
    let trusted = certificates(&name, ca)?;
    let signed =
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots(&name, ca, &trusted)?), provider.clone());
    let signed = signed.build().map_err(|_| format!("{name} {}: no certificate to trust", ca.display()))?;
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.map_err(|error| in_words(&error))?.dangerous();
    let config = config.with_custom_certificate_verifier(Arc::new(Verifier { signed, trusted }));
    Ok(Arc::new(match (cert, key) {
        (Some(cert), Some(key)) => {
            let chain = certificates(&format!("{prefix}-cert"), cert)?;
            let config = config.with_client_auth_cert(chain, private_key(&format!("{prefix}-key"), key)?);
            config.map_err(|error| format!("{prefix}-cert {}: {}", cert.display(), in_words(&error)))?
        }
        (None, None) => config.with_no_client_auth(),
        _ => return Err(format!("{prefix}-cert and {prefix}-key go together")),
    }))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
    use rustls::client::danger::ServerCertVerifier;
    use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

    use super::*;

    fn authority(last_year: i32) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        (params.is_ca, params.not_after) =
            (IsCa::Ca(BasicConstraints::Unconstrained), date_time_ymd(last_year, 1, 1));
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn a_self_signed_certificate_counts_only_if_it_is_the_trusted_one_and_valid() {
        let trusted = vec![authority(4000), authority(2001)];
        let roots = Arc::new(roots("ca", Path::new(""), &trusted).unwrap());
        let signed = WebPkiServerVerifier::builder_with_provider(roots, Arc::new(default_provider()));
        let verifier = Verifier { signed: signed.build().unwrap(), trusted: trusted.clone() };
        let verdict = |shown: &CertificateDer<'_>| {
            let name = ServerName::try_from("localhost").unwrap();
            verifier
                .verify_server_cert(shown, &[], &name, &[], UnixTime::now())
                .map_err(|error| in_words(&error))
        };
        assert!(verdict(&trusted[0]).is_ok());
        assert_eq!(verdict(&trusted[1]).unwrap_err(), "the certificate has expired");
        assert!(verdict(&authority(4000)).unwrap_err().contains("that of an authority"));
    }
}

//! The certificate that a node shows its clients, and the check of the clients' certificates.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;

use super::files::{certificates, end_of, private_key, roots};
use super::provider::default_provider;
use super::words::in_words;
use crate::options::{ClientCertificates, Options};

/// The minimum time between two checks of the files for changes. A new client triggers the check.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The files of a node's certificate, and the configuration read from them.
pub(crate) struct ClientTls {
    cert: PathBuf,
    key: PathBuf,
    /// The authority that signs the certificates of clients.
    client_ca: Option<PathBuf>,
    client_certs: ClientCertificates,
    /// Plain RESP is refused.
    pub(crate) is_required: bool,
    current: Mutex<Current>,
}

struct Current {
    config: Arc<ServerConfig>,
    /// When the first certificate of the chain ends, in seconds since 1970.
    end: Option<u64>,
    /// The modification times of the files.
    written: Vec<Option<SystemTime>>,
    looked_at: Duration,
}

impl ClientTls {
    /// `None`: the settings name no certificate.
    pub(super) fn new(options: &Options) -> Result<Option<ClientTls>, String> {
        let Options { tls_cert, tls_key, tls_client_ca, tls_client_certs, tls_only, .. } = options;
        let (cert, key) = match (tls_cert, tls_key) {
            (Some(cert), Some(key)) => (cert.clone(), key.clone()),
            (None, None) if tls_client_ca.is_none() && !tls_only => return Ok(None),
            (None, _) => return Err("tls_cert is missing: TLS needs a certificate and its key".to_owned()),
            (Some(_), None) => return Err("tls_key is missing: TLS needs the key of tls_cert".to_owned()),
        };
        let files: Vec<&Path> =
            [&cert, &key].into_iter().chain(tls_client_ca).map(PathBuf::as_path).collect();
        let written = files.into_iter().map(written_at).collect();
        let (config, end) = read(&cert, &key, tls_client_ca.as_deref(), *tls_client_certs)?;
        Ok(Some(ClientTls {
            cert,
            key,
            client_ca: tls_client_ca.clone(),
            client_certs: *tls_client_certs,
            is_required: *tls_only,
            current: Mutex::new(Current { config, end, written, looked_at: runtime::now() }),
        }))
    }

    /// The configuration for a new client. Changed files are read again; if they are invalid, the old one stays.
    pub(super) fn config(&self) -> Arc<ServerConfig> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let now = runtime::now();
        if now.saturating_sub(current.looked_at) >= LOOK_INTERVAL {
            current.looked_at = now;
            let files = [&self.cert, &self.key].into_iter().chain(&self.client_ca);
            let written: Vec<_> = files.map(|file| written_at(file)).collect();
            if written != current.written {
                match read(&self.cert, &self.key, self.client_ca.as_deref(), self.client_certs) {
                    Ok((config, end)) => {
                        tracing::info!("the certificate for clients was replaced");
                        (current.config, current.end, current.written) = (config, end, written);
                    }
                    Err(reason) => tracing::error!("the certificate for clients stays as it was: {reason}"),
                }
            }
        }
        Arc::clone(&current.config)
    }

    /// The end of the chain that a new client would be shown.
    pub(super) fn end(&self) -> Option<u64> {
        self.config();
        self.current.lock().unwrap_or_else(PoisonError::into_inner).end
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").field("cert", &self.cert).finish_non_exhaustive()
    }
}

fn written_at(file: &Path) -> Option<SystemTime> {
    std::fs::metadata(file).and_then(|facts| facts.modified()).ok()
}

fn read(
    cert: &Path,
    key: &Path,
    client_ca: Option<&Path>,
    client_certs: ClientCertificates,
) -> Result<(Arc<ServerConfig>, Option<u64>), String> {
    let provider = Arc::new(default_provider());
    let chain = certificates("tls_cert", cert)?;
    let end = chain.iter().filter_map(|certificate| end_of(certificate)).min();
    let private = private_key("tls_key", key)?;
    let config = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    let config = match client_ca {
        None => config.with_no_client_auth(),
        Some(path) => {
            let trusted = roots("tls_client_ca", path, &certificates("tls_client_ca", path)?)?;
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(trusted), provider);
            let verifier = match client_certs {
                ClientCertificates::Optional => verifier.allow_unauthenticated(),
                ClientCertificates::Required => verifier,
            };
            let verifier = verifier.build();
            config.with_client_cert_verifier(
                verifier.map_err(|error| format!("tls_client_ca {}: {error}", path.display()))?,
            )
        }
    };
    let config = config.with_single_cert(chain, private);
    let shown = format!("tls_cert {} with tls_key {}", cert.display(), key.display());
    config.map(|config| (Arc::new(config), end)).map_err(|error| format!("{shown}: {}", in_words(&error)))
}

//! The certificate that a node shows its clients, and the check of the clients' certificates.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;

use super::files::{certificates, private_key, roots, validity_of};
use super::provider::default_provider;
use super::words::in_words;
use crate::options::{ClientCertificates, Options};

/// The time between two checks of the files for changes.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The files of a node's certificate, and the configuration read from them.
pub(crate) struct ClientTls {
    cert: PathBuf,
    key: PathBuf,
    /// The authority that signs the certificates of clients.
    client_ca: Option<PathBuf>,
    client_certs: ClientCertificates,
    /// Plain connections are refused: by `tls_only`, or because they cannot show a certificate.
    pub(crate) is_required: bool,
    current: Mutex<Current>,
}

struct Current {
    config: Arc<ServerConfig>,
    /// When the first certificate of the chain ends, in seconds since 1970.
    end: Option<u64>,
    /// The checksums of the files when they were last read. A copy can keep a modification time.
    checksums: Vec<Option<u32>>,
    /// The same at the last attempt to read them, whose failure is logged once.
    tried: Vec<Option<u32>>,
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
        let checksums = files.into_iter().map(checksum).collect();
        let (config, end) = read(&cert, &key, tls_client_ca.as_deref(), *tls_client_certs)?;
        if has_expired(end) {
            tracing::error!("tls_cert {} has expired: clients refuse it", cert.display());
        }
        Ok(Some(ClientTls {
            cert,
            key,
            client_ca: tls_client_ca.clone(),
            client_certs: *tls_client_certs,
            is_required: *tls_only || options.demands_certificates(),
            current: Mutex::new(Current { config, end, checksums, tried: Vec::new() }),
        }))
    }

    /// Starts the thread that follows the files as long as the node lives. A shard must not wait for them.
    pub(super) fn watch(self) -> Result<Arc<ClientTls>, String> {
        let tls = Arc::new(self);
        let watched = Arc::downgrade(&tls);
        let follow = move || {
            while watched.upgrade().map(|tls| tls.reload()).is_some() {
                std::thread::sleep(LOOK_INTERVAL);
            }
        };
        let thread = std::thread::Builder::new().name("certificate".into()).spawn(follow);
        thread.map(|_detached| tls).map_err(|error| format!("no thread can watch tls_cert: {error}"))
    }

    /// Reads the files again if they have changed. If they are invalid or expired, the old certificate stays.
    fn reload(&self) {
        let files = [&self.cert, &self.key].into_iter().chain(&self.client_ca);
        let checksums: Vec<_> = files.map(|file| checksum(file)).collect();
        if checksums == self.current().checksums {
            return;
        }
        let found = has_begun(&self.cert)
            .and_then(|()| read(&self.cert, &self.key, self.client_ca.as_deref(), self.client_certs));
        let mut current = self.current();
        let is_new = std::mem::replace(&mut current.tried, checksums.clone()) != checksums;
        match found {
            Ok((_, end)) if has_expired(end) && end < current.end => {
                current.checksums = checksums;
                tracing::error!(
                    "the certificate for clients stays as it was: tls_cert {} has expired",
                    self.cert.display()
                );
            }
            Ok((config, end)) => {
                tracing::info!("the certificate for clients was replaced");
                (current.config, current.end, current.checksums) = (config, end, checksums);
            }
            Err(reason) if is_new => tracing::error!("the certificate for clients stays as it was: {reason}"),
            Err(_) => {}
        }
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The configuration for a new client.
    pub(super) fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current().config)
    }

    /// The end of the chain that a new client would be shown.
    pub(super) fn end(&self) -> Option<u64> {
        self.current().end
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").field("cert", &self.cert).finish_non_exhaustive()
    }
}

fn checksum(file: &Path) -> Option<u32> {
    std::fs::read(file).ok().map(|bytes| crc32fast::hash(&bytes))
}

fn unix_s() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

fn has_expired(end: Option<u64>) -> bool {
    end.is_some_and(|end| end < unix_s())
}

/// Refuses a chain that is not valid yet.
fn has_begun(cert: &Path) -> Result<(), String> {
    let is_early = certificates("tls_cert", cert)?
        .iter()
        .filter_map(|certificate| validity_of(certificate))
        .any(|valid| valid.start > unix_s());
    if is_early {
        Err(format!("tls_cert {} is not valid yet, and is taken once it is", cert.display()))
    } else {
        Ok(())
    }
}

fn read(
    cert: &Path,
    key: &Path,
    client_ca: Option<&Path>,
    client_certs: ClientCertificates,
) -> Result<(Arc<ServerConfig>, Option<u64>), String> {
    let provider = Arc::new(default_provider());
    let chain = certificates("tls_cert", cert)?;
    let end = chain.iter().filter_map(|certificate| Some(validity_of(certificate)?.end)).min();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_replaced_whatever_the_time_of_its_file_if_it_is_valid_now() {
        let dir = tempfile::tempdir().unwrap();
        let [cert, key] = ["cert", "key"].map(|name| dir.path().join(name));
        let pair = rcgen::KeyPair::generate().unwrap();
        std::fs::write(&key, pair.serialize_pem()).unwrap();
        let write = |year: i32| {
            let mut facts = rcgen::CertificateParams::default();
            facts.not_before = rcgen::date_time_ymd((year - 300).max(2000), 1, 1);
            facts.not_after = rcgen::date_time_ymd(year, 1, 1);
            std::fs::write(&cert, facts.self_signed(&pair).unwrap().pem()).unwrap();
            std::fs::File::open(&cert).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
            u64::try_from(facts.not_after.unix_timestamp()).ok()
        };
        write(2200);
        let options = Options { tls_cert: Some(cert.clone()), tls_key: Some(key), ..Options::default() };
        let tls = ClientTls::new(&options).unwrap().unwrap();
        let shown = || {
            tls.reload();
            tls.end()
        };
        let renewed = write(2300);
        assert_eq!(shown(), renewed);
        write(2001);
        assert_eq!(shown(), renewed);
        write(2600);
        assert_eq!(shown(), renewed);
    }
}

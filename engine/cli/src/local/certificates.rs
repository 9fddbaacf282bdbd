//! Certificates for trying TLS: an authority of our own, and one certificate that it signs.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};

use tool::terminal::exit::{Exit, ExitContext, Failure};

/// The paths of the certificate files.
#[derive(Debug, Clone)]
pub struct Certificates {
    /// The authority that clients trust.
    pub ca: PathBuf,
    /// The certificate that nodes show.
    pub cert: PathBuf,
    /// Its key.
    pub key: PathBuf,
}

impl Certificates {
    /// Creates the certificates for nodes on this machine, in the new directory `dir`.
    ///
    /// # Errors
    /// The files cannot be written.
    pub fn make(dir: &Path) -> Result<Certificates, Failure> {
        fs::create_dir_all(dir).exit(Exit::Unavailable)?;
        let authority_key = KeyPair::generate().exit(Exit::Failed)?;
        let mut authority = CertificateParams::new(Vec::new()).exit(Exit::Failed)?;
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        authority.distinguished_name.push(DnType::CommonName, "ringraft dev");
        let ca = authority.self_signed(&authority_key).exit(Exit::Failed)?;
        let issuer = Issuer::new(authority, authority_key);
        let key = KeyPair::generate().exit(Exit::Failed)?;
        let names = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
        let mut own = CertificateParams::new(names).exit(Exit::Failed)?;
        own.distinguished_name.push(DnType::CommonName, "ringraft");
        let cert = own.signed_by(&key, &issuer).exit(Exit::Failed)?;
        let files =
            Certificates { ca: dir.join("ca.pem"), cert: dir.join("node.pem"), key: dir.join("node.key") };
        for (path, pem) in
            [(&files.ca, ca.pem()), (&files.cert, cert.pem()), (&files.key, key.serialize_pem())]
        {
            let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
            file.and_then(|mut file| file.write_all(pem.as_bytes())).exit(Exit::Unavailable)?;
        }
        Ok(files)
    }
}

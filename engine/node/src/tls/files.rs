//! PEM files of nodes and clients. An error names the setting and the file, and never quotes the file's content.

use std::fmt::Display;
use std::ops::Range;
use std::path::Path;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::words::in_words;
use crate::options::decode;

const CUT: &str = "a block of PEM is damaged or cut short";

fn wrong(name: &str, path: &Path, why: impl Display) -> String {
    format!("{name} {}: {why}", path.display())
}

/// Reads a file without byte order marks and indentation, which come from joined files and from YAML.
fn pem(name: &str, path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|why| wrong(name, path, why))?;
    // Exports of PKCS#12 have names in any encoding between the blocks.
    let text =
        decode(&bytes).unwrap_or_else(|| String::from_utf8_lossy(&bytes).into()).replace('\u{feff}', "");
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}

/// The start and the end of a certificate's validity, in seconds since 1970.
pub(super) fn validity_of(certificate: &[u8]) -> Option<Range<u64>> {
    let items =
        |der: &[u8]| yasna::parse_der(der, |reader| reader.collect_sequence_of(|item| item.read_der())).ok();
    // The signed part of version 3 begins with version, serial number, algorithm, issuer and validity.
    let validity = items(items(items(certificate)?.first()?)?.get(4)?)?;
    Some(time_of(validity.first()?)?..time_of(validity.get(1)?)?)
}

fn time_of(der: &[u8]) -> Option<u64> {
    let short = yasna::parse_der(der, |reader| reader.read_utctime()).map(|time| *time.datetime());
    let time = short.or_else(|_| {
        yasna::parse_der(der, |reader| reader.read_generalized_time()).map(|time| *time.datetime())
    });
    time.ok()?.unix_timestamp().max(0).try_into().ok()
}

/// Reads the certificates of a file. A file without any is an error.
pub fn certificates(name: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_slice_iter(pem(name, path)?.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if certificates.is_empty() => {
            Err(wrong(name, path, "no certificate in PEM, which begins with -----BEGIN CERTIFICATE-----"))
        }
        Ok(certificates) => Ok(certificates),
        Err(_) => Err(wrong(name, path, CUT)),
    }
}

/// Makes a store of trusted authorities from the certificates of a file.
pub fn roots(name: &str, path: &Path, trusted: &[CertificateDer<'static>]) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in trusted {
        roots.add(certificate.clone()).map_err(|error| wrong(name, path, in_words(&error)))?;
    }
    Ok(roots)
}

/// Reads the private key of a file.
pub fn private_key(name: &str, path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let text = pem(name, path)?;
    let why = if text.contains("ENCRYPTED") {
        "the key has a pass phrase: write it without one, with `openssl pkey -in FILE -out NEW`"
    } else if text.contains("PRIVATE KEY-----") {
        CUT
    } else {
        "no private key in PEM"
    };
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| wrong(name, path, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_outside_of_the_blocks_need_not_be_text() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let bytes =
            b"friendlyName: f\xfcr db\n-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";
        std::fs::write(&file, bytes).unwrap();
        assert_eq!(certificates("tls_cert", file.path()), Ok(vec![vec![1, 2, 3].into()]));
    }
}

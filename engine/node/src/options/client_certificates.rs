//! The setting `tls_client_certs`.

use std::str::FromStr;

use super::Options;

/// Whether clients must show a certificate, if an authority for clients is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientCertificates {
    /// A client without one is let in, too.
    Optional,
    /// A client without one is refused.
    #[default]
    Required,
}

impl Options {
    /// Whether every client must show a certificate.
    #[doc(hidden)]
    pub fn demands_certificates(&self) -> bool {
        self.tls_client_ca.is_some() && self.tls_client_certs == ClientCertificates::Required
    }
}

impl FromStr for ClientCertificates {
    type Err = String;

    fn from_str(text: &str) -> Result<ClientCertificates, String> {
        match text.to_ascii_lowercase().as_str() {
            "optional" => Ok(ClientCertificates::Optional),
            "required" | "yes" => Ok(ClientCertificates::Required),
            _ => Err("say optional or required".to_owned()),
        }
    }
}

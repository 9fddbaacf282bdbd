//! The URL of a Redis server that data is imported from or exported to, or of a node.

use percent_encoding::percent_decode_str;

const DEFAULT_PORT: u16 = 6379;

/// `redis://[[user]:password@]host[:port]`, or `rediss://` for TLS.
#[derive(Clone, PartialEq, Eq)]
pub struct Url {
    /// Whether the server speaks TLS.
    pub tls: bool,
    /// The user, unless it is the default one.
    pub user: Option<Vec<u8>>,
    /// The password.
    pub password: Option<Vec<u8>>,
    /// A name or an IP address.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Url {
    /// Reads a URL. The error does not quote it, because it may hold a password.
    pub fn parse(text: &str) -> Result<Url, &'static str> {
        const FORM: &str = "write redis://[[USER]:PASSWORD@]HOST[:PORT], or rediss:// for TLS";
        let (scheme, rest) = text.split_once("://").ok_or(FORM)?;
        let tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(FORM),
        };
        let (login, address) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let address = address.trim_end_matches('/');
        if address.contains('/') {
            return Err("all databases are copied: leave out the part behind the port");
        }
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, port)) => (host, port.parse().map_err(|_| FORM)?),
            None => (address, DEFAULT_PORT),
        };
        let host =
            Some(host.trim_matches(['[', ']'])).filter(|host| !host.is_empty()).ok_or(FORM)?.to_owned();
        let decoded = |text: &str| (!text.is_empty()).then(|| percent_decode_str(text).collect());
        Ok(Url { tls, user: decoded(user), password: decoded(password), host, port })
    }
}

/// Host and port, without the login.
impl std::fmt::Display for Url {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Url { host, port, .. } = self;
        if host.contains(':') { write!(out, "[{host}]:{port}") } else { write!(out, "{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_the_server_and_the_login() {
        let url = Url::parse("rediss://ann:p%40ss:x@[::1]:7000/").unwrap();
        assert_eq!(url.to_string(), "[::1]:7000");
        assert_eq!(
            (url.tls, url.user.unwrap(), url.password.unwrap()),
            (true, b"ann".to_vec(), b"p@ss:x".to_vec())
        );
        let url = Url::parse("redis://secret@localhost").unwrap();
        assert_eq!((url.port, url.user, url.password.unwrap()), (6379, None, b"secret".to_vec()));
        for wrong in
            ["localhost", "http://localhost", "redis://", "redis://localhost:x", "redis://localhost/3"]
        {
            assert!(Url::parse(wrong).is_err(), "{wrong}");
        }
    }
}

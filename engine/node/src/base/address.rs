//! Addresses as people write them: `HOST:PORT`, `:PORT`, `redis://HOST:PORT`, and `ID=HOST:PORT` of a node of a cluster.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;

/// A host name or IP address and a port. Where each shard has a port, shard k is at port + k.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Address {
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The port; never 0.
    pub port: u16,
}

/// Where a node serves clients unless it is told otherwise.
const CLIENT_PORT: u16 = 6101;

impl Address {
    /// Parses an address that a tool connects to. The port defaults to the usual client port, the host to 127.0.0.1.
    #[doc(hidden)]
    pub fn of_target(text: &str) -> Result<Address, String> {
        let text = text.trim();
        let (port, host) = (text.strip_prefix(':').unwrap_or(text), text.trim_matches(['[', ']']));
        if port.parse::<u64>().is_ok() {
            format!("127.0.0.1:{port}").parse()
        } else if !host.is_empty() && (!host.contains(':') || host.parse::<IpAddr>().is_ok()) {
            format!("[{host}]:{CLIENT_PORT}").parse()
        } else {
            text.parse()
        }
    }

    /// The first address the host resolves to, IPv4 before IPv6.
    ///
    /// # Errors
    /// The name is not known now: worth trying again later, except at a first start.
    pub fn resolve(&self) -> io::Result<SocketAddr> {
        Ok(self.resolve_all()?[0])
    }

    /// All addresses the host resolves to, at least one, IPv4 before IPv6.
    ///
    /// # Errors
    /// As [`Address::resolve`].
    pub fn resolve_all(&self) -> io::Result<Vec<SocketAddr>> {
        let mut found: Vec<SocketAddr> = (self.host.as_str(), self.port)
            .to_socket_addrs()
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.host)))?
            .collect();
        found.sort_by_key(SocketAddr::is_ipv6);
        found.dedup();
        match found.is_empty() {
            true => Err(io::Error::other(format!("{} has no address", self.host))),
            false => Ok(found),
        }
    }

    /// Whether only this host can reach it, as far as its text tells.
    pub fn is_loopback(&self) -> bool {
        let ip: Option<IpAddr> = self.host.parse().ok();
        ip.map_or_else(|| self.is_localhost(), |ip| ip.to_canonical().is_loopback())
    }

    /// Whether it means every address of this host (`0.0.0.0`, `[::]`).
    pub fn is_wildcard(&self) -> bool {
        self.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    }

    pub(crate) fn is_localhost(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost")
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Address {
        Address { host: address.ip().to_string(), port: address.port() }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Address, String> {
        if text.contains('@') {
            return Err(
                "a login has no place here: write HOST:PORT, and give --user and --password-file".into()
            );
        }
        if let Some((scheme, rest)) = text.split_once("://") {
            return match scheme.to_ascii_lowercase().as_str() {
                "redis" | "valkey" => of_url(rest),
                "tcp" | "http" => rest.trim_end_matches('/').parse(),
                "rediss" | "valkeys" | "https" => {
                    Err(format!("write HOST:PORT without {scheme}://: TLS has flags of its own"))
                }
                _ => Err(format!("write HOST:PORT without {scheme}://")),
            };
        }
        if let Some(odd) = text.chars().find(|letter| letter.is_whitespace() || letter.is_control()) {
            return Err(format!("there is {} in it: write HOST:PORT", unseen(odd)));
        }
        let (host, port) = text.rsplit_once(':').ok_or("write HOST:PORT")?;
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = match bracketed {
            Some(host) => host,
            None if host.contains(':') => return Err("write an IPv6 address in brackets: [::1]:6101".into()),
            None if host.is_empty() => "0.0.0.0",
            None => host,
        };
        if host.is_empty() {
            return Err("the host is missing: write HOST:PORT".into());
        }
        match port.parse() {
            Ok(port) if port > 0 => Ok(Address { host: host.to_owned(), port }),
            _ => Err(format!("{port:?} is not a port from 1 to 65535")),
        }
    }
}

/// The address in the `rest` of a URL behind `redis://`.
fn of_url(rest: &str) -> Result<Address, String> {
    let rest = rest.trim_end_matches("/0").trim_end_matches('/');
    let (host, port) = rest.rsplit_once(':').filter(|_| !rest.ends_with(']')).unwrap_or((rest, "6379"));
    let host = host.trim_matches(['[', ']']);
    if rest.contains('/') || host.is_empty() || port.parse::<u16>().is_err() {
        return Err("write redis://HOST[:PORT], without a database or options".into());
    }
    format!("[{host}]:{port}").parse()
}

/// `text` for a message: the login of a URL in it is hidden.
pub fn without_login(text: &str) -> String {
    let Some((before, behind)) = text.rsplit_once('@') else { return text.to_owned() };
    match before.find("://") {
        Some(at) => format!("{}://(hidden)@{behind}", &before[..at]),
        None if before.contains(':') => format!("(hidden)@{behind}"),
        None => text.to_owned(),
    }
}

/// Names an invisible character for a message.
pub(crate) fn unseen(letter: char) -> String {
    match letter {
        ' ' => "a space".to_owned(),
        '\n' | '\r' => "a line break".to_owned(),
        '\t' => "a tab".to_owned(),
        '\u{a0}' => "a non-breaking space (U+00A0)".to_owned(),
        _ => format!("an invisible character (U+{:04X})", u32::from(letter)),
    }
}

/// Parses a node's id.
pub(crate) fn parse_node(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(node) if node > 0 => Ok(node),
        _ => Err("a node is a number from 1 to 65535".into()),
    }
}

/// A node of a cluster, as its operator names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its id.
    pub node: u16,
    /// Its peer address.
    pub address: Address,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.node, self.address)
    }
}

impl FromStr for Peer {
    type Err = String;

    fn from_str(text: &str) -> Result<Peer, String> {
        let shown = without_login(text);
        let (node, address) = text.split_once('=').ok_or_else(|| format!("{shown:?}: write ID=HOST:PORT"))?;
        let node = parse_node(node.trim())?;
        let address = address.trim().parse().map_err(|why| format!("{shown:?}: {why}"))?;
        Ok(Peer { node, address })
    }
}

/// `1=host:port,2=host:port,...`
pub(crate) fn parse_members(text: &str) -> Result<Vec<Peer>, String> {
    if text.contains('@') {
        return Err("members have no login: they prove themselves with --secret-file".to_owned());
    }
    if text.contains(';') {
        return Err("separate the members by commas, not by ';': 1=HOST:PORT,2=HOST:PORT".to_owned());
    }
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_may_lack_its_host_or_its_port_or_be_a_url() {
        for (typed, meant) in [
            ("localhost", "localhost:6101"),
            ("::1", "[::1]:6101"),
            ("[::1]:7", "[::1]:7"),
            (":7000", "127.0.0.1:7000"),
            ("7000", "127.0.0.1:7000"),
            (" db:1", "db:1"),
            ("redis://db", "db:6379"),
            ("REDIS://db:7/0", "db:7"),
            ("tcp://10.0.0.1:7", "10.0.0.1:7"),
        ] {
            assert_eq!(Address::of_target(typed).unwrap().to_string(), meant);
        }
        for wrong in ["", "db:x", "70000", "redis://db/3", "redis://db:0", "redis://:sesame@db", "sesame@db"]
        {
            assert!(!Address::of_target(wrong).unwrap_err().contains("sesame"), "{wrong}");
        }
    }
}

//! The types of settings, and how each is parsed.

use std::path::PathBuf;
use std::time::Duration;

use super::Setting;
use super::units::{parse_duration, parse_size, parse_switch};
use super::{ClientCertificates, Rounds};
use crate::base::address::{Address, Peer, parse_members, parse_node};
use net::slot::Redirect;

/// The form of a value in a settings file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A string.
    Text,
    /// A string that is never shown.
    Secret,
    /// A whole number.
    Integer,
    /// `true` or `false`.
    Switch,
    /// Strings: an array in TOML, separated by commas elsewhere.
    List,
}

/// The type of a setting.
pub trait Value: Sized {
    /// The form of the value in a settings file.
    const KIND: Kind;

    /// Parses `text`, and checks the limits of `setting`.
    ///
    /// # Errors
    /// The reason why `text` is invalid.
    fn parse(text: &str, setting: &Setting) -> Result<Self, String>;

    /// The value when no layer gives one. `None`: the setting is required.
    fn unsaid() -> Option<Self> {
        None
    }

    /// The value in `Options::default()`.
    fn fallback(setting: &Setting) -> Self;
}

macro_rules! plain {
    ($($type:ty: $kind:ident, |$text:ident, $setting:ident| $parse:expr;)*) => { $(
        impl Value for $type {
            const KIND: Kind = Kind::$kind;

            fn parse($text: &str, $setting: &Setting) -> Result<Self, String> {
                $parse
            }

            fn fallback(setting: &Setting) -> Self {
                let said = setting.default.map(|text| Self::parse(text, setting).expect("every default is right"));
                said.unwrap_or_default()
            }
        }
    )* };
}

plain! {
    u16: Integer, |text, _setting| parse_node(text);
    u32: Integer, |text, setting| number(text, setting);
    bool: Switch, |text, _setting| parse_switch(text);
    PathBuf: Text, |text, _setting| if text.is_empty() { Err("an empty path".into()) } else { Ok(text.into()) };
    Secret: Secret, |text, _setting| Secret::new(text);
    String: Text, |text, _setting| parse_advertised(text);
    Mib: Integer, |text, setting| size(text, setting);
    Duration: Text, |text, setting| time(text, setting);
    Redirect: Text, |text, _setting| match text.to_ascii_lowercase().as_str() {
        "proxy" => Ok(Redirect::Proxy),
        "moved" => Ok(Redirect::Moved),
        _ => Err("say proxy or moved".into()),
    };
    Rounds: Text, |text, _setting| text.parse();
    ClientCertificates: Text, |text, _setting| text.parse();
    Vec<String>: List, |text, _setting| {
        let names: Vec<String> = text.split(',').map(|name| name.trim().to_owned()).collect();
        let is_name = |name: &String| !name.is_empty() && !name.contains(char::is_whitespace);
        if names.iter().all(is_name) { Ok(names) } else { Err("give names without spaces, separated by commas".into()) }
    };
    Vec<Peer>: List, |text, _setting| {
        let mut members = parse_members(text)?;
        members.sort_by_key(|member| member.node);
        Ok(members)
    };
}

impl Value for Address {
    const KIND: Kind = Kind::Text;

    fn parse(text: &str, _setting: &Setting) -> Result<Address, String> {
        text.parse()
    }

    fn fallback(_setting: &Setting) -> Address {
        unreachable!("addresses are optional")
    }
}

impl<T: Value> Value for Option<T> {
    const KIND: Kind = T::KIND;

    fn parse(text: &str, setting: &Setting) -> Result<Option<T>, String> {
        T::parse(text, setting).map(Some)
    }

    fn unsaid() -> Option<Option<T>> {
        Some(None)
    }

    fn fallback(_setting: &Setting) -> Option<T> {
        None
    }
}

/// A text that `Debug` and messages do not show.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Secret(String);

impl Secret {
    /// Wraps `text` as a secret.
    ///
    /// # Errors
    /// The text is empty.
    pub fn new(text: impl Into<String>) -> Result<Secret, String> {
        let text = text.into();
        if text.is_empty() { Err("it is empty".to_owned()) } else { Ok(Secret(text)) }
    }

    /// The secret in clear text.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(hidden)")
    }
}

/// An amount of memory or disk, which a setting gives in MiB or with a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Mib(u64);

impl Mib {
    /// The size of this number of bytes.
    pub fn from_bytes(bytes: u64) -> Mib {
        Mib(bytes)
    }

    /// The size in bytes.
    pub fn bytes(self) -> u64 {
        self.0
    }
}

impl std::fmt::Display for Mib {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} MiB", self.0 >> 20)
    }
}

fn number(text: &str, setting: &Setting) -> Result<u32, String> {
    let (least, most) = setting.limits;
    match text.parse() {
        Ok(count) if (least..=most).contains(&u64::from(count)) => Ok(count),
        _ => Err(format!("not a number from {least} to {most}")),
    }
}

/// Limits of sizes are in MiB, as a bare number is.
fn size(text: &str, setting: &Setting) -> Result<Mib, String> {
    let (least, most) = setting.limits;
    match parse_size(text, 1 << 20)? {
        bytes if bytes >> 20 >= least && bytes.div_ceil(1 << 20) <= most => Ok(Mib(bytes)),
        _ => Err(format!("not a size from {least} to {most} MiB")),
    }
}

/// Limits of times are in milliseconds.
fn time(text: &str, setting: &Setting) -> Result<Duration, String> {
    let time = parse_duration(text)?;
    let (least, most) = (Duration::from_millis(setting.limits.0), Duration::from_millis(setting.limits.1));
    match setting.limits.1 {
        _ if (least..=most).contains(&time) => Ok(time),
        u64::MAX => Err(format!("must be at least {least:?}")),
        _ => Err(format!("must lie between {least:?} and {most:?}")),
    }
}

/// A host, or a host and a port.
fn parse_advertised(text: &str) -> Result<String, String> {
    let host = text.trim_matches(['[', ']']);
    let is_host = !host.contains(':') || host.parse::<std::net::Ipv6Addr>().is_ok();
    let address = (!is_host).then(|| text.parse::<Address>()).transpose()?;
    let host = address.as_ref().map_or(host, |address| &address.host).to_owned();
    match host.as_str() {
        "" => Err("give a host name or an IP address, with or without a port".into()),
        "0.0.0.0" | "::" => Err("no client can connect to a wildcard address".into()),
        _ => Ok(address.map_or(host, |address| address.to_string())),
    }
}

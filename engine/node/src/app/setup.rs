//! The cluster's *setup*: its users and settings. Group 0 replicates it, and the protocol of the clients defines it.

use std::any::Any;
use std::fmt::Debug;
use std::ops::Deref;
use std::sync::Arc;

use net::password::Password;

/// One version of the users and settings.
pub trait Setup: Any + Debug + Send + Sync {
    /// Its stored form, which is empty for a new cluster.
    fn encode(&self) -> Vec<u8>;

    /// Reads a setup of the same type. `None`: the bytes are none.
    fn decode(&self, bytes: &[u8]) -> Option<SharedSetup>;

    /// The setup after the change of entry `index`, whose reply is appended. `None`: the change is unknown.
    fn changed(&self, index: u64, change: &[u8], reply: &mut Vec<u8>) -> Option<SharedSetup>;

    /// The passwords of the user `default`.
    fn passwords(&self) -> &[Password];

    /// The setup with other passwords for that user.
    fn with_passwords(&self, passwords: Vec<Password>) -> SharedSetup;

    /// Whether a new connection must log in.
    fn needs_login(&self) -> bool;

    /// Whether a reader may see the pages about a node, with a user's name and password or without.
    fn admit_to_pages(&self, login: Option<(&[u8], Password)>) -> Admission;

    /// Whether a client could add a node as the user `default`, with this password or without one.
    fn admits_node(&self, password: Option<Password>) -> bool;

    /// The limit for the sum of all groups' keys, or 0.
    fn dataset_bytes_max(&self) -> u64 {
        0
    }

    /// The silence after which the system probes a new client's connection. Zero: never.
    fn keepalive(&self) -> std::time::Duration {
        runtime::KEEPALIVE
    }
}

/// The outcome of a login to the pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The reader may see them.
    Granted,
    /// The login is missing or wrong.
    WrongLogin,
    /// The user lacks the right.
    Forbidden,
}

/// A setup that the shards share. The default is that of a node without clients, which has only passwords.
#[derive(Clone, Debug)]
pub struct SharedSetup(Arc<dyn Setup>);

impl SharedSetup {
    /// Wraps a setup.
    pub fn new(setup: impl Setup) -> SharedSetup {
        SharedSetup(Arc::new(setup))
    }
}

impl Default for SharedSetup {
    fn default() -> SharedSetup {
        SharedSetup::new(Passwords(Vec::new()))
    }
}

impl Deref for SharedSetup {
    type Target = dyn Setup;

    fn deref(&self) -> &dyn Setup {
        &*self.0
    }
}

impl PartialEq for SharedSetup {
    fn eq(&self, other: &SharedSetup) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.encode() == other.encode()
    }
}

impl Eq for SharedSetup {}

/// The setup that is in force, and its age.
#[derive(Clone, Default, Debug, PartialEq, Eq)]
pub struct Valid {
    /// The newest change of group 0 that it follows from, or 0.
    pub version: u64,
    /// The users and settings.
    pub setup: SharedSetup,
}

/// The setup of a node without clients. It is stored as the user `default` with all rights, so that nodes with and without
/// Redis read each other's checkpoints.
#[derive(Debug)]
struct Passwords(Vec<Password>);

/// The stored form, before and behind the passwords.
const USER: (&str, &str) = ("user\tdefault\t0\ton", "\t~*\t&*\t+@all\n");

impl Setup for Passwords {
    fn encode(&self) -> Vec<u8> {
        let words: String = self.0.iter().map(|password| format!("\t#{password}")).collect();
        if words.is_empty() { Vec::new() } else { [USER.0, &words, USER.1].concat().into() }
    }

    fn decode(&self, bytes: &[u8]) -> Option<SharedSetup> {
        let text = std::str::from_utf8(bytes).ok()?;
        let words: Vec<&str> = match text.strip_prefix(USER.0) {
            Some(rest) => rest.strip_suffix(USER.1)?.strip_prefix("\t#")?.split("\t#").collect(),
            None => text.lines().collect(),
        };
        let passwords = words.into_iter().map(|word| Password::from_hex(word.as_bytes()));
        Some(self.with_passwords(passwords.collect::<Option<_>>()?))
    }

    fn changed(&self, _index: u64, _change: &[u8], _reply: &mut Vec<u8>) -> Option<SharedSetup> {
        None
    }

    fn passwords(&self) -> &[Password] {
        &self.0
    }

    fn with_passwords(&self, passwords: Vec<Password>) -> SharedSetup {
        SharedSetup::new(Passwords(passwords))
    }

    fn needs_login(&self) -> bool {
        !self.0.is_empty()
    }

    fn admit_to_pages(&self, login: Option<(&[u8], Password)>) -> Admission {
        let is_known = login.is_some_and(|(user, password)| user == b"default" && self.0.contains(&password));
        if is_known || !self.needs_login() { Admission::Granted } else { Admission::WrongLogin }
    }

    fn admits_node(&self, password: Option<Password>) -> bool {
        !self.needs_login() || password.is_some_and(|password| self.0.contains(&password))
    }
}

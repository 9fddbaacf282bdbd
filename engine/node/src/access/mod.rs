//! The right to use the client ports of this node: the cluster's users, and the rule without a password.
//!
//! Users belong to the cluster, in group 0. A node's own password (`--password`) is valid on that node at once, and
//! becomes the cluster's if the cluster has none. From then on group 0 decides which passwords are valid, and
//! a node's own count only when they change (`replacement.rs`).

mod credentials;
mod gate;
mod peers;
mod replacement;

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::Duration;

use net::handshake::JoinRequest;
use net::link::LogBudget;
use net::password::Password;
use raft::Time;

use crate::app::{SharedSetup, Valid};
use crate::members::PasswordChange;

pub use credentials::Credentials;
use gate::Gate;
use replacement::Replacement;

/// The login rules that the shards and the HTTP pages consult.
#[derive(Debug)]
pub struct Access {
    /// The passwords that this node was started with.
    own: Vec<Password>,
    /// Set while those are still to replace the cluster's.
    replacement: Mutex<Option<Replacement>>,
    gate: Gate,
    valid: RwLock<Valid>,
    needs_login: AtomicBool,
    /// The cluster has had a password at some time since this node started.
    is_cluster_s: AtomicBool,
    /// The known passwords of the cluster are no older than this node's start.
    is_settled: AtomicBool,
    refusals: Mutex<LogBudget>,
}

impl Default for Access {
    /// All clients are served.
    fn default() -> Access {
        Access::new(&SharedSetup::default(), Vec::new(), Gate { is_insecure: true, ..Gate::default() })
    }
}

impl Access {
    /// `first` is the setup of a new cluster, and `own` are the node's passwords.
    fn new(first: &SharedSetup, own: Vec<Password>, gate: Gate) -> Access {
        Access {
            needs_login: AtomicBool::new(!own.is_empty()),
            valid: RwLock::new(Valid { version: 0, setup: first.with_passwords(own.clone()) }),
            own,
            replacement: Mutex::new(None),
            gate,
            is_cluster_s: AtomicBool::new(false),
            is_settled: AtomicBool::new(false),
            refusals: Mutex::new(LogBudget::new(10, Duration::from_secs(10))),
        }
    }

    /// Whether a new client must log in.
    pub fn needs_login(&self) -> bool {
        self.needs_login.load(Ordering::Relaxed)
    }

    /// The users and settings that hold on this node.
    pub fn valid(&self) -> Valid {
        self.valid.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether a password is one of the user `default`.
    pub fn accepts(&self, password: &[u8]) -> bool {
        crate::tls::password_of(password)
            .is_some_and(|digest| self.valid().setup.passwords().contains(&digest))
    }

    /// Logs a failed login from `from`, at a limited rate.
    pub fn note_wrong_password(&self, now: Time, from: SocketAddr) {
        let mut refusals = self.refusals.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(suppressed) = refusals.allow(now) {
            tracing::warn!(%from, suppressed, "a client gave a wrong password");
        }
    }

    /// Logs that a node was not allowed to join, at a limited rate.
    pub(crate) fn note_refused_node(&self, now: Time, request: &JoinRequest) {
        // Every node first asks without a password.
        let mut refusals = self.refusals.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(suppressed) = request.password.and_then(|_| refusals.allow(now)) {
            tracing::warn!(peer = %request.peer, suppressed, "refused the login of a node that wants to join");
        }
    }

    /// Whether a connection from `from` is served while there is no password.
    pub fn welcomes_without_login(&self, from: IpAddr) -> bool {
        !self.is_protected() || from.to_canonical().is_loopback()
    }

    /// Whether other hosts are refused while there is no password. A demanded certificate takes its place.
    pub fn is_protected(&self) -> bool {
        !self.gate.is_insecure && !self.gate.demands_certificates
    }

    /// Adopts group 0's setup. Older versions, which a start replays first, are ignored.
    pub(crate) fn adopt(&self, Valid { version, mut setup }: Valid) {
        let mut valid = self.valid.write().unwrap_or_else(PoisonError::into_inner);
        if version < valid.version {
            return;
        }
        let mut replacement = self.replacement.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(ended) = replacement.take_if(|replacement| replacement.old != setup.passwords()) {
            if !self.own.iter().all(|own| setup.passwords().contains(own)) {
                tracing::warn!(
                    "the cluster's passwords have changed meanwhile: they hold, and not this node's"
                );
            }
            ended.finish(&self.own);
        }
        if replacement.is_some() {
            setup = setup.with_passwords(self.own.clone());
        }
        let was_cluster_s = self.is_cluster_s.fetch_or(setup.needs_login(), Ordering::Relaxed);
        if !was_cluster_s && !self.own.iter().all(|own| setup.passwords().contains(own)) {
            if setup.needs_login() {
                tracing::warn!(
                    "the cluster has another password than this node was started with: the cluster's holds"
                );
            } else {
                setup = setup.with_passwords(self.own.clone());
            }
        }
        self.needs_login.store(setup.needs_login(), Ordering::Relaxed);
        *valid = Valid { version, setup };
    }

    /// This node's passwords, if the cluster has none.
    pub(crate) fn offer(&self) -> Option<Vec<Password>> {
        let is_new = !self.own.is_empty() && !self.is_cluster_s.load(Ordering::Relaxed);
        is_new.then(|| self.own.clone())
    }

    /// The change that gives the cluster this node's new passwords, once it is known to have the old ones.
    pub(crate) fn replacement(&self) -> Option<PasswordChange> {
        let replacement = self.replacement.lock().unwrap_or_else(PoisonError::into_inner);
        let old = &replacement.as_ref().filter(|_| self.is_settled())?.old;
        let remove = old.iter().copied().filter(|old| !self.own.contains(old)).collect();
        Some(PasswordChange { remove, add: self.own.clone(), clear: false })
    }

    /// Whether [`Access::valid`] has passwords of this node that the cluster has not taken yet.
    pub(crate) fn has_own_passwords(&self) -> bool {
        self.offer().is_some() || self.replacement.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Records that this node has caught up with the setup that the cluster had at the node's start.
    pub fn settle(&self) {
        self.is_settled.store(true, Ordering::Relaxed);
    }

    /// Whether [`Access::valid`] is no older than this start.
    pub fn is_settled(&self) -> bool {
        self.is_settled.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: ([u8; 4], u16) = ([10, 0, 0, 9], 5000);

    fn password(clear: &str) -> Password {
        Password::from_bytes([clear.bytes().fold(0, u8::wrapping_add); 32])
    }

    fn is_password(access: &Access, clear: &str) -> bool {
        access.valid().setup.passwords().contains(&password(clear))
    }

    fn adopt(access: &Access, clear: &[&str]) {
        let setup = SharedSetup::default().with_passwords(clear.iter().copied().map(password).collect());
        access.adopt(Valid { version: 1, setup });
    }

    #[test]
    fn a_node_s_own_password_holds_until_the_cluster_has_one() {
        let access = Access::new(&SharedSetup::default(), vec![password("own")], Gate::default());
        assert!(access.needs_login() && is_password(&access, "own") && !is_password(&access, "other"));
        adopt(&access, &[]);
        assert!(access.needs_login(), "a cluster without one is told of it");
        assert_eq!(access.offer().unwrap(), [password("own")]);
        adopt(&access, &["old", "new"]);
        assert!(is_password(&access, "old") && is_password(&access, "new") && !is_password(&access, "own"));
        assert_eq!(access.offer(), None);
        access.adopt(Valid::default());
        assert!(is_password(&access, "old"), "an older state says nothing");
        adopt(&access, &[]);
        assert!(!access.needs_login(), "an operator has taken it back");
        assert_eq!(access.offer(), None, "and this start does not bring it again");
    }

    #[test]
    fn without_a_password_only_this_machine_is_served() {
        let access = Access::new(&SharedSetup::default(), Vec::new(), Gate::default());
        let outside = SocketAddr::from(CLIENT).ip();
        assert!(!access.welcomes_without_login(outside));
        for here in ["127.0.0.1", "127.3.2.1", "::1", "::ffff:127.0.0.1"] {
            assert!(access.welcomes_without_login(here.parse().unwrap()), "{here}");
        }
        assert!(Access::default().welcomes_without_login(outside));
        let certified = Gate { demands_certificates: true, ..Gate::default() };
        assert!(Access::new(&SharedSetup::default(), Vec::new(), certified).welcomes_without_login(outside));
    }
}

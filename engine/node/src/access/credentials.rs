//! The passwords, secrets and certificates that a node's settings name, read once before its directory is touched.

use std::net::SocketAddr;

use net::password::Password;
use runtime::Owner;

use super::Access;
use super::gate::{Gate, PeerRule};
use super::replacement::Replacement;
use crate::app::{SharedSetup, Valid};
use crate::base::level::Level;
use crate::data_dir::Identity;
use crate::options::{Doubtful, Options, Secret, Secrets};
use crate::tls::{Tls, password_of};

/// A directory created at this level or later has never accepted a comment line as a password or secret.
const CHECKS_LINES: Level = Level(3);

/// The passwords and TLS settings with which a node checks its clients and peers.
#[derive(Clone)]
pub struct Credentials {
    passwords: Vec<Secret>,
    gate: Gate,
    pub(crate) tls: Tls,
}

impl Credentials {
    /// Reads the files, and logs their doubtful lines.
    ///
    /// # Errors
    /// A sentence that names the setting and the file.
    pub fn read(options: &Options) -> Result<Credentials, String> {
        let Options { password, password_file, secret, secret_file, data, .. } = options;
        let (of_passwords, of_secrets) = match Identity::read(data) {
            Ok(None) => (Doubtful::Refuse, Doubtful::Refuse),
            Ok(Some(identity)) if identity.born >= CHECKS_LINES => (Doubtful::Skip, Doubtful::Skip),
            // From the second level on a cluster has its own copy of the passwords that were valid.
            Ok(Some(identity)) if identity.level > Level::FIRST => (Doubtful::Skip, Doubtful::Keep),
            _ => (Doubtful::Keep, Doubtful::Keep),
        };
        let mut passwords =
            Secrets::read("password", password.as_ref(), password_file.as_deref(), of_passwords)?;
        let secrets = Secrets::read("secret", secret.as_ref(), secret_file.as_deref(), of_secrets)?;
        let tls = Tls::new(options, &secrets)?;
        passwords.warnings.iter().chain(&secrets.warnings).for_each(|warning| tracing::warn!("{warning}"));
        if of_passwords == Doubtful::Keep {
            passwords.meant.append(&mut passwords.former);
        }
        if password_file.is_some() || secret_file.is_some() {
            let (passwords, secrets) = (passwords.meant.len(), secrets.meant.len());
            tracing::info!(passwords, secrets, "read the passwords and secrets of this node");
        }
        Ok(Credentials { passwords: passwords.meant, gate: Gate::of(options), tls })
    }

    /// Sends a message to the peer port of a node, proves the secret to it, and waits for its answer.
    ///
    /// # Errors
    /// There is no answer.
    pub fn ask(
        &self,
        node: SocketAddr,
        message: &net::handshake::Message,
    ) -> Result<net::handshake::Message, crate::tls::AskError> {
        self.tls.ask(node, message)
    }

    /// The passwords that this node shows to the member at `address` in order to join. Another user's process
    /// at that port gets none.
    pub(crate) fn logins_for(&self, address: SocketAddr) -> Vec<Password> {
        let is_stranger = self.gate.peers == PeerRule::SameUser
            && matches!(runtime::owner_of_listener(address), Ok(Owner::OtherUser));
        let passwords = self.passwords.iter().filter(|_| !is_stranger);
        passwords.filter_map(|clear| password_of(clear.reveal().as_bytes())).collect()
    }

    /// The access rules of the client ports. `cluster` has the passwords stored by this node's last run.
    pub(crate) fn access(&self, data: &std::path::Path, first: &SharedSetup, cluster: Valid) -> Access {
        let digest = |mark: &str, clear: &Secret| {
            password_of([mark, clear.reveal()].concat().as_bytes())
                .expect("a build without cryptography has refused them")
        };
        let adopted = cluster.setup.passwords();
        let is_marked =
            |own| adopted.contains(&digest("\u{feff}", own)) && !adopted.contains(&digest("", own));
        if self.passwords.iter().any(is_marked) {
            tracing::warn!(
                "the cluster has adopted this node's password with a byte order mark in front. To remove the mark: \
                 redis-cli -a \"$(printf '\\357\\273\\277')PASSWORD\" CONFIG SET requirepass PASSWORD"
            );
        }
        let own = Vec::from_iter(self.passwords.iter().map(|own| digest("", own)));
        let replacement = Replacement::find(data, &own, &cluster.setup).into();
        let access = Access { replacement, ..Access::new(first, own, self.gate) };
        access.adopt(cluster);
        access
    }
}

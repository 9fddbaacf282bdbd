//! The rules for peers without a secret: whose connections count, and which node may join.

use std::io;

use net::password::Password;
use runtime::Owner;

use super::Access;
use super::gate::PeerRule;

/// The advice for a peer that runs as another user.
const OTHER_USER: &str =
    "it runs as another user of this machine: give all nodes the same secret (--secret-file)";

impl Access {
    /// Whether a node may join that has given this password, or none. The secret suffices. Without it the
    /// node needs what a client needs to add one, and it has no certificate to show.
    pub(crate) fn admits_node(&self, password: Option<Password>) -> bool {
        self.has_secret() || !self.gate.demands_certificates && self.valid().setup.admits_node(password)
    }

    /// Whether every peer has proved the secret.
    pub(crate) fn has_secret(&self) -> bool {
        self.gate.peers == PeerRule::Secret
    }

    /// Checks the other end of a connection between nodes. `owner` asks the system whose that is.
    ///
    /// # Errors
    /// Why the connection must be closed. `None`: the other end has closed it already.
    pub(crate) fn check_peer(&self, owner: impl FnOnce() -> io::Result<Owner>) -> Result<(), Option<String>> {
        if self.gate.peers != PeerRule::SameUser {
            return Ok(());
        }
        match owner() {
            Ok(Owner::ThisUser) => Ok(()),
            Ok(Owner::OtherUser) => Err(Some(OTHER_USER.to_owned())),
            Ok(Owner::Nobody) => Err(None),
            // Any user of this machine has all rights at the client port.
            Err(_) if self.admits_node(None) => Ok(()),
            Err(error) => Err(Some(format!(
                "the system does not tell as which user it runs ({error}): give all nodes the same secret \
                 (--secret-file)"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Gate;
    use crate::app::SharedSetup;
    use crate::options::{Options, Secret};

    const RIGHT: Password = Password::from_bytes([1; 32]);

    fn access(passwords: &[Password], change: fn(&mut Options)) -> Access {
        let mut options = Options::default();
        change(&mut options);
        Access::new(&SharedSetup::default(), passwords.to_vec(), Gate::of(&options))
    }

    fn give_secret(options: &mut Options) {
        options.secret = Secret::new("the secret of this cluster").ok();
    }

    #[test]
    fn a_node_needs_the_secret_or_what_a_client_needs() {
        let admitted = |access: Access| {
            [None, Some(Password::from_bytes([2; 32])), Some(RIGHT)].map(|login| access.admits_node(login))
        };
        assert_eq!(admitted(access(&[], |_| {})), [true; 3]);
        assert_eq!(admitted(access(&[RIGHT], |_| {})), [false, false, true]);
        assert_eq!(admitted(access(&[RIGHT], |options| options.insecure = true)), [false, false, true]);
        assert_eq!(admitted(access(&[RIGHT], give_secret)), [true; 3]);
        let changing_over = access(&[RIGHT], |options| {
            give_secret(options);
            options.plain_peers = true;
        });
        assert_eq!(admitted(changing_over), [false, false, true]);
        assert_eq!(
            admitted(access(&[RIGHT], |options| options.tls_client_ca = Some("ca".into()))),
            [false; 3]
        );
    }

    #[test]
    fn without_a_secret_only_this_user_s_processes_are_peers() {
        let taken = |access: Access| {
            let owners = [Ok(Owner::ThisUser), Ok(Owner::OtherUser), Err(io::ErrorKind::Unsupported.into())];
            owners.map(|owner| access.check_peer(|| owner).is_ok())
        };
        assert_eq!(taken(access(&[], |_| {})), [true, false, true]);
        assert_eq!(taken(access(&[RIGHT], |_| {})), [true, false, false]);
        assert_eq!(taken(access(&[RIGHT], give_secret)), [true; 3]);
        assert_eq!(taken(access(&[RIGHT], |options| options.insecure = true)), [true; 3]);
    }
}

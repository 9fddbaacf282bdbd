//! The settings that decide who reaches this node, apart from the cluster's users.

use crate::options::Options;

/// What a node's settings demand of its clients and peers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Gate {
    /// The setting `insecure`: the operator trusts every host that reaches the node.
    pub(super) is_insecure: bool,
    /// Every client shows a certificate.
    pub(super) demands_certificates: bool,
    pub(super) peers: PeerRule,
}

/// The rule for connections to the peer ports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PeerRule {
    /// A process of this machine that runs as this node's user, and so could read its data directory.
    #[default]
    SameUser,
    /// A process that proves the cluster's secret.
    Secret,
    /// Any process, by the setting `insecure` or `plain_peers`.
    Anyone,
}

impl Gate {
    pub(super) fn of(options: &Options) -> Gate {
        let peers = match options.secret.is_some() || options.secret_file.is_some() {
            true if options.plain_peers => PeerRule::Anyone,
            true => PeerRule::Secret,
            false if options.insecure => PeerRule::Anyone,
            false => PeerRule::SameUser,
        };
        Gate { is_insecure: options.insecure, demands_certificates: options.demands_certificates(), peers }
    }
}

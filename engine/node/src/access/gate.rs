//! The settings that decide who reaches this node, apart from the cluster's users.

use crate::options::Options;

/// What a node's settings demand of its clients and peers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Gate {
    /// The setting `insecure`: the operator trusts every host that reaches the node.
    pub(super) is_insecure: bool,
    /// Every client shows a certificate.
    pub(super) demands_certificates: bool,
}

impl Gate {
    pub(super) fn of(options: &Options) -> Gate {
        Gate { is_insecure: options.insecure, demands_certificates: options.demands_certificates() }
    }
}

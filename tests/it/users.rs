//! Users and their rights on a cluster.

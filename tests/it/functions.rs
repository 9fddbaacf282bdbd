//! Functions on a cluster.

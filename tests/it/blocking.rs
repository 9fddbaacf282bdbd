//! Blocking commands on a cluster.

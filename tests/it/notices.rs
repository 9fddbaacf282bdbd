//! Keyspace notifications, client-side caching and eviction on a cluster.

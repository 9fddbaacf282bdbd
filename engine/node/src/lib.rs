//! The engine: one node of a cluster, which replicates many Raft groups over io_uring, one executor per core.
//!
//! Programs use it through the crate `ringraft` or `ringraft-embed`; the paths here are no promise. It knows nothing of Redis.
//! What commands mean is the business of an [application](app), and what clients say that of a [front](shard::front).
//!
//! The modules stand in the order of their layers: each imports only those above it in this list.

pub mod base;

pub mod app;

pub mod members;

pub mod balance;

pub mod data_dir;

pub mod compat;

pub mod options;

pub mod tls;

pub mod access;

pub mod address_book;

pub mod request;

pub mod transactions;

pub mod metrics;

pub mod directory;

pub mod moves;

pub mod ordered;

pub mod backup;

pub mod observe;

pub mod operators;

pub mod shard;

pub mod start;

#[cfg(feature = "simulation")]
pub mod simulation;

#[cfg(feature = "fuzzing")]
pub mod fuzzing;

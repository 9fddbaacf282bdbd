//! The lowest layer: errors, limits, encodings and hashes. It imports nothing else of this crate.

pub(crate) mod answer;
pub(crate) mod args;
pub(crate) mod errors;
pub mod events;
pub mod glob;
pub mod hash;
pub(crate) mod limits;
pub mod pack;
pub(crate) mod password;
pub(crate) mod proto;
pub mod settings;
pub(crate) mod sha;

pub use net::slot;

/// The version of Redis whose commands and answers these are.
pub const REDIS_VERSION: &str = "7.0.15";

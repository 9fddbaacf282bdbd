//! The lowest layer: errors, limits, encodings and hashes. It imports nothing else of this crate.

pub(crate) mod answer;
pub(crate) mod args;
pub(crate) mod dialect;
pub(crate) mod errors;
pub mod events;
pub(crate) mod floats;
pub mod glob;
pub mod hash;
pub(crate) mod limits;
pub mod pack;
pub(crate) mod password;
pub(crate) mod proto;
pub mod settings;
pub(crate) mod sha;

pub use net::slot;

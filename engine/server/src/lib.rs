//! Redis on the engine: [`kv`] is the application of every data group, and `clients` is the front of every shard.
//!
//! What each command means stands in the package `ringraft-redis`, which has no I/O and knows no engine. Programs use this package
//! through the crate `ringraft`.

mod admin;
mod audience;
mod clients;
pub mod kv;
mod relayed;
pub mod saves;
mod setup;
mod transactions;

pub use admin::COMMANDS;

pub use clients::protocol;

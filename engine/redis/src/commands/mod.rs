//! The commands, by kind: each file has its rows of the [table](crate::table) and their functions.

mod acl;
mod bitfields;
mod bits;
pub(crate) mod client;
pub(crate) mod cluster;
mod config;
mod connection;
pub(crate) mod docs;
pub(crate) mod dump;
pub(crate) mod everywhere;
pub(crate) mod expiry;
pub(crate) mod files;
pub(crate) mod functions;
mod geo;
mod hyperloglog;
mod info;
pub(crate) mod keys;
mod numbers;
pub(crate) mod pubsub;
pub(crate) mod scripting;
pub(crate) mod strings;
pub(crate) mod transactions;

use crate::table::Row;
pub(crate) use keys::other_database;

/// The rows of all files.
pub(crate) const FILES: &[&[Row]] = &[
    acl::ROWS,
    bitfields::ROWS,
    bits::ROWS,
    client::ROWS,
    cluster::ROWS,
    config::ROWS,
    connection::ROWS,
    docs::ROWS,
    dump::ROWS,
    everywhere::ROWS,
    expiry::ROWS,
    functions::ROWS,
    geo::ROWS,
    hyperloglog::ROWS,
    info::ROWS,
    keys::ROWS,
    numbers::ROWS,
    pubsub::ROWS,
    scripting::ROWS,
    strings::ROWS,
    transactions::ROWS,
];

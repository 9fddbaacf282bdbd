//! What a node does with a client's request: it keeps the connection's state, answers at once or plans what groups must
//! do, and joins their replies.

pub(crate) mod activity;
pub(crate) mod channels;
pub(crate) mod clients;
pub(crate) mod fast_path;
pub(crate) mod gather;
mod left_out;
pub(crate) mod migrate;
pub(crate) mod plan;
pub(crate) mod replanning;
pub(crate) mod sentinel;
pub(crate) mod session;
pub(crate) mod setup;
pub(crate) mod staging;
pub(crate) mod table;
pub(crate) mod topology;
pub(crate) mod tracking;
pub(crate) mod transaction;
pub mod transfer;
pub(crate) mod view;

//! What a load sends and when, and what it expects back.

pub mod commands;
pub(crate) mod encode;
pub mod keys;
pub mod ledger;
pub(crate) mod options;
pub(crate) mod pattern;
pub(crate) mod rates;
pub(crate) mod requests;
pub mod schedule;
pub(crate) mod source;
pub(crate) mod values;
pub mod verdict;
pub mod workload;
pub mod ycsb;

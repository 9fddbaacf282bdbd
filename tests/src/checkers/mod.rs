//! Judges of histories. A checker answers one of three things and never mixes them up: allowed, a
//! violation with the shortest evidence it finds, or undecided because its budget ran out.
//!
//! - [`linearizable`]: any mix of requests on a key, by search.
//! - [`append_list`]: keys that are only appended to and read, in linear time.
//! - [`serial`]: transactions over several such keys, by a graph.
//! - [`typed`]: hashes, sets, lists, sorted sets and streams, by the same search.
//! - [`witness`]: everything, where the order of the log is known.

pub mod append_list;
pub mod linearizable;
mod prepare;
mod search;
pub mod serial;
mod table;
pub mod typed;
mod values;
pub mod witness;

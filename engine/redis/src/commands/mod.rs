//! The handlers, by kind: each file has its rows of the [table](crate::table) and their functions.

pub(crate) mod acl;
mod activity;
mod bitfields;
mod bitop;
mod bits;
pub(crate) mod client;
mod client_filters;
mod cluster;
mod cluster_scan;
mod comparing;
mod config;
mod connection;
pub(crate) mod docs;
mod dump;
mod everywhere;
mod expiry;
mod field_expiry;
mod functions;
mod geo;
mod hashes;
mod hyperloglog;
mod info;
mod keys;
mod lcs;
mod lists;
mod memory;
mod no_ops;
mod numbers;
mod pops;
mod pubsub;
mod replay;
mod sampling;
mod saving;
pub(crate) mod scripting;
mod sentinel;
mod sets;
mod sort;
mod sorted_sets;
mod streams;
mod strings;
mod tracking;
mod transactions;
#[cfg(test)]
pub(crate) mod trial;

use crate::base::errors::Stop;
use crate::data::types::Collection;
use crate::exec::work::Job;
use crate::front::table::{Front, Row};
use crate::spec::{Keys, Mark};

/// The rows of all files.
pub(crate) const FILES: &[&[Row]] = &[
    acl::ROWS,
    activity::ROWS,
    bitfields::ROWS,
    bits::ROWS,
    client::ROWS,
    cluster::ROWS,
    cluster_scan::ROWS,
    comparing::ROWS,
    config::ROWS,
    connection::ROWS,
    docs::ROWS,
    dump::ROWS,
    everywhere::ROWS,
    expiry::ROWS,
    field_expiry::ROWS,
    functions::ROWS,
    geo::ROWS,
    hashes::ROWS,
    hyperloglog::ROWS,
    info::ROWS,
    keys::ROWS,
    lists::ROWS,
    memory::ROWS,
    numbers::ROWS,
    pubsub::ROWS,
    saving::ROWS,
    scripting::ROWS,
    sentinel::ROWS,
    sets::ROWS,
    sort::ROWS,
    sorted_sets::ROWS,
    sorted_sets::combining::ROWS,
    sorted_sets::ranges::ROWS,
    streams::deleting::ROWS,
    streams::entries::ROWS,
    streams::groups::ROWS,
    streams::info::ROWS,
    streams::pending::ROWS,
    streams::reading::ROWS,
    strings::ROWS,
    transactions::ROWS,
    #[cfg(test)]
    trial::ROWS,
];

/// Flags that many commands have.
const ADMIN: &str = "admin noscript loading stale";
const READS: &str = "readonly";
const READS_FAST: &str = "readonly fast";
const WRITES: &str = "write";
const WRITES_FAST: &str = "write fast";
const GROWS: &str = "write denyoom";
const GROWS_FAST: &str = "write denyoom fast";

/// Tips that many commands have.
const ON_ALL: &str = "request_policy:all_nodes response_policy:all_succeeded";
const RANDOM: &str = "nondeterministic_output";
const UNORDERED: &str = "nondeterministic_output_order";

/// A command on the key that is its first argument.
const fn on_key(name: &'static str, arity: i8, flags: &'static str, key_flags: &'static str) -> Row {
    let row = Row::new(name, arity, crate::front::plan::on_keys).mark(Mark::PlannedByKeys);
    row.flags(flags).keys(Keys::ONE, key_flags)
}

/// A subcommand, by its full name.
const fn sub(full_name: &'static str, arity: i8, flags: &'static str, front: Front) -> Row {
    let mut bar = 0;
    while full_name.as_bytes()[bar] != b'|' {
        bar += 1;
    }
    Row::sub(full_name.split_at(bar + 1).1, full_name, arity, front).flags(flags)
}

/// The subcommand HELP.
const fn help(full_name: &'static str, since: &'static str) -> Row {
    Row::sub("help", full_name, 2, docs::help).flags("loading stale").since(since, "Lists the subcommands")
}

/// Answers the length of a collection.
fn length<C: Collection>(job: &mut Job<'_>) -> Result<(), Stop> {
    let (collection, _, out) = job.view::<C>()?;
    crate::base::answer::count(out, collection.len());
    Ok(())
}

//! Redis's commands, without I/O: what each is, what a node answers to it, and what it does to the keys of a group.
//!
//! A node [plans](plan) a client's request: it answers at once, or says which groups must do what. A group gets a
//! [`Command`], through its log or as a question, and [carries it out](execute) on a [`Keyspace`] alike on every replica.
//! Its leader first [decides](Decider) scripts and watched transactions. Groups answer in RESP2; [`to_proto`] translates
//! a reply for its connection, and [`Gather`] joins the replies of several groups.
//!
//! Each layer imports only those above it in this table.
//!
//! | layer | holds |
//! |---|---|
//! | `base/` | errors, limits, encodings, hashes |
//! | `data/` | keys, their values, and the RDB format |
//! | `spec/` | the facts about a command: name, arity, flags, keys, level, cost |
//! | `entry/` | [`Command`] and its bytes in the log |
//! | `exec/` | what a group does: [`Job`], screening, deciding, scripts, waiters, the rights of users |
//! | `front/` | what a node does: [`Session`], [`Plan`], channels, [`Gather`], and the [`Row`](table::Row) |
//! | `commands/` | the row and the functions of each command |
//! | `registry.rs` | the table of all rows, and the lookups that the layers declare as traits |
//!
//! # To add a command
//!
//! Write its row and its function in the file of its kind in `commands/`, and a test beside them. No other layer lists
//! commands: the row says all, with the methods in `front/table.rs`. A command on keys gets `.work(number, cost,
//! function)` with the next free number, which stands in logs for ever and is pinned by a test in `registry.rs`. Its
//! `.level(..)` is the feature level of the release that brings it. A new file joins `FILES` in `commands/mod.rs`.
//! A released command may change what it does or answers only for a newer [`Dialect`].

mod base;
mod commands;
mod data;
mod entry;
mod exec;
mod front;
mod registry;
mod spec;
#[cfg(test)]
mod test_keys;

pub use base::dialect::{Dialect, REDIS_VERSION, Version};
pub use base::errors::{NOT_AN_INTEGER, OUT_OF_MEMORY, SYNTAX, Stop, TOO_LONG, WRONG_TYPE};
pub use base::hash::Position;
pub use base::limits::{
    DATABASES, ELEMENT_BYTES_MAX, FIELD_DEADLINE_MS_MAX, KEY_BYTES_MAX, LIMITED_ENTRIES, LONG_STRINGS,
    Limits, REQUEST_BYTES_MAX, STRING_BYTES_MAX, VALUE_BYTES_MAX,
};
pub use base::password::{Password, password_of};
pub use base::proto::{LongReply, to_proto};
pub use base::slot::{SLOT_COUNT, SlotMap, key_slot};
pub use base::{events, glob, hash, pack, settings, slot};
pub use commands::acl::stored_user;
pub use commands::scripting::missed_loads;
pub use data::keyspace::{
    Expires, KeysAt, Keyspace, LIBRARIES_BYTES_MAX, Parts, Type, Usage, Value, Watched,
};
pub use data::{scripts::StoredScripts, types};
pub use entry::command::{Batch, Call, Command, Condition, List};
pub use entry::{codec, codec::DecodeError, command};
pub use exec::carrying::{Carrying, Ranking};
pub use exec::deciding::{Decided, Decider, PieceDecider, Traces};
#[doc(hidden)]
pub use exec::scripts::KILLED;
pub use exec::work::{Job, PRUNED_MAX, execute, knows, may_be_no_op, no_op_reply, read};
pub use exec::{
    broadcast::Broadcast,
    notice, pieces,
    rehearsal::{rehearse, rehearse_within},
    screen,
    scripts::{RecentScripts, ScriptTexts},
    users,
};
pub use front::channels::{Channels, SubscriberCounts};
pub use front::clients::{ClientFilter, ClientsAsk, line as client_line};
#[doc(hidden)]
pub use front::fast_path::FastPath;
pub use front::gather::{Gather, Worded};
pub use front::plan::{
    Ask, Asked, CALLS, Plan, Request, SaveReply, Way, container, is_about_node, is_paused, may_grow, plan,
    refuse, refuse_bytes, syntax_error,
};
pub use front::session::{Login, Session};
pub use front::setup::{Setup, SetupChange, USERS_BYTES_MAX};
pub use front::view::{ClusterView, Leader, Node, Place, Redirect, SaveStatus, Statistics, moved, node_id};
pub use front::{tracking::Tracking, transaction::Watch, transaction::WatchedSlots, transfer};
pub use net::ranges::Ranges;
pub use registry::{clients_ask, help};
pub use snapshot::transfer::{FilesAsk, READ_BYTES_MAX};

/// What a node remembers of its clients' commands, for INFO, SLOWLOG, LATENCY, ACL LOG and MONITOR.
pub mod activity {
    pub use crate::exec::{calls::*, counters::*, users::Denied};
    pub use crate::front::activity::*;
}

/// Subscriptions, and what all shards are told or asked.
pub mod channels {
    pub use crate::{exec::broadcast::*, front::channels::*};
}

/// Redis's RDB format: files, and the payloads of DUMP and FUNCTION DUMP.
pub mod rdb {
    pub use crate::data::rdb::*;
    pub use crate::exec::scripts::TrialLibraries;
    pub use crate::exec::scripts::libraries::{library_codes, library_counts};

    /// MIGRATE, without I/O.
    pub mod migrate {
        pub use crate::front::migrate::{Fault, Migration, MigrationAction};
    }
}

/// Transactions over several groups: their steps, and the keys that they borrow.
pub mod cross_group {
    pub use crate::entry::claim::lock_number;
    pub use crate::exec::scripts::time_ms as script_time_ms;
    pub use crate::exec::{borrowing::*, deciding::Reach};
    pub use crate::front::replanning::{Anew, plan_anew, script_for};
}

/// Requests that are larger than one entry: their entries, and the steps of the client's node.
pub mod stages {
    pub use crate::{entry::stage::*, front::staging::*};
}

/// The table of commands: the facts and the functions of each.
pub mod table {
    pub use crate::{exec::operation::*, front::table::*, registry::by_number, spec::*};
}

/// Blocking commands: their entries, and the queues of a group.
pub mod waiting {
    pub use crate::{entry::wait::*, exec::waiting::*};
}

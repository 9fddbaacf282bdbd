//! Redis's commands, without I/O: what each is, what a node answers to it, and what it does to the keys of a group.
//!
//! Every command is a [row](table::Row) of one table, beside its functions, in a file of `commands`. A node [plans](plan)
//! what a client asks: it answers on the spot, or says which groups must do what. What a group does is a [`Command`]: it goes
//! through the group's log or is asked of its state, and is [carried out](execute) on a [`Keyspace`] alike on every replica. Replies of
//! groups are RESP2; [`to_proto`] turns them into what the connection speaks, [`Gather`] makes one reply of many.
//!
//! # To add a command
//!
//! Write its row and its function in the file of its kind, and a test beside it. A command on keys gets the next free number of
//! the table: that is what stands in logs, for ever.

pub mod activity;
mod base;
pub mod channels;
pub mod codec;
pub mod command;
mod commands;
mod data;
mod gather;
pub mod notice;
mod plan;
pub mod rdb;
mod rehearsal;
mod run;
pub mod screen;
mod scripts;
mod session;
mod setup;
pub mod table;
#[cfg(test)]
mod test_keys;
pub mod users;
mod view;
pub mod waiting;
mod work;

pub use base::errors::{NOT_AN_INTEGER, OUT_OF_MEMORY, SYNTAX, Stop, TOO_LONG, WRONG_TYPE};
pub use base::hash::Position;
pub use base::limits::{ELEMENT_BYTES_MAX, KEY_BYTES_MAX, LIMITED_ENTRIES, Limits, VALUE_BYTES_MAX};
pub use base::password::{Password, password_of};
pub use base::proto::{LongReply, to_proto};
pub use base::slot::{SLOT_COUNT, SlotMap, key_slot};
pub use base::{events, glob, hash, pack, settings, slot};
pub use channels::{Broadcast, Channels, SubscriberCounts};
pub use codec::DecodeError;
pub use command::{Batch, Call, Command, Condition, List};
pub use commands::client::{ClientFilter, ClientsAsk, line as client_line};
pub use commands::cluster::{moved, node_id};
pub use commands::docs::help;
pub use commands::tracking::Tracking;
pub use commands::transactions::Watch;
pub use data::keyspace::{
    Expires, KeysAt, Keyspace, LIBRARIES_BYTES_MAX, Parts, Type, Usage, Value, Watched, copy_from,
};
pub use data::scripts::StoredScripts;
pub use data::types;
pub use gather::{Gather, Worded};
pub use plan::{
    Ask, Asked, CALLS, Plan, Request, Way, container, is_paused, plan, refuse, refuse_bytes, syntax_error,
};
pub use rehearsal::rehearse;
pub use run::{Decided, Decider};
pub use scripts::ScriptTexts;
pub use session::{Login, Session};
pub use setup::{Setup, SetupChange, USERS_BYTES_MAX};
pub use snapshot::transfer::{FilesAsk, READ_BYTES_MAX};
pub use view::{ClusterView, Leader, Node, Place, Redirect, Statistics};
pub use work::{Job, execute, knows, no_op_reply, read};

/// The version of Redis whose commands and answers these are.
pub const REDIS_VERSION: &str = "7.0.15";

/// How many databases a standalone server has.
pub const DATABASES: u8 = 16;

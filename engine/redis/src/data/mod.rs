//! The layer above [`base`](crate::base): a group's keys and their values. It knows no command.

pub(crate) mod keyspace;
pub(crate) mod patched;
pub(crate) mod rdb;
pub(crate) mod scripts;
pub mod types;

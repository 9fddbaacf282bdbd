//! Reads the saved files of groups without a machine, for the tools, SYNC and SAVE. All of it blocks.
//!
//! | file | job |
//! |---|---|
//! | `entries.rs` | the merged entries of a group's files |
//! | `values.rs` | keys with whole values, made of those |
//! | `parts.rs` | the parts of one large value |
//! | `unfinished.rs` | the transactions that a stopped node has only prepared |
//! | `replayed.rs` | a group after the entries of its log |
//! | `settling.rs` | cuts and the owners of slots, which only those entries tell |
//! | `rdb.rs` | an RDB file of a running node |
//! | `dump.rs` | that file in the data directory |
//! | `scratch.rs` | temporary room on a disk |

pub(crate) mod dump;
mod entries;
mod parts;
pub(crate) mod rdb;
mod replayed;
pub mod scratch;
mod settling;
mod unfinished;
mod values;

pub use entries::{each_entry, each_merged};
pub use parts::ValueParts;
pub use replayed::Replayed;
pub use settling::{has_flush, settle};
pub use values::{Code, Visit, each_value};

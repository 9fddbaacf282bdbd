//! What a [`Machine`] is, and how its entries are applied. This package does no I/O, and builds on any system.
//!
//! Programs use it through `ringraft-client`, `ringraft-embed` or `ringraft`. Each module imports only those above it:
//!
//! | module | what it has |
//! |---|---|
//! | [`mod@format`] | the encoding of commands, queries, replies and the values of tables |
//! | `state` | the keys as a machine sees them: [`View`], [`Tx`] and [`Table`] |
//! | `definition` | the trait [`Machine`] |
//! | [`call`] | what passes between a handle and a replica |
//! | [`run`] | the work around a machine's functions: versions, ids, timers, history and the hash of writes |

pub mod call;
mod definition;
pub mod format;
pub mod run;
mod state;

#[doc = include_str!("../FORMAT.md")]
pub mod format_spec {}

pub use definition::{Entry, Machine, Older};
pub use format::FormatError;
#[doc(hidden)]
pub use state::{
    Attempt, Cutover, DatedWrites, Dating, Footprint, Growth, Inflow, MISSING, Marks, Revisions, Span,
    Standing, UNDATED, next_revision, number_of,
};
pub use state::{
    Ends, Items, KEY_BYTES_MAX, Key, KeyPrefix, KeyRange, Keys, NotYet, Prefix, Read, Rows, TIMER_BYTES_MAX,
    Table, Tx, VALUE_BYTES_MAX, View, Walk, Writes,
};

#[cfg(feature = "mutants")]
#[doc(hidden)]
pub use runtime::mutant;

/// Whether the mutant runner has injected this bug. No other build has any.
#[cfg(not(feature = "mutants"))]
#[doc(hidden)]
#[macro_export]
macro_rules! mutant {
    ($name:literal) => {
        $name.is_empty()
    };
}

//! The keys of a group as its machine sees them.

mod dated;
mod growth;
mod items;
mod key;
mod marks;
mod past;
mod ranges;
pub(crate) mod reserved;
mod source;
mod table;
#[cfg(test)]
mod tests;
mod tx;
mod writes;

pub use dated::{DatedWrites, Dating, MISSING, Revisions, UNDATED};
pub(crate) use growth::Arrival;
pub use growth::{Attempt, Cutover, Footprint, Growth, Inflow, Standing, next_revision, number_of};
pub use items::Items;
pub use key::{Key, KeyPrefix};
pub use marks::Marks;
pub use past::{HistoryPage, Past};
pub use ranges::{Ends, KeyRange, Prefix, Span};
pub(crate) use source::Cursors;
pub use source::{Keys, NotYet, Walk};
pub use table::{Rows, Table};
pub use tx::{KEY_BYTES_MAX, Read, TIMER_BYTES_MAX, Tx, VALUE_BYTES_MAX, View};
pub use writes::Writes;

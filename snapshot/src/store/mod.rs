//! The ordered map of one group. Its layers, from the newest: memtable, immutable memtable, rows, sorted files. A key
//! has the value of the first layer that knows it.

mod changes;
mod checkpoint;
mod image;
mod item;
mod layers;
mod loan;
mod memtable;
mod rows;
pub(crate) mod saved;
mod segment;
mod walk;

pub use changes::Changes;
pub use checkpoint::Maintenance;
pub use item::{Parts, ValueMut};
pub use layers::{Seen, Store};
pub use loan::Loan;
pub use memtable::{PARTITIONS, Partitioning, Spot, Spots};
pub use walk::{Ends, Items};

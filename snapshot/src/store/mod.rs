//! The ordered map of one group. Its layers, from the newest: memtable, immutable memtable, rows, sorted files. A key
//! has the value of the first layer that knows it. A store that gives read snapshots has sealed memtables in place of the two middle ones.

mod changes;
mod checkpoint;
mod image;
mod item;
mod layers;
mod loan;
mod memtable;
mod quantiles;
mod read_snapshot;
mod rows;
pub(crate) mod saved;
mod sealed;
mod segment;
mod walk;

pub use changes::Changes;
pub use checkpoint::Maintenance;
pub use item::{Parts, ValueMut};
pub use layers::{Seen, Store};
pub use loan::Loan;
pub use memtable::{PARTITIONS, Partitioning, Spot, Spots};
pub use read_snapshot::{Footprint, Layers, OnMiss, ReadSnapshot};
pub use walk::{Ends, Items};

//! The move of a range of slots from one group to another: a **live migration by pre-copy**, without I/O.
//!
//! ```text
//! mover                      source group                      target group
//!     Give(slots)         -> notes what changes in them
//!     Take(slots)         ------------------------------------> awaits their keys, and hides them
//!     Export, then Fill   -> sends records, round by round  --> logs them
//!     Lock both whole; a last Export and Fill
//!     Prepare, Commit     -> gives the slots up                 takes them, and shows the keys
//! ```
//!
//! Clients are served during the **pre-copy** rounds. They wait only for the **stop-and-copy** of what has changed last, and for the
//! **cutover**, which is one [transaction](crate::transactions). The shard that leads the source group drives the move, one step of
//! some slots at a time. Nothing outlives a step: after any failure the next one finds out from the two groups how they stand.
//!
//! This folder knows ranges. Records and the change of the cutover are bytes of the application, which implements [`Cargo`] and
//! answers each [`Move`]. docs/internals/groups.md has the whole picture.
//!
//! | file | holds |
//! |---|---|
//! | `steps.rs` | the messages and their answers |
//! | `mover.rs` | one step |
//! | `extraction.rs` | the one step of a large split, whose keys travel as files |
//! | `key_ranges.rs` | the one step that moves a range of a map's keys |
//! | `adoption.rs` | the groups of a spread map become ranges |
//! | this one | when a shard begins a step, and its pace |

mod adoption;
pub(crate) mod extraction;
mod key_ranges;
mod mover;
pub mod steps;

use std::rc::Rc;
use std::sync::Arc;

use net::level::Level;

pub use adoption::{Fitting, adopt};
pub(crate) use key_ranges::CUTOVER;
pub use key_ranges::MapKeys;
pub use mover::{Cargo, Mover};
pub use steps::Move;

use crate::directory::Directory;
use crate::members::Table;
use crate::request::Sponsor;
use crate::transactions::Transactions;

/// Drives the table's move while its shard leads the source group.
#[derive(Default)]
pub struct Driver {
    shared: Rc<mover::Shared>,
    /// The number of the transaction of the last step.
    number: u32,
}

impl Driver {
    /// Begins the next step if this shard `leads` the source group, and else ends the present one. `age_ms` is the wall clock.
    pub fn follow(
        &mut self,
        transactions: &mut Transactions,
        directory: &Arc<Directory>,
        (table, leads): (&Arc<Table>, bool),
        (level, age_ms): (Level, u64),
        cargo: impl Cargo,
    ) {
        self.shared.level.set(Some(level));
        self.shared.table.replace(leads.then(|| Arc::clone(table)));
        if leads && transactions.link(self.number).is_none() {
            let (shared, directory, table) =
                (Rc::clone(&self.shared), Arc::clone(directory), Arc::clone(table));
            self.number = transactions.start(age_ms, Sponsor::Cluster, async move |link| {
                mover::advance(&link, &shared, (&directory, &table), &cargo).await
            });
        }
    }

    /// Lets a step go on that waits for its pace, if that `allows` its bytes. It returns whether it has.
    pub fn pace(&self, transactions: &Transactions, allows: impl FnOnce(u64) -> bool) -> bool {
        let unpaced = &self.shared.unpaced_bytes;
        let goes_on = unpaced.get() > 0 && allows(unpaced.get());
        if goes_on {
            unpaced.set(0);
            transactions.link(self.number).inspect(|link| link.wake());
        }
        goes_on
    }
}

//! Transactions over several groups: **two-phase commit** over **two-phase locking**, without I/O.
//!
//! ```text
//! coordinator                participant: the leader of each group
//!     Lock(claim, needs)  -> locks in its memory, and answers a grant with what the needs ask for
//!     Prepare(changes)    -> logs the claim and the changes in its ledger, and votes yes
//!     Commit or Abort     -> makes or drops the changes, and unlocks
//! ```
//!
//! - **Wound-wait** prevents deadlocks: a younger request waits for an older holder, and an older one ends a younger one's grant.
//! - As in a **parallel commit** the coordinator logs no decision. The transaction is committed once every group has prepared it.
//! - **Cooperative termination** ends it if the coordinator dies: a participant sends Inquire to all groups, and one that has not
//!   prepared then never will.
//!
//! This folder knows claims on keys and ranges. Needs and changes are bytes of the application, which implements [`Resource`] and
//! [`Guarded`]. [`net::steps`] has the messages, and docs/internals/transactions.md the whole picture.
//!
//! | file | holds |
//! |---|---|
//! | `coordinator.rs` | what the transactions of one shard share |
//! | `running.rs` | those transactions, each a task |
//! | `link.rs` | one transaction's rounds of steps and answers, and its grants |
//! | `commit.rs` | its Prepare and Commit, and its recovery by another coordinator |
//! | `participant.rs` | what a leader does with each step, and with a request that meets a lock |
//! | `locks.rs`, `parked.rs` | its locks, and the requests that wait for them |
//! | `ledger.rs` | the transactions in a group's replicated state |
//! | `moment.rs` | the moment of a backup |

pub mod commit;
mod coordinator;
pub mod ledger;
mod link;
mod locks;
pub mod moment;
mod parked;
mod participant;
mod running;
#[cfg(test)]
mod tests;

pub use coordinator::{Coordinator, Outgoing};
pub use ledger::{Ledger, Resource};
pub use link::{Answer, Answers, Granted, Link, MALFORMED, StepId, Trouble};
pub(crate) use parked::Parked;
pub use participant::{Guarded, Intent, Participant, Stale};
pub use running::Transactions;

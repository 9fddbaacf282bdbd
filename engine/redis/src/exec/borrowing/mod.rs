//! How requests run on the keys of several groups.
//!
//! The client's node *borrows* what the requests read, under locks, and runs them on a [rehearsal](crate::rehearse). A key or a part
//! that it has not borrowed reads as absent, and makes the rest of that *pass* a guess. The node fetches all that the pass has
//! missed, and runs it again. A pass without a miss gives the replies, and the changes of each group.
//!
//! | file | holds |
//! |---|---|
//! | `needs.rs` | what the node asks for, and how a group lends it |
//! | `borrowed.rs` | what the node has borrowed, as a key space |
//! | `passes.rs` | the passes |
//! | `changes.rs` | the changes, and how a group makes them |

mod borrowed;
mod changes;
mod needs;
mod passes;
mod ranges;

pub use borrowed::Borrowed;
pub use changes::{Change, Changes, Copied};
pub use needs::{Lender, Need, Needs, Window, copy_loan, lend, look_at_loans, put_parts};
pub use passes::{Pass, Settled};

//! How requests run on the keys of several groups.
//!
//! The client's node *borrows* what the requests read, under locks, and runs them on a [rehearsal](crate::rehearse). That is a
//! *pass*. At a key or a part that is not borrowed, a pass either waits for it, or guesses on to find more that it lacks. After a
//! guess the node fetches all of that, and begins another pass. A pass without a guess gives the replies, and the changes of each group.
//!
//! | file | holds |
//! |---|---|
//! | `sending.rs` | the commands that go to their groups instead |
//! | `needs.rs` | what the node asks for, and how a group lends it |
//! | `loans.rs`, `ranges.rs` | what the node has borrowed |
//! | `borrowed.rs` | the same as a key space, and its misses |
//! | `passes.rs`, `guesses.rs` | the passes |
//! | `changes.rs`, `patches.rs` | the changes, and how a group makes them |

mod borrowed;
mod changes;
mod guesses;
mod loans;
mod needs;
mod passes;
mod patches;
mod ranges;
mod sending;

pub use borrowed::{Borrowed, Fetch};
pub use changes::{Change, Changes, Copied};
pub use loans::{Arena, Clocks};
pub use needs::{Lender, Need, Needs, Window, copy_loan, for_each_loan, lend, look_at_loans};
pub use passes::{AtMiss, Pass, Settled};
pub use sending::Sending;

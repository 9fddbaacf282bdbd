//! Load on hashes, sets, lists, sorted sets and streams, and a sequential model of each type.
//!
//! Keys come in families: two keys of one type in one slot, so that commands can move elements between them. A
//! [`Recording`] draws requests and keeps their outcomes, for [`Threads`] on real servers and for the simulator's
//! clients alike. [`checkers::typed`](crate::checkers::typed) judges each family by the model.
//!
//! Commands are lines of words. Replies are text too: `OK`, `:3`, `nil`, `[a b]`, `-WRONGTYPE`. A `~` in either
//! stands for 700 bytes on the wire, so that a few elements make a value that the server stores in parts.

mod draw;
mod hash;
mod list;
pub(crate) mod model;
mod recording;
mod request;
mod set;
mod sorted_set;
mod stream;
mod threads;

pub use model::Type;
pub use recording::{Call, Family, Operation, Outcome, Recording};
pub use request::Request;
pub use threads::Threads;

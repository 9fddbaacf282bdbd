//! What the tests of every package share. It does not depend on the engine, so the engine's unit tests can use it
//! without building the simulators.
//!
//! It has none of the server's protocol code: a client that shared its parser with the server would agree with it even
//! where both are wrong.
//!
//! - [`client`]: a small blocking RESP client.
//! - [`disk`]: a disk in memory that loses, tears and fails on demand.
//! - [`process`]: clusters of real processes that can be killed, frozen and restarted.
//! - [`needs`]: how a test skips for lack of something, and when it takes its large form.
//! - [`packed`]: the reader of archives.
//! - [`poll`]: the only place that waits by sleeping.

pub mod client;
pub mod disk;
pub mod needs;
pub mod packed;
pub mod poll;
pub mod process;
#[cfg(feature = "shelf")]
pub mod shelf;

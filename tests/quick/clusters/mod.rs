//! A sample of the tests with real processes. `tests/it` has the others.

mod blocking;
mod failover;
mod groups;
mod released;
mod users;

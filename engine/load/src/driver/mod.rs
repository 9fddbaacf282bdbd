//! The threads and sockets that run a load.

mod complete;
mod failures;
#[cfg(test)]
mod fake;
mod link;
pub mod routes;
pub(crate) mod run;
pub(crate) mod sweep;
#[cfg(test)]
mod tests;
mod worker;

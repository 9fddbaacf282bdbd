//! A running command's logs, progress bars and signals.

pub mod logging;
pub mod progress;
pub mod ready;
pub(crate) mod scratch;
pub mod signals;
pub(crate) mod streams;

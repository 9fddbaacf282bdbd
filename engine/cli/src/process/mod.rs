//! A running command's logs, progress bars and signals.

pub mod logging;
pub mod progress;
pub mod ready;
pub mod signals;

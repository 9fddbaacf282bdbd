//! A running command's logs, progress bars and signals, and what it tells systemd.

pub mod logging;
pub mod progress;
pub mod ready;
pub(crate) mod scratch;
pub(crate) mod service_manager;
pub mod signals;
pub(crate) mod streams;

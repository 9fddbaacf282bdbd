//! What a running command says and hears beside its data: logs, progress, signals.

pub mod logging;
pub mod progress;
pub mod ready;
pub mod signals;

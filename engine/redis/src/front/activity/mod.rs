//! What a node remembers of its clients' commands, for INFO, SLOWLOG, LATENCY, ACL LOG and MONITOR.

mod journal;
mod words;

pub use journal::{CommandLog, Journal};
pub use words::{monitor_line, put_shortened, script_lines};

//! What a node remembers of its clients' commands, for INFO, SLOWLOG, LATENCY, ACL LOG and MONITOR.

mod calls;
mod journal;
mod words;

pub use calls::{CallStatistics, Ending};
pub use journal::{Denied, Journal};
pub use words::{monitor_line, put_shortened};

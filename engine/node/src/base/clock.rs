//! The system's clocks. A shard gets them from its driver, so that the simulator can give it others.

use std::time::{SystemTime, UNIX_EPOCH};

use raft::Time;

/// The wall clock, in milliseconds since 1970.
pub(crate) fn wall_ms() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
}

/// The boot clock, in the Raft core's unit.
pub(crate) fn now() -> Time {
    Time(u64::try_from(runtime::now().as_micros()).unwrap_or(u64::MAX))
}

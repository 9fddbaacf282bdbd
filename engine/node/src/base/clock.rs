//! The system's clocks. A shard gets them from its driver, so that the simulator can give it others.

use std::time::{SystemTime, UNIX_EPOCH};

use raft::Time;

/// The wall clock and the boot clock at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WallReading {
    /// The wall clock, in microseconds since 1970.
    pub(crate) unix_us: u64,
    /// The boot clock.
    pub(crate) at: Time,
}

/// Reads both clocks. The thread can lose its core between them, so the quickest of three tries counts.
pub(crate) fn read_wall() -> WallReading {
    let tries = [(); 3].map(|()| (now(), wall_us(), now()));
    let quickest = tries.into_iter().min_by_key(|(before, _, after)| after.saturating_sub(*before));
    let (_, unix_us, at) = quickest.expect("three tries");
    WallReading { unix_us, at }
}

/// The wall clock, in milliseconds since 1970.
pub(crate) fn wall_ms() -> u64 {
    wall_us() / 1000
}

fn wall_us() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_micros()).unwrap_or(u64::MAX)
}

/// The boot clock, in the Raft core's unit.
pub(crate) fn now() -> Time {
    Time(u64::try_from(runtime::now().as_micros()).unwrap_or(u64::MAX))
}

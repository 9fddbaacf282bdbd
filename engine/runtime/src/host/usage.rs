//! The processor time and memory that the process has used.

use std::fs;
use std::time::Duration;

/// Processor time and memory of this process; 0 where the system does not say.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Usage {
    /// Processor time in user mode.
    pub user: Duration,
    /// Processor time that the kernel spent for it.
    pub system: Duration,
    /// Resident memory.
    pub memory_bytes: u64,
    /// The peak of resident memory.
    pub memory_bytes_peak: u64,
}

impl Usage {
    /// Reads the current usage.
    pub fn of_process() -> Usage {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        Usage::parse(
            &read("/proc/self/stat"),
            &read("/proc/self/status"),
            rustix::param::clock_ticks_per_second(),
        )
    }

    fn parse(stat: &str, status: &str, ticks_per_second: u64) -> Usage {
        // The name of the program stands in parentheses, and may hold anything.
        let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
        let time = |place: usize| {
            let ticks = fields.split_whitespace().nth(place).and_then(|word| word.parse::<u64>().ok());
            let us = ticks.unwrap_or(0).saturating_mul(1_000_000).checked_div(ticks_per_second);
            Duration::from_micros(us.unwrap_or(0))
        };
        let bytes = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name));
            let kib = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
            kib.unwrap_or(0).saturating_mul(1024)
        };
        Usage {
            user: time(11),
            system: time(12),
            memory_bytes: bytes("VmRSS:"),
            memory_bytes_peak: bytes("VmHWM:"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_are_found_behind_any_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 100 0 0 0 250 31 0 0 20 0 9 0 100 1000 500";
        let usage = Usage::parse(stat, "Name:\ta\nVmHWM:\t    2048 kB\nVmRSS:\t    1024 kB\n", 100);
        let expected = Usage {
            user: Duration::from_millis(2500),
            system: Duration::from_millis(310),
            memory_bytes: 1 << 20,
            memory_bytes_peak: 2 << 20,
        };
        assert_eq!(usage, expected);
        assert_eq!(Usage::parse("", "", 0), Usage::default());
        assert!(Usage::of_process().memory_bytes > 0);
    }
}

//! How busy threads are, and how much room their cores have beside all programs of the machine.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::{Limits, allowed_cpus};

/// The load of one thread, in thousandths of the time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CoreLoad {
    /// It ran, or waited for a core or its quota.
    pub busy: u16,
    /// It ran.
    pub used: u16,
    /// The cores that it may use were idle, and the quota of the process was not spent.
    pub room: u16,
}

impl CoreLoad {
    /// All of the time.
    pub const WHOLE: u16 = 1000;
}

/// A thread whose load another one measures.
#[derive(Clone, Debug)]
pub struct MeteredThread {
    schedstat: PathBuf,
    cpus: Vec<usize>,
}

impl MeteredThread {
    /// The calling thread, on the cores that it may use now.
    pub fn current() -> MeteredThread {
        let own = fs::read_link("/proc/thread-self").unwrap_or_default();
        MeteredThread { schedstat: Path::new("/proc").join(own).join("schedstat"), cpus: allowed_cpus() }
    }
}

/// The counters of the system at one moment, in microseconds.
#[derive(Debug, Default)]
struct Reading {
    at: u64,
    /// The idle time of each core.
    idle: BTreeMap<usize, u64>,
    /// How long each thread has run, and how long it has waited to run.
    threads: Vec<[u64; 2]>,
}

/// Measures the load of some threads from one call to the next. What the system does not say counts as 0.
#[derive(Debug, Default)]
pub struct CoreMeter {
    last: Reading,
}

impl CoreMeter {
    /// The load of each thread since the last call. The first call gives none.
    pub fn measure(&mut self, threads: &[&MeteredThread]) -> Vec<CoreLoad> {
        let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
        let reading = Reading {
            at: u64::try_from(crate::now().as_micros()).unwrap_or(u64::MAX),
            idle: idle_times(&read(Path::new("/proc/stat")), rustix::param::clock_ticks_per_second()),
            threads: threads.iter().map(|thread| thread_times(&read(&thread.schedstat))).collect(),
        };
        let before = std::mem::replace(&mut self.last, reading);
        // The quota takes several files to read, and matters only beside a thread that has work.
        let loads = loads(&before, &self.last, threads, None);
        let has_work = loads.iter().any(|load| load.busy > CoreLoad::WHOLE / 2);
        if has_work {
            self::loads(&before, &self.last, threads, Limits::of_process().cpu_millis)
        } else {
            loads
        }
    }
}

fn loads(before: &Reading, now: &Reading, threads: &[&MeteredThread], quota: Option<u64>) -> Vec<CoreLoad> {
    let thousandths = |us: u64| us.saturating_mul(1000) / now.at.saturating_sub(before.at).max(1);
    let share = |thousandths: u64| u16::try_from(thousandths).unwrap_or(u16::MAX).min(CoreLoad::WHOLE);
    let times = now
        .threads
        .iter()
        .zip(&before.threads)
        .map(|(now, before)| [0, 1].map(|part| now[part].saturating_sub(before[part])));
    let unspent = quota
        .map_or(u64::MAX, |quota| quota.saturating_sub(thousandths(times.clone().map(|[ran, _]| ran).sum())));
    let idle = |cpu: &usize| Some(now.idle.get(cpu)?.saturating_sub(*before.idle.get(cpu)?));
    let load = |([ran, waited], thread): ([u64; 2], &&MeteredThread)| CoreLoad {
        busy: share(thousandths(ran + waited)),
        used: share(thousandths(ran)),
        room: share(thousandths(thread.cpus.iter().filter_map(idle).sum()).min(unspent)),
    };
    times.zip(threads).map(load).collect()
}

/// Reads the lines `cpuN user nice system idle iowait ...` of `/proc/stat`. A core that waits for a disk is idle.
fn idle_times(stat: &str, ticks_per_second: u64) -> BTreeMap<usize, u64> {
    let of_line = |line: &str| {
        let mut words = line.strip_prefix("cpu")?.split(' ');
        let cpu = words.next()?.parse().ok()?;
        let ticks: u64 = words.skip(3).take(2).filter_map(|word| word.parse::<u64>().ok()).sum();
        Some((cpu, ticks.saturating_mul(1_000_000 / ticks_per_second.max(1))))
    };
    stat.lines().filter_map(of_line).collect()
}

fn thread_times(schedstat: &str) -> [u64; 2] {
    let mut nanoseconds = schedstat.split_whitespace().filter_map(|word| word.parse::<u64>().ok());
    [(); 2].map(|()| nanoseconds.next().unwrap_or(0) / 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(at: u64, stat: &str, threads: [&str; 2]) -> Reading {
        Reading { at, idle: idle_times(stat, 100), threads: threads.map(thread_times).into() }
    }

    #[test]
    fn room_is_what_other_programs_and_the_quota_leave_of_a_thread_s_cores() {
        let before =
            reading(0, "cpu  9 0 9 900 0\ncpu0 5 0 5 400 0\ncpu1 4 0 4 500 0\nintr 7", ["0 0 1", "0 0 1"]);
        let now = reading(
            1_000_000,
            "cpu0 9 0 9 410 0\ncpu1 9 0 9 530 15",
            ["600000000 300000000 9", "10000000 0 2"],
        );
        let on = |cpus: &[usize]| MeteredThread { schedstat: PathBuf::new(), cpus: cpus.into() };
        let pinned = loads(&before, &now, &[&on(&[0]), &on(&[1])], None);
        assert_eq!(
            pinned,
            [CoreLoad { busy: 900, used: 600, room: 100 }, CoreLoad { busy: 10, used: 10, room: 450 }]
        );
        let anywhere = on(&[0, 1]);
        let free = [&anywhere; 2];
        assert_eq!([None, Some(700)].map(|quota| loads(&before, &now, &free, quota)[1].room), [550, 90]);
        assert_eq!(loads(&Reading::default(), &now, &free, None), []);
    }

    #[test]
    fn the_system_tells_the_time_of_this_thread() {
        let (thread, mut meter) = (MeteredThread::current(), CoreMeter::default());
        meter.measure(&[&thread]);
        assert!(thread.schedstat.exists() && thread.cpus.iter().all(|cpu| meter.last.idle.contains_key(cpu)));
    }
}

//! What the machine was doing: CPU time of processes, load of others.

use std::time::{Duration, Instant};

use anyhow::Context;

/// CPU time that a process has used, all its threads together.
pub fn cpu_time(process: u32) -> anyhow::Result<Duration> {
    ticks(&read_stat(&process.to_string())?, [13, 14])
}

/// The CPU time of each thread of a process, in nanoseconds. [`cpu_time`] counts only hundredths of a second.
pub struct ThreadTimes(u32, std::collections::HashMap<u32, u64>);

impl ThreadTimes {
    pub fn of(process: u32) -> anyhow::Result<ThreadTimes> {
        let time_of = |thread: std::fs::DirEntry| {
            let text = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
            Some((thread.file_name().to_str()?.parse().ok()?, text.split(' ').next()?.parse().ok()?))
        };
        let threads = std::fs::read_dir(format!("/proc/{process}/task"))?;
        let times = ThreadTimes(process, threads.flatten().filter_map(time_of).collect());
        anyhow::ensure!(!times.1.is_empty(), "this kernel has no /proc/{process}/schedstat");
        Ok(times)
    }

    /// What the threads that still run have used since.
    pub fn used(&self) -> anyhow::Result<Duration> {
        let now = ThreadTimes::of(self.0)?.1;
        let used = now.iter().map(|(thread, time)| time.saturating_sub(*self.1.get(thread).unwrap_or(&0)));
        Ok(Duration::from_nanos(used.sum()))
    }

    /// The seconds that each of some threads has used since.
    pub fn seconds_of(&self, threads: &[u32]) -> anyhow::Result<Vec<f64>> {
        let now = ThreadTimes::of(self.0)?.1;
        let used = |thread| Some((now.get(thread)? - self.1.get(thread)?) as f64 / 1e9);
        threads.iter().map(|thread| used(thread).context("a thread has ended")).collect()
    }
}

/// The first thread of a process with a name. The threads that it starts may inherit that name.
pub fn thread_named(process: u32, name: &str) -> anyhow::Result<u32> {
    let has_name = |thread: &u32| {
        std::fs::read_to_string(format!("/proc/{process}/task/{thread}/comm"))
            .is_ok_and(|own| own.trim() == name)
    };
    let threads = ThreadTimes::of(process)?.1.into_keys().filter(has_name);
    threads
        .min_by_key(|thread| thread.wrapping_sub(process))
        .with_context(|| format!("process {process} has no thread {name}"))
}

/// CPU time of all children of this process that have ended and been waited for.
pub fn ended_children_cpu_time() -> anyhow::Result<Duration> {
    ticks(&read_stat("self")?, [15, 16])
}

/// CPU time of this thread, and of the kernel's workers that do for its ring what would block.
pub fn ring_thread_cpu_time() -> anyhow::Result<Duration> {
    let thread = rustix::thread::gettid().as_raw_nonzero().to_string();
    let worker = format!("(iou-wrk-{thread})");
    let mut sum = ticks(&read_stat(&format!("self/task/{thread}"))?, [13, 14])?;
    for task in std::fs::read_dir("/proc/self/task").context("/proc/self/task")? {
        // A worker may have ended since it was listed.
        let stat =
            read_stat(&format!("self/task/{}", task?.file_name().to_string_lossy())).unwrap_or_default();
        if stat.contains(&worker) {
            sum += ticks(&stat, [13, 14])?;
        }
    }
    Ok(sum)
}

/// Bytes that a process has had written to disks, whatever way.
pub fn disk_bytes(process: u32) -> anyhow::Result<u64> {
    number_in(&format!("/proc/{process}/io"), "write_bytes:")
}

/// Bytes that a process has had read from disks.
pub fn read_bytes(process: u32) -> anyhow::Result<u64> {
    number_in(&format!("/proc/{process}/io"), "read_bytes:")
}

/// Bytes that a process holds in memory and that are no pages of files.
pub fn memory_bytes(process: u32) -> anyhow::Result<u64> {
    let path = format!("/proc/{process}/status");
    let kib = number_in(&path, "VmRSS:")?.saturating_sub(number_in(&path, "RssFile:")?);
    Ok(kib << 10)
}

/// The same of two processes in MiB, once their allocators have had time to give freed memory back.
pub fn settled_mib(processes: [u32; 2]) -> anyhow::Result<[f64; 2]> {
    const SETTLING: Duration = Duration::from_secs(12);
    std::thread::sleep(SETTLING);
    let [first, second] =
        processes.map(|process| memory_bytes(process).map(|bytes| (bytes >> 10) as f64 / 1024.0));
    Ok([first?, second?])
}

/// Whether something is so within a time. It looks every two milliseconds, so that the wait can be measured.
pub fn comes_true(time: Duration, mut is_so: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + time;
    while !is_so() {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    true
}

/// The number behind `name` on a line of its own.
fn number_in(path: &str, name: &str) -> anyhow::Result<u64> {
    let text = std::fs::read_to_string(path).with_context(|| path.to_owned())?;
    let value = text.lines().find_map(|line| line.strip_prefix(name));
    let value = value.and_then(|value| value.split_whitespace().next());
    Ok(value.with_context(|| format!("{path} without {name}"))?.parse()?)
}

/// Bytes that this process has handed to `write` and its like; what goes through an io_uring is not among them.
pub fn written_bytes() -> anyhow::Result<u64> {
    number_in("/proc/self/io", "wchar:")
}

fn read_stat(process: &str) -> anyhow::Result<String> {
    let path = format!("/proc/{process}/stat");
    std::fs::read_to_string(&path).context(path)
}

/// The sum of two fields (counted from 0) of a `/proc/PID/stat` line, which are in ticks of the clock.
fn ticks(stat: &str, fields: [usize; 2]) -> anyhow::Result<Duration> {
    // The name, field 1, may hold spaces; it ends with the last parenthesis.
    let after_name = stat.rsplit_once(')').context("no process status")?.1;
    let values: Vec<&str> = after_name.split_whitespace().collect();
    let value = |field: usize| -> anyhow::Result<u64> {
        Ok(values.get(field - 2).context("a short process status")?.parse()?)
    };
    let per_second = rustix::param::clock_ticks_per_second();
    let sum = value(fields[0])? + value(fields[1])?;
    Ok(Duration::from_micros(sum * 1_000_000 / per_second))
}

/// Since when it is counted what the host of a virtual machine keeps from it.
pub struct Stolen {
    began: Instant,
    before: Duration,
}

impl Stolen {
    /// From now on.
    pub fn count() -> anyhow::Result<Stolen> {
        Ok(Stolen { began: Instant::now(), before: stolen_time()? })
    }

    /// The part of all processors' time that it could not use although it wanted to.
    pub fn share(&self) -> anyhow::Result<f64> {
        let processors = f64::from(u32::try_from(std::thread::available_parallelism()?.get())?);
        let stolen = stolen_time()?.saturating_sub(self.before);
        Ok(stolen.as_secs_f64() / self.began.elapsed().as_secs_f64() / processors)
    }
}

/// What the host has kept from all processors together since the start.
fn stolen_time() -> anyhow::Result<Duration> {
    let text = std::fs::read_to_string("/proc/stat")?;
    let ticks = text.split_whitespace().nth(8).context("/proc/stat without stolen time")?;
    let per_second = rustix::param::clock_ticks_per_second();
    Ok(Duration::from_micros(ticks.parse::<u64>()? * 1_000_000 / per_second))
}

/// The average number of runnable tasks over the last minute.
pub fn load_average() -> anyhow::Result<f64> {
    let text = std::fs::read_to_string("/proc/loadavg")?;
    Ok(text.split(' ').next().context("no load average")?.parse()?)
}

/// Waits until the machine is quiet, since what built this program still counts in the average. The load
/// average at the end, above `max` if it stayed there.
pub fn wait_until_quiet(max: f64, time: Duration) -> anyhow::Result<f64> {
    let deadline = Instant::now() + time;
    let mut load = load_average()?;
    if load > max {
        eprintln!("load average {load}: waiting up to {} s for {max}", time.as_secs());
    }
    while load > max && Instant::now() < deadline {
        std::thread::sleep(Duration::from_secs(1));
        load = load_average()?;
    }
    Ok(load)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_read_past_a_strange_name() {
        let stat = "42 (a) b (c) R 1 42 42 0 -1 4194304 1 2 3 4 150 50 700 300 20 0 1 0 9";
        let per_second = rustix::param::clock_ticks_per_second();
        let expected = |ticks: u64| Duration::from_micros(ticks * 1_000_000 / per_second);
        assert_eq!(ticks(stat, [13, 14]).unwrap(), expected(200));
        assert_eq!(ticks(stat, [15, 16]).unwrap(), expected(1000));
        assert!(ticks("nonsense", [13, 14]).is_err());
        assert!(cpu_time(std::process::id()).is_ok() && ended_children_cpu_time().is_ok());
        assert!(load_average().unwrap() >= 0.0);
    }

    #[test]
    fn what_a_process_holds_and_writes_is_read() {
        // The kernel counts a process's pages in steps of some dozen for each processor.
        let held = std::hint::black_box(vec![1_u8; 32 << 20]);
        assert!(memory_bytes(std::process::id()).unwrap() > 16 << 20);
        drop(held);
        assert!(disk_bytes(std::process::id()).is_ok() && written_bytes().is_ok());
        assert!(ring_thread_cpu_time().is_ok());
        assert!(Stolen::count().unwrap().share().unwrap() >= 0.0);
    }
}

//! System calls of processes, as Linux's `perf` counts them.

use std::io::Read;
use std::process::{Command, Output, Stdio};

const EVENT: &str = "raw_syscalls:sys_enter";

/// How many system calls `processes` make while `load` runs. `None`: there is no `perf` or no right to use it, and the load is not run.
pub fn count_during(
    processes: &[u32],
    load: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<Option<u64>> {
    let mut command = perf(processes);
    // The shell says that the count has begun, and ends it when its input closes.
    command
        .args(["sh", "-c", "echo; exec cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let Ok(mut child) = command.spawn() else { return Ok(None) };
    let counts = child.stdout.as_mut().is_some_and(|out| out.read_exact(&mut [0]).is_ok());
    let loaded = counts.then(load).transpose();
    let output = child.wait_with_output()?;
    Ok(loaded?.and_then(|()| counted(&output)))
}

/// A count as tables show it.
pub fn per_request(calls: Option<u64>, requests: u64) -> String {
    calls.map_or("-".to_owned(), |calls| format!("{:.4}", calls as f64 / requests as f64))
}

fn perf(processes: &[u32]) -> Command {
    let list: Vec<String> = processes.iter().map(u32::to_string).collect();
    let mut command = Command::new("perf");
    command.args(["stat", "-x", ",", "-e", EVENT, "-p", &list.join(","), "--"]);
    command
}

fn counted(output: &Output) -> Option<u64> {
    parse(&String::from_utf8_lossy(&output.stderr)).filter(|_| output.status.success())
}

fn parse(text: &str) -> Option<u64> {
    text.lines().find(|line| line.contains(EVENT))?.split(',').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_perf_prints_is_read() {
        assert_eq!(parse("noise\n5855,,raw_syscalls:sys_enter,1003188730,100.00,,\n"), Some(5855));
        assert_eq!(parse("<not counted>,,raw_syscalls:sys_enter,0,100.00,,\n"), None);
        assert_eq!(parse("Error: no permission\n"), None);
    }
}

//! The setting of a run, for its report: the command, the load, the machine.

use load::keys::Distribution;
use load::{Options, Pace, Protocol, Requests, Variety, Workload};
use serde::{Deserialize, Serialize};
use tool::terminal::quantity::grouped;

/// Names and values.
pub(super) type Facts = Vec<(&'static str, String)>;

/// What a report says beside the results.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Setting {
    /// The requests in a few words.
    pub(super) title: String,
    pub(super) load: Vec<(String, String)>,
    pub(super) machine: Vec<(String, String)>,
}

impl Setting {
    /// The setting of a load that this machine sends.
    pub(super) fn new(
        workload: &Workload,
        requests: &Requests,
        options: &Options,
        sweep_factor: Option<f64>,
    ) -> Setting {
        let owned = |facts: Facts| facts.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Setting {
            title: title(workload, requests, options),
            load: owned(load(workload, requests, options, sweep_factor)),
            machine: owned(machine()),
        }
    }
}

/// The command line as a shell takes it, without the password.
pub(super) fn command(mut arguments: impl Iterator<Item = String>) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_=:,./".contains(letter);
    let mut words = vec!["ringraft".to_owned()];
    while let Some(word) = arguments.next() {
        match word.as_str() {
            "--password" => drop(arguments.next()),
            _ if word.starts_with("--password=") => {}
            _ if !word.is_empty() && word.chars().all(is_plain) => words.push(word),
            _ => words.push(format!("'{}'", word.replace('\'', r"'\''"))),
        }
    }
    words.join(" ")
}

fn title(workload: &Workload, requests: &Requests, options: &Options) -> String {
    match requests {
        Requests::Strings => {
            format!("{} % GET, {} % SET", workload.reads_percent, 100 - workload.reads_percent)
        }
        Requests::Commands(commands) => {
            let measured = commands.iter().filter(|(_, weight)| *weight > 0);
            measured.map(|(command, _)| command.to_string()).collect::<Vec<_>>().join(", ")
        }
        Requests::Ycsb(ycsb) => match options.ycsb.shares {
            None => format!("YCSB workload {:?}", ycsb.core),
            Some(shares) => format!("YCSB with {shares}"),
        },
        _ => "other requests".to_owned(),
    }
}

/// The load, defaults included.
fn load(workload: &Workload, requests: &Requests, options: &Options, sweep_factor: Option<f64>) -> Facts {
    let distribution = match workload.distribution {
        Distribution::Uniform => "uniform".to_owned(),
        Distribution::Zipf { exponent } => format!("Zipf with exponent {exponent}"),
    };
    let latest = if matches!(requests, Requests::Ycsb(ycsb) if ycsb.latest) { ", latest first" } else { "" };
    let pace = match workload.pace {
        Pace::Closed => "closed loop; latency from the send".to_owned(),
        Pace::Open { per_second, arrival } => {
            let steps = sweep_factor
                .map(|factor| format!(" at first, then steps by a factor of {factor}"))
                .unwrap_or_default();
            format!("{per_second} per second{steps} ({arrival:?}); latency from the due time")
        }
    };
    let prefix = if matches!(requests, Requests::Commands(_)) { "" } else { &workload.key_prefix };
    vec![
        ("keys", format!("{}, {distribution}{latest}", grouped(workload.keys))),
        ("first key", format!("{prefix}{:012}", options.first_key)),
        ("values", values(workload, requests, options)),
        ("protocol", if options.protocol == Protocol::Resp3 { "RESP3" } else { "RESP2" }.to_owned()),
        ("connections", format!("{}, pipeline {}", workload.connections, workload.pipeline)),
        ("threads", workload.threads.to_string()),
        ("pace", pace),
        ("warm-up", format!("{:?}", workload.warmup)),
    ]
}

fn values(workload: &Workload, requests: &Requests, options: &Options) -> String {
    let min = grouped(workload.value_bytes as u64);
    let each = match options.variety {
        None => format!("{min} bytes that never change"),
        Some(Variety { bytes_max, compressible_percent }) => {
            let max = grouped(bytes_max as u64);
            let sizes = if max == min { min } else { format!("{min} to {max}") };
            format!("{sizes} random bytes, {compressible_percent} % compressible")
        }
    };
    if matches!(requests, Requests::Ycsb(_)) {
        format!("{} fields of {each}", options.ycsb.fields)
    } else {
        each
    }
}

/// The machine of the load client, as far as the system tells.
pub fn machine() -> Facts {
    let system = rustix::system::uname();
    let system = [system.sysname(), system.release(), system.machine()].map(|word| word.to_string_lossy());
    let kib =
        field("/proc/meminfo", "MemTotal").and_then(|text| text.strip_suffix(" kB")?.parse::<f64>().ok());
    let facts = [
        ("processor", field("/proc/cpuinfo", "model name")),
        ("cores", std::thread::available_parallelism().ok().map(|cores| cores.to_string())),
        ("memory", kib.map(|kib| format!("{:.1} GiB", kib / f64::from(1 << 20)))),
        ("system", Some(system.join(" "))),
        ("load client", Some(format!("ringraft {}", env!("CARGO_PKG_VERSION")))),
    ];
    facts.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// The value on the first line `name: value` of a file.
fn field(path: &str, name: &str) -> Option<String> {
    let text = std::fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| Some(line.strip_prefix(name)?.split_once(':')?.1.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_can_be_pasted_and_has_no_password() {
        let words = ["--password", "one", "bench", "--password=two", "--command", "SET k 'v'", "-n=5"];
        let shown = command(words.into_iter().map(str::to_owned));
        assert_eq!(shown, r"ringraft bench --command 'SET k '\''v'\''' -n=5");
    }
}

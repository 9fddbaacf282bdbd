//! `ringraft bench`: load any RESP server and measure it.

mod chart;
mod comparison;
mod html;
mod more;
mod saved;
mod server;
mod setting;
mod show;
mod side;
mod single;
mod sweep;

pub(crate) use more::MoreArgs;
pub use side::Side;
#[doc(hidden)]
pub use {html::escape, setting::machine};

use crate::arguments::settings::Address;
use clap::Args;
use clap::builder::ArgPredicate;
use comparison::Comparison;
use load::commands::Command;
use load::keys::Distribution;
use load::ledger::VALUE_BYTES_MIN;
use load::schedule::Arrival;
use load::ycsb::{self, Core, Ycsb};
use load::{self, Bound, LoadError, Pace, Requests, Workload};
use std::path::PathBuf;
use std::time::Duration;
use tool::terminal::exit::{Exit, ExitContext, Failure};
use tool::terminal::quantity;

/// The default number of unanswered requests per connection with a fixed rate.
const PIPELINE_OPEN: usize = 64;

/// Flags of `ringraft bench`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Without --rate the loop is closed: the next request goes out when an answer came in.\n\
    With --rate requests are due at fixed times and latency counts from there, so that a stall is seen as\n\
    what it costs every client. Exit code 1: something read was wrong (--verify), or --load was refused;\n\
    3: nobody answered; 4: --verify could not read the keys back."
)]
pub struct BenchArgs {
    /// Servers; connections are spread over them, and move on when one goes away
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "127.0.0.1:6101")]
    #[arg(value_parser = Address::of_target)]
    pub target: Vec<Address>,
    /// Then put the same load on these servers, and compare; may be repeated
    #[arg(long, value_name = "[NAME=]HOST:PORT,...")]
    pub versus: Vec<Side>,
    /// A core workload of YCSB instead of GET and SET; implies --load, --distribution zipf and fields of --value 100
    #[arg(long, value_enum, value_name = "WORKLOAD", ignore_case = true, conflicts_with_all = ["reads", "verify", "command"])]
    pub ycsb: Option<Core>,
    /// With --ycsb: the newest records are the most popular, as they always are in workload D
    #[arg(long, requires = "ycsb")]
    pub latest: bool,
    /// With --ycsb: the records are there already
    #[arg(long, requires = "ycsb", conflicts_with = "load")]
    pub no_load: bool,
    /// This command instead of GET and SET; may be repeated. Placeholders: `__key__`, `__rand_int__`, `__rand_int_MIN_MAX__`, `__data__`
    #[arg(long, conflicts_with_all = ["reads", "verify"])]
    pub command: Vec<Command>,
    /// The shares of the commands, such as 1:9 [default: equal]
    #[arg(long, value_name = "N:N...", value_delimiter = ':', requires = "command")]
    pub ratio: Vec<u32>,
    /// Ask who owns which slots, send every request to its owner, follow -MOVED
    #[arg(long)]
    pub cluster: bool,
    /// Connections in all
    #[arg(long, short, default_value_t = 32)]
    pub connections: usize,
    /// Unanswered requests per connection [default: 1; with --rate or --sweep 64]
    #[arg(long, short = 'P')]
    pub pipeline: Option<usize>,
    /// Requests per second, all connections together
    #[arg(long, value_name = "N")]
    pub rate: Option<f64>,
    /// How the times of --rate are spaced
    #[arg(long, value_enum, default_value_t = Arrival::Poisson, ignore_case = true, requires = "rate")]
    pub arrival: Arrival,
    /// Reads among the requests; the rest are writes
    #[arg(long, value_name = "PERCENT", default_value_t = 50, value_parser = more::parse_percent)]
    pub reads: u8,
    /// How many keys there are
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    pub keys: u64,
    /// Which keys are used how often: uniform, zipf (exponent 0.99), zipf=EXPONENT
    #[arg(long, value_name = "HOW", default_value = "uniform", value_parser = parse_distribution)]
    #[arg(default_value_if("ycsb", ArgPredicate::IsPresent, "zipf"))]
    pub distribution: Distribution,
    /// Size of a value
    #[arg(long, short = 'd', value_name = "SIZE", default_value = "64", value_parser = quantity::parse_bytes)]
    #[arg(default_value_if("ycsb", ArgPredicate::IsPresent, "100"))]
    pub value: u64,
    /// How long the measured part takes
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = quantity::parse_duration)]
    pub duration: Duration,
    /// Measure this many requests, however long it takes
    #[arg(long, short = 'n', value_name = "N", conflicts_with = "duration")]
    pub requests: Option<u64>,
    /// Load before the measured part; none with --requests, unless it is given
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = quantity::parse_duration)]
    #[arg(default_value_if("requests", ArgPredicate::IsPresent, "0s"))]
    pub warmup: Duration,
    /// Write every key once before that; with --command by the first command
    #[arg(long)]
    pub load: bool,
    /// Threads
    #[arg(long, default_value_t = 1)]
    pub threads: usize,
    /// Without an answer for this long a connection is given up
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = quantity::parse_duration)]
    pub timeout: Duration,
    /// Check every value read, and at the end that no acknowledged write is lost (uses keys of its own)
    #[arg(long)]
    pub verify: bool,
    /// Groups of the cluster: shows the longest time in which one of them acknowledged no write
    #[arg(long, value_name = "N")]
    pub groups: Option<u32>,
    /// Seed of keys and times
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    /// Also write a self-contained HTML page: throughput and latency over time, percentiles, machine and command
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
}

fn parse_distribution(text: &str) -> Result<Distribution, String> {
    let text = text.to_ascii_lowercase();
    let exponent = match text.as_str() {
        "uniform" => return Ok(Distribution::Uniform),
        "zipf" | "zipfian" => "0.99",
        "latest" => return Err("YCSB's distribution `latest` is --latest".into()),
        _ => text.strip_prefix("zipf=").ok_or("say uniform, zipf or zipf=EXPONENT")?,
    };
    match exponent.parse::<f64>() {
        Ok(exponent) if exponent > 0.0 && exponent < 10.0 && (exponent - 1.0).abs() > 1e-6 => {
            Ok(Distribution::Zipf { exponent })
        }
        _ => Err("the exponent must lie above 0 and below 10, and not be 1".into()),
    }
}

impl BenchArgs {
    fn requests(&self) -> Result<Requests, Failure> {
        if let Some(core) = self.ycsb {
            return Ok(Requests::Ycsb(Ycsb { core, latest: self.latest || core == Core::D }));
        }
        let (commands, shares) = (self.command.len(), self.ratio.len());
        if commands == 0 {
            return Ok(Requests::Strings);
        }
        if shares > 0 && shares != commands {
            return Err(Failure::usage(format!(
                "--ratio needs a share for each --command: {commands}, not {shares}"
            )));
        }
        let weights = self.ratio.iter().copied().chain(std::iter::repeat(1));
        Ok(Requests::Commands(self.command.iter().cloned().zip(weights).collect()))
    }

    fn workload(&self, targets: &[Address]) -> Result<Workload, Failure> {
        let targets: Result<Vec<_>, Failure> =
            targets.iter().map(|target| target.resolve().exit(Exit::Unavailable)).collect();
        let value_bytes = usize::try_from(self.value).exit(Exit::Usage)?;
        if self.verify && value_bytes < VALUE_BYTES_MIN {
            return Err(Failure::usage(format!("--verify needs values of at least {VALUE_BYTES_MIN} bytes")));
        }
        let pipeline_default = if self.rate.is_some() { PIPELINE_OPEN } else { 1 };
        let pace = |per_second| Pace::Open { per_second, arrival: self.arrival };
        let key_prefix = match self.ycsb {
            Some(_) => ycsb::KEY_PREFIX.to_owned(),
            // A verified run must meet no values of another.
            None if self.verify => format!("verify-{:08x}:", fastrand::u32(..)),
            None => Workload::default().key_prefix,
        };
        Ok(Workload {
            targets: targets?,
            cluster: self.cluster,
            threads: self.threads,
            connections: self.connections,
            pipeline: self.pipeline.unwrap_or(pipeline_default),
            pace: self.rate.map_or(Pace::Closed, pace),
            reads_percent: self.reads,
            keys: self.keys,
            distribution: self.distribution,
            key_prefix,
            value_bytes,
            preload: self.load || self.ycsb.is_some() && !self.no_load,
            warmup: self.warmup,
            bound: self.requests.map_or(Bound::Time(self.duration), Bound::Requests),
            timeout: self.timeout,
            verify: self.verify,
            groups: self.groups,
            seed: self.seed,
        })
    }
}

/// Runs `ringraft bench`. Ctrl-C ends the load early; what was measured is shown.
///
/// # Errors
/// [`Exit::Usage`], [`Exit::Unavailable`]; [`Exit::Failed`] when the server refuses the load; and what
/// [`Report::judge`](load::Report::judge) says.
pub fn run(args: &BenchArgs) -> Result<(), Failure> {
    run_with(args, &MoreArgs::default())
}

/// [`run`] with all flags.
pub(crate) fn run_with(args: &BenchArgs, more: &MoreArgs) -> Result<(), Failure> {
    if let Some(path) = &args.report {
        if more.save.iter().chain(&more.merge).any(|saved| saved == path) {
            return Err(Failure::usage(format!(
                "--report {} is also the file of a saved run",
                path.display()
            )));
        }
        show::try_writing("--report", path)?;
    }
    if !more.merge.is_empty() {
        return saved::merge(args, &more.merge);
    }
    if let Some(path) = &more.save {
        show::try_writing("--save", path)?;
    }
    let args =
        BenchArgs { rate: args.rate.or(more.sweep_factor.and(Some(sweep::FIRST_RATE))), ..args.clone() };
    let (requests, options) = (args.requests()?, more.options(args.value)?);
    let mut comparison = Comparison::plan(&args, more, &requests, &options)?;
    if let Some(factor) = more.sweep_factor {
        return comparison.run(&mut |workload, observer| {
            load::sweep_with(workload, &requests, &options, factor, observer)
        });
    }
    let mut recording = None;
    let outcome = comparison.run(&mut |workload, observer| {
        Ok(recording.insert(load::record(workload, &requests, &options, observer)?).findings())
    });
    if let Some((path, recording)) = more.save.as_ref().zip(recording) {
        comparison.saved(recording).write(path)?;
    }
    outcome
}

/// The exit code of a run that did not take place.
pub(super) fn failure(error: LoadError) -> Failure {
    let exit = match &error {
        LoadError::Workload(_) => Exit::Usage,
        LoadError::Unavailable(_) => Exit::Unavailable,
        LoadError::Refused(_) | LoadError::Io(_) => Exit::Failed,
    };
    Failure::new(exit, error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: BenchArgs,
    }

    fn workload(flags: &[&str]) -> Result<Workload, String> {
        let line = Line::try_parse_from([&["bench"], flags].concat()).map_err(|error| error.to_string())?;
        line.args.workload(&line.args.target).map_err(|failure| failure.error.to_string())
    }

    #[test]
    fn flags_become_a_workload() {
        let plain = workload(&[]).unwrap();
        assert_eq!((plain.pace, plain.pipeline, plain.reads_percent), (Pace::Closed, 1, 50));
        assert_eq!(plain.key_prefix, "key:");
        let flags =
            ["--target=127.0.0.1:1,[::1]:2", "--rate=5e3", "-d", "1KiB", "-n", "7", "--distribution=zipf"];
        let open = workload(&flags).unwrap();
        assert_eq!(open.targets.len(), 2);
        assert_eq!(open.pace, Pace::Open { per_second: 5000.0, arrival: Arrival::Poisson });
        assert_eq!((open.pipeline, open.value_bytes, open.bound), (PIPELINE_OPEN, 1024, Bound::Requests(7)));
        assert_eq!(open.distribution, Distribution::Zipf { exponent: 0.99 });
        let verified = workload(&["--verify"]).unwrap();
        assert!(verified.key_prefix.starts_with("verify-"));
    }

    #[test]
    fn ycsb_has_defaults_of_its_own_that_flags_override() {
        let of = |flags| workload(flags).map(|load| (load.distribution, load.value_bytes, load.preload));
        assert_eq!(of(&["--ycsb=A"]), Ok((Distribution::Zipf { exponent: 0.99 }, 100, true)));
        let flags = &["--ycsb=a", "--distribution=uniform", "-d=7", "--no-load"];
        assert_eq!(of(flags), Ok((Distribution::Uniform, 7, false)));
    }

    #[test]
    fn odd_flags_are_refused() {
        for flags in [
            &["--reads=101"][..],
            &["--target=nowhere"],
            &["--distribution=zipf=1"],
            &["--distribution=normal"],
            &["--arrival=fixed"],
            &["-n", "5", "--duration", "3s"],
            &["--verify", "--value=10"],
        ] {
            assert!(workload(flags).is_err(), "{flags:?}");
        }
    }
}

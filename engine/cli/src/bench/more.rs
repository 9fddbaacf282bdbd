//! The flags of `ringraft bench` beside those of the released [`BenchArgs`](super::BenchArgs).

use super::sweep::SweepArgs;
use crate::arguments::added::Added;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use load::ycsb::{Schema, Shares};
use load::{Options, Protocol, Variety, Workload};
use std::path::PathBuf;
use tool::terminal::exit::{Exit, ExitContext, Failure};
use tool::terminal::quantity;

// A doc comment here would replace the help text of `bench`.
#[derive(Debug, Default, Args)]
pub(crate) struct MoreArgs {
    #[arg(skip)]
    pub(super) sweep_factor: Option<f64>,
    /// Give every write random bytes of its own, instead of one value for all
    #[arg(long, conflicts_with = "verify")]
    random_values: bool,
    /// Draw the sizes uniformly from --value to this; implies --random-values
    #[arg(long, value_name = "SIZE", value_parser = quantity::parse_bytes, conflicts_with = "verify")]
    value_max: Option<u64>,
    /// The part of each value that compression can remove; implies --random-values [default: 0]
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent, conflicts_with = "verify")]
    compressible: Option<u8>,
    /// With --ycsb: other shares of read, update, insert, scan and read-modify-write, such as read=80,scan=20
    #[arg(long, value_name = "NAME=N,...", requires = "ycsb", conflicts_with_all = ["reads", "verify", "command"])]
    shares: Option<Shares>,
    /// With --ycsb: the fields of a record [default: 10]
    #[arg(long, value_name = "N", requires = "ycsb", conflicts_with_all = ["reads", "verify", "command"])]
    fields: Option<u16>,
    /// Speak RESP3
    #[arg(long)]
    resp3: bool,
    /// Measure this often, and show the median run and the spread; the sides take turns [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) runs: Option<u16>,
    /// What the keys begin with [default: `key:`; with --ycsb `user`]
    #[arg(long, value_name = "TEXT", conflicts_with = "command")]
    key_prefix: Option<String>,
    /// The number of the first of the --keys
    #[arg(long, value_name = "N", default_value_t = 0, conflicts_with = "verify")]
    first_key: u64,
    /// Also write the run with its whole histograms, for --merge
    #[arg(long, value_name = "FILE", conflicts_with_all = ["sweep", "runs", "versus"])]
    pub(super) save: Option<PathBuf>,
    /// Send no load, and report these files of --save as one run
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub(super) merge: Vec<PathBuf>,
}

impl Added for MoreArgs {
    fn add_to(bench: Command) -> Command {
        let bench = MoreArgs::augment_args(SweepArgs::add_to(bench));
        let all = bench.get_arguments().map(|flag| flag.get_id().clone());
        let of_load = Vec::from_iter(all.filter(|id| !["merge", "json", "report"].contains(&id.as_str())));
        bench.mut_arg("merge", |flag| flag.conflicts_with_all(of_load))
    }

    fn read(flags: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(MoreArgs { sweep_factor: SweepArgs::read(flags)?.factor(), ..MoreArgs::from_arg_matches(flags)? })
    }
}

impl MoreArgs {
    /// The options of a load whose `--value` is `value`.
    pub(super) fn options(&self, value: u64) -> Result<Options, Failure> {
        let value_max = self.value_max.unwrap_or(value);
        if value_max < value {
            return Err(Failure::usage(format!("--value-max {value_max} is below --value {value}")));
        }
        let variety = Variety {
            bytes_max: usize::try_from(value_max).exit(Exit::Usage)?,
            compressible_percent: self.compressible.unwrap_or(0),
        };
        let is_random = self.random_values || self.value_max.is_some() || self.compressible.is_some();
        let Schema { fields, mut index, .. } = Schema::default();
        // A scan must find only the records of its own prefix.
        if let Some(prefix) = self.key_prefix.as_ref().filter(|prefix| *prefix != load::ycsb::KEY_PREFIX) {
            index = format!("{index}:{prefix}");
        }
        Ok(Options {
            variety: is_random.then_some(variety),
            first_key: self.first_key,
            protocol: if self.resp3 { Protocol::Resp3 } else { Protocol::Resp2 },
            ycsb: Schema { shares: self.shares, fields: self.fields.unwrap_or(fields), index },
        })
    }

    /// Fits `workload` to these flags and to run number `run`, from 0.
    pub(super) fn adapt(&self, mut workload: Workload, run: u16) -> Workload {
        match &self.key_prefix {
            Some(prefix) if workload.verify => workload.key_prefix.insert_str(0, prefix),
            Some(prefix) => workload.key_prefix.clone_from(prefix),
            None => {}
        }
        // Each verified run has new keys.
        workload.preload &= run == 0 || workload.verify;
        // Other runs and other keys get other seeds, so that they do not repeat the same values and times.
        let prefix = self.key_prefix.iter().flat_map(|prefix| prefix.bytes()).map(u64::from);
        let mix = |all: u64, part: u64| (all ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        workload.seed = workload.seed.wrapping_add(prefix.chain([self.first_key, run.into()]).fold(0, mix));
        workload
    }
}

pub(super) fn parse_percent(text: &str) -> Result<u8, &'static str> {
    let number = text.strip_suffix('%').unwrap_or(text).parse().ok();
    number.filter(|percent| *percent <= 100).ok_or("expected a whole percentage from 0 to 100, such as 50")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_percentage_may_have_its_sign() {
        let parsed = ["50", "100%", "0.5", "101"].map(|text| super::parse_percent(text).ok());
        assert_eq!(parsed, [Some(50), Some(100), None, None]);
    }
}

//! `ringraft doctor`: checks a machine, and its way to the other nodes, for what a node needs.

mod finding;
mod machine;
mod network;

use std::path::PathBuf;

use clap::Parser;
use tool::terminal::exit::{Exit, ExitContext, Failure};
use tool::terminal::output;

use crate::arguments::settings::{Address, Layers, Member, ServeArgs};
use finding::Verdict;

/// Check this machine, and its way to the other nodes, for what a node needs
#[derive(Debug, Parser)]
#[command(
    name = "doctor",
    after_help = "The limits are those of this process, so run it as the node would be run. Exit code 1: some check has failed."
)]
pub(crate) struct DoctorArgs {
    /// The node's settings file, which gives --data, --shards and --cluster
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data directory, or where it will be [default: the current directory]
    #[arg(long, value_name = "DIR")]
    data: Option<String>,
    /// The node's shards [default: one for each core]
    #[arg(long, value_name = "N")]
    shards: Option<String>,
    /// The addresses of the nodes for their peers; they need not run yet
    #[arg(long, value_name = "ID=HOST:PORT,...")]
    cluster: Option<String>,
    /// Client addresses of a running cluster: also compare the clocks of all its nodes
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = Address::of_target)]
    target: Vec<Address>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Runs `ringraft doctor`.
pub(crate) fn run(args: &DoctorArgs) -> Result<(), Failure> {
    let (config, data, shards, cluster) =
        (args.config.clone(), args.data.clone(), args.shards.clone(), args.cluster.clone());
    let layers = Layers::load(&ServeArgs { config, data, shards, cluster, ..ServeArgs::default() })
        .exit(Exit::Usage)?;
    let data = layers
        .optional("data", |text| Ok(PathBuf::from(text)))
        .exit(Exit::Usage)?
        .unwrap_or_else(|| ".".into());
    let count = |text: &str| {
        text.parse().ok().filter(|count| *count > 0).ok_or_else(|| "a number from 1 on is wanted".to_owned())
    };
    let shards = node::data_dir::shards_of(&data, layers.optional("shards", count).exit(Exit::Usage)?);
    let list = |text: &str| {
        text.split(',')
            .map(|member| member.trim().parse::<Member>().map_err(|error| error.to_string()))
            .collect()
    };
    let listed: Vec<Member> = layers.optional("cluster", list).exit(Exit::Usage)?.unwrap_or_default();

    let mut findings = machine::check(&data, shards);
    findings.extend(network::check(listed, &args.target));
    match args.json {
        true => output::print_json(&findings)?,
        false => findings.iter().try_for_each(output::print)?,
    }
    match findings.iter().filter(|finding| finding.verdict == Verdict::Failed).count() {
        0 => Ok(()),
        failed => Err(Failure::failed(format!("{failed} of {} checks have failed", findings.len()))),
    }
}

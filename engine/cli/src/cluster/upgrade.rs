//! `ringraft upgrade`: the feature level of a cluster.

use crate::cluster::member::{self, Target};
use crate::cluster::status::{self, Status};
use clap::Args;
use std::time::{Duration, Instant};
use tool::terminal::exit::Failure;
use tool::terminal::{output, quantity};

/// How often the level is looked at while it rises.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// The time that a node has after its start to announce its release.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(5);

/// Flags of `ringraft upgrade`.
#[derive(Debug, Clone, Args)]
pub struct UpgradeArgs {
    /// Raise the cluster to this feature level, once every node supports it; older releases refuse its data directories then
    #[arg(long, value_name = "LEVEL")]
    pub to: Option<u16>,
    /// How long to wait until it has that level; exit code 4 if that takes longer
    #[arg(long, value_name = "TIME", value_parser = quantity::parse_duration, default_value = "30s")]
    pub wait: Duration,
    /// The nodes to ask.
    #[command(flatten)]
    pub target: Target,
}

/// Runs `ringraft upgrade`: without `--to` it changes nothing.
///
/// # Errors
/// [`tool::terminal::exit::Exit::Unavailable`]: no node answered, or there is no leader.
/// [`tool::terminal::exit::Exit::Failed`]: a node does not support the level. [`tool::terminal::exit::Exit::Timeout`]:
/// some node was not prepared in time; the upgrade goes on.
pub fn run(args: &UpgradeArgs) -> Result<(), Failure> {
    let targets = args.target.resolve()?;
    let Some(to) = args.to else { return output::print(levels(&status::fetch(&targets)?)) };
    let announced_by = Instant::now() + args.wait.min(ANNOUNCED_WITHIN);
    let has_older = |status: Status| status.supports.iter().any(|support| support.level < to);
    while status::fetch(&targets).is_ok_and(has_older) && Instant::now() < announced_by {
        std::thread::sleep(ASK_INTERVAL);
    }
    member::command(&targets, &[b"RINGRAFT", b"UPGRADE", to.to_string().as_bytes()])?;
    let deadline = Instant::now() + args.wait;
    loop {
        let status = status::fetch(&targets)?;
        if status.level >= to {
            return output::print(format!("feature level {}", status.level));
        }
        if Instant::now() >= deadline {
            let (level, wait) = (status.level, args.wait);
            return Err(Failure::timeout(format!(
                "the cluster has level {level} after {wait:?}, and goes to {to} once all nodes are there: `ringraft status` \
                 names the missing ones. The other nodes may refuse older releases already"
            )));
        }
        std::thread::sleep(ASK_INTERVAL);
    }
}

#[derive(Debug, Args)]
pub(crate) struct MachineArgs {
    /// Put the version of a program's machine in force that all nodes run; older versions do not start from then on
    #[arg(long, conflicts_with = "to")]
    machine: bool,
}

/// Runs `ringraft upgrade`, with `--machine` or without.
pub(crate) fn run_with(args: &UpgradeArgs, more: &MachineArgs) -> Result<(), Failure> {
    if !more.machine {
        return run(args);
    }
    let (targets, deadline) = (args.target.resolve()?, Instant::now() + args.wait);
    loop {
        member::command(&targets, &[b"RINGRAFT", b"UPGRADE", b"MACHINE"])?;
        std::thread::sleep(ASK_INTERVAL);
        match status::machine(&targets)? {
            Some(machine) if machine.is_settled() => return output::print(machine.to_string()),
            _ if Instant::now() >= deadline => {
                return Err(Failure::timeout(format!("the version has not risen after {:?}", args.wait)));
            }
            _ => {}
        }
    }
}

fn levels(status: &Status) -> String {
    let nodes =
        status.supports.iter().map(|support| format!("node {} supports {}\n", support.node, support.level));
    let said = status::levels(status);
    let said = if said.is_empty() { format!("feature level {}\n", status.level) } else { said };
    format!("{said}{}", nodes.collect::<String>().trim_end())
}

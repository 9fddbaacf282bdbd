//! How long a write waits when its leader goes, and whether it counts once:
//! `cargo run --release -p ringraft-tests --bin failover -- --event kill --rounds 20`.
//!
//! Real nodes with default settings on loopback. The clients are connected to the nodes that stay.

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use ringraft_tests::failover::{Event, Load, round};
use testkit::process::{Cluster, Options};

/// A link that is younger than a second is not dialed again at once, so the clients run for longer before each event.
const WARM_UP: Duration = Duration::from_millis(1200);

/// Takes the leader of a real cluster away, again and again, while clients count.
#[derive(Parser)]
struct Failover {
    /// What befalls the leader.
    #[arg(long, value_enum, default_value_t = Event::Kill)]
    event: Event,
    /// How often.
    #[arg(long, alias = "kills", default_value_t = 20)]
    rounds: usize,
    /// Nodes of the cluster.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..))]
    nodes: u16,
    /// Shards of each node.
    #[arg(long, default_value_t = 1)]
    shards: u16,
    /// Groups of the cluster. The leader of group 1 goes.
    #[arg(long, default_value_t = 1)]
    groups: u32,
    /// Connections of clients.
    #[arg(long, default_value_t = 2)]
    connections: usize,
    /// Commands that a connection sends at a time.
    #[arg(long, default_value_t = 1)]
    pipeline: usize,
    /// Where the nodes' directories and logs go, and stay; they are removed otherwise.
    #[arg(long)]
    dir: Option<std::path::PathBuf>,
}

fn main() -> ExitCode {
    match run(Failover::parse()) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("failover: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the number of faults.
fn run(
    Failover { event, rounds, nodes, shards, groups, connections, pipeline, dir }: Failover,
) -> Result<usize, String> {
    let mut cluster =
        Cluster::start(&Options { nodes, shards, groups: Some(groups), dir, ..Options::default() })?;
    let (mut waits, mut counted, mut faults) = (Vec::new(), 0, 0);
    println!("round  longest wait s  writes");
    for number in 1..=rounds {
        let seen = round(&mut cluster, event, Load { connections, pipeline, warm_up: WARM_UP })?;
        println!("{number:>5}  {:>14.3}  {:>6}", seen.longest_wait.as_secs_f64(), seen.counted);
        seen.faults.iter().for_each(|fault| println!("{fault}"));
        waits.push(seen.longest_wait.as_secs_f64());
        (counted, faults) = (counted + seen.counted, faults + seen.faults.len());
    }
    waits.sort_by(f64::total_cmp);
    if let (Some(median), Some(longest)) = (waits.get(rounds / 2), waits.last()) {
        println!(
            "median {median:.3} s, longest {longest:.3} s; {counted} writes counted once, {faults} faults"
        );
    }
    Ok(faults)
}

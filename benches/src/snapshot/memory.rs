//! The memory of one node beside that of Redis, with the same keys: whole processes, as the system counts them.

use std::ops::ControlFlow;
use std::path::Path;

use anyhow::Context as _;
use ringraft::cli::load::Workload;
use testkit::process::Redis;

use super::nodes;
use crate::host;
use crate::summary::limit_line;

const KEYS: u64 = 1_000_000;

pub(super) fn run(dir: &Path) -> anyhow::Result<Vec<String>> {
    let cluster = nodes::start(dir, 1, &[])?;
    let redis = Redis::start().context("redis-server is needed")?;
    let processes = [nodes::process(&cluster, 1)?, redis.id()];
    println!("{KEYS} keys, MiB             ringraft    Redis");
    let mut worst = 0.0_f64;
    for (state, writes) in [("written", true), ("flushed", false), ("all overwritten", true)] {
        if writes {
            nodes::fill(&cluster, KEYS)?;
            let fill = Workload {
                targets: vec![redis.address()],
                preload: true,
                ..nodes::writes(&cluster, KEYS, 1, 1)
            };
            nodes::run(&fill, &mut || ControlFlow::Continue(()))?;
        } else {
            nodes::save(&cluster, &[1])?;
        }
        let [ours, theirs] = host::settled_mib(processes)?;
        println!("{state:<29} {ours:>8.0} {theirs:>8.0}");
        worst = worst.max(ours / theirs);
    }
    Ok(vec![limit_line("memory_over_redis", worst, 1.0)])
}

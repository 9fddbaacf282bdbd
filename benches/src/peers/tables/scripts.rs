//! What a split costs the scripts that reach over its boundary: the CPU of three nodes with two groups, and with one.

use std::time::Duration;

use anyhow::{Result, ensure};
use testkit::client::{Client, Value};

use super::figures::Figures;
use super::lab::Lab;
use super::site::{Site, await_compactions, options};

const PATIENCE: Duration = Duration::from_secs(600);
const JOBS: [u64; 3] = [500, 5000, 50_000];
const ADD_JOBS: &str =
    "for n = 1, ARGV[1] do redis.call('HSET', 'job:' .. n, 'opts', '{\"p\":1}', 'ts', 2) end";
/// It declares no key, and fails at the first one that is missing.
const SUM_JOBS: &str = "local sum = 0 for n = 1, ARGV[1] do \
    sum = sum + cjson.decode(redis.call('HGET', 'job:' .. n, 'opts')).p + redis.call('HGET', 'job:' .. n, 'ts') end return sum";
/// The requests of a cell read this many jobs, or keys, since the kernel counts CPU in hundredths of a second.
const JOBS_OF_A_CELL: u64 = 250_000;
const KEYS_OF_A_CELL: u64 = 10_000_000;
/// The lines of a request are parted by `;`, and their words by `|`.
const SEARCHES: [(&str, &str); 3] = [
    ("`KEYS`", "KEYS|cache:*"),
    ("`KEYS` in a script", "EVAL|return redis.call('KEYS', 'cache:*')|0"),
    ("`KEYS` in a `MULTI` with a write", "MULTI;SET|searched|1;KEYS|cache:*;EXEC"),
];

pub(super) fn measure(lab: &Lab<'_>) -> Result<Figures> {
    let start = |flags| Site::start(lab, options(3, 1, flags));
    let (sides, mut figures) = ([start("--groups 1")?, start("--groups 2")?], Figures::default());
    let mut compare = |row: &str, request: &str, times: u64| {
        for [one, two] in lab.in_turns(|side| cpu_ms(&sides[side], request, times.max(1)))? {
            figures.add(row, "1 group, ms of CPU", one);
            figures.add(row, "2 groups", two);
            figures.add(row, "ratio", two / one);
        }
        anyhow::Ok(())
    };
    for jobs in JOBS {
        sides.iter().try_for_each(|site| cpu_ms(site, &format!("EVAL|{ADD_JOBS}|0|{jobs}"), 1).map(drop))?;
        compare(
            &format!("a script over {jobs} jobs"),
            &format!("EVAL|{SUM_JOBS}|0|{jobs}"),
            JOBS_OF_A_CELL / jobs,
        )?;
    }
    let keys = lab.scaled(1_000_000);
    for site in &sides {
        site.bench(&format!("--load --keys {keys} --value 16 -P 64 -n 1"), &[1])?;
        await_compactions(&site.processes())?;
    }
    SEARCHES.into_iter().try_for_each(|(row, request)| compare(row, request, KEYS_OF_A_CELL / keys))?;
    Ok(figures)
}

/// Sends a request some times, and returns the milliseconds of all nodes for one. An error reply ends the run.
fn cpu_ms(site: &Site, request: &str, times: u64) -> Result<f64> {
    let lines = Vec::from_iter(request.split(';').map(|line| line.split('|').map(str::as_bytes).collect()));
    let mut client = Client::connect(site.cluster.address(1), PATIENCE)?;
    let ((), cpu) = site.with_cpu(|| {
        (0..times).try_for_each(|_| {
            let replies = client.pipeline(&lines)?;
            ensure!(!replies.iter().any(|reply| matches!(reply, Value::Error(_))), "{request}: {replies:?}");
            Ok(())
        })
    })?;
    Ok(1000.0 * cpu.iter().sum::<f64>() / times as f64)
}

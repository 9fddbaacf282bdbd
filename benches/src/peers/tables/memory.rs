//! The memory of one node beside that of Redis, with the same small values, and with one large one: whole processes, as the system counts them.
//!
//! Each type is written to a new node and a new Redis. Memory is `VmRSS` less `RssFile`.

use std::ops::ControlFlow;
use std::path::Path;

use anyhow::{Context as _, ensure};
use ringraft::cli::load::{self, Requests, Workload};
use testkit::process::Redis;

use super::figures::Figures;
use super::lab::Lab;
use crate::peers::servers::programs::REDIS;
use crate::snapshot::nodes;
use crate::{host, keyspace};

const KEYS: u64 = 1_000_000;
/// Elements have about twelve bytes, and a small collection has four.
const FILLS: [(&str, &str); 9] = [
    ("strings", "SET key:__key__ __rand_int__"),
    ("hashes", "HSET key:__key__ f1 __rand_int__ f2 __rand_int__ f3 __rand_int__ f4 __rand_int__"),
    ("lists", "RPUSH key:__key__ a__rand_int__ b__rand_int__ c__rand_int__ d__rand_int__"),
    ("sets", "SADD key:__key__ a__rand_int__ b__rand_int__ c__rand_int__ d__rand_int__"),
    ("sorted_sets", "ZADD key:__key__ 1 a__rand_int__ 2 b__rand_int__ 3 c__rand_int__ 4 d__rand_int__"),
    ("one_hash", "HSET all __key__ __rand_int__"),
    ("one_list", "RPUSH all __key__"),
    ("one_set", "SADD all __key__"),
    ("one_sorted_set", "ZADD all __rand_int__ __key__"),
];

pub(super) fn measure(lab: &Lab<'_>) -> anyhow::Result<Figures> {
    let (mut figures, redis) =
        (Figures::default(), lab.programs.path(REDIS).context("Redis is not installed")?);
    for _ in 0..lab.scope.rounds {
        for (name, [ours, theirs]) in sizes(lab.dir, redis, lab.scaled(KEYS))? {
            for (column, figure) in
                [("ringraft, MiB", ours), ("Redis, MiB", theirs), ("ratio", ours / theirs)]
            {
                figures.add(&name.replace('_', " "), column, figure);
            }
        }
    }
    Ok(figures)
}

/// The name of each type, with its MiB in a node and in the Redis at `program`.
pub fn sizes(dir: &Path, program: &Path, keys: u64) -> anyhow::Result<Vec<(&'static str, [f64; 2])>> {
    let mut sizes = Vec::new();
    for (name, command) in FILLS {
        let dir = tempfile::tempdir_in(dir)?;
        let cluster = nodes::start(dir.path(), 1, &[])?;
        let redis = Redis::start_in(program, dir.path(), &["--save", ""]).map_err(anyhow::Error::msg)?;
        let requests = Requests::Commands(vec![(command.parse().map_err(anyhow::Error::msg)?, 1)]);
        for address in [cluster.address(1), redis.address()] {
            let fill =
                Workload { targets: vec![address], preload: true, ..nodes::writes(&cluster, keys, 0, 1) };
            load::measure(&fill, &requests, &mut |_| ControlFlow::Continue(()))?;
        }
        sizes.push((name, host::settled_mib([nodes::process(&cluster, 1)?, redis.id()])?));
        let counts = [keyspace::count(cluster.address(1))?, keyspace::count(redis.address())?];
        let expected = if command.contains("key:") { keys } else { 1 };
        ensure!(counts == [expected; 2], "{counts:?} keys of {name} instead of {expected}");
    }
    Ok(sizes)
}

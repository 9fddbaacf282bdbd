//! One worker of each job queue on a new queue of empty jobs. It is timed from its first job to its last.

use std::net::SocketAddr;
use std::process::Command;

use anyhow::{Context, Error, Result};
use testkit::process::build_dir;

use super::figures::Figures;
use super::lab::Lab;
use super::site::{Site, options, output};
use crate::peers::servers::Server;
use crate::peers::servers::programs::VALKEY;
use crate::peers::servers::theirs::Primary;

#[derive(Clone, Copy)]
pub(super) enum Worker {
    BullMq,
    Celery,
    Sidekiq,
}

impl Worker {
    /// Its jobs a second, on a queue whose name begins with `prefix`.
    pub(super) fn run(self, server: SocketAddr, prefix: &str) -> Result<f64> {
        let (target, queue) =
            (build_dir().map_err(Error::msg)?.join(".."), format!("{prefix}-{}", fastrand::u32(..)));
        let (program, args): (_, &[&str]) = match self {
            Worker::BullMq => ("node".into(), &["bullmq.mjs"]),
            Worker::Celery => (target.join("python/bin/python"), &["-B", "celery_jobs.py"]),
            Worker::Sidekiq => ("sidekiq".into(), &["-r", "./sidekiq_jobs.rb", "-c", "10", "-q", &queue]),
        };
        let mut command = Command::new(program);
        command.args(args).current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/jobs"));
        command.env("RINGRAFT_NODE_PACKAGES", target.join("node")).env("CONCURRENCY", "64");
        command.env("REDIS_URL", format!("redis://{server}")).env("QUEUE", &queue);
        let text =
            output(&mut command).context("a worker has failed; `.ci/run heavy` installs the workers")?;
        text.lines().find_map(|line| line.parse().ok()).with_context(|| format!("no rate in {text:?}"))
    }
}

pub(super) fn measure(lab: &Lab<'_>) -> Result<Figures> {
    let (mut figures, dir) = (Figures::default(), tempfile::tempdir_in(lab.dir)?);
    let valkey =
        Primary::start(lab.programs.path(VALKEY).context("Valkey is not installed")?, dir.path(), 2, &[])?;
    let start = |nodes, shards| Site::start(lab, options(nodes, shards, ""));
    let ours = [start(3, 1)?, start(1, 1)?, start(1, 8)?];
    let servers = [&[valkey.leader()?.0][..], &ours.each_ref().map(|site| site.cluster.address(1))].concat();
    let workers = [("BullMQ", Worker::BullMq), ("Celery", Worker::Celery), ("Sidekiq", Worker::Sidekiq)];
    for (name, worker) in workers.into_iter().filter(|(name, _)| lab.wants(name)) {
        for [valkey, three, one, eight] in lab.in_turns(|side| worker.run(servers[side], "jobs"))? {
            figures.add(name, "Valkey, 2 replicas", valkey);
            figures.add(name, "3 nodes", three);
            figures.add(name, "3 nodes over Valkey", three / valkey);
            figures.add(name, "1 node, 1 shard", one);
            figures.add(name, "8 shards over 1", eight / one);
        }
    }
    Ok(figures)
}

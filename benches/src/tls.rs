//! What TLS costs us, beside what it costs Redis.
//!
//! Three `ringraft` nodes and one `redis-server` that syncs every write, each asked in the clear and under TLS. The nodes that serve TLS talk
//! under it among themselves, too.
//!
//! The server does not use kernel TLS: it could save only a part of 0.4 to 6 µs a request, and TLS
//! connections would lose the ring's receive buffers.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use ringraft::cli::certificates::Certificates;
use testkit::process::{Cluster, Options, Redis, find_program, free_ports};

use crate::cell::{LEADERS_TIME, REDIS_ARGS};
use crate::cell::{Side, Target};
use crate::disk::Device;
use crate::keyspace;
use crate::load::{self, CONNECTIONS, Operation, Run, Shape};
use crate::results::Results;
use crate::summary::ratio_line;
use crate::turns::Turns;
use crate::verdict::{Settings, Verdict, judge};

/// Of the ratio to Redis in the clear so much is left under TLS.
const GOAL: f64 = 0.9;

/// A run has at least this many requests for each connection, since its time includes the handshakes.
const REQUESTS_PER_HANDSHAKE_MIN: u64 = 300;

const PIPELINES: [u64; 3] = [1, 16, 128];

/// A server that is asked under TLS.
struct UnderTls<'a> {
    side: Side<'a>,
    ca: PathBuf,
}

impl Target for UnderTls<'_> {
    fn name(&self) -> &'static str {
        self.side.name
    }

    fn processes(&self) -> Vec<u32> {
        self.side.processes()
    }

    fn load(&self, shape: Shape, requests: u64) -> anyhow::Result<Run> {
        let requests = requests.max(shape.connections * REQUESTS_PER_HANDSHAKE_MIN);
        let mut command = load::command(self.side.address, shape, requests);
        command.args(["--tls", "--cacert"]).arg(&self.ca);
        load::run_command(command, requests)
    }

    fn wait_applied(&self, time: Duration) -> anyhow::Result<()> {
        self.side.wait_applied(time)
    }
}

/// Runs the comparison in `dir` and prints it.
pub fn run(dir: &Path, settings: Settings) -> anyhow::Result<Verdict> {
    judge(dir, settings.load_max, |device| measure(dir, device, settings), print_ratios)
}

fn measure(dir: &Path, device: &Device, settings: Settings) -> anyhow::Result<Results> {
    let made = Certificates::make(&dir.join("tls")).map_err(|failure| failure.error)?;
    let [ca, cert, key] = [&made.ca, &made.cert, &made.key]
        .map(|path| path.to_str().context("a path that is no text").map(str::to_owned));
    let (ca, cert, key) = (ca?, cert?, key?);
    let secret = dir.join("secret");
    std::fs::write(&secret, "a secret for a comparison\n")?;

    let program = find_program("redis-server").context("redis-server is not installed")?;
    let port = free_ports(1);
    let tls_port = port.to_string();
    let files = [
        "--tls-port",
        &tls_port,
        "--tls-cert-file",
        &cert,
        "--tls-key-file",
        &key,
        "--tls-ca-cert-file",
        &ca,
    ];
    let args = [&REDIS_ARGS[..], &files, &["--tls-auth-clients", "no"]].concat();
    let redis_dir = tempfile::tempdir_in(dir)?;
    let redis = Redis::start_in(&program, redis_dir.path(), &args).map_err(anyhow::Error::msg)?;

    let start = |name: &str, args: Vec<String>| -> anyhow::Result<Cluster> {
        let options = Options { args, dir: Some(dir.join(name)), ..Options::default() };
        std::fs::create_dir_all(dir.join(name))?;
        let cluster = Cluster::start(&options).map_err(anyhow::Error::msg)?;
        cluster.wait_leaders(LEADERS_TIME).map_err(anyhow::Error::msg)?;
        Ok(cluster)
    };
    let plain = start("plain", Vec::new())?;
    let secret = secret.to_string_lossy().into_owned();
    let args = ["--tls-cert", &cert, "--tls-key", &key, "--secret-file", &secret].map(str::to_owned).to_vec();
    let secured = start("secured", args)?;

    let of_redis =
        |name, port| Side { address: (redis.address().ip(), port).into(), ..Side::of_redis(name, &redis) };
    let under_tls = |side| UnderTls { side, ca: made.ca.clone() };
    let clear = [of_redis("redis", redis.address().port()), Side::of_cluster("ringraft", &plain)];
    let secured =
        [under_tls(of_redis("redis, TLS", port)), under_tls(Side::of_cluster("ringraft, TLS", &secured))];
    for address in [clear[0].address, clear[1].address, secured[1].side.address] {
        keyspace::fill(address)?;
    }
    let shapes = [Operation::Set, Operation::Get].into_iter().flat_map(|operation| {
        PIPELINES.map(|pipeline| Shape { operation, connections: CONNECTIONS, pipeline })
    });
    let shapes = Vec::from_iter(shapes.map(|shape| (shape.name(), shape)));
    let targets: [&dyn Target; 4] = [&clear[0], &clear[1], &secured[0], &secured[1]];
    let results = Turns::new(settings.rounds, settings.times).compare(&shapes, &targets, device)?;
    println!("\nmedians of {} rounds; all servers and the client share this machine", settings.rounds);
    results.print();
    Ok(results)
}

fn print_ratios(results: &Results) {
    for (shape, (name, _)) in results.ratios(0).enumerate() {
        let [redis, ours, redis_tls, ours_tls] = [0, 1, 2, 3].map(|side| results.rate(side, shape));
        println!("{}", ratio_line(&format!("{name}_tls"), (ours_tls / redis_tls) / (ours / redis), GOAL));
    }
}

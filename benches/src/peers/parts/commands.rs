//! Commands of all types on one node and on three, beside Redis, Valkey and Kvrocks.

use ringraft::cli::quantity::grouped;

use super::setup::{Setup, Sides};
use crate::keyspace::KEYS;
use crate::peers::report::{Figure, Section};
use crate::peers::servers::ours::Nodes;
use crate::peers::servers::programs::{KVROCKS, REDIS, VALKEY};
use crate::peers::servers::theirs::{Primary, Single, Threaded};
use crate::peers::work::{COMMANDS, CONNECTIONS, GET, SET, VALUE_BYTES, Work};

const PIPELINES: [u64; 2] = [1, 16];
const LARGE_VALUE_BYTES: usize = 1024;
const IO_THREADS_MAX: u16 = 8;

const ONE: &str = "ringraft, 1 node";
const THREE: &str = "ringraft, 3 nodes";
const THREADED: &str = "Valkey, I/O threads";
const REPLICATED: &str = "Valkey, 2 replicas";
const SINGLE_PEERS: [&str; 4] = [REDIS.name, VALKEY.name, THREADED, KVROCKS.name];

pub(super) fn measure(setup: &Setup<'_>) -> anyhow::Result<Vec<Section>> {
    let mut rows = Vec::new();
    for pipeline in PIPELINES {
        rows.extend(COMMANDS.map(|command| Work::new(command, pipeline)));
        rows.extend(
            [SET, GET].map(|command| Work { value_bytes: LARGE_VALUE_BYTES, ..Work::new(command, pipeline) }),
        );
    }
    let results = setup.measure(&rows, start(setup)?)?;
    let caption = format!(
        "The load has {CONNECTIONS} connections, values of {VALUE_BYTES} bytes, and random keys and members among {}.\n\
        Every server syncs a write before its reply. Three nodes also wait for a quorum; Valkey does not wait for its replicas.",
        grouped(KEYS)
    );
    let rates = Section::new("commands", "Commands", &caption, Figure::Rate, &results)
        .ratio("1 node over the fastest single server", ONE, &SINGLE_PEERS)
        .ratio("3 nodes over Valkey with 2 replicas", THREE, &[REPLICATED])
        .ratio("3 nodes over the fastest single server", THREE, &SINGLE_PEERS);
    let caption =
        "The leader's CPU limits a cluster whose nodes have their own machines. These are the same runs.";
    let cpu = Section::new("leader", "The leader's CPU", caption, Figure::LeaderCpu, &results)
        .only(&[THREE, REPLICATED])
        .ratio("a Valkey primary's CPU over the leader's", REPLICATED, &[THREE]);
    Ok(vec![rates, cpu])
}

/// Starts our nodes, and the peers that are installed.
fn start(setup: &Setup<'_>) -> anyhow::Result<Sides> {
    let mut sides = Sides::new();
    for (name, nodes, shards) in [(ONE, 1, setup.cores), (THREE, 3, 1)] {
        sides.push((name.into(), Box::new(Nodes::start(&setup.options(nodes, shards)?, None)?)));
    }
    for (name, peer, replicas) in [(REDIS.name, REDIS, 0), (VALKEY.name, VALKEY, 0), (REPLICATED, VALKEY, 2)]
    {
        if let Some(program) = setup.programs.path(peer) {
            sides.push((name.into(), Box::new(Primary::start(program, &setup.new_dir()?, replicas, &[])?)));
        }
    }
    if let Some(program) = setup.programs.path(VALKEY) {
        let threads = (setup.cores / 2).clamp(2, IO_THREADS_MAX);
        sides.push((THREADED.into(), Box::new(Threaded::start(program, &setup.new_dir()?, threads)?)));
    }
    if let Some(program) = setup.programs.path(KVROCKS) {
        sides.push((
            KVROCKS.name.into(),
            Box::new(Single::kvrocks(Vec::new(), program, &setup.new_dir()?, "")?),
        ));
    }
    Ok(sides)
}

//! Three nodes with a delay between them: pipelines should hold the rate, and a lone write should take one round trip and a sync.

use std::time::Duration;

use super::setup::{Setup, Sides};
use crate::peers::report::{Figure, Section};
use crate::peers::servers::ours::Nodes;
use crate::peers::work::{CONNECTIONS, GET, SET, Work};

/// The first side has relays too, so that the ratios show the delay and not the relays' CPU.
const ROUND_TRIPS_MS: [u64; 3] = [0, 1, 10];
const PIPELINES: [u64; 3] = [1, 16, 256];

pub(super) fn measure(setup: &Setup<'_>) -> anyhow::Result<Vec<Section>> {
    let mut rows = Vec::new();
    for command in [SET, GET] {
        rows.push(Work { connections: 1, ..Work::new(command, 1) });
        rows.extend(PIPELINES.map(|pipeline| Work::new(command, pipeline)));
    }
    let mut sides = Sides::new();
    for ms in ROUND_TRIPS_MS {
        let nodes = Nodes::start(&setup.options(3, 1)?, Some(Duration::from_millis(ms)))?;
        sides.push((format!("{ms} ms"), Box::new(nodes)));
    }
    let results = setup.measure(&rows, sides)?;
    let caption = format!(
        "A column names the time that is added to a round trip between three nodes. \
        {CONNECTIONS} connections reach the leader without a delay."
    );
    Ok(vec![
        Section::new("delay", "Delay between nodes", &caption, Figure::Rate, &results).over_first(),
        Section::new("latency", "Latency under delay", "These are the same runs.", Figure::Latency, &results),
    ])
}

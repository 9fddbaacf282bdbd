//! The rate of one server over the number of its cores, under pipelines of random keys at one port.

use ringraft::cli::load::{Bound, Workload};

use super::setup::{Setup, Sides};
use super::shards::send;
use crate::keyspace::{self, KEYS, VALUE_BYTES};
use crate::peers::report::{Figure, Section};
use crate::peers::servers::ours::Nodes;
use crate::peers::servers::programs::VALKEY;
use crate::peers::servers::theirs::{Single, Threaded};
use crate::results::Results;

/// The stem and the title of a section, and its percentage of reads.
const LOADS: [(&str, &str, u8); 2] =
    [("cores-set", "SET over cores", 0), ("cores-get", "GET over cores", 100)];
const CONNECTIONS_PER_THREAD: u16 = 128;
const PIPELINE: usize = 16;

pub(super) fn measure(setup: &Setup<'_>) -> anyhow::Result<Vec<Section>> {
    let threads = setup.cores.div_ceil(4);
    let (connections, most) = (usize::from(threads * CONNECTIONS_PER_THREAD), (setup.cores - threads).max(2));
    let mut all = LOADS.map(|_| Results { shapes: Vec::new(), tables: Vec::new() });
    for cores in (0..=most.ilog2()).map(|power| 1 << power).filter(|cores| *cores < most).chain([most]) {
        let (mut sides, row) =
            (start(setup, cores)?, format!("{cores} core{}", if cores == 1 { "" } else { "s" }));
        for (results, (.., reads_percent)) in all.iter_mut().zip(LOADS) {
            let names = sides.iter().map(|(name, _)| name.clone()).collect();
            let of_row = setup.turns.measure(vec![row.clone()], names, |_, side, requests| {
                sides.iter_mut().enumerate().for_each(|(at, (_, server))| server.set_turn(at == side));
                let load = Workload {
                    threads: threads.into(),
                    connections,
                    pipeline: PIPELINE,
                    reads_percent,
                    keys: KEYS,
                    value_bytes: VALUE_BYTES,
                    bound: Bound::Requests(requests),
                    ..Workload::default()
                };
                setup.account(&*sides[side].1, |address| send(&Workload { targets: vec![address], ..load }))
            })?;
            results.shapes.push(row.clone());
            for (at, (name, cells)) in of_row.tables.into_iter().enumerate() {
                match results.tables.get_mut(at) {
                    Some((_, table)) => table.extend(cells),
                    None => results.tables.push((name, cells)),
                }
            }
        }
    }
    let caption = format!(
        "Each server has {connections} connections at one port, with pipelines of {PIPELINE} and values of {VALUE_BYTES} bytes.\n\
        The client takes up to {threads} of the {} cores. The ratios are over ringraft on one core.",
        setup.cores
    );
    Ok(all
        .iter()
        .zip(LOADS)
        .map(|(results, (stem, title, _))| {
            Section::new(stem, title, &caption, Figure::Rate, results).over_first_cell()
        })
        .collect())
}

/// Starts and fills all servers, each with threads for some cores.
fn start(setup: &Setup<'_>, cores: u16) -> anyhow::Result<Sides> {
    let mut sides: Sides =
        vec![("ringraft".into(), Box::new(Nodes::start(&setup.options(1, cores)?, None)?))];
    if let Some(program) = setup.programs.path(VALKEY) {
        sides.push((
            "Valkey, I/O threads".into(),
            Box::new(Threaded::start(program, &setup.new_dir()?, cores)?),
        ));
    }
    for server in setup.servers {
        sides.push((server.name.clone(), Box::new(Single::named(server, &setup.new_dir()?, cores)?)));
    }
    for (_, server) in &sides {
        keyspace::fill(server.leader()?.0)?;
    }
    Ok(sides)
}

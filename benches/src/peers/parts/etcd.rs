//! The server, the remote `Map` and the embedded `Map` beside etcd, with three nodes each.

use super::setup::Setup;
use crate::callers::{Callers, PER_CONNECTION};
use crate::cell::{self, Target};
use crate::etcd::{Access, Etcd, MEMBERS, MapCluster};
use crate::keyspace::{self, VALUE_BYTES};
use crate::load::{Operation, Shape};
use crate::peers::report::{Figure, Section};
use crate::peers::servers::Server;
use crate::peers::servers::ours::Nodes;
use crate::peers::servers::programs::ETCD;
use crate::peers::work::{GET, SET, Work};

const CALLERS: [u64; 3] = [1, 64, 512];

pub(super) fn measure(setup: &Setup<'_>) -> anyhow::Result<Vec<Section>> {
    let mut stores: Vec<(&str, Box<dyn Target>)> = Vec::new();
    if let Some(program) = setup.programs.path(ETCD) {
        let etcd = Etcd::start(program, &setup.new_dir()?, MEMBERS, Callers::new(PER_CONNECTION)?)?;
        etcd.fill()?;
        stores.push((ETCD.name, Box::new(etcd)));
    }
    for (name, access) in [("embedded Map", Access::Embedded), ("remote Map", Access::Remote)] {
        let map = MapCluster::start(&setup.new_dir()?, MEMBERS, Callers::new(PER_CONNECTION)?, access)?;
        map.fill()?;
        stores.push((name, Box::new(map)));
    }
    let server = Nodes::start(&setup.options(u16::try_from(MEMBERS)?, 1)?, None)?;
    keyspace::fill(server.leader()?.0)?;

    let (mut names, mut rows) = (Vec::new(), Vec::new());
    for (name, operation, command) in [("put", Operation::Set, SET), ("get", Operation::Get, GET)] {
        for connections in CALLERS {
            names.push(format!("{name}, {connections} at once"));
            let work = Work { value_bytes: VALUE_BYTES, connections, ..Work::new(command, 1) };
            rows.push((Shape { operation, connections, pipeline: 1 }, work));
        }
    }
    let sides = stores.iter().map(|(name, _)| *name).chain(["ringraft server"]).map(str::to_owned).collect();
    let results = setup.turns.measure(names, sides, |row, side, requests| {
        let (shape, work) = rows[row];
        let Some((_, store)) = stores.get(side) else { return setup.benchmark(&server, &work, requests) };
        let cell = cell::account(&**store, false, setup.device, || {
            store.load(shape, requests.max(shape.connections))
        })?;
        store.wait_applied(cell::APPLY_TIME)?;
        Ok(cell)
    })?;
    let caption = format!(
        "Each side has three nodes, values of {VALUE_BYTES} bytes and linearizable reads. \
        The callers of the embedded `Map` run in its leader's process."
    );
    Ok(vec![Section::new("etcd", "Beside etcd", &caption, Figure::Rate, &results).all_over(ETCD.name)])
}

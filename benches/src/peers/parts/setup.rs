//! The means that all parts share: directories, nodes, and the measurement of a cell.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::Context;
use testkit::process::Options;

use crate::cell::{self, Cell};
use crate::disk::Device;
use crate::load::Run;
use crate::peers::servers::Server;
use crate::peers::servers::programs::{BENCHMARK, Programs};
use crate::peers::servers::theirs::NamedServer;
use crate::peers::work::Work;
use crate::results::Results;
use crate::turns::Turns;

/// Servers with their names in tables.
pub(super) type Sides = Vec<(String, Box<dyn Server>)>;

/// The surroundings of one part.
pub(crate) struct Setup<'a> {
    /// The part's directory, which is removed after it.
    pub(crate) dir: &'a Path,
    pub(crate) device: &'a Device,
    pub(crate) programs: &'a Programs,
    pub(crate) turns: Turns,
    pub(crate) cores: u16,
    pub(crate) servers: &'a [NamedServer],
}

impl Setup<'_> {
    /// A new directory for one side.
    pub(super) fn new_dir(&self) -> anyhow::Result<PathBuf> {
        Ok(tempfile::tempdir_in(self.dir)?.keep())
    }

    /// The options of nodes with default settings.
    pub(super) fn options(&self, nodes: u16, shards: u16) -> anyhow::Result<Options> {
        Ok(Options { nodes, shards, dir: Some(self.new_dir()?), ..Options::default() })
    }

    /// Measures every row on every side, each run from the data that its row wants.
    pub(super) fn measure(&self, rows: &[Work], mut sides: Sides) -> anyhow::Result<Results> {
        let names = sides.iter().map(|(name, _)| name.clone()).collect();
        let mut last_rows = vec![None; sides.len()];
        self.turns.measure(rows.iter().map(Work::name).collect(), names, |row, side, requests| {
            sides.iter_mut().enumerate().for_each(|(at, (_, server))| server.set_turn(at == side));
            let server = &*sides[side].1;
            rows[row].prepare(server.leader()?.0, last_rows[side].replace(row) == Some(row))?;
            self.benchmark(server, &rows[row], requests)
        })
    }

    /// Measures one run of `redis-benchmark`.
    pub(super) fn benchmark(&self, server: &dyn Server, work: &Work, requests: u64) -> anyhow::Result<Cell> {
        let program = self.programs.path(BENCHMARK).context("redis-benchmark is no peer of this part")?;
        self.account(server, |address| work.send(program, address, requests))
    }

    /// Measures any `load` at the leader of `server`. The replicas catch up off the clock, before the next side's turn.
    pub(super) fn account(
        &self,
        server: &dyn Server,
        load: impl FnOnce(SocketAddr) -> anyhow::Result<Run>,
    ) -> anyhow::Result<Cell> {
        let (address, processes) = server.leader()?;
        let cell = cell::account_processes(
            &processes,
            || server.wait_applied(),
            false,
            self.device,
            || load(address),
        )?;
        server.wait_applied()?;
        Ok(cell)
    }
}

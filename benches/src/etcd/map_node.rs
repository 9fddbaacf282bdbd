//! The process of one node of a [`Map`], with the library's default settings.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use ringraft::{Engine, Map};

use super::LEADER_TIME;

/// The line that a node prints once its cluster serves.
pub(super) const READY: &str = "ready";

/// The arguments of `compare map-node`.
#[derive(clap::Args)]
pub struct MapNode {
    pub(super) node: u16,
    pub(super) peers: String,
    pub(super) client: SocketAddr,
    pub(super) dir: PathBuf,
}

impl MapNode {
    /// Starts the node in this process.
    pub(super) fn start(self) -> anyhow::Result<Engine> {
        Ok(Engine::embedded(self.node, self.dir)
            .peers(&self.peers)
            .client(self.client)
            .start(Map::machine)?)
    }

    /// Serves until standard input closes, so that no node outlives its comparison.
    pub fn serve(self) -> anyhow::Result<()> {
        let engine = self.start()?;
        engine.ready_blocking(LEADER_TIME)?;
        println!("{READY}");
        io::copy(&mut io::stdin(), &mut io::sink())?;
        Ok(engine.shutdown()?)
    }
}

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
    node: u16,
    peers: String,
    client: SocketAddr,
    dir: PathBuf,
}

impl MapNode {
    /// Serves until standard input closes, so that no node outlives its comparison.
    pub fn serve(self) -> anyhow::Result<()> {
        let engine = Engine::embedded(self.node, self.dir)
            .peers(&self.peers)
            .client(self.client)
            .start(Map::machine)?;
        engine.ready_blocking(LEADER_TIME)?;
        println!("{READY}");
        io::copy(&mut io::stdin(), &mut io::sink())?;
        Ok(engine.shutdown()?)
    }
}

//! What a node says of a program's machine.

use std::fmt;

use node::data_dir::MachineId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MachineStatus {
    /// Its name, and the version in force.
    #[serde(flatten)]
    pub(crate) id: MachineId,
    runs: Vec<NodeVersion>,
    pub(crate) differs: Vec<Difference>,
}

#[derive(Debug, Serialize, Deserialize)]
struct NodeVersion {
    node: u16,
    version: u32,
}

/// A replica whose writes are not those of its leader.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Difference {
    node: u16,
    group: u32,
    entry: u64,
}

impl MachineStatus {
    /// Whether every member runs the version in force.
    pub(crate) fn is_settled(&self) -> bool {
        self.runs.iter().all(|of| of.version == self.id.version)
    }
}

impl fmt::Display for MachineStatus {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "machine {}", self.id)?;
        for NodeVersion { node, version } in self.runs.iter().filter(|_| !self.is_settled()) {
            write!(out, "; node {node} runs version {version}")?;
        }
        self.differs.iter().try_for_each(|difference| write!(out, "\n{difference}"))
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Difference { node, group, entry } = self;
        write!(
            out,
            "group {group} DIFFERS from other replicas on node {node} since entry {entry}: the machine is not deterministic"
        )
    }
}

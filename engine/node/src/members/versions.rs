//! The cluster's machine in group 0.
//!
//! Each member announces its [`Program`] behind its release. The cluster's machine is that of most members, until the setting
//! `machine` fixes it on the way to feature level 3. From then on its version rises only by an operator's call.

use std::fmt;

use raft::NodeId;

use super::command::Command;
use super::state::{MemberState, Members, Node};
use crate::base::level::VERSIONS;

const MACHINE: &str = "machine";

/// The machine of some data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// The version that the data began with.
    pub(crate) first: u32,
    /// The version in force.
    pub(crate) current: u32,
    pub(crate) name: String,
}

/// The machine that a node runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Program {
    pub(crate) version: u32,
    /// What the node's directory said at its start.
    pub(crate) data: Lineage,
}

impl Lineage {
    fn read(text: &str) -> Option<Lineage> {
        let mut words = text.splitn(3, ' ');
        Some(Lineage {
            first: words.next()?.parse().ok()?,
            current: words.next()?.parse().ok()?,
            name: words.next()?.into(),
        })
    }

    fn set(&self) -> Command {
        Command::Set { name: MACHINE.to_owned(), value: self.to_string() }
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {} {}", self.first, self.current, self.name)
    }
}

impl Program {
    pub(super) fn read(text: &str) -> Option<Program> {
        let (version, data) = text.split_once(' ')?;
        Some(Program { version: version.parse().ok()?, data: Lineage::read(data)? })
    }
}

impl Members {
    /// The cluster's machine, once it is fixed.
    pub(crate) fn lineage(&self) -> Option<Lineage> {
        Lineage::read(self.settings.get(MACHINE)?)
    }

    /// The machine of most active members, once the missing announcements cannot change that. The lowest id breaks a tie.
    pub(crate) fn usual_lineage(&self) -> Option<Lineage> {
        let active = || self.nodes.iter().filter(|node| node.state == MemberState::Active);
        let all: Vec<Lineage> = active().filter_map(|node| Some(self.program(node)?.data)).collect();
        let count = |one: &&Lineage| all.iter().filter(|other| other == one).count();
        let most = all.iter().rev().max_by_key(count)?;
        (all.len() == active().count() || 2 * count(&most) > active().count()).then(|| most.clone())
    }

    /// The command that fixes the cluster's machine, when that is due.
    pub(crate) fn lineage_step(&self) -> Option<Command> {
        let is_due = self.next_level() >= VERSIONS.needs && self.lineage().is_none();
        self.usual_lineage().filter(|_| is_due).map(|usual| usual.set())
    }

    /// The version that all members run, and the command that puts it in force unless it is.
    ///
    /// # Errors
    /// A sentence that tells the operator what to do first. `None`: a member has just started, and its version is not known yet.
    pub(crate) fn raise_version(
        &self,
        boot: impl Fn(NodeId) -> Option<u64>,
    ) -> Result<(u32, Option<Command>), Option<String>> {
        VERSIONS.allowed_at(self.level()).map_err(|too_low| too_low.to_string())?;
        let lineage = self.lineage().ok_or("only a `Machine` has versions that are raised".to_owned())?;
        let members = || self.nodes.iter().filter(|node| node.is_identified());
        let version = |node: &Node| {
            self.program(node).filter(|own| own.data.name == lineage.name).map(|own| own.version)
        };
        let newest = members().filter_map(version).fold(lineage.current, u32::max);
        for node in members().filter(|_| !runtime::mutant!("machine.raised_without_all")) {
            let id = node.node;
            return Err(match version(node) {
                _ if boot(id).is_none() => {
                    Some(format!("node {id} is not connected: start it, or remove it, first"))
                }
                _ if boot(id) != self.last_boot(id) => None,
                None => Some(format!("node {id} runs another machine: remove it first")),
                Some(older) if older < newest => {
                    Some(format!("node {id} runs version {older}, not {newest}: update it first"))
                }
                Some(_) => continue,
            });
        }
        Ok((newest, (newest > lineage.current).then(|| Lineage { current: newest, ..lineage.clone() }.set())))
    }
}

//! The machine that this node runs, beside that of its cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use machine::call::request;
use machine::run::Versions;
use raft::GroupId;

use super::Directory;
use crate::app::ReadSnapshots;
use crate::app::SharedVersions;
use crate::base::by_group::ByGroup;
use crate::base::level::{DATING, Feature, Level, VERSIONS};
use crate::data_dir::MachineId;
use crate::members::{Lineage, Program};

/// Commands that name their place among the writes of their client.
const NUMBERING: Feature = Feature { what: "a numbered command", needs: Level(5) };

/// What a node knows of its machine.
#[derive(Default)]
pub struct MachineFacts {
    pub(crate) program: Program,
    /// It is a [`Machine`](machine::Machine), whose version stands in the log.
    pub has_versions: bool,
    /// The versions of the cluster's machine.
    pub versions: Arc<SharedVersions>,
    /// The read snapshots of each group. Only a machine with versions has any.
    snapshots: ByGroup<Arc<ReadSnapshots>>,
    /// For each group of such a machine: this node is a guest there, and has watchers.
    watched: ByGroup<Arc<AtomicBool>>,
    /// It has been compared with the cluster's in this start.
    pub(crate) is_compared: AtomicBool,
}

impl MachineFacts {
    /// The facts of a program with the machine `own`, whose directory names `stored`.
    pub(crate) fn new(own: &MachineId, has_versions: bool, stored: &MachineId, groups: u32) -> MachineFacts {
        let versions = Arc::new(SharedVersions::default());
        let (first, current) =
            if has_versions { (stored.first.unwrap_or(stored.version), stored.version) } else { (0, 0) };
        versions.adopt(Versions { first, current, are_logged: has_versions && stored.first.is_some() });
        let program =
            Program { version: own.version, data: Lineage { first, current, name: own.name.clone() } };
        let groups = if has_versions { groups } else { 0 };
        let (snapshots, watched) = (ByGroup::new(groups), ByGroup::new(groups));
        MachineFacts {
            program,
            has_versions,
            versions,
            snapshots,
            watched,
            is_compared: AtomicBool::new(false),
        }
    }

    /// The machine's name. It is empty for a `StateMachine` without one.
    pub fn name(&self) -> &str {
        &self.program.data.name
    }

    /// The read snapshots of a group.
    pub fn snapshots(&self, group: GroupId) -> Option<Arc<ReadSnapshots>> {
        self.has_versions.then(|| self.snapshots.get(group))
    }

    /// Says whether the leader of a group is to push its changes to this node, while that is a guest there.
    pub fn set_watched(&self, group: GroupId, is_watched: bool) {
        self.watched.get(group).store(is_watched, Ordering::Relaxed);
    }

    /// Lets go of what it has for a retired group. Programs can still read the snapshots that they have, which count as those of group 1.
    pub fn forget(&self, group: GroupId) {
        if let Some(retired) = self.snapshots.remove(group) {
            retired.end_offers();
            self.snapshots.get(GroupId(1)).inherit(&retired);
        }
        self.watched.remove(group);
    }

    /// Whether nodes compare it.
    pub(crate) fn is_announced(&self) -> bool {
        self.has_versions || !self.name().is_empty()
    }

    /// The machine as a data directory or a backup names it now.
    pub fn of_data(&self) -> MachineId {
        let Versions { first, current, are_logged } = self.versions.get();
        let version = if self.has_versions { current } else { self.program.version };
        MachineId { name: self.name().to_owned(), version, first: are_logged.then_some(first) }
    }

    /// Whether the data groups must wait with applying, as the version of postcard entries is not known yet.
    #[inline]
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.has_versions && !self.is_compared.load(Ordering::SeqCst) && !self.versions.get().are_logged
    }
}

impl Directory {
    /// Whether this node, as a guest of a group, wants to know which of its keys change.
    pub(crate) fn wants_changes_of(&self, group: GroupId) -> bool {
        self.has_tracking_clients()
            || self.machine.has_versions && self.machine.watched.get(group).load(Ordering::Relaxed)
    }

    /// Whether handles may use the named format.
    pub fn takes_named(&self) -> bool {
        self.level() >= VERSIONS.needs || self.machine.versions.get().are_logged
    }

    /// Whether clients may number their commands.
    pub fn takes_numbered(&self) -> bool {
        self.level() >= NUMBERING.needs
    }

    /// Whether a request to a [`Machine`](machine::Machine) needs a higher level than this node knows of.
    pub fn lacks_level_for(&self, request: &[u8]) -> bool {
        request::needs_dating(request) && self.level() < DATING.needs
            || request::is_numbered(request) && !self.takes_numbered()
    }
}

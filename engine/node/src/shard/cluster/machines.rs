//! Compares this node's machine with the [cluster's](crate::members). On a node with another one the data groups stop.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use machine::run::Versions;
use raft::GroupId;

use crate::base::level::VERSIONS;
use crate::members::{Lineage, Members, Program};
use crate::shard::groups::Groups;
use crate::shard::turn::Turn;

/// A shard's result of the comparison.
#[derive(Default)]
pub(super) struct Comparison {
    objection: Option<String>,
    /// The groups without a replica for which it is published.
    reported: BTreeSet<GroupId>,
}

impl Comparison {
    /// Compares with a new version of the members, and takes over the version in force.
    pub(super) fn adopt(&mut self, turn: &Turn, groups: &mut Groups, members: &Members) {
        let facts = &turn.directory.machine;
        let fixed = members.lineage().filter(|_| members.level() >= VERSIONS.needs);
        // A start replays old announcements first.
        let is_recent = members.last_boot(turn.node()) == Some(turn.settings.boot);
        if !facts.is_announced() || fixed.is_none() && !is_recent {
            return;
        }
        let theirs = fixed.clone().or_else(|| members.usual_lineage());
        // A restored cluster reaches the level of versions by itself, and may then allow this one.
        let is_older =
            |theirs: &Lineage| theirs.name == facts.name() && theirs.current < facts.program.data.current;
        if fixed.is_none()
            && facts.has_versions
            && theirs.as_ref().is_some_and(is_older)
            && members.may_rise_to(VERSIONS.needs)
        {
            return tracing::info!(
                "this node has a newer version of the machine, and waits for feature level 3, which needs all members"
            );
        }
        self.objection = theirs.and_then(|theirs| objection(&facts.program, &theirs, fixed.is_some()));
        if let Some(Lineage { first, current, .. }) =
            fixed.filter(|fixed| facts.has_versions && fixed.name == facts.name())
        {
            facts.versions.adopt(Versions { first, current, are_logged: true });
            // The first such file also says that all shards have a log.
            if (turn.mesh.is_connected() || turn.settings.data_dir.names_machine())
                && !runtime::mutant!("machine.directory_keeps_old_version")
                && let Err(error) = turn.settings.data_dir.belongs_to(|| facts.of_data())
            {
                tracing::warn!(%error, "the next start may not know the machine's version in force");
            }
        }
        self.enforce(turn, groups);
        if facts.has_versions {
            facts.is_compared.store(true, Ordering::SeqCst);
            groups.numbers().for_each(|number| groups.mark_dirty(number));
        }
    }

    /// Stops the data groups of a node with another machine. It is repeated, as a snapshot lets a stopped replica go on.
    pub(super) fn enforce(&mut self, turn: &Turn, groups: &mut Groups) {
        let Some(reason) = self.objection.as_ref().filter(|_| !runtime::mutant!("machine.not_compared"))
        else {
            return;
        };
        for group in groups.absent().filter(|group| self.reported.insert(*group)) {
            tracing::error!(%group, %reason, "this node cannot serve the group");
            turn.directory.groups.publish_stop(group, Some(reason.clone()));
        }
        for number in groups.numbers() {
            if groups[number].group() != GroupId(0) && !groups[number].has_stopped() {
                groups[number].machine_mut().set_stopped(None, reason);
                groups.mark_dirty(number);
            }
        }
    }
}

fn objection(own: &Program, Lineage { name, current, .. }: &Lineage, is_fixed: bool) -> Option<String> {
    let Program { version, data } = own;
    if data.name != *name {
        let own = &data.name;
        Some(format!(
            "this node runs the machine {own:?}, and its cluster {name:?}: remove it, and add it again with an empty directory"
        ))
    } else if is_fixed {
        (version < current).then(|| {
            format!(
                "version {current} of {name:?} is in force, and this node runs version {version}: update it"
            )
        })
    } else {
        let remedy = "they can differ only from feature level 3 on; start it again once the cluster is there";
        (data.current != *current).then(|| {
            format!("this node has version {} of {name:?}, and its cluster {current}: {remedy}", data.current)
        })
    }
}

//! The cluster's [feature level](crate::base::level) in group 0, as settings, which every release keeps:
//!
//! | name | value |
//! |---|---|
//! | `level` | the cluster's level; none: 1 |
//! | `level.next` | the level it goes to: its members prepare their data directories for that first |
//! | `release.1` and so on, one for each node | a member's [`Release`], and its [`Program`] if that has a name; the slot of a removed node can be reused |
//!
//! To raise the level, every member announces the level it supports. An operator sets `level.next`, or it is set
//! because all members were created at that level. Each member stores it in `node.toml`, which older releases then
//! refuse, and announces that. Then group 0's leader sets `level`. So no older release ever opens a directory with data
//! of the new level.

use raft::NodeId;

use super::command::Command;
use super::state::{Members, Node};
use super::versions::Program;
use crate::base::level::Level;

const LEVEL: &str = "level";
const NEXT: &str = "level.next";
const RELEASE: &str = "release.";

/// A node's announcement of its release. In group 0, spaces separate the fields; later releases may add more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) node: NodeId,
    pub(crate) incarnation: u64,
    /// The start that announced this. It is void for other starts, which may run an older, silent release.
    pub(crate) boot: u64,
    /// The newest level that the node supports.
    pub(crate) supports: Level,
    /// The level that its data directory is prepared for.
    pub(crate) prepared: Level,
    /// The newest level of the release that made its data directory.
    pub(crate) born: Level,
}

impl Release {
    fn value(&self) -> String {
        let Release { node, incarnation, boot, supports, prepared, born } = self;
        format!("{node} {incarnation:016x} {boot} {supports} {prepared} {born}")
    }

    fn read(value: &str) -> Option<Release> {
        let mut words = value.split(' ');
        Some(Release {
            node: NodeId(words.next()?.parse().ok()?),
            incarnation: u64::from_str_radix(words.next()?, 16).ok()?,
            boot: words.next()?.parse().ok()?,
            supports: Level(words.next()?.parse().ok()?),
            prepared: Level(words.next()?.parse().ok()?),
            born: Level(words.next()?.parse().ok()?),
        })
    }

    /// Whether the announcement holds for later starts too, because older releases refuse the data directory.
    fn is_final(&self) -> bool {
        self.prepared >= self.supports
    }
}

fn place(number: usize) -> String {
    format!("{RELEASE}{}", number + 1)
}

impl Members {
    /// The cluster's level.
    pub(crate) fn level(&self) -> Level {
        self.level_of(LEVEL)
    }

    /// The level that the cluster is moving to, or its current level.
    pub(crate) fn next_level(&self) -> Level {
        self.level_of(NEXT).max(self.level())
    }

    fn level_of(&self, name: &str) -> Level {
        self.settings.get(name).and_then(|value| value.parse().ok()).map_or(Level::FIRST, Level)
    }

    /// The release that `node` announced in its start `boot`, or in its last start if `boot` is unknown. `None`: there
    /// is no announcement, as with older releases.
    pub(crate) fn release(&self, node: &Node, boot: Option<u64>) -> Option<Release> {
        let (_, release) = self.said_by(node.node, node.incarnation)?;
        Some(release).filter(|release| release.is_final() || boot.is_none_or(|boot| boot == release.boot))
    }

    /// The start in which a member announced its release.
    pub(crate) fn last_boot(&self, node: NodeId) -> Option<u64> {
        self.release(self.node(node)?, None).map(|release| release.boot)
    }

    /// Whether a member has announced that a release of `level`, or a later one, made its data directory.
    pub(crate) fn is_born_at(&self, node: NodeId, level: Level) -> bool {
        self.node(node).and_then(|node| self.release(node, None)).is_some_and(|release| release.born >= level)
    }

    /// Whether the cluster is on its way to `level` without an operator, as far as its active members tell.
    pub(crate) fn may_rise_to(&self, level: Level) -> bool {
        self.next_level() >= level || self.active().into_iter().all(|node| self.is_born_at(node, level))
    }

    /// The machine that a member has announced last.
    pub(crate) fn program(&self, node: &Node) -> Option<Program> {
        let (name, _) = self.said_by(node.node, node.incarnation)?;
        Program::read(self.settings[&name].splitn(7, ' ').nth(6)?)
    }

    fn said_by(&self, node: NodeId, incarnation: u64) -> Option<(String, Release)> {
        let is_of = |release: &Release| (release.node, release.incarnation) == (node, incarnation);
        self.settings_from(RELEASE).find_map(|(name, value)| {
            Release::read(value).filter(is_of).map(|release| (name.clone(), release))
        })
    }

    /// The command that announces a member's own release, unless group 0 has the announcement already. A program is
    /// announced in each start, as the next one may have another version.
    pub(crate) fn announcement(&self, own: Release, program: Option<&Program>) -> Option<Command> {
        let rank = self
            .nodes
            .iter()
            .position(|node| (node.node, node.incarnation) == (own.node, own.incarnation))?;
        let name = match self.said_by(own.node, own.incarnation) {
            Some((_, known))
                if known == own
                    || (own.is_final()
                        && program.is_none()
                        && Release { boot: own.boot, ..known } == own) =>
            {
                return None;
            }
            Some((name, _)) => name,
            // The search starts at the node's rank, so that simultaneous announcements take different slots.
            None => (rank..rank + self.nodes_max())
                .map(|number| place(number % self.nodes_max()))
                .find(|name| self.is_free(name) || self.is_repeated(name))?,
        };
        let program =
            program.map(|Program { version, data }| format!(" {version} {data}")).unwrap_or_default();
        Some(Command::Set { name, value: own.value() + &program })
    }

    /// Whether a setting is a node's second announcement, which is never read. A node makes one if its rank changes while the first is
    /// under way.
    fn is_repeated(&self, name: &str) -> bool {
        let said = self.settings.get(name).and_then(|value| Release::read(value));
        said.and_then(|said| self.said_by(said.node, said.incarnation))
            .is_some_and(|(first, _)| first != name)
    }

    fn is_free(&self, name: &str) -> bool {
        let said = self.settings.get(name).and_then(|value| Release::read(value));
        let is_member = |release: Release| {
            self.nodes.iter().any(|node| (node.node, node.incarnation) == (release.node, release.incarnation))
        };
        !said.is_some_and(is_member)
    }

    /// The next command that raises the level, for group 0's leader. `boot` gives a connected node's newest start.
    pub(crate) fn level_step(&self, boot: impl Fn(NodeId) -> Option<u64>) -> Option<Command> {
        let members = || self.nodes.iter().filter(|node| node.is_identified());
        let (level, next) = (self.level(), self.next_level());
        if next > level {
            let prepared =
                |node: &Node| self.release(node, None).is_some_and(|release| release.prepared >= next);
            let is_ready = members().all(prepared) || runtime::mutant!("level.raised_unprepared");
            return is_ready.then(|| set(LEVEL, next));
        }
        let born = members().map(|node| {
            let release = boot(node.node).and_then(|boot| self.release(node, Some(boot)));
            release.map_or(Level::FIRST, |release| release.born.min(release.supports))
        });
        born.min().filter(|born| *born > level).map(|born| set(NEXT, born))
    }

    /// The command that removes the announcement of a node that has left.
    pub(crate) fn obsolete(&self) -> Option<Command> {
        let mut names = self.settings_from(RELEASE).map(|(name, _)| name.clone());
        names.find(|name| self.is_free(name)).map(|name| Command::Unset { name })
    }

    /// The command that raises the cluster to level `to`. `None`: the level is reached, or is being raised already.
    ///
    /// # Errors
    /// A sentence that tells the operator what to do first.
    pub(crate) fn raise_level(
        &self,
        to: Level,
        boot: impl Fn(NodeId) -> Option<u64>,
    ) -> Result<Option<Command>, String> {
        if to <= self.next_level() {
            return Ok(None);
        }
        for node in self.nodes.iter().filter(|node| node.is_identified()) {
            let (id, seen) = (node.node, boot(node.node));
            let release = self.release(node, seen);
            let supports = release.map_or(Level::FIRST, |release| release.supports);
            if seen.is_none() && release.is_none_or(|release| release.prepared < to) {
                return Err(format!("node {id} is not connected: start it, or remove it, first"));
            }
            if supports < to {
                return Err(format!(
                    "node {id} runs a release that supports level {supports}: update it first"
                ));
            }
        }
        Ok(Some(set(NEXT, to)))
    }
}

fn set(name: &str, level: Level) -> Command {
    Command::Set { name: name.to_owned(), value: level.to_string() }
}

#[cfg(test)]
pub(super) mod tests;

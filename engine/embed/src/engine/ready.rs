//! Waiting until a node's groups answer, or saying why they do not.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raft::{GroupId, NodeId};

use crate::engine::Engine;
use crate::link::NodeLink;
use machine::call::Fallback;
use machine::call::completion::{Completer, Completion, completion};
use node::directory::Directory;
use node::observe::status::EngineStatus;
use node::request::calls::Call;
use node::request::control::Control;
use node::request::{Kind, Outcome};

/// Groups that are asked at a time: far fewer than a shard's mailbox holds.
const ASKED_AT_ONCE: usize = 256;

/// How long a group's leader may take to say whether it answers; then the group is asked again.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// The pause of a waiting caller between two rounds.
const ASK_EVERY: Duration = Duration::from_millis(10);

/// Groups that a message names; it counts the others.
const GROUPS_NAMED: usize = 8;

/// Why a node is not ready.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadyError {
    /// Some groups have no leader that answers yet.
    #[error("not ready: {0}")]
    Waiting(Waiting),
    /// This node lacks data or a vote. Only [`Engine::caught_up`] says so.
    #[error("not ready: {0}")]
    Behind(String),
    /// A group has stopped on this node, as its machine cannot apply an entry or is not the cluster's.
    #[error("group {0} has stopped on this node: {1}")]
    Stopped(GroupId, String),
    /// The engine has stopped, or its shard is dead.
    #[error("the engine has stopped")]
    Dead,
}

/// What a node that is not ready waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Waiting {
    /// The groups without a leader that answers; group 0 is the node directory.
    pub groups: Vec<GroupId>,
    /// The nodes that this one has no connection with.
    pub unreachable: Vec<NodeId>,
    /// What this node knows of the reasons, as [`EngineStatus::waiting`] says it.
    pub reasons: Option<String>,
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Waiting { groups, unreachable, reasons } = self;
        let names: Vec<String> = groups.iter().take(GROUPS_NAMED).map(GroupId::to_string).collect();
        write!(f, "no leader answers yet for group {}", names.join(", "))?;
        if groups.len() > names.len() {
            write!(f, " and {} more", groups.len() - names.len())?;
        }
        let nodes: Vec<String> = unreachable.iter().map(NodeId::to_string).collect();
        if !nodes.is_empty() {
            write!(f, "; no connection with node {}", nodes.join(", "))?;
        }
        reasons.iter().try_for_each(|reasons| write!(f, "; {reasons}"))
    }
}

fn awaited_room(directory: &Directory) -> Option<Completion<()>> {
    directory.shards.iter().find_map(|shard| shard.calls.room())
}

impl Engine {
    /// Waits until every group has a leader that answers this node's requests, for at most `timeout`. [`Builder::start`] returns
    /// before that: other nodes may be missing, and a leader with much in its log first applies it. How far that is,
    /// [`Engine::status`] says: `applied` of each group comes up to `committed`.
    ///
    /// [`Builder::start`]: crate::engine::builder::Builder::start
    ///
    /// # Errors
    /// See [`ReadyError`]: it says which groups do not answer, and which nodes are missing.
    pub fn ready(&self, timeout: Duration) -> impl Future<Output = Result<(), ReadyError>> + Send + use<> {
        self.asked().wait_in_thread(timeout)
    }

    /// Waits as [`Engine::ready`] does, and then until this node has the data of every group and a vote in it. After a restart or
    /// a join, wait for this before another node stops.
    ///
    /// # Errors
    /// See [`ReadyError`].
    pub fn caught_up(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), ReadyError>> + Send + use<> {
        Asked { wants_data: true, ..self.asked() }.wait_in_thread(timeout)
    }

    /// [`Engine::ready`] for plain threads.
    ///
    /// # Errors
    /// As [`Engine::ready`].
    pub fn ready_blocking(&self, timeout: Duration) -> Result<(), ReadyError> {
        self.asked().wait(timeout, &|| true)
    }

    /// Waits until the queues of this node's shards are at most half full. A bulk load that awaits this before each call goes at the
    /// pace of the cluster, and is not refused as overloaded.
    pub fn room(&self) -> impl Future<Output = ()> + Send + use<> {
        let directory = Arc::clone(&self.running.directory);
        async move {
            while let Some(room) = awaited_room(&directory) {
                room.await;
            }
        }
    }

    /// [`Engine::room`] for plain threads.
    pub fn room_blocking(&self) {
        while let Some(room) = awaited_room(&self.running.directory) {
            room.wait();
        }
    }

    fn asked(&self) -> Asked {
        Asked {
            directory: Arc::clone(&self.running.directory),
            listed: self.running.listed.clone(),
            wants_data: false,
        }
    }
}

/// What is needed to ask all groups, on whichever thread.
struct Asked {
    directory: Arc<Directory>,
    /// The nodes that the engine was started with: all it knows before the cluster has formed.
    listed: Vec<NodeId>,
    /// The node must also have caught up, and have its votes.
    wants_data: bool,
}

impl Asked {
    fn wait_in_thread(self, timeout: Duration) -> impl Future<Output = Result<(), ReadyError>> + Send {
        let (completer, ready) = completion();
        // A thread, as a future that any executor can poll has no clock.
        let thread = std::thread::Builder::new().name("ringraft-ready".to_owned());
        let started = thread.spawn(move || {
            let outcome = self.wait(timeout, &|| completer.is_awaited());
            Completer::complete(completer, outcome);
        });
        if let Err(error) = started {
            tracing::warn!(%error, "no thread to wait on");
        }
        async move { ready.await.unwrap_or(Err(ReadyError::Dead)) }
    }

    fn wait(&self, timeout: Duration, is_awaited: &dyn Fn() -> bool) -> Result<(), ReadyError> {
        let start = Instant::now();
        let mut silent: Vec<GroupId> = self.directory.table().founded_groups().collect();
        loop {
            let table = self.directory.table();
            silent.retain(|group| table.has(*group));
            let mut still_silent = Vec::new();
            for some in silent.chunks(ASKED_AT_ONCE) {
                still_silent.extend(self.ask(some)?);
            }
            silent = still_silent;
            let stopped = |id| Some(ReadyError::Stopped(id, self.directory.groups.stopped(id)?));
            table.groups().skip(1).find_map(stopped).map_or(Ok(()), Err)?;
            let is_over = start.elapsed() >= timeout || !is_awaited();
            if silent.is_empty() {
                match self.wants_data.then(|| self.lack()).flatten() {
                    None => return Ok(()),
                    Some(lack) if is_over => return Err(ReadyError::Behind(lack)),
                    Some(_) if self.directory.is_dead() => return Err(ReadyError::Dead),
                    Some(_) => {}
                }
            } else if is_over {
                let (unreachable, reasons) = (self.unreachable(), EngineStatus::of(&self.directory).waiting);
                return Err(ReadyError::Waiting(Waiting { groups: silent, unreachable, reasons }));
            }
            std::thread::park_timeout(ASK_EVERY);
        }
    }

    /// A sentence about the data or the vote that this node lacks.
    fn lack(&self) -> Option<String> {
        let EngineStatus { node, groups, behind, .. } = EngineStatus::of(&self.directory);
        let table = self.directory.table();
        let voteless = groups
            .iter()
            .filter(|of| table.placing.of(of.group).is_none())
            .find(|of| !of.config.voters.contains(&node) || !of.config.outgoing.is_empty());
        behind.or(voteless.map(|of| format!("this node has no vote in group {} yet", of.group)))
    }

    /// Those of `groups` whose leader does not answer now.
    fn ask(&self, groups: &[GroupId]) -> Result<Vec<GroupId>, ReadyError> {
        let link = NodeLink::new(Arc::clone(&self.directory), ANSWER_WITHIN);
        // With a fallback the call waits until a new cluster has compared its machines, as those of a typed handle do.
        let fallback = || {
            self.directory.machine.has_versions.then(|| Fallback::new(Ok(Control::Serves.encode())).into())
        };
        let call = |id| {
            link.ask_with(id, Kind::Control, Control::Serves.encode(), |call| Call {
                fallback: fallback(),
                ..call
            })
        };
        let has_leader =
            |id: &GroupId| self.directory.groups.get(*id).is_some_and(|facts| facts.leader.is_some());
        let (led, mut silent): (Vec<GroupId>, Vec<GroupId>) = groups.iter().partition(|id| has_leader(id));
        let answers: Vec<_> = led.into_iter().map(|id| (id, call(id))).collect();
        for (id, answer) in answers {
            match answer.wait().ok_or(ReadyError::Dead)? {
                (Outcome::Done, _) => {}
                _ => silent.push(id),
            }
        }
        if self.directory.is_dead() { Err(ReadyError::Dead) } else { Ok(silent) }
    }

    fn unreachable(&self) -> Vec<NodeId> {
        let nodes = self.directory.nodes.all();
        let known = nodes.iter().map(|facts| facts.node).filter(|_| nodes.len() > 1);
        let mut missing: Vec<NodeId> = known.collect();
        if missing.is_empty() {
            missing.clone_from(&self.listed);
        }
        missing.retain(|node| *node != self.directory.node && !self.directory.nodes.is_reachable(*node));
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_names_some_groups_and_all_missing_nodes() {
        let waiting = |groups: u32, unreachable: &[u16]| {
            let groups = (1..=groups).map(GroupId).collect();
            let unreachable = unreachable.iter().copied().map(NodeId).collect();
            ReadyError::Waiting(Waiting { groups, unreachable, reasons: None }).to_string()
        };
        assert_eq!(waiting(2, &[]), "not ready: no leader answers yet for group 1, 2");
        let long = "not ready: no leader answers yet for group 1, 2, 3, 4, 5, 6, 7, 8 and 3 more; no connection with node 2, 3";
        assert_eq!(waiting(11, &[2, 3]), long);
    }
}

//! Busy replicas: those whose state machine is in a paused [task](super::task).
//!
//! A busy replica goes on in Raft: it sends heartbeats, takes entries and votes. It applies nothing else, and as a
//! leader it holds new requests. Each turn begins with a slice of its task. Other groups are served as always.
//!
//! Time that a group spends on long work does not count against its requests: they fail only after a whole deadline
//! without such work. A leader tells the other nodes of its work, for the requests that they have passed on.

use std::time::Duration;

use raft::{GroupId, NodeId, Time};
use runtime::Disk;

use super::{Groups, Output};
use crate::shard::log::ShardLog;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// A task that takes longer than this is logged.
const LOGGED_AFTER: Duration = Duration::from_secs(1);

impl Groups {
    /// Lists a replica whose task has just paused.
    #[inline]
    pub(super) fn note_busy(&mut self, number: usize) {
        if self.replicas[number].is_busy() && !self.busy.contains(&number) {
            runtime::mark!("task.paused");
            self.busy.push_back(number);
        }
    }

    pub(in crate::shard) fn is_any_busy(&self) -> bool {
        !self.busy.is_empty()
    }

    /// Resumes each paused task. They share one slice of time, and take turns in being first.
    /// Returns the bytes of the entries that were applied, if a task has ended.
    pub(in crate::shard) fn resume_tasks<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
    ) -> Option<u64> {
        let mut applied_bytes = None;
        for _ in 0..self.busy.len() {
            let number = self.busy.pop_front().expect("counted above");
            if let Some(bytes) = self.resume_task(turn, number) {
                *applied_bytes.get_or_insert(0) += bytes;
                self.follow_applying(turn, log, peers, number, false);
                self.mark_dirty(number);
            }
            self.note_busy(number);
        }
        self.busy.rotate_left(self.busy.len().min(1));
        applied_bytes
    }

    /// Runs a slice of a replica's task. If that ends it, returns the bytes of the entry that it applied.
    fn resume_task(&mut self, turn: &mut Turn, number: usize) -> Option<u64> {
        if !self.worked.contains(&number) {
            self.worked.push(number);
        }
        let replica = &mut self.replicas[number];
        let task = replica.task.as_mut().expect("a busy replica has a task");
        if !replica.raft.is_leader() {
            task.kill_script(); // the next leader runs it
        }
        let (doing, since) = (task.doing, *task.since.get_or_insert(turn.now));
        turn.health().does(doing);
        let ended = task.resume(turn.answers.lookups());
        let now = turn.read_clock();
        replica.be_patient(now, turn);
        let (worker, ended) = ended?;
        let took = now.saturating_sub(since);
        if took >= LOGGED_AFTER {
            tracing::warn!(?took, "{doing} took long, and the group's other requests waited");
        }
        let before = replica.unflushed.bytes();
        if replica.take_back(worker) {
            replica.end_task(ended, &mut turn.answers);
        }
        let bytes = replica.measure_memtable() - before;
        if bytes > 0 {
            replica.unflushed.add_work(took);
        }
        replica.has_resumed = true;
        if replica.needs_blocks {
            self.outputs.push_back(Output::NeedsBlocks(number));
        }
        Some(bytes)
    }

    /// Counts a flush as long work of the leaders whose committed entries wait for it.
    pub(in crate::shard) fn wait_for_flush(&mut self, turn: &Turn) {
        for (number, replica) in self.replicas.iter_mut().enumerate() {
            let waits = replica.raft.is_leader() && replica.raft.applied_index() < replica.raft.committed();
            if waits && !self.worked.contains(&number) && !runtime::mutant!("flush.counts_against_deadline") {
                replica.be_patient(turn.now, turn);
                self.worked.push(number);
            }
        }
    }

    /// Tells the other nodes of the long work that this shard's leaders have done since the last call.
    pub(in crate::shard) fn tell_of_work(&mut self, now: Time, peers: &mut Peers) {
        for number in self.worked.drain(..) {
            let replica = &self.replicas[number];
            let followers = replica.raft.status().followers;
            let nodes: Vec<NodeId> = followers.iter().map(|follower| follower.node).collect();
            if replica.raft.is_leader() && !runtime::mutant!("task.not_told") {
                peers.tell_busy(now, replica.group, &nodes);
            }
        }
    }

    /// The leader of `group`, on another node, does long work.
    pub(in crate::shard) fn take_busy_leader(&mut self, turn: &Turn, group: GroupId) {
        if let Some(number) = self.number_of(group) {
            self.replicas[number].be_patient(turn.now, turn);
        }
    }

    /// Ends the scripts that run on this shard, and counts them.
    pub(in crate::shard) fn kill_scripts(&mut self) -> u64 {
        let Groups { busy, replicas, .. } = self;
        let kill = |number: &usize| replicas[*number].task.as_mut().is_some_and(|task| task.kill_script());
        busy.iter().map(kill).map(u64::from).sum()
    }
}

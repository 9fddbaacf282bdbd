//! Busy replicas: those whose state machine is in a paused task.
//!
//! A busy replica goes on in Raft: it sends heartbeats, takes entries and votes. It applies nothing else, and as a
//! leader it holds new requests, but for reads that pass a long read. Each turn begins with a slice of its task. Other groups are served as always.
//!
//! Time that a group spends on long work does not count against its requests: they fail only after a whole deadline
//! without such work. A leader tells the other nodes of its work, for the requests that they have forwarded.

use raft::{GroupId, NodeId, Time};
use runtime::Disk;
use smallvec::SmallVec;

use super::Applier;
use crate::shard::groups::Output;
use crate::shard::groups::router::Cause;

impl<D: Disk> Applier<'_, D> {
    /// Resumes each paused task. They share one slice of time, and take turns in being first.
    /// Returns the bytes of the entries that were applied, if a task has ended.
    pub(crate) fn resume_tasks(&mut self) -> Option<u64> {
        let (mut applied_bytes, mut ended) = (None, SmallVec::<usize, 4>::new());
        for _ in 0..self.groups.busy.len() {
            let number = self.groups.busy.pop_front().expect("counted above");
            if let Some(bytes) = self.resume_task(number) {
                *applied_bytes.get_or_insert(0) += bytes;
                if !self.groups[number].holding().is_retired() {
                    self.follow_applying(number, false);
                }
                self.groups.mark_dirty(number);
                ended.push(number);
            }
            self.groups.note_busy(number);
        }
        self.groups.busy.rotate_left(self.groups.busy.len().min(1));
        // These apply last, and take turns in being first among themselves, since the first can use up the slice.
        if !ended.is_empty() && !runtime::mutant!("task.first_stays_first") {
            ended.rotate_left(1);
        }
        for number in ended {
            self.groups.dirty.move_to_end(number);
        }
        runtime::mutant!("task.lease_checked_late" => return applied_bytes);
        // The rest of the turn may depose a leader or apply entries, and an answer could not be taken back then.
        self.check_leases();
        applied_bytes
    }

    /// Joins the rounds that wait for nothing. Returns the bytes of their entries, if a round has ended.
    pub(crate) fn join_rounds(&mut self) -> Option<u64> {
        let mut applied_bytes = None;
        while let Some(number) =
            self.groups.in_rounds.iter().copied().find(|number| self.groups[*number].can_join())
        {
            let replica = &mut self.groups.replicas[number];
            let before = replica.unflushed().bytes();
            replica.join(self.turn);
            if replica.needs_blocks() {
                self.groups.outputs.push_back(Output::NeedsBlocks(number));
            } else if !replica.is_busy() {
                *applied_bytes.get_or_insert(0) += replica.measure_memtable() - before;
                if !replica.holding().is_retired() {
                    replica.note_progress(&mut self.groups.hosted[replica.group()].router, self.turn);
                    self.follow_applying(number, false);
                    self.offer_eviction(std::iter::once(number));
                }
                self.groups.mark_dirty(number);
            }
            self.groups.note_busy(number);
        }
        applied_bytes
    }

    /// Runs a slice of a replica's task. If that ends it, returns the bytes of the entry that it applied.
    fn resume_task(&mut self, number: usize) -> Option<u64> {
        let (bytes, now) = self.groups.replicas[number].resume_task(self.turn);
        self.note_work(number, now);
        if bytes.is_some() && self.groups[number].needs_blocks() {
            self.groups.outputs.push_back(Output::NeedsBlocks(number));
        }
        bytes
    }

    /// Notes that a replica does long work at `now`, in a task or in a share of its round.
    pub(crate) fn note_work(&mut self, number: usize, now: Time) {
        if !self.groups.worked.contains(&number) {
            self.groups.worked.push(number);
        }
        if let Some(group) = self.groups.hosted.get_mut(self.groups.replicas[number].group()) {
            group.router.note_work(now, self.turn);
        }
    }

    /// Counts a flush as long work of the leaders whose committed entries or slowed writers wait for it.
    pub(crate) fn wait_for_flush(&mut self) {
        for (number, replica) in self.groups.replicas.iter_mut().enumerate() {
            let waits = replica.leads()
                && (replica.raft().applied_index() < replica.raft().committed()
                    || self.groups.hosted[replica.group()].router.cause() == Cause::Slowed);
            if waits
                && !self.groups.worked.contains(&number)
                && !runtime::mutant!("flush.counts_against_deadline")
            {
                self.groups.hosted[replica.group()].router.note_work(self.turn.now, self.turn);
                self.groups.worked.push(number);
            }
        }
    }

    /// Has requests wait while this shard's disk does not answer. Finding that out and electing another leader outlasts a deadline.
    pub(crate) fn wait_for_successors(&mut self) {
        for group in &self.groups.absent {
            self.groups.hosted[*group].router.note_progress(self.turn);
        }
        for number in self.groups.numbers() {
            let replica = &mut self.groups.replicas[number];
            if !replica.raft().is_alone() {
                self.groups.hosted[replica.group()].router.note_progress(self.turn);
                if replica.raft().leader().is_none_or(|leader| leader == self.turn.node()) {
                    self.tell_busy(number);
                }
            }
        }
    }

    /// Tells the other nodes of the long work that this shard's leaders have done since the last call.
    pub(crate) fn tell_of_work(&mut self) {
        for number in std::mem::take(&mut self.groups.worked) {
            if self.groups.replicas[number].raft().is_leader() && !runtime::mutant!("task.not_told") {
                self.tell_busy(number);
            }
        }
    }

    /// Has the other nodes' requests for a group wait.
    fn tell_busy(&mut self, number: usize) {
        let all = self.turn.directory.nodes.all();
        let others: Vec<NodeId> =
            all.iter().map(|facts| facts.node).filter(|node| *node != self.turn.node()).collect();
        self.peers.tell_busy(self.turn.now, self.groups.replicas[number].group(), &others);
    }

    /// The leader of `group`, on another node, does long work.
    pub(crate) fn handle_busy_leader(&mut self, group: GroupId) {
        if let Some(group) = self.groups.hosted.get_mut(group) {
            group.router.note_work(self.turn.now, self.turn);
        }
    }
}

//! Groups that have stopped on this node: their machine met a command that it does not know, or panicked.
//!
//! Such a replica is as good as any other but for its state: it holds the log, votes and acknowledges, so that its group goes on. It
//! lets others lead, and applies again from its snapshot on after the next start, maybe of a version that gets past the entry. A
//! leader's newer snapshot heals it, too.

use raft::Index;
use runtime::Disk;
use snapshot::SnapshotError;

use super::Shard;
use super::replica::Replica;
use super::request::{Encode, Kind, Outcome, RequestHead};

impl Replica {
    /// Whether the group has stopped on this node.
    pub(super) fn has_stopped(&self) -> bool {
        self.machine.stop().is_some()
    }

    /// Whether the machine, which leads, knows a command: what it does not, no replica need ever see.
    pub(super) fn knows(&self, command: &dyn Encode) -> bool {
        let knows = |bytes| self.machine.look(|machine| machine.knows(bytes)) == Some(true);
        command.foreign().is_none_or(knows)
    }
}

impl<D: Disk> Shard<D> {
    /// Says once that a group has stopped here, and lets its waiters go; or that it goes on.
    pub(super) fn tell_if_stopped(&mut self, number: usize) {
        let replica = &mut self.replicas[number];
        let stop = replica.machine.stop();
        if stop.is_some() == replica.is_stop_told {
            return self.hand_stopped_over(number);
        }
        let (group, entry) = (replica.group, stop.and_then(|stop| stop.entry));
        let told = stop.map(|stop| {
            let at = stop.entry.map(|entry| format!("at entry {entry}: ")).unwrap_or_default();
            format!("{at}{}", stop.reason)
        });
        match &told {
            Some(reason) => {
                runtime::mark!("group.stopped");
                tracing::error!(
                    %group, %reason,
                    "the group has stopped on this node, and all others go on; start a version that applies the entry"
                );
            }
            None => tracing::info!(%group, "goes on, from a snapshot of its leader"),
        }
        replica.is_stop_told = told.is_some();
        replica.raft.set_aside(self.now, told.is_some());
        replica.is_cold = false;
        replica.loaded.clear();
        // Their entries are in the log, and others may apply them.
        let answers = &mut self.answers;
        replica.waiters.drop_to(Index(u64::MAX), |waiter| answers.fail(waiter, Outcome::Unknown));
        match entry {
            Some(entry) => self.hold_entry(number, entry),
            None => self.directory.take_stop_back(group, self.settings.boot),
        }
        self.directory.publish_stop(group, told);
        self.hand_stopped_over(number);
    }

    /// A machine does not take a part of a snapshot file that is whole. The file stays for a version that does.
    pub(super) fn stop_for_file(&mut self, error: &SnapshotError) {
        let folder = &self.saves.folder;
        let is_of = |group| {
            let runs = folder.manifest(group).into_iter().flat_map(|manifest| manifest.runs);
            runs.into_iter().any(|run| Some(&*folder.path(run.name)) == error.path())
        };
        if let Some(number) = self.replicas.iter().position(|replica| is_of(replica.group)) {
            self.replicas[number].machine.stops(None, &error.to_string());
            self.mark_dirty(number);
        }
    }

    /// A group that has stopped here is led by another, if there is one that serves it.
    fn hand_stopped_over(&mut self, number: usize) {
        let replica = &self.replicas[number];
        if !replica.raft.is_leader() || !replica.has_stopped() {
            return;
        }
        let status = replica.raft.status();
        let heir = self.heir(replica.group, &status.followers);
        if let Some((true, to)) = heir.filter(|_| status.transfer.is_none()) {
            tracing::info!(group = %replica.group, %to, "handing over, as the group has stopped here");
            let _refused = self.replicas[number].raft.transfer(self.now, to);
            self.mark_dirty(number);
        }
    }

    /// Takes requests for a group that has stopped here and is led here, in their order, and says how many. Those that another node may
    /// serve wait for it to lead; if there is none they are refused.
    pub(super) fn lead_stopped<'a>(
        &mut self,
        number: usize,
        requests: impl Iterator<Item = (RequestHead, &'a dyn Encode)>,
    ) -> usize {
        let replica = &self.replicas[number];
        let may_serve = |of: &raft::FollowerStatus| {
            let link = self.links.for_group(of.node, replica.group);
            // Who was not heard in this term has not said that it cannot.
            let may = of.stands || of.state == raft::FollowerState::Probe;
            !of.learner && may && link.is_some_and(|link| self.links.is_up(link))
        };
        let another_may = replica.raft.status().followers.iter().any(may_serve);
        let mut count = 0;
        for (head, body) in requests {
            match head.kind {
                Kind::Control => self.control(number, head, body),
                _ if another_may => return count,
                _ => self.answers.fail(head.reply_to, Outcome::Stopped),
            }
            count += 1;
        }
        count
    }
}

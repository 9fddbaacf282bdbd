//! The end of a life: faults end, and then everything must come right by itself, without new writes.

use ringraft::Redirect;
use ringraft::simulation::Node;
use testkit::disk::SimDisk;

use super::machine::Process;
use super::operator::Errand;
use super::world::{Happening, World};
use crate::core_sim::violation::require;
use crate::spanning::FILLED_BYTES;

/// Within this a healed cluster serves again, all requests are answered, and all replicas are alike.
const CALM_US: u64 = 60_000_000;
/// One piece of a staged request commits within this, on the slowest links.
const PIECE_US: u64 = 100_000;
/// Without a block cache a key takes about this many reads of the disk in a row, and keys take turns.
const UNCACHED_KEY_READS: u64 = 4;
/// The blocks of an entry then evict each other, so it takes all of its 16 attempts.
const UNCACHED_ENTRY_READS: u64 = 16 * UNCACHED_KEY_READS;
/// A life beyond the fault atlas goes on for so long without faults.
const BEYOND_US: u64 = 10_000_000;
/// All states are saved within this.
const SAVES_US: u64 = 5_000_000;
/// A file that was in use when a compaction replaced it is deleted within this.
const COLLECTED_US: u64 = 2_500_000;
/// How often the end of a life waits for that.
const COLLECTIONS_MAX: u32 = 4;
/// Between two looks.
const LOOK_US: u64 = 500_000;

type Running = Node<SimDisk>;

impl World {
    /// Ends all faults and sees to it that the cluster comes right.
    pub fn calm_down(&mut self) {
        self.say(|| "faults end".into());
        self.profile.life_us = self.now_us;
        self.weather.clear();
        for machine in 0..self.machines.len() {
            self.heal_disks(machine);
            self.rename(machine);
            self.disarm(machine);
            self.machines[machine].paused_until = self.now_us;
            self.resume(machine);
            if matches!(self.machines[machine].process, Process::Down) && self.machines[machine].starts > 0 {
                self.plan(0, Happening::Start { machine });
            }
        }
        self.update_all();
        self.profile.links.mangled_per_mille = 0;
        self.clients.rest();
        if self.profile.is_beyond {
            // Halt, never lie: what still answers is judged, and nobody has to.
            self.run_until(self.now_us + BEYOND_US);
            return self.check_end();
        }
        self.wait_for_rest("the last fault");
        let running: Vec<usize> = (0..self.machines.len())
            .filter(|at| matches!(self.machines[*at].process, Process::Up(_)))
            .collect();
        match self.profile.redirect {
            Redirect::Proxy => self.clients.read_back(&running),
            Redirect::Moved => self.clients.read_back(&running[..1]),
        }
        self.begin_clients();
        self.end_typed();
        self.end_spanning();
        self.wait_for_rest("the last reads began");
        // States are compared as they are saved.
        for machine in running {
            self.save_all(machine);
        }
        self.run_until(self.now_us + SAVES_US);
        self.wait_for_rest("the saves"); // a leadership may be on its way to the preferred node
        // A merge or a compaction may have ended this instant, and left a question on a link or a file. What leaks is there later, too.
        // A further group or compaction may end during that wait, and what it leaves then gets the same time.
        let mut waited_at = None;
        for _ in 0..COLLECTIONS_MAX {
            let version =
                self.machines.iter_mut().filter_map(|machine| Some(machine.running()?.table().version)).max();
            let look = (version, self.leftovers());
            if look.1.is_empty() || waited_at.as_ref() == Some(&look) {
                break;
            }
            self.say(|| format!("waits for {:?} to go", look.1));
            waited_at = Some(look);
            self.run_until(self.now_us + COLLECTED_US);
            self.wait_for_rest("the last requests");
        }
        self.check_end();
    }

    /// Whether a queue of a running node, of those whose names `counts` accepts, is not empty.
    fn has_leftovers(&mut self, counts: impl Fn(&str) -> bool) -> bool {
        self.leftovers().iter().any(|(_, what, _)| counts(what))
    }

    /// The queues of the running nodes that are not empty, each with its machine and its length.
    fn leftovers(&mut self) -> Vec<(usize, &'static str, usize)> {
        let mut all = Vec::new();
        for (machine, node) in
            self.machines.iter_mut().enumerate().filter_map(|(at, own)| Some((at, own.running()?)))
        {
            let left = (0..node.shards()).flat_map(|shard| node.leftovers(shard));
            all.extend(left.filter(|(_, count)| *count > 0).map(|(what, count)| (machine, what, count)));
        }
        all
    }

    /// The time that nodes without a block cache need for the entries that they have not applied yet, for a program's open calls,
    /// and for the last reads.
    fn uncached_us(&mut self) -> u64 {
        if self.profile.mapped_bytes_max > 0 {
            return 0;
        }
        let groups = (1..=self.profile.groups).map(raft::GroupId);
        let unapplied = |node: &mut Running| -> u64 {
            let places = (0..node.shards()).flat_map(|shard| groups.clone().map(move |group| (shard, group)));
            let rafts = places.filter_map(|(shard, group)| node.raft(shard, group));
            rafts.map(|raft| raft.last().0.saturating_sub(raft.applied_index().0)).sum()
        };
        let entries = self.machines.iter_mut().filter_map(|machine| machine.running()).map(unapplied).max();
        let entries = entries.unwrap_or(0) + self.embedder.open_calls();
        let reads = entries * UNCACHED_ENTRY_READS + self.clients.keys_to_read() * UNCACHED_KEY_READS;
        reads * self.profile.timing.read_us
    }

    /// The bytes that the open transactions of a spanning life may still write. Each may fill a list, and they take turns.
    fn filled_bytes(&mut self) -> usize {
        if self.profile.spanning_clients == 0 {
            return 0;
        }
        let open = self.leftovers().into_iter().filter(|(_, what, _)| *what == "transactions");
        open.map(|(.., count)| count * FILLED_BYTES).sum()
    }

    fn wait_for_rest(&mut self, after: &str) {
        // A request in thousands of tiny pieces can be on its way long after its client has given up.
        let pieces = (self.typed.longest_bytes + self.filled_bytes()) / self.profile.entry_bytes_max;
        let (began_us, calm_us) = (self.now_us, CALM_US + pieces as u64 * PIECE_US + self.uncached_us());
        let until_us = began_us + calm_us;
        while let Some(why) = self.unrest() {
            let left = if self.now_us < until_us { Vec::new() } else { self.leftovers() };
            let seconds = calm_us / 1_000_000;
            require!(
                self.now_us < until_us,
                "liveness",
                "{seconds} s after {after}: {why}; the nodes keep {left:?}"
            );
            self.update_all();
            self.run_until(self.now_us + LOOK_US);
            self.replace_ended();
            if self.now_us > began_us + CALM_US / 2 && self.operator.is_idle() {
                self.add_forgotten();
            }
        }
    }

    /// Nodes that ended by themselves come back with empty disks.
    fn replace_ended(&mut self) {
        for machine in 0..self.machines.len() {
            if self.needs_replacement(machine) {
                self.replace_node(machine);
            }
        }
    }

    /// A node that was removed before it had joined does not hear of it, and waits for ever: it is added once more.
    fn add_forgotten(&mut self) {
        for machine in 0..self.machines.len() {
            let node = self.machines[machine].node;
            let waits =
                |running: &mut Running| running.is_ready() && running.raft(0, raft::GroupId(0)).is_none();
            if self.machines[machine].running().is_some_and(waits) {
                self.order([Errand::Add { node, machine }]);
            }
        }
    }

    /// What is not yet as it must be in the end.
    fn unrest(&mut self) -> Option<String> {
        if !self.operator.is_idle() {
            let directory = self.group_unrest(raft::GroupId(0));
            let errands: Vec<_> = self.operator.errands().collect();
            return Some(format!("the operator waits: {errands:?}, {directory:?}"));
        }
        if !self.clients.are_idle() || !self.spanning.is_idle() {
            return Some("clients wait for answers".into());
        }
        // The client of a transaction may have hung up long ago.
        if self.has_leftovers(|what| what.starts_with("transactions")) {
            return Some("transactions go on".into());
        }
        // A new leader may send one to a follower whose answer it has not yet seen.
        if self.has_leftovers(|what| what == "snapshots sent") {
            return Some("a snapshot is being sent".into());
        }
        if let Some(request) = self.typed.awaited() {
            return Some(format!("a client waits for the answer to {request}"));
        }
        if !self.backups.are_idle() {
            return Some("a backup is being taken".into());
        }
        if self.awaits_starts() {
            return Some("a machine is to be started".into());
        }
        self.groups()
            .into_iter()
            .find_map(|group| self.group_unrest(group))
            .or_else(|| self.table_unrest())
            .or_else(|| self.balance_unrest())
            .or_else(|| self.placing_unrest())
    }

    /// What is wrong with a group: it must have one leader, whom all follow, and the same applied entries everywhere.
    fn group_unrest(&mut self, group: raft::GroupId) -> Option<String> {
        let (mut leaders, mut followers, mut cursors) = (Vec::new(), Vec::new(), Vec::new());
        let holders = Vec::from_iter((0..self.machines.len()).map(|machine| self.is_holder(machine, group)));
        let mut guests = Vec::new();
        for (at, machine) in self.machines.iter_mut().enumerate() {
            let (node, starts) = (machine.node, machine.starts);
            let Some(running) = machine.running() else {
                if starts > 0 && self.operator.is_idle() {
                    return Some(format!("no node runs on machine {at}"));
                }
                continue;
            };
            let replica = (0..running.shards()).find_map(|shard| running.raft(shard, group));
            if !holders[at] && replica.is_some() {
                return Some(format!("machine {at} still has a replica of {group}"));
            } else if !holders[at] {
                guests.push(running.leader(group));
                continue;
            }
            let Some(replica) = replica else {
                if self.operator.is_idle() {
                    return Some(format!("machine {at} has no replica of {group}"));
                }
                continue;
            };
            if replica.is_leader() {
                leaders.push((node, replica.status()));
            } else if !self.operator.is_idle() {
                followers.push((node, replica.config()));
            }
            cursors.push((at, replica.leader(), replica.applied_index(), replica.last(), replica.standing()));
        }
        let first = cursors.first()?;
        let alike = guests.iter().all(|leader| *leader == first.1)
            && cursors.iter().all(|cursor| {
                (cursor.1, cursor.2) == (first.1, first.2)
                    && cursor.1.is_some()
                    && cursor.2 == cursor.3
                    && cursor.4 == raft::Standing::Normal
            });
        (leaders.len() != 1 || !alike).then(|| {
            format!("group {group}: leaders {leaders:?}, {followers:?}, {cursors:?}, at guests {guests:?}")
        })
    }
}

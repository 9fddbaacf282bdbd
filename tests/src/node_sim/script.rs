//! Scripted tests: a cluster to which only happens what a script says.
//!
//! `machine` counts from 0, its node from 1. Whatever a script waits for must come about within half a minute of simulated time.

use raft::{GroupId, Index};
use ringraft::Level;
use ringraft::kv::Command;
use testkit::client::{Value, read_reply};

use super::machine::{Process, StopEnd};
use super::operator::Errand;
use super::profile::{Links, Profile};
use super::versions::Version;
use super::world::{Happening, World};
use crate::core_sim::trace::Trace;
use crate::core_sim::violation::violated;
use crate::history::{Outcome, Request};

/// The group that all keys of a script are in.
pub const GROUP: GroupId = GroupId(1);
/// What is waited for comes within this.
const WAIT_US: u64 = 30_000_000;
/// Between two looks.
const LOOK_US: u64 = 20_000;
/// Nobody answers within this: well over a request's deadline.
const SILENCE_US: u64 = 4_000_000;

/// A cluster and its script.
pub struct Script {
    pub(super) world: World,
}

impl Script {
    /// A cluster of so many nodes and one group, on links that `random` draws; `change` adjusts what it is like.
    pub fn begin(
        mut random: fastrand::Rng,
        trace: Trace,
        nodes: u16,
        change: impl FnOnce(&mut Profile),
    ) -> Script {
        let mut profile = Profile::plain(nodes);
        (profile.groups, profile.clients) = (1, 0);
        profile.links = Links {
            delay_us: random.u64(50..2_000),
            jitter_us: random.u64(0..3_000),
            lost_per_mille: random.u16(0..20),
            split_per_mille: random.u16(0..50),
            mangled_per_mille: 0,
        };
        change(&mut profile);
        let mut world = World::new(random, profile, trace);
        world.operator.is_scripted = true;
        world.begin();
        let mut script = Script { world };
        let nodes = usize::from(nodes);
        script.wait("every node to follow one leader", |script| {
            let leader = script.leader();
            leader.is_some() && (0..nodes).all(|machine| script.follows(machine) == leader)
        });
        script
    }

    /// Lets time pass until `is_so`.
    pub fn wait(&mut self, what: &str, mut is_so: impl FnMut(&mut Script) -> bool) {
        let until_us = self.world.now_us + WAIT_US;
        while !is_so(self) {
            if self.world.now_us >= until_us {
                violated("script", format!("waited for {what} in vain: {}", self.look()));
            }
            self.world.run_until(self.world.now_us + LOOK_US);
        }
    }

    /// `machine` hears all others but `prompt` so late.
    pub fn hear_late(&mut self, machine: usize, prompt: usize, late_us: u64) {
        self.world.weather.slow(|from, to| if to == machine && from != prompt { late_us } else { 0 });
    }

    /// The script's own claim.
    pub fn claim(&mut self, holds: bool, what: &str) {
        if !holds {
            violated("script", format!("{what}: {}", self.look()));
        }
    }

    fn look(&mut self) -> String {
        let machines = 0..self.world.machines.len();
        let told = machines.map(|machine| {
            let node = self.world.machines[machine].running();
            let raft = node.and_then(|node| node.raft(0, GROUP).map(|raft| (raft.status(), raft.config())));
            format!("\n  machine {machine}: {raft:?}")
        });
        told.collect()
    }

    /// Sends one command through a machine. None if it is not answered in time, or by a machine that cannot.
    pub fn ask(&mut self, machine: usize, line: &str) -> Option<Value> {
        let operator = &mut self.world.operator;
        (operator.through, operator.answer) = (Some(machine), None);
        self.world.order([Errand::Tell(line.to_owned())]);
        let until_us = self.world.now_us + SILENCE_US;
        self.world.run_while(until_us, |world| world.operator.answer.is_none() && !world.operator.is_idle());
        self.world.give_up_errands();
        let operator = &mut self.world.operator;
        operator.through = None;
        operator.answer.take().filter(|answer| {
            !matches!(answer.error_code(), Some("CLUSTERDOWN" | "TIMEOUT" | "TRYAGAIN" | "MOVED"))
        })
    }

    /// Sends one command without the operator's pauses.
    pub fn ask_at_once(&mut self, machine: usize, line: &str) -> Option<Value> {
        self.world.caller_calls(super::machine::client_address(machine, 0));
        self.world.caller_asks(format!("{line}\r\n").into_bytes());
        self.world.run_while(self.world.now_us + SILENCE_US, |world| world.caller.replies.is_empty());
        self.world.caller_hangs_up();
        self.world.caller.replies.pop()
    }

    /// Sends commands in one write, and waits for all of their replies, errors too.
    pub fn pipeline(&mut self, machine: usize, lines: &[String]) -> Vec<Value> {
        self.send(machine, lines);
        self.replies(lines.len())
    }

    /// Sends commands in one write, on a new connection.
    pub fn send(&mut self, machine: usize, lines: &[String]) {
        self.world.caller_calls(super::machine::client_address(machine, 0));
        self.world.caller_asks(format!("{}\r\n", lines.join("\r\n")).into_bytes());
    }

    /// Sends more commands on that connection once it has `count` replies, which are returned.
    pub fn send_more(&mut self, count: usize, lines: &[String]) -> Vec<Value> {
        self.world.run_while(self.world.now_us + WAIT_US, |world| world.caller.replies.len() < count);
        let replies = std::mem::take(&mut self.world.caller.replies);
        self.world.caller_asks(format!("{}\r\n", lines.join("\r\n")).into_bytes());
        replies
    }

    /// Whether that connection is still open.
    pub fn is_connected(&self) -> bool {
        self.world.caller.is_connected()
    }

    /// Whether that connection has had a reply.
    pub fn has_reply(&self) -> bool {
        !self.world.caller.replies.is_empty()
    }

    /// Waits for `count` replies on that connection, and closes it.
    pub fn replies(&mut self, count: usize) -> Vec<Value> {
        self.world.run_while(self.world.now_us + WAIT_US, |world| world.caller.replies.len() < count);
        self.world.caller_hangs_up();
        std::mem::take(&mut self.world.caller.replies)
    }

    /// The simulated time, in microseconds.
    pub fn now_us(&self) -> u64 {
        self.world.now_us
    }

    /// The highest term of the group on any machine.
    pub fn term(&mut self) -> Option<raft::Term> {
        let machines = self.world.machines.iter_mut();
        machines.filter_map(|machine| Some(machine.running()?.raft(0, GROUP)?.term())).max()
    }

    /// Sends a blocking command through a machine, and gives it the time to take its place.
    pub fn block(&mut self, machine: usize, line: &str) {
        self.send_aside(machine, line);
        self.pass(SILENCE_US);
    }

    /// Sends a command on a connection of its own, which stays open and is not read.
    pub fn send_aside(&mut self, machine: usize, line: &str) {
        self.world.caller_leaves_asked(super::machine::client_address(machine, 0), line);
    }

    /// The clients of the profile begin.
    pub fn begin_clients(&mut self) {
        self.world.begin_clients();
    }

    /// SIGTERM to a machine's node, to which nothing else happens: done when it has stopped and is up again.
    pub fn stop(&mut self, machine: usize) {
        let starts = self.world.machines[machine].starts;
        self.world.stop_as(machine, StopEnd::Whole);
        self.wait(&format!("machine {machine} to stop and start"), |script| {
            let here = &script.world.machines[machine];
            here.starts > starts && here.listens()
        });
    }

    /// The clients ask for nothing new, and whatever was applied for them must have been acknowledged. How many writes were not.
    pub fn claim_applied_is_acknowledged(&mut self) -> usize {
        self.world.clients.rest();
        self.wait("all answers", |script| script.world.clients.are_idle());
        let leader = self.leader().unwrap_or_default();
        let operations = self.world.clients.operations.iter();
        let unknown = operations.filter(|operation| {
            matches!(operation.request, Request::Set(_)) && operation.outcome == Outcome::Unknown
        });
        // Those that are written once.
        let keys: Vec<_> =
            unknown.map(|operation| operation.key.clone()).filter(|key| key[0] == b'w').collect();
        for key in &keys {
            let key = String::from_utf8_lossy(key);
            let is_there = self.holds(leader, &key).is_some();
            self.claim(!is_there, &format!("{key} was written, and its client was not told"));
        }
        keys.len()
    }

    /// Writes through a machine, until it is acknowledged.
    pub fn put(&mut self, machine: usize, key: &str, value: &str) {
        self.until_done(machine, &format!("SET {key} {value}"));
    }

    /// Deletes through a machine, until it is acknowledged.
    pub fn delete(&mut self, machine: usize, key: &str) {
        self.until_done(machine, &format!("DEL {key}"));
    }

    /// Asks until somebody answers without an error.
    pub fn until_done(&mut self, machine: usize, line: &str) {
        let until_us = self.world.now_us + WAIT_US;
        while self.ask(machine, line).is_none_or(|answer| answer.error_code().is_some()) {
            let is_over = self.world.now_us >= until_us;
            self.claim(!is_over, &format!("{line} through machine {machine} is not done"));
        }
    }

    /// Reads through a machine again and again, for so long.
    pub fn load(&mut self, machine: usize, for_us: u64) {
        let until_us = self.world.now_us + for_us;
        while self.world.now_us < until_us {
            let _unanswered = self.ask(machine, "GET loaded");
        }
    }

    /// Reads through a machine; none if it is not answered.
    pub fn get(&mut self, machine: usize, key: &str) -> Option<Option<String>> {
        text(self.ask(machine, &format!("GET {key}"))?)
    }

    /// What the replica on a machine has under a key, asked past the cluster.
    pub fn holds(&mut self, machine: usize, key: &str) -> Option<String> {
        let replica = self.world.machines[machine].running()?.machine(0, GROUP)?;
        let mut reply = Vec::new();
        replica.query(&Command::Get { key: key.as_bytes() }.to_vec(), true, &mut reply);
        text(read_reply(&mut reply.as_slice()).expect("a machine answers in RESP")).flatten()
    }

    /// The bytes in the memtable of a machine's replica, and whether it has maintenance left.
    pub fn memtable(&mut self, machine: usize) -> Option<(u64, bool)> {
        let replica = self.world.machines[machine].running()?.machine(0, GROUP)?;
        Some((replica.memtable_bytes(), replica.maintenance_left() != snapshot::Maintenance::Done))
    }

    /// Waits until the replica on a machine has `value` under a key, or nothing.
    pub fn wait_holds(&mut self, machine: usize, key: &str, value: Option<&str>) {
        self.wait(&format!("{key} = {value:?} on machine {machine}"), |script| {
            script.holds(machine, key).as_deref() == value
        });
    }

    /// The machine that leads, if exactly one says so.
    pub fn leader(&mut self) -> Option<usize> {
        self.leader_of(GROUP)
    }

    pub(super) fn leader_of(&mut self, group: GroupId) -> Option<usize> {
        let all = self.world.machines.iter_mut().enumerate();
        let mut leaders = all.filter_map(|(at, machine)| {
            let raft = machine.running().and_then(|node| node.raft(0, group));
            raft.is_some_and(raft::Raft::is_leader).then_some(at)
        });
        let leader = leaders.next();
        leader.filter(|_| leaders.next().is_none())
    }

    /// The machine whose node a replica takes for the leader.
    fn follows(&mut self, machine: usize) -> Option<usize> {
        let node = self.world.machines[machine].running()?;
        let leader = node.raft(0, GROUP).map_or_else(|| node.leader(GROUP), raft::Raft::leader)?;
        self.world.machines.iter().position(|machine| machine.node == leader.0)
    }

    /// Whether a machine leads group 0.
    pub fn leads_members(&mut self, machine: usize) -> bool {
        let node = self.world.machines[machine].running();
        node.and_then(|node| node.raft(0, raft::GroupId(0))).is_some_and(raft::Raft::is_leader)
    }

    /// Where the log of a replica begins, after what its snapshot holds, and what it has applied.
    pub fn log(&mut self, machine: usize) -> (Index, Index) {
        let node = self.world.machines[machine].running();
        let raft = node.and_then(|node| node.raft(0, GROUP));
        raft.map_or((Index(0), Index(0)), |raft| (raft.compacted().index, raft.applied_index()))
    }

    /// Whether a machine has applied all that the leaders of all groups have committed.
    fn has_all(&mut self, machine: usize) -> bool {
        (1..=self.world.profile.groups).map(GroupId).all(|group| {
            let nodes = self.world.machines.iter_mut().map(|machine| machine.running()?.raft(0, group));
            let rafts: Vec<_> = nodes.collect();
            let leader = rafts.iter().flatten().find(|raft| raft.is_leader());
            leader.zip(rafts[machine]).is_some_and(|(leader, own)| own.applied_index() >= leader.committed())
        })
    }

    /// Lets time pass until a machine has all that there is in any group: how long that took.
    pub fn wait_has_all(&mut self, machine: usize) -> u64 {
        let began_us = self.world.now_us;
        self.wait(&format!("machine {machine} to have all"), |script| script.has_all(machine));
        self.world.now_us - began_us
    }

    /// The true time since the world began.
    pub fn world_ms(&self) -> i64 {
        (self.world.now_us / 1000).cast_signed()
    }

    /// What the wall clock of the last machine shows, which is a good one.
    pub fn wall_ms(&self) -> i64 {
        self.world.machines.last().expect("a machine").wall.read_us(self.world.now_us).cast_signed() / 1000
    }

    /// All wall clocks step at once.
    pub fn step_wall_clocks(&mut self, by_ms: i64) {
        self.world.step_wall_clocks(by_ms);
    }

    /// Lets so much time pass.
    pub fn pass(&mut self, for_us: u64) {
        self.world.run_until(self.world.now_us + for_us);
    }

    /// No write to a machine's log that begins from now on ends before `for_us` are over.
    pub fn slow_log(&mut self, machine: usize, for_us: u64) {
        for disk in &self.world.machines[machine].disks {
            disk.freeze_logs_until(self.world.now_us + for_us);
        }
    }

    /// The disk of a machine's first shard.
    pub fn disk(&self, machine: usize) -> &testkit::disk::SimDisk {
        &self.world.machines[machine].disks[0]
    }

    /// The same for a script that damages it: the node may end and lose data from now on.
    pub fn damaged_disk(&mut self, machine: usize) -> testkit::disk::SimDisk {
        let here = &mut self.world.machines[machine];
        (here.is_damaged, here.was_damaged, here.damaged_at_us) = (true, true, self.world.now_us);
        here.disks[0].clone()
    }

    /// Has a machine save what it has applied, if it has not yet.
    pub fn save(&mut self, machine: usize) {
        self.world.save_all(machine);
    }

    /// Cuts some machines off the others.
    pub fn cut(&mut self, apart: &[usize]) {
        self.world.weather.cut(|from, to| apart.contains(&from) != apart.contains(&to));
    }

    /// Cuts two machines off each other, and off no third.
    pub fn cut_between(&mut self, one: usize, other: usize) {
        self.world.weather.cut(|from, to| [(one, other), (other, one)].contains(&(from, to)));
    }

    /// A machine hears none of the others, which still hear it.
    pub fn deafen(&mut self, machine: usize) {
        self.world.weather.cut(|_, to| to == machine);
    }

    /// Ends all cuts.
    pub fn heal(&mut self) {
        self.world.weather.clear();
    }

    /// Has a machine lead the group.
    pub fn lead(&mut self, machine: usize) {
        self.lead_group(GROUP, machine);
    }

    /// The same for any group of the first shard.
    pub fn lead_group(&mut self, group: GroupId, machine: usize) {
        let node = self.world.machines[machine].node;
        let until_us = self.world.now_us + WAIT_US;
        while self.leader_of(group) != Some(machine) {
            let is_over = self.world.now_us >= until_us;
            self.claim(!is_over, &format!("machine {machine} does not get to lead"));
            let _asked_again = self.ask(machine, &format!("RINGRAFT TRANSFER {group} {node}"));
            self.world.run_until(self.world.now_us + 10 * LOOK_US);
        }
    }

    /// Asks the leader to hand over to a machine, and does not wait for that.
    pub fn begin_transfer(&mut self, leader: usize, machine: usize) {
        let line = format!("RINGRAFT TRANSFER {GROUP} {}", self.world.machines[machine].node);
        let own = std::mem::take(&mut self.world.caller);
        self.world.caller_leaves_asked(super::machine::client_address(leader, 0), &line);
        self.world.caller = own;
    }

    /// A node leaves the cluster: done when it has ended and the directory has forgotten it.
    pub fn remove(&mut self, machine: usize) {
        let node = self.world.machines[machine].node;
        self.world.order([Errand::Remove(node)]);
        self.wait(&format!("machine {machine} to leave"), |script| {
            let has_ended = matches!(script.world.machines[machine].process, Process::Ended);
            has_ended && script.world.operator.is_idle()
        });
    }

    /// A node that left comes back with an empty disk: done when it has a vote.
    pub fn add(&mut self, machine: usize) {
        self.begin_adding(machine);
        self.await_vote(machine);
    }

    /// Starts such a node and has it added, without waiting for that.
    pub fn begin_adding(&mut self, machine: usize) {
        let node = self.world.machines[machine].node;
        self.world.order([
            Errand::ReplaceDisk(machine),
            Errand::Start(machine),
            Errand::Add { node, machine },
        ]);
    }

    /// Waits until the node that is being added has a vote.
    pub fn await_vote(&mut self, machine: usize) {
        let node = self.world.machines[machine].node;
        self.wait(&format!("machine {machine} to become a voter"), |script| {
            let own = script.world.machines[machine].running();
            let own = own.and_then(|own| own.raft(0, GROUP));
            own.is_some_and(|raft| raft.config().voters.contains(&raft::NodeId(node)))
        });
        self.world.give_up_errands(); // the next command would take a late answer for its own
    }

    /// `kill -9`, and a start.
    pub fn restart(&mut self, machine: usize) {
        self.world.kill(machine);
        self.world.plan(1_000, Happening::Start { machine });
        self.wait(&format!("machine {machine} to be up"), |script| script.world.machines[machine].listens());
    }

    /// `kill -9`. The node stays down until it is restarted, or the script ends.
    pub fn kill(&mut self, machine: usize) {
        self.world.kill(machine);
    }

    /// The connections between a machine and the others are reset.
    pub fn reset_links(&mut self, machine: usize) {
        self.world.reset_links(machine);
    }

    /// A machine loses its power. It stays down until it is restarted, or the script ends.
    pub fn cut_power(&mut self, machine: usize) {
        self.world.cut_power(machine);
    }

    /// Has a machine's node go on with the newest release.
    pub fn update(&mut self, machine: usize) {
        self.world.change_release(machine);
        self.restart(machine);
    }

    /// Has a machine's node go on with another version of the state machine.
    pub fn change_version(&mut self, machine: usize, version: Version) {
        self.world.machines[machine].version = version;
        self.restart(machine);
    }

    /// Gives a command at which the group stops on all machines: the index of its entry, once all nodes have said so to group 0.
    pub fn stop_group(&mut self, line: &str) -> Index {
        let until_us = self.world.now_us + WAIT_US;
        while self.stopped_at(0).is_none() {
            let is_over = self.world.now_us >= until_us;
            self.claim(!is_over, &format!("the group does not stop at {line}"));
            let _unknown = self.ask(0, line);
        }
        let index = self.stopped_at(0).expect("just seen");
        self.wait("all nodes to know that it has stopped", |script| {
            let machines = script.world.machines.iter_mut();
            machines.filter_map(|machine| machine.running()).all(|node| node.knows_all_stops(GROUP, index))
        });
        index
    }

    /// The entry at which the group has stopped on a machine, if it has.
    fn stopped_at(&mut self, machine: usize) -> Option<Index> {
        let node = self.world.machines[machine].running()?;
        let is_there = node.raft(0, GROUP).is_some() && !node.is_busy(0, GROUP);
        let has_stopped = is_there && node.machine(0, GROUP).is_none();
        has_stopped.then(|| self.log(machine).1.next())
    }

    /// SIGSTOP, and SIGCONT after so long.
    pub fn pause(&mut self, machine: usize, for_us: u64) {
        self.world.pause(machine, for_us);
    }

    /// The feature level of the cluster, as a machine's node knows it.
    pub fn level(&mut self, machine: usize) -> Option<Level> {
        self.world.machines[machine].running().map(|node| node.level())
    }

    /// `kill -9`, and a start at another address, of which nobody is told but the node itself.
    pub fn move_away(&mut self, machine: usize) {
        self.world.move_away(machine);
        self.wait(&format!("machine {machine} to be up"), |script| script.world.machines[machine].listens());
    }

    /// How many voters the group has, as its leader sees it.
    pub fn voters(&mut self) -> usize {
        let Some(leader) = self.leader() else { return 0 };
        let node = self.world.machines[leader].running();
        node.and_then(|node| node.raft(0, GROUP)).map_or(0, |raft| raft.config().voters.len())
    }

    /// The script is over: nodes that left come back, and everything must be alike.
    pub fn end(mut self) {
        self.world.operator.is_scripted = false;
        self.world.calm_down();
    }
}

fn text(value: Value) -> Option<Option<String>> {
    match value {
        Value::Bulk(bytes) => Some(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Value::Null => Some(None),
        _ => None,
    }
}
